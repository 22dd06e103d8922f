//! A node of the cluster, as a process.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bench::random::Random;
use rustix::process::{Pid, Signal, kill_process};
use testkit::flushes::Flushes;

/// A node that does not end within this is broken.
const END_WITHIN: Duration = Duration::from_secs(60);
/// Ports are taken from here, where no system takes those of outgoing connections from: a node that is started again
/// finds its own free.
const PORTS: std::ops::Range<u64> = 12_000..30_000;

/// The number of the gateway. Those of nodes start at 1.
const GATEWAY: u32 = 0;

/// How nodes are made.
#[derive(Clone, Default)]
pub(crate) struct Make {
    pub(crate) binary: PathBuf,
    pub(crate) folder: PathBuf,
    /// If the build has faults of its own: the rules that it is to do without.
    pub(crate) hooks: Option<Vec<String>>,
    /// Whether they run the engine `raft`.
    pub(crate) raft: bool,
    /// How far the wall clock is from the true time while no fault changes it, in seconds.
    pub(crate) clock_offset_s: i64,
    /// More flags of `serve`.
    pub(crate) flags: &'static [&'static str],
    /// Variables of every process.
    pub(crate) environment: BTreeMap<&'static str, String>,
    pub(crate) disks: usize,
    /// Whether [`Node::flushes`] has an effect.
    pub(crate) can_delay_flushes: bool,
    /// The OpenID provider of the console. Without one, the admin port is off.
    pub(crate) issuer: Option<String>,
}

/// Whether a build has faults of its own (the feature `faults`).
pub fn has_hooks(binary: &Path) -> anyhow::Result<bool> {
    let mut command = Command::new(binary);
    command.arg("--version");
    Ok(output(command)?.contains("FAULTS"))
}

/// Where a node is, and its process if it has one.
pub(crate) struct Node {
    pub(crate) number: u32,
    pub(crate) s3_port: u16,
    pub(crate) admin_port: u16,
    make: Make,
    mesh_port: u16,
    relay_port: u16,
    child: Option<Child>,
    /// Whether it was asked to end by itself.
    is_doomed: bool,
    /// It was killed, and only an explicit start brings it back.
    pub(crate) is_lost: bool,
}

impl Node {
    /// A node that does not run yet.
    pub(crate) fn new(make: Make, number: u32, (mesh_port, relay_port): (u16, u16)) -> Self {
        Self {
            number,
            s3_port: free_tcp_port(u64::from(mesh_port)),
            admin_port: free_tcp_port(u64::from(mesh_port)),
            make,
            mesh_port,
            relay_port,
            child: None,
            is_doomed: false,
            is_lost: false,
        }
    }

    pub(crate) fn name(&self) -> String {
        if self.number == GATEWAY { "gateway".to_owned() } else { format!("n{}", self.number) }
    }

    /// The directory that holds its data and keys directories.
    pub(crate) fn folder(&self) -> &Path {
        &self.make.folder
    }

    /// A node with the same name and advertised address, in another directory and on other ports.
    pub(crate) fn twin(&self, folder: &Path, mesh_port: u16) -> Self {
        Self::new(Make { folder: folder.to_owned(), ..self.make.clone() }, self.number, (mesh_port, self.relay_port))
    }

    pub(crate) fn disks(&self) -> impl Iterator<Item = PathBuf> {
        (1..=self.make.disks).map(|disk| self.make.folder.join(format!("{}-disk{disk}", self.name())))
    }

    pub(crate) fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.s3_port)
    }

    /// Takes another build from the next start on.
    pub(crate) fn build(&mut self, binary: &Path) {
        binary.clone_into(&mut self.make.binary);
    }

    /// The variables of its next start.
    pub(crate) fn environment(&mut self) -> &mut BTreeMap<&'static str, String> {
        &mut self.make.environment
    }

    pub(crate) fn flushes(&self) -> Flushes {
        Flushes::new(&self.make.folder, &self.name())
    }

    /// Its keys directory.
    pub(crate) fn keys(&self) -> PathBuf {
        self.make.folder.join(format!("{}-keys", self.name()))
    }

    /// Makes it the first of a cluster.
    pub(crate) fn found(&self) -> anyhow::Result<()> {
        let mut command = self.command();
        command.args(["cluster", "init", "--data", &self.name(), "--name", &self.name()]);
        let region = self.make.environment.get("ENTANGLE_REGION").map_or("us-east-1", String::as_str);
        command.args(["--region", region, "--mesh", &self.relay_address()]);
        output(command).map(drop)
    }

    /// A token with which another one joins. The node that founded the cluster makes them.
    pub(crate) fn token(&self) -> anyhow::Result<String> {
        let mut command = self.command();
        command.args(["cluster", "token", "--data", &self.name()]);
        Ok(output(command)?.trim_end().to_owned())
    }

    /// A gateway for this node's cluster, as a process that runs.
    pub(crate) fn gateway(&self) -> anyhow::Result<Self> {
        let mut command = self.command();
        command.args(["cluster", "token", "--gateway", "--data", &self.name()]);
        let token = output(command)?;
        let mut gateway = Self::new(self.make.clone(), GATEWAY, (0, 0));
        let log = File::create(gateway.log()).context("the log")?;
        let mut command = gateway.command();
        command.args(["gateway", "--allow-admin", "--admin", "off", "--s3", &format!("127.0.0.1:{}", gateway.s3_port)]);
        command.env("ENTANGLE_JOIN", token.trim_end()).stdout(log.try_clone()?).stderr(log);
        gateway.child = Some(command.spawn().context("the gateway could not be started")?);
        Ok(gateway)
    }

    /// What the credentials file of the cluster's first node holds.
    pub(crate) fn credentials(&self) -> anyhow::Result<client::Credentials> {
        let path = self.keys().join("credentials");
        let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let value = |name: &str| {
            let line = text.lines().find(|line| line.starts_with(name))?;
            Some(line.split_once('=')?.1.trim().to_owned())
        };
        let access_key = value("aws_access_key_id").context("no access key")?;
        Ok(client::Credentials::new(access_key, value("aws_secret_access_key").context("no secret")?))
    }

    /// The ID of its process, if it runs.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Starts the process.
    pub(crate) fn start(&mut self, token: Option<&str>) -> anyhow::Result<()> {
        ensure!(self.child.is_none(), "{} runs already", self.name());
        let log = File::options().create(true).append(true).open(self.log()).context("the log")?;
        let mut command = self.command();
        command.args(["serve", "--data", &self.name(), "--name", &self.name()]);
        match &self.make.issuer {
            None => command.args(["--admin", "off"]),
            Some(issuer) => command.args(["--admin", &format!("127.0.0.1:{}", self.admin_port)]).args([
                "--admin-oidc-issuer",
                issuer,
                "--admin-oidc-client-id",
                testkit::issuer::AUDIENCE,
            ]),
        };
        command.args(["--s3", &format!("127.0.0.1:{}", self.s3_port)]);
        command.args(["--mesh", &format!("127.0.0.1:{}", self.mesh_port)]);
        command.args(["--mesh-advertise", &self.relay_address()]);
        for disk in self.disks() {
            command.arg("--disk").arg(disk);
        }
        command.args(self.make.flags).env(super::clock::NODE_VARIABLE, self.number.to_string());
        self.is_lost = false;
        if self.make.raft {
            command.args(["--engine", "raft"]);
        }
        if let Some(token) = token {
            command.env("ENTANGLE_JOIN", token);
        }
        if self.make.hooks.is_some() {
            command.env("ENTANGLE_FAULTS", self.hooks_file());
        }
        if self.make.can_delay_flushes {
            command = self.flushes().wrap(&command);
        }
        let child = command.stdout(log.try_clone()?).stderr(log).spawn();
        self.child = Some(child.with_context(|| format!("{} could not be started", self.make.binary.display()))?);
        Ok(())
    }

    /// Asks the build to end where it comes to a point, until it is asked for something else.
    pub(crate) fn doom(&mut self, point: &str) -> anyhow::Result<()> {
        self.is_doomed = true;
        self.ask(&format!("die_at = {point}"))
    }

    /// It is to live, and has heard of that.
    pub(crate) fn spare(&mut self) {
        self.is_doomed = false;
    }

    /// Asks the build for a fault, and for no other. `""`: for none.
    pub(crate) fn ask(&self, fault: &str) -> anyhow::Result<()> {
        let Some(without) = &self.make.hooks else { return Ok(()) };
        let rules = without.iter().map(|rule| format!("without = {rule}\n"));
        let text: String = rules.chain([format!("clock_offset_s = {}\n{fault}\n", self.make.clock_offset_s)]).collect();
        let (path, partial) = (self.hooks_file(), self.hooks_file().with_extension("partial"));
        std::fs::write(&partial, text).and_then(|()| std::fs::rename(&partial, path)).context("the file of faults")
    }

    /// Steps the wall clock for good.
    pub(crate) fn step_clock(&mut self, seconds: i64) -> anyhow::Result<()> {
        self.make.clock_offset_s += seconds;
        self.ask("")
    }

    fn hooks_file(&self) -> PathBuf {
        self.make.folder.join(format!("{}.faults", self.name()))
    }

    /// `kill -9`
    pub(crate) async fn kill(&mut self) -> anyhow::Result<()> {
        self.is_alive()?;
        if let Some(child) = &mut self.child {
            child.kill().context("kill")?;
        }
        let status = self.ended_within(END_WITHIN).await?;
        ensure!(status.signal() == Some(9), "{} ended with {status}, not by the kill", self.name());
        Ok(())
    }

    /// SIGSTOP or SIGCONT
    pub(crate) fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let pid = self.child.as_ref().and_then(|child| Pid::from_raw(i32::try_from(child.id()).ok()?));
        kill_process(pid.context("no process")?, signal).context("kill")
    }

    /// SIGTERM, and the exit code 0 that has to follow.
    pub(crate) async fn stop(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::TERM)?;
        self.stopped().await
    }

    /// Waits for the exit after a SIGTERM.
    pub(crate) async fn stopped(&mut self) -> anyhow::Result<()> {
        let status = self.ended_within(END_WITHIN).await?;
        ensure!(status.success(), "{} ended with {status} on SIGTERM:\n{}", self.name(), self.last_words());
        Ok(())
    }

    /// Waits for the end that a removed node comes to by itself.
    pub(crate) async fn left(&mut self) -> anyhow::Result<()> {
        let status = self.ended_within(END_WITHIN).await?;
        ensure!(status.success(), "{} was removed and ended with {status}:\n{}", self.name(), self.last_words());
        Ok(())
    }

    /// Waits for the exit of a clone that its cluster refuses.
    pub(crate) async fn refused(&mut self) -> anyhow::Result<()> {
        let status = self.ended_within(END_WITHIN).await.context("a clone was not refused")?;
        let words = self.last_words();
        let is_refused =
            words.contains("refuses this node") || words.contains("another process that runs as this node");
        ensure!(status.code() == Some(1) && is_refused, "the clone of {} ended with {status}:\n{words}", self.name());
        Ok(())
    }

    pub(crate) fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// A node that ended by itself is a violation.
    pub(crate) fn is_alive(&mut self) -> anyhow::Result<()> {
        if let Some(child) = &mut self.child
            && let Some(status) = child.try_wait()?
        {
            self.child = None;
            if self.is_doomed && status.signal() == Some(Signal::ABORT.as_raw()) {
                return Ok(());
            }
            bail!("{} ended by itself with {status}:\n{}", self.name(), self.last_words());
        }
        Ok(())
    }

    async fn ended_within(&mut self, patience: Duration) -> anyhow::Result<ExitStatus> {
        let deadline = Instant::now() + patience;
        let child = self.child.as_mut().context("no process")?;
        loop {
            if let Some(status) = child.try_wait()? {
                self.child = None;
                return Ok(status);
            }
            if Instant::now() > deadline {
                bail!("{} did not end in time:\n{}", self.name(), self.last_words());
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// The mesh address that it advertises.
    pub(crate) fn relay_address(&self) -> String {
        format!("127.0.0.1:{}", self.relay_port)
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.make.folder.join(format!("{}.log", self.name()))
    }

    /// The last lines of its log.
    pub(crate) fn last_words(&self) -> String {
        let text = std::fs::read(self.log()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(12)..].join("\n")
    }

    /// Its binary, to run in its directory.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.make.binary);
        // What is set for other nodes is not meant for this one.
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("ENTANGLE_") || text.starts_with("AWS_") {
                command.env_remove(&name);
            }
        }
        command.envs(&self.make.environment);
        command.env("AWS_EC2_METADATA_DISABLED", "true").current_dir(&self.make.folder).stdin(Stdio::null());
        command
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // Nobody can be told any more.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Runs a command that comes to its end by itself; gives what it printed.
fn output(mut command: Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "{command:?} ended with {}: {said}", output.status);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// A TCP port that was free a moment ago.
pub(crate) fn free_tcp_port(seed: u64) -> u16 {
    free_port(seed, |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok())
}

/// A port that was free for UDP and TCP a moment ago.
pub(crate) fn free_udp_port(seed: u64) -> u16 {
    free_port(seed, |port| {
        UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok() && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
    })
}

fn free_port(seed: u64, is_free: impl Fn(u16) -> bool) -> u16 {
    let mut random = Random::new(seed ^ u64::from(std::process::id()) << 20);
    loop {
        let port = u16::try_from(PORTS.start + random.below(PORTS.end - PORTS.start)).unwrap_or(0);
        if port != 0 && reserve(port) && is_free(port) {
            return port;
        }
    }
}

/// Keeps this run and all others from choosing the port again while its node is down. The system frees the name at exit.
fn reserve(port: u16) -> bool {
    let name = SocketAddr::from_abstract_name(format!("entangle-test-port-{port}"));
    match name.and_then(|name| UnixDatagram::bind_addr(&name)) {
        Ok(socket) => {
            std::mem::forget(socket);
            true
        }
        Err(error) => error.kind() != ErrorKind::AddrInUse,
    }
}

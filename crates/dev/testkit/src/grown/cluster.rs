//! The processes of a grown cluster, behind relays.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use client::{Client, Credentials, Options};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::{RETRY_PAUSE, Recipe};
use crate::flushes::Flushes;
use crate::ports::free_address;
use crate::relay::Network;
use crate::wait::LIMIT;

/// Lines of each log that a failed test prints.
const LOG_LINES: usize = 40;

/// One group of grown members, which are numbered from 1 and named `n1`, `n2` and so on. Dropping it kills them.
pub struct Cluster {
    /// Cuts, narrows and measures the links.
    pub network: Network,
    recipe: Recipe,
    binary: PathBuf,
    settings: Vec<(&'static str, String)>,
    members: Vec<Member>,
    directory: TempDir,
    /// Carries the relays, so that a test may block its own runtime.
    relays: Option<Runtime>,
}

struct Member {
    s3: String,
    admin: String,
    mesh: String,
    advertised: String,
    process: Option<Child>,
}

impl Cluster {
    /// The administrator's access key and secret.
    pub const KEY: (&str, &str) = ("grown", "grown-cluster-secret");

    /// Starts the members, and grows the cluster. `settings` are further variables of the members.
    pub async fn start(binary: &Path, members: u32, recipe: Recipe, settings: &[(&'static str, &str)]) -> Result<Self> {
        let mut cluster = Self {
            network: Network::new(0, Duration::ZERO, None),
            recipe,
            binary: std::path::absolute(binary)?,
            settings: recipe.settings_for(binary)?,
            members: Vec::new(),
            directory: tempfile::Builder::new().prefix("entangle-grown-").tempdir()?,
            relays: Some(tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?),
        };
        cluster.settings.extend(settings.iter().map(|(name, value)| (*name, (*value).to_owned())));
        for _ in 0..members {
            cluster.add_member().await?;
        }
        let (clients, data): (Vec<_>, Vec<_>) = (1..=members).map(|at| (cluster.client(at), cluster.data(at))).unzip();
        recipe.grow(&clients, &data).await?;
        (1..=members).for_each(|at| recipe.fit_volumes(&cluster.flushes(at).volumes(), &[cluster.data(at)]));
        for member in 1..=members {
            cluster.await_small_volume(member).await?;
        }
        cluster.network.narrow_all(Some(recipe.link_bits_per_second));
        Ok(cluster)
    }

    /// Adds a member with an unlimited volume, waits until it is ready, and returns its number.
    pub async fn add_member(&mut self) -> Result<u32> {
        let (number, mesh, network) = (u32::try_from(self.members.len())? + 1, free_address(), self.network.clone());
        let (name, port) = (name(number), mesh.parse::<SocketAddr>()?.port());
        let relays = self.relays.as_ref().expect("only `drop` takes the runtime");
        let advertised =
            format!("127.0.0.1:{}", relays.spawn(async move { network.relay(number, port).await }).await??);
        let init = ["cluster", "init", "--data", &name, "--name", &name, "--mesh", &advertised];
        let (s3, admin) = (free_address(), free_address());
        self.members.push(Member { s3, admin, mesh, advertised: advertised.clone(), process: None });
        if number == 1 {
            self.run(1, &init)?;
            self.serve(1, &[])?;
        } else {
            let token = self.run(1, &["cluster", "token", "--data", "n1"])?;
            self.serve(number, &["--join", token.trim_end()])?;
            // The command is refused until the node has joined.
            let deadline = Instant::now() + LIMIT;
            while let Err(error) = self.run(1, &["cluster", "add", &name]) {
                ensure!(Instant::now() < deadline, error);
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        self.await_ready(number).await?;
        Ok(number)
    }

    /// Kills a member with SIGKILL.
    pub fn kill(&mut self, member: u32) -> Result<()> {
        let mut process = self.members[member as usize - 1].process.take().context("the member does not run")?;
        process.kill()?;
        Ok(process.wait().map(drop)?)
    }

    /// Starts a member that was killed. It does not wait for readiness.
    pub fn restart(&mut self, member: u32) -> Result<()> {
        ensure!(self.member(member).process.is_none(), "the member still runs");
        self.serve(member, &[])
    }

    /// Whether a member says that it is ready.
    pub async fn is_ready(&self, member: u32) -> bool {
        self.client(member).api().status().await.is_ok_and(|status| status.ready)
    }

    /// Waits until [`Self::is_ready`].
    pub async fn await_ready(&self, member: u32) -> Result<()> {
        let deadline = Instant::now() + LIMIT;
        while !self.is_ready(member).await {
            ensure!(Instant::now() < deadline, "{} is not ready:\n{}", name(member), self.log_end(member));
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// Resizes a member's volume, so that `len` more bytes fit before it refuses writes.
    pub fn leave_free(&self, member: u32, len: u64) {
        self.flushes(member).volumes().leave_free(&[self.data(member)], self.recipe.reserve_len + len);
    }

    /// Delays a member's flushes.
    pub fn flushes(&self, member: u32) -> Flushes {
        Flushes::new(self.directory.path(), &name(member))
    }

    /// Runs a command that must succeed at a member, and returns its output.
    pub fn run(&self, member: u32, arguments: &[&str]) -> Result<String> {
        let ended = self.command().args(arguments).env("ENTANGLE_ENDPOINT", self.endpoint(member)).output()?;
        let (output, error) = (String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
        ensure!(ended.status.success(), "{arguments:?} ended with {}: {error}{output}", ended.status);
        Ok(output.into_owned())
    }

    /// The administrator's client.
    pub fn client(&self, member: u32) -> Client {
        let credentials = Some(Credentials::new(Self::KEY.0, Self::KEY.1));
        Client::new(Options { credentials, ..Options::new(self.endpoint(member).parse().unwrap()) }).unwrap()
    }

    /// The URL of a member's S3 port.
    pub fn endpoint(&self, member: u32) -> String {
        format!("http://{}", self.member(member).s3)
    }

    /// The address of a member's admin port.
    pub fn admin(&self, member: u32) -> &str {
        &self.member(member).admin
    }

    /// A member's data directory. Its log is beside it, with the extension `log`.
    pub fn data(&self, member: u32) -> PathBuf {
        self.directory.path().join(name(member))
    }

    /// A node measures its free space only once a second.
    async fn await_small_volume(&self, member: u32) -> Result<()> {
        let (client, deadline) = (self.client(member), Instant::now() + LIMIT);
        let free_max = 2 * self.recipe.volume_free_len(&self.data(member));
        while !client.api().status().await.is_ok_and(|status| status.space.disk_free < free_max) {
            ensure!(Instant::now() < deadline, "{} does not see its small volume", name(member));
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    fn member(&self, member: u32) -> &Member {
        &self.members[member as usize - 1]
    }

    fn serve(&mut self, member: u32, flags: &[&str]) -> Result<()> {
        let (Member { s3, admin, mesh, advertised, .. }, name) = (self.member(member), name(member));
        let mut command = self.command();
        command.args(["serve", "--data", &name, "--name", &name, "--s3", s3, "--admin", admin, "--mesh", mesh]);
        command.args(["--mesh-advertise", advertised]).args(flags).envs(self.settings.clone());
        let log = File::options().create(true).append(true).open(self.data(member).with_extension("log"))?;
        let process = self.flushes(member).wrap(&command).stdout(log.try_clone()?).stderr(log).spawn()?;
        self.members[member as usize - 1].process = Some(process);
        Ok(())
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        for (name, _) in std::env::vars_os() {
            if ["ENTANGLE_", "AWS_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        command.env("ENTANGLE_ACCESS_KEY", Self::KEY.0).env("ENTANGLE_SECRET_KEY", Self::KEY.1);
        command.env("AWS_EC2_METADATA_DISABLED", "true").env("NO_PROXY", "127.0.0.1");
        command.env("HOME", self.directory.path()).current_dir(self.directory.path()).stdin(Stdio::null());
        command
    }

    fn log_end(&self, member: u32) -> String {
        let log = fs::read_to_string(self.data(member).with_extension("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
    }
}

impl Drop for Cluster {
    #[allow(clippy::print_stderr)]
    fn drop(&mut self) {
        for member in (1..).take(self.members.len()) {
            // The test may have killed it already.
            let _ = self.kill(member);
            if std::thread::panicking() {
                eprintln!("--- {}\n{}", name(member), self.log_end(member));
            }
        }
        // A plain drop would block, which a test's runtime forbids.
        if let Some(relays) = self.relays.take() {
            relays.shutdown_background();
        }
    }
}

fn name(member: u32) -> String {
    format!("n{member}")
}

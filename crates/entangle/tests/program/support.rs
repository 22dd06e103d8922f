//! Runs the binary: to its end, or as a node that is killed when the test is over.

use std::cell::RefCell;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::{Once, mpsc};
use std::time::{Duration, Instant};

use client::{Client, Credentials, Options};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// Nothing here takes this long unless it hangs.
const PATIENCE: Duration = Duration::from_secs(240);

/// Characters of a panic that are repeated after the logs.
const PANIC_LEN_MAX: usize = 2000;

thread_local! {
    /// The location and the message of this thread's last panic, on one line.
    static LAST_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// The directory of one test. If the test fails, its logs are printed, and then the panic, so that the output ends with the cause.
pub(crate) struct Place {
    folder: tempfile::TempDir,
}

impl Place {
    pub(crate) fn new() -> Self {
        record_panics();
        Self { folder: tempfile::tempdir().unwrap() }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The binary, in this folder, with nothing of the surrounding environment that could matter.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_entangle"));
        command.args(arguments).current_dir(self.folder.path()).stdin(Stdio::null());
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("ENTANGLE_") || text.starts_with("AWS_") || text == "NO_COLOR" {
                command.env_remove(&name);
            }
        }
        // On a loaded machine, hedges would move the copies that tests count.
        command.env("ENTANGLE_TEST_SLOW_MARGIN_MS", "5000");
        // Commands read `~/.aws`, which must not be the developer's.
        command.env("HOME", self.folder.path()).env("AWS_EC2_METADATA_DISABLED", "true");
        command
    }

    /// Runs a command to its end.
    pub(crate) fn run(&self, arguments: &[&str]) -> Ended {
        Ended::of(self.command(arguments))
    }

    /// Starts a node on `data` in this folder, on free ports.
    pub(crate) fn serve(&self, arguments: &[&str]) -> Serving {
        Serving::start(self, arguments, &[])
    }
}

impl Drop for Place {
    #[allow(clippy::print_stderr)]
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for path in std::fs::read_dir(self.folder.path()).into_iter().flatten().flatten().map(|entry| entry.path()) {
            if path.to_string_lossy().ends_with("log") {
                eprintln!("--- {}\n{}", path.display(), std::fs::read_to_string(&path).unwrap_or_default());
            }
        }
        LAST_PANIC.with_borrow(|panic| eprintln!("--- the test {panic:.PANIC_LEN_MAX$}"));
    }
}

fn record_panics() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            LAST_PANIC.set(panic.to_string().replace('\n', " "));
            report(panic);
        }));
    });
}

/// A command that came to its end.
pub(crate) struct Ended {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl Ended {
    pub(crate) fn of(mut command: Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let id = child.id();
        // Reading must not wait for the end, nor the end for reading.
        let (stdout, stderr) = (child.stdout.take().unwrap(), child.stderr.take().unwrap());
        let out = std::thread::spawn(move || std::io::read_to_string(stdout).unwrap());
        let err = std::thread::spawn(move || std::io::read_to_string(stderr).unwrap());
        let status = wait(&mut child, PATIENCE).unwrap_or_else(|| panic!("process {id} did not end: {command:?}"));
        let output = Output { status, stdout: Vec::new(), stderr: Vec::new() };
        Self { code: output.status.code().unwrap_or(-1), out: out.join().unwrap(), err: err.join().unwrap() }
    }

    /// The result of an attempt that is repeated until `condition` holds.
    pub(crate) fn provided(self, condition: impl FnOnce(&Self) -> bool) -> Result<Self, Self> {
        if condition(&self) { Ok(self) } else { Err(self) }
    }

    pub(crate) fn succeeded(self) -> Result<Self, Self> {
        self.provided(|ended| ended.code == 0)
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The one sentence of a failure: a single line, no backtrace, no debug output.
    pub(crate) fn sentence(&self) -> &str {
        let line = self.err.strip_prefix("entangle: ").unwrap_or_else(|| panic!("{self:?}"));
        assert_eq!(line.trim_end().lines().count(), 1, "{self:?}");
        line.trim_end()
    }
}

impl std::fmt::Debug for Ended {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "exit code {}\n--- out\n{}\n--- err\n{}", self.code, self.out, self.err)
    }
}

/// A running node.
pub(crate) struct Serving {
    child: Child,
    /// What it said when it was ready.
    pub(crate) document: Value,
    log: PathBuf,
}

impl Serving {
    pub(crate) fn start(place: &Place, arguments: &[&str], variables: &[(&str, &str)]) -> Self {
        let mut command = place.command(&["--json", "serve", "--admin", "127.0.0.1:0"]);
        command.args(arguments);
        for (name, usual) in [("--data", "data"), ("--s3", "127.0.0.1:0")] {
            if !arguments.contains(&name) {
                command.args([name, usual]);
            }
        }
        command.envs(variables.iter().copied());
        Self::spawn(command, place.path("log"))
    }

    /// Starts a command that prints one line of JSON when it is ready.
    pub(crate) fn spawn(mut command: Command, log: PathBuf) -> Self {
        let errors = File::options().create(true).append(true).open(&log).unwrap();
        let mut child = command.stdout(Stdio::piped()).stderr(errors).spawn().unwrap();
        let stdout = child.stdout.take().unwrap();
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            let mut line = String::new();
            let read = BufReader::new(stdout).read_line(&mut line);
            let _ = sender.send(read.map(|_| line));
        });
        let line = receiver.recv_timeout(PATIENCE).map(|line| line.unwrap()).unwrap_or_default();
        let logged = || std::fs::read_to_string(&log).unwrap_or_default();
        let document = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line:?}\n{}", logged()));
        let serving = Self { child, document, log };
        assert_eq!(serving.document["ok"], true, "{}\n{}", serving.document, serving.log());
        serving
    }

    pub(crate) fn text(&self, name: &str) -> &str {
        self.document[name].as_str().unwrap_or_else(|| panic!("no {name} in {}", self.document))
    }

    pub(crate) fn endpoint(&self) -> &str {
        self.text("endpoint")
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// The pair of the credentials file.
    pub(crate) fn credentials(&self) -> Credentials {
        credentials(Path::new(self.text("credentials_file")))
    }

    pub(crate) fn client(&self) -> Client {
        client(self.endpoint(), Some(self.credentials()))
    }

    /// A client with the credentials of another keys folder: those of the cluster.
    pub(crate) fn client_with(&self, place: &Place, keys: &str) -> Client {
        client(self.endpoint(), Some(credentials(&place.path(keys).join("credentials"))))
    }

    /// Waits for the end; gives the exit code.
    pub(crate) fn ended(self) -> i32 {
        self.wait().code().unwrap_or(-1)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.child.id()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    /// Waits for the end.
    pub(crate) fn wait(mut self) -> ExitStatus {
        wait(&mut self.child, PATIENCE).unwrap_or_else(|| panic!("the node did not end:\n{}", self.log()))
    }

    /// SIGTERM, and the exit code 0 that has to follow.
    pub(crate) fn stop(self) {
        self.signal(Signal::TERM);
        let log = self.log.clone();
        let status = self.wait();
        assert_eq!(status.code(), Some(0), "{}", std::fs::read_to_string(log).unwrap_or_default());
    }

    /// `kill -9`
    pub(crate) fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        // Both fail harmlessly when it has ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// What a credentials file holds.
fn credentials(path: &Path) -> Credentials {
    let text = std::fs::read_to_string(path).unwrap();
    let value = |name: &str| {
        let line = text.lines().find(|line| line.starts_with(name)).unwrap();
        line.split_once('=').unwrap().1.trim().to_owned()
    };
    Credentials::new(value("aws_access_key_id"), value("aws_secret_access_key"))
}

pub(crate) fn client(endpoint: &str, credentials: Option<Credentials>) -> Client {
    let mut options = Options::new(endpoint.parse().unwrap());
    options.credentials = credentials;
    Client::new(options).unwrap()
}

/// The exit status of a process that has to end by itself.
pub(crate) fn ended_in_time(child: &mut Child) -> ExitStatus {
    script_ended(child, 1)
}

/// The same for a script, each of whose steps may take as long as a command.
pub(crate) fn script_ended(child: &mut Child, steps: usize) -> ExitStatus {
    wait(child, PATIENCE * u32::try_from(steps).unwrap()).expect("it ends in time")
}

/// The exit status, if the process ends in time; else it is killed.
fn wait(child: &mut Child, limit: Duration) -> Option<ExitStatus> {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(status) = child.try_wait().unwrap() {
            return Some(status);
        }
        if Instant::now() > deadline {
            let _ = child.kill();
            return None;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

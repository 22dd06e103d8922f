//! Runs `entangle up` with the systemd service. The steps run as the service's user and with its environment, so that they
//! use the directories and the key service that the node will use.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use serde_json::Value;

use super::host::Host;
use super::invitation::Invitation;
use super::sandbox::{DROP_IN, Sandbox};
use super::secrets::{self, Secrets};
use super::unclaimed::Unclaimed;
use crate::cli::up::UpArgs;
use crate::console::{Console, Report};
use crate::exit::{Exit, Failure};
use crate::settings::Environment;

const UNIT: &str = "entangle.service";
const PROPERTIES: &str = "--property=LoadState,ExecStart,User,Group,StateDirectory,Environment,EnvironmentFiles,\
                          SupplementaryGroups,ProtectSystem,ProtectHome,PrivateTmp,ReadWritePaths";
/// Exists while systemd manages this machine.
const SYSTEMD_RUNS: &str = "/run/systemd/system";
/// Shorter than the pause before systemd restarts a failed node.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const FOREGROUND: &str = "add --foreground to run the node without the service";

/// The installed unit, with its drop-in files.
#[derive(PartialEq, Eq, Debug)]
pub(in crate::commands) struct Service {
    config: PathBuf,
    /// The user and the group; `None` for root.
    owner: Option<(String, String)>,
    /// The groups that the unit adds to the user's own, such as that of a TPM or of a certificate's key.
    groups: Vec<String>,
    /// The directory that systemd gives to that user.
    directory: Option<PathBuf>,
    variables: BTreeMap<String, String>,
    sandbox: Sandbox,
}

impl Service {
    /// `None` if there is no such service. One that reads another file than `config` is refused.
    pub(in crate::commands) fn find(config: &Path) -> Result<Option<Self>, Failure> {
        let shown = match run(Command::new("systemctl").args(["show", UNIT, PROPERTIES])) {
            Ok(shown) => shown,
            // A container may have the package, but no systemd.
            Err(_) if !Path::new(SYSTEMD_RUNS).exists() => return Ok(None),
            Err(reason) => return Err(Failure::failed(format!("{reason}; {FOREGROUND}"))),
        };
        let Some(service) = Self::parse(&shown)? else { return Ok(None) };
        if config.canonicalize().ok() != service.config.canonicalize().ok() {
            let (used, given) = (service.config.display(), config.display());
            return Err(Failure::usage(format!(
                "the service reads {used}; copy {given} there and leave out --config, or {FOREGROUND}"
            )));
        }
        Ok(Some(service))
    }

    /// Enrols the host, starts the service unless it runs, and waits for it. A running node is never restarted.
    pub(super) async fn up(
        &self,
        (args, yes): (&UpArgs, bool),
        (name, invitation): (Option<&str>, Option<&Invitation>),
        console: Console,
        environment: &Environment,
    ) -> Result<Report, Failure> {
        let host = self.open_directories(name, console)?;
        let secrets = Secrets::given(args, host.file.backup.as_ref(), environment)?.encode();
        let is_started = is_active();
        let mut enrol = self.step(if is_started { "enrol-started" } else { "enrol" }, name, console)?;
        enrol.env(secrets::VARIABLE, &secrets);
        enrol.args(args.new.then_some("--new")).args(args.skip_network_check.then_some("--skip-network-check"));
        // The token in the service's environment is the old one of the running node.
        if is_started && host.has_data()? {
            enrol.env_remove("ENTANGLE_JOIN");
        }
        enrol.envs(invitation.map(|invitation| ("ENTANGLE_JOIN", invitation.to_string())));
        let enrolled = outcome(enrol.status())?;
        if enrolled.exit != Exit::Done {
            return Ok(enrolled);
        }
        run(Command::new("systemctl").args(["enable", "--now", UNIT])).map_err(needs_root)?;
        let mut report = self.step("report", name, console)?;
        report.env(secrets::VARIABLE, &secrets);
        report.args(args.replace_schedule.then_some("--replace-schedule")).args(yes.then_some("--yes"));
        report.arg(format!("--timeout={}", humantime::format_duration(args.timeout))).env_remove("ENTANGLE_JOIN");
        report.envs(invitation.map(|invitation| ("ENTANGLE_JOIN", invitation.to_string())));
        for variable in ["ENTANGLE_ACCESS_KEY", "ENTANGLE_SECRET_KEY"] {
            if let Some(value) = environment.get(variable) {
                report.env(variable, value).env_remove(format!("{variable}_FILE"));
            }
        }
        let mut child = report.spawn().map_err(|error| cannot_run(&error))?;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Some(status) = child.try_wait().transpose() {
                return outcome(status);
            }
            if !is_active() {
                // The step may have exited by itself meanwhile.
                let _ = child.kill().and_then(|()| child.wait());
                let advice = "`journalctl -u entangle -n 20` says why; correct that, and repeat this command";
                return Err(Failure::failed(format!("the service has stopped; {advice}")));
            }
        }
    }

    /// Lets the service write to the directories that the cluster file gives this host, and returns the host.
    pub(in crate::commands) fn open_directories(&self, name: Option<&str>, console: Console) -> Result<Host, Failure> {
        let environment = Environment::new(self.variables.iter().map(|(name, value)| (name.into(), value.into())))?;
        let host = Host::load(&self.config, name.map(str::to_owned), &environment)?;
        let state = self.directory.as_deref();
        // A relative path, which a variable may give, starts in the state directory.
        let own: Vec<PathBuf> = host.own_directories().into_iter().filter(|path| path.is_absolute()).collect();
        let all = [own.clone(), host.shared_directories()].concat();
        let closed = self.sandbox.closed(state, &all)?;
        state.map(|state| self.give(state)).transpose()?;
        // Once a directory has been in use, an empty one may be a mount point that lacks its volume.
        let is_new_host = !host.has_data()? && !host.has_key_file(server::POLICY_FILE)?;
        for directory in own.iter().filter(|directory| is_new_host || closed.contains(&directory.as_path())) {
            let failed = |error| needs_root(format!("{}: {error}", directory.display()));
            if let Some(unclaimed) = Unclaimed::open(directory).map_err(failed)? {
                self.give(&unclaimed.path())?;
            }
        }
        if closed.is_empty() {
            return Ok(host);
        }
        write_drop_in(&self.sandbox.drop_in(&closed)?)?;
        let names = closed.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ");
        let when = if host.is_running()? { ", once you have restarted this member" } else { "" };
        console.remark(&format!("{DROP_IN} lets the service write to {names}{when}"));
        Ok(host)
    }

    /// This program without arguments, as the service's user and with the service's environment.
    pub(in crate::commands) fn as_its_user(&self) -> Result<Command, Failure> {
        // systemd does this only at the first start, which comes after the enrolment.
        if let Some(directory) = &self.directory {
            self.give(directory)?;
        }
        let program = std::env::current_exe().map_err(|error| cannot_run(&error))?;
        let mut command = match &self.owner {
            Some((user, group)) => {
                let mut command = Command::new("setpriv");
                command.args(["--reuid", user, "--regid", group]).arg(self.groups_flag(user)?).arg(program);
                command
            }
            None => Command::new(program),
        };
        // The node will not see the variables of this shell.
        command
            .env_clear()
            .envs(["PATH", "TERM", "NO_COLOR"].into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
        if let Some(directory) = self.directory.as_ref().filter(|directory| directory.is_dir()) {
            command.current_dir(directory).env("HOME", directory);
        }
        command.envs(&self.variables);
        Ok(command)
    }

    /// The flag with which `setpriv` gives a process the groups that the node has.
    fn groups_flag(&self, user: &str) -> Result<String, Failure> {
        if self.groups.is_empty() {
            return Ok("--init-groups".to_owned());
        }
        let own = run(Command::new("id").args(["-G", user])).map_err(needs_root)?;
        let all: Vec<&str> = own.split_whitespace().chain(self.groups.iter().map(String::as_str)).collect();
        Ok(format!("--groups={}", all.join(",")))
    }

    /// This program, for one step.
    fn step(&self, step: &str, name: Option<&str>, console: Console) -> Result<Command, Failure> {
        let mut command = self.as_its_user()?;
        command.args(["up", "--step", step, "--config"]).arg(&self.config).args(console.json.then_some("--json"));
        command.args(name.map(|name| format!("--name={name}")));
        Ok(command)
    }

    /// Creates a directory if it is missing, and makes it private to the service's user.
    fn give(&self, directory: &Path) -> Result<(), Failure> {
        let (user, group) =
            self.owner.as_ref().map_or(("root", "root"), |(user, group)| (user.as_str(), group.as_str()));
        let mut install = Command::new("install");
        run(install.args(["-d", "-m", "700", "-o", user, "-g", group]).arg(directory)).map(drop).map_err(needs_root)
    }

    /// Reads the output of `systemctl show`, and the environment files that it names.
    fn parse(shown: &str) -> Result<Option<Self>, Failure> {
        let all = |name: &'static str| shown.lines().filter_map(move |line| line.strip_prefix(name)?.strip_prefix('='));
        let one = |name: &'static str| all(name).next().filter(|value| !value.is_empty());
        match one("LoadState") {
            Some("loaded") => {}
            Some("not-found") => return Ok(None),
            state => {
                let state = state.unwrap_or("unknown");
                return Err(Failure::failed(format!(
                    "the state of {UNIT} is {state}; see `systemctl status entangle`, or {FOREGROUND}"
                )));
            }
        }
        let command = one("ExecStart").and_then(|start| start.split_once("argv[]=")?.1.split(" ;").next());
        // Other flags would override the file in the node, but not in the steps.
        let Some((_, config)) =
            command.and_then(|command| command.split_once(" serve --config ")).filter(|(_, rest)| !rest.contains(" -"))
        else {
            return Err(Failure::usage(format!(
                "{UNIT} must run `entangle serve --config FILE` without other flags; move them into the cluster file, or {FOREGROUND}"
            )));
        };
        let mut variables: BTreeMap<_, _> =
            all("Environment").flat_map(words).filter_map(|word| assignment(&word)).collect();
        for entry in all("EnvironmentFiles").filter(|entry| !entry.is_empty()) {
            let path = entry.rsplit_once(" (ignore_errors=").map_or(entry, |(path, _)| path);
            match files::read_text(path) {
                Ok(text) => variables.extend(text.lines().filter_map(assignment)),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(Failure::failed(format!("{path}: {error}; run this command as root"))),
            }
        }
        Ok(Some(Self {
            config: config.into(),
            owner: one("User").map(|user| (user.to_owned(), one("Group").unwrap_or(user).to_owned())),
            groups: all("SupplementaryGroups").flat_map(str::split_whitespace).map(str::to_owned).collect(),
            directory: one("StateDirectory")
                .and_then(|names| names.split(' ').next())
                .map(|name| Path::new("/var/lib").join(name)),
            variables,
            sandbox: Sandbox {
                protects_system: one("ProtectSystem").is_some_and(|value| value != "no"),
                protects_homes: one("ProtectHome").is_some_and(|value| value != "no"),
                has_private_tmp: one("PrivateTmp").is_some_and(|value| value != "no"),
                writable: all("ReadWritePaths")
                    .flat_map(words)
                    .filter(|word| !word.is_empty())
                    .map(|word| word.trim_start_matches(['-', '+']).into())
                    .collect(),
            },
        }))
    }
}

fn is_active() -> bool {
    run(Command::new("systemctl").args(["is-active", UNIT])).is_ok()
}

/// If this is interrupted, systemd still reports the old directories, so the next run repeats it.
fn write_drop_in(text: &str) -> Result<(), Failure> {
    let written = tempfile::NamedTempFile::new().and_then(|mut file| file.write_all(text.as_bytes()).map(|()| file));
    let file =
        written.map_err(|error| Failure::failed(format!("cannot create a temporary file: {error}; set TMPDIR")))?;
    run(Command::new("install").args(["-D", "-m", "644"]).arg(file.path()).arg(DROP_IN)).map_err(needs_root)?;
    run(Command::new("systemctl").arg("daemon-reload")).map(drop).map_err(needs_root)
}

#[allow(clippy::needless_pass_by_value, reason = "it is given to `map_err`")]
fn needs_root(reason: String) -> Failure {
    Failure::failed(format!("{reason}; run this command as root, or {FOREGROUND}"))
}

/// The output of a program that has succeeded, or else what went wrong.
fn run(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().display().to_string();
    match command.stdin(Stdio::null()).output() {
        Ok(Output { status, stdout, .. }) if status.success() => Ok(String::from_utf8_lossy(&stdout).into_owned()),
        Ok(Output { stderr, .. }) => {
            Err(format!("`{program}` has failed: {}", String::from_utf8_lossy(&stderr).trim()))
        }
        Err(error) => Err(format!("`{program}` cannot be run: {error}")),
    }
}

/// A step has printed its own report or error.
pub(in crate::commands) fn outcome(status: io::Result<ExitStatus>) -> Result<Report, Failure> {
    let status = status.map_err(|error| cannot_run(&error))?;
    let exits = [Exit::Done, Exit::Failed, Exit::Usage, Exit::Unverified, Exit::NotFound, Exit::Unavailable];
    match exits.into_iter().find(|exit| status.code() == Some(*exit as i32)) {
        Some(exit) => Ok(Report { exit, json: Value::Null, text: String::new() }),
        None => Err(Failure::failed(format!(
            "a step as the service's user has ended with {status}; repeat this command as root"
        ))),
    }
}

fn cannot_run(error: &io::Error) -> Failure {
    Failure::failed(format!(
        "this program cannot run itself as the service's user: {error}; that needs `setpriv` from util-linux"
    ))
}

/// The words of a property. One with a space is in double quotes.
fn words(text: &str) -> Vec<String> {
    let (mut words, mut word) = (Vec::new(), String::new());
    let (mut characters, mut is_quoted) = (text.chars(), false);
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' => word.extend(characters.next()),
            ' ' if !is_quoted => words.push(std::mem::take(&mut word)),
            other => word.push(other),
        }
    }
    words.push(word);
    words
}

/// `NAME=value`, with or without quotes around the value. `None` for a comment.
fn assignment(line: &str) -> Option<(String, String)> {
    let (name, value) = line.split_once('=')?;
    let (name, value) = (name.trim(), value.trim());
    let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_name.then(|| (name.to_owned(), unquoted.unwrap_or(value).to_owned()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_gives_the_file_the_user_and_the_environment() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "# A=comment\n\nB='from the file'\r\nC=a=b\n").unwrap();
        let shown = format!(
            "ExecStart={{ path=entangle ; argv[]=entangle serve --config /etc/e.toml ; ignore_errors=no ; pid=0 }}\n\
             Environment=\"A=one two\" B=replaced\nEnvironmentFiles={} (ignore_errors=yes)\n\
             EnvironmentFiles=/nowhere (ignore_errors=yes)\nStateDirectory=e\nUser=e\nGroup=\nLoadState=loaded\n\
             SupplementaryGroups=\nProtectSystem=full\nProtectHome=yes\nPrivateTmp=no\nReadWritePaths=-/mnt/a \"-/mnt/b c\"\n",
            file.path().display()
        );
        let variables = [("A", "one two"), ("B", "from the file"), ("C", "a=b")];
        let expected = Service {
            config: "/etc/e.toml".into(),
            owner: Some(("e".to_owned(), "e".to_owned())),
            groups: Vec::new(),
            directory: Some("/var/lib/e".into()),
            variables: variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            sandbox: Sandbox {
                protects_system: true,
                protects_homes: true,
                has_private_tmp: false,
                writable: vec!["/mnt/a".into(), "/mnt/b c".into()],
            },
        };
        assert_eq!(Service::parse(&shown).unwrap(), Some(expected));
        assert_eq!(Service::parse("LoadState=not-found\n").unwrap(), None);
        assert!(Service::parse("LoadState=masked\n").is_err());
        assert!(Service::parse(&shown.replace("e.toml", "e.toml --data /srv")).is_err());
    }
}

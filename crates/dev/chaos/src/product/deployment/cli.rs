//! Commands of the `entangle` program.

use std::fmt;
use std::fs::File;
use std::io::{Read as _, Seek as _};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value as Json;

use super::key_service::SEAL_KEY;
use super::{Deployment, Member, TRUSTED_PROXIES};
use crate::product::model::verdict::{Check, Reported};

/// The exit code for lost or damaged data.
pub(crate) const UNVERIFIED: i32 = 3;
/// The exit code after which a retry may succeed.
pub(crate) const UNAVAILABLE: i32 = 5;
/// A command may wait for a member that is down. After this long, the faults end.
const BLOCKED_AFTER: Duration = Duration::from_secs(5);
const SHOWN_LEN_MAX: usize = 900;

/// A command in progress. Dropping it kills the process.
pub(crate) struct Running {
    child: Child,
    output: File,
    line: String,
}

/// A command that has ended.
pub(crate) struct Ran {
    pub(crate) code: i32,
    pub(crate) json: Json,
    /// An earlier attempt may have taken effect.
    pub(crate) is_retry: bool,
    line: String,
}

impl Deployment {
    /// A command for a member. Its words are separated by spaces, and `~/` stands for the directory of the cluster.
    pub(crate) fn command(&self, member: usize, line: &str) -> Command {
        let Member { node, group, .. } = &self.members[member];
        let mut command = node.command();
        command.arg("--json").env("ENTANGLE_ENDPOINT", self.command_endpoint(member));
        let expand = |word: &str| word.strip_prefix("~/").map_or(word.into(), |path| self.make.folder.join(path));
        command.args(line.split_whitespace().map(expand));
        // Without the service, a node can be restored only with plain keys.
        if let Some(recovery) = self.seal.as_ref().filter(|_| line.starts_with("restore ")) {
            let key = if self.outage().is_none() { SEAL_KEY } else { "off" };
            command.env("ENTANGLE_SEAL_KEY", key).env("ENTANGLE_SEAL_RECOVERY", recovery);
        }
        if let Some(balancer) = self.balancers.as_ref().and_then(|balancers| balancers.get(group)) {
            let serving = self.serving().into_iter().map(|index| &self.members[index]);
            balancer.set_backends(
                serving.filter(|other| other.group == *group).map(|other| other.node.endpoint()).collect(),
            );
        }
        let is_proxied = self.balancers.is_some() || self.make.environment.contains_key(TRUSTED_PROXIES);
        if is_proxied && line.starts_with("disk ") {
            command.args(["--node", &node.name()]);
        }
        command
    }

    /// Where the commands for a member go: to the balancer of its group, or else to the member.
    pub(crate) fn command_endpoint(&self, member: usize) -> String {
        let Member { node, group, .. } = &self.members[member];
        let balancer = self.balancers.as_ref().and_then(|balancers| balancers.get(group));
        balancer.map_or_else(|| node.endpoint(), |balancer| balancer.endpoint.clone())
    }

    /// Runs a command, again if the cluster is unavailable.
    pub(crate) fn cli(&mut self, member: usize, line: &str) -> Result<Ran> {
        if self.lacks_service_for(line) {
            self.end_outage();
        }
        let (began, mut is_retry) = (Instant::now(), false);
        loop {
            let ran = Ran { is_retry, ..self.complete(self.command(member, line))? };
            if ran.code != UNAVAILABLE {
                return Ok(ran);
            }
            Check::Recovery.that(began.elapsed() < self.host.timeout, "a command stays unavailable", ran)?;
            is_retry = true;
            self.heal()?;
            self.pause(began)?;
        }
    }

    /// Runs a command that the run cannot do without, at any member.
    pub(crate) fn require(&mut self, line: &str) -> Result<Json> {
        let member = self.any_member();
        self.cli(member, line)?.required()
    }

    pub(crate) fn complete(&mut self, command: Command) -> Result<Ran> {
        self.finish(self.spawn(command)?)
    }

    pub(crate) fn spawn(&self, mut command: Command) -> Result<Running> {
        let output = tempfile::tempfile_in(&self.make.folder)?;
        let words: Vec<_> =
            command.get_args().filter(|word| *word != "--json").map(|word| word.to_string_lossy()).collect();
        let line = words.join(" ");
        self.trace(&format!("  entangle {line}"));
        let child = command.stdout(output.try_clone()?).stderr(self.host.trace.try_clone()?).spawn()?;
        Ok(Running { child, output, line })
    }

    /// What a command prints for a person, whatever its exit code.
    pub(crate) fn text_of(&mut self, member: usize, line: &str) -> Result<String> {
        let node = &self.members[member].node;
        let mut command = node.command();
        command.env("ENTANGLE_ENDPOINT", node.endpoint()).args(line.split_whitespace());
        let (_, text) = self.output_of(&mut self.spawn(command)?)?;
        self.trace(&text);
        Ok(text)
    }

    pub(crate) fn finish(&mut self, mut running: Running) -> Result<Ran> {
        let (status, text) = self.output_of(&mut running)?;
        let (Some(code), Ok(json)) = (status.code(), serde_json::from_str(&text)) else {
            return Err(Check::Outcome.violation("a command prints no result", (&running.line, status, text)).into());
        };
        let ran = Ran { code, json, is_retry: false, line: running.line.clone() };
        self.trace(&format!("  {ran:?}"));
        Ok(ran)
    }

    fn output_of(&mut self, running: &mut Running) -> Result<(ExitStatus, String)> {
        let began = Instant::now();
        let status = loop {
            if let Some(status) = running.child.try_wait()? {
                break status;
            }
            if began.elapsed() > BLOCKED_AFTER {
                self.heal()?;
            }
            Check::Recovery.that(began.elapsed() < self.host.timeout, "a command does not end", &running.line)?;
            std::thread::sleep((began.elapsed() / 20).clamp(Duration::from_millis(2), Duration::from_millis(100)));
        };
        let mut text = String::new();
        running.output.rewind()?;
        running.output.read_to_string(&mut text)?;
        Ok((status, text))
    }
}

impl Running {
    /// Waits until the command has exited, or for `limit`.
    pub(crate) fn wait_at_most(&mut self, limit: Duration) -> Result<()> {
        let began = Instant::now();
        while self.child.try_wait()?.is_none() && began.elapsed() < limit {
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Ran {
    pub(crate) fn is_ok(&self) -> bool {
        self.code == 0
    }

    pub(crate) fn reported(&self) -> Reported {
        match (self.is_ok(), self.is_retry) {
            (true, _) => Reported::Done,
            (false, false) => Reported::Refused,
            (false, true) => Reported::Unknown,
        }
    }

    pub(crate) fn required(self) -> Result<Json> {
        let name = self.line.split(' ').next().unwrap_or_default();
        Check::Outcome.that(self.is_ok(), &format!("the command {name} fails"), &self)?;
        Ok(self.json)
    }
}

impl fmt::Debug for Ran {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` exits with {}: {:.SHOWN_LEN_MAX$}", self.line, self.code, self.json.to_string())
    }
}

/// The elements of a JSON array.
pub(crate) fn items(array: &Json) -> &[Json] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// One text field of each element of a JSON array.
pub(crate) fn texts(array: &Json, field: &str) -> Vec<String> {
    items(array).iter().filter_map(|item| item[field].as_str()).map(str::to_owned).collect()
}

//! Starts a process for each run of the schedule, so that its memory, its open files and its crashes are not the node's.
//!
//! The assignment passes through standard input, because it has secrets. The worker exits when that pipe is closed, which also
//! happens when the node is killed.

use std::io::{self, PipeWriter, Write as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;

use futures::FutureExt as _;
use serde::Deserialize;
use server::backups::{Assignment, Verdict, Work, Worker};
use tokio::sync::{Mutex, oneshot};

use super::guard::remove_copy;

/// SIGHUP, SIGINT and SIGTERM. A terminal or a service manager sends them to the worker too when it stops the node.
const STOP_SIGNALS: [i32; 3] = [1, 2, 15];
const SIGKILL: i32 = 9;

/// What the program prints if it fails before its command runs.
#[derive(Deserialize)]
struct Refusal {
    error: Message,
}

#[derive(Deserialize)]
struct Message {
    message: String,
}

/// The worker reads the node's key service from `settings_file`, or from the environment.
pub(crate) fn worker_command(settings_file: Option<&Path>) -> Worker {
    // A pipe can be read only once.
    let settings_file = settings_file.filter(|file| file.is_file()).map(Path::to_owned);
    let drills = Arc::new(Mutex::new(()));
    Worker(Arc::new(move |assignment: Assignment| {
        let failed = |error: io::Error| Verdict::failed(format!("the member cannot start a process: {error}"));
        launch(assignment, settings_file.clone(), drills.clone()).map(move |ended| ended.unwrap_or_else(failed)).boxed()
    }))
}

async fn launch(assignment: Assignment, settings_file: Option<PathBuf>, drills: Arc<Mutex<()>>) -> io::Result<Verdict> {
    // A stopped drill may still be deleting its copy.
    let drill = match &assignment.work {
        Work::Drill(drill) => Some((drill.directory.clone(), drills.lock_owned().await)),
        _ => None,
    };
    let line = serde_json::to_string(&assignment)? + "\n";
    // After an upgrade of the package, the path of this program names another release.
    let program = if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
    let (input, kept_open) = io::pipe()?;
    let mut command = Command::new(program);
    command.arg0("entangle").args(["--json", "backup", "schedule", "worker"]);
    command.envs(settings_file.map(|file| ("ENTANGLE_CONFIG", file)));
    command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped());
    let (feed, (sender, receiver)) = (kept_open.try_clone()?, oneshot::channel());
    std::thread::Builder::new().name("backup-worker".to_owned()).spawn(move || {
        let mut verdict = supervise(command, feed, &line).map(|output| verdict_of(&output));
        if let Some((directory, _turn)) = drill
            && let Err(error) = remove_copy(&directory)
        {
            verdict = Ok(Verdict::failed(format!("cannot delete the copy in {}: {error}", directory.display())));
        }
        // Nobody listens if the run was stopped.
        let _ = sender.send(verdict);
    })?;
    let verdict = receiver.await.map_err(io::Error::other)?;
    drop(kept_open);
    verdict
}

fn supervise(mut command: Command, mut feed: PipeWriter, line: &str) -> io::Result<Output> {
    let child = command.spawn()?;
    drop(command);
    // If the worker has exited, its output says why.
    let _ = feed.write_all(line.as_bytes());
    drop(feed);
    child.wait_with_output()
}

fn verdict_of(output: &Output) -> Verdict {
    let signal = output.status.signal().or_else(|| output.status.code().map(|code| code - 128));
    if signal.is_some_and(|signal| STOP_SIGNALS.contains(&signal)) {
        return Verdict { is_interrupted: true, ..Verdict::failed("its process was stopped") };
    }
    let printed = String::from_utf8_lossy(&output.stdout);
    let line = printed.lines().next().unwrap_or_default();
    if let Ok(verdict) = serde_json::from_str(line) {
        return verdict;
    }
    if let Ok(Refusal { error }) = serde_json::from_str(line) {
        return Verdict::failed(error.message);
    }
    if signal == Some(SIGKILL) {
        return Verdict::failed("its process was killed, probably because the member's host lacks memory");
    }
    let said = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    Verdict::failed(format!("its process has ended without a result ({}) {said}", output.status).trim_end())
}

#[cfg(test)]
mod tests {
    use std::process::ExitStatus;

    use super::*;

    #[test]
    fn only_a_printed_verdict_is_a_success() {
        let ended = |status: i32, stdout: &str| {
            verdict_of(&Output { status: ExitStatus::from_raw(status), stdout: stdout.into(), stderr: Vec::new() })
        };
        assert_eq!(ended(0, r#"{"backup":"1-2","found_damage":false,"is_interrupted":false}"#).error, None);
        for (status, stdout, reason) in [
            (0, "", "without a result"),
            (0, "{}", "without a result"),
            (SIGKILL, "", "lacks memory"),
            (2 << 8, r#"{"ok":false,"error":{"message":"a variable is unknown"}}"#, "a variable is unknown"),
        ] {
            let verdict = ended(status, stdout);
            assert!(!verdict.is_interrupted && verdict.error.is_some_and(|error| error.contains(reason)), "{reason}");
        }
        assert!(ended(15, "").is_interrupted && ended(143 << 8, "").is_interrupted);
    }
}

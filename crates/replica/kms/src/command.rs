//! Runs a program for each call. Secrets pass only through its standard input and output.

use std::io::{self, Read, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::sync::OwnedSemaphorePermit;
use zeroize::Zeroizing;

use crate::call::ErrorKind::{Denied, Invalid, Unavailable};
use crate::call::{Call, Error, Outcome, TIMEOUT, WRAPPED_LEN_MAX};

/// `EX_NOPERM` of sysexits.h.
const EXIT_DENIED: i32 = 77;
const POLL_EVERY: Duration = Duration::from_millis(2);

pub(crate) struct Program {
    path: String,
    arguments: Vec<String>,
}

impl Program {
    pub(crate) fn new(words: &[String]) -> Result<Self, Error> {
        match words {
            [path, arguments @ ..] if path.starts_with('/') => {
                Ok(Self { path: path.clone(), arguments: arguments.to_vec() })
            }
            _ => Err(Invalid.because("kms.command must begin with the absolute path of a program")),
        }
    }

    /// Holds `permit` until the program has ended, even if the caller gives up before.
    pub(crate) async fn send(&self, call: Call<'_>, permit: OwnedSemaphorePermit) -> Outcome {
        let mut command = Command::new(&self.path);
        command.args(&self.arguments).args([if call.wraps { "wrap" } else { "unwrap" }, call.key]);
        // These may hold an administrator's secret or a join token.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"ENTANGLE_")) {
            command.env_remove(name);
        }
        let input = Zeroizing::new(call.input.to_vec());
        let running = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            run(command, &input)
        });
        match running.await.unwrap_or_else(|error| Err(error.into())) {
            Ok((status, [output, _])) if status.success() => Ok(output),
            Ok((status, [_, errors])) => {
                let kind = if status.code() == Some(EXIT_DENIED) { Denied } else { Unavailable };
                Err(kind.because(format!("{} failed ({status}) {}", self.path, String::from_utf8_lossy(&errors))))
            }
            Err(error) => Err(Unavailable.because(format!("{}: {error}", self.path))),
        }
    }
}

/// The exit status, with the standard output and the standard error.
type Ended = (ExitStatus, [Zeroizing<Vec<u8>>; 2]);

fn run(mut command: Command, input: &[u8]) -> io::Result<Ended> {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0).spawn()?;
    exchange(&mut child, input).inspect_err(|_| {
        // The whole group, because a script leaves its work to other programs.
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        let _ = child.wait();
    })
}

/// Never blocks on a pipe: the program may not read, or may leave a daemon behind that keeps its output open.
fn exchange(child: &mut Child, mut input: &[u8]) -> io::Result<Ended> {
    let (Some(stdin), Some(mut stdout), Some(mut stderr)) =
        (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err(io::ErrorKind::BrokenPipe.into());
    };
    rustix::io::ioctl_fionbio(&stdin, true)?;
    rustix::io::ioctl_fionbio(&stdout, true)?;
    rustix::io::ioctl_fionbio(&stderr, true)?;
    let (began, mut stdin) = (Instant::now(), Some(stdin));
    let mut outputs = [(); 2].map(|()| Zeroizing::new(Vec::with_capacity(2 * WRAPPED_LEN_MAX + 2)));
    while began.elapsed() < TIMEOUT {
        match stdin.as_mut().map(|pipe| pipe.write(input)) {
            Some(Ok(len)) if len < input.len() => input = &input[len..],
            Some(Err(error)) if error.kind() == io::ErrorKind::WouldBlock => {}
            _ => stdin = None,
        }
        let status = child.try_wait()?;
        read_available(&mut stdout, &mut outputs[0]);
        read_available(&mut stderr, &mut outputs[1]);
        if let Some(status) = status {
            return Ok((status, outputs));
        }
        std::thread::sleep(POLL_EVERY);
    }
    Err(io::ErrorKind::TimedOut.into())
}

/// Keeps one byte more than the limit, so that the caller notices an excess.
fn read_available(pipe: &mut dyn Read, bytes: &mut Vec<u8>) {
    // An empty pipe gives an error, after what it had was appended.
    let _ = pipe.take(WRAPPED_LEN_MAX as u64 + 1).read_to_end(bytes);
    bytes.truncate(WRAPPED_LEN_MAX + 1);
}

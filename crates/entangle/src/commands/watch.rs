//! `entangle watch`

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use api::objects::{Change, ChangeKind};
use client::{Error, Heard, Parsed};
use ledger::receipt::{Printable, Utc};
use node::pacing::Backoff;
use serde_json::{Value, json};
use types::Timestamp;

use super::serve::quoted;
use crate::bucket_path::bucket_and_prefix;
use crate::cli::{RemoteArgs, WatchArgs};
use crate::console::{self, Console, Report, Style};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;
use crate::signals::Shutdown;

/// A node says something every 15 s; one that says nothing for so long is gone.
const PATIENCE: Duration = Duration::from_secs(40);
/// Between two attempts to go on, once every node was asked: at first, and at most. A watch that lasted longer was a good one.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

pub(super) async fn run(args: &WatchArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let (bucket, prefix) = bucket_and_prefix(&args.objects)?;
    let mut remotes = vec![Remote::open_for(&args.remote, environment, PATIENCE)?];
    for endpoint in &args.also {
        let other = RemoteArgs { endpoint: Some(endpoint.clone()), ..args.remote.clone() };
        remotes.push(Remote::open_for(&other, environment, PATIENCE)?);
    }
    let mut shutdown = Shutdown::listen()?;
    let mut watcher = Watcher { bucket, prefix, console, position: args.after.clone(), has_heard: false };
    let is_interrupted = tokio::select! {
        biased;
        _ = shutdown.next() => true,
        () = console::unread() => false,
        followed = watcher.follow(&remotes) => followed.map(|()| false)?,
    };
    // Whoever has closed the pipe has read enough.
    let Some(position) = watcher.position.filter(|_| is_interrupted) else { return Ok(Report::done(Value::Null, "")) };
    console.remark(&format!("to resume: entangle watch {} --after {position}", quoted(&args.objects)));
    Ok(Report::done(json!({ "position": position }), ""))
}

/// Goes from node to node with its position.
struct Watcher<'a> {
    bucket: &'a str,
    prefix: &'a str,
    console: Console,
    /// Everything in front of it is printed.
    position: Option<String>,
    /// Whether the node that was asked last has said anything.
    has_heard: bool,
}

/// Why a watch at one node is over.
enum Over {
    /// Nobody reads what is printed.
    Unread,
    /// The node has ended it, or hears nothing new itself.
    Elsewhere(String),
}

impl Watcher<'_> {
    /// Prints changes until nobody reads them.
    async fn follow(&mut self, remotes: &[Remote]) -> Result<(), Failure> {
        let (mut unanswered, mut has_begun) = (0, false);
        for remote in remotes.iter().cycle() {
            let began = Instant::now();
            self.has_heard = false;
            let reason = match self.listen(remote).await {
                Ok(Over::Unread) => return Ok(()),
                Ok(Over::Elsewhere(reason)) => reason,
                Err(Stopped::Failure(failure)) => return Err(failure),
                // Whoever names no node that answers is to hear that at once.
                Err(Stopped::Error(error))
                    if !error.is_retryable() || (!has_begun && unanswered + 1 == remotes.len()) =>
                {
                    return Err(remote.failure(&error));
                }
                Err(Stopped::Error(error)) => error.to_string(),
            };
            if self.has_heard {
                has_begun = true;
                self.console.remark(&format!("{}: {reason}; reconnecting", remote.client.endpoint()));
            }
            if self.has_heard && began.elapsed() > BACKOFF.max {
                unanswered = 0;
                continue;
            }
            unanswered += 1;
            if unanswered >= remotes.len() {
                tokio::time::sleep(BACKOFF.pause((unanswered + 1 - remotes.len()) as u32)).await;
            }
        }
        Ok(())
    }

    async fn listen(&mut self, remote: &Remote) -> Result<Over, Stopped> {
        let mut watching = remote.client.watch(self.bucket, self.prefix, self.position.as_deref()).await?;
        while let Some(heard) = watching.next().await? {
            self.has_heard = true;
            let (mut text, mut position, mut trouble) = (String::new(), None, None);
            for heard in heard {
                match heard {
                    Heard::Change { data, position: behind } => {
                        text.push_str(&self.line(&data, &behind)?);
                        position = Some(behind);
                    }
                    Heard::Position(at) => position = Some(at),
                    Heard::NotReady(reason) => trouble = Some(reason),
                }
            }
            if !text.is_empty()
                && let Err(error) = self.console.write(&text)
            {
                return match error.kind() {
                    ErrorKind::BrokenPipe => Ok(Over::Unread),
                    _ => Err(Failure::failed(format!("standard output cannot be written: {error}")).into()),
                };
            }
            self.position = position.or_else(|| self.position.take());
            if let Some(reason) = trouble {
                return Ok(Over::Elsewhere(reason));
            }
        }
        Ok(Over::Elsewhere("the node has ended the watch".to_owned()))
    }

    /// A change as it is printed.
    fn line(&self, data: &str, position: &str) -> Result<String, Error> {
        let unexpected = |error: serde_json::Error| Error::Unexpected(format!("a change is not valid JSON: {error}"));
        let change: Parsed<Change> = Parsed::from_json(serde_json::from_str(data).map_err(unexpected)?)?;
        if !self.console.json {
            return Ok(describe(&change, self.console.style));
        }
        let mut printed = change.into_json();
        if let Value::Object(fields) = &mut printed {
            fields.insert("position".to_owned(), json!(position));
        }
        Ok(format!("{printed}\n"))
    }
}

/// Why a node cannot be listened to.
enum Stopped {
    Error(Error),
    Failure(Failure),
}

impl From<Error> for Stopped {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl From<Failure> for Stopped {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

fn describe(change: &Change, style: Style) -> String {
    let when = Utc(Timestamp(change.time_ms.saturating_mul(1_000_000)));
    let kind = format!("{:<13}", change.kind);
    let kind = match change.kind {
        ChangeKind::Create | ChangeKind::Overwrite => style.good(&kind),
        ChangeKind::Delete | ChangeKind::DeleteMarker | ChangeKind::Remove => style.bad(&kind),
        ChangeKind::Attributes | ChangeKind::Other(_) => style.dim(&kind),
    };
    let more = match change.kind {
        ChangeKind::Create | ChangeKind::Overwrite => change.length.map(console::bytes),
        ChangeKind::Remove => change.version_id.as_ref().map(|version| format!("version {version}")),
        ChangeKind::Attributes => change.attribute.clone(),
        _ => None,
    };
    let more = more.map(|more| format!("  {}", console::escaped(&more))).unwrap_or_default();
    let Change { bucket, key, .. } = change;
    format!("{}  {kind}  s3://{}/{}{}\n", when, Printable(bucket), Printable(key), style.dim(&more))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_a_line() {
        let describe = |change: &Value, style| {
            let mut change = change.clone();
            change["order"] = json!("00");
            describe(&serde_json::from_value(change).unwrap(), style)
        };
        let change = json!({ "kind": "create", "bucket": "photos", "key": "a\nb", "length": 5, "time_ms": 1_234 });
        let line = describe(&change, Style::default());
        assert_eq!(line, "1970-01-01T00:00:01.234Z  create         s3://photos/a%0Ab  5 B\n");
        let change = json!({ "kind": "remove", "bucket": "photos", "key": "a", "version_id": "null", "time_ms": 0 });
        assert!(describe(&change, Style::default()).ends_with("remove         s3://photos/a  version null\n"));
    }
}

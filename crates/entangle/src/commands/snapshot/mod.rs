//! `entangle snapshot`: the commands that send one change, and the arguments that all share.

pub(super) mod effects;
pub(super) mod export;
mod inspect;
mod proof;
mod undo;
pub(super) mod verify;

use std::time::Duration;

use api::snapshots::{Changed, History, HistoryChange, Point};
use client::Parsed;
use node::pacing::Backoff;
use serde_json::json;
use types::GroupId;
use types::history::is_snapshot_name;

use crate::cli::snapshot::{AttestArgs, BucketArgs, CreateArgs, NamedArgs, SnapshotCommand, WindowArgs};
use crate::console::{Console, Report, counted, escaped};
use crate::exit::{Exit, Failure};
use crate::remote::Remote;
use crate::settings::Environment;
use crate::when;

/// The pauses between requests while a command waits for background work.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

pub(super) async fn run(
    command: &SnapshotCommand,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (target, change, text) = match command {
        SnapshotCommand::Create(args) => return create(args, environment).await,
        SnapshotCommand::List(args) => return inspect::list(args, console, environment).await,
        SnapshotCommand::Diff(args) => return inspect::diff(args, console, environment).await,
        SnapshotCommand::Rollback(args) => return undo::rollback(args, console, environment).await,
        SnapshotCommand::Restore(args) => return undo::restore(args, console, environment).await,
        SnapshotCommand::Fork(args) => return undo::fork(args, environment).await,
        SnapshotCommand::Detach(args) => return undo::detach(args, environment).await,
        SnapshotCommand::Attest(args) => return attest(args, console, environment).await,
        SnapshotCommand::Export(args) => return Box::pin(export::run(args, console, environment)).await,
        SnapshotCommand::Verify(args) => return verify::run(args, console, environment),
        SnapshotCommand::Delete(NamedArgs { target, name }) => {
            (target, HistoryChange::Delete { name: name.clone() }, format!("Deleted the snapshot {name}."))
        }
        SnapshotCommand::Unattest(NamedArgs { target, name }) => {
            (target, HistoryChange::Unseal { name: name.clone() }, format!("The snapshot {name} is not attested."))
        }
        SnapshotCommand::Retain(args) => {
            let (NamedArgs { target, name }, until_ms) = (&args.snapshot, when::future("until", &args.until)?);
            let text = format!("Nobody can delete the snapshot {name} before {}.", when::format(until_ms));
            (target, HistoryChange::Retain { name: name.clone(), until_ms }, text)
        }
        SnapshotCommand::Schedule(args) => match args.every.zip(args.keep) {
            Some((every, keep)) => return schedule(&args.target, every.as_secs(), keep, environment).await,
            None => (&args.target, HistoryChange::Unschedule {}, "The bucket has no schedule.".to_owned()),
        },
        SnapshotCommand::Window(args) => return window(args, environment).await,
    };
    let changed = Bucket::open(target, environment)?.change(&change).await?;
    Ok(Report::done(changed.into_json(), text))
}

/// A bucket at a node.
struct Bucket<'a> {
    remote: Remote,
    name: &'a str,
}

impl<'a> Bucket<'a> {
    fn open(args: &'a BucketArgs, environment: &Environment) -> Result<Self, Failure> {
        Ok(Self { remote: Remote::open(&args.remote, environment)?, name: &args.bucket })
    }

    async fn change(&self, change: &HistoryChange) -> Result<Parsed<Changed>, Failure> {
        self.remote.request(|api| api.change_history(self.name, change)).await
    }

    async fn history(&self) -> Result<History, Failure> {
        Ok(self.remote.request(|api| api.history(self.name)).await?.into_inner())
    }

    /// Says from when a new window or schedule applies. A key may set a window without the right to read the history.
    async fn start_of_history(&self) -> &'static str {
        let history = self.history().await;
        history.map_or("Unless it is a fork", |history| resumption(&history).unwrap_or("From now on"))
    }

    /// Reads the history until `is_done` returns something.
    async fn wait_for<T>(&self, mut is_done: impl FnMut(History) -> Result<Option<T>, Failure>) -> Result<T, Failure> {
        let mut polls = 0;
        loop {
            if let Some(done) = is_done(super::polling::patiently(|| self.history()).await?)? {
                return Ok(done);
            }
            polls += 1;
            tokio::time::sleep(BACKOFF.pause(polls)).await;
        }
    }
}

/// A bucket records no history while it reads from a snapshot. Says when that ends.
fn resumption(history: &History) -> Option<&'static str> {
    let is_rollback = history.base.as_ref()?.source == history.bucket;
    Some(if is_rollback { "Once its rollback has finished" } else { "Once it is detached from its source" })
}

async fn create(args: &CreateArgs, environment: &Environment) -> anyhow::Result<Report> {
    let retain_until_ms = args.retain.as_deref().map(|text| when::future("retain", text)).transpose()?;
    check_name(&args.name)?;
    let bucket = Bucket::open(&args.target, environment)?;
    let changed = bucket.change(&HistoryChange::Create { name: args.name.clone(), retain_until_ms }).await?;
    let alias = escaped(changed.alias.as_deref().unwrap_or_default());
    let mut text =
        format!("Took the snapshot {} of s3://{}. S3 clients read it as s3://{alias}", args.name, bucket.name);
    text.extend(retain_until_ms.map(|until_ms| format!("\nNobody can delete it before {}.", when::format(until_ms))));
    Ok(Report::done(changed.into_json(), text))
}

fn check_name(name: &str) -> Result<(), Failure> {
    if is_snapshot_name(name) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{name:?} is not a snapshot name; use up to 63 lower-case letters and digits, with single dots or hyphens between them"
    )))
}

async fn schedule(target: &BucketArgs, every_s: u64, keep: u32, environment: &Environment) -> anyhow::Result<Report> {
    let bucket = Bucket::open(target, environment)?;
    let changed = bucket.change(&HistoryChange::Schedule { every_s, keep }).await?;
    let (start, every) = (bucket.start_of_history().await, interval(every_s));
    let text = format!("{start}, the bucket gets a snapshot every {every}, and keeps the newest {keep}.");
    Ok(Report::done(changed.into_json(), text))
}

async fn window(args: &WindowArgs, environment: &Environment) -> anyhow::Result<Report> {
    let (bucket, keep_s) = (Bucket::open(&args.target, environment)?, args.keep.map_or(0, |keep| keep.as_secs()));
    let mut changed = bucket.change(&HistoryChange::Window { keep_s }).await?;
    let mut text = match keep_s {
        0 => "The bucket has no history window.".to_owned(),
        _ => format!("{}, the bucket keeps {} of history.", bucket.start_of_history().await, when::period(keep_s)),
    };
    match changed.former_window {
        Some(_) if args.now => {
            let discarded = bucket.remote.request(|api| api.discard_former_window(bucket.name)).await;
            changed = discarded.map_err(|mut failure| {
                failure.sentence.push_str("; the window is set, but the older history may still be kept");
                failure
            })?;
            text.push_str(" The older history is discarded.");
        }
        Some(former) => text.push_str(&format!(
            "\nThe older history keeps its space until {}; --now discards it at once.\n\
             To get it back before then: entangle snapshot window s3://{} --duration {}",
            when::format(former.until_ms),
            bucket.name,
            when::argument(former.keep_s),
        )),
        None => {}
    }
    Ok(Report::done(changed.into_json(), text))
}

async fn attest(args: &AttestArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let (bucket, name) = (Bucket::open(&args.snapshot.target, environment)?, &args.snapshot.name);
    bucket.change(&HistoryChange::Seal { name: name.clone() }).await?;
    if args.no_wait {
        let text = format!("The members are attesting {name}; `entangle snapshot list` shows when they agree.");
        return Ok(Report::done(json!({ "bucket": bucket.name, "snapshot": name, "sealed": false }), text));
    }
    let owner = bucket.remote.groups_of(bucket.name).await?.first().map_or(GroupId::ROOT.0, |group| group.id);
    let members = bucket.remote.for_group(owner)?.request(|api| api.members()).await;
    let members = members?.into_inner().members;
    let proof = bucket.wait_for(|history| {
        let seal = history.snapshots.into_iter().find(|found| found.name == *name).and_then(|found| found.seal);
        let seal = seal.ok_or_else(|| {
            Failure::new(Exit::NotFound, format!("{name} was deleted, or its attestation was removed"))
        })?;
        if seal.proof.is_none() && seal.attested_by == members {
            return Err(Failure::failed(format!(
                "the members disagree on the contents of {name}; check each with `entangle ledger verify`"
            )));
        }
        Ok(seal.proof)
    });
    let proof = proof.await?;
    let text = format!(
        "{} {name} of s3://{} holds {}, with the root {}.\nExport it with: entangle snapshot export s3://{1} {name} DIR",
        console.style.good("Attested."),
        bucket.name,
        counted(proof.objects, "object", "objects"),
        escaped(&proof.root),
    );
    let (objects, root) = (proof.objects, proof.root);
    let json = json!({ "bucket": bucket.name, "snapshot": name, "sealed": true, "objects": objects, "root": root });
    Ok(Report::done(json, text))
}

/// A snapshot name stands for the snapshot, even if it looks like a date or a duration. `@` marks a time.
fn parse_point(text: &str) -> Result<Point, Failure> {
    if is_snapshot_name(text) {
        return Ok(Point::Snapshot(text.to_owned()));
    }
    let time = when::past("", text.strip_prefix('@').unwrap_or(text));
    time.map(Point::TimeMs).map_err(|_| {
        Failure::usage(format!(
            "{text:?} is neither a snapshot name nor a time; write a time like 2027-01-31T09:00:00Z, or @15m for 15 \
             minutes ago"
        ))
    })
}

fn describe_point(point: &Point) -> String {
    match point {
        Point::Snapshot(name) => format!("the snapshot {name}"),
        Point::TimeMs(ms) => when::format(*ms),
    }
}

/// What follows "every": `day`, `6 hours`.
fn interval(seconds: u64) -> String {
    let period = when::period(seconds);
    period.strip_prefix("1 ").filter(|unit| !unit.contains(' ')).unwrap_or(&period).to_owned()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_name_wins_over_a_time() {
        for name in ["v1", "15m", "2027-01-31"] {
            assert_eq!(parse_point(name).unwrap(), Point::Snapshot(name.to_owned()));
        }
        assert_eq!(parse_point("1970-01-01T00:00:01.250Z").unwrap(), Point::TimeMs(1250));
        assert_eq!(parse_point("@1970-01-02").unwrap(), Point::TimeMs(86_400_000));
        assert!(matches!(parse_point("@15m").unwrap(), Point::TimeMs(ms) if ms < when::now_ms()));
        assert_eq!(parse_point("V1").unwrap_err().exit, Exit::Usage);
    }
}

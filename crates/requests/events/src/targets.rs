//! Adds, tests and removes targets, and reports their status.

use std::time::{Duration, Instant};

use api::targets::{EventFormat, NewTarget, Target as TargetStatus, TargetSettings};
use async_recursion::async_recursion as boxed;
use catalog::notify::{self, TargetRow};
use node::watch::{WatchError, WatchFrom};
use node::{Node, Secret, WriteError};
use serde_json::json;
use tokio::time::sleep;
use types::notify::{Cursor, Notify, Progress, Rule, Target};
use types::state::ReadError;
use types::{Outcome, Refusal};

use crate::name::Dialect;
use crate::record::iso_time;
use crate::sink::{Message, Sink};
pub use crate::sink::{SendError, SettingsError};

/// How long a removal waits for the last events of a target. Its progress is recorded once a second.
pub const REMOVE_WAIT: Duration = Duration::from_secs(3);

/// Why a target was not changed or tested.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// There is no target with this name.
    #[error("there is no target {0}")]
    Unknown(String),
    /// The settings cannot be used.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The state machine refused the change.
    #[error("{0}")]
    Refused(String),
    /// Removing the target would lose events.
    #[error("{0}; a removal would drop events, and must be forced")]
    InUse(String),
    /// The target did not confirm the test event.
    #[error("the target did not confirm the test event: {0}")]
    Unconfirmed(#[from] SendError),
    /// The position in the ledger could not be found.
    #[error(transparent)]
    Watch(#[from] WatchError),
    /// The change was not executed, or its outcome is unknown.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

/// The targets, as far as this node knows.
pub fn list(node: &Node) -> Result<Vec<TargetStatus>, ReadError> {
    let (now_ms, stale) = (node.now().unix_ms(), node.stale_progress_reason());
    let status = |(row, progress): (TargetRow, Progress)| TargetStatus {
        arn: format!("arn:aws:sqs:::{}", row.target.name),
        name: row.target.name,
        address: row.target.address,
        buckets: row.target.buckets,
        delivered: progress.delivered,
        lag_ms: progress.waiting_since.map_or(0, |since| now_ms.saturating_sub(since.unix_ms())),
        lag_known: Some(stale.is_none()),
        trouble: stale.map(str::to_owned).or(progress.trouble),
    };
    Ok(node.targets()?.into_iter().map(status).collect())
}

/// Defines a target. It does not have to be reachable.
#[boxed]
pub async fn add(node: &Node, principal: &str, new: NewTarget) -> Result<(), TargetError> {
    let address = Sink::new(&new.settings)?.address();
    let settings = Secret::new(json!(new.settings).to_string());
    let sealed = node.seal_secret(&sealed_as(&new.name), &settings);
    let target = Target { name: new.name, address, buckets: new.buckets, sealed, store: None };
    change(node, principal, Notify::PutTarget { target, start: ledger_end(node).await?, replaces: new.replace }).await
}

/// Sends S3's test event from this node, and waits for the target to confirm it.
#[boxed]
pub async fn test(node: &Node, name: &str) -> Result<(), TargetError> {
    let (mut sink, _) = open(node, &find(node, name)?.0)?;
    let now = node.now();
    let id = format!("test-{}-{name}", now.0);
    let event = json!({
        "Service": "Amazon S3",
        "Event": "s3:TestEvent",
        "Time": iso_time(now),
        "Bucket": "",
        "RequestId": id,
        "HostId": node.cluster().to_string(),
    });
    Ok(sink.send(&[Message { id, body: event.to_string().into() }], &mut [false]).await?)
}

/// Drops the events that wait for a target.
#[boxed]
pub async fn skip(node: &Node, principal: &str, name: &str) -> Result<(), TargetError> {
    find(node, name)?;
    node.read_caught_up(None).await?;
    let progress = Progress { cursor: ledger_end(node).await?, ..Progress::default() };
    change(node, principal, Notify::Advance(name.to_owned(), progress)).await
}

/// Removes a target. Without `force`, no rule may name it and no event may wait for it.
#[boxed]
pub async fn remove(node: &Node, principal: &str, name: &str, force: bool) -> Result<(), TargetError> {
    node.read_caught_up(None).await?;
    if let Err(error) = find(node, name) {
        // An earlier removal may not have reached every group, and those groups still send to the target.
        node.await_confirmations(&types::Op::Notify(Box::new(Notify::DeleteTarget(name.to_owned())))).await?;
        return Err(error);
    }
    let deadline = Instant::now() + REMOVE_WAIT;
    while !force && has_unread_writes(node, name)? {
        if Instant::now() > deadline {
            return Err(TargetError::InUse("events wait for this target".to_owned()));
        }
        sleep(REMOVE_WAIT / 50).await;
    }
    change(node, principal, Notify::DeleteTarget(name.to_owned())).await
}

/// Whether the target's recorded cursor is before the end of a rule that named it. Fails if a rule still does.
fn has_unread_writes(node: &Node, name: &str) -> Result<bool, TargetError> {
    let (cursor, mut user, mut is_behind) = (find(node, name)?.1.cursor, None, false);
    let names = |rules: &[Rule]| rules.iter().any(|rule| rule.target == name);
    notify::each_rules(&node.read(), |bucket, row| {
        is_behind |= row.0.windows(2).any(|pair| names(&pair[0].1) && cursor.timestamp <= pair[1].0.timestamp);
        if names(row.current()) {
            user.get_or_insert(bucket);
        }
    })?;
    user.map_or(Ok(is_behind), |bucket| {
        Err(TargetError::InUse(format!("the bucket {bucket} has a rule for this target")))
    })
}

/// Decrypts the settings of a target. The sink connects when it is first used.
pub(crate) fn open(node: &Node, target: &Target) -> Result<(Sink, Dialect), TargetError> {
    let text = node.open_secret(&sealed_as(&target.name), &target.sealed)?;
    // The parser's message could quote a secret.
    let settings: TargetSettings = serde_json::from_str(text.expose())
        .map_err(|_| SettingsError("this member's build cannot read the settings of the target"))?;
    let dialect = if settings.format == Some(EventFormat::Minio) { Dialect::Minio } else { Dialect::S3 };
    Ok((Sink::new(&settings)?, dialect))
}

/// No access key ID has a slash, so the settings of a target cannot be opened as the secret of a key.
fn sealed_as(name: &str) -> String {
    format!("target/{name}")
}

fn find(node: &Node, name: &str) -> Result<(Target, Progress), TargetError> {
    let found = node.targets()?.into_iter().find(|(row, _)| row.target.name == name);
    found.map(|(row, progress)| (row.target, progress)).ok_or_else(|| TargetError::Unknown(name.to_owned()))
}

/// The position after everything that this node has executed.
async fn ledger_end(node: &Node) -> Result<Cursor, WatchError> {
    Ok(node.watch_for_target(WatchFrom::Now).await?.cursor())
}

async fn change(node: &Node, principal: &str, change: Notify) -> Result<(), TargetError> {
    match Box::pin(node.notify(principal, change)).await? {
        Outcome::Refused(Refusal::Invalid(reason)) => Err(TargetError::Refused(reason)),
        Outcome::Refused(refusal) => Err(TargetError::Refused(format!("{refusal:?}"))),
        _ => Ok(()),
    }
}

//! The first commands of a restored node, which `host::first_start` asks for, and the end of its quarantine.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use types::Outcome;
use types::groups::GroupOp;

use super::job::{Next, Schedule};
use super::runner;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::host::first_start::{self, CUT_OFF, ISOLATED, QUARANTINE, REJOIN};
use crate::host::folder::RESTORED;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a restored root is not ready while a running group has not reported. After that, it serves its administrators.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Ends when the instructions are in the replicated state; at once, if the node was not restored.
pub(super) fn spawn(group: &Arc<Group>) {
    runner::repeat(
        group,
        "restore-record",
        Schedule::every(RETRY_DELAY).at_start().cancellable(),
        |group| async move {
            Box::pin(record(&group)).await?;
            Ok(Next::Finished)
        },
    );
}

/// Ends the group's quarantine. Returns whether there was one.
pub(crate) async fn release(group: &Group, principal: &str) -> Result<bool, WriteError> {
    let (data, deadline) = (&group.host.config.data, Instant::now() + group.host.config.write_timeout);
    // Otherwise the quarantine could begin after its release.
    while data.join(QUARANTINE).exists() {
        if Instant::now() >= deadline {
            return Err(WriteError::NotReady("it has not yet recorded that it was restored".to_owned()));
        }
        sleep(CHECK_INTERVAL).await;
    }
    group.cluster.catch_up().await?;
    if !group.cluster.is_quarantined() {
        return Ok(false);
    }
    if first_start::is_isolated(data) {
        // The restore of a file begins no generation, so the root still has the generation of its source.
        execute(group, principal, GroupOp::Restored { founder: group.identity.replica }).await?;
        remove(group, ISOLATED)?;
    }
    remove(group, CUT_OFF)?;
    execute(group, principal, GroupOp::Release).await?;
    group.cluster.standing.set_cut_off(false);
    tracing::info!("the quarantine has ended: this group writes to its vaults and sends events");
    Ok(true)
}

/// A crash before a file is removed repeats its command, which does no harm.
pub(super) async fn record(group: &Group) -> Result<(), WriteError> {
    let data = &group.host.config.data;
    match std::fs::read(data.join(REJOIN)) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        read => {
            let bytes = read.map_err(|error| unusable(REJOIN, &error))?;
            let groups = minicbor::decode(&bytes).map_err(|error| unusable(REJOIN, &error))?;
            execute(group, "", GroupOp::Rejoin { founder: group.identity.replica, groups }).await?;
            group.cluster.catch_up().await?;
            remove(group, REJOIN)?;
            await_reports(group).await;
        }
    }
    group.cluster.standing.end_rejoin();
    if data.join(QUARANTINE).exists() {
        execute(group, "", GroupOp::Quarantine).await?;
        group.cluster.catch_up().await?;
        // The state protects the source's folders from now on, also at members that join later.
        remove(group, RESTORED)?;
        remove(group, QUARANTINE)?;
    }
    if group.cluster.is_quarantined() {
        tracing::warn!(
            "this is a restored copy: it sends no events and writes to no vault until `entangle cluster release`"
        );
    }
    Ok(())
}

/// Keeps clients away for the short time that a recovery usually takes.
async fn await_reports(group: &Group) {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    while group.cluster.standing.has_unheard_groups() {
        if Instant::now() >= deadline {
            tracing::warn!("the restored root still waits for a group; `entangle status` names it");
            return;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn execute(group: &Group, principal: &str, op: GroupOp) -> Result<(), WriteError> {
    match group.writes.execute(principal, op.into()).await? {
        Outcome::Refused(refusal) => Err(WriteError::Failed(format!("a command was refused: {refusal:?}"))),
        _ => Ok(()),
    }
}

fn remove(group: &Group, name: &str) -> Result<(), WriteError> {
    first_start::remove(&group.host.config.data, name).map_err(|error| unusable(name, &error))
}

fn unusable(name: &str, error: &dyn std::fmt::Display) -> WriteError {
    WriteError::Failed(format!("the file `{name}` in the data directory: {error}"))
}

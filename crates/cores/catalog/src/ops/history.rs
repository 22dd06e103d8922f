//! The commands for the history of a bucket: their checks, and `*` the window and the schedule.

mod base;
mod keys;
mod seal;
mod settings;
mod snapshot;
mod timeline;

pub(crate) use base::{attach_fork, before_bucket_deletion, discard, ensure_forkable, ensure_unconfigured};
pub(crate) use keys::erase;

use types::fact::Fact;
use types::groups::{GroupRefusal, Span};
use types::history::{
    Change, FORMER_WINDOW_S_MAX, HISTORY_KEYS_MAX, HistoryOp, HistoryRefusal, PERIOD_S_MAX, SNAPSHOTS_MAX,
    is_snapshot_name,
};
use types::limits::{MEMBERS_MAX, RETAIN_UNTIL_MS_MAX};
use types::{Outcome, Refusal};

use crate::check::{self, ensure, is_bucket_name};
use crate::context::{Run, Stop, bucket_row};
use crate::logic::LOGIC_WITH_REVERSIBLE_HISTORY;
use crate::query;
use crate::rows::{FormerWindow, ShardState, Window};
use timeline::update;

/// Checks what needs no state.
pub(crate) fn check(op: &HistoryOp) -> Result<(), Refusal> {
    let exists = |bucket: &str| if is_bucket_name(bucket) { Ok(()) } else { Err(Refusal::NoSuchBucket) };
    let date =
        |until_ms: u64| ensure(until_ms <= RETAIN_UNTIL_MS_MAX, "a retention ends in the year 9999 at the latest");
    let is_period = |seconds: u64| (1..=PERIOD_S_MAX).contains(&seconds);
    if matches!(op.change, Change::Fork { .. }) {
        check::bucket_name(&op.bucket)?;
    }
    exists(&op.bucket)?;
    if let Some(keys) = op.keys() {
        ensure((1..=HISTORY_KEYS_MAX).contains(&keys.len()), "the command must name between 1 and 1000 keys")?;
        keys.into_iter().try_for_each(check::key)?;
    }
    match &op.change {
        Change::Create { name, retain_until_ms } => {
            ensure(
                is_snapshot_name(name),
                "a snapshot name has 1 to 63 lower-case letters and digits, may have single dots or hyphens inside, and is not a time",
            )?;
            retain_until_ms.map_or(Ok(()), date)
        }
        Change::Retain { until_ms, .. } => date(*until_ms),
        Change::SetWindow { keep_s, .. } => {
            ensure(keep_s.is_none_or(is_period), "a history window is between 1 second and 3650 days long")
        }
        Change::SetSchedule(Some(schedule)) => {
            ensure(is_period(schedule.every_s), "the interval of a schedule is between 1 second and 3650 days")?;
            let keep = usize::try_from(schedule.keep).unwrap_or(usize::MAX);
            ensure((1..=SNAPSHOTS_MAX).contains(&keep), "a schedule keeps between 1 and 1000 snapshots")
        }
        Change::Fork { source, .. } | Change::Settle { source, .. } => exists(source),
        Change::Attest(attest) => {
            let is_list = attest.members.len() <= MEMBERS_MAX && attest.members.is_sorted_by(|a, b| a < b);
            ensure(is_list && attest.members.contains(&attest.member), "the attesting node is not among the members")
        }
        _ => Ok(()),
    }
}

pub(crate) fn apply(run: &mut Run<'_>, op: &HistoryOp, fact: &mut Fact) -> Result<Outcome, Stop> {
    let bucket = op.bucket.as_str();
    ensure_served(run, op)?;
    match &op.change {
        Change::Create { name, retain_until_ms } => {
            return snapshot::create(run, bucket, name, *retain_until_ms).map(Outcome::Snapshot);
        }
        Change::Tick => return tick(run, bucket),
        Change::Rollback(to) => return base::roll_back(run, bucket, to, false).map(Outcome::Snapshot),
        Change::Recover { at, restores_settings } => {
            return settings::recover(run, bucket, at, *restores_settings).map(Outcome::Snapshot);
        }
        Change::RollbackReverted { at, before } | Change::RollbackWithAcls { at, before } => {
            let restores_settings = matches!(op.change, Change::RollbackWithAcls { .. });
            return settings::roll_back_reverted(run, bucket, at, before, restores_settings).map(Outcome::Snapshot);
        }
        Change::Fork { source, at } => return base::fork(run, bucket, (source, at), fact),
        Change::Settle { source, keys } => return keys::settle(run, bucket, source, keys, fact).map(Outcome::Progress),
        Change::Restore { at, keys } => return keys::restore(run, bucket, at, keys, fact).map(Outcome::Progress),
        Change::Prune(rows) => return keys::prune(run, bucket, rows).map(Outcome::Progress),
        Change::Delete { name } => snapshot::delete(run, bucket, name)?,
        Change::Retain { name, until_ms } => snapshot::retain(run, bucket, name, *until_ms)?,
        Change::SetWindow { keep_s, may_shorten } => set_window(run, bucket, *keep_s, *may_shorten)?,
        Change::DiscardFormerWindow => update(run, bucket, |history| history.former = None)?,
        Change::SetSchedule(schedule) => update(run, bucket, |history| history.schedule = *schedule)?,
        Change::RevertSettings { created, revert } => settings::revert(run, bucket, *created, revert)?,
        Change::Detach => base::detach(run, bucket)?,
        Change::Drop => base::drop_inherited(run, bucket)?,
        Change::Finish { base } => base::finish(run, bucket, *base)?,
        Change::Seal { name, salt } => seal::start(run, bucket, name, *salt)?,
        Change::Attest(attest) => seal::attest(run, bucket, attest, fact)?,
        Change::Unseal { name } => seal::remove(run, bucket, name)?,
    }
    Ok(Outcome::Done)
}

/// Refuses a command for a bucket whose history is not in this group.
fn ensure_served(run: &Run<'_>, op: &HistoryOp) -> Result<(), Stop> {
    let Some(row) = query::bucket(&run.draft, &op.bucket)? else { return Ok(()) };
    let gate = row.gate();
    match op.change {
        Change::Fork { .. } | Change::RevertSettings { .. } => Ok(()),
        // Rows that are arriving or being handed over must stay as they are.
        Change::Prune(_) if row.hides_rows() => Err(GroupRefusal::Busy.into()),
        Change::Prune(_) => Ok(()),
        _ if gate.is_some_and(|gate| gate.closed.is_some()) => Err(GroupRefusal::Closing.into()),
        // A snapshot would include the hidden rows, or only a part of the keys.
        _ if gate.is_some_and(|gate| gate.hides || gate.leaving.is_some_and(|span| span != Span::ALL)) => {
            row.admits_history()?;
            Err(GroupRefusal::Busy.into())
        }
        Change::Rollback(_)
        | Change::Recover { .. }
        | Change::RollbackReverted { .. }
        | Change::RollbackWithAcls { .. }
            if gate.is_some_and(|gate| gate.leaving.is_some()) =>
        {
            Err(GroupRefusal::Busy.into())
        }
        // Settling writes objects, and a closed shard must stay empty.
        Change::Settle { .. } if row.shard_state() == ShardState::Closed => Ok(row.admits(None)?),
        // The members' own jobs also finish their work on a stale or orphaned bucket. A refusal would only make them try again.
        Change::Settle { .. } | Change::Finish { .. } | Change::Tick | Change::Attest(_) if row.history.is_some() => {
            Ok(())
        }
        _ => Ok(row.admits_history()?),
    }
}

fn set_window(run: &mut Run<'_>, bucket: &str, keep_s: Option<u64>, may_shorten: bool) -> Result<(), Stop> {
    let old_s = bucket_row(&run.draft, bucket)?.history.and_then(|history| history.window).map(|old| old.keep_s);
    let shortened_from_s = old_s.filter(|_| keep_s < old_s);
    if !may_shorten && shortened_from_s.is_some() {
        return Err(HistoryRefusal::WindowShortened.into());
    }
    let (now, is_reversible) = (run.timestamp, run.command.logic >= LOGIC_WITH_REVERSIBLE_HISTORY);
    // After its own length, the old window would have lost all that it holds now.
    let grace_s = shortened_from_s.filter(|_| is_reversible).map(|old_s| old_s.min(FORMER_WINDOW_S_MAX));
    update(run, bucket, |history| {
        let kept = history.kept_window().cloned().unwrap_or(Window { keep_s: 0, horizon: now, gaps: Vec::new() });
        let promised = history.former.as_ref().map(|former| former.until);
        let until = promised.max(grace_s.map(|grace_s| now.plus_ns(grace_s * 1_000_000_000)));
        history.window = keep_s.map(|keep_s| Window { keep_s, ..kept.clone() });
        history.former = until.filter(|_| keep_s < Some(kept.keep_s)).map(|until| FormerWindow { window: kept, until });
    })
}

fn tick(run: &mut Run<'_>, bucket: &str) -> Result<Outcome, Stop> {
    let (history, now) = (bucket_row(&run.draft, bucket)?.history.unwrap_or_default(), run.timestamp);
    let Some(schedule) = history.schedule.filter(|_| history.is_snapshot_due(now)) else {
        return update(run, bucket, |_| {}).map(|()| Outcome::Done);
    };
    update(run, bucket, |history| history.scheduled_at = now)?;
    snapshot::take_scheduled(run, bucket, schedule.keep).map(Outcome::Snapshot)
}

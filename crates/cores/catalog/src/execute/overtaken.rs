//! Keeps a delayed write from replacing a newer one (`docs/internals/formats/catalog.md`, "Delayed writes").
//!
//! A write's *delay* is the time from its acceptance to its timestamp. The write is refused if a change of its key was accepted after
//! it, with a delay that was more than [`OVERTAKE_NS_MAX`] shorter. That holds for every change that was accepted over a second later
//! and is ordered first. Writes that all wait alike, in a queue or on a long link, do not refuse each other.
//!
//! A prompt put reads and writes nothing here, because its version shows its time. Every other change leaves a marker in
//! [`Table::Retry`].

use std::collections::BTreeSet;

use types::command::{Command, Op, VersionSelector};
use types::history::Change;
use types::limits::{OVERTAKE_NS_MAX, PROMPT_WRITE_NS_MAX};
use types::state::{ReadError, Table};
use types::transaction::Operation;
use types::{Outcome, Slot, Timestamp};

use crate::check;
use crate::context::Run;
use crate::retry::{self, ChangeMarker, ChangeTimes};
use crate::rows::{ObjectRow, PartRow, UploadRow, key};

/// Whether a command may be executed.
pub(super) enum Verdict<'a> {
    Overtaken,
    Proceed(Markers<'a>),
}

/// The markers that a command leaves if it takes effect.
#[derive(Default)]
pub(super) struct Markers<'a>(Vec<(Target<'a>, ChangeTimes)>);

/// A key that a command changes.
#[derive(Clone, Copy)]
struct Target<'a> {
    bucket: &'a str,
    key: &'a str,
    kind: Kind,
    /// Its index among the command's items.
    item: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Writes the current version.
    Write,
    /// Deletes the key or changes a version, and may leave no version with its own order key.
    Change,
    /// Deletes a version by its ID. That cannot be a newer write's version, but a rollback shows a version under its old ID.
    RemoveVersion,
    /// Stores what the key has shown since a fork or a rollback, and so is no change of its own.
    Settle,
    /// Removes every row that names the key.
    Erase,
}

/// Call this before the command changes anything.
pub(super) fn check<'a>(run: &mut Run<'a>) -> Result<Verdict<'a>, ReadError> {
    let command = run.command;
    let mut markers = Markers::default();
    let Some(accepted) = command.accepted else { return Ok(Verdict::Proceed(markers)) };
    let own = ChangeTimes { accepted, ordered: run.timestamp };
    let is_prompt = delay_ns(own) <= PROMPT_WRITE_NS_MAX;
    if let Op::UploadPart(op) = &command.op
        && !is_prompt
        // The ID may name an upload of another key, whose parts are in another slot.
        && run.draft.row::<UploadRow>(&key::upload(&op.bucket, &op.key, op.upload))?.is_some()
        && let Some(part) = run.draft.row::<PartRow>(&key::part(op.upload, op.number))?
        && overtakes(prompt(part.order.timestamp), own)
    {
        return Ok(Verdict::Overtaken);
    }
    if is_prompt && matches!(command.op, Op::PutObject(_)) {
        return Ok(Verdict::Proceed(markers));
    }
    for target in targets(command) {
        let newest = match target.kind {
            Kind::Write if is_prompt => None,
            Kind::Settle => newest_change(run, target)?,
            _ if is_prompt => Some(prompt(run.timestamp)),
            kind => {
                let before = newest_change(run, target)?;
                let rival = if kind == Kind::RemoveVersion { rollback(run, target.bucket)? } else { before };
                if rival.is_some_and(|rival| overtakes(rival, own)) {
                    return Ok(Verdict::Overtaken);
                }
                // An older write must not hide a newer one from a third that is older still.
                before.max(Some(own))
            }
        };
        markers.0.extend(newest.map(|newest| (target, newest)));
    }
    Ok(Verdict::Proceed(markers))
}

impl Markers<'_> {
    /// Call this after the command has succeeded and has all its facts.
    pub(super) fn write(self, run: &mut Run<'_>, outcome: &Outcome) {
        let Some(order) = run.facts.last().map(|fact| fact.order) else { return };
        // A history command has a fact for each key that it has changed.
        let told: BTreeSet<&str> = match outcome {
            Outcome::Progress(_) => run.facts.iter().map(|fact| fact.key.as_str()).collect(),
            _ => BTreeSet::new(),
        };
        for (target, newest) in self.0 {
            let is_changed = match outcome {
                Outcome::Deleted(results) => results.get(target.item).is_some_and(|result| result.refused.is_none()),
                Outcome::Progress(_) => told.contains(target.key),
                _ => true,
            };
            if !is_changed {
                continue;
            }
            if target.kind == Kind::Erase {
                // All keys of the slot share this marker, so that it does not name the erased one.
                let value = run.draft.encode(&ChangeMarker { order, newest: prompt(run.timestamp) }.into_row());
                run.draft.put(Table::Retry, key::erased(Slot::of(target.bucket, target.key)), value);
            } else {
                let value = run.draft.encode(&ChangeMarker { order, newest }.into_row());
                run.draft.put(Table::Retry, key::changed(target.bucket, target.key), value);
            }
        }
    }
}

fn overtakes(change: ChangeTimes, write: ChangeTimes) -> bool {
    change.accepted > write.accepted && delay_ns(write).saturating_sub(delay_ns(change)) > OVERTAKE_NS_MAX
}

fn delay_ns(times: ChangeTimes) -> u64 {
    times.ordered.0.saturating_sub(times.accepted.0)
}

fn prompt(ordered: Timestamp) -> ChangeTimes {
    ChangeTimes { accepted: ordered, ordered }
}

/// The change of a key that was accepted last.
fn newest_change(run: &mut Run<'_>, Target { bucket, key, .. }: Target<'_>) -> Result<Option<ChangeTimes>, ReadError> {
    // Another replica may have removed a marker that has expired.
    let read = |place: &[u8]| -> Result<_, ReadError> {
        Ok(retry::read(&run.draft, place)?.change.filter(|marker| marker.visible(run.timestamp)))
    };
    let (marker, erased) = (read(key::changed(bucket, key).as_ref())?, read(&key::erased(Slot::of(bucket, key)))?);
    let current = run.draft.row::<ObjectRow>(key::object_on_stack(bucket, key).as_ref())?;
    let unmarked = current.map(|row| row.order).filter(|order| marker.is_none_or(|marker| marker.order < *order));
    let marked = marker.into_iter().chain(erased).map(|marker| marker.newest);
    Ok(marked.chain(unmarked.map(|order| prompt(order.timestamp))).chain(rollback(run, bucket)?).max())
}

/// A rollback changes all keys at once, and writes their rows later.
fn rollback(run: &mut Run<'_>, bucket: &str) -> Result<Option<ChangeTimes>, ReadError> {
    Ok(run.bucket(bucket)?.and_then(|row| row.base().map(|base| prompt(base.id.timestamp))))
}

fn targets(command: &Command) -> Vec<Target<'_>> {
    let of_deletion =
        |version| if matches!(version, Some(VersionSelector::Id(_))) { Kind::RemoveVersion } else { Kind::Change };
    let mut targets = Vec::new();
    let mut item = 0;
    let mut add = |bucket, key, kind| {
        // The items of a deletion are checked one by one, when they are executed.
        if check::key(key).is_ok() {
            targets.push(Target { bucket, key, kind, item });
        }
        item += 1;
    };
    match &command.op {
        Op::PutObject(op) => add(op.bucket.as_str(), op.key.as_str(), Kind::Write),
        Op::CopyObject(op) => add(&op.bucket, &op.key, Kind::Write),
        Op::CompleteUpload(op) => add(&op.bucket, &op.key, Kind::Write),
        Op::ChangeObject(op) => add(&op.bucket, &op.key, Kind::Change),
        Op::Erase(op) if op.told.is_none() => add(&op.bucket, &op.key, Kind::Erase),
        Op::DeleteObjects(op) => op.items.iter().for_each(|item| add(&op.bucket, &item.key, of_deletion(item.version))),
        Op::Transact(op) => op.operations.iter().for_each(|operation| match operation {
            Operation::Put(_) | Operation::Copy(_) => add(operation.key().0, operation.key().1, Kind::Write),
            Operation::Delete { bucket, item } => add(bucket, &item.key, of_deletion(item.version)),
        }),
        Op::History(op) => match &op.change {
            Change::Restore { keys, .. } => keys.iter().for_each(|key| add(&op.bucket, key, Kind::Change)),
            Change::Settle { keys, .. } => keys.iter().for_each(|key| add(&op.bucket, key, Kind::Settle)),
            _ => {}
        },
        _ => {}
    }
    targets
}

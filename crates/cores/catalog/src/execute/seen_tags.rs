//! Checks that objects still have the tags by which a command was authorized.

use types::command::{Command, SeenTags};
use types::state::ReadError;
use types::{Slot, SlotSet};

use crate::check::{self, Checked, ensure};
use crate::context::{Run, Stop, serving_row, versions};
use crate::history;
use crate::query::{self, Name};

/// Replicas may order a command differently against writes to a slot that it does not touch, so it must not read tags there.
pub(super) fn check(command: &Command) -> Checked {
    let count = records(command).count();
    if count == 0 {
        return Ok(());
    }
    ensure(count <= SeenTags::COUNT_MAX, "the command depends on the tags of too many objects")?;
    let slots = command.slots();
    let is_touched = |(bucket, seen): (&str, &SeenTags)| {
        check::is_bucket_name(bucket) && SlotSet::of(vec![Slot::of(bucket, &seen.key)]).meets(&slots)
    };
    ensure(records(command).all(is_touched), "the command depends on the tags of a key that it does not use")
}

pub(super) fn are_current(run: &Run<'_>) -> Result<bool, ReadError> {
    for (bucket, seen) in records(run.command) {
        match is_current(run, bucket, seen) {
            Ok(false) => return Ok(false),
            Err(Stop::Read(error)) => return Err(error),
            // If the key is invalid, in another group or unsettled, the operation cannot use its versions either, and says why.
            Ok(true) | Err(_) => {}
        }
    }
    Ok(true)
}

fn is_current(run: &Run<'_>, bucket: &str, seen: &SeenTags) -> Result<bool, Stop> {
    check::key(&seen.key)?;
    let row = serving_row(&run.draft, bucket, &seen.key)?;
    let name = Name::of(&row, bucket, &seen.key, run.order(0));
    let is_deleted_unsettled = || {
        let mut items = run.command.op.deletions().filter(|(of, item)| *of == bucket && item.key == seen.key);
        items.any(|(_, item)| history::deletes_unsettled(bucket, &row, item, run.command.logic))
    };
    let found = match (versions::current(&run.draft, name), seen.version) {
        (Err(Stop::Unsettled), version) if is_deleted_unsettled() => {
            history::live_object(&run.draft, bucket, &row, &seen.key, version)?
        }
        (current, None) => current?,
        (current, Some(version)) => query::named_version(&run.draft, name, current?.as_ref(), version)?,
    };
    Ok(seen.matches(found.as_ref().map_or(&[][..], |row| &row.attributes.tags)))
}

fn records(command: &Command) -> impl Iterator<Item = (&str, &SeenTags)> {
    command.judged.iter().flat_map(|judged| judged.tags.iter().map(|seen| (judged.bucket.as_str(), seen)))
}

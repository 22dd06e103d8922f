//! `*` The rollback that also undoes the settings of a bucket: one command in the root, and two for a bucket of another group.

use types::attributes::DocumentKind;
use types::history::{Point, Revert, Taken};
use types::state::Table;
use types::{OrderKey, Refusal};

use super::{base, snapshot, timeline};
use crate::check::ensure;
use crate::context::{Run, Stop, bucket_row};
use crate::logic::LOGIC_WITH_REVERSIBLE_HISTORY;
use crate::rows::{LifecycleRow, Row, SettingsRow, key};
use crate::{groups, history, query};

/// Returns the snapshot that undoes the rollback. It has the settings from before this command.
pub(super) fn recover(run: &mut Run<'_>, bucket: &str, at: &Point, restores_settings: bool) -> Result<Taken, Stop> {
    let is_root = groups::standing(&run.draft)?.is_none();
    ensure(is_root, "only the root group changes the settings of a bucket")?;
    let position = timeline::position(run, bucket, at)?;
    let before = history::current_settings(&run.draft, bucket)?;
    let undo = base::roll_back(run, bucket, at, restores_settings)?;
    if restores_settings {
        let saved = match at {
            Point::Snapshot(name) => history::snapshot_settings(&run.draft, bucket, name)?,
            Point::Time(_) => None,
        };
        let saved = saved.ok_or_else(|| Refusal::Invalid(history::NO_SETTINGS_AT_A_TIME.to_owned()))?;
        let is_undo = run.command.logic >= LOGIC_WITH_REVERSIBLE_HISTORY && history::is_undo(&run.draft, bucket, at)?;
        restore(run, bucket, &SettingsRow { versioning: saved.restored_versioning(&before, is_undo), ..saved })?;
        return Ok(undo);
    }
    match history::lifecycle_to_undo(&run.draft, bucket, at)? {
        Some(rules) => restore_lifecycle(run, bucket, rules)?,
        None => disable_lifecycle(run, bucket, position)?,
    }
    note_lifecycle(run, bucket, &undo.name, &before)?;
    Ok(undo)
}

/// The root's part for a bucket of another group. Only that group can tell whether versioning may change, so that is a task of its own.
pub(super) fn revert(run: &mut Run<'_>, bucket: &str, created: OrderKey, revert: &Revert) -> Result<(), Stop> {
    let row = bucket_row(&run.draft, bucket)?;
    if row.created != created {
        return Err(Refusal::NoSuchBucket.into());
    }
    match revert {
        Revert::To(saved) => restore(run, bucket, &SettingsRow { versioning: row.versioning, ..decode(saved)? }),
        Revert::ExpirationAfter(position) => disable_lifecycle(run, bucket, *position),
    }
}

/// The group's part. Returns the snapshot that undoes both parts.
pub(super) fn roll_back_reverted(
    run: &mut Run<'_>,
    bucket: &str,
    at: &Point,
    before: &[u8],
    restores_settings: bool,
) -> Result<Taken, Stop> {
    let before = decode(before)?;
    let undo = base::roll_back(run, bucket, at, restores_settings)?;
    snapshot::store_settings(run, bucket, &undo.name, &before);
    if !restores_settings {
        note_lifecycle(run, bucket, &undo.name, &before)?;
    }
    Ok(undo)
}

/// Notes in the undo snapshot that the rollback has changed the lifecycle rules, if it has.
fn note_lifecycle(run: &mut Run<'_>, bucket: &str, undo: &str, before: &SettingsRow) -> Result<(), Stop> {
    let left = query::lifecycle(&run.draft, bucket)?;
    if run.command.logic >= LOGIC_WITH_REVERSIBLE_HISTORY && left != before.lifecycle {
        let mut row = snapshot::load(run, bucket, undo)?;
        row.lifecycle_left = left.map(|rules| rules.order);
        snapshot::store(run, bucket, undo, &row);
    }
    Ok(())
}

fn decode(value: &[u8]) -> Result<SettingsRow, Refusal> {
    SettingsRow::from_value(value).map_err(|_| Refusal::Invalid("the settings are malformed".to_owned()))
}

fn disable_lifecycle(run: &mut Run<'_>, bucket: &str, position: OrderKey) -> Result<(), Stop> {
    if let Some(mut row) = query::lifecycle(&run.draft, bucket)?
        && !row.disable_if_after(position).is_empty()
    {
        row.order = run.order(0);
        run.draft.put_row(key::lifecycle(bucket), &row);
    }
    Ok(())
}

/// Rules that return count as put now, so that a later rollback to a point at which they did not apply disables them.
fn restore_lifecycle(run: &mut Run<'_>, bucket: &str, mut saved: LifecycleRow) -> Result<(), Stop> {
    if run.command.logic >= LOGIC_WITH_REVERSIBLE_HISTORY {
        let unchanged = query::lifecycle(&run.draft, bucket)?.filter(|present| present.lifecycle == saved.lifecycle);
        saved.order = unchanged.map_or(run.order(0), |present| present.order);
    }
    run.draft.put_row(key::lifecycle(bucket), &saved);
    Ok(())
}

/// Documents keep their order keys, so that an old policy gives nothing to a key that has taken a listed name since.
fn restore(run: &mut Run<'_>, bucket: &str, saved: &SettingsRow) -> Result<(), Stop> {
    for kind in DocumentKind::ALL {
        match saved.document(kind) {
            Some(document) => run.draft.put_row(key::document(bucket, kind), document),
            None => run.draft.delete(Table::Catalog, key::document(bucket, kind)),
        }
    }
    match &saved.lifecycle {
        Some(lifecycle) => restore_lifecycle(run, bucket, lifecycle.clone())?,
        None => run.draft.delete(Table::Catalog, key::lifecycle(bucket)),
    }
    let mut row = bucket_row(&run.draft, bucket)?;
    (row.acl, row.ownership, row.encrypted, row.inert) = (saved.acl, saved.ownership, saved.encrypted, saved.inert);
    row.kms_key.clone_from(&saved.kms_key);
    row.versioning = saved.versioning;
    // Locked versions may exist by now, so Object Lock stays on.
    if row.lock.is_some() {
        row.lock = Some(saved.lock.unwrap_or_default());
    }
    row.access_changed = Some(run.order(0));
    run.draft.put_row(key::bucket(bucket), &row);
    Ok(())
}

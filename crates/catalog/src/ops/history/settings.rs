//! `*` The rollback that also undoes the settings of a bucket: one command in the root, and two for a bucket of another group.

use types::attributes::DocumentKind;
use types::command::Versioning;
use types::history::{Point, Revert, Taken};
use types::state::Table;
use types::{OrderKey, Refusal};

use super::{base, snapshot, timeline};
use crate::check::ensure;
use crate::context::{Run, Stop, bucket_row};
use crate::rows::{Row, SettingsRow, key};
use crate::{groups, history, query};

/// Returns the snapshot that undoes the rollback. It has the settings from before this command.
pub(super) fn recover(run: &mut Run<'_>, bucket: &str, at: &Point, restores_settings: bool) -> Result<Taken, Stop> {
    let is_root = groups::standing(&run.draft)?.is_none();
    ensure(is_root, "only the root group changes the settings of a bucket")?;
    let position = timeline::position(run, bucket, at)?;
    let undo = base::roll_back(run, bucket, at)?;
    if restores_settings {
        let saved = match at {
            Point::Snapshot(name) => history::snapshot_settings(&run.draft, bucket, name)?,
            Point::Time(_) => None,
        };
        restore(run, bucket, &saved.ok_or_else(|| Refusal::Invalid(history::NO_SETTINGS_AT_A_TIME.to_owned()))?)?;
    } else {
        disable_lifecycle(run, bucket, position)?;
    }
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
pub(super) fn roll_back_reverted(run: &mut Run<'_>, bucket: &str, at: &Point, before: &[u8]) -> Result<Taken, Stop> {
    let before = decode(before)?;
    let undo = base::roll_back(run, bucket, at)?;
    snapshot::store_settings(run, bucket, &undo.name, &before);
    Ok(undo)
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

/// Documents keep their order keys, so that an old policy gives nothing to a key that has taken a listed name since.
fn restore(run: &mut Run<'_>, bucket: &str, saved: &SettingsRow) -> Result<(), Stop> {
    for kind in DocumentKind::ALL {
        match saved.document(kind) {
            Some(document) => run.draft.put_row(key::document(bucket, kind), document),
            None => run.draft.delete(Table::Catalog, key::document(bucket, kind)),
        }
    }
    match &saved.lifecycle {
        Some(lifecycle) => run.draft.put_row(key::lifecycle(bucket), lifecycle),
        None => run.draft.delete(Table::Catalog, key::lifecycle(bucket)),
    }
    let mut row = bucket_row(&run.draft, bucket)?;
    (row.acl, row.ownership, row.encrypted, row.inert) = (saved.acl, saved.ownership, saved.encrypted, saved.inert);
    // Versions and locks may exist by now, so neither versioning nor Object Lock is turned off.
    if saved.versioning == Versioning::Enabled {
        row.versioning = Versioning::Enabled;
    }
    if row.lock.is_some() {
        row.lock = Some(saved.lock.unwrap_or_default());
    }
    row.access_changed = Some(run.order(0));
    run.draft.put_row(key::bucket(bucket), &row);
    Ok(())
}

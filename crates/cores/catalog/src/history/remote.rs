//! Plans a rollback outside the root. Only the root changes settings, so such a rollback takes several commands.

use types::attributes::{BucketChange, ConfigureBucket};
use types::command::SetVersioning;
use types::history::{Change, HistoryRefusal, Origin, Point, Revert, SNAPSHOTS_MAX};
use types::state::{ReadError, StateRead};
use types::{Op, OrderKey, Refusal};

use super::points;
use super::settings::{NO_SETTINGS_AT_A_TIME, current_settings, lifecycle_to_undo, snapshot_settings};
use crate::logic::LOGIC_WITH_REVERSIBLE_HISTORY;
use crate::query;
use crate::rows::Row;

/// The commands that stand for [`Change::Recover`] outside the root.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoteRollback {
    /// What the root executes first, in order. The group must have copied each before the next, so that no newer policy or
    /// lifecycle rule applies to the restored objects. Empty if no setting has to change.
    pub at_root: Vec<Op>,
    /// What the group then executes.
    pub rollback: Change,
    /// Lifecycle rules that were put after this count as newer than the point.
    pub newer_than: OrderKey,
}

/// Plans the rollback of a bucket from its group's state. A rollback that the group would refuse is refused here, before any
/// setting has changed. `logic` is the group's cluster version.
pub fn remote_rollback(
    state: &dyn StateRead,
    bucket: &str,
    at: Point,
    restores_settings: bool,
    logic: u32,
) -> Result<Result<RemoteRollback, Refusal>, ReadError> {
    let Some(row) = query::bucket(state, bucket)? else { return Ok(Err(Refusal::WrongGroup)) };
    let undos = points::snapshots(state, bucket)?.iter().filter(|(_, row)| row.origin == Origin::Undo).count();
    let resolved = points::resolve(state, bucket, &at)?;
    let saved = match &at {
        Point::Snapshot(name) => snapshot_settings(state, bucket, name)?,
        Point::Time(_) => None,
    };
    let now = current_settings(state, bucket)?;
    let is_reversible = logic >= LOGIC_WITH_REVERSIBLE_HISTORY;
    let is_undo = is_reversible && points::is_undo(state, bucket, &at)?;
    let undone_rules = lifecycle_to_undo(state, bucket, &at)?;
    let plan = || {
        row.admits_history()?;
        row.ensure_no_base(bucket)?;
        let position = resolved?;
        if undos >= SNAPSHOTS_MAX {
            return Err(HistoryRefusal::TooManySnapshots.into());
        }
        // The rules have the root's order keys, and the position is of this group's clock. A snapshot needs no such comparison.
        let saved_rules = saved.as_ref().map(|saved| saved.lifecycle.as_ref().map(|row| row.order).unwrap_or_default());
        let newer_than = match &now.lifecycle {
            // The repetition of an interrupted undo must not disable the rules that its first attempt put back.
            Some(rules) if is_undo && saved.as_ref().is_some_and(|saved| saved.rules() == now.rules()) => rules.order,
            _ => saved_rules.unwrap_or(position),
        };
        let mut at_root = Vec::new();
        let revert = if restores_settings {
            let saved = saved.ok_or_else(|| Refusal::Invalid(NO_SETTINGS_AT_A_TIME.to_owned()))?;
            let versioning = saved.restored_versioning(&now, is_undo);
            if versioning != now.versioning {
                at_root.push(Op::SetVersioning(SetVersioning { bucket: bucket.to_owned(), versioning }));
            }
            (saved != now).then(|| Revert::To(saved.to_value()))
        } else if let Some(rules) = undone_rules {
            let change = BucketChange::Lifecycle(Some(rules.lifecycle));
            at_root.push(Op::ConfigureBucket(ConfigureBucket { bucket: bucket.to_owned(), change }));
            None
        } else {
            let has_newer = now.lifecycle.clone().is_some_and(|mut row| !row.disable_if_after(newer_than).is_empty());
            has_newer.then_some(Revert::ExpirationAfter(newer_than))
        };
        at_root.extend(revert.map(|revert| Change::RevertSettings { created: row.created, revert }.of(bucket)));
        let rollback = if restores_settings && is_reversible {
            Change::RollbackWithAcls { at, before: now.to_value() }
        } else if at_root.is_empty() {
            Change::Rollback(at)
        } else {
            Change::RollbackReverted { at, before: now.to_value() }
        };
        Ok(RemoteRollback { at_root, rollback, newer_than })
    };
    Ok(plan())
}

//! Reading the rows of bucket notifications (`docs/internals/formats/notifications.md`).
//!
//! Targets and rules are shared rows. The progress of all targets belongs to the slot of [`types::notify::Notify::KEY`]. An event is matched against
//! the rules that held when its write was ordered, so a bucket keeps its replaced rules until their targets have passed them.

pub use crate::rows::notify::{RulesRow, TargetRow};

use core::ops::ControlFlow;

use types::notify::{Progress, is_target_name};
use types::state::{ReadError, StateRead};

use crate::check::is_bucket_name;
use crate::draft::Draft;
use crate::query::visit_prefix;
use crate::rows::notify::{PROGRESS, RULES, TARGET, named};
use crate::rows::{Row, key};

/// All targets, by name.
pub fn targets(state: &dyn StateRead) -> Result<Vec<TargetRow>, ReadError> {
    let mut found = Vec::new();
    visit_prefix(state, TARGET, |_, value| {
        found.push(TargetRow::from_value(value)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// The progress of a target; `None` if there is no such target.
pub fn progress(state: &dyn StateRead, target: &str) -> Result<Option<Progress>, ReadError> {
    if is_target_name(target) { Draft::new(state).row(&named(PROGRESS, target)) } else { Ok(None) }
}

/// The rule sets of a bucket, which may have been deleted.
pub fn rules(state: &dyn StateRead, bucket: &str) -> Result<RulesRow, ReadError> {
    let row = if is_bucket_name(bucket) { Draft::new(state).row(&named(RULES, bucket))? } else { None };
    Ok(row.unwrap_or_default())
}

/// Visits every bucket that has rule sets.
pub fn each_rules(state: &dyn StateRead, mut visit: impl FnMut(String, RulesRow)) -> Result<(), ReadError> {
    visit_prefix(state, RULES, |place, value| {
        visit(key::read_named(&place[1..])?, RulesRow::from_value(value)?);
        Ok(ControlFlow::Continue(()))
    })
}

/// The number of leading rule sets that no target needs any more.
pub fn obsolete(state: &dyn StateRead, row: &RulesRow) -> Result<usize, ReadError> {
    for (index, (_, rules)) in row.0.iter().enumerate() {
        for rule in rules {
            let Some((replaced, _)) = row.0.get(index + 1) else { return Ok(index) };
            // Entries can share a timestamp, so only a later one shows that the cursor has passed the replacement.
            if progress(state, &rule.target)?.is_some_and(|progress| progress.cursor.timestamp <= replaced.timestamp) {
                return Ok(index);
            }
        }
    }
    Ok(row.0.len())
}

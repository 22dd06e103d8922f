//! What clients may rely on when writes are delayed. It compares true times, which no replica knows.

use std::collections::BTreeMap;

use types::limits::OVERTAKE_NS_MAX;
use types::{Command, Op, Outcome, Refusal, Timestamp};

use super::{Judge, Violation, ensure};
use crate::group::queue::{Instant, MS};
use crate::model::late::{changed_keys, written_keys};

/// What became of the delayed writes of a run.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LateWrites {
    /// The writes that took effect.
    pub written: u64,
    /// Those of them that were ordered over a second after their acceptance.
    pub written_late: u64,
    /// The writes that were refused as overtaken, by kind.
    pub overtaken: BTreeMap<&'static str, u64>,
}

impl Judge {
    /// `began` has the true time at which each write was accepted, by its salt. No two clocks differ by more than `skew_ns`.
    pub(crate) fn late_writes(
        &self,
        began: &BTreeMap<[u8; 32], Instant>,
        skew_ns: u64,
    ) -> Result<LateWrites, Box<Violation>> {
        let mut found = LateWrites::default();
        // By key: when its newest change began, and the timestamp of its last one.
        let mut changes: BTreeMap<(&str, &str), (Instant, Timestamp)> = BTreeMap::new();
        for (&(timestamp, id), executed) in self.order.all() {
            let Some(whole) = self.history.command(id) else { continue };
            for (item, command) in whole.parts().iter().enumerate() {
                let Some(&at) = began.get(&command.salt) else { continue };
                let (accepted, outcome) = (command.accepted.unwrap_or(timestamp), executed.outcome.of_item(item));
                let is_late = timestamp > accepted.plus_ns(OVERTAKE_NS_MAX);
                if *outcome == Outcome::Refused(Refusal::Overtaken) {
                    let has_changed = |key| changes.get(key).is_some_and(|(_, last)| *last > accepted);
                    ensure(is_late && written_keys(&command.op).iter().any(has_changed), "needless refusal", || {
                        format!("{id} is refused as overtaken, though it is prompt or its keys have not changed")
                    })?;
                    *found.overtaken.entry(kind(whole)).or_default() += 1;
                }
                let keys = changed_keys(&command.op, outcome);
                found.written += u64::from(!keys.is_empty());
                found.written_late += u64::from(!keys.is_empty() && is_late);
                for key in keys {
                    let (newest, last) = changes.entry(key).or_default();
                    ensure(*newest <= at + OVERTAKE_NS_MAX + skew_ns, "late write", || {
                        format!("{id} replaces a write of {key:?} that began {} ms after it", (*newest - at) / MS)
                    })?;
                    (*newest, *last) = (at.max(*newest), timestamp);
                }
            }
        }
        Ok(found)
    }
}

fn kind(command: &Command) -> &'static str {
    match command.op {
        Op::PutObject(_) => "put",
        Op::Batch(_) => "batch",
        Op::CopyObject(_) => "copy",
        Op::DeleteObjects(_) => "delete",
        Op::CompleteUpload(_) => "completion",
        Op::ChangeObject(_) => "tags",
        Op::Transact(_) => "transaction",
        _ => "other",
    }
}

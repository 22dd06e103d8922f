//! The model of delayed writes: each key has the times of the change that was accepted last.
//!
//! It leaves out parts and the deletion of single versions, which no simulated client sends with a time of acceptance.

use types::transaction::Operation;
use types::{Op, Outcome};

use super::{Model, Place};

const SECOND_NS: u64 = 1_000_000_000;

impl Model {
    pub(super) fn is_overtaken(&self, place: Place<'_>) -> bool {
        let Some(accepted) = place.command.accepted else { return false };
        let delay_ns = place.timestamp.0.saturating_sub(accepted.0);
        written_keys(&place.command.op).into_iter().any(|(bucket, key)| {
            let newest = self.changes.get(&(bucket.to_owned(), key.to_owned()));
            newest.is_some_and(|(other, ordered)| *other > accepted && delay_ns > ordered.0 - other.0 + SECOND_NS)
        })
    }

    pub(super) fn note_changes(&mut self, place: Place<'_>, outcome: &Outcome) {
        let Some(accepted) = place.command.accepted else { return };
        let is_prompt = place.timestamp <= accepted.plus_ns(SECOND_NS / 2);
        let times = (if is_prompt { place.timestamp } else { accepted }, place.timestamp);
        for (bucket, key) in changed_keys(&place.command.op, outcome) {
            let newest = self.changes.entry((bucket.to_owned(), key.to_owned())).or_default();
            *newest = times.max(*newest);
        }
    }
}

/// The keys whose versions an operation asks to change.
pub(crate) fn written_keys(op: &Op) -> Vec<(&str, &str)> {
    match op {
        Op::PutObject(_) | Op::CopyObject(_) | Op::CompleteUpload(_) | Op::ChangeObject(_) => {
            op.first_key().into_iter().collect()
        }
        Op::DeleteObjects(op) => op.items.iter().map(|item| (op.bucket.as_str(), item.key.as_str())).collect(),
        Op::Transact(op) => op.operations.iter().map(Operation::key).collect(),
        _ => Vec::new(),
    }
}

/// Those of them for which it succeeded.
pub(crate) fn changed_keys<'a>(op: &'a Op, outcome: &Outcome) -> Vec<(&'a str, &'a str)> {
    let keys = written_keys(op);
    match outcome {
        Outcome::Refused(_) | Outcome::Aborted(_) => Vec::new(),
        Outcome::Deleted(results) => {
            keys.into_iter().zip(results).filter(|(_, result)| result.refused.is_none()).map(|(key, _)| key).collect()
        }
        _ => keys,
    }
}

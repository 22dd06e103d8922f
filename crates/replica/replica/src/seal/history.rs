//! Checks that a ledger contains every head that this node signed and every result that it returned. Without this
//! check, dishonest members could give the node a different history, and its signature on both would be evidence
//! against it (`docs/internals/formats/evidence.md`).
//!
//! A member that skips a gap cannot read the entries before its end, and has compared only the roots of its full tiles.

use std::sync::Arc;

use ledger::Entry;
use ledger::tree::root_at;
use store::state::State;

use super::{Head, SealError, Sealer};
use crate::apply::Executed;
use crate::log::Files;

impl<S: State + ?Sized> Sealer<S> {
    /// Refuses a log that does not go through a head that this node has signed, or has made durable to sign it. One above the log may still
    /// come, and is for later.
    pub fn keeps_head(&self, signed: &Head) -> Result<(), SealError> {
        let head = self.head();
        let mut has_it = !signed.contradicts(&head);
        let is_skipped = signed.size < self.log.floor() && signed.size < self.gaps_end()?;
        if has_it && !is_skipped && 0 < signed.size && signed.size < head.size {
            let root = root_at(&Files(&self.log), signed.size).map_err(|_| SealError::Root { size: signed.size })?;
            has_it = root == signed.root;
        }
        if has_it { Ok(()) } else { Err(SealError::Head(signed.size)) }
    }

    /// Refuses a log that lacks something that was executed here at or below its cut, or tells it otherwise: a client may have been answered.
    pub fn keeps_answers(&self, executed: &[Arc<Executed>]) -> Result<(), SealError> {
        let (floor, mut skipped_until) = (self.log.floor(), None);
        if floor > 0 && floor <= self.gaps_end()? {
            let first = Files(&self.log).entry_at(floor).map_err(|error| SealError::Entries(error.to_string()))?;
            skipped_until = Entry::from_bytes(&first).ok().map(|entry| entry.order);
        }
        for executed in executed {
            for (own, _) in executed.entries(self.group) {
                if Some(own.order) <= skipped_until {
                    continue;
                }
                let found = Files(&self.log).seek(own.order, self.frontier.size());
                let (_, found) = found.map_err(|error| SealError::Entries(error.to_string()))?;
                if !found.is_some_and(|found| Entry::from_bytes(&found).is_ok_and(|found| own.tells_same(&found))) {
                    return Err(SealError::Answer(own.order));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::Timestamp;

    use super::*;
    use crate::seal::fixture::Node;

    #[test]
    fn a_ledger_is_signed_only_if_it_keeps_what_was_said() {
        let (mut own, mut other) = (Node::new(), Node::new());
        let (mut heads, mut answers) = (Vec::new(), Vec::new());
        for at in 1..=4 {
            let executed = own.execute(at, 7);
            heads.push(own.seal(std::slice::from_ref(&executed)));
            answers.push(executed);
            // The same, but for the third command.
            let executed = other.execute(at, if at == 3 { 8 } else { 7 });
            other.seal(&[executed]);
        }
        own.sealer.keeps_answers(&answers).unwrap();
        let kept = |node: &Node| heads.iter().map(|head| node.sealer.keeps_head(head).is_ok()).collect::<Vec<_>>();
        assert_eq!(kept(&own), [true; 4]);
        assert_eq!(kept(&other), [true, true, false, false], "also a head below the present one is looked at");
        other.sealer.keeps_answers(&answers[..2]).unwrap();
        let refused = other.sealer.keeps_answers(&answers);
        assert!(matches!(refused, Err(SealError::Answer(order)) if order.timestamp == Timestamp(3)), "{refused:?}");

        // What is to come may still be what was signed.
        let mut behind = Node::new();
        assert_eq!(kept(&behind), [true; 4]);
        let first = behind.execute(1, 7);
        behind.seal(&[first]);
        assert_eq!(kept(&behind), [true; 4]);
        let refused = behind.sealer.keeps_answers(&answers);
        assert!(matches!(refused, Err(SealError::Answer(order)) if order.timestamp == Timestamp(2)), "{refused:?}");
    }
}

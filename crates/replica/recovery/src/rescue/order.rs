//! The order in which a rescue executes the commands that its survivor has attached.

use core::cmp::Reverse;
use std::collections::HashMap;

use types::{CommandId, Epoch, ReplicaId, Timestamp};

use super::proposals::Proposals;

/// A command that the survivor has attached, and that its consensus does not know to be decided.
#[derive(Clone, Copy)]
pub(super) struct Pending {
    pub(super) id: CommandId,
    pub(super) epoch: Epoch,
    pub(super) attached: Timestamp,
    /// Where it was ordered. That is a guess unless `is_known`.
    pub(super) at: Timestamp,
    pub(super) is_known: bool,
}

/// Sorts the commands for their execution, and corrects the guessed timestamps.
///
/// The survivor's state and ledger go up to `end`. A command that is not in them was ordered after that.
pub(super) fn arrange(pending: &mut [Pending], proposals: &Proposals, own: ReplicaId, end: Timestamp) {
    // A member that gets no copy of a body in flight postpones its ack, and may attach later commands on the same objects first.
    pending.sort_by_key(|one| Reverse(proposals.get(one.id).map(|proposal| proposal.at)));
    let mut first_later: HashMap<&String, Timestamp> = HashMap::new();
    for one in pending.iter_mut().filter(|one| !one.is_known || one.at > end) {
        let Some(proposal) = proposals.get(one.id) else { continue };
        if !one.is_known && proposal.in_flight.as_ref().is_some_and(|in_flight| !in_flight.holders.contains(&own)) {
            let before = proposal.objects().filter_map(|object| first_later.get(object)).map(|at| at.minus_ns(1));
            one.at = before.fold(one.at, Timestamp::min);
        }
        for object in proposal.objects() {
            first_later.entry(object).and_modify(|at| *at = one.at.min(*at)).or_insert(one.at);
        }
    }
    // Consensus orders equal timestamps by ID, so each command that moves behind the ledger gets its own.
    pending.sort_by_key(|one| (one.at, one.id));
    let mut last = end;
    for one in pending.iter_mut().filter(|one| !one.is_known) {
        if one.at > last {
            break;
        }
        last = last.next();
        one.at = last;
    }
    pending.sort_by_key(|one| (one.at, one.id));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ledger_keeps_its_order_and_other_commands_follow_it() {
        let attached_and_known = [(3, None), (10, Some(30)), (20, None), (22, Some(25)), (24, None), (35, None)];
        let mut pending = attached_and_known.map(|(attached, known)| Pending {
            id: CommandId { counter: 100 - attached, ..CommandId::default() },
            epoch: Epoch(1),
            attached: Timestamp(attached),
            at: Timestamp(known.unwrap_or(attached)),
            is_known: known.is_some(),
        });
        arrange(&mut pending, &Proposals::default(), ReplicaId(1), Timestamp(30));
        let found = pending.map(|one| (one.attached.0, one.at.0));
        assert_eq!(found, [(22, 25), (10, 30), (3, 31), (20, 32), (24, 33), (35, 35)]);
    }
}

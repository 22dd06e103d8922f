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
    /// Where it was ordered. That is a guess unless `is_recorded`.
    pub(super) at: Timestamp,
    pub(super) is_recorded: bool,
}

/// How far the survivor's stored data goes.
#[derive(Clone, Copy)]
pub(super) struct Stored {
    /// The cut of its state.
    pub(super) cut: Timestamp,
    /// The last command of its ledger, or that cut if it is later. A command that is not in the ledger was ordered after this.
    pub(super) end: Timestamp,
}

/// Sorts the commands for their execution, and corrects the guessed timestamps.
pub(super) fn arrange(pending: &mut [Pending], proposals: &Proposals, own: ReplicaId, Stored { cut, end }: Stored) {
    let is_after_ledger = |one: &Pending| one.at > if one.is_recorded { end } else { cut };
    // A member that gets no copy of a body in flight postpones its ack, and may attach later commands on the same objects first.
    pending.sort_by_key(|one| Reverse(proposals.get(one.id).map(|proposal| proposal.at)));
    let mut first_later: HashMap<&String, Timestamp> = HashMap::new();
    for one in pending.iter_mut().filter(|one| is_after_ledger(one)) {
        let Some(proposal) = proposals.get(one.id) else { continue };
        if !one.is_recorded && proposal.in_flight.as_ref().is_some_and(|in_flight| !in_flight.holders.contains(&own)) {
            let before = proposal.objects().filter_map(|object| first_later.get(object)).map(|at| at.minus_ns(1));
            one.at = before.fold(one.at, Timestamp::min);
        }
        for object in proposal.objects() {
            first_later.entry(object).and_modify(|at| *at = one.at.min(*at)).or_insert(one.at);
        }
    }
    let place = |one: &Pending| if is_after_ledger(one) { one.at.max(end.next()) } else { one.at };
    pending.sort_by_key(|one| (place(one), one.at, one.id));
    for one in pending {
        one.at = place(one);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ledger_keeps_its_order_and_other_commands_follow_it() {
        let attached_and_recorded = [(3, None), (10, Some(30)), (20, None), (22, Some(25)), (24, None), (35, None)];
        let mut pending = attached_and_recorded.map(|(attached, recorded)| Pending {
            id: CommandId { counter: 100 - attached, ..CommandId::default() },
            epoch: Epoch(1),
            attached: Timestamp(attached),
            at: Timestamp(recorded.unwrap_or(attached)),
            is_recorded: recorded.is_some(),
        });
        arrange(&mut pending, &Proposals::default(), ReplicaId(1), Stored { cut: Timestamp(5), end: Timestamp(30) });
        let found = pending.map(|one| (one.attached.0, one.at.0));
        assert_eq!(found, [(3, 3), (22, 25), (10, 30), (20, 31), (24, 31), (35, 35)]);
    }
}

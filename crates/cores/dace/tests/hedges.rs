//! Late votes are hedged within a budget.

use dace::SlowMutant;
use types::{ReplicaId, Slot, SlotSet};

use crate::group::Group;

const MS: u64 = 1_000_000;

/// Member 1 proposes 270 commands, and member 2 of their quorum never votes. Returns the hedges after 0, 100 and 200 ms.
fn hedges(mutant: Option<SlowMutant>) -> [u64; 3] {
    let mut group = Group::new(3, 1);
    group.start_all();
    group.core(1).prefer(&[ReplicaId(2)]);
    for slot in 0..270 {
        group.submit(1, &SlotSet::of(vec![Slot(slot)]), b"x").0.unwrap();
    }
    for (from, to) in [(1, 3), (3, 1)] {
        group.flush(from, None);
        group.deliver(from, to).unwrap();
    }
    [0, 100, 100].map(|ms| {
        group.advance(ms * MS);
        let now = group.node(1).now;
        group.core(1).hedge(now, &[(ReplicaId(2), 50 * MS)], mutant)
    })
}

#[test]
fn hedges_spend_the_saved_budget_and_then_follow_its_rate() {
    assert_eq!(hedges(None), [0, 256, 5]);
    assert_eq!(hedges(Some(SlowMutant::NoBudget)), [0, 270, 0]);
}

//! The core's rules about slow members, step by step, each with its mutant.

use dace::{Output, SlowMutant};
use types::journal::RecordKind;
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

/// Three members, of which `observer` runs `mutant` and finds `slow` slow.
fn with_slow_member(observer: u32, slow: u32, mutant: Option<SlowMutant>) -> Group {
    let mut group = Group::new(3, 1);
    group.start_all();
    let now = group.node(observer).now;
    group.core(observer).hedge(now, &[], mutant);
    group.core(observer).set_slow(now, ReplicaId(slow), true);
    group
}

/// Member 1 durably proposes a command with `voter` in its quorum.
fn propose(group: &mut Group, voter: u32, slots: Vec<Slot>) {
    group.core(1).prefer(&[ReplicaId(voter)]);
    group.submit(1, &SlotSet::of(slots), b"x").0.unwrap();
    group.flush(1, None);
}

#[test]
fn a_command_of_a_slow_coordinator_is_fetched_at_once_although_its_journal_advances() {
    let fetches = [None, Some(SlowMutant::NoHedgedFetch)].map(|mutant| {
        let mut group = with_slow_member(3, 1, mutant);
        propose(&mut group, 2, vec![Slot(0)]);
        group.deliver(1, 3).unwrap();
        // Member 3 learns only the id of the second command, from the ack of member 2.
        propose(&mut group, 2, vec![Slot(1)]);
        group.deliver(1, 2).unwrap();
        group.flush(2, None);
        group.deliver(2, 3).unwrap();
        group.tick(3);
        group.core(3).counters().fetches
    });
    assert_eq!(fetches, [1, 0]);
}

#[test]
fn the_commands_of_a_suspect_are_not_fetched_while_its_journal_has_a_backlog() {
    let fetches = [&[ReplicaId(1)][..], &[]].map(|backlogged| {
        let mut group = Group::new(3, 1);
        group.start_all();
        propose(&mut group, 2, vec![Slot(0)]);
        group.deliver(1, 2).unwrap();
        group.flush(2, None);
        group.deliver(2, 3).unwrap();
        group.core(3).set_backlogged(backlogged);
        let now = group.node(3).now;
        group.core(3).suspect(now, ReplicaId(1), true);
        group.tick(3);
        group.core(3).counters().fetches
    });
    assert_eq!(fetches, [0, 1]);
}

#[test]
fn a_slow_member_does_not_hasten_recovery_when_it_suspects_the_coordinator() {
    let recoveries = [None, Some(SlowMutant::SlowMemberHastens)].map(|mutant| {
        let mut group = with_slow_member(2, 2, mutant);
        propose(&mut group, 3, vec![Slot(0)]);
        group.deliver(1, 2).unwrap();
        let now = group.node(2).now;
        group.core(2).suspect(now, ReplicaId(1), true);
        group.tick(2);
        group.core(2).counters().prepares
    });
    assert_eq!(recoveries, [0, 1]);
}

#[test]
fn records_that_a_slow_member_never_flushes_do_not_postpone_recovery() {
    let recoveries = [None, Some(SlowMutant::WaitsForHungDisk)].map(|mutant| {
        let mut group = with_slow_member(1, 2, mutant);
        propose(&mut group, 2, vec![Slot(0)]);
        group.deliver(1, 2).unwrap();
        // The unflushed ack arrives just as the recovery is due.
        group.advance(dace::Timing::default().recover_ns);
        group.deliver(2, 1).unwrap();
        group.tick(1);
        group.core(1).counters().prepares
    });
    assert_eq!(recoveries, [1, 0]);
}

#[test]
fn an_ack_that_can_replace_a_slow_vote_goes_to_the_coordinator_at_once() {
    let audiences = [None, Some(SlowMutant::DefersSubstituteAck)].map(|mutant| {
        let mut group = with_slow_member(3, 2, mutant);
        propose(&mut group, 2, vec![Slot(0)]);
        let ack = group.deliver(1, 3).unwrap().into_iter().find_map(|output| match output {
            (3, Output::Append(record)) if record.header.kind == RecordKind::Ack => Some(record.header),
            _ => None,
        });
        group.core(3).audience(&ack.expect("member 3 acks from outside the quorum"))
    });
    assert_eq!(audiences, [0b001, 0]);
}

#[test]
fn a_takeover_is_not_postponed_although_the_slow_journal_advances() {
    let recoveries = [None, Some(SlowMutant::PostponesTakeover)].map(|mutant| {
        let mut group = with_slow_member(2, 1, mutant);
        propose(&mut group, 3, vec![Slot(0)]);
        group.deliver(1, 2).unwrap();
        group.tick(2);
        assert_eq!(group.core(2).counters().takeovers, 1);
        group.core(2).counters().prepares
    });
    assert_eq!(recoveries, [1, 0]);
}

//! What grants bind to, by hand: terms that change with a restart, suspected holders, votes that were withheld for long.

use std::sync::atomic::{AtomicUsize, Ordering};

use dace::{LeaseTiming, Zone};
use types::journal::{RecordHeader, RecordKind};
use types::{ReplicaId, Slot, SlotSet};

use crate::group::{Group, Item};

const MS: u64 = 1_000_000;

fn set_up(group: &mut Group, r: u32, term_ms: u64) {
    group.core(r).set_lease_timing(LeaseTiming { term_ns: term_ms * MS, rate_error_ppm: 1000 });
}

fn zone() -> Zone {
    Zone(b"b/".to_vec().into())
}

fn want(group: &mut Group) {
    let now = group.node(3).now;
    group.core(3).want_lease(now, &zone(), [1; 32]).unwrap();
    group.drain(3);
}

/// A grant that was renewed for a longer term than the one before is as long in a base, and binds for as long after the
/// next restart.
#[test]
fn a_renewed_grant_is_as_long_as_its_last_term() {
    let mut group = Group::new(3, 1);
    (1..=3).for_each(|r| set_up(&mut group, r, 200));
    group.start_all();
    want(&mut group);
    group.exchange();
    for r in [1, 2, 3] {
        group.crash(r);
        group.restore(r).unwrap();
        set_up(&mut group, r, 2000);
        group.start(r);
        group.flush(r, None);
    }
    group.exchange();
    want(&mut group);
    // Renewed while the one of the first life runs, and after that, until its records are trimmed.
    for _ in 0..60 {
        group.submit(1, &SlotSet::of(vec![Slot(1)]), b"x").0.unwrap();
        group.exchange();
        group.advance(40 * MS);
    }
    (1..=3).for_each(|r| assert!(group.store(r).is_some()));
    group.exchange();
    assert!(group.trim(1).is_some());
    group.crash(1);
    group.restore(1).unwrap();
    set_up(&mut group, 1, 2000);
    group.core(1).prefer(&[ReplicaId(2)]);
    group.start(1);
    let until = group.core(3).lease_until(&zone()).unwrap();
    for _ in 0..8 {
        // The holder is not heard of, and counts on its grants for most of the term.
        group.flush(1, None);
        group.deliver(2, 1).unwrap();
        group.advance(50 * MS);
        group.tick(1);
    }
    assert!(group.node(3).now.mono_ns < until, "it holds the lease");
    group.deliver(2, 1).unwrap();
    group.submit(1, &SlotSet::of(vec![Slot(1)]), b"y").0.unwrap();
    let proposed = group.node(1).journal.iter().rev().find_map(|item| match item {
        Item::Said(record) if record.header.kind == RecordKind::Propose => Some(record.header),
        _ => None,
    });
    assert_eq!(proposed.unwrap().aux & 0b100, 0b100, "its grantor does not decide without it");
}

fn leased() -> Group {
    let mut group = Group::new(3, 1);
    (1..=3).for_each(|r| set_up(&mut group, r, 20_000));
    group.start_all();
    want(&mut group);
    group.flush(3, None);
    group
}

fn said(group: &Group, r: u32, kind: RecordKind) -> Vec<RecordHeader> {
    let headers = group.nodes[&r].journal.iter().filter_map(|item| match item {
        Item::Said(record) if record.header.kind == kind => Some(record.header),
        _ => None,
    });
    headers.collect()
}

/// Suspicion excuses from no promise: the holder may well hold.
#[test]
fn a_suspected_holder_of_an_own_grant_is_in_the_fast_quorum() {
    let mut group = leased();
    group.deliver(3, 1).unwrap();
    group.flush(1, None);
    group.deliver(1, 3).unwrap();
    let now = group.node(1).now;
    assert!(group.core(3).lease_until(&zone()).is_some(), "it holds the zone by one grant");
    group.core(1).suspect(now, ReplicaId(3), true);
    group.core(1).prefer(&[ReplicaId(2)]);
    group.submit(1, &SlotSet::of(vec![Slot(1)]), b"x").0.unwrap();
    assert_eq!(said(&group, 1, RecordKind::Propose).last().unwrap().aux & 0b100, 0b100);
}

/// An `Accepted` was withheld for a holder, and a higher ballot joined meanwhile: when the grant ends it is too late for it.
#[test]
fn a_withheld_vote_is_not_given_below_a_ballot_joined_since() {
    let mut group = leased();
    group.deliver(3, 2).unwrap();
    group.core(1).prefer(&[ReplicaId(2)]);
    group.submit(1, &SlotSet::of(vec![Slot(1)]), b"x").0.unwrap();
    group.flush(1, None);
    // The holder acks, and the coordinator alone hears of it.
    group.deliver(1, 3).unwrap();
    group.flush(3, None);
    group.deliver(3, 1).unwrap();
    let now = group.node(1).now;
    group.core(1).suspect(now, ReplicaId(2), true);
    group.drain(1);
    group.flush(1, None);
    assert_eq!(said(&group, 1, RecordKind::Accept).len(), 1);
    group.deliver(1, 2).unwrap();
    assert!(said(&group, 2, RecordKind::Accepted).is_empty(), "the holder's attach was not read");
    // Another ballot.
    let mut prepared = false;
    for _ in 0..100 {
        group.advance(50 * MS);
        group.flush(1, None);
        group.flush(2, None);
        group.deliver(2, 1).unwrap();
        group.tick(1);
        group.flush(1, None);
        if !said(&group, 1, RecordKind::Prepare).is_empty() {
            prepared = true;
            break;
        }
    }
    assert!(prepared);
    group.deliver(1, 2).unwrap();
    let joined = said(&group, 2, RecordKind::Report).iter().map(|report| report.ballot).max().unwrap();
    assert!(joined > 3, "it has joined the recovery");
    for _ in 0..30 {
        group.advance(1000 * MS);
        group.tick(2);
    }
    let accepted = said(&group, 2, RecordKind::Accepted);
    assert!(accepted.iter().all(|vote| vote.ballot >= joined), "{accepted:?}");
}

/// A listing must find an instant without pending writes while the lease is held: behind that, what others have shown may
/// be missing here, and what came after it may not.
#[test]
fn a_listing_that_waited_for_longer_than_the_lease_is_not_answered() {
    let mut group = leased();
    group.deliver(3, 1).unwrap();
    group.flush(1, None);
    group.deliver(1, 3).unwrap();
    group.submit(3, &SlotSet::of(vec![Slot(1)]), b"x").0.unwrap();
    let now = group.node(3).now;
    let both = SlotSet::of(vec![Slot(1), Slot(2)]);
    group.core(3).handle_leased_read(now, &zone(), both).unwrap();
    group.core(3).handle_leased_read(now, &zone(), SlotSet::of(vec![Slot(1)])).unwrap();
    group.core(3).drop_lease(now, &zone());
    group.drain(3);
    group.exchange();
    assert_eq!(group.node(3).executed.len(), 1, "nothing is pending any more");
    assert_eq!(group.node(3).leased.len(), 1, "the read of one key is answered, whatever has become of the lease");
    assert_eq!(group.core(3).counters().contended_reads, 1);
}

/// What is decided and waits for others of its slots is not in the state yet.
#[test]
fn a_leased_read_waits_for_what_is_decided() {
    let mut group = leased();
    group.deliver(3, 1).unwrap();
    group.flush(1, None);
    group.deliver(1, 3).unwrap();
    group.submit(1, &SlotSet::of(vec![Slot(2)]), b"u").0.unwrap();
    group.flush(1, None);
    for r in [2, 3] {
        group.deliver(1, r).unwrap();
        group.flush(r, None);
    }
    group.core(2).prefer(&[ReplicaId(3)]);
    group.submit(2, &SlotSet::of(vec![Slot(1), Slot(2)]), b"x").0.unwrap();
    for (from, to) in [(2, 3), (3, 2), (2, 3)] {
        group.flush(from, None);
        group.deliver(from, to).unwrap();
    }
    assert_eq!(group.core(3).status().committed, 1, "decided, behind one that is not");
    let now = group.node(3).now;
    group.core(3).handle_leased_read(now, &zone(), SlotSet::of(vec![Slot(1)])).unwrap();
    group.drain(3);
    assert!(group.node(3).leased.is_empty(), "it waits");
    group.exchange();
    let leased = &group.node(3).leased;
    assert_eq!((leased.len(), leased[0].1), (1, 2));
}

#[test]
fn zones_that_are_wanted_one_after_the_other_share_one_renewal_timer() {
    const ZONES: usize = 10;
    let mut group = Group::new(3, 1);
    (1..=3).for_each(|r| set_up(&mut group, r, 3000));
    group.start_all();
    for number in 0..ZONES {
        let now = group.node(3).now;
        group.core(3).want_lease(now, &Zone(format!("b/{number}/").into()), [1; 32]).unwrap();
        group.drain(3);
        group.advance(10 * MS);
    }
    for _ in 0..300 {
        group.advance(10 * MS);
        group.tick(3);
    }
    assert_eq!(said(&group, 3, RecordKind::LeaseRequest).len(), 4 * ZONES, "one request and three renewals each");
}

#[test]
fn a_holder_renews_in_time_for_grants_that_are_shorter_than_its_own() {
    let mut group = Group::new(3, 1);
    [(1, 600), (2, 600), (3, 2000)].into_iter().for_each(|(r, term_ms)| set_up(&mut group, r, term_ms));
    group.start_all();
    want(&mut group);
    for step in 0..60 {
        group.exchange();
        group.advance(40 * MS);
        group.tick(3);
        // The first renewal was planned before any grant was known.
        assert!(step < 15 || group.core(3).lease_until(&zone()).is_some(), "step {step}");
    }
}

/// The payload of a command is the name of its key.
struct Names;

impl dace::Zones for Names {
    fn touches(&self, payload: &[u8], zone: &Zone) -> bool {
        payload.starts_with(&zone.0)
    }
}

#[test]
fn a_leased_read_waits_for_its_own_key_and_not_for_others_in_its_slot() {
    let mut group = leased();
    group.core(3).set_zones(std::sync::Arc::new(Names));
    group.exchange();
    let slot = SlotSet::of(vec![Slot(1)]);
    group.submit(3, &slot, b"b/dog").0.unwrap();
    let now = group.node(3).now;
    let mut read = |key: &'static str| {
        let read = group.core(3).handle_leased_read_of(now, &zone(), &Zone(key.into()), slot.clone()).unwrap();
        group.drain(3);
        read
    };
    let (dog, cat) = (read("b/dog"), read("b/cat"));
    assert_eq!(group.node(3).leased, [(cat, 0)]);
    group.exchange();
    assert_eq!(group.node(3).leased, [(cat, 0), (dog, 1)]);
}

/// Like [`Names`], and counts the summaries that it makes.
struct CountedNames(AtomicUsize);

impl dace::Zones for CountedNames {
    fn summarize(&self, payload: &[u8]) -> Vec<u8> {
        self.0.fetch_add(1, Ordering::Relaxed);
        payload.to_vec()
    }

    fn touches(&self, summary: &[u8], zone: &Zone) -> bool {
        summary.starts_with(&zone.0)
    }
}

#[test]
fn a_command_is_summarized_once_for_all_reads() {
    let mut group = leased();
    let zones = std::sync::Arc::new(CountedNames(AtomicUsize::new(0)));
    group.core(3).set_zones(zones.clone());
    group.exchange();
    let slot = SlotSet::of(vec![Slot(1)]);
    group.submit(3, &slot, b"b/dog").0.unwrap();
    let now = group.node(3).now;
    for key in ["b/dog", "b/cat", "b/", "b/cow"] {
        group.core(3).handle_leased_read_of(now, &zone(), &Zone(key.into()), slot.clone()).unwrap();
        group.drain(3);
    }
    assert_eq!(group.node(3).leased.len(), 2, "only the reads of other keys are ready");
    assert_eq!(zones.0.load(Ordering::Relaxed), 1);
}

#[test]
fn a_voided_lease_needs_grants_for_a_new_request() {
    let mut group = leased();
    group.deliver(3, 1).unwrap();
    group.flush(1, None);
    group.deliver(1, 3).unwrap();
    assert!(group.core(3).lease_until(&zone()).is_some());
    let now = group.node(3).now;
    group.core(3).void_leases(now);
    group.exchange();
    assert_eq!(group.core(3).lease_until(&zone()), None, "the second grant answers a request from before");
    group.advance(7_000 * MS);
    group.tick(3);
    group.exchange();
    assert!(group.core(3).lease_until(&zone()).is_some());
}

fn set(name: &[u8]) -> Zone {
    Zone([&[types::journal::RANGE_SET], name].concat().into())
}

/// Member 3 holds the lease of a set for 200 ms, and has had it renewed for `term_ms`.
fn renewed(term_ms: u64, prepare: impl FnOnce(&mut Group)) -> Group {
    let mut group = Group::new(3, 1);
    (1..=3).for_each(|r| set_up(&mut group, r, 200));
    group.start_all();
    prepare(&mut group);
    let now = group.node(3).now;
    group.core(3).want_lease(now, &set(&[7; 500]), [1; 32]).unwrap();
    group.drain(3);
    group.exchange();
    [1, 2].into_iter().for_each(|r| set_up(&mut group, r, term_ms));
    for _ in 0..8 {
        group.advance(40 * MS);
        group.tick(3);
        group.exchange();
    }
    group
}

#[test]
fn a_set_is_named_once_and_then_renewed_by_its_digest_until_it_is_left_to_expire() {
    let mut group = renewed(200, |_| {});
    for (r, kind) in [(3, RecordKind::LeaseRequest), (1, RecordKind::LeaseGrant)] {
        let lengths: Vec<u32> = said(&group, r, kind).iter().map(|header| header.body_len).collect();
        assert!(lengths.len() > 3 && lengths[0] == 501 && lengths[1..].iter().all(|len| *len == 33), "{lengths:?}");
    }
    let (zone, requests) = (set(&[7; 500]), said(&group, 3, RecordKind::LeaseRequest).len());
    group.core(3).let_lease_expire(&zone);
    let mut is_held = Vec::new();
    for _ in 0..3 {
        group.advance(70 * MS);
        group.tick(3);
        group.exchange();
        is_held.push(group.core(3).lease_until(&zone).is_some());
    }
    assert_eq!((is_held[0], is_held[2], said(&group, 3, RecordKind::LeaseRequest).len()), (true, false, requests));
}

/// Whether member 1, after a restart, still waits for the holder at a time that only the renewed term covers.
fn honours_a_longer_renewal(prepare: impl FnOnce(&mut Group)) -> bool {
    let mut group = renewed(2000, prepare);
    group.crash(1);
    group.restore(1).unwrap();
    set_up(&mut group, 1, 2000);
    group.core(1).prefer(&[ReplicaId(2)]);
    group.start(1);
    for _ in 0..8 {
        group.flush(1, None);
        group.deliver(2, 1).unwrap();
        group.advance(50 * MS);
        group.tick(1);
    }
    assert!(group.node(3).now.mono_ns < group.core(3).lease_until(&set(&[7; 500])).unwrap(), "it holds the lease");
    group.deliver(2, 1).unwrap();
    group.submit(1, &SlotSet::of(vec![Slot(1)]), b"y").0.unwrap();
    said(&group, 1, RecordKind::Propose).last().unwrap().aux & 0b100 != 0
}

#[test]
fn a_renewal_for_a_longer_term_binds_that_long_after_a_restart() {
    assert!(honours_a_longer_renewal(|_| {}));
    #[cfg(any(debug_assertions, feature = "mutants"))]
    assert!(!honours_a_longer_renewal(|group| group.core(1).set_mutant(dace::Mutant::RenewalHidesLongerTerm)));
}

#[test]
fn an_idle_holder_renews_less_often_and_keeps_its_lease() {
    let requests = |is_idle| {
        let mut group = renewed(200, |group| group.core(3).set_leases_idle(is_idle));
        assert!(group.core(3).lease_until(&set(&[7; 500])).is_some());
        said(&group, 3, RecordKind::LeaseRequest).len()
    };
    assert_eq!([false, true].map(requests), [5, 4]);
}

/// Whether the holder counts on member 1, and member 1 decides without it, after a renewal that came after the grant's end.
fn is_deceived_by_a_late_renewal(prepare: impl FnOnce(&mut Group)) -> bool {
    let mut group = renewed(200, prepare);
    group.advance(80 * MS);
    group.tick(3);
    group.flush(3, None);
    assert_eq!(said(&group, 3, RecordKind::LeaseRequest).last().unwrap().body_len, 33);
    group.advance(130 * MS);
    group.core(1).set_zones(std::sync::Arc::new(OnlySets));
    group.deliver(3, 1).unwrap();
    group.flush(1, None);
    group.deliver(1, 3).unwrap();
    group.core(1).prefer(&[ReplicaId(2)]);
    group.submit(1, &SlotSet::of(vec![Slot(1)]), b"y").0.unwrap();
    let is_left_out = said(&group, 1, RecordKind::Propose).last().unwrap().aux & 0b100 == 0;
    is_left_out && group.core(3).lease_until(&set(&[7; 500])).is_some()
}

/// Every command is in every set, and in no other zone.
struct OnlySets;

impl dace::Zones for OnlySets {
    fn touches(&self, _: &[u8], zone: &Zone) -> bool {
        zone.0.starts_with(&[types::journal::RANGE_SET])
    }
}

#[test]
fn a_renewal_that_comes_after_the_end_of_its_grant_is_not_granted() {
    assert!(!is_deceived_by_a_late_renewal(|_| {}));
    #[cfg(any(debug_assertions, feature = "mutants"))]
    assert!(is_deceived_by_a_late_renewal(|group| group.core(1).set_mutant(dace::Mutant::RenewsUnknownSet)));
}

fn release(group: &mut Group, zone: &Zone) {
    let now = group.node(3).now;
    group.core(3).release_lease(now, zone);
    group.drain(3);
}

/// Whether member 1 waits for member 3 in its next write.
fn waits_for_holder(group: &mut Group) -> bool {
    group.core(1).prefer(&[ReplicaId(2)]);
    group.submit(1, &SlotSet::of(vec![Slot(1)]), b"x").0.unwrap();
    said(group, 1, RecordKind::Propose).last().unwrap().aux & 0b100 != 0
}

#[test]
fn a_release_frees_the_writers_and_the_next_request_needs_new_grants() {
    let mut group = leased();
    group.exchange();
    assert!(waits_for_holder(&mut group));
    release(&mut group, &zone());
    group.exchange();
    assert!(!waits_for_holder(&mut group));
    want(&mut group);
    assert_eq!(group.core(3).lease_until(&zone()), None);
    group.exchange();
    assert!(group.core(3).lease_until(&zone()).is_some() && waits_for_holder(&mut group));
}

/// Whether the holder counts on a lease that member 1 does not honour, after it has released that lease or another one.
fn is_deceived_by_a_release(released: &Zone, prepare: impl FnOnce(&mut Group)) -> bool {
    let mut group = leased();
    prepare(&mut group);
    let now = group.node(3).now;
    group.core(3).want_lease(now, released, [1; 32]).unwrap();
    group.drain(3);
    group.exchange();
    release(&mut group, released);
    group.exchange();
    want(&mut group);
    group.core(3).lease_until(&zone()).is_some() && !waits_for_holder(&mut group)
}

#[test]
fn holder_and_grantor_end_the_same_grants_at_a_release() {
    for (released, mutant) in
        [(zone(), dace::Mutant::CountsReleasedGrants), (set(b"other"), dace::Mutant::ReleasesEveryGrant)]
    {
        assert!(!is_deceived_by_a_release(&released, |_| {}), "without {mutant}");
        #[cfg(any(debug_assertions, feature = "mutants"))]
        assert!(is_deceived_by_a_release(&released, |group| (1..=3).for_each(|r| group.core(r).set_mutant(mutant))));
    }
}

#[test]
fn a_grant_that_crosses_a_release_does_not_count_for_the_next_request() {
    let mut group = leased();
    group.deliver(3, 1).unwrap();
    group.flush(1, None);
    release(&mut group, &zone());
    want(&mut group);
    group.deliver(1, 3).unwrap();
    assert_eq!(group.core(3).lease_until(&zone()), None);
}

/// Whether member 1 waits for the holder after a restart in which it has read an old release again. It refuses the request
/// that followed, as it does if the holder has become slow.
fn honours_a_grant_after_an_old_release(prepare: impl FnOnce(&mut Group)) -> bool {
    let mut group = leased();
    group.exchange();
    release(&mut group, &zone());
    want(&mut group);
    group.exchange();
    group.crash(1);
    group.restore(1).unwrap();
    prepare(&mut group);
    group.start(1);
    group.flush(1, None);
    let now = group.node(1).now;
    group.core(1).set_slow(now, ReplicaId(3), true);
    group.exchange();
    assert!(group.core(3).lease_until(&zone()).is_some());
    waits_for_holder(&mut group)
}

#[test]
fn an_old_release_does_not_end_a_restored_grant() {
    assert!(honours_a_grant_after_an_old_release(|_| {}));
    #[cfg(any(debug_assertions, feature = "mutants"))]
    assert!(!honours_a_grant_after_an_old_release(|group| group
        .core(1)
        .set_mutant(dace::Mutant::ReleasesRestoredGrant)));
}

#[test]
fn a_slow_holder_gets_no_renewal_and_is_awaited_until_its_grant_expires() {
    let mut group = renewed(200, |_| {});
    let pass = |group: &mut Group, is_slow: bool, steps: u32| {
        let now = group.node(1).now;
        [1, 2].into_iter().for_each(|r| group.core(r).set_slow(now, ReplicaId(3), is_slow));
        for _ in 0..steps {
            group.advance(40 * MS);
            group.tick(3);
            group.exchange();
        }
        (group.core(3).lease_until(&set(&[7; 500])).is_some(), waits_for_holder(group))
    };
    assert_eq!(pass(&mut group, true, 1), (true, true));
    assert_eq!(pass(&mut group, true, 6), (false, false));
    assert_eq!(pass(&mut group, false, 3), (true, true));
}

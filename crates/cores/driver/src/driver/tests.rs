//! Tests of the driver through its inputs and effects. The simulator covers its behaviour in a group.

use dace::{Beat, Membership, Output, Record, Remains, ReplicaOutput, SlowMutant};
use types::ClusterId;
use types::command::Genesis;
use types::journal::{RecordHeader, RecordKind};
use types::versions::LOGIC_WITH_MEASURES;

use super::*;
use crate::frame::{Piece, Receipt};
use crate::measure::Condition;
use crate::preference::demote_lagging;

const MS: u64 = 1_000_000;
const NOW: Now = Now { mono_ns: 1, wall_ns: 1 };
const PEER: ReplicaId = ReplicaId(2);
const THIRD: ReplicaId = ReplicaId(3);

/// The first of two members, with a link to the second, before its rollback check.
fn linked() -> Driver<(), ()> {
    let replica = ReplicaId(1);
    let membership =
        Membership { epoch: Epoch(1), members: vec![replica, PEER], f: 0, logic: 1, entry: None, arbiters: Vec::new() };
    let stored = dace::Stored { cut: Timestamp::ZERO, membership: membership.clone() };
    let remains = Remains { stored: Some(stored), ..Remains::default() };
    let consensus = dace::Replica::new(types::GroupId(1), replica, remains, Arc::new(|_| {})).expect("a valid group");
    let config = Config {
        replica,
        membership,
        genesis: Genesis { cluster: ClusterId([0; 16]), origin: String::new(), members: Vec::new(), quorum: 1 },
        is_founded: true,
        is_started: false,
        cut: Timestamp::ZERO,
        executed: Timestamp::ZERO,
        cluster_version_max: 1,
        seed: [0; 32],
        timers: Timers::DEFAULT,
    };
    let mut driver = Driver::new(NOW, consensus, Arc::default(), config);
    driver.handle_link_up(NOW, PEER);
    while driver.poll_effect(NOW).is_some() {}
    driver
}

#[test]
fn stop_is_repeated_while_heartbeats_of_a_closed_session_arrive() {
    let mut driver = linked();
    let zero = Timestamp::ZERO;
    let beat = Beat { appended: 0, durable: 0, promise: zero, reading: zero, stored: zero };
    for _ in 0..2 {
        driver.handle_frame(NOW, PEER, Frame::Piece(Piece { session: 7, beat: Some(beat), ..Piece::default() }));
        let effects: Vec<_> = core::iter::from_fn(|| driver.poll_effect(NOW)).collect();
        assert!(matches!(effects[..], [Effect::Send(PEER, Frame::Stop { session: 7 })]), "{effects:?}");
    }
}

#[test]
fn only_a_refusal_of_this_process_stops_it() {
    let mut driver = linked();
    let life = driver.life();
    driver.handle_frame(NOW, PEER, Frame::Unvouched { life: life ^ 1, reason: String::new() });
    assert!(driver.poll_effect(NOW).is_none());
    driver.handle_frame(NOW, PEER, Frame::Unvouched { life, reason: String::new() });
    assert!(matches!(driver.poll_effect(NOW), Some(Effect::Stop(crate::Stop::Refused { by: PEER, .. }))));
}

/// Starts the core if needed, and gives it a new session of a peer's journal that begins with `record`. Returns why the
/// replica stops, if it does.
fn read(driver: &mut Driver<(), ()>, record: Record) -> Option<crate::Stop> {
    let (epoch, session) = (Epoch(1), 7);
    let vouch = dace::Vouch { epochs: vec![epoch], over: Epoch(0) };
    driver.handle_frame(NOW, PEER, Frame::Vouch { life: driver.life(), vouch });
    driver.run(Task::Start);
    let hello = dace::Hello { incarnation: types::Incarnation(1), opened: 1, opened_at: Timestamp::ZERO };
    driver.handle_frame(NOW, PEER, Frame::Hello { epoch, entry: None, session, hello });
    assert_eq!(driver.incoming_epoch(PEER, session), Some(epoch));
    driver.handle_frame(NOW, PEER, Frame::Piece(Piece { session, records: vec![record], ..Piece::default() }));
    let stop = core::iter::from_fn(|| driver.poll_effect(NOW)).find_map(|effect| match effect {
        Effect::Stop(stop) => Some(stop),
        _ => None,
    });
    driver.run(Task::Suspect);
    stop
}

#[test]
fn a_replica_stops_when_a_peer_has_voted_for_a_command_that_it_has_forgotten() {
    let mut ack = record(RecordKind::Ack, 1, 0);
    let id = CommandId { replica: ReplicaId(1), incarnation: types::Incarnation(1), counter: 1 };
    ack.header.id = id;
    assert_eq!(read(&mut linked(), ack), Some(crate::Stop::RolledBack { peer: PEER, id }));
}

#[test]
fn a_peer_whose_journal_cannot_be_read_is_suspected_and_the_replica_stops_if_it_needs_that_peer() {
    let of_a_stranger = record(RecordKind::Ack, 1, 0);
    let mut driver = with_two_peers(None, None);
    driver.context.membership.f = 1;
    assert_eq!(read(&mut driver, of_a_stranger.clone()), None);
    assert!(driver.peer_health()[0].is_unreadable && !driver.peers.is_reachable(PEER));
    assert_eq!(read(&mut driver, record(RecordKind::Clock, 1, 0)), None);
    assert!(!driver.peer_health()[0].is_unreadable && driver.peers.is_reachable(PEER));

    assert!(matches!(read(&mut linked(), of_a_stranger), Some(crate::Stop::Isolated(_))));
}

#[test]
fn a_jump_of_the_wall_clock_is_noticed_once_and_elapsed_time_is_not() {
    const SECOND: u64 = 1_000_000_000;
    let mut driver = linked();
    let mut jumps = |mono_ns: u64, wall_ns: u64| {
        let now = Now { mono_ns, wall_ns };
        driver.handle_tick(now);
        let is_jump =
            |effect: &Effect<(), ()>| matches!(effect, Effect::Observed(crate::Observation::ClockJumped { .. }));
        core::iter::from_fn(|| driver.poll_effect(now)).filter(is_jump).count()
    };
    assert_eq!(jumps(SECOND, SECOND), 0);
    assert_eq!(jumps(SECOND, 9 * SECOND), 1);
    assert_eq!(jumps(2 * SECOND, 10 * SECOND), 0);
}

#[test]
fn a_replica_that_has_released_its_leases_keeps_the_homes_and_requests_no_lease() {
    let mut driver = linked();
    let zones = vec![PutZone { zone: "b/".to_owned(), holders: types::command::Holders::Everyone, home: Some(PEER) }];
    driver.handle_zones(zones.clone());
    assert_eq!(driver.leases.table().leases.len(), 1);
    driver.release_leases(NOW);
    driver.handle_zones(zones);
    assert_eq!((driver.leases.table().leases.len(), driver.leases.home("b", "k")), (0, Some(PEER)));
}

#[test]
fn acks_to_a_slow_coordinator_are_left_out_of_the_promise_lag() {
    const AGE_NS: u64 = 100_000_000;
    let counted_ns = |condition: Condition, mutant: Option<SlowMutant>| {
        let (mut driver, epoch) = (linked(), Epoch(1));
        driver.set_slow_mutant(mutant);
        driver.peers.by_id.get_mut(&PEER).expect("it has a link").measure.condition = condition;
        let mut ack = record(RecordKind::Ack, 1, 0);
        ack.header.id.replica = PEER;
        ack.header.timestamp = driver.context.consensus.core(epoch).expect("the epoch is served").reading_at(NOW);
        driver.context.now.mono_ns += AGE_NS;
        let output = Output::Append(ack);
        driver.handle_output(ReplicaOutput::Core { epoch, output });
        driver.proposal_age.take()
    };
    assert_eq!(counted_ns(Condition::Healthy, None), AGE_NS);
    assert_eq!(counted_ns(Condition::Slow, None), 0);
    assert_eq!(counted_ns(Condition::Slow, Some(SlowMutant::PromisesWaitForSlow)), AGE_NS);
}

fn record(kind: RecordKind, position: u64, body_len: u32) -> Record {
    let header = RecordHeader {
        kind,
        flags: 0,
        epoch: Epoch(1),
        position,
        id: CommandId::default(),
        timestamp: Timestamp::ZERO,
        ballot: 0,
        aux: 0,
        body_len,
        body_hash: [0; 32],
    };
    Record { header, salt: [0; 32], body: vec![0_u8; body_len as usize].into() }
}

/// A driver with two reachable peers, of which one may be slow. Its core is not started, and does not know `THIRD`.
fn with_two_peers(slow: Option<ReplicaId>, mutant: Option<SlowMutant>) -> Driver<(), ()> {
    let mut driver = linked();
    driver.set_slow_mutant(mutant);
    driver.context.membership.members.push(THIRD);
    driver.context.membership.logic = LOGIC_WITH_MEASURES;
    driver.handle_link_up(NOW, THIRD);
    for (id, peer) in &mut driver.peers.by_id {
        peer.health.is_suspected = false;
        peer.measure.condition = if slow == Some(*id) { Condition::Slow } else { Condition::Healthy };
    }
    driver
}

/// Sends two proposals. `THIRD` confirms both within a round trip, and `PEER` only the first, and late. Returns a time
/// at which `PEER` is past its allowance of 700 ms, but nearly keeps up.
fn let_peer_lag(driver: &mut Driver<(), ()>) -> u64 {
    let Driver { context, peers, deliveries, .. } = driver;
    let epoch = context.membership.epoch;
    deliveries.update(context, peers);
    for position in [1, 2] {
        deliveries.handle_proposal(0, epoch, &record(RecordKind::Propose, position, 64 * 1024));
    }
    for (member, position, at_ms) in [(THIRD, 2, 100), (PEER, 1, 600)] {
        deliveries.handle_round_trip(member, 100 * MS);
        deliveries.handle_receipt(at_ms * MS, member, Receipt { epoch, position, is_prompt: true, lag_ns: 0 });
    }
    800 * MS
}

#[test]
fn a_record_that_nobody_awaits_is_flushed_at_once_while_a_peer_is_slow() {
    let is_flushed = |slow, mutant| {
        let mut driver = with_two_peers(slow, mutant);
        driver.activity.is_hurried = false;
        let output = Output::Append(record(RecordKind::Clock, 1, 0));
        driver.handle_output(ReplicaOutput::Core { epoch: Epoch(1), output });
        driver.run(Task::Flush);
        core::iter::from_fn(|| driver.poll_effect(NOW)).any(|effect| matches!(effect, Effect::Flush))
    };
    assert!(!is_flushed(None, None));
    assert!(is_flushed(Some(PEER), None));
    assert!(!is_flushed(Some(PEER), Some(SlowMutant::DefersFlush)));
}

#[test]
fn admission_pauses_for_a_lagging_member_unless_it_is_slow() {
    let admits = |slow, mutant| {
        let mut driver = with_two_peers(slow, mutant);
        let now_ns = let_peer_lag(&mut driver);
        driver.deliveries.free_len(now_ns, &driver.peers) > 0
    };
    assert!(!admits(None, None));
    assert!(admits(Some(PEER), None));
    assert!(!admits(Some(PEER), Some(SlowMutant::AdmissionWaitsForSlow)));
}

#[test]
fn a_slow_member_does_not_lengthen_the_tuned_timeouts() {
    let added_ms = |slow, mutant| {
        let mut driver = with_two_peers(slow, mutant);
        let silence_ns = driver.peers.slowest_response_ns(&driver.context);
        driver.handle_round_trip(PEER, Some(700 * MS));
        driver.handle_round_trip(THIRD, Some(20 * MS));
        (driver.peers.slowest_response_ns(&driver.context) - silence_ns) / MS
    };
    assert_eq!(added_ms(None, None), 700);
    assert_eq!(added_ms(Some(PEER), None), 20);
    assert_eq!(added_ms(Some(PEER), Some(SlowMutant::TimeoutsFollowSlow)), 700);
}

#[test]
fn a_lagging_member_gives_way_to_a_healthy_one_but_not_to_a_slow_one() {
    let preferred = |slow, mutant| {
        let mut driver = with_two_peers(slow, mutant);
        let now_ns = let_peer_lag(&mut driver);
        let mut order = [PEER, THIRD];
        demote_lagging(&mut order, now_ns, &driver.peers, &driver.deliveries);
        order[0]
    };
    assert_eq!(preferred(None, None), THIRD);
    assert_eq!(preferred(Some(THIRD), None), PEER);
    assert_eq!(preferred(Some(THIRD), Some(SlowMutant::PrefersSlowToLagging)), THIRD);
}

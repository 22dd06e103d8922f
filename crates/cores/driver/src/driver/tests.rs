//! Tests of the driver through its inputs and effects. The simulator covers its behaviour in a group.

use dace::{Beat, Membership, Output, Record, Remains, ReplicaOutput, SlowMutant};
use types::ClusterId;
use types::command::Genesis;
use types::journal::{RecordHeader, RecordKind};

use super::*;
use crate::frame::Piece;
use crate::measure::Condition;

const NOW: Now = Now { mono_ns: 1, wall_ns: 1 };
const PEER: ReplicaId = ReplicaId(2);

/// The first of two members, with a link to the second, before its rollback check.
fn linked() -> Driver<(), ()> {
    let replica = ReplicaId(1);
    let membership =
        Membership { epoch: Epoch(1), members: vec![replica, PEER], f: 0, logic: 1, entry: None, arbiters: Vec::new() };
    let stored = Stored { cut: Timestamp::ZERO, membership: membership.clone() };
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
        let header = RecordHeader {
            kind: RecordKind::Ack,
            flags: 0,
            epoch,
            position: 1,
            id: CommandId { replica: PEER, ..CommandId::default() },
            timestamp: driver.context.consensus.core(epoch).expect("the epoch is served").reading_at(NOW),
            ballot: 0,
            aux: 0,
            body_len: 0,
            body_hash: [0; 32],
        };
        driver.context.now.mono_ns += AGE_NS;
        let output = Output::Append(Record { header, salt: [0; 32], body: bytes::Bytes::new() });
        driver.handle_output(ReplicaOutput::Core { epoch, output });
        driver.proposal_age.take()
    };
    assert_eq!(counted_ns(Condition::Healthy, None), AGE_NS);
    assert_eq!(counted_ns(Condition::Slow, None), 0);
    assert_eq!(counted_ns(Condition::Slow, Some(SlowMutant::PromisesWaitForSlow)), AGE_NS);
}

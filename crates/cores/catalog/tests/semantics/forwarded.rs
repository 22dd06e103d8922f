//! Only the first copy of a forwarded command takes effect.

use types::command::ForwardId;
use types::fact::FactOutcome;
use types::limits::{RETRY_WINDOW_ITEMS, RETRY_WINDOW_NS};
use types::{Op, Outcome, Refusal};

use crate::common::ops::*;
use crate::common::{BUCKET, World, token};

const SUPERSEDED: Outcome = Outcome::Refused(Refusal::Superseded);

fn id(world: &World, nonce: u8) -> ForwardId {
    ForwardId { sent: world.now, nonce: [nonce; 16] }
}

fn run_copy(world: &mut World, id: ForwardId, op: Op) -> Outcome {
    world.forwarded = Some(id);
    let outcome = world.run(op);
    world.forwarded = None;
    outcome
}

#[test]
fn a_late_copy_does_not_undo_later_writes_however_many() {
    let mut world = World::new();
    let id = id(&world, 1);
    let Outcome::Written(first) = run_copy(&mut world, id, put("key", "one")) else { panic!("not written") };
    for number in 0..2 * RETRY_WINDOW_ITEMS {
        world.call(put("key", "two"), token(&format!("call-{number}"), 1));
    }
    assert_eq!(run_copy(&mut world, id, put("key", "one")), SUPERSEDED);
    let last = world.last.as_ref().unwrap();
    assert_eq!((last.facts[0].outcome, last.original()), (FactOutcome::Replayed, Some(first.order)));
    assert_eq!(last.writes, []);
    assert_eq!(world.read("key").as_deref(), Some("two"));

    let other = ForwardId { nonce: [2; 16], ..id };
    assert!(matches!(run_copy(&mut world, other, put("key", "one")), Outcome::Written(_)));
}

#[test]
fn a_late_copy_does_not_succeed_after_a_refusal() {
    let mut world = World::new();
    world.written(put("key", "one"));
    let (id, create) = (id(&world, 1), put_if("key", "two", if_absent()));
    assert_eq!(run_copy(&mut world, id, create.clone()), Outcome::Refused(Refusal::PreconditionFailed));
    world.delete("key", None);
    assert_eq!(run_copy(&mut world, id, create), SUPERSEDED);
    assert_eq!(world.read("key"), None);
}

#[test]
fn a_late_copy_does_not_bring_an_erased_object_back() {
    let mut world = World::new();
    let id = id(&world, 1);
    assert!(matches!(run_copy(&mut world, id, put("key", "one")), Outcome::Written(_)));
    assert_eq!(world.run(erase(BUCKET, "key", None)), Outcome::Done);
    assert_eq!(run_copy(&mut world, id, put("key", "one")), SUPERSEDED);
    assert_eq!(world.read("key"), None);
}

#[test]
fn no_delay_and_no_clock_error_lets_two_copies_take_effect() {
    let step_ns = RETRY_WINDOW_NS / 10;
    for (ahead, delay) in (0..12).flat_map(|ahead| (0..24).map(move |delay| (ahead, delay))) {
        let mut world = World::new();
        let id = ForwardId { sent: world.now.plus_ns(ahead * step_ns), nonce: [1; 16] };
        let first = run_copy(&mut world, id, put("key", "one"));
        world.now = world.now.plus_ns(delay * step_ns);
        let second = run_copy(&mut world, id, put("key", "one"));
        assert_eq!(first == SUPERSEDED, ahead > 5, "{ahead} steps ahead");
        assert!(first == SUPERSEDED || second == SUPERSEDED, "{ahead} steps ahead, {delay} apart");
    }
}

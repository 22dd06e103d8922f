//! A delayed write does not replace a newer one. Each command of a [`World`] is ordered one second after the one before.

use types::attributes::ObjectChange;
use types::command::{Batch, ForwardId, VersionSelector};
use types::history::Change;
use types::state::Table;
use types::transaction::{Operation, Transact};
use types::{Op, Outcome, Refusal};

use super::snapshots::{create, named};
use crate::common::ops::*;
use crate::common::{BUCKET, World, command_id, token};

const MS: u64 = 1_000_000;
const OVERTAKEN: Outcome = Outcome::Refused(Refusal::Overtaken);

/// Executes a command that was accepted `delay_ms` before its timestamp.
fn run(world: &mut World, delay_ms: u64, op: Op) -> Outcome {
    world.accepted = Some(world.now.plus_ns(1000 * MS).minus_ns(delay_ms * MS));
    world.run(op)
}

#[track_caller]
fn succeeds(world: &mut World, delay_ms: u64, op: Op) {
    let (described, outcome) = (format!("{op:?}"), run(world, delay_ms, op));
    assert!(!matches!(outcome, Outcome::Refused(_) | Outcome::Aborted(_)), "{described} gave {outcome:?}");
}

/// A world with an old object, and every kind of write to its key.
fn with_writes(mut world: World) -> (World, Vec<Op>) {
    world.written(put("source", "copied"));
    world.written(put("key", "snapshot"));
    world.run(create("before"));
    world.written(put("key", "old"));
    let upload = world.upload("key");
    let part = small_part("key", upload, 1, "part");
    world.run(Op::UploadPart(part.clone()));
    world.now = world.now.plus_ns(60_000 * MS);
    let transact = |operation| {
        let operations = vec![Operation::Put(put_object(BUCKET, "other", "body")), operation];
        Op::Transact(Transact { compares: Vec::new(), operations })
    };
    let writes = vec![
        put("key", "new"),
        Op::CopyObject(copy_object("source", "key")),
        Op::CompleteUpload(complete("key", upload, vec![listed(&part)])),
        change("key", None, ObjectChange::Tags(tags(&[("a", "b")]))),
        delete(BUCKET, "key", None),
        delete(BUCKET, "key", Some(VersionSelector::Null)),
        delete_all(BUCKET, vec![item("other", None), item("key", None)]),
        transact(Operation::Put(put_object(BUCKET, "key", "new"))),
        transact(Operation::Delete { bucket: BUCKET.to_owned(), item: item("key", None) }),
        Change::Restore { at: named("before"), keys: vec!["key".to_owned()] }.of(BUCKET),
        erase(BUCKET, "key", None),
    ];
    (world, writes)
}

#[test]
fn every_kind_of_write_is_refused_after_every_kind_of_change_and_only_then() {
    for new in [World::new, World::versioned] {
        let writes = with_writes(new()).1;
        for late in &writes {
            let mut world = with_writes(new()).0;
            succeeds(&mut world, 0, put("unrelated", "body"));
            succeeds(&mut world, 3000, late.clone());
            for newer in &writes {
                let mut world = with_writes(new()).0;
                succeeds(&mut world, 0, newer.clone());
                let before = world.state.clone();
                assert_eq!(run(&mut world, 3000, late.clone()), OVERTAKEN, "{late:?} after {newer:?}");
                assert_eq!(world.state, before);
            }
        }
    }
}

#[test]
fn a_write_may_be_one_second_slower_than_a_newer_one() {
    // The newer write is ordered one second before the other.
    let cases = [(0, 1000, false), (0, 1001, true), (600, 1600, false), (600, 1601, true), (2500, 3000, false)];
    for (newer_ms, delay_ms, is_refused) in cases {
        let mut world = World::new();
        succeeds(&mut world, newer_ms, put("key", "newer"));
        assert_eq!(run(&mut world, delay_ms, put("key", "late")) == OVERTAKEN, is_refused, "{newer_ms}, {delay_ms}");
    }
}

#[test]
fn a_change_from_before_the_acceptance_or_one_that_failed_refuses_nothing() {
    let mut world = World::new();
    succeeds(&mut world, 0, put("key", "earlier"));
    assert_eq!(run(&mut world, 0, put_if("key", "no", if_absent())), Outcome::Refused(Refusal::PreconditionFailed));
    run(
        &mut world,
        0,
        delete_all(BUCKET, vec![types::command::DeleteItem { condition: if_match("no"), ..item("key", None) }]),
    );
    succeeds(&mut world, 3000, put("key", "slow"));
}

#[test]
fn an_older_write_does_not_hide_a_newer_one() {
    let mut world = World::new();
    succeeds(&mut world, 0, put("key", "newest"));
    world.now = world.now.minus_ns(900 * MS);
    succeeds(&mut world, 900, put("key", "concurrent"));
    world.now = world.now.minus_ns(900 * MS);
    assert_eq!(run(&mut world, 1700, put("key", "late")), OVERTAKEN);
}

#[test]
fn deleting_a_version_by_its_id_is_never_refused_but_is_a_change() {
    let mut world = World::versioned();
    let version = Some(VersionSelector::Id(world.written(put("key", "old")).order));
    succeeds(&mut world, 0, put("key", "new"));
    succeeds(&mut world, 3000, delete(BUCKET, "key", version));
    let version = Some(VersionSelector::Id(world.written(put("other", "retried")).order));
    succeeds(&mut world, 0, delete(BUCKET, "other", version));
    assert_eq!(run(&mut world, 1500, put("other", "late")), OVERTAKEN);
}

#[test]
fn a_late_part_does_not_replace_a_newer_one_of_its_number() {
    let mut world = World::new();
    let upload = world.upload("key");
    let part = |number| Op::UploadPart(small_part("key", upload, number, "part"));
    succeeds(&mut world, 0, part(1));
    assert_eq!(run(&mut world, 3000, part(1)), OVERTAKEN);
    succeeds(&mut world, 3000, part(2));
}

#[test]
fn a_retry_gets_its_first_outcome_and_a_refusal_is_not_kept() {
    let mut world = World::new();
    let accepted = Some(world.now);
    let first = world.call(put("key", "first"), token("first", 1));
    world.written(put("key", "newer"));
    world.accepted = accepted;
    assert_eq!(world.call(put("key", "first"), token("first", 1)), first);
    assert_eq!(world.call(put("key", "late"), token("late", 1)), OVERTAKEN);
    world.accepted = Some(world.now);
    assert!(matches!(world.call(put("key", "late"), token("late", 1)), Outcome::Written(_)));
}

#[test]
fn the_refusal_of_a_forwarded_command_binds_its_second_copy() {
    let mut world = World::new();
    world.written(put("key", "newer"));
    world.forwarded = Some(ForwardId { sent: world.now, nonce: [1; 16] });
    assert_eq!(run(&mut world, 3000, put("key", "late")), OVERTAKEN);
    assert_eq!(world.run(put("key", "late")), Outcome::Refused(Refusal::Superseded));
}

#[test]
fn each_command_of_a_batch_has_its_own_time() {
    let mut world = World::new();
    let mut command = |delay_ms: u64, op| {
        world.accepted = Some(world.now.minus_ns(delay_ms * MS));
        world.command(op, None)
    };
    let late = command(1200, put("key", "late"));
    let batch = vec![
        command(900, put("key", "slow")),
        command(0, put("key", "newer")),
        late,
        command(3000, put("other", "slow")),
    ];
    let done = catalog::execute(&world.state, world.now, command_id(100), &Batch::command(batch)).unwrap();
    let Outcome::Batch(outcomes) = done.outcome else { panic!("no batch") };
    assert_eq!(outcomes.iter().map(|outcome| *outcome == OVERTAKEN).collect::<Vec<_>>(), [false, false, true, false]);
}

#[test]
fn a_rollback_is_a_change_and_settling_is_none() {
    let settle = || Change::Settle { source: BUCKET.to_owned(), keys: vec!["key".to_owned()] }.of(BUCKET);
    let mut world = with_writes(World::versioned()).0;
    succeeds(&mut world, 0, Change::Rollback(named("before")).of(BUCKET));
    assert_eq!(run(&mut world, 1500, put("key", "late")), OVERTAKEN);
    let restored = catalog::query::object(&world.state, BUCKET, "key", None).unwrap().unwrap().selector();
    assert_eq!(run(&mut world, 2500, delete(BUCKET, "key", Some(restored))), OVERTAKEN);
    world.now = world.now.plus_ns(3000 * MS);
    succeeds(&mut world, 0, settle());
    succeeds(&mut world, 3000, put("key", "slow"));
}

#[test]
fn nothing_names_an_erased_key_that_a_late_write_would_have_brought_back() {
    let mut world = World::new();
    succeeds(&mut world, 0, delete(BUCKET, "secret", None));
    succeeds(&mut world, 0, erase(BUCKET, "secret", None));
    assert_eq!(run(&mut world, 1500, put("secret", "late")), OVERTAKEN);
    assert_eq!(world.last.as_ref().unwrap().facts[0].key, "");
    assert!(world.state.rows[&Table::Retry].keys().all(|key| key.len() == 3));
}

#[test]
fn a_prompt_put_leaves_no_marker_and_the_others_expire() {
    let mut world = World::new();
    succeeds(&mut world, 500, put("key", "prompt"));
    assert_eq!(world.state.count(Table::Retry), 0);
    succeeds(&mut world, 0, delete(BUCKET, "key", None));
    let marker = world.state.rows[&Table::Retry].values().next().unwrap().clone();
    let expiry = catalog::retry_expiry(&marker).unwrap();
    assert_eq!(expiry, world.now.plus_ns(types::limits::RETRY_WINDOW_NS));
    assert!(!catalog::retry_is_expired(&marker, expiry.minus_ns(1)) && catalog::retry_is_expired(&marker, expiry));
    // Another replica may have removed it.
    world.now = expiry;
    succeeds(&mut world, 3_600_000, put("key", "slow"));
}

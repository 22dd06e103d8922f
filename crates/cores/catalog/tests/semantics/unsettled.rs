//! Deletes from keys that a fork or a rollback has not settled: what they write, and what they still respect.

use catalog::{history, query};
use types::attributes::{CannedAcl, ObjectChange};
use types::command::{AccessVersion, Batch, DeleteItem, SeenTags, VersionSelector};
use types::fact::FactKind;
use types::history::Change;
use types::limits::INLINE_BODY_LEN_MAX;
use types::state::Table;
use types::transaction::{Operation, Transact};
use types::{Command, Op, Outcome, Refusal, Slot, SlotSet};

use super::recovery::finish;
use super::snapshots::{create, named, taken};
use crate::common::ops::*;
use crate::common::{BUCKET, World};

const FORK: &str = "fork";
/// The rows of a deletion are smaller than this.
const ROWS_LEN_MAX: usize = 1024;

/// Executes a request as the node does. Returns its outcome, and the bytes that all its commands wrote.
fn request(world: &mut World, mut op: Op) -> (Outcome, usize) {
    let mut len = 0;
    let mut run = |world: &mut World, op: Op| {
        let outcome = world.run(op);
        let writes = &world.last.as_ref().unwrap().writes;
        len +=
            writes.iter().map(|write| write.key.len() + write.value.as_deref().map_or(0, <[u8]>::len)).sum::<usize>();
        outcome
    };
    let mut outcome = run(world, op.clone());
    if outcome == Outcome::Refused(Refusal::Unsettled) {
        history::name_sources(&world.state, &mut op, world.logic).unwrap();
        for settle in history::settles_for(&world.state, &op, world.logic).unwrap() {
            run(world, settle);
        }
        outcome = run(world, op);
    }
    (outcome, len)
}

fn refusal(world: &mut World, op: Op) -> Option<Refusal> {
    match request(world, op).0 {
        Outcome::Deleted(mut results) => results.remove(0).refused,
        Outcome::Refused(refusal) => Some(refusal),
        other => panic!("not a deletion: {other:?}"),
    }
}

fn old_body() -> String {
    "x".repeat(INLINE_BODY_LEN_MAX)
}

/// Writes `key` before and after a snapshot, forks the snapshot and rolls back to it. Returns the IDs of both versions.
fn with_bases(world: &mut World) -> [Option<VersionSelector>; 2] {
    let old = world.written(put("key", &old_body())).order;
    taken(world, create("v1"));
    let new = world.written(put("key", "new")).order;
    taken(world, Change::Fork { source: BUCKET.to_owned(), at: named("v1") }.of(FORK));
    taken(world, Change::Rollback(named("v1")).of(BUCKET));
    [old, new].map(|order| Some(VersionSelector::Id(order)))
}

#[test]
fn a_delete_writes_no_body_from_cluster_version_9_on() {
    let transact = |bucket: &str, item| {
        let operations = vec![Operation::Delete { bucket: bucket.to_owned(), item }];
        Op::Transact(Transact { compares: Vec::new(), operations })
    };
    let conditional = DeleteItem { condition: if_match(&etag_of(&old_body())), ..item("key", None) };
    for (bucket, logic) in [(FORK, 8), (BUCKET, 8), (FORK, 9), (BUCKET, 9)] {
        for op in [
            delete(bucket, "key", None),
            delete(bucket, "key", Some(VersionSelector::Null)),
            delete_all(bucket, vec![conditional.clone(), item("absent", None)]),
            transact(bucket, item("key", None)),
        ] {
            let mut world = World { logic, ..World::new() };
            with_bases(&mut world);
            let (_, len) = request(&mut world, op.clone());
            assert!(if logic < 9 { len > INLINE_BODY_LEN_MAX } else { len < ROWS_LEN_MAX }, "{len} bytes for {op:?}");
            assert_eq!(query::object(&world.state, bucket, "key", None).unwrap(), None);
            let fact = &world.last.as_ref().unwrap().facts[0];
            assert!(fact.kind == FactKind::Delete && fact.detail.version.is_some(), "no event follows from {fact:?}");
            assert!(fact.detail.effect.unwrap().had_object);
        }
    }
}

#[test]
fn a_versioned_bucket_is_emptied_during_a_rollback_without_a_copy() {
    for (order, between) in [([0, 1], "new".to_owned()), ([1, 0], old_body())] {
        let mut world = World::versioned();
        let ids = with_bases(&mut world);
        for (index, left) in order.into_iter().zip([Some(between), None]) {
            assert!(request(&mut world, delete(BUCKET, "key", ids[index])).1 < ROWS_LEN_MAX);
            assert_eq!((world.read_version("key", ids[index]), world.read("key")), (None, left));
        }
        finish(&mut world);
        assert_eq!(query::object(&world.state, BUCKET, "key", None).unwrap(), None);
    }
}

#[test]
fn deleting_the_noncurrent_versions_keeps_the_restored_one() {
    let mut world = World::new();
    world.written(put("key", "old"));
    assert_eq!(world.run(enable(BUCKET)), Outcome::Done);
    taken(&mut world, create("v1"));
    let new = world.written(put("key", "new")).order;
    taken(&mut world, Change::Rollback(named("v1")).of(BUCKET));
    for version in [VersionSelector::Id(new), VersionSelector::Null] {
        assert_eq!(refusal(&mut world, delete(BUCKET, "key", Some(version))), None);
    }
    finish(&mut world);
    assert_eq!(world.read("key").as_deref(), Some("old"));
}

#[test]
fn deleting_noncurrent_versions_brings_no_deleted_object_back() {
    let mut world = World::versioned();
    taken(&mut world, create("v1"));
    world.written(put("key", "new"));
    let (Outcome::Deleted(results), _) = request(&mut world, delete(BUCKET, "key", None)) else { panic!("refused") };
    let newest = world.written(put("key", "newest")).order;
    taken(&mut world, Change::Rollback(named("v1")).of(BUCKET));
    for version in [newest, results[0].marker.unwrap()] {
        assert_eq!(refusal(&mut world, delete(BUCKET, "key", Some(VersionSelector::Id(version)))), None);
        assert_eq!(world.read("key"), None);
    }
}

#[test]
fn a_delete_marker_keeps_the_restored_version_below_it() {
    let mut world = World::versioned();
    with_bases(&mut world);
    let (Outcome::Deleted(results), _) = request(&mut world, delete(BUCKET, "key", None)) else { panic!("refused") };
    world.delete("key", results[0].marker.map(VersionSelector::Id));
    assert_eq!(world.read("key"), Some(old_body()));
}

#[test]
fn removing_the_stored_version_does_not_publish_the_restored_one() {
    let mut world = World::versioned();
    for op in [put("key", "old"), change("key", None, ObjectChange::Acl(CannedAcl::PublicRead)), create("v1")] {
        world.run(op);
    }
    let private = world.written(put("key", "new")).order;
    taken(&mut world, Change::Rollback(named("v1")).of(BUCKET));
    assert_eq!(refusal(&mut world, delete(BUCKET, "key", Some(VersionSelector::Id(private)))), None);
    assert_eq!(query::object(&world.state, BUCKET, "key", None).unwrap().unwrap().attributes.acl, CannedAcl::Private);
}

#[test]
fn the_default_retention_protects_a_version_that_is_not_written_yet() {
    let mut world = World::versioned();
    let [old, _] = with_bases(&mut world);
    assert_eq!(world.run(default_retention(Some(30))), Outcome::Done);
    assert_eq!(refusal(&mut world, delete(BUCKET, "key", old)), Some(Refusal::Locked));
    assert_eq!(world.read("key"), Some(old_body()));
}

#[test]
fn conditions_and_seen_tags_apply_to_the_object_that_the_key_shows() {
    for bucket in [FORK, BUCKET] {
        let mut world = World::new();
        with_bases(&mut world);
        let stale = DeleteItem { condition: if_match(&etag_of("new")), ..item("key", None) };
        assert_eq!(refusal(&mut world, delete_all(bucket, vec![stale])), Some(Refusal::PreconditionFailed));
        let access = query::bucket(&world.state, bucket).unwrap().unwrap().access();
        for (seen, expected) in [(tags(&[("scan", "clean")]), Some(Refusal::AccessChanged)), (Vec::new(), None)] {
            let tags = vec![SeenTags::new("key", None, &seen)];
            world.judged = vec![AccessVersion { bucket: bucket.to_owned(), access, tags }];
            assert_eq!(refusal(&mut world, delete(bucket, "key", None)), expected);
        }
    }
}

#[test]
fn a_delete_reads_the_source_of_a_fork_only_if_it_touches_the_slot_there() {
    let mut world = World::new();
    with_bases(&mut world);
    let from =
        |source: &str| delete_all(FORK, vec![DeleteItem { source: Some(source.to_owned()), ..item("key", None) }]);
    assert_eq!(world.refused(delete(FORK, "key", None)), Refusal::Unsettled);
    assert_eq!(world.refused(from("other")), Refusal::Unsettled);
    let command = world.command(from(BUCKET), None);
    assert_eq!(minicbor::decode::<Command>(&command.to_bytes().unwrap()).unwrap(), command);
    assert_eq!(catalog::logic_needed(&command.op), 9);
    let slots = SlotSet::of(vec![Slot::of(FORK, "key"), Slot::of(BUCKET, "key")]);
    assert_eq!([command.slots(), Batch::command(vec![command]).slots()], [slots.clone(), slots]);
}

#[test]
fn the_removals_of_a_rollback_need_no_space_once_nothing_keeps_their_objects() {
    let mut world = World::new();
    taken(&mut world, create("v1"));
    world.written(put("key", "added"));
    let undo = taken(&mut world, Change::Rollback(named("v1")).of(BUCKET));
    let len = |world: &World| history::settle_lens(&world.state, BUCKET, &["key".to_owned()], u64::MAX).unwrap()[0];
    assert!(len(&world) > 0);
    assert_eq!(world.run(Change::Delete { name: undo.name }.of(BUCKET)), Outcome::Done);
    assert_eq!(len(&world), 0);
    finish(&mut world);
    assert_eq!(world.state.count(Table::Bodies), 0);
}

//! Imports into buckets with history, and rollbacks, restores and forks of imported versions.

use catalog::rows::ObjectRow;
use catalog::{history, query};
use types::attributes::{Attributes, ObjectChange};
use types::command::PutObject;
use types::history::Change;
use types::import::{ImportChange, Imported, Origin};
use types::{Op, OrderKey, Outcome, Refusal};

use super::recovery::finish;
use super::snapshots::{create, named, taken};
use crate::common::ops::*;
use crate::common::{BUCKET, World};

const DATE_MS: u64 = 1_000_000_000_000;
/// An ETag that the bytes do not give.
const ETAG: &str = "theirs-7";

fn origin(version: Option<&str>, follows: Option<OrderKey>) -> Imported {
    let origin = Origin { version: version.map(str::to_owned), modified_ms: DATE_MS };
    Imported { origin, follows, ..Imported::default() }
}

fn import(bucket: &str, imported: Imported) -> Op {
    let attributes = Attributes { imported: Some(Box::new(imported)), ..Attributes::default() };
    Op::PutObject(PutObject { attributes, ..put_object(bucket, "key", "theirs") })
}

fn with_etag(version: Option<&str>) -> Op {
    import(BUCKET, Imported { etag: Some(ETAG.to_owned()), ..origin(version, None) })
}

fn step(step: ImportChange) -> Op {
    change("key", None, ObjectChange::Import(Box::new(step)))
}

fn current(world: &World, bucket: &str) -> ObjectRow {
    query::object(&world.state, bucket, "key", None).unwrap().unwrap()
}

#[test]
fn a_snapshot_shows_no_later_step_of_an_import() {
    let steps: [fn(OrderKey) -> Op; 4] = [
        |first| import(BUCKET, origin(Some("v2"), Some(first))),
        |first| step(ImportChange::Marker(origin(Some("v2"), Some(first)))),
        |version| step(ImportChange::Update { version, tags: tags(&[("a", "b")]), retention: None, legal_hold: None }),
        |first| step(ImportChange::Remove(first)),
    ];
    for later in steps {
        let mut world = World::versioned();
        let empty = taken(&mut world, create("empty")).position;
        let first = world.written(with_etag(Some("v1"))).order;
        let (position, row) = (taken(&mut world, create("v1")).position, current(&world, BUCKET));
        assert!(!matches!(world.run(later(first)), Outcome::Refused(_)));
        // The time of the import counts, not the date that it keeps.
        assert_eq!(history::object_at(&world.state, BUCKET, "key", empty).unwrap(), None);
        assert_eq!(history::object_at(&world.state, BUCKET, "key", position).unwrap(), Some(row));
    }
}

#[test]
fn a_restored_version_keeps_its_etag_and_is_a_local_write() {
    for (first, etag) in
        [(with_etag(Some("v1")), ETAG.to_owned()), (import(BUCKET, origin(Some("v1"), None)), etag_of("theirs"))]
    {
        let mut world = World::empty();
        world.run(create_locked_bucket(BUCKET));
        world.run(default_retention(Some(1)));
        let first = world.written(first).order;
        taken(&mut world, create("v1"));
        world.run(step(ImportChange::Marker(origin(Some("v2"), Some(first)))));
        taken(&mut world, Change::Rollback(named("v1")).of(BUCKET));
        finish(&mut world);
        let row = current(&world, BUCKET);
        assert_eq!((row.etag(), row.source_version()), (etag, None));
        assert_eq!(row.modified_ms(), row.order.timestamp.unix_ms());
        assert!(row.attributes.retention.is_some());
        assert_eq!(world.refused(import(BUCKET, origin(Some("v3"), Some(row.order)))), Refusal::PreconditionFailed);
    }
}

#[test]
fn a_rollback_restores_the_etag_of_bytes_that_were_written_again() {
    let mut world = World::new();
    world.written(with_etag(None));
    taken(&mut world, create("v1"));
    world.written(put("key", "theirs"));
    taken(&mut world, Change::Rollback(named("v1")).of(BUCKET));
    finish(&mut world);
    assert_eq!(current(&world, BUCKET).etag(), ETAG);
}

#[test]
fn an_import_does_not_bring_back_what_a_rollback_removed() {
    let mut world = World::new();
    taken(&mut world, create("empty"));
    world.written(with_etag(None));
    taken(&mut world, Change::Rollback(named("empty")).of(BUCKET));
    finish(&mut world);
    assert_eq!(world.refused(with_etag(None)), Refusal::PreconditionFailed);
}

#[test]
fn an_import_does_not_replace_what_a_fork_inherits() {
    let mut world = World::new();
    world.written(with_etag(None));
    taken(&mut world, create("v1"));
    taken(&mut world, Change::Fork { source: BUCKET.to_owned(), at: named("v1") }.of("fork"));
    let op = import("fork", origin(None, None));
    assert_eq!(world.refused(op.clone()), Refusal::Unsettled);
    for settle in history::settles_for(&world.state, &op, world.logic).unwrap() {
        world.run(settle);
    }
    assert_eq!(world.refused(op), Refusal::PreconditionFailed);
    assert_eq!(current(&world, "fork").etag(), ETAG);
}

#[test]
fn no_command_can_claim_to_be_restored() {
    let op = import(BUCKET, Imported { restored: true, ..origin(None, None) });
    assert!(matches!(World::new().refused(op), Refusal::Invalid(_)));
}

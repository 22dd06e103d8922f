//! Imports: versions keep their origin, and nothing that a client did is replaced, hidden or undone.

use catalog::lifecycle::{Place, look};
use catalog::query;
use catalog::rows::ObjectRow;
use types::attributes::{Attributes, BucketChange, ObjectChange, Retention, RetentionMode};
use types::command::{CreateUpload, PutObject, VersionSelector};
use types::fact::{Fact, FactKind};
use types::import::{ImportChange, Imported, Origin};
use types::lifecycle::{Expiration, Lifecycle, LifecycleRule, NoncurrentExpiration};
use types::{Op, OrderKey, Outcome, Refusal};

use crate::common::ops::*;
use crate::common::{BUCKET, World};

/// In 2001, long before the world's clock.
const DATE_MS: u64 = 1_000_000_000_000;
const CONFLICT: Refusal = Refusal::PreconditionFailed;

fn origin(version: Option<&str>, follows: Option<OrderKey>) -> Imported {
    let origin = Origin { version: version.map(str::to_owned), modified_ms: DATE_MS };
    Imported { origin, follows, ..Imported::default() }
}

fn attributes(imported: Imported) -> Attributes {
    Attributes { imported: Some(Box::new(imported)), ..Attributes::default() }
}

fn put_with(attributes: Attributes) -> Op {
    Op::PutObject(PutObject { attributes, ..put_object(BUCKET, "key", "theirs") })
}

fn import(version: Option<&str>, follows: Option<OrderKey>) -> Op {
    put_with(attributes(origin(version, follows)))
}

fn step(step: ImportChange) -> Op {
    change("key", None, ObjectChange::Import(Box::new(step)))
}

fn update(version: OrderKey, retention: Option<Retention>) -> Op {
    step(ImportChange::Update { version, tags: tags(&[("from", "source")]), retention, legal_hold: None })
}

fn current(world: &World) -> ObjectRow {
    query::object(&world.state, BUCKET, "key", None).unwrap().unwrap()
}

fn told(world: &World) -> &Fact {
    &world.last.as_ref().unwrap().facts[0]
}

#[test]
fn a_version_keeps_its_date_and_the_ledger_has_the_true_time() {
    let mut world = World::versioned();
    assert_eq!(catalog::logic_needed(&import(None, None)), 6);
    let written = world.written(import(Some("v1"), None));
    assert_eq!((written.modified_ms, written.version), (DATE_MS, Some(written.order)));
    assert_eq!(current(&world).source_version(), Some("v1"));
    let fact = told(&world);
    assert_eq!((fact.kind, fact.order.timestamp), (FactKind::Put, world.now));
    assert_eq!(fact.detail.import, Some(origin(Some("v1"), None).origin));

    let copy = world.written(Op::CopyObject(copy_object("key", "copy")));
    assert_eq!((copy.modified_ms, &told(&world).detail.import), (world.now.unix_ms(), &None));
}

#[test]
fn null_versions_and_markers_do_not_depend_on_the_versioning_of_the_moment() {
    let mut world = World::versioned();
    let null = world.written(import(None, None));
    assert!(null.null_version);
    world.run(suspend(BUCKET));
    let named = world.written(import(Some("v1"), Some(null.order))).order;
    assert_eq!(world.read_version("key", Some(VersionSelector::Null)).as_deref(), Some("theirs"));
    assert_eq!(world.run(step(ImportChange::Marker(origin(None, Some(named))))), Outcome::Done);
    assert_eq!((told(&world).kind, told(&world).detail.marker), (FactKind::Delete, true));
    let marker = current(&world);
    assert_eq!((marker.marker, marker.null, marker.modified_ms()), (true, true, DATE_MS));
    world.written(import(Some("v2"), Some(marker.order)));

    let mut unversioned = World::new();
    assert!(matches!(unversioned.refused(import(Some("v1"), None)), Refusal::Invalid(_)));
    assert!(matches!(unversioned.refused(step(ImportChange::Marker(origin(None, None)))), Refusal::Invalid(_)));
}

#[test]
fn an_etag_is_verified_or_kept() {
    let mut world = World::new();
    let with = |etag: &str, verify_etag| {
        put_with(attributes(Imported { etag: Some(etag.to_owned()), verify_etag, ..origin(None, None) }))
    };
    assert_eq!(world.refused(with("other", true)), Refusal::BadDigest);
    assert!(matches!(world.refused(with("<b>", false)), Refusal::Invalid(_)));
    assert_eq!(world.written(with("other-7", false)).etag, "other-7");
    assert_eq!(told(&world).detail.etag.as_deref(), Some("other-7"));

    let mut world = World::new();
    world.written(with(&etag_of("theirs"), true));
    assert_eq!(current(&world).attributes, attributes(origin(None, None)));
}

#[test]
fn a_repeated_or_late_write_is_refused() {
    let mut world = World::versioned();
    let first = world.written(import(Some("v1"), None)).order;
    assert_eq!(world.refused(import(Some("v1"), None)), CONFLICT);
    let ours = world.written(put("key", "ours")).order;
    for follows in [first, ours] {
        assert_eq!(world.refused(import(Some("v2"), Some(follows))), CONFLICT);
        assert_eq!(world.refused(step(ImportChange::Marker(origin(Some("v2"), Some(follows))))), CONFLICT);
        assert_eq!(world.refused(step(ImportChange::Remove(follows))), CONFLICT);
    }
    assert_eq!(world.refused(update(ours, None)), CONFLICT);
}

#[test]
fn a_write_during_a_multipart_import_wins() {
    let mut world = World::new();
    let (bucket, key, attributes) = (BUCKET.to_owned(), "key".to_owned(), attributes(origin(None, None)));
    let upload = world.start(Op::CreateUpload(CreateUpload { bucket, key, attributes, ..CreateUpload::default() }));
    let part = small_part("key", upload, 1, "theirs");
    let completion = Op::CompleteUpload(complete("key", upload, vec![listed(&part)]));
    world.run(Op::UploadPart(part));
    world.written(put("key", "ours"));
    assert_eq!(world.refused(completion), CONFLICT);
}

#[test]
fn what_a_client_removed_does_not_come_back() {
    let removals = [
        vec![delete(BUCKET, "key", None)],
        vec![put("key", "ours"), delete(BUCKET, "key", None)],
        vec![erase(BUCKET, "key", None)],
    ];
    for removal in removals {
        let mut world = World::new();
        world.written(import(None, None));
        for op in removal {
            world.run(op);
        }
        assert_eq!(world.refused(import(None, None)), CONFLICT);
        assert_eq!(world.run(delete_bucket(BUCKET)), Outcome::Done);
        world.run(create_bucket(BUCKET));
        world.written(import(None, None));
    }
    let mut world = World::versioned();
    let first = world.written(import(Some("v1"), None)).order;
    let second = world.written(import(Some("v2"), Some(first))).order;
    world.delete("key", Some(VersionSelector::Id(first)));
    assert_eq!(world.refused(import(Some("v1"), Some(second))), CONFLICT);
}

#[test]
fn the_import_may_replace_and_remove_its_own_versions() {
    let mut world = World::new();
    let first = world.written(import(None, None)).order;
    let second = world.written(import(None, Some(first))).order;
    assert_eq!(world.refused(step(ImportChange::Remove(first))), CONFLICT);
    assert_eq!(world.run(step(ImportChange::Remove(second))), Outcome::Done);
    assert_eq!(world.read("key"), None);
    world.written(import(None, None));
}

#[test]
fn a_version_that_a_client_tagged_stays() {
    let mut world = World::new();
    let version = world.written(import(None, None)).order;
    assert_eq!(world.run(update(version, None)), Outcome::Done);
    assert_eq!(current(&world).attributes.tags, tags(&[("from", "source")]));
    world.run(change("key", None, ObjectChange::Tags(tags(&[("from", "client")]))));
    for op in [update(version, None), import(None, Some(version)), step(ImportChange::Remove(version))] {
        assert_eq!(world.refused(op), CONFLICT);
    }
}

#[test]
fn locks_are_those_of_the_source_and_still_bind() {
    let mut world = World::empty();
    world.run(create_locked_bucket(BUCKET));
    world.run(default_retention(Some(1)));
    let plain = world.written(import(Some("v1"), None)).order;
    assert_eq!(current(&world).attributes.retention, None);
    let ended = Some(Retention { mode: RetentionMode::Compliance, until_ms: DATE_MS });
    let version =
        world.written(put_with(Attributes { retention: ended, ..attributes(origin(Some("v2"), Some(plain))) })).order;
    assert_eq!(current(&world).attributes.retention, ended);
    let until_ms = world.now.unix_ms() + 1_000_000;
    for mode in [RetentionMode::Governance, RetentionMode::Compliance] {
        assert_eq!(world.run(update(version, Some(Retention { mode, until_ms }))), Outcome::Done);
        assert_eq!(world.refused(step(ImportChange::Remove(version))), Refusal::Locked);
    }
    assert_eq!(world.refused(update(version, None)), Refusal::Locked);
}

#[test]
fn lifecycle_rules_count_from_the_imported_dates() {
    let mut world = World::versioned();
    let first = world.written(import(Some("v1"), None)).order;
    world.written(import(Some("v2"), Some(first)));
    let rule = LifecycleRule {
        id: "old".to_owned(),
        enabled: true,
        expiration: Some(Expiration::Days(30)),
        noncurrent: Some(NoncurrentExpiration { days: 30, keep: None }),
        ..LifecycleRule::default()
    };
    let lifecycle = Lifecycle { rules: vec![rule] };
    world.run(configure(BucketChange::Lifecycle(Some(lifecycle.clone()))));
    let due = look(&world.state, BUCKET, &lifecycle, Place::default(), world.now).unwrap().items;
    let Outcome::Deleted(results) = world.run(delete_all(BUCKET, due)) else { panic!("no results") };
    assert_eq!(results.iter().map(|result| result.refused.clone()).collect::<Vec<_>>(), [None, None]);
}

#[test]
fn the_name_of_the_source_needs_cluster_version_7() {
    let unnamed = Imported { origin: Origin { version: None, modified_ms: 1 }, ..Imported::default() };
    let named = Imported { source: Some("s".to_owned()), ..unnamed.clone() };
    assert_eq!(minicbor::to_vec(&unnamed).unwrap(), [0x81, 0x82, 0xf6, 1]);
    let encoded = minicbor::to_vec(&named).unwrap();
    assert_eq!(encoded, [0x87, 0x82, 0xf6, 1, 0xf6, 0xf4, 0xf4, 0xf6, 0xf4, 0x61, b's']);
    assert_eq!(minicbor::decode::<Imported>(&encoded).unwrap(), named);
    assert_eq!([unnamed, named].map(|imported| catalog::logic_needed(&put_with(attributes(imported)))), [6, 7]);
}

fn revival(version: &str, follows: Option<OrderKey>) -> Imported {
    Imported { revives: true, ..origin(Some(version), follows) }
}

#[test]
fn a_revival_follows_a_delete_marker_of_a_client_but_never_its_object() {
    let mut world = World::versioned();
    let ours = world.written(put("key", "ours")).order;
    assert_eq!(world.refused(put_with(attributes(revival("v1", Some(ours))))), CONFLICT);
    assert_eq!(world.refused(step(ImportChange::Marker(revival("v1", Some(ours))))), CONFLICT);
    world.delete("key", None);
    let marker = current(&world).order;
    assert_eq!(world.refused(import(Some("v1"), Some(marker))), CONFLICT);
    assert_eq!(world.refused(put_with(attributes(revival("v1", None)))), CONFLICT);
    world.written(put_with(attributes(revival("v1", Some(marker)))));
    assert_eq!(current(&world).attributes, attributes(origin(Some("v1"), None)));
}

#[test]
fn a_revived_tombstone_still_stops_imports_and_shows_a_later_removal() {
    let is_revived = |world: &World| {
        let bucket = query::bucket(&world.state, BUCKET).unwrap().unwrap();
        let state = catalog::import::key_state(&world.state, (BUCKET, &bucket), "key", 10).unwrap();
        state.removed_until_ms.map(|_| state.is_revived)
    };
    let mut world = World::versioned();
    let first = world.written(import(Some("v1"), None)).order;
    world.delete("key", Some(VersionSelector::Id(first)));
    assert_eq!(is_revived(&world), Some(false));
    let again = world.written(put_with(attributes(revival("v1", None)))).order;
    assert_eq!(is_revived(&world), Some(true));
    assert_eq!(world.refused(import(Some("v2"), Some(again))), CONFLICT);
    world.delete("key", Some(VersionSelector::Id(again)));
    assert_eq!(is_revived(&world), Some(false));
}

#[test]
fn a_revival_needs_cluster_version_9() {
    let revival = Imported { origin: Origin { version: None, modified_ms: 1 }, revives: true, ..Imported::default() };
    assert_eq!(minicbor::to_vec(&revival).unwrap(), [0x88, 0x82, 0xf6, 1, 0xf6, 0xf4, 0xf4, 0xf6, 0xf4, 0xf6, 0xf5]);
    assert_eq!(catalog::logic_needed(&put_with(attributes(revival.clone()))), 9);
    assert_eq!(catalog::logic_needed(&step(ImportChange::Marker(revival))), 9);
}

#[test]
fn the_old_date_of_a_revival_does_not_expire_the_newer_versions_below_it() {
    let mut world = World::versioned();
    world.written(put("key", "ours"));
    world.delete("key", None);
    let marker = current(&world).order;
    world.written(put_with(attributes(revival("v1", Some(marker)))));
    let noncurrent = Some(NoncurrentExpiration { days: 30, keep: None });
    let rule = LifecycleRule { id: "old".to_owned(), enabled: true, noncurrent, ..LifecycleRule::default() };
    let lifecycle = Lifecycle { rules: vec![rule] };
    let due = |days: u64| {
        let now = world.now.plus_ns(days * 86_400_000_000_000);
        look(&world.state, BUCKET, &lifecycle, Place::default(), now).unwrap().items.len()
    };
    assert_eq!([due(0), due(29), due(32)], [0, 0, 2]);
}

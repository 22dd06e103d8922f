//! Object lock: whatever removes a version is refused while it is locked.

use catalog::query;
use types::attributes::{Attributes, BucketChange, LockRule, Retention, RetentionMode};
use types::command::{CopyObject, CreateUpload, DeleteItem, PutObject, VersionSelector};
use types::limits::RETAIN_UNTIL_MS_MAX;
use types::outcome::DeleteResult;
use types::{Op, OrderKey, Outcome, Refusal};

use crate::common::ops::*;
use crate::common::{World, token};

const DAY_MS: u64 = 86_400_000;
const NULL: Option<VersionSelector> = Some(VersionSelector::Null);
const LOCKED: Option<Refusal> = Some(Refusal::Locked);

fn id(order: OrderKey) -> Option<VersionSelector> {
    Some(VersionSelector::Id(order))
}

/// A world whose bucket has object lock.
fn world() -> World {
    let mut world = World::empty();
    world.run(create_locked_bucket("bucket"));
    world
}

fn until(world: &World, mode: RetentionMode, days: u64) -> Option<Retention> {
    Some(Retention { mode, until_ms: world.now.unix_ms() + days * DAY_MS })
}

fn pass_days(world: &mut World, days: u64) {
    world.now = world.now.plus_ns(days * DAY_MS * 1_000_000);
}

fn put_locked(world: &mut World, retention: Option<Retention>) -> OrderKey {
    let attributes = Attributes { retention, ..Attributes::default() };
    world.written(Op::PutObject(PutObject { attributes, ..put_object("bucket", "key", "locked") })).order
}

fn remove(world: &mut World, key: &str, version: Option<VersionSelector>, bypass: bool) -> DeleteResult {
    let items = vec![DeleteItem { bypass, ..item(key, version) }];
    let Outcome::Deleted(mut results) = world.run(delete_all("bucket", items)) else { panic!("not answered") };
    results.remove(0)
}

fn attributes(world: &World, version: Option<VersionSelector>) -> Attributes {
    query::object(&world.state, "bucket", "key", version).unwrap().unwrap().attributes
}

#[test]
fn compliance_is_undone_by_nobody_before_its_time() {
    let mut world = world();
    let retention = until(&world, RetentionMode::Compliance, 2);
    let version = put_locked(&mut world, retention);
    for bypass in [false, true] {
        assert_eq!(remove(&mut world, "key", id(version), bypass).refused, LOCKED);
        let weaker = [None, until(&world, RetentionMode::Compliance, 1), until(&world, RetentionMode::Governance, 9)];
        for weaker in weaker {
            assert_eq!(world.refused(retain("key", None, weaker, bypass)), Refusal::Locked);
        }
    }
    pass_days(&mut world, 1);
    assert_eq!(remove(&mut world, "key", id(version), true).refused, LOCKED);
    assert_eq!(world.refused(delete_bucket("bucket")), Refusal::BucketNotEmpty);
    pass_days(&mut world, 1);
    assert_eq!(remove(&mut world, "key", id(version), false).removed, Some(version), "the time is the commands'");
}

#[test]
fn governance_is_undone_by_those_who_say_so() {
    let mut world = world();
    let retention = until(&world, RetentionMode::Governance, 2);
    let version = put_locked(&mut world, retention);
    assert_eq!(remove(&mut world, "key", id(version), false).refused, LOCKED);
    let shorter = until(&world, RetentionMode::Governance, 1);
    assert_eq!(world.refused(retain("key", None, shorter, false)), Refusal::Locked);
    assert_eq!(world.run(retain("key", None, shorter, true)), Outcome::Changed(VersionSelector::Id(version)));
    assert_eq!(attributes(&world, None).retention, shorter);
    assert_eq!(remove(&mut world, "key", id(version), true).removed, Some(version));
}

#[test]
fn a_legal_hold_lasts_until_it_is_taken_back() {
    let mut world = world();
    let version = world.written(put("key", "x")).order;
    assert_eq!(attributes(&world, None).legal_hold, None);
    world.run(hold("key", None, true));
    pass_days(&mut world, 50_000);
    assert_eq!(remove(&mut world, "key", id(version), true).refused, LOCKED);
    world.run(hold("key", None, false));
    assert_eq!(attributes(&world, None).legal_hold, Some(false));
    assert_eq!(remove(&mut world, "key", id(version), false).removed, Some(version));
}

#[test]
fn a_locked_version_is_hidden_and_covered_but_stays() {
    let mut world = world();
    let retention = until(&world, RetentionMode::Compliance, 2);
    let locked = put_locked(&mut world, retention);
    let marker = world.delete("key", None);
    assert_eq!((marker.refused, marker.marker), (None, Some(marker.order)));
    let over = world.written(put("key", "over")).order;
    assert_eq!(remove(&mut world, "key", id(locked), true).refused, LOCKED, "below the current one, too");
    // What is not locked goes, and the locked version comes up again.
    assert_eq!(remove(&mut world, "key", id(over), false).removed, Some(over));
    assert_eq!(remove(&mut world, "key", id(marker.order), false).removed, Some(marker.order));
    assert_eq!(world.read("key").unwrap(), "locked");
}

#[test]
fn one_locked_item_of_a_multi_delete_is_refused_alone_and_changes_nothing() {
    let mut world = world();
    let retention = until(&world, RetentionMode::Governance, 2);
    let locked = put_locked(&mut world, retention);
    let free = world.written(put("key", "free")).order;
    let other = world.written(put("other", "x")).order;
    let items = vec![item("key", id(locked)), item("key", id(free)), item("other", id(other))];
    let Outcome::Deleted(results) = world.run(delete_all("bucket", items)) else { panic!() };
    let refused: Vec<_> = results.into_iter().map(|result| result.refused).collect();
    assert_eq!(refused, [LOCKED, None, None]);
    assert_eq!(world.read("key").unwrap(), "locked");
}

#[test]
fn object_lock_needs_versions_and_keeps_them() {
    let mut world = World::new();
    let on = configure(BucketChange::Lock(LockRule::default()));
    assert_eq!(world.refused(on.clone()), Refusal::VersioningLocked);
    let null = world.written(put("key", "null"));
    assert_eq!(world.refused(hold("key", None, true)), Refusal::NoObjectLock);
    let retention = until(&world, RetentionMode::Governance, 1);
    assert_eq!(world.refused(retain("key", None, retention, false)), Refusal::NoObjectLock);
    world.run(suspend("bucket"));
    assert_eq!(world.refused(on.clone()), Refusal::VersioningLocked);
    world.run(enable("bucket"));
    assert_eq!(world.run(on), Outcome::Done);
    assert_eq!(world.refused(suspend("bucket")), Refusal::VersioningLocked);
    // The version null is one like any other: locked, it is neither replaced nor removed.
    world.run(hold("key", NULL, true));
    world.written(put("key", "new"));
    world.delete("key", None);
    assert_eq!(remove(&mut world, "key", NULL, true).refused, LOCKED);
    assert_eq!(world.read_version("key", NULL).unwrap(), "null");
    assert!(null.version.is_none());
}

#[test]
fn a_copy_leaves_the_locks_behind_and_gets_those_of_its_bucket() {
    let mut world = world();
    let retention = until(&world, RetentionMode::Compliance, 9);
    let locked = put_locked(&mut world, retention);
    world.run(hold("key", None, true));
    world.run(default_retention(Some(3)));
    let copy = CopyObject { metadata: Some(Default::default()), ..copy_object("key", "key") };
    world.written(Op::CopyObject(copy.clone()));
    let default = until(&world, RetentionMode::Governance, 3);
    let copied = attributes(&world, None);
    assert_eq!((copied.retention, copied.legal_hold), (default, None));
    assert_eq!(attributes(&world, id(locked)).retention, retention, "the source keeps its own");
    let own = Attributes { retention, legal_hold: Some(true), ..Attributes::default() };
    world.written(Op::CopyObject(CopyObject { attributes: own.clone(), ..copy }));
    assert_eq!(attributes(&world, None), own);
}

#[test]
fn the_default_retention_is_that_at_the_time_of_the_write() {
    let mut world = world();
    let upload = world.upload("key");
    let part = small_part("key", upload, 1, "tail");
    world.run(Op::UploadPart(part.clone()));
    world.run(default_retention(Some(5)));
    let written = world.written(Op::CompleteUpload(complete("key", upload, vec![listed(&part)])));
    assert_eq!(attributes(&world, None).retention, until(&world, RetentionMode::Governance, 5));
    world.run(default_retention(None));
    assert!(attributes(&world, None).retention.is_some(), "what is there keeps what it has");
    assert_eq!(remove(&mut world, "key", id(written.order), false).refused, LOCKED);
    world.written(put("key", "free"));
    assert_eq!(attributes(&world, None).retention, None);
}

#[test]
fn a_date_in_the_past_is_refused_but_an_upload_may_outlast_its_own() {
    let mut world = world();
    let past = Some(Retention { mode: RetentionMode::Governance, until_ms: world.now.unix_ms() });
    let with = |retention| Attributes { retention, ..Attributes::default() };
    let put_with =
        |retention| Op::PutObject(PutObject { attributes: with(retention), ..put_object("bucket", "key", "x") });
    let create = |retention| {
        let (bucket, key) = ("bucket".to_owned(), "key".to_owned());
        Op::CreateUpload(CreateUpload { bucket, key, attributes: with(retention), ..CreateUpload::default() })
    };
    let never = Some(Retention { mode: RetentionMode::Governance, until_ms: RETAIN_UNTIL_MS_MAX + 1 });
    for wrong in [past, never] {
        assert!(matches!(world.refused(put_with(wrong)), Refusal::Invalid(_)));
        assert!(matches!(world.refused(create(wrong)), Refusal::Invalid(_)));
    }
    let soon = until(&world, RetentionMode::Governance, 1);
    let upload = world.start(create(soon));
    let part = small_part("key", upload, 1, "tail");
    world.run(Op::UploadPart(part.clone()));
    for wrong in [past, never] {
        world.written(put("other", "x"));
        assert!(matches!(world.refused(retain("other", None, wrong, true)), Refusal::Invalid(_)));
    }
    pass_days(&mut world, 2);
    let written = world.written(Op::CompleteUpload(complete("key", upload, vec![listed(&part)])));
    assert_eq!(attributes(&world, None).retention, soon);
    assert_eq!(remove(&mut world, "key", id(written.order), false).removed, Some(written.order));
}

#[test]
fn a_refusal_is_what_a_retry_gets_and_no_new_try() {
    let mut world = world();
    let version = world.written(put("key", "x")).order;
    world.run(hold("key", None, true));
    let delete = delete("bucket", "key", id(version));
    let refused = world.call(delete.clone(), token("call", 1));
    world.run(hold("key", None, false));
    assert_eq!(world.call(delete.clone(), token("call", 1)), refused, "the same call has one answer");
    let Outcome::Deleted(results) = world.call(delete, token("next", 1)) else { panic!() };
    assert_eq!(results[0].removed, Some(version));
}

#[test]
fn only_a_bucket_with_object_lock_takes_locks() {
    let mut world = World::versioned();
    let retention = until(&world, RetentionMode::Governance, 1);
    for own in [
        Attributes { retention, ..Attributes::default() },
        Attributes { legal_hold: Some(false), ..Attributes::default() },
    ] {
        let put = PutObject { attributes: own.clone(), ..put_object("bucket", "key", "x") };
        assert_eq!(world.refused(Op::PutObject(put)), Refusal::NoObjectLock);
        let (bucket, key) = ("bucket".to_owned(), "key".to_owned());
        let create = CreateUpload { bucket, key, attributes: own, ..CreateUpload::default() };
        assert_eq!(world.refused(Op::CreateUpload(create)), Refusal::NoObjectLock);
    }
}

//! What a rollback does to versions, ACLs and locks, and what reads and the ledger show of it.

use catalog::query::{self, ListVersions};
use catalog::rows::{ObjectRow, Restored};
use types::Op;
use types::attributes::{CannedAcl, ObjectChange};
use types::command::VersionSelector;
use types::history::Change;

use super::recovery::finish;
use super::snapshots::{create, named, taken};
use crate::common::ops::*;
use crate::common::{BUCKET, World};

fn roll_back(name: &str) -> Op {
    Change::Rollback(named(name)).of(BUCKET)
}

fn current(world: &World) -> ObjectRow {
    query::object(&world.state, BUCKET, "key", None).unwrap().unwrap()
}

#[test]
fn the_version_null_survives_unless_the_rollback_began_before_the_upgrade() {
    for (logic, null) in [(6, "second"), (7, "original")] {
        let mut world = World { logic, ..World::new() };
        for op in [put("key", "original"), enable(BUCKET), put("key", "second"), create("v1"), put("key", "third")] {
            world.run(op);
        }
        world.run(suspend(BUCKET));
        taken(&mut world, roll_back("v1"));
        let read = |world: &World| [None, Some(VersionSelector::Null)].map(|id| world.read_version("key", id).unwrap());
        assert_eq!(read(&world), ["second", null]);
        world.logic = 7;
        finish(&mut world);
        assert_eq!(read(&world), ["second", null]);
    }
}

#[test]
fn a_restored_version_says_what_it_replaced_from_cluster_version_9_on() {
    for (logic, change, expected) in [
        (8, put("key", "new"), None),
        (9, put("key", "new"), Some(Restored::OverObject)),
        (9, delete(BUCKET, "key", None), Some(Restored::OverNothing)),
    ] {
        let mut world = World { logic, ..World::new() };
        for op in [put("key", "old"), create("v1"), change] {
            world.run(op);
        }
        taken(&mut world, roll_back("v1"));
        finish(&mut world);
        assert_eq!(current(&world).restored, expected);
    }
}

#[test]
fn an_acl_is_widened_only_with_the_settings_or_by_an_undo() {
    use CannedAcl::{AuthenticatedRead, Private, PublicRead};
    let set = |acl| change("key", None, ObjectChange::Acl(acl));
    for (old, present, restores_settings, expected) in [
        (PublicRead, Private, false, Private),
        (PublicRead, AuthenticatedRead, false, AuthenticatedRead),
        (Private, PublicRead, false, Private),
        (PublicRead, Private, true, PublicRead),
    ] {
        let mut world = World::new();
        for op in [put("key", "old"), set(old), create("v1"), put("key", "new"), set(present)] {
            world.run(op);
        }
        let undo = taken(&mut world, Change::Recover { at: named("v1"), restores_settings }.of(BUCKET));
        assert_eq!(current(&world).attributes.acl, expected);
        finish(&mut world);
        assert_eq!(current(&world).attributes.acl, expected);
        taken(&mut world, roll_back(&undo.name));
        finish(&mut world);
        assert_eq!(current(&world).attributes.acl, present);
    }
}

#[test]
fn a_restore_from_an_undo_snapshot_leaves_an_object_private() {
    let (mut world, set) = (World::new(), |acl| change("key", None, ObjectChange::Acl(acl)));
    for op in [put("key", "old"), create("v1"), set(CannedAcl::PublicRead)] {
        world.run(op);
    }
    let undo = taken(&mut world, roll_back("v1"));
    finish(&mut world);
    world.written(put("key", "new"));
    world.run(Change::Restore { at: named(&undo.name), keys: vec!["key".to_owned()] }.of(BUCKET));
    assert_eq!((world.read("key").as_deref(), current(&world).attributes.acl), (Some("old"), CannedAcl::Private));
}

#[test]
fn a_key_that_does_not_differ_keeps_its_version_and_lock_throughout() {
    let mut world = World::versioned();
    for op in [default_retention(Some(30)), put("key", "same"), create("v1"), put("key", "same")] {
        world.run(op);
    }
    let before = current(&world);
    taken(&mut world, roll_back("v1"));
    assert_eq!(current(&world), before);
    finish(&mut world);
    assert_eq!(current(&world), before);
}

#[test]
fn a_listing_of_versions_skips_none_when_its_key_is_settled_between_two_pages() {
    let mut world = World::versioned();
    let good = world.written(put("key", "good")).order;
    taken(&mut world, create("v1"));
    let damaged = world.written(put("key", "damaged")).order;
    taken(&mut world, roll_back("v1"));
    let list = ListVersions { bucket: BUCKET, max: 1, ..ListVersions::default() };
    let first = query::list_versions(&world.state, &list).unwrap();
    assert_eq!((first.versions[0].row.order, first.versions[0].is_latest), (good, true));
    let list = ListVersions { key_after: Some("key"), version_after: first.next.unwrap().version, ..list };
    let second = |world: &World| query::list_versions(&world.state, &list).unwrap().versions[0].row.order;
    assert_eq!(second(&world), damaged);
    finish(&mut world);
    assert_eq!(second(&world), damaged);
}

#[test]
fn the_removals_of_a_rollback_have_its_principal_and_are_no_expirations() {
    let mut world = World::new();
    for op in [create("v1"), put("key", "new"), roll_back("v1")] {
        world.run(op);
    }
    world.principal.clear();
    world.run(Change::Settle { source: BUCKET.to_owned(), keys: vec!["key".to_owned()] }.of(BUCKET));
    let fact = &world.last.as_ref().unwrap().facts[0];
    assert_eq!((&*fact.key, &*fact.detail.principal, fact.detail.is_expiry()), ("key", "alice", false));
}

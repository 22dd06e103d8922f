//! What a rollback does to the settings of its bucket.

use catalog::rows::SettingsRow;
use catalog::{history, query};
use types::attributes::{BucketChange, CannedAcl, Document, DocumentKind, Ownership};
use types::command::{AccessVersion, DeleteItem, VersionSelector};
use types::history::{Change, HistoryRefusal, Point, Schedule};
use types::lifecycle::{Expiration, Expired, Lifecycle, LifecycleRule, NoncurrentExpiration};
use types::state::Table;
use types::{Op, Outcome, Refusal};

use super::snapshots::{create, named, taken};
use crate::common::ops::*;
use crate::common::{BUCKET, World, bytes};

const DAY_NS: u64 = 86_400_000_000_000;

fn recover(at: Point, restores_settings: bool) -> Op {
    Change::Recover { at, restores_settings }.of(BUCKET)
}

fn document(kind: DocumentKind, text: Option<&str>) -> Op {
    configure(BucketChange::Document(kind, text.map(|text| Document(bytes(text)))))
}

fn expire_all() -> Op {
    let rule = |id: &str| LifecycleRule { id: id.to_owned(), enabled: true, ..LifecycleRule::default() };
    let rules = vec![
        LifecycleRule { expiration: Some(Expiration::Date(0)), ..rule("current") },
        LifecycleRule { noncurrent: Some(NoncurrentExpiration { days: 1, keep: None }), ..rule("noncurrent") },
        LifecycleRule { abort_days: Some(1), ..rule("uploads") },
    ];
    configure(BucketChange::Lifecycle(Some(Lifecycle { rules })))
}

fn settings(world: &World) -> SettingsRow {
    history::current_settings(&world.state, BUCKET).unwrap()
}

fn enabled_rules(world: &World) -> Vec<String> {
    let rules = settings(world).lifecycle.unwrap().lifecycle.rules;
    rules.into_iter().filter(|rule| rule.enabled).map(|rule| rule.id).collect()
}

/// Ends a rollback as the node's job does.
pub(crate) fn finish(world: &mut World) {
    let base = query::bucket(&world.state, BUCKET).unwrap().unwrap().base().unwrap().clone();
    let keys = history::settle_candidates(&world.state, BUCKET, &base, None).unwrap().keys;
    if !keys.is_empty() {
        world.run(Change::Settle { source: BUCKET.to_owned(), keys }.of(BUCKET));
    }
    assert_eq!(world.run(Change::Finish { base: base.id }.of(BUCKET)), Outcome::Done);
}

#[test]
fn one_command_restores_objects_and_settings_and_another_undoes_that() {
    let mut world = World::versioned();
    world.run(document(DocumentKind::Policy, Some("ours")));
    world.run(document(DocumentKind::PublicAccessBlock, Some("block")));
    world.written(put("key", "good"));
    taken(&mut world, create("v1"));
    let original = settings(&world);
    for op in [
        put("key", "bad"),
        document(DocumentKind::Policy, Some("theirs")),
        document(DocumentKind::PublicAccessBlock, None),
        document(DocumentKind::Website, Some("site")),
        expire_all(),
        configure(BucketChange::Acl(CannedAcl::PublicReadWrite)),
        configure(BucketChange::Ownership(Ownership::Writer)),
        configure(BucketChange::Encrypted(true)),
        suspend(BUCKET),
    ] {
        world.run(op);
    }
    let mut damaged = settings(&world);
    let documents = ["policy", "public access block", "website configuration"];
    let others = ["lifecycle rules", "ACL", "object ownership", "default encryption", "versioning"];
    assert_eq!(original.differences(&damaged), [&documents[..], &others[..]].concat());
    let access = query::bucket(&world.state, BUCKET).unwrap().unwrap().access();

    let undo = taken(&mut world, recover(named("v1"), true));
    assert_eq!((settings(&world), world.read("key").as_deref()), (original, Some("good")));
    finish(&mut world);
    world.judged = vec![AccessVersion::new(BUCKET.to_owned(), access)];
    assert_eq!(world.refused(put("key", "allowed by their policy")), Refusal::AccessChanged);
    world.judged.clear();

    taken(&mut world, recover(named(&undo.name), true));
    assert_eq!(world.read("key").as_deref(), Some("bad"));
    damaged.lifecycle.as_mut().unwrap().order = settings(&world).lifecycle.unwrap().order;
    assert_eq!(settings(&world), damaged);
}

#[test]
fn a_newer_default_retention_does_not_lock_the_restored_objects() {
    let mut world = World::new();
    world.written(put("key", "good"));
    let position = taken(&mut world, create("v1")).position;
    for op in [enable(BUCKET), default_retention(Some(3650)), put("key", "bad"), expire_all()] {
        world.run(op);
    }
    assert_eq!(settings(&world).put_after(position), ["lifecycle rules"]);
    taken(&mut world, recover(named("v1"), true));
    finish(&mut world);
    assert_eq!(query::object(&world.state, BUCKET, "key", None).unwrap().unwrap().attributes.retention, None);
    assert_eq!(settings(&world).differences(&SettingsRow::default()), ["versioning", "Object Lock"]);
}

#[test]
fn newer_expiration_rules_are_disabled_only_if_the_rollback_succeeds() {
    let mut world = World::new();
    world.run(Change::SetWindow { keep_s: Some(3600), may_shorten: false }.of(BUCKET));
    let time = Point::Time(world.now);
    taken(&mut world, create("before"));
    world.run(expire_all());
    taken(&mut world, create("after"));
    assert!(matches!(world.refused(recover(time.clone(), true)), Refusal::Invalid(_)));
    assert_eq!(world.refused(recover(named("missing"), false)), HistoryRefusal::NoSuchSnapshot.into());
    taken(&mut world, recover(named("after"), false));
    assert_eq!(world.refused(recover(named("before"), false)), HistoryRefusal::RollingBack.into());
    assert_eq!(enabled_rules(&world), ["current", "noncurrent", "uploads"]);
    finish(&mut world);
    taken(&mut world, recover(time, false));
    assert_eq!(enabled_rules(&world), ["uploads"]);
}

#[test]
fn a_snapshot_keeps_a_version_that_expires_as_noncurrent() {
    let mut world = World::versioned();
    let old = world.written(put("key", "old")).order;
    taken(&mut world, create("v1"));
    let new = world.written(put("key", "new")).order;
    world.run(expire_all());
    world.now = world.now.plus_ns(3 * DAY_NS);
    let version = Some(VersionSelector::Id(old));
    let expired = DeleteItem { expired: Some(Expired { newer: vec![new] }), ..item("key", version) };
    world.run(delete_all(BUCKET, vec![expired]));
    assert!(world.last.as_ref().unwrap().facts[0].detail.is_expiry());
    assert_eq!(world.read_version("key", version), None);
    taken(&mut world, recover(named("v1"), false));
    finish(&mut world);
    assert_eq!(world.read("key").as_deref(), Some("old"));
}

#[test]
fn the_settings_of_a_snapshot_go_with_it() {
    let count = |world: &World| world.state.rows[&Table::Catalog].keys().filter(|place| place[0] == b'G').count();
    let mut world = World::versioned();
    taken(&mut world, create("v1"));
    world.run(Change::SetSchedule(Some(Schedule { every_s: 1, keep: 1 })).of(BUCKET));
    for _ in 0..3 {
        taken(&mut world, Change::Tick.of(BUCKET));
        assert_eq!(count(&world), 2);
    }
    world.run(Change::Delete { name: "v1".to_owned() }.of(BUCKET));
    assert_eq!(count(&world), 1);
}

#[test]
fn an_undo_enables_the_rules_that_its_rollback_disabled_unless_rules_were_put_since() {
    let mut world = World::new();
    let mut name = taken(&mut world, create("v1")).name;
    world.run(expire_all());
    // A rollback, its undo, and the undo of that.
    for enabled in [1, 3, 1] {
        name = taken(&mut world, recover(named(&name), false)).name;
        finish(&mut world);
        assert_eq!(enabled_rules(&world).len(), enabled);
    }
    world.run(configure(BucketChange::Lifecycle(settings(&world).lifecycle.map(|row| row.lifecycle))));
    taken(&mut world, recover(named(&name), false));
    assert_eq!(enabled_rules(&world), ["uploads"]);
}

#[test]
fn rules_that_an_undo_brought_back_are_newer_than_the_snapshots_before_it() {
    for restores_settings in [false, true] {
        let mut world = World::new();
        taken(&mut world, create("v1"));
        world.run(expire_all());
        let undo = taken(&mut world, recover(named("v1"), restores_settings));
        finish(&mut world);
        taken(&mut world, create("v2"));
        taken(&mut world, recover(named(&undo.name), restores_settings));
        finish(&mut world);
        assert_eq!(enabled_rules(&world).len(), 3);
        taken(&mut world, recover(named("v2"), false));
        assert_eq!(enabled_rules(&world), ["uploads"]);
    }
}

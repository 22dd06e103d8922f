//! Snapshots and forks, whose rows only the bucket's group has.

use catalog::history::{RemoteRollback, current_settings, remote_rollback, snapshot_settings};
use catalog::rows::SettingsRow;
use types::attributes::{BucketChange, CannedAcl, LockRule};
use types::command::Versioning;
use types::history::{Change, HistoryRefusal, Point, Revert};
use types::lifecycle::{Expiration, Lifecycle, LifecycleRule};

use super::*;
use crate::semantics::recovery::finish as finish_rollback;

pub(super) fn snapshot() -> Op {
    Change::Create { name: "one".into(), retain_until_ms: None }.of(BUCKET)
}

fn fork(snapshot: &str) -> Op {
    Change::Fork { source: BUCKET.into(), at: Point::Snapshot(snapshot.into()) }.of("fork")
}

fn with_snapshot() -> Cluster {
    let mut cluster = Cluster::with_bucket("eu");
    cluster.at(EU).written(ops::put("key", "body"));
    assert!(matches!(cluster.at(EU).run(snapshot()), Outcome::Snapshot(_)));
    cluster
}

#[test]
fn a_delivery_keeps_the_history_and_its_access_version() {
    let mut cluster = with_snapshot();
    assert_eq!(cluster.refused(ROOT, snapshot()), Refusal::WrongGroup);
    let before = cluster.bucket(EU, BUCKET).unwrap();
    cluster.done(ROOT, ops::configure(BucketChange::InlineLimit(Some(5))));
    cluster.sync(EU);
    assert_eq!(cluster.bucket(EU, BUCKET).unwrap(), BucketRow { inline_limit: Some(5), ..before.clone() });
    cluster.done(ROOT, ops::configure(BucketChange::Acl(CannedAcl::PublicRead)));
    cluster.sync(EU);
    let after = cluster.bucket(EU, BUCKET).unwrap();
    assert_eq!((after.access(), after.history), (cluster.bucket(ROOT, BUCKET).unwrap().access(), before.history));
    cluster.at(EU).delete("key", None);
    assert_eq!(cluster.finish(ops::delete_bucket(BUCKET)), Outcome::Refused(HistoryRefusal::HasHistory.into()));
}

#[test]
fn a_fork_lands_in_the_group_of_its_source() {
    let mut cluster = with_snapshot();
    cluster.done(ROOT, change_location(location("us", &[US], 1), true, true));
    assert_eq!(cluster.finish(fork("two")), Outcome::Refused(HistoryRefusal::NoSuchSnapshot.into()));
    assert_eq!((cluster.bucket(ROOT, "fork"), cluster.bucket(EU, "fork"), cluster.row(EU).buckets), (None, None, 1));

    let task = cluster.begin(fork("one"));
    cluster.done(ROOT, GroupOp::Cancel(task));
    assert_eq!(cluster.refused(ROOT, ops::delete_bucket("fork")), because(GroupRefusal::Busy));
    let deliver = cluster.fetch(EU).unwrap();
    cluster.done(EU, deliver);
    // The full copy delivers the task a second time.
    cluster.done(ROOT, GroupOp::Resync(EU));
    cluster.sync(EU);
    let status = groups::task(cluster.state(ROOT), task).unwrap();
    assert!(matches!(status, TaskStatus::Finished(Outcome::Snapshot(taken)) if taken.name == "one"));
    assert!(query::object(cluster.state(EU), "fork", "key", None).unwrap().is_some());
    let users =
        |cluster: &Cluster| catalog::history::snapshot(cluster.state(EU), BUCKET, "one").unwrap().unwrap().users;
    assert_eq!(users(&cluster), 1);

    assert_eq!(cluster.finish(ops::enable("fork")), Outcome::Refused(HistoryRefusal::IsFork.into()));
    assert_eq!(cluster.bucket(ROOT, "fork").unwrap().versioning, Versioning::Off);
    assert_eq!(cluster.finish(ops::delete_bucket("fork")), Outcome::Done);
    assert_eq!(users(&cluster), 0);
}

#[test]
fn the_fork_of_a_bucket_in_the_root_ignores_the_default_location() {
    let mut cluster = Cluster::with_bucket("us-east-1");
    cluster.done(ROOT, change_location(location("us", &[US], 1), true, true));
    cluster.at(ROOT).run(snapshot());
    assert!(matches!(cluster.at(ROOT).run(fork("one")), Outcome::Snapshot(_)));
    assert_eq!(cluster.bucket(ROOT, "fork").unwrap().hosting, None);
}

#[test]
fn a_lock_waits_for_a_change_of_versioning() {
    let mut cluster = Cluster::with_bucket("eu");
    assert_eq!(cluster.finish(ops::enable(BUCKET)), Outcome::Done);
    cluster.begin(ops::suspend(BUCKET));
    let lock = ops::configure(BucketChange::Lock(LockRule::default()));
    assert_eq!(cluster.refused(ROOT, lock), because(GroupRefusal::Busy));
    cluster.sync(EU);
    assert!([ROOT, EU].iter().all(|group| cluster.bucket(*group, BUCKET).unwrap().versioning == Versioning::Suspended));
}

/// Executes a planned rollback to the snapshot `name` as a node does, and returns the name of the undo snapshot.
fn roll_back(cluster: &mut Cluster, name: &str, restores_settings: bool) -> String {
    let plan = plan(cluster, name, restores_settings).unwrap();
    for op in plan.at_root {
        assert_eq!(cluster.refused(EU, op.clone()), Refusal::WrongGroup);
        if cluster.at(ROOT).run(op.clone()) == Outcome::Done {
            assert_eq!(cluster.awaited(&op), (vec!["eu".to_owned()], true));
        }
        cluster.sync(EU);
    }
    let Outcome::Snapshot(undo) = cluster.at(EU).run(plan.rollback.of(BUCKET)) else { panic!("no undo snapshot") };
    undo.name
}

fn plan(cluster: &Cluster, name: &str, restores_settings: bool) -> Result<RemoteRollback, Refusal> {
    remote_rollback(cluster.state(EU), BUCKET, Point::Snapshot(name.into()), restores_settings, LOGIC_VERSION).unwrap()
}

fn settings(cluster: &Cluster, group: GroupId) -> SettingsRow {
    current_settings(cluster.state(group), BUCKET).unwrap()
}

fn expire_all() -> Op {
    let (id, expiration) = ("all".to_owned(), Some(Expiration::Date(0)));
    let rules = vec![LifecycleRule { id, enabled: true, expiration, ..LifecycleRule::default() }];
    ops::configure(BucketChange::Lifecycle(Some(Lifecycle { rules })))
}

#[test]
fn a_rollback_restores_settings_through_the_root_and_can_be_undone() {
    let mut cluster = Cluster::with_bucket("eu");
    assert_eq!(cluster.finish(ops::enable(BUCKET)), Outcome::Done);
    cluster.at(EU).written(ops::put("key", "good"));
    cluster.at(EU).run(snapshot());
    let original = settings(&cluster, EU);
    assert_eq!(plan(&cluster, "one", true).unwrap().at_root, []);
    cluster.done(ROOT, expire_all());
    cluster.done(ROOT, ops::configure(BucketChange::Acl(CannedAcl::PublicReadWrite)));
    assert_eq!(cluster.finish(ops::suspend(BUCKET)), Outcome::Done);
    cluster.at(EU).written(ops::put("key", "bad"));
    let (mut damaged, access) = (settings(&cluster, EU), cluster.bucket(EU, BUCKET).unwrap().access());

    let recover = Change::Recover { at: Point::Snapshot("one".into()), restores_settings: true }.of(BUCKET);
    cluster.invalid(EU, recover.clone(), "only the root");
    assert_eq!(cluster.refused(ROOT, recover), Refusal::WrongGroup);
    assert_eq!(plan(&cluster, "two", true), Err(HistoryRefusal::NoSuchSnapshot.into()));
    let undo = roll_back(&mut cluster, "one", true);
    assert_eq!([settings(&cluster, ROOT), settings(&cluster, EU)], [original.clone(), original]);
    assert_ne!(cluster.bucket(EU, BUCKET).unwrap().access(), access);
    assert_eq!(cluster.at(EU).read("key").as_deref(), Some("good"));
    assert_eq!(snapshot_settings(cluster.state(EU), BUCKET, &undo).unwrap(), Some(damaged.clone()));
    assert_eq!(plan(&cluster, &undo, true), Err(HistoryRefusal::RollingBack.into()));
    assert!(cluster.bucket(EU, BUCKET).unwrap().base().unwrap().rollback.as_ref().unwrap().restores_acls);
    finish_rollback(cluster.at(EU));
    roll_back(&mut cluster, &undo, true);
    let order = settings(&cluster, EU).lifecycle.unwrap().order;
    assert!(order > std::mem::replace(&mut damaged.lifecycle.as_mut().unwrap().order, order));
    assert_eq!(settings(&cluster, EU), damaged);
}

#[test]
fn a_rollback_disables_only_the_rules_that_its_snapshot_lacks() {
    // The group's clock is a day behind, so all rules of the root have later order keys than its snapshots.
    let mut cluster = with_snapshot();
    cluster.done(ROOT, expire_all());
    cluster.sync(EU);
    cluster.at(EU).run(Change::Create { name: "two".into(), retain_until_ms: None }.of(BUCKET));
    assert_eq!(plan(&cluster, "two", false).unwrap().at_root, []);
    let undo = roll_back(&mut cluster, "one", false);
    cluster.done(ROOT, GroupOp::Resync(EU));
    cluster.sync(EU);
    assert!(!settings(&cluster, EU).lifecycle.unwrap().lifecycle.rules[0].enabled);
    finish_rollback(cluster.at(EU));
    // The first attempt to undo it ends after the root's part.
    let enable = plan(&cluster, &undo, false).unwrap().at_root.remove(0);
    cluster.done(ROOT, enable);
    cluster.sync(EU);
    roll_back(&mut cluster, &undo, false);
    assert!(settings(&cluster, EU).lifecycle.unwrap().lifecycle.rules[0].enabled);
}

#[test]
fn the_root_reverts_neither_another_bucket_nor_to_malformed_settings() {
    let mut cluster = with_snapshot();
    let revert = |created| Change::RevertSettings { created, revert: Revert::To("junk".into()) }.of(BUCKET);
    assert_eq!(cluster.refused(ROOT, revert(OrderKey::default())), Refusal::NoSuchBucket);
    cluster.invalid(ROOT, revert(cluster.bucket(ROOT, BUCKET).unwrap().created), "malformed");
}

#[test]
fn the_settings_of_a_snapshot_are_not_taken_for_rows_of_groups() {
    let mut cluster = Cluster::new();
    for name in ["green", "logs", "test"] {
        cluster.done(ROOT, create(name, "us-east-1"));
        cluster.done(ROOT, ops::enable(name));
        cluster.at(ROOT).run(Change::Create { name: "one".into(), retain_until_ms: None }.of(name));
    }
    cluster.done(ROOT, GroupOp::Resync(EU));
    let map = groups::map(cluster.state(ROOT), &[]).unwrap();
    assert_eq!((map.groups.len(), map.locations.len()), (3, 3));
}

#[test]
fn a_sharded_bucket_has_no_history() {
    let mut cluster = Cluster::with_bucket("both");
    let window = Change::SetWindow { keep_s: Some(60), may_shorten: false }.of(BUCKET);
    for (group, op) in [(EU, snapshot()), (ROOT, snapshot()), (US, window), (ROOT, fork("one"))] {
        assert_eq!(cluster.refused(group, op), because(GroupRefusal::Sharded));
    }
    let read = catalog::history::resolve(cluster.state(EU), BUCKET, &Point::Snapshot("one".into())).unwrap();
    assert_eq!(read, Err(because(GroupRefusal::Sharded)));
    cluster.done(ROOT, ops::enable(BUCKET));
}

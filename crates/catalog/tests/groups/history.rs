//! Snapshots and forks, whose rows only the bucket's group has.

use types::attributes::{BucketChange, CannedAcl, LockRule};
use types::command::Versioning;
use types::history::{Change, HistoryRefusal, Point};

use super::*;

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

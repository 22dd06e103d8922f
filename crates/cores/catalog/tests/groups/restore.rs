//! Groups and roots that go back in time.

use types::attributes::{BucketChange, ObjectChange};
use types::command::VersionSelector;
use types::lifecycle::{Expiration, Lifecycle, LifecycleRule};

use super::*;

impl Cluster {
    pub(super) fn restore(&mut self, group: GroupId, backup: MemoryState) {
        self.at(group).state = backup;
        let founder = node(ReplicaId(group.first_replica().0 + 100), if group == US { "us" } else { "eu" });
        self.done(group, GroupOp::Restored { founder: founder.member.replica });
        if group != ROOT {
            self.done(ROOT, found(group, founder, 2));
        }
    }
}

/// A cluster with [`BUCKET`] in `eu`, whose root gives no stamps and recovers nothing.
pub(super) fn with_old_root() -> Cluster {
    let mut cluster = Cluster::single();
    cluster.at(ROOT).logic = 8;
    for name in ["eu", "us"] {
        let group = cluster.start(name);
        cluster.sync(group);
        cluster.done(ROOT, put_location(name, &[group], 1));
    }
    cluster.done(ROOT, create(BUCKET, "eu"));
    cluster.sync_all();
    cluster
}

#[test]
fn a_restored_group_serves_nothing_until_it_has_the_revocations() {
    let mut cluster = Cluster::with_bucket("eu");
    cluster.done(ROOT, ops::put_key("other"));
    cluster.sync(EU);
    let backup = cluster.state(EU).clone();
    cluster.done(ROOT, ops::delete_key("other"));
    cluster.sync(EU);
    let replaced = cluster.report(EU);

    cluster.restore(EU, backup);
    assert!(cluster.has_key(EU, "other") && cluster.standing(EU).is_stale);
    assert_eq!(cluster.refused(EU, ops::put("key", "body")), because(GroupRefusal::Stale));
    assert_eq!(cluster.ask(&replaced), Reply::Dismissed);
    assert_eq!(cluster.refused(ROOT, GroupOp::Confirm(replaced)), because(GroupRefusal::Replaced));
    cluster.sync(EU);
    assert!(!cluster.has_key(EU, "other"));
    cluster.at(EU).written(ops::put("key", "body"));
}

#[test]
fn an_orphan_is_hidden_and_kept_until_it_is_purged() {
    let mut cluster = Cluster::with_bucket("eu");
    cluster.bulk(EU, (0..1100).map(|number| ops::put(&format!("old-{number}"), "body")));
    let (backup, now) = (cluster.state(EU).clone(), cluster.at(EU).now);
    cluster.bulk(EU, (0..1100).map(|number| ops::delete(BUCKET, &format!("old-{number}"), None)));
    assert_eq!(cluster.finish(ops::delete_bucket(BUCKET)), Outcome::Done);
    cluster.at(EU).state = backup;
    cluster.at(EU).run(history::snapshot());
    cluster.at(EU).written(ops::put("old-0", "newer"));
    let upload = cluster.at(EU).upload("upload");
    cluster.at(EU).run(Op::UploadPart(ops::part("upload", upload, 1, 1, 10, now)));
    let backup = cluster.state(EU).clone();

    cluster.restore(EU, backup);
    cluster.sync(EU);
    assert_eq!(cluster.row(EU).orphans, [BUCKET]);
    assert_eq!(cluster.refused(EU, ops::put("key", "body")), Refusal::WrongGroup);
    cluster.done(ROOT, create(BUCKET, "eu"));
    cluster.sync(EU);
    assert_eq!(cluster.bucket(EU, BUCKET).unwrap().admits(Some("old-1")), Err(because(GroupRefusal::Orphaned)));

    let purge = GroupOp::Purge(BUCKET.into());
    assert!(
        matches!(cluster.at(EU).run(purge.clone().into()), Outcome::Progress(progress) if progress.deleted == 1000)
    );
    cluster.done(EU, purge.clone());
    cluster.sync(EU);
    assert!(cluster.row(EU).orphans.is_empty());
    cluster.at(EU).written(ops::put("key", "body"));
    assert_eq!((cluster.at(EU).read("old-0"), cluster.at(EU).read("old-999")), (None, None));
    cluster.invalid(EU, purge, "no orphaned bucket");
}

#[test]
fn a_restored_root_with_a_slow_clock_takes_over_from_the_old_one() {
    let mut cluster = Cluster::new();
    let (backup, then) = (cluster.state(ROOT).clone(), cluster.at(ROOT).now);
    let locked =
        CreateBucket { bucket: BUCKET.into(), region: Some("eu".into()), lock: true, ..CreateBucket::default() };
    cluster.done(ROOT, Op::CreateBucket(locked));
    cluster.done(ROOT, ops::put_key("later"));
    cluster.done(ROOT, GroupOp::Resync(EU));
    cluster.sync(EU);
    cluster.at(EU).written(ops::put("key", "body"));
    cluster.at(EU).run(ops::change("key", None, ObjectChange::LegalHold(true)));
    let old_root = cluster.state(ROOT).clone();

    cluster.at(ROOT).now = then;
    cluster.restore(ROOT, backup);
    cluster.sync_all();
    assert!(cluster.has_key(EU, "later") && cluster.has_key(US, "later"));
    assert_eq!((cluster.row(EU).outbox.pending(), cluster.row(EU).orphans), (0, Vec::new()));
    assert_eq!(steps::reply(&old_root, &cluster.report(EU), LOGIC_VERSION).unwrap(), Reply::Superseded);
    cluster.at(EU).written(ops::put("other", "body"));
}

#[test]
fn a_restore_cancels_a_deletion() {
    let mut cluster = Cluster::with_bucket("both");
    let task = cluster.begin(ops::delete_bucket(BUCKET));
    cluster.sync(EU);
    let backup = cluster.state(ROOT).clone();
    cluster.restore(ROOT, backup);
    assert_eq!(groups::task(cluster.state(ROOT), task).unwrap(), TaskStatus::Cancelled);
    cluster.sync_all();
    let key = cluster.key_in(EU);
    cluster.at(EU).written(ops::put(&key, "body"));
}

#[test]
fn a_root_restored_below_version_9_turns_neither_versioning_nor_object_lock_off() {
    let mut cluster = with_old_root();
    let backup = cluster.state(ROOT).clone();
    assert_eq!(cluster.finish(ops::enable(BUCKET)), Outcome::Done);
    cluster.done(ROOT, ops::default_retention(None));
    cluster.sync(EU);
    let version = Some(VersionSelector::Id(cluster.at(EU).written(ops::put("key", "body")).order));

    cluster.restore(ROOT, backup);
    cluster.sync_all();
    cluster.at(EU).delete("key", None);
    assert_eq!(cluster.at(EU).read_version("key", version).as_deref(), Some("body"));
    assert_eq!(cluster.finish(ops::suspend(BUCKET)), Outcome::Refused(Refusal::VersioningLocked));
    // The root still does not know of the lock after its upgrade.
    cluster.at(ROOT).logic = LOGIC_VERSION;
    assert_eq!(cluster.finish(ops::enable(BUCKET)), Outcome::Done);
    assert!(cluster.bucket(EU, BUCKET).unwrap().lock.is_some());
}

#[test]
fn a_root_restored_below_version_9_brings_back_no_lifecycle_rule_that_was_withdrawn() {
    let rules = |days: Option<u32>| {
        let rule = LifecycleRule { id: "rule".to_owned(), enabled: true, ..LifecycleRule::default() };
        Some(Lifecycle { rules: vec![LifecycleRule { expiration: Some(Expiration::Days(days?)), ..rule }] })
    };
    let set = |cluster: &mut Cluster, days| {
        cluster.done(ROOT, ops::configure(BucketChange::Lifecycle(rules(days))));
        cluster.sync_all();
    };
    let in_force = |cluster: &Cluster| query::lifecycle(cluster.state(EU), BUCKET).unwrap().map(|row| row.lifecycle);
    for later in [None, Some(30)] {
        let mut cluster = with_old_root();
        let without_rules = cluster.state(EU).clone();
        set(&mut cluster, Some(1));
        let backup = cluster.state(ROOT).clone();
        set(&mut cluster, later);

        cluster.restore(ROOT, backup);
        cluster.sync_all();
        assert_eq!(in_force(&cluster), rules(later));
        assert_eq!(cluster.finish(ops::enable(BUCKET)), Outcome::Done);
        assert_eq!(in_force(&cluster), rules(later), "each change of the bucket sends all its rows");

        cluster.restore(EU, without_rules);
        cluster.sync_all();
        assert_eq!(in_force(&cluster), rules(Some(1)), "a restored group knows no better than the root");
        for days in [None, Some(2)] {
            set(&mut cluster, days);
            assert_eq!(in_force(&cluster), rules(days));
        }
    }
}

#[test]
fn an_erasure_reaches_the_group_of_an_orphan() {
    let mut cluster = Cluster::new();
    let backup = cluster.state(ROOT).clone();
    cluster.done(ROOT, create(BUCKET, "eu"));
    cluster.sync(EU);
    cluster.at(EU).written(ops::put("key", "body"));

    cluster.at(ROOT).logic = 8;
    cluster.restore(ROOT, backup);
    cluster.sync(EU);
    assert_eq!(groups::erasure_groups(cluster.state(ROOT), BUCKET).unwrap(), [EU]);
    // After the purge, the group's ledger still names the key.
    cluster.done(EU, GroupOp::Purge(BUCKET.into()));
    cluster.done(ROOT, create(BUCKET, "us"));
    cluster.sync_all();
    assert_eq!(groups::erasure_groups(cluster.state(ROOT), BUCKET).unwrap(), [EU, US]);
}

#[test]
fn each_step_of_a_purge_costs_the_same() {
    let mut cluster = Cluster::with_bucket("eu");
    let empty = cluster.state(EU).clone();
    cluster.bulk(EU, (0..5000).map(|number| ops::put(&format!("key-{number}"), "")));
    let backup = core::mem::replace(&mut cluster.at(EU).state, empty);
    assert_eq!(cluster.finish(ops::delete_bucket(BUCKET)), Outcome::Done);
    cluster.restore(EU, backup);
    cluster.sync(EU);
    let mut machine = crate::common::metered::Metered::new(cluster.at(EU));
    let mut steps = Vec::new();
    while let Outcome::Progress(_) = machine.run(GroupOp::Purge(BUCKET.into()).into()) {
        steps.push(machine.take_steps());
    }
    assert!(steps.len() >= 4 && steps.iter().all(|later| *later <= steps[0] * 5 / 4), "{steps:?}");
}

//! Groups that are lost for good.

use super::*;

fn remove_lost(group: GroupId, drops_shards: bool) -> GroupOp {
    GroupOp::RemoveLost { group, silent_s: 300, drops_shards }
}

impl Cluster {
    /// Lets five minutes pass after a change that no group has fetched.
    fn fall_silent(&mut self) {
        self.done(ROOT, ops::put_key("other"));
        let root = self.at(ROOT);
        root.now = root.now.plus_ns(300_000_000_000);
    }
}

#[test]
fn a_group_in_contact_is_not_lost() {
    let mut cluster = Cluster::with_bucket("eu");
    cluster.invalid(ROOT, remove_lost(ROOT, true), "cannot be removed");
    cluster.fall_silent();
    cluster.sync(EU);
    cluster.invalid(ROOT, remove_lost(EU, true), "silent for only 0 s");
    cluster.done(ROOT, ops::delete_key("other"));
    cluster.invalid(ROOT, remove_lost(EU, true), "counts as lost after 300 s");
    cluster.invalid(ROOT, GroupOp::RemoveLost { group: EU, silent_s: 0, drops_shards: true }, "at least 1 s");
}

#[test]
fn a_lost_group_frees_its_names_and_is_dismissed() {
    let mut cluster = Cluster::with_bucket("eu");
    cluster.at(EU).written(ops::put("key", "body"));
    let task = cluster.begin(ops::enable(BUCKET));
    cluster.fall_silent();
    cluster.done(ROOT, remove_lost(EU, false));
    assert_eq!(cluster.bucket(ROOT, BUCKET), None);
    assert_eq!(groups::task(cluster.state(ROOT), task).unwrap(), TaskStatus::Cancelled);
    let locations = [location("both", &[US], 1), location("eu", &[], 1), location("us", &[US], 1)];
    assert_eq!(groups::locations(cluster.state(ROOT)).unwrap(), locations);
    assert_eq!(cluster.refused(ROOT, create(BUCKET, "eu")), because(GroupRefusal::Forming));
    cluster.done(ROOT, create(BUCKET, "both"));
    cluster.done(ROOT, ops::delete_key("other"));
    assert_eq!(cluster.awaited(&ops::delete_key("other")), (vec!["us".to_owned()], true));

    cluster.sync(EU);
    assert_eq!(cluster.refused(EU, ops::put("key", "body")), because(GroupRefusal::Stale));
    let restored = found(EU, node(ReplicaId(EU.first_replica().0 + 100), "eu"), 2);
    assert_eq!(cluster.refused(ROOT, restored), because(GroupRefusal::NoSuchGroup));
}

#[test]
fn a_sharded_bucket_loses_a_shard_only_on_request_and_can_then_be_deleted() {
    let mut cluster = Cluster::with_bucket("both");
    let (lost, kept) = (cluster.key_in(EU), cluster.key_in(US));
    cluster.at(US).written(ops::put(&kept, "body"));
    let task = cluster.begin(ops::delete_bucket(BUCKET));
    cluster.fall_silent();
    cluster.invalid(ROOT, remove_lost(EU, false), "the bucket bucket has a shard in eu");
    cluster.done(ROOT, remove_lost(EU, true));
    assert_eq!(groups::task(cluster.state(ROOT), task).unwrap(), TaskStatus::Cancelled);

    cluster.sync(US);
    assert_eq!(cluster.at(US).read(&kept).as_deref(), Some("body"));
    cluster.at(US).written(ops::put(&lost, "again"));
    for key in [&lost, &kept] {
        cluster.at(US).delete(key, None);
    }
    assert_eq!(cluster.finish(ops::delete_bucket(BUCKET)), Outcome::Done);
    assert_eq!((cluster.bucket(ROOT, BUCKET), cluster.row(US).buckets), (None, 0));
}

#[test]
fn many_lost_buckets_take_several_commands() {
    let mut cluster = Cluster::new();
    cluster.bulk(ROOT, (0..260).map(|number| create(&format!("bucket-{number}"), "eu")));
    cluster.fall_silent();
    assert!(matches!(cluster.at(ROOT).run(remove_lost(EU, false).into()), Outcome::Progress(_)));
    assert_eq!(cluster.row(EU).buckets, 4);
    cluster.done(ROOT, remove_lost(EU, false));
    assert!(query::buckets(cluster.state(ROOT)).unwrap().is_empty());
}

#[test]
fn a_restored_root_tells_two_groups_of_one_number_apart() {
    let mut cluster = Cluster::single();
    let backup = cluster.state(ROOT).clone();
    cluster.start("eu");
    let old = cluster.row(EU).profile.added;
    cluster.at(ROOT).state = backup;
    assert_eq!(cluster.at(ROOT).run(add("eu", 1)), Outcome::Group(EU));
    let is_reused = |added| groups::is_number_reused(cluster.state(ROOT), EU, added).unwrap();
    assert_eq!([old, cluster.row(EU).profile.added].map(is_reused), [true, false]);
}

//! Moves that meet restores, lost groups, cancellations and other commands.

use catalog::groups::backups::{self, Coverage};
use catalog::groups::moves::{self, PageLimits, Work};
use catalog::rows::Holding;
use types::attributes::BucketChange;
use types::groups::{Bookmark, Destination, MoveStep, Pulled, Span};
use types::lifecycle::{Expiration, Lifecycle, LifecycleRule};
use types::storage::ConfigureStorage;

use super::*;

fn step(step: MoveStep) -> GroupOp {
    GroupOp::Move { bucket: BUCKET.to_owned(), step }
}

fn complete_backup(created_ms: u64) -> GroupOp {
    GroupOp::CompleteBackup(created_ms, bytes::Bytes::new())
}

fn to(location: &str) -> Destination {
    Destination { location: location.to_owned(), ..Destination::default() }
}

impl Cluster {
    /// A cluster whose bucket is in the group `eu`, and has the object `key`.
    fn with_object() -> Self {
        let mut cluster = Self::with_bucket("eu");
        cluster.at(EU).written(ops::put("key", "body"));
        cluster
    }

    fn holding(&self, group: GroupId) -> Holding {
        moves::holding(self.state(group), BUCKET).unwrap().unwrap_or_default()
    }

    fn owners(&self) -> Vec<GroupId> {
        groups::route(self.state(ROOT), BUCKET).unwrap().unwrap().groups()
    }

    fn stores(&self, group: GroupId, key: &str) -> bool {
        query::stored_object(self.state(group), BUCKET, key, None).unwrap().is_some()
    }

    /// Does a group's next piece of work, without the root.
    fn work(&mut self, group: GroupId) {
        let held = self.holding(group);
        match moves::next(BUCKET, &held, self.at(group).now) {
            Some(Work::Step(next)) => self.done(group, step(next)),
            Some(Work::AwaitClock(time)) => self.at(group).now = time.next(),
            Some(Work::AwaitEvents(_, freeze)) => self.done(group, step(MoveStep::Settle(freeze))),
            Some(Work::Pull(mut pull)) => {
                let source = pull.transfer.from;
                pull.freeze_ms = Some(4000);
                if let Some(next) = moves::step_for(self.state(source), &pull).unwrap() {
                    self.done(source, step(next));
                }
                let now = self.at(source).now;
                let next = match moves::respond(self.state(source), &pull, now, PageLimits::default()).unwrap() {
                    Pulled::Page(page, _) => Some(MoveStep::Store(page)),
                    other => moves::reaction(&held, &pull, other, LOGIC_VERSION),
                };
                next.into_iter().for_each(|next| self.done(group, step(next)));
            }
            None => {}
        }
    }

    fn settle(&mut self) {
        for _ in 0..20 {
            self.sync_all();
            [ROOT, EU, US].into_iter().for_each(|group| self.work(group));
        }
    }

    /// Whether the root lets `eu` delete its spare copy.
    fn is_released(&self) -> bool {
        let row = self.bucket(ROOT, BUCKET).unwrap();
        backups::coverage(self.state(ROOT)).unwrap().releases(&row)
            && self.holding(EU).is_copy_known_to(row.created, row.route().unwrap())
    }

    fn move_to(&mut self, location: &str) {
        self.done(ROOT, step(MoveStep::Start(to(location))));
        self.settle();
    }

    /// Moves the bucket from `eu` to `us`, up to a handover of which the root has not heard.
    fn give(&mut self) {
        self.done(ROOT, step(MoveStep::Start(to("us"))));
        self.sync_all();
        (0..3).for_each(|_| self.work(US));
        assert!(self.holding(EU).outgoing.unwrap().given.is_some());
    }
}

#[test]
fn the_backup_of_an_undone_move_becomes_an_orphan() {
    let mut cluster = Cluster::with_object();
    let before = [ROOT, EU].map(|group| (group, cluster.state(group).clone()));
    cluster.move_to("us");
    let after = cluster.state(US).clone();
    before.into_iter().for_each(|(group, backup)| cluster.restore(group, backup));
    cluster.done(ROOT, GroupOp::Skip(US));
    cluster.sync(EU);
    cluster.at(EU).written(ops::put("new", "body"));
    cluster.restore(US, after);
    cluster.settle();
    assert_eq!((cluster.owners(), cluster.row(US).orphans), (vec![EU], vec![BUCKET.to_owned()]));
    assert!(cluster.stores(EU, "new") && cluster.stores(US, "key"));
    assert_eq!(cluster.refused(EU, step(MoveStep::Cede(Span::ALL, US))), because(GroupRefusal::OutOfOrder));
    cluster.done(US, GroupOp::Purge(BUCKET.to_owned()));
    cluster.settle();
    assert!(cluster.row(US).orphans.is_empty() && cluster.bucket(US, BUCKET).is_none());
}

#[test]
fn a_lifecycle_rule_of_the_backup_does_not_follow_a_bucket_into_a_skipped_group() {
    let (id, expiration) = ("rule".to_owned(), Some(Expiration::Days(1)));
    let rules = vec![LifecycleRule { id, enabled: true, expiration, ..LifecycleRule::default() }];
    let mut cluster = Cluster::with_object();
    cluster.done(ROOT, ops::configure(BucketChange::Lifecycle(Some(Lifecycle { rules }))));
    cluster.sync_all();
    let before = [ROOT, EU].map(|group| (group, cluster.state(group).clone()));
    cluster.move_to("us");
    cluster.done(ROOT, ops::configure(BucketChange::Lifecycle(None)));
    cluster.sync_all();

    before.into_iter().for_each(|(group, backup)| cluster.restore(group, backup));
    cluster.done(ROOT, GroupOp::Skip(US));
    cluster.sync(EU);
    cluster.done(ROOT, ops::configure(BucketChange::Encrypted(true)));
    cluster.settle();
    assert_eq!(cluster.owners(), [US]);
    assert!(cluster.bucket(US, BUCKET).unwrap().encrypted);
    assert!(query::lifecycle(cluster.state(US), BUCKET).unwrap().is_none());
}

#[test]
fn a_target_keeps_its_complete_copy_if_only_a_restored_source_denies_the_handover() {
    for is_restored in [true, false] {
        let mut cluster = Cluster::with_bucket("eu");
        let empty = cluster.state(EU).clone();
        cluster.at(EU).written(ops::put("key", "body"));
        cluster.done(ROOT, step(MoveStep::Start(to("us"))));
        cluster.sync_all();
        (0..2).for_each(|_| cluster.work(US));
        assert!(cluster.holding(US).incoming.unwrap().complete.is_some());
        if is_restored {
            cluster.restore(EU, empty);
        } else {
            cluster.done(ROOT, step(MoveStep::Cancel { id: None, reason: None }));
        }
        cluster.settle();
        assert_eq!(cluster.owners(), [EU]);
        assert_eq!((cluster.holding(US).has_orphan(), cluster.stores(US, "key")), (is_restored, is_restored));
    }
}

#[test]
fn a_root_from_an_undone_move_takes_no_keys_from_a_running_group() {
    // In the second case, the root's backup does not even send the bucket to the group.
    for location in ["eu", "us-east-1"] {
        let mut cluster = Cluster::with_bucket(location);
        cluster.done(ROOT, put_location("first", &[ROOT], 1));
        let before = [ROOT, EU, US].map(|group| (group, cluster.state(group).clone()));
        ["us", "first"].into_iter().for_each(|location| cluster.move_to(location));
        let undone = cluster.state(ROOT).clone();
        before.into_iter().for_each(|(group, backup)| cluster.restore(group, backup));
        cluster.settle();
        if location != "eu" {
            cluster.move_to("eu");
        }
        cluster.at(EU).written(ops::put("new", "body"));
        cluster.at(ROOT).state = undone;
        cluster.done(ROOT, GroupOp::Rejoin { founder: ReplicaId(200), groups: Vec::new() });
        cluster.settle();
        assert_eq!((cluster.owners(), cluster.row(EU).orphans), (vec![EU], Vec::new()), "{location}");
        assert_eq!(cluster.at(EU).read("new").as_deref(), Some("body"));
    }
}

#[test]
fn a_backup_does_not_pass_for_the_keys_that_came_back() {
    for is_from_handover in [true, false] {
        let mut cluster = Cluster::with_object();
        let before = cluster.state(EU).clone();
        cluster.give();
        let backup = if is_from_handover { cluster.state(EU).clone() } else { before };
        cluster.settle();
        cluster.move_to("eu");
        cluster.restore(EU, backup);
        cluster.settle();
        assert_eq!(cluster.refused(EU, ops::put("new", "body")), because(GroupRefusal::Missing));
        assert!(!moves::serves(cluster.state(EU), BUCKET, Span::ALL, &cluster.holding(US).route).unwrap());
        cluster.done(EU, step(MoveStep::Adopt));
        assert_eq!(cluster.at(EU).read("key").as_deref(), Some("body"));
    }
}

#[test]
fn an_owner_confirms_only_the_handover_that_it_serves() {
    let mut cluster = Cluster::with_object();
    cluster.give();
    cluster.sync(EU);
    let route = cluster.holding(EU).route;
    let is_served = |cluster: &Cluster| moves::serves(cluster.state(US), BUCKET, Span::ALL, &route).unwrap();
    assert!(!is_served(&cluster), "the target has not heard of the handover");
    cluster.settle();
    assert!(is_served(&cluster));
    ["eu", "us"].into_iter().for_each(|location| cluster.move_to(location));
    assert!(!is_served(&cluster), "the tenure is a later one");
}

#[test]
fn a_bucket_that_lacks_keys_is_not_deleted() {
    // In the second case, the restored group gets the close before it knows that it lacks keys.
    for knows_route in [true, false] {
        let mut cluster = Cluster::with_object();
        let empty = cluster.state(US).clone();
        cluster.move_to("us");
        cluster.restore(US, empty);
        if knows_route {
            cluster.settle();
        }
        let task = cluster.begin(ops::delete_bucket(BUCKET));
        cluster.settle();
        let status = groups::task(cluster.state(ROOT), task).unwrap();
        let refused = Outcome::Refused(because(GroupRefusal::Missing));
        assert!(matches!(&status, TaskStatus::Finished(outcome) if *outcome == refused), "{status:?}");
        assert!(cluster.stores(EU, "key"));

        cluster.done(EU, step(MoveStep::Keep));
        cluster.done(US, GroupOp::Purge(BUCKET.to_owned()));
        assert_eq!(cluster.finish(ops::delete_bucket(BUCKET)), Outcome::Done);
        cluster.settle();
        assert!(cluster.holding(EU).has_orphan() && cluster.stores(EU, "key"));
    }
}

#[test]
fn a_root_that_lacks_keys_does_not_delete_their_bucket() {
    let mut cluster = Cluster::with_object();
    cluster.done(ROOT, put_location("first", &[ROOT], 1));
    let before = cluster.state(ROOT).clone();
    cluster.move_to("first");
    cluster.restore(ROOT, before);
    cluster.settle();
    assert_eq!(cluster.refused(ROOT, ops::put("new", "body")), because(GroupRefusal::Missing));
    assert_eq!(cluster.refused(ROOT, ops::delete_bucket(BUCKET)), because(GroupRefusal::Missing));
}

#[test]
fn only_a_complete_backup_that_began_after_the_handover_releases_a_spare_copy() {
    let mut cluster = Cluster::with_object();
    assert_eq!(backups::coverage(cluster.state(ROOT)).unwrap(), Coverage::Unused);
    cluster.done(ROOT, GroupOp::BeginBackup(u64::MAX));
    cluster.move_to("us");
    assert!(!cluster.is_released(), "the first backup is running");
    for op in [GroupOp::BeginBackup(1), complete_backup(u64::MAX), complete_backup(2)] {
        cluster.done(ROOT, op);
        assert!(!cluster.is_released());
    }
    cluster.done(ROOT, complete_backup(1));
    assert!(cluster.is_released());
    assert_eq!(backups::last(cluster.state(ROOT)).unwrap().unwrap().created_ms, 1);
}

#[test]
fn groups_from_before_the_records_may_have_backups() {
    let mut cluster = Cluster::single();
    cluster.at(ROOT).logic = 7;
    cluster.start("eu");
    assert_eq!(backups::coverage(cluster.state(ROOT)).unwrap(), Coverage::Nothing);
}

#[test]
fn a_restored_root_releases_no_spare_copy_before_a_new_backup() {
    for has_record in [false, true] {
        let mut cluster = Cluster::with_object();
        if has_record {
            cluster.done(ROOT, GroupOp::BeginBackup(1));
            cluster.done(ROOT, complete_backup(1));
        }
        let before = cluster.state(ROOT).clone();
        cluster.move_to("us");
        cluster.done(ROOT, GroupOp::BeginBackup(2));
        cluster.restore(ROOT, before);
        assert!(!cluster.is_released(), "the root has not heard of the move");
        cluster.settle();
        assert!(!cluster.is_released());
        cluster.done(ROOT, complete_backup(2));
        assert!(!cluster.is_released(), "the backup is that of the replaced root");
        cluster.done(ROOT, GroupOp::BeginBackup(3));
        cluster.done(ROOT, complete_backup(3));
        assert!(cluster.is_released());
    }
}

#[test]
fn a_restored_root_recovers_a_newer_bucket_with_its_move_and_its_spare_copy() {
    let mut cluster = Cluster::new();
    let before = cluster.state(ROOT).clone();
    cluster.done(ROOT, create(BUCKET, "eu"));
    cluster.sync_all();
    cluster.at(EU).written(ops::put("key", "body"));
    cluster.move_to("us");
    cluster.restore(ROOT, before);
    cluster.settle();
    assert!(cluster.holding(EU).spare_since().is_some() && cluster.stores(EU, "key"));
    assert_eq!((cluster.owners(), cluster.row(US).orphans), (vec![US], Vec::new()));
}

#[test]
fn an_orphan_replaces_served_objects_and_those_become_an_orphan() {
    let mut cluster = Cluster::with_object();
    let before = [ROOT, EU].map(|group| (group, cluster.state(group).clone()));
    cluster.move_to("us");
    cluster.at(US).written(ops::put("key", "newer"));
    before.into_iter().for_each(|(group, backup)| cluster.restore(group, backup));
    cluster.restore(US, cluster.state(US).clone());
    cluster.settle();
    let introduce = |created| step(MoveStep::Introduce { group: US, created });
    assert_eq!(cluster.refused(ROOT, introduce(OrderKey::default())), Refusal::NoSuchBucket);
    cluster.done(ROOT, introduce(cluster.holding(US).created));
    cluster.settle();
    assert_eq!(cluster.holding(US).kept_for_others(), [(EU, Span::ALL)]);
    cluster.done(EU, step(MoveStep::Yield(Span::ALL, US)));
    cluster.settle();
    cluster.done(US, step(MoveStep::Adopt));
    assert_eq!(cluster.at(US).read("key").as_deref(), Some("newer"));
    assert!(cluster.holding(EU).has_orphan() && cluster.stores(EU, "key"));
}

#[test]
fn the_source_of_a_split_keeps_a_spare_copy_that_goes_with_its_bucket() {
    for (location, source) in [("eu", EU), ("us-east-1", ROOT)] {
        let mut cluster = Cluster::with_bucket(location);
        cluster.done(ROOT, put_location("wide", &[source, US], 2));
        let keys: Vec<String> = (0..8).map(|number| format!("key-{number}")).collect();
        cluster.bulk(source, keys.iter().map(|key| ops::put(key, "body")));
        cluster.done(ROOT, step(MoveStep::Start(Destination { shards: Some(0), ..to("wide") })));
        cluster.settle();
        let (moved, stayed): (Vec<_>, Vec<_>) = keys.iter().partition(|key| cluster.stores(US, key));
        assert!(!moved.is_empty() && keys.iter().all(|key| cluster.stores(source, key)));
        assert_eq!(cluster.holding(source).kept_size, (moved.len() as u64, 4 * moved.len() as u64));
        for key in moved {
            cluster.at(US).delete(key, None);
        }
        cluster.at(ROOT).run(ops::delete_bucket(BUCKET));
        cluster.settle();
        assert!(cluster.holding(source).spare_since().is_some(), "the source's own shard is not empty");
        for key in stayed {
            cluster.at(source).delete(key, None);
        }
        assert_eq!(cluster.finish(ops::delete_bucket(BUCKET)), Outcome::Done);
        cluster.settle();
        assert!(cluster.bucket(source, BUCKET).is_none() && !keys.iter().any(|key| cluster.stores(source, key)));
    }
}

#[test]
fn a_locked_version_in_a_copy_needs_a_match_in_its_owner() {
    let mut cluster = Cluster::new();
    cluster.done(ROOT, ops::create_locked_bucket(BUCKET));
    cluster.at(ROOT).written(ops::put("key", "body"));
    cluster.at(ROOT).run(ops::hold("key", None, true));
    let empty = cluster.state(US).clone();
    cluster.move_to("us");
    assert_eq!(cluster.refused(ROOT, GroupOp::Purge(BUCKET.to_owned())), Refusal::Locked);
    let (row, held, now) = (cluster.bucket(ROOT, BUCKET).unwrap(), cluster.holding(ROOT), cluster.at(ROOT).now);
    let [locked, in_spite_of_bypass] = [false, true].map(|bypass| {
        moves::locked_versions(cluster.state(ROOT), (BUCKET, &row, &held), &Bookmark::default(), (now, bypass))
            .unwrap()
            .0
    });
    assert_eq!((locked.len(), in_spite_of_bypass.len()), (1, 0));
    let is_matched =
        |cluster: &Cluster| moves::first_unmatched(cluster.state(US), BUCKET, &locked, now).unwrap().is_none();
    assert!(is_matched(&cluster));
    cluster.restore(US, empty);
    cluster.settle();
    cluster.done(US, GroupOp::Purge(BUCKET.to_owned()));
    cluster.at(US).written(ops::put("key", "body"));
    assert!(!is_matched(&cluster));
    cluster.at(US).run(ops::hold("key", None, true));
    assert!(is_matched(&cluster));
    let (created, changed) = moves::purge_stamp(&row);
    let outdated = MoveStep::Purge { created, changed: Timestamp::default() };
    assert_eq!(cluster.refused(ROOT, step(outdated)), because(GroupRefusal::Busy));
    cluster.done(ROOT, step(MoveStep::Purge { created, changed }));
    cluster.settle();
    assert!(!cluster.stores(ROOT, "key"));
}

#[test]
fn a_purge_respects_the_locks_of_a_move_that_the_root_does_not_know() {
    let mut cluster = Cluster::new();
    cluster.done(ROOT, ops::create_locked_bucket(BUCKET));
    let before = cluster.state(ROOT).clone();
    cluster.move_to("us");
    cluster.at(US).written(ops::put("key", "body"));
    cluster.at(US).run(ops::hold("key", None, true));
    cluster.restore(ROOT, before);
    cluster.restore(US, cluster.state(US).clone());
    cluster.settle();
    assert!(cluster.holding(US).has_orphan());
    assert_eq!(cluster.refused(US, GroupOp::Purge(BUCKET.to_owned())), Refusal::Locked);
}

#[test]
fn a_restored_source_waits_for_a_silent_group_and_then_keeps_an_orphan() {
    let mut cluster = Cluster::with_object();
    let [root, source] = [ROOT, EU].map(|group| cluster.state(group).clone());
    cluster.move_to("us");
    cluster.at(ROOT).state = root;
    cluster.done(ROOT, GroupOp::Rejoin { founder: ReplicaId(100), groups: Vec::new() });
    cluster.restore(EU, source);
    cluster.sync(EU);
    assert_eq!(cluster.refused(EU, ops::put("key", "body")), because(GroupRefusal::Stale));
    cluster.settle();
    assert_eq!((cluster.owners(), cluster.row(EU).orphans), (vec![US], vec![BUCKET.to_owned()]));
    assert!(cluster.stores(EU, "key") && !cluster.standing(EU).is_unsure);
}

#[test]
fn the_complete_copy_of_a_lost_source_can_be_adopted() {
    let mut cluster = Cluster::with_object();
    cluster.give();
    cluster.done(ROOT, GroupOp::Resync(EU));
    cluster.done(ROOT, step(MoveStep::Inherit { lost: EU, silent_s: 1, heir: US }));
    cluster.done(ROOT, GroupOp::RemoveLost { group: EU, silent_s: 1, drops_shards: false });
    cluster.sync(US);
    cluster.done(US, step(MoveStep::Abandon(cluster.holding(US).incoming.unwrap().transfer.id)));
    cluster.work(US);
    assert_eq!(cluster.refused(US, ops::put("new", "body")), because(GroupRefusal::Missing));
    cluster.invalid(US, step(MoveStep::Adopt), "clock is behind");
    cluster.at(US).now = cluster.at(EU).now;
    cluster.done(US, step(MoveStep::Adopt));
    assert_eq!(cluster.at(US).read("key").as_deref(), Some("body"));
    cluster.at(US).written(ops::put("new", "body"));
    assert!(groups::orphans(cluster.state(US)).unwrap().is_empty());
    assert_eq!(moves::misplaced_buckets(cluster.state(ROOT)).unwrap(), [(BUCKET.to_owned(), "eu".to_owned())]);
}

#[test]
fn a_spare_copy_loses_erased_keys_and_goes_with_its_bucket() {
    for (location, source) in [("eu", EU), ("us-east-1", ROOT)] {
        let mut cluster = Cluster::with_bucket(location);
        for key in ["erased", "kept"] {
            cluster.at(source).written(ops::put(key, "body"));
        }
        cluster.move_to("us");
        cluster.done(source, ops::erase(BUCKET, "erased", None));
        assert_eq!(cluster.finish(ops::delete_bucket(BUCKET)), Outcome::Refused(Refusal::BucketNotEmpty));
        assert!(cluster.stores(source, "kept") && !cluster.stores(source, "erased"));
        cluster.settle();
        for key in ["erased", "kept"] {
            cluster.at(US).delete(key, None);
        }
        assert_eq!(cluster.finish(ops::delete_bucket(BUCKET)), Outcome::Done);
        cluster.settle();
        assert!(!cluster.stores(source, "kept") && cluster.bucket(source, BUCKET).is_none());
    }
}

#[test]
fn a_former_owner_forgets_a_bucket_that_the_root_has_deleted() {
    let mut cluster = Cluster::with_object();
    cluster.done(ROOT, put_location("first", &[ROOT], 1));
    cluster.move_to("first");
    cluster.at(ROOT).delete("key", None);
    cluster.done(ROOT, ops::delete_bucket(BUCKET));
    cluster.settle();
    assert!(!cluster.stores(EU, "key"), "the spare copy has outlived its bucket");

    // A restored root must not get the bucket back from a group that is newer than its backup.
    let backup = cluster.state(ROOT).clone();
    cluster.done(ROOT, ops::put_key("later"));
    cluster.sync_all();
    cluster.restore(ROOT, backup);
    cluster.settle();
    assert_eq!([ROOT, EU].map(|group| cluster.bucket(group, BUCKET)), [None, None]);
}

#[test]
fn before_cluster_version_8_a_source_deletes_its_rows_at_once() {
    let mut cluster = Cluster::with_object();
    cluster.worlds.iter_mut().for_each(|world| world.logic = 7);
    cluster.move_to("us");
    assert!(cluster.stores(US, "key") && !cluster.stores(EU, "key"));
}

#[test]
fn a_cancellation_brings_back_even_a_handover_that_is_reported_later() {
    let mut cluster = Cluster::with_object();
    cluster.give();
    for _ in 0..2 {
        cluster.done(ROOT, step(MoveStep::Cancel { id: None, reason: None }));
        cluster.sync(EU);
        assert_eq!(cluster.owners(), [US]);
    }
    cluster.settle();
    assert_eq!(cluster.owners(), [EU]);
    assert_eq!(cluster.at(EU).read("key").as_deref(), Some("body"));
}

#[test]
fn a_move_excludes_a_new_placement_and_a_drain_of_its_target() {
    let mut cluster = Cluster::with_object();
    cluster.done(ROOT, step(MoveStep::Start(to("us"))));
    cluster.sync_all();
    let rule = ConfigureStorage::SetRule { bucket: Some(BUCKET.to_owned()), rule: None, force: true };
    cluster.invalid(EU, Op::ConfigureStorage(rule), "is moving");
    cluster.invalid(ROOT, GroupOp::Drain { group: US, fallback: Some(to("eu")) }, "is moving to this group");
}

#[test]
fn a_drain_spreads_its_buckets_as_its_dry_run_says() {
    let mut cluster = Cluster::new();
    // More than one command plans.
    cluster.bulk(ROOT, (0..66).map(|number| ops::create_bucket(&format!("bucket-{number}"))));
    let planned =
        moves::drain_plan(cluster.state(ROOT), (ROOT, &to("both")), LOGIC_VERSION, usize::MAX).unwrap().unwrap();
    assert_eq!(planned.iter().filter(|(_, goal)| goal.has(EU)).count(), 33);
    while matches!(
        cluster.at(ROOT).run(GroupOp::Drain { group: ROOT, fallback: Some(to("both")) }.into()),
        Outcome::Progress(_)
    ) {}
    for (bucket, goal) in planned {
        assert_eq!(cluster.bucket(ROOT, &bucket).unwrap().plan().unwrap().goal, goal, "{bucket}");
    }
}

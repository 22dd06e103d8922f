//! Moves that meet restores, lost groups, cancellations and other commands.

use catalog::groups::moves::{self, PageLimits, Work};
use catalog::rows::Holding;
use types::groups::{Destination, MoveStep, Pulled, Span};
use types::storage::ConfigureStorage;

use super::*;

fn step(step: MoveStep) -> GroupOp {
    GroupOp::Move { bucket: BUCKET.to_owned(), step }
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
                    other => moves::reaction(&held, &pull, other),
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
    assert!(moves::possible_owner(cluster.state(EU), BUCKET).unwrap().is_some());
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

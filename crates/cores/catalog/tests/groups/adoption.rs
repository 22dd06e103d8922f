//! A restored root beside running groups: its generation, and groups that its backup predates.

use types::groups::{GroupInfo, GroupState};

use super::*;

const FOUNDER: ReplicaId = ReplicaId(102);

impl Cluster {
    /// Takes the root back to before its first group, and returns a report of `eu`.
    fn forget_groups(&mut self) -> Report {
        let report = self.report(EU);
        self.at(ROOT).state = Self::single().state(ROOT).clone();
        report
    }

    /// Sends the pages of an adoption below cluster version 9, and returns their number.
    fn adopt(&mut self, report: &Report) -> usize {
        let mut after = None;
        for pages in 1..10 {
            assert_eq!(self.ask(&Report { logic: 8, ..report.clone() }), Reply::Unknown);
            let page = steps::adoption(self.state(report.group), report, after.as_ref()).unwrap();
            after = page.items.last().map(|item| item.subject.clone());
            self.done(ROOT, GroupOp::Adopt(Box::new(page)));
            if after.is_none() {
                return pages;
            }
        }
        panic!("the adoption does not end");
    }
}

fn rejoin(id: GroupId, name: &str) -> GroupOp {
    let info =
        GroupInfo { id, name: name.to_owned(), members: vec![node(id.first_replica(), name)], ..GroupInfo::default() };
    GroupOp::Rejoin { founder: FOUNDER, groups: vec![info] }
}

#[test]
fn an_unknown_group_is_adopted_with_all_its_buckets() {
    let mut cluster = Cluster::with_bucket("eu");
    cluster.bulk(ROOT, (0..300).map(|number| create(&format!("empty-{number}"), "eu")));
    cluster.sync(EU);
    cluster.at(EU).written(ops::put("key", "body"));
    let (before, bucket) = (cluster.row(EU), cluster.bucket(ROOT, BUCKET));

    let report = cluster.forget_groups();
    assert_eq!(
        cluster.ask(&Report { logic: 6, ..report.clone() }),
        Reply::Dismissed,
        "it could not decode the request"
    );
    assert_eq!(cluster.adopt(&report), 3);
    cluster.sync(EU);
    let after = cluster.row(EU);
    assert_eq!((after.profile, after.buckets, after.state), (before.profile, 301, GroupState::Complete));
    assert_eq!(cluster.bucket(ROOT, BUCKET), bucket);
    assert_eq!(query::buckets(cluster.state(EU)).unwrap().len(), 301);
    assert_eq!(cluster.at(EU).read("key").as_deref(), Some("body"));
    let late = steps::adoption(cluster.state(EU), &report, None).unwrap();
    assert_eq!(cluster.refused(ROOT, GroupOp::Adopt(Box::new(late))), because(GroupRefusal::OutOfOrder));
}

#[test]
fn a_shard_and_a_bucket_whose_name_is_taken_become_orphans() {
    for location in ["both", "eu"] {
        let mut cluster = Cluster::with_bucket(location);
        let key = cluster.key_in(EU);
        cluster.at(EU).written(ops::put(&key, "body"));
        let report = cluster.forget_groups();
        if location == "eu" {
            cluster.done(ROOT, create(BUCKET, ""));
        }
        cluster.adopt(&report);
        cluster.sync(EU);
        assert_eq!((cluster.row(EU).buckets, cluster.row(EU).orphans), (0, vec![BUCKET.to_owned()]), "{location}");
    }
}

#[test]
fn an_expected_group_holds_up_revocations_and_keeps_its_number() {
    let mut cluster = Cluster::new();
    let report = cluster.forget_groups();
    cluster.done(ROOT, rejoin(EU, "eu"));
    assert_eq!(cluster.awaited(&ops::delete_key("other")), (vec!["eu".to_owned()], true));
    assert_eq!(cluster.at(ROOT).run(add("asia", 1)), Outcome::Group(GroupId(3)));
    cluster.adopt(&report);
    cluster.sync(EU);
    assert!(cluster.awaited(&ops::delete_key("other")).0.is_empty());
    assert_eq!(cluster.ask(&cluster.report(US)), Reply::Dismissed, "its number belongs to another group");
    cluster.done(ROOT, rejoin(GroupId(4), "asia"));
    assert_eq!(cluster.row(GroupId(4)).profile.name, "group-4");
}

#[test]
fn an_earlier_generation_neither_outbids_nor_dismisses() {
    let mut cluster = Cluster::new();
    let old_root = cluster.state(ROOT).clone();
    cluster.done(ROOT, rejoin(EU, "eu"));
    cluster.sync_all();
    let report = cluster.report(EU);

    cluster.at(ROOT).state = old_root;
    cluster.done(ROOT, GroupOp::Resync(EU));
    assert_eq!(cluster.ask(&report), Reply::Superseded);
    cluster.done(ROOT, GroupOp::Restored { founder: ReplicaId(FOUNDER.0 - 1) });
    assert_eq!(cluster.ask(&report), Reply::Superseded);
    cluster.forget_groups();
    assert_eq!(cluster.ask(&report), Reply::Superseded);
}

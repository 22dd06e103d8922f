//! The groups of a new bucket: those that respond, and those of a deleted bucket of its name.

use types::history::{Change, Point};
use types::limits::BUCKETS_MAX;
use types::state::{Table, Write};
use types::storage::{ConfigureStorage, Rule};

use super::*;

pub(super) fn avoiding(location: &str, unreachable: &[GroupId]) -> Op {
    let (bucket, region) = (BUCKET.to_owned(), Some(location.to_owned()));
    Op::CreateBucket(CreateBucket { bucket, region, unreachable: unreachable.to_vec(), ..CreateBucket::default() })
}

/// Creates [`BUCKET`], deletes it again, and returns the groups that it had.
fn cycle(cluster: &mut Cluster, create: Op) -> Vec<GroupId> {
    cluster.done(ROOT, create);
    let route = groups::route(cluster.state(ROOT), BUCKET).unwrap();
    cluster.at(ROOT).run(ops::delete_bucket(BUCKET));
    cluster.sync_all();
    route.map_or(vec![ROOT], |route| route.groups())
}

#[test]
fn a_new_bucket_avoids_unreachable_groups_unless_its_name_belongs_there() {
    let mut cluster = Cluster::new();
    cluster.done(ROOT, put_location("either", &[EU, US], 1));
    for location in ["eu", "both"] {
        assert_eq!(cluster.refused(ROOT, avoiding(location, &[EU])), because(GroupRefusal::Unreachable));
    }
    assert_eq!(cycle(&mut cluster, avoiding("either", &[EU])), [US]);
    assert_eq!(cluster.refused(ROOT, avoiding("either", &[US])), because(GroupRefusal::Unreachable));
    for constraint in ["either", "", "us-east-1"] {
        assert_eq!(cycle(&mut cluster, create(BUCKET, constraint)), [US]);
    }
    assert_eq!([&[EU][..], &[]].map(|groups| catalog::logic_needed(&avoiding("eu", groups))), [7, 1]);
}

#[test]
fn only_an_administrator_takes_a_name_out_of_its_location() {
    let mut cluster = Cluster::new();
    cluster.done(ROOT, create("source", "us"));
    let fork = Change::Fork { source: "source".into(), at: Point::Snapshot("missing".into()) }.of(BUCKET);
    assert!(matches!(cluster.finish(fork.clone()), Outcome::Refused(_)));
    assert_eq!(cycle(&mut cluster, create(BUCKET, "eu")), [EU]);
    for op in [create(BUCKET, "us"), create(BUCKET, "both"), fork] {
        assert_eq!(cluster.refused(ROOT, op), because(GroupRefusal::LocationRetained));
    }
    cluster.done(ROOT, GroupOp::RemoveLocation("eu".into()));
    assert_eq!(cycle(&mut cluster, create(BUCKET, "both")), [EU, US]);

    cluster.at(ROOT).principal = "admin".to_owned();
    assert_eq!(cycle(&mut cluster, create(BUCKET, "us")), [US]);
    assert_eq!(cycle(&mut cluster, ops::create_bucket(BUCKET)), [ROOT]);
}

#[test]
fn a_placement_holds_a_name_in_the_root() {
    let mut cluster = Cluster::with_bucket("");
    let place =
        |rule| Op::ConfigureStorage(ConfigureStorage::SetRule { bucket: Some(BUCKET.into()), rule, force: true });
    cluster.done(ROOT, place(Some(Rule::MEMBERS)));
    cluster.done(ROOT, ops::delete_bucket(BUCKET));
    cluster.done(ROOT, change_location(location("us", &[US], 1), true, true));
    assert_eq!(cluster.refused(ROOT, create(BUCKET, "eu")), because(GroupRefusal::LocationRetained));
    assert_eq!(cycle(&mut cluster, ops::create_bucket(BUCKET)), [ROOT]);
    cluster.done(ROOT, place(None));
    assert_eq!(cycle(&mut cluster, ops::create_bucket(BUCKET)), [US]);
}

#[test]
fn version_6_retains_no_route() {
    let mut cluster = Cluster::new();
    cluster.at(ROOT).logic = 6;
    assert_eq!(cycle(&mut cluster, create(BUCKET, "eu")), [EU]);
    assert_eq!(groups::retained_route(cluster.state(ROOT), BUCKET).unwrap(), None);
}

#[test]
fn the_oldest_route_that_is_not_strict_is_forgotten_at_the_limit() {
    let mut cluster = Cluster::new();
    for number in 0..BUCKETS_MAX as u64 {
        let route = types::groups::Route::over(&Location { strict: number == 0, ..location("eu", &[EU], 1) }, &[EU]);
        let value = [vec![1], minicbor::to_vec((route, Timestamp(number))).unwrap()].concat();
        let write = Write { table: Table::Catalog, key: format!("Xkold-{number}").into(), value: Some(value.into()) };
        cluster.at(ROOT).state.apply(&[write]);
    }
    cluster.bulk(ROOT, [put_location("home", &[ROOT], 1).into(), create(BUCKET, "home")]);
    cluster.done(ROOT, ops::delete_bucket(BUCKET));
    let is_kept = |name| groups::retained_route(cluster.state(ROOT), name).unwrap().is_some();
    assert_eq!(["old-0", "old-1", "old-2", BUCKET].map(is_kept), [true, false, true, true]);
}

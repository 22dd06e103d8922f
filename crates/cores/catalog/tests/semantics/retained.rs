//! The quota and the placement rule of a deleted bucket.

use catalog::query;
use types::attributes::{BucketChange, ConfigureBucket, Quota};
use types::command::PutAccessKey;
use types::storage::{ConfigureStorage, Rule};
use types::{Op, Outcome, Refusal};

use crate::common::ops::{create_bucket, delete_bucket};
use crate::common::{BUCKET, World, bytes};

const QUOTA: Quota = Quota { bytes: Some(10), objects: None };

fn set_quota(quota: Quota) -> Op {
    Op::ConfigureBucket(ConfigureBucket { bucket: BUCKET.to_owned(), change: BucketChange::Quota(quota) })
}

fn set_rule(rule: Option<Rule>) -> Op {
    Op::ConfigureStorage(ConfigureStorage::SetRule { bucket: Some(BUCKET.to_owned()), rule, force: false })
}

/// A world whose limited bucket `principal` has just deleted. `root` is an administrator.
fn deleted_by(principal: &str, cluster_version: u32) -> World {
    let mut world = World::new();
    let root = PutAccessKey { access_key: "root".to_owned(), sealed: bytes("sealed"), description: String::new() };
    for op in [Op::PutAccessKey(root), set_quota(QUOTA), set_rule(Some(Rule::MEMBERS))] {
        assert_eq!(world.run(op), Outcome::Done);
    }
    (world.principal, world.logic) = (principal.to_owned(), cluster_version);
    assert_eq!(world.run(delete_bucket(BUCKET)), Outcome::Done);
    world
}

/// Creates the bucket again, and returns its limits.
fn recreated(mut world: World) -> (Quota, Option<Rule>) {
    assert_eq!(world.run(create_bucket(BUCKET)), Outcome::Done);
    assert_eq!(query::retained_quotas(&world.state).unwrap(), []);
    (query::bucket(&world.state, BUCKET).unwrap().unwrap().quota, query::rule(&world.state, BUCKET).unwrap())
}

#[test]
fn limits_outlive_a_bucket_from_cluster_version_6_unless_an_administrator_deletes_it() {
    for principal in ["owner", "root/session:job", "role/root/alice"] {
        assert_eq!(recreated(deleted_by(principal, 6)), (QUOTA, Some(Rule::MEMBERS)), "{principal}");
    }
    assert_eq!(recreated(deleted_by("root", 6)), (Quota::default(), None));
    assert_eq!(recreated(deleted_by("owner", 5)), (Quota::default(), None));
}

#[test]
fn retained_limits_can_be_removed() {
    let mut world = deleted_by("owner", 6);
    for op in [set_quota(Quota::default()), set_rule(None)] {
        assert_eq!(world.run(op.clone()), Outcome::Done);
        assert_eq!(world.refused(op), Refusal::NoSuchBucket);
    }
    assert_eq!(recreated(world), (Quota::default(), None));
}

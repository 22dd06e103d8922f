//! Bucket snapshots in a group: bodies that only a snapshot holds, the jobs, and writes to inherited keys.

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use node::{Author, Change as MemberChange, ChangeError, HistoryError, Node, StorageConfig, Usage};
use node::{RestoreScope, RestoredPage, Restoring, RollbackSettings};
use testkit::cluster::Group;
use testkit::requests::{self, bytes, create_bucket, delete, if_absent, put, put_encrypted, put_if};
use testkit::wait::within;
use types::history::{Change, Point, Schedule};
use types::{Op, Outcome, Refusal, ReplicaId, Timestamp};

use crate::repository;
use crate::shards::{self, set_code};
use crate::storage::{LEN, TIMEOUT, chunks, code_over_clouds, rot, scrub, sweep};

/// One bucket for each place that a body can be in: full copies, shards on the members, and external vaults.
const BUCKETS: [&str; 3] = ["copies", "coded", "photos"];

fn v1() -> Point {
    Point::Snapshot("v1".to_owned())
}

async fn change(node: &Node, bucket: &str, change: Change) -> Outcome {
    let outcome = requests::write(node, change.of(bucket)).await.outcome;
    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    outcome
}

async fn snapshot(node: &Node, bucket: &str, name: &str) {
    change(node, bucket, Change::Create { name: name.to_owned(), retain_until_ms: None }).await;
}

async fn read(node: &Node, bucket: &str, key: &str) -> Option<Vec<u8>> {
    within(TIMEOUT, async || node.catch_up(bucket, key).await.ok()).await;
    requests::read(node, bucket, key).await
}

async fn read_at(node: &Node, bucket: &str, key: &str, point: &Point) -> Option<Vec<u8>> {
    within(TIMEOUT, async || node.view_at(bucket, point).await.ok()).await;
    let object = node.object_at(bucket, key, point, &|_| node::Detail::Bytes).unwrap()?;
    let pieces: Vec<Bytes> = node.body(&object, 0..object.row.len).try_collect().await.unwrap();
    Some(pieces.concat())
}

/// The objects that each of [`BUCKETS`] has in its snapshot.
fn objects(bucket: &str) -> [(&'static str, Vec<u8>); 3] {
    let seed = 10 * BUCKETS.iter().position(|name| *name == bucket).unwrap() as u64;
    [("small", bytes(seed, 100)), ("large", bytes(seed + 1, LEN)), ("encrypted", bytes(seed + 2, LEN))]
}

async fn expect_snapshots(node: &Node) {
    for bucket in BUCKETS {
        for (key, body) in objects(bucket) {
            assert!(read_at(node, bucket, key, &v1()).await == Some(body), "{bucket}/{key}");
            assert_eq!(read(node, bucket, key).await, None);
        }
    }
}

async fn expect_retained(node: &Node, bucket: &str, objects: u64, bytes: usize) {
    let expected = Usage { objects, bytes: bytes as u64 };
    within(TIMEOUT, async || node.retained(bucket).filter(|retained| *retained == expected)).await;
}

async fn replace(group: &mut Group, old: u32, new: u32, through: u32) {
    within(TIMEOUT, async || {
        match group.node(through).change(MemberChange::Replace(ReplicaId(old), ReplicaId(new))).await {
            Ok(_) | Err(ChangeError::Member(_) | ChangeError::NoMember(_)) => Some(()),
            Err(ChangeError::Refused(_) | ChangeError::Absent(_) | ChangeError::Consensus(_)) => None,
            Err(error) => panic!("{error}"),
        }
    })
    .await;
    group.is_ready(new).await;
    group.stop_node(old).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_that_only_a_snapshot_holds_outlive_every_member_and_are_in_backups() {
    let storage = StorageConfig { cache_len: 0, ..StorageConfig::default() };
    let (mut group, safe) = (shards::start(3, 6, storage).await, tempfile::tempdir().unwrap());
    let node = group.node(1);
    create_bucket(node, "copies").await;
    create_bucket(node, "coded").await;
    set_code(node, "coded", 2, 1).await;
    code_over_clouds(node, group.folder()).await;
    for bucket in BUCKETS {
        for (key, body) in objects(bucket) {
            match key {
                "encrypted" => put_encrypted(node, bucket, key, &body).await,
                _ => put(node, bucket, key, &body).await,
            };
        }
        snapshot(node, bucket, "v1").await;
        for (key, _) in objects(bucket) {
            delete(group.node(2), bucket, key).await;
        }
        expect_retained(node, bucket, 3, 100 + 2 * LEN).await;
    }
    sweep(node).await;

    // A scrub finds and rewrites a damaged file of such a body.
    // The file is one of "copies": a leftover copy of a coded body would be recoded, not rewritten.
    let [_, (_, intact), _] = objects("copies");
    let mut files = (1..=3).flat_map(|member| chunks(&group, member));
    let damaged = files.find(|path| std::fs::read(path).is_ok_and(|found| found == intact)).unwrap();
    rot(&damaged);
    scrub(node).await;
    within(TIMEOUT, async || std::fs::read(&damaged).ok().filter(|found| *found == intact)).await;

    for (old, new, through) in [(1, 4, 2), (2, 5, 4), (3, 6, 4)] {
        replace(&mut group, old, new, through).await;
    }
    for member in 4..=6 {
        expect_snapshots(group.node(member)).await;
    }
    expect_retained(group.node(6), "coded", 3, 100 + 2 * LEN).await;

    let backups = repository::open(safe.path(), "k");
    repository::take(&backups, group.node(4), true).await.unwrap();
    group.stop().await;
    let (data, keys) = (safe.path().join("new"), safe.path().join("new-keys"));
    let restored = repository::restore(&backups, repository::wanted(safe.path(), "new")).await.unwrap();
    assert_eq!(recovery::verify::verify(&data, &keys, &mut |_| {}).unwrap().findings, []);
    let node = repository::serve(&data, &restored);
    expect_snapshots(&node).await;
    node.roll_back(&Author::default(), "coded", v1(), RollbackSettings::Restore).await.unwrap();
    assert!(read(&node, "coded", "large").await == Some(objects("coded")[1].1.clone()));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offline_backup_holds_history_and_pruning_releases_it() {
    let folder = tempfile::tempdir().unwrap();
    let config = node::NodeConfig { lifecycle_every: Duration::from_millis(50), ..requests::config(&folder) };
    let node = Node::start(config.clone()).unwrap();
    create_bucket(&node, "photos").await;
    put(&node, "photos", "large", &bytes(1, LEN)).await;
    put(&node, "photos", "small", b"old").await;
    snapshot(&node, "photos", "v1").await;
    delete(&node, "photos", "large").await;
    put(&node, "photos", "small", b"new").await;
    node.shutdown().await;
    drop(node);

    let (file, data) = (folder.path().join("backup"), folder.path().join("restored"));
    recovery::backup::backup(&config.data, &config.keys, &file, &mut |_| {}).unwrap();
    recovery::backup::restore(&file, &data, &config.keys, &mut |_| {}).unwrap();
    let node = Node::start(node::NodeConfig { data: data.clone(), ..config.clone() }).unwrap();
    assert!(read_at(&node, "photos", "large", &v1()).await == Some(bytes(1, LEN)));
    assert_eq!(read_at(&node, "photos", "small", &v1()).await.unwrap(), b"old");
    expect_retained(&node, "photos", 2, LEN + 3).await;

    change(&node, "photos", Change::Delete { name: "v1".to_owned() }).await;
    assert!(
        matches!(node.object_at("photos", "small", &v1(), &|_| node::Detail::Row), Err(HistoryError::Refused(_))),
        "it is not cached"
    );
    expect_retained(&node, "photos", 0, 0).await;
    node.shutdown().await;
    drop(node);
    let verified = recovery::verify::verify(&data, &config.keys, &mut |_| {}).unwrap();
    assert_eq!((verified.findings, verified.objects), (vec![], 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_is_seen_at_once_by_every_member_and_is_completed_in_the_background() {
    let group = shards::start(3, 3, StorageConfig::default()).await;
    let node = group.node(2);
    put(node, "photos", "changed", b"old").await;
    put(node, "photos", "deleted", b"old").await;
    snapshot(node, "photos", "v1").await;
    put(node, "photos", "changed", b"new").await;
    put(node, "photos", "added", b"new").await;
    delete(node, "photos", "deleted").await;
    let expect = async |expected: [Option<&str>; 3]| {
        for member in 1..=3 {
            for (key, body) in ["changed", "deleted", "added"].into_iter().zip(expected) {
                let found = read(group.node(member), "photos", key).await;
                assert_eq!(found.as_deref(), body.map(str::as_bytes), "{key} at {member}");
            }
        }
    };
    // This also fills the caches.
    expect([Some("new"), None, Some("new")]).await;
    let Outcome::Snapshot(undo) = change(node, "photos", Change::Rollback(v1())).await else { panic!("no snapshot") };
    expect([Some("old"), Some("old"), None]).await;
    within(TIMEOUT, async || node.bucket("photos").unwrap().unwrap().base().is_none().then_some(())).await;
    expect([Some("old"), Some("old"), None]).await;
    change(node, "photos", Change::Rollback(Point::Snapshot(undo.name))).await;
    expect([Some("new"), None, Some("new")]).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_a_fork_settle_their_keys_also_through_a_home() {
    let group = shards::start(3, 3, StorageConfig::default()).await;
    for key in ["a", "b", "c"] {
        put(group.node(1), "photos", key, &bytes(1, LEN)).await;
    }
    snapshot(group.node(1), "photos", "v1").await;
    change(group.node(1), "fork", Change::Fork { source: "photos".to_owned(), at: v1() }).await;
    let zone = types::command::PutZone {
        zone: "fork/".to_owned(),
        home: Some(ReplicaId(1)),
        holders: types::command::Holders::Nobody,
    };
    assert_eq!(requests::write(group.node(3), Op::PutZone(zone)).await.outcome, Outcome::Done);

    for member in [1, 3] {
        let (node, key) = (group.node(member), if member == 1 { "a" } else { "b" });
        let refused = put_if(node, "fork", key, &bytes(2, LEN), if_absent()).await.outcome;
        assert_eq!(refused, Outcome::Refused(Refusal::PreconditionFailed));
        let added = put_if(node, "fork", &format!("new {member}"), &bytes(2, LEN), if_absent()).await.outcome;
        assert!(matches!(added, Outcome::Written(_)), "{added:?}");
        assert!(read(node, "fork", &format!("new {member}")).await == Some(bytes(2, LEN)));
    }
    delete(group.node(3), "fork", "c").await;
    assert_eq!(read(group.node(2), "fork", "c").await, None);
    assert!(read(group.node(2), "photos", "c").await.is_some());
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_group_is_read_and_restored_by_time_and_keeps_its_schedule() {
    let group = shards::start(3, 3, StorageConfig::default()).await;
    let node = group.node(2);
    change(node, "photos", Change::SetWindow { keep_s: Some(3600), may_shorten: false }).await;
    put(node, "photos", "dir/a", b"old").await;
    let then = Point::Time(put(node, "photos", "other", b"old").await.order.timestamp);
    for key in ["dir/a", "dir/b", "other"] {
        put(node, "photos", key, b"new").await;
    }
    let now_ns = node::clock::now().wall_ns;
    assert_eq!(read_at(group.node(3), "photos", "dir/a", &then).await.unwrap(), b"old");
    let soon = Point::Time(Timestamp(now_ns + 200_000_000));
    assert_eq!(read_at(group.node(3), "photos", "dir/a", &soon).await.unwrap(), b"new");
    let tomorrow = Point::Time(Timestamp(now_ns + 86_400_000_000_000));
    assert!(matches!(node.view_at("photos", &tomorrow).await, Err(HistoryError::Future)));

    let scope = RestoreScope::Prefix("dir/".to_owned());
    let restoring = Restoring { at: then, scope, deletes_newer: false, after: None };
    let page = within(TIMEOUT, async || node.restore(&Author::default(), "photos", &restoring).await.ok()).await;
    assert_eq!(page, RestoredPage { written: 1, deleted: 0, next: None });
    for (key, body) in [("dir/a", b"old"), ("dir/b", b"new"), ("other", b"new")] {
        assert_eq!(read(node, "photos", key).await.unwrap(), body);
    }

    change(node, "photos", Change::SetSchedule(Some(Schedule { every_s: 1, keep: 1 }))).await;
    let names = || catalog::history::snapshots(&node.read(), "photos").unwrap().into_iter().map(|(name, _)| name);
    let first = within(TIMEOUT, async || names().next()).await;
    within(TIMEOUT, async || names().next().filter(|name| *name != first)).await;
    assert_eq!(names().count(), 1);
    group.stop().await;
}

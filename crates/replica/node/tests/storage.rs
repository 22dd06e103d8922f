//! Scrub, repair, rebalancing and external vaults, with directories as the vaults.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::TryStreamExt as _;
use node::{BodyError, Change, ChangeError, Node, RepairReport, ScrubStatus, StorageConfig, StorageError, WriteError};
use testkit::cluster::Group;
use testkit::disk::files;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::within;
use types::command::{CopyObject, Erase, Source};
use types::limits::CHUNK_LEN;
use types::object::{Checksum, ChecksumAlgorithm, ChecksumKind};
use types::storage::{Rule, VaultSpec};
use types::{Op, ReplicaId};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const LEN: usize = 140_000;
pub(crate) const CLOUDS: [&str; 3] = ["a", "b", "c"];

pub(crate) fn eager() -> StorageConfig {
    let (often, soon) = (Duration::from_millis(400), Duration::from_secs(1));
    let slow_margin = testkit::cluster::SLOW_MARGIN;
    StorageConfig { repair_every: often, repair_after: soon, grace: 2 * soon, slow_margin, ..StorageConfig::default() }
}

/// Three members at the newest cluster version, further nodes that wait, and `objects` objects in the bucket `photos`.
pub(crate) async fn start(nodes: u32, storage: StorageConfig, objects: u64) -> Group {
    let mut group = Group::found(nodes, 1, Duration::ZERO);
    group.founded_by(3);
    group.storage = storage;
    (1..=nodes).for_each(|node| group.start_node(node));
    create_bucket(group.node(1), "photos").await;
    for node in 4..=nodes {
        requests::write(group.node(1), Op::PutNode(group.entry_of(node))).await;
    }
    change(&group, Change::Upgrade).await;
    for seed in 0..objects {
        put(group.node(1), "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    group
}

/// A loaded machine may take a member for failed for a moment.
pub(crate) async fn change(group: &Group, change: Change) {
    within(TIMEOUT, async || match group.node(1).change(change).await {
        Ok(_) | Err(ChangeError::Upgraded(_) | ChangeError::Member(_)) => Some(()),
        Err(ChangeError::Refused(_) | ChangeError::Absent(_) | ChangeError::Consensus(_)) => None,
        Err(error) => panic!("{error}"),
    })
    .await;
}

pub(crate) fn stored(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            found.extend(stored(&path));
        } else if path.metadata().is_ok_and(|file| file.len() > 1000) && !path.to_string_lossy().contains('#') {
            found.push(path);
        }
    }
    found
}

pub(crate) fn chunks(group: &Group, node: u32) -> Vec<PathBuf> {
    stored(&group.folder().join(format!("{node}/vault")))
}

/// Whether each of `objects` bodies has exactly `copies` good copies on these members, and there is no other file.
pub(crate) fn has_copies(group: &Group, nodes: &[u32], objects: usize, copies: usize) -> Option<()> {
    let mut counts = BTreeMap::<String, usize>::new();
    for path in nodes.iter().flat_map(|node| chunks(group, *node)) {
        let digest = blake3::hash(&fs::read(&path).ok()?).to_hex().to_string();
        path.to_str()?.ends_with(&digest).then_some(())?;
        *counts.entry(digest).or_default() += 1;
    }
    (counts.len() == objects && counts.values().all(|count| *count == copies)).then_some(())
}

pub(crate) fn rot(path: &Path) {
    // In place: to a repair pass, a file that is being rewritten is missing and not damaged.
    let byte = fs::read(path).unwrap()[99] ^ 1;
    fs::OpenOptions::new().write(true).open(path).unwrap().write_all_at(&[byte], 99).unwrap();
}

pub(crate) async fn range(
    node: &Node,
    bucket: &str,
    key: &str,
    range: std::ops::Range<u64>,
) -> Result<Vec<u8>, BodyError> {
    within(TIMEOUT, async || node.catch_up(bucket, key).await.ok()).await;
    let object = node.object(bucket, key, None).unwrap().unwrap();
    Ok(node.body(&object, range).try_collect::<Vec<_>>().await?.concat())
}

pub(crate) async fn reads_all(node: &Node, objects: u64) {
    for seed in 0..objects {
        assert!(
            range(node, "photos", &format!("o{seed}"), 0..LEN as u64).await.unwrap() == bytes(seed, LEN),
            "o{seed}"
        );
    }
}

pub(crate) async fn scrub(node: &Node) -> ScrubStatus {
    within(TIMEOUT, async || {
        node.start_scrub(None).await.ok()?;
        Some(within(TIMEOUT, async || node.scrub_status().filter(|scrub| scrub.done)).await)
            .filter(|scrub| scrub.error.is_none())
    })
    .await
}

pub(crate) async fn reports(node: &Node, holds: impl Fn(&RepairReport) -> bool) {
    within(TIMEOUT, async || Some(node.health()).filter(|health| health.repair_is_current)?.repair.filter(&holds))
        .await;
}

pub(crate) fn spec(root: &Path, name: &str) -> VaultSpec {
    let directory = root.join(format!("cloud-{name}"));
    fs::create_dir_all(&directory).unwrap();
    VaultSpec { name: name.to_owned(), url: directory.display().to_string(), region: name.to_owned(), endpoint: None }
}

pub(crate) fn rule(vaults: &[&str], data: u8, parity: u8) -> Option<Rule> {
    Some(Rule { vaults: vaults.iter().map(|name| (*name).to_owned()).collect(), data, parity, ..Rule::MEMBERS })
}

pub(crate) async fn code_over_clouds(node: &Node, root: &Path) {
    for name in CLOUDS {
        within(TIMEOUT, async || node.add_vault("", spec(root, name)).await.ok()).await;
    }
    within(TIMEOUT, async || node.set_placement("", Some("photos".to_owned()), rule(&CLOUDS, 2, 1), false).await.ok())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn redundancy_returns_without_a_reader() {
    let mut group = start(3, StorageConfig { scrub_period: Duration::from_secs(3), ..eager() }, 8).await;
    let victims = chunks(&group, 1);
    victims[..3].iter().for_each(|path| fs::remove_file(path).unwrap());
    victims[3..6].iter().for_each(|path| rot(path));
    within(TIMEOUT, async || has_copies(&group, &[1, 2, 3], 8, 2)).await;
    let dead = if chunks(&group, 2).len() >= chunks(&group, 3).len() { 2 } else { 3 };
    // A damaged copy counts at the node whose scrub or repair pass finds it.
    let found_by_others: u64 = [2, 3].map(|node| group.node(node).health().counters.damaged_copies).iter().sum();
    group.stop_node(dead).await;
    within(TIMEOUT, async || has_copies(&group, &[1, 5 - dead], 8, 2)).await;
    let health = group.node(1).health();
    assert!(health.unreachable.contains(&dead) && health.failures_tolerated == 0, "{health:?}");
    assert!(found_by_others + health.counters.damaged_copies >= 3, "{found_by_others} and {health:?}");
    chunks(&group, 1).iter().for_each(|path| fs::remove_file(path).unwrap());
    reads_all(group.node(1), 8).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn growing_to_five_leaves_three_copies_spread_over_all() {
    let group = start(5, eager(), 40).await;
    for node in [4, 5] {
        change(&group, Change::Add(ReplicaId(node))).await;
    }
    // Each member holds 24 of 40 on average. The writer began with all 40.
    let is_even = || (1..=5).all(|node| (8..=38).contains(&chunks(&group, node).len()));
    within(2 * TIMEOUT, async || is_even().then(|| has_copies(&group, &[1, 2, 3, 4, 5], 40, 3))?).await;
    reads_all(group.node(5), 40).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_object_is_named_by_scrub_and_by_the_change_that_it_blocks() {
    let group = start(4, StorageConfig::default(), 1).await;
    (1..=3).flat_map(|node| chunks(&group, node)).for_each(|path| rot(&path));
    put(group.node(1), "photos", "good", &bytes(9, LEN)).await;
    assert!(range(group.node(1), "photos", "o0", 0..LEN as u64).await.is_err());
    let found = scrub(group.node(2)).await.findings;
    assert_eq!((found.report.lost, found.objects.len(), found.objects[0].key.as_str()), (1, 1, "o0"), "{found:?}");
    let replace = Change::Replace(ReplicaId(3), ReplicaId(4));
    let refused = group.node(1).change(replace).await.unwrap_err().to_string();
    assert!(refused.contains("s3://photos/o0") && !refused.contains("photos/good"), "{refused}");
    within(TIMEOUT, async || group.node(1).force_change(replace).await.ok()).await;
    assert!(group.node(1).membership().has(ReplicaId(4)));
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chunk_that_cannot_be_opened_is_not_lost_and_does_not_count_as_scrubbed() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(requests::config(&folder)).unwrap();
    create_bucket(&node, "photos").await;
    // Root ignores a file's mode. A link to this path cannot be opened, and is listed with the length of the last chunk.
    let target = "../version/x";
    put(&node, "photos", "o0", &bytes(0, CHUNK_LEN + target.len())).await;
    let is_last = |path: &PathBuf| path.metadata().unwrap().len() == target.len() as u64;
    let chunk = files(&folder.path().join("data/vault")).into_iter().find(is_last).unwrap();
    let (link, intact) = (folder.path().join("link"), folder.path().join("intact"));
    fs::hard_link(&chunk, &intact).unwrap();
    std::os::unix::fs::symlink(target, &link).and_then(|()| fs::rename(&link, &chunk)).unwrap();
    let found = scrub(&node).await.findings;
    assert_eq!((found.report.unavailable, found.report.lost, found.report.damaged), (1, 0, 0), "{found:?}");
    assert!(found.problems.iter().any(|problem| problem.contains("os error")), "{found:?}");
    assert_eq!(node.health().scrubbed_ms, None);
    fs::rename(&intact, &chunk).unwrap();
    assert_eq!(scrub(&node).await.findings.report.unavailable, 0);
    within(TIMEOUT, async || node.health().scrubbed_ms).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_copy_outlives_the_members_that_first_stored_it() {
    let mut group = start(5, StorageConfig::default(), 1).await;
    let plain = bytes(0, LEN);
    let placed = requests::place(group.node(1).place_encrypted().unwrap(), &plain).await;
    let put = requests::put_object("photos", "copy", &plain, placed);
    let anew = types::object::EncryptedBody {
        body: put.body,
        digest: put.digest,
        md5: put.md5,
        sealed_key: put.sealed_key.unwrap(),
    };
    for (old, new) in [(2, 4), (3, 5)] {
        change(&group, Change::Replace(ReplicaId(old), ReplicaId(new))).await;
        group.is_ready(new).await;
        group.stop_node(old).await;
    }
    let copy = CopyObject {
        source: Source { bucket: "photos".to_owned(), key: "o0".to_owned(), ..Source::default() },
        bucket: "photos".to_owned(),
        key: "copy".to_owned(),
        expect: Some(*blake3::hash(&plain).as_bytes()),
        checksum: Some(Checksum {
            algorithm: ChecksumAlgorithm::Crc32,
            kind: ChecksumKind::FullObject,
            value: vec![0; 4].into(),
        }),
        encrypted: true,
        anew: Some(Box::new(anew)),
        ..CopyObject::default()
    };
    let written = requests::write(group.node(1), Op::CopyObject(copy)).await;
    assert!(matches!(written.outcome, types::Outcome::Written(_)), "{written:?}");
    group.stop_node(1).await;
    assert!(range(group.node(4), "photos", "copy", 0..LEN as u64).await.unwrap() == plain);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_moves_little_and_a_repeated_read_nothing() {
    let group = start(3, StorageConfig::default(), 0).await;
    let large = bytes(1, 3 << 20);
    put(group.node(1), "photos", "large", &large).await;
    let reader = group.node((2..=3).find(|node| chunks(&group, *node).is_empty()).unwrap());
    assert_eq!(range(reader, "photos", "large", 2_000_000..2_000_001).await.unwrap(), [large[2_000_000]]);
    assert_eq!(reader.health().counters.fetched_bytes, 64 << 10);
    assert!(range(reader, "photos", "large", 1 << 20..3 << 20).await.unwrap() == large[1 << 20..]);
    assert_eq!(reader.health().counters.fetched_bytes, (64 << 10) + (2 << 20));
    for _ in 0..3 {
        assert!(range(reader, "photos", "large", 0..3 << 20).await.unwrap() == large);
        assert_eq!(reader.health().counters.fetches, 3);
    }
    code_over_clouds(group.node(1), group.folder()).await;
    put(group.node(1), "photos", "coded", &large).await;
    let read = || reader.health().vaults.iter().map(|vault| vault.traffic.read_bytes).sum::<u64>();
    for at in [0, (3 << 19) - 1, 3 << 19, (3 << 20) - 1] {
        let before = read();
        assert_eq!(range(reader, "photos", "coded", at..at + 1).await.unwrap(), [large[at as usize]]);
        assert!((1..=256 << 10).contains(&(read() - before)), "{at}: {}", read() - before);
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn coded_bodies_move_in_survive_any_vault_and_move_out() {
    let group = start(3, StorageConfig { cache_len: 0, ..eager() }, 3).await;
    let (node, root) = (group.node(1), group.folder());
    let cloud = |name: &str| root.join(format!("cloud-{name}"));
    code_over_clouds(node, root).await;
    let unsafe_rule = node.set_placement("", None, rule(&["a"], 1, 0), false).await;
    assert!(matches!(unsafe_rule, Err(StorageError::Invalid(reason)) if reason.contains("region")));
    assert!(matches!(node.drain_vault("", "a", true).await, Err(StorageError::Invalid(_))));
    let is_coded = |count| {
        (CLOUDS.iter().all(|name| stored(&cloud(name)).len() == count)).then(|| has_copies(&group, &[1, 2, 3], 0, 0))?
    };
    within(TIMEOUT, async || is_coded(3)).await;
    let pieces: Vec<Vec<u8>> =
        CLOUDS.iter().flat_map(|name| stored(&cloud(name))).map(|path| fs::read(path).unwrap()).collect();
    assert!(pieces.concat().len() * 100 <= 3 * LEN * 155);
    let start = bytes(0, 32);
    assert!(!pieces.iter().any(|piece| piece[..100].windows(32).any(|window| window == start)), "pieces are encrypted");

    // One vault holds other pieces than it should; then another one is emptied.
    let swapped = stored(&cloud("a"));
    fs::copy(&swapped[0], &swapped[1]).unwrap();
    rot(&swapped[0]);
    reads_all(group.node(2), 3).await;
    scrub(node).await;
    fs::remove_dir_all(cloud("b")).and_then(|()| fs::create_dir(cloud("b"))).unwrap();
    reads_all(group.node(3), 3).await;
    within(TIMEOUT, async || node.adopt_vault("b").await.ok()).await;
    within(TIMEOUT, async || is_coded(3)).await;

    // With one vault down, a write becomes two copies; with two down, it is refused.
    fs::rename(cloud("c"), root.join("away-c")).unwrap();
    put(node, "photos", "o3", &bytes(3, LEN)).await;
    reads_all(group.node(2), 4).await;
    fs::rename(cloud("b"), root.join("away-b")).unwrap();
    let mut writer = node.place().unwrap();
    writer.set_bucket("photos");
    writer.write(bytes(4, LEN).into()).await.unwrap();
    assert!(matches!(writer.finish().await, Err(WriteError::Vaults(reason)) if reason.contains("vault b")));
    assert!(matches!(range(node, "photos", "o0", 0..LEN as u64).await, Err(BodyError::Unavailable(_))));
    fs::rename(root.join("away-b"), cloud("b")).and_then(|()| fs::rename(root.join("away-c"), cloud("c"))).unwrap();
    reports(node, |report| {
        report.bodies == 4
            && report.vault_bytes.len() == 3
            && report.vault_bytes.values().all(|len| (280_000..290_000).contains(len))
    })
    .await;

    node.set_placement("", Some("photos".to_owned()), None, false).await.unwrap();
    for name in CLOUDS {
        within(TIMEOUT, async || node.remove_vault("", name, false).await.ok()).await;
    }
    within(TIMEOUT, async || has_copies(&group, &[1, 2, 3], 4, 2)).await;
    reads_all(group.node(3), 4).await;
    group.stop().await;
}

pub(crate) fn erase(key: &str) -> Op {
    Op::Erase(Erase { bucket: "photos".to_owned(), key: key.to_owned(), told: None, spans_forks: false })
}

/// An erasure also runs a sweep of the garbage collector.
pub(crate) async fn sweep(node: &Node) {
    let erasure = requests::write(node, erase("nothing")).await.order;
    let is_swept = |reason: &String| reason.contains("two hours");
    within(TIMEOUT, async || {
        let members = node.erasure(erasure).await.unwrap()?.members;
        members.iter().all(|member| member.done.as_ref().err().is_none_or(is_swept)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_surplus_piece_is_reported_once() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(requests::config(&folder)).unwrap();
    create_bucket(&node, "photos").await;
    code_over_clouds(&node, folder.path()).await;
    // With one vault away, the write becomes full copies, which are surplus once the shards exist.
    let (cloud, away) = (folder.path().join("cloud-c"), folder.path().join("away"));
    fs::rename(&cloud, &away).unwrap();
    put(&node, "photos", "o0", &bytes(0, LEN)).await;
    fs::rename(&away, &cloud).unwrap();
    within(TIMEOUT, async || (scrub(&node).await.findings.report.surplus == 2).then_some(())).await;
    rot(stored(&folder.path().join("cloud-a"))
        .iter()
        .find(|path| path.to_string_lossy().ends_with("1-0-0.v1"))
        .unwrap());
    let (first, second) = (scrub(&node).await.findings, scrub(&node).await.findings);
    assert_eq!((first.report.damaged, second.report.damaged), (1, 0), "{second:?}");
    assert_eq!(first.report.vault_bytes, second.report.vault_bytes);
    node.shutdown().await;
}

#[test]
fn a_cancelled_scrub_checks_no_further_body() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let group = runtime.block_on(Box::pin(start(3, StorageConfig::default(), 2)));
    let node = group.node(1);
    // On this runtime, the scrub cannot begin before the test awaits something.
    let one_thread = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    one_thread.block_on(async {
        assert!(!node.cancel_scrub("ada").unwrap());
        within(TIMEOUT, async || node.start_scrub(None).await.ok()).await;
        assert!(node.cancel_scrub("ada").unwrap() && !node.cancel_scrub("bob").unwrap());
        let has_ended = |job: &node::JobStatus| job.name == "requested-scrub" && job.last_success_ms.is_some();
        within(TIMEOUT, async || node.jobs().into_iter().find(has_ended)).await;
        let cancelled = node.scrub_status().unwrap();
        assert_eq!(
            (cancelled.error.as_deref(), cancelled.findings.report.bodies),
            (Some("it was cancelled by ada"), 0)
        );
        assert_eq!(scrub(node).await.findings.report.bodies, 2);

        within(TIMEOUT, async || node.accept_ledger_loss("ada").await.ok()).await;
        assert!(matches!(node.cancel_scrub("ada"), Err(StorageError::Invalid(_))));
    });
}

//! Erasure coding on the members: writes and reads with members down, recoding, membership changes, scrub and erasure.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use node::{BodyError, Change, Node, StartError, StorageConfig, StorageError, WriteError};
use testkit::cluster::Group;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::{eventually, within};
use types::command::{CopyObject, Source};
use types::storage::Rule;
use types::{Op, ReplicaId};

use crate::storage::{
    CLOUDS, LEN, TIMEOUT, change, chunks, code_over_clouds, eager, erase, has_copies, range, reads_all, reports, rot,
    rule, scrub, stored,
};

/// `members` members at the newest cluster version, further nodes that wait, and the bucket `photos`.
pub(crate) async fn start(members: u32, nodes: u32, storage: StorageConfig) -> Group {
    let mut group = Group::found(nodes, 1, Duration::ZERO);
    group.founded_by(members);
    group.storage = storage;
    (1..=nodes).for_each(|node| group.start_node(node));
    create_bucket(group.node(1), "photos").await;
    for node in members + 1..=nodes {
        requests::write(group.node(1), Op::PutNode(group.entry_of(node))).await;
    }
    change(&group, Change::Upgrade).await;
    group
}

pub(crate) async fn set_code(node: &Node, bucket: &str, data: u8, parity: u8) {
    within(TIMEOUT, async || {
        match node.set_placement("", Some(bucket.to_owned()), rule(&[], data, parity), false).await {
            Err(StorageError::Write(_)) => None,
            set => Some(set),
        }
    })
    .await
    .unwrap();
}

/// Writes the objects of `reads_all`. On a loaded machine a member may be suspected for a moment, and the write would then be
/// stored as full copies, so a scrub follows if there are any.
pub(crate) async fn put_coded(group: &Group, objects: u64) {
    for seed in 0..objects {
        put(group.node(1), "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    if group.node(1).health().counters.uncoded_chunks > 0 {
        within(TIMEOUT, async || (scrub(group.node(1)).await.findings.report.moving == 0).then_some(())).await;
        let all = (1..=group.nodes.len() as u32).flat_map(|node| chunks(group, node));
        all.filter(|path| !is_shard(path)).for_each(|path| drop(fs::remove_file(path)));
    }
}

pub(crate) fn is_shard(path: &Path) -> bool {
    path.extension().is_some()
}

fn shards(group: &Group, node: u32) -> Vec<PathBuf> {
    let mut files = chunks(group, node);
    files.retain(|path| is_shard(path));
    files.sort();
    files
}

/// Whether these nodes hold just the shards of `count` chunks under one code, spread evenly.
pub(crate) fn is_coded(group: &Group, nodes: &[u32], count: usize, (data, parity): (usize, usize)) -> Option<()> {
    let (width, mut stripes) = (data + parity, BTreeMap::<String, Vec<(u32, String)>>::new());
    for (node, path) in nodes.iter().flat_map(|node| chunks(group, *node).into_iter().map(|path| (*node, path))) {
        let (stripe, shard) = path.file_name()?.to_str()?.strip_suffix(".v1")?.rsplit_once('-')?;
        stripe.ends_with(&format!("-{data}-{parity}")).then_some(())?;
        stripes.entry(stripe.to_owned()).or_default().push((node, shard.to_owned()));
    }
    let is_whole = |shards: &Vec<(u32, String)>| {
        let (holders, numbers): (BTreeSet<_>, BTreeSet<_>) = shards.iter().cloned().unzip();
        (shards.len(), numbers.len(), holders.len()) == (width, width, width.min(nodes.len()))
    };
    (stripes.len() == count && stripes.values().all(is_whole)).then_some(())
}

async fn restart(group: &mut Group, nodes: &[u32], storage: StorageConfig, while_stopped: impl FnOnce(&Group)) {
    for node in nodes {
        group.stop_node(*node).await;
    }
    while_stopped(group);
    group.storage = storage;
    for node in nodes {
        // A request of another member's repair pass can keep the stopped node's state open for a moment.
        let began = Instant::now();
        while let Err(error) = group.try_start_node(*node) {
            assert!(matches!(error, StartError::State(_)) && began.elapsed() < TIMEOUT, "{error}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Without a cache, every read has to reach the shards.
fn uncached(storage: StorageConfig) -> StorageConfig {
    StorageConfig { cache_len: 0, ..storage }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_and_two_survives_two_members_and_writes_continue_as_copies() {
    const ALL: [u32; 5] = [1, 2, 3, 4, 5];
    let mut group = start(5, 5, uncached(eager())).await;
    set_code(group.node(1), "photos", 3, 2).await;
    let large = bytes(99, (4 << 20) + 1000);
    put(group.node(2), "photos", "large", &large).await;
    requests::put_encrypted(group.node(3), "photos", "secret", &bytes(98, LEN)).await;
    put_coded(&group, 6).await;
    // The shards of the last 1,000 bytes are too short to be listed here.
    within(TIMEOUT, async || is_coded(&group, &ALL, 8, (3, 2))).await;
    let len: u64 = ALL.iter().flat_map(|node| chunks(&group, *node)).map(|path| path.metadata().unwrap().len()).sum();
    assert!(len * 100 <= (large.len() + 7 * LEN) as u64 * 168, "{len}");

    // A short range moves a block and not the chunk. The second one lies in two shards.
    let before = group.node(1).health().counters.fetched_bytes;
    for wanted in [70_000..70_010, 1_398_000..1_398_300] {
        let read = range(group.node(1), "photos", "large", wanted.start as u64..wanted.end as u64).await.unwrap();
        assert!(read == large[wanted]);
    }
    assert!(group.node(1).health().counters.fetched_bytes - before < 1 << 20);

    group.stop_node(4).await;
    put(group.node(1), "photos", "o6", &bytes(6, LEN)).await;
    group.stop_node(5).await;
    put(group.node(2), "photos", "o7", &bytes(7, LEN)).await;
    let copies =
        |group: &Group| [1, 2, 3].map(|node| chunks(group, node).iter().filter(|path| !is_shard(path)).count());
    assert_eq!(copies(&group), [2; 3], "a write with a member down survives two more failures");
    reads_all(group.node(3), 8).await;
    assert!(range(group.node(1), "photos", "large", 0..large.len() as u64).await.unwrap() == large);
    assert!(range(group.node(3), "photos", "large", 3_000_000..3_000_009).await.unwrap() == large[3_000_000..][..9]);
    assert!(range(group.node(2), "photos", "secret", 0..LEN as u64).await.unwrap() == bytes(98, LEN));
    assert!(group.node(3).health().counters.decoded_chunks > 0);
    let found = scrub(group.node(1)).await.findings.report;
    assert_eq!((found.under_replicated, found.moving, found.unavailable + found.lost), (8, 2, 0), "{found:?}");
    assert_eq!(copies(&group), [2; 3], "repair does not expand shards into copies");

    [4, 5].into_iter().for_each(|node| group.start_node(node));
    eventually(async || is_coded(&group, &ALL, 10, (3, 2)).ok_or("the copies are not coded")).await;
    reads_all(group.node(5), 8).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spare_member_takes_the_shard_of_one_that_cannot_store_it() {
    let group = start(4, 4, uncached(StorageConfig::default())).await;
    set_code(group.node(1), "photos", 2, 1).await;
    // Without its marker, a member's vault refuses writes.
    let marker = |node: u32| group.folder().join(format!("{node}/vault/version"));
    fs::remove_file(marker(3)).unwrap();
    put_coded(&group, 12).await;
    assert!(is_coded(&group, &[1, 2, 4], 12, (2, 1)).is_some());
    reads_all(group.node(3), 12).await;
    // With the writer's own vault out too, two shards are not enough, and the others store full copies.
    fs::remove_file(marker(1)).unwrap();
    put(group.node(1), "photos", "o12", &bytes(12, LEN)).await;
    assert!([2, 4].iter().all(|node| chunks(&group, *node).iter().any(|path| !is_shard(path))));
    fs::remove_file(marker(2)).unwrap();
    let mut writer = group.node(1).place().unwrap();
    writer.set_bucket("photos");
    writer.write(bytes(13, LEN).into()).await.unwrap();
    assert!(writer.finish().await.is_err(), "one member cannot hold a body safely");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_code_needs_the_cluster_version_and_must_survive_what_copies_do() {
    let group = Group::start(3, 1, Duration::ZERO).await;
    let node = group.node(1);
    let set = async |data, parity, force| {
        within(TIMEOUT, async || match node.set_placement("", None, rule(&[], data, parity), force).await {
            Err(StorageError::Write(error)) if !matches!(error, WriteError::Outdated { .. }) => None,
            set => Some(set),
        })
        .await
    };
    assert!(matches!(set(2, 1, false).await, Err(StorageError::Write(WriteError::Outdated { needed: 6, .. }))));
    change(&group, Change::Upgrade).await;
    let refusal = set(3, 1, false).await.unwrap_err().to_string();
    assert!(refusal.contains("survives the loss of 0 of 3 members, and full copies survive 1"), "{refusal}");
    for (data, parity) in [(2, 0), (0, 2), (12, 5), (255, 255)] {
        assert!(matches!(set(data, parity, true).await, Err(StorageError::Invalid(_))), "{data}+{parity}");
    }
    let warning = async || node.placement_warning(&within(TIMEOUT, async || node.placements().await.ok()).await.0);
    set(4, 2, false).await.unwrap();
    assert_eq!(warning().await, None);
    set(3, 1, true).await.unwrap();
    assert!(warning().await.unwrap().ends_with("it was forced"));
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_move_between_copies_codes_and_vaults() {
    let group = start(3, 3, uncached(eager())).await;
    let node = group.node(1);
    for seed in 0..3 {
        put(node, "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    // Reading all the while shows that no step removes what the next one has not replaced yet.
    let reaches = async |is_there: &dyn Fn() -> Option<()>| {
        within(TIMEOUT, async || {
            reads_all(group.node(3), 3).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
            is_there()
        })
        .await;
    };
    set_code(node, "photos", 2, 1).await;
    reaches(&|| is_coded(&group, &[1, 2, 3], 3, (2, 1))).await;
    reports(node, |report| report.shard_bytes == Some(report.member_bytes.values().sum())).await;
    code_over_clouds(node, group.folder()).await;
    reaches(&|| has_copies(&group, &[1, 2, 3], 0, 0)).await;
    set_code(node, "photos", 4, 2).await;
    let are_vaults_empty =
        || CLOUDS.iter().all(|name| stored(&group.folder().join(format!("cloud-{name}"))).is_empty());
    reaches(&|| is_coded(&group, &[1, 2, 3], 3, (4, 2)).filter(|()| are_vaults_empty())).await;
    set_code(node, "photos", 1, 0).await;
    reaches(&|| has_copies(&group, &[1, 2, 3], 3, 2)).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_stay_until_their_shards_have_been_read_back_and_while_another_bucket_wants_them() {
    let mut group = start(3, 3, StorageConfig::default()).await;
    create_bucket(group.node(1), "plain").await;
    for seed in 0..2 {
        put(group.node(1), "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    let source = Source { bucket: "photos".to_owned(), key: "o1".to_owned(), ..Source::default() };
    let copy = CopyObject { source, bucket: "plain".to_owned(), key: "shared".to_owned(), ..CopyObject::default() };
    requests::write(group.node(1), Op::CopyObject(copy)).await;
    set_code(group.node(1), "photos", 2, 1).await;
    within(TIMEOUT, async || (scrub(group.node(1)).await.findings.report.surplus == 2).then_some(())).await;
    let copies = |group: &Group| (1..=3).flat_map(|node| chunks(group, node)).filter(|path| !is_shard(path)).count();
    assert_eq!(copies(&group), 4, "the grace period has not ended");

    // The listings show all shards, but two of each three are damaged.
    let damage = |group: &Group| [1, 2].iter().flat_map(|node| shards(group, *node)).for_each(|path| rot(&path));
    restart(&mut group, &[1, 2, 3], uncached(eager()), damage).await;
    reports(group.node(1), |report| report.surplus == 0 && copies(&group) == 2).await;
    reads_all(group.node(3), 2).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_rebuilds_shards_and_names_an_object_with_too_few() {
    let group = start(3, 3, uncached(StorageConfig { scrub_period: Duration::from_secs(3), ..eager() })).await;
    set_code(group.node(1), "photos", 2, 1).await;
    put_coded(&group, 4).await;
    let victims = shards(&group, 2);
    let good: Vec<Vec<u8>> = victims.iter().map(|path| fs::read(path).unwrap()).collect();
    fs::copy(&victims[0], &victims[1]).unwrap();
    rot(&victims[0]);
    fs::remove_file(&victims[2]).unwrap();
    fs::write(&victims[3], &good[3][..5000]).unwrap();
    let is_restored = || victims.iter().zip(&good).all(|(path, good)| fs::read(path).is_ok_and(|now| now == *good));
    within(TIMEOUT, async || is_restored().then_some(())).await;

    let mut group = group;
    let damage = |group: &Group| [1, 2].iter().for_each(|node| rot(&shards(group, *node)[0]));
    restart(&mut group, &[1, 2, 3], uncached(StorageConfig::default()), damage).await;
    let lost = async || Some(scrub(group.node(3)).await.findings).filter(|found| found.report.lost > 0);
    let found = within(TIMEOUT, lost).await;
    assert_eq!((found.report.lost, found.objects.len()), (1, 1), "{found:?}");
    let read = range(group.node(3), "photos", &found.objects[0].key, 0..LEN as u64).await;
    assert!(matches!(read, Err(BodyError::Damaged(_) | BodyError::Unavailable(_))));
    assert_eq!((1..=3).map(|node| shards(&group, node).len()).sum::<usize>(), 12, "what is left stays");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_dead_members_are_replaced_one_after_the_other() {
    let mut group = start(5, 7, uncached(StorageConfig::default())).await;
    set_code(group.node(1), "photos", 3, 2).await;
    put_coded(&group, 6).await;
    group.stop_node(5).await;
    let refusal = within(TIMEOUT, async || {
        let refusal = group.node(1).change(Change::Remove(ReplicaId(4))).await.unwrap_err().to_string();
        refusal.contains("s3://photos/").then_some(refusal)
    });
    assert!(refusal.await.contains("could not be copied"), "without member 4, one more failure would lose objects");
    group.stop_node(4).await;
    for (old, new) in [(4, 6), (5, 7)] {
        change(&group, Change::Replace(ReplicaId(old), ReplicaId(new))).await;
        group.is_ready(new).await;
    }
    assert!([1, 2, 3, 6, 7].iter().flat_map(|node| chunks(&group, *node)).all(|path| is_shard(&path)));
    // The change has returned, so the objects survive two failures again.
    group.stop_node(2).await;
    group.stop_node(3).await;
    reads_all(group.node(6), 6).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_leave_with_no_member_while_the_cluster_shrinks_to_one() {
    let mut group = start(4, 4, uncached(StorageConfig::default())).await;
    set_code(group.node(1), "photos", 3, 1).await;
    put_coded(&group, 5).await;
    for node in [4, 3, 2] {
        change(&group, Change::Remove(ReplicaId(node))).await;
        group.stop_node(node).await;
        reads_all(group.node(1), 5).await;
        if node == 4 {
            // On three members the code survives no failure, so the change has written full copies.
            let copies = (1..=3).flat_map(|node| chunks(&group, node)).filter(|path| !is_shard(path));
            assert_eq!(copies.count(), 10);
            let warning = group.node(1).placement_warning(&Rule { data: 3, parity: 1, ..Rule::MEMBERS });
            assert!(warning.unwrap().ends_with("full copies instead"));
        }
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_code_and_the_chosen_faults_stay_when_members_join() {
    let group = start(4, 6, eager()).await;
    set_code(group.node(1), "photos", 2, 1).await;
    put_coded(&group, 8).await;
    change(&group, Change::Add(ReplicaId(5))).await;
    assert_eq!(group.node(1).membership().f, 2);
    within(TIMEOUT, async || is_coded(&group, &[1, 2, 3, 4, 5], 8, (2, 1))).await;
    let warning = group.node(1).placement_warning(&Rule { data: 2, parity: 1, ..Rule::MEMBERS });
    assert!(warning.unwrap().ends_with("and stays"));
    within(TIMEOUT, async || group.node(1).health().cluster.tolerates.filter(|figures| figures.members == 1)).await;

    change(&group, Change::Faults(1)).await;
    change(&group, Change::Add(ReplicaId(6))).await;
    assert_eq!(group.node(1).membership().f, 1);
    group.is_ready(6).await;
    reads_all(group.node(6), 8).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_moves_only_the_shards_of_the_replaced_member() {
    let mut group = start(4, 5, eager()).await;
    // Without these rows the founders would share one region, and the successor, alone in another, would get a shard of every body.
    for node in 1..=4 {
        requests::write(group.node(1), Op::PutNode(group.entry_of(node))).await;
    }
    set_code(group.node(1), "photos", 2, 1).await;
    put_coded(&group, 12).await;
    let names = |group: &Group, nodes: [u32; 4]| {
        let name = |path: PathBuf| path.file_name().unwrap().to_owned();
        nodes.map(|node| shards(group, node).into_iter().map(name).collect::<BTreeSet<_>>())
    };
    // A spare may have stood in for a slow member.
    within(TIMEOUT, async || (scrub(group.node(1)).await.findings.report.moving == 0).then_some(())).await;
    within(TIMEOUT, async || is_coded(&group, &[1, 2, 3, 4], 12, (2, 1))).await;
    let before = names(&group, [1, 2, 3, 4]);
    change(&group, Change::Replace(ReplicaId(2), ReplicaId(5))).await;
    group.stop_node(2).await;
    group.is_ready(5).await;
    within(TIMEOUT, async || (scrub(group.node(1)).await.findings.report.moving == 0).then_some(())).await;
    assert_eq!(names(&group, [1, 5, 3, 4]), before);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_follow_a_replacement_and_spread_to_a_new_member() {
    let mut group = start(3, 5, uncached(eager())).await;
    set_code(group.node(1), "photos", 2, 1).await;
    put_coded(&group, 16).await;
    // This body is stored before the change, and named after it.
    let late = requests::put_op(group.node(1), "photos", "o16", &bytes(16, LEN), Default::default()).await;
    change(&group, Change::Replace(ReplicaId(2), ReplicaId(4))).await;
    group.stop_node(2).await;
    group.is_ready(4).await;
    requests::write(group.node(1), late).await;
    restart(&mut group, &[3], uncached(eager()), |group| {
        chunks(group, 3).iter().for_each(|path| fs::remove_file(path).unwrap());
    })
    .await;
    reads_all(group.node(4), 17).await;
    group.is_ready(3).await;
    change(&group, Change::Add(ReplicaId(5))).await;
    within(TIMEOUT, async || is_coded(&group, &[1, 3, 4, 5], 17, (2, 1)).filter(|()| shards(&group, 5).len() > 3))
        .await;
    reads_all(group.node(5), 17).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_removes_the_shards_on_every_member() {
    let group = start(3, 3, StorageConfig::default()).await;
    set_code(group.node(1), "photos", 2, 1).await;
    put_coded(&group, 2).await;
    requests::write(group.node(2), erase("o1")).await;
    within(TIMEOUT, async || is_coded(&group, &[1, 2, 3], 1, (2, 1))).await;
    reads_all(group.node(3), 1).await;
    group.stop().await;
}

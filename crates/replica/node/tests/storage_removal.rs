//! Erasure and garbage collection of large bodies, on members and in vaults.

use std::fs;
use std::time::Duration;

use futures::TryStreamExt as _;
use node::{Change, Node, StorageConfig};
use testkit::cluster::Group;
use testkit::disk::files;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::within;
use types::ReplicaId;

use crate::storage::{
    CLOUDS, LEN, TIMEOUT, chunks, code_over_clouds, eager, erase, reads_all, reports, scrub, start, stored, sweep,
};

#[tokio::test(flavor = "multi_thread")]
async fn erasure_reaches_vaults_and_a_restored_node_leaves_its_source_alone() {
    let folder = tempfile::tempdir().unwrap();
    let config = || node::NodeConfig { storage: eager(), ..requests::config(&folder) };
    let pieces =
        || CLOUDS.iter().flat_map(|name| stored(&folder.path().join(format!("cloud-{name}")))).collect::<Vec<_>>();
    let node = Node::start(config()).unwrap();
    create_bucket(&node, "photos").await;
    code_over_clouds(&node, folder.path()).await;
    for seed in 0..3 {
        put(&node, "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    requests::write(&node, erase("o2")).await;
    within(TIMEOUT, async || (pieces().len() == 6).then_some(())).await;
    node.shutdown().await;
    drop(node);
    assert!(files(&folder.path().join("data/vault")).len() <= 1, "no body is on the node's disk");

    let source = pieces();
    fs::write(folder.path().join("data/restored"), "").unwrap();
    let node = Node::start(config()).unwrap();
    reads_all(&node, 2).await;
    within(TIMEOUT, async || (pieces().len() == 12).then_some(())).await;
    let erasure = requests::write(&node, erase("o1")).await.order;
    within(TIMEOUT, async || (pieces().len() == 9).then_some(())).await;
    let status = async || node.erasure(erasure).await.unwrap();
    let waits_for = within(TIMEOUT, async || {
        let status = status().await?;
        assert!(!status.is_final(), "the source's directories still hold the object");
        status.members[0].done.clone().err().filter(|reason| reason.contains("inherited"))
    })
    .await;
    let inherited = node.health().vaults.into_iter().filter(|vault| vault.state == "inherited");
    let inherited: Vec<String> = inherited.map(|vault| vault.name).collect();
    assert!(waits_for.contains(&format!("vault remove {}", inherited[0])), "{waits_for}");
    for name in &inherited {
        within(TIMEOUT, async || node.remove_vault("", name, false).await.ok()).await;
    }
    within(TIMEOUT, async || status().await.filter(node::Erasure::is_final)).await;
    assert!(source.iter().all(|piece| piece.exists()));
    node.shutdown().await;
}

/// The member without a copy of the only object, and a download of that object which has not read anything yet.
async fn begin_download(group: &Group) -> (&Node, node::BodyStream) {
    let reader = group.node((2..=3).find(|node| chunks(group, *node).is_empty()).unwrap());
    within(TIMEOUT, async || reader.catch_up("photos", "o0").await.ok()).await;
    let object = reader.object("photos", "o0", None).unwrap().unwrap();
    (reader, reader.body(&object, 0..LEN as u64))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_that_outlasts_an_erasure_caches_nothing() {
    let group = start(3, StorageConfig::default(), 1).await;
    let (reader, download) = begin_download(&group).await;
    put(group.node(1), "photos", "o0", b"newer").await;
    let erasure = requests::write(reader, erase("o0")).await.order;
    let has_purged = |member: &node::Standing| member.done.as_ref().err().is_none_or(|why| why.contains("two hours"));
    within(TIMEOUT, async || reader.erasure(erasure).await.unwrap().filter(|it| it.members.iter().all(has_purged)))
        .await;
    assert!(download.try_collect::<Vec<_>>().await.unwrap().concat() == bytes(0, LEN));
    assert_eq!(reader.health().cache_bytes, 0);
    group.stop().await;
}

/// A backup pins its bodies in the same way.
#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_keeps_a_body_that_another_member_reads() {
    let group = start(3, StorageConfig::default(), 1).await;
    let (reader, download) = begin_download(&group).await;
    let erasure = requests::write(reader, erase("o0")).await.order;
    let status = async || reader.erasure(erasure).await.unwrap();
    let waits = |member: &node::Standing| member.done.as_ref().is_err_and(|why| why.contains("may still read"));
    within(TIMEOUT, async || status().await.filter(|status| status.members.iter().all(waits))).await;
    assert!(download.try_collect::<Vec<_>>().await.unwrap().concat() == bytes(0, LEN));
    within(2 * TIMEOUT, async || status().await.filter(node::Erasure::is_final)).await;
    assert!((1..=3).all(|node| chunks(&group, node).is_empty()));
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_still_waits_for_the_vaults_when_the_member_that_listed_them_has_left() {
    let group = start(3, StorageConfig::default(), 0).await;
    code_over_clouds(group.node(1), group.folder()).await;
    // An upload whose command never comes.
    let _abandoned = requests::put_op(group.node(1), "photos", "o0", &bytes(0, LEN), requests::if_absent()).await;
    put(group.node(1), "photos", "o0", b"small").await;
    let node = group.node(2);
    let erasure = requests::write(node, erase("o0")).await.order;
    let status = async || node.erasure(erasure).await.unwrap();
    let has_purged = |member: &node::Standing| member.done.as_ref().err().is_none_or(|why| why.contains("two hours"));
    within(TIMEOUT, async || status().await.filter(|status| status.members.iter().all(has_purged))).await;
    within(TIMEOUT, async || {
        let _ = node.change(Change::Remove(ReplicaId(1))).await;
        (!node.membership().has(ReplicaId(1))).then_some(())
    })
    .await;
    within(TIMEOUT, async || {
        let status = status().await?;
        assert!(!status.is_final(), "the vaults still hold the body");
        status.members[0]
            .done
            .clone()
            .err()
            .filter(|why| why.contains("listed the vaults") || why.contains("two hours"))
    })
    .await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_that_began_before_an_erasure_writes_nothing_after_it() {
    let folder = tempfile::tempdir().unwrap();
    // The rate makes the repair of the second chunk wait for 4 s, after it has found the chunk referenced.
    let storage = StorageConfig { rate: LEN as u64 / 4, ..StorageConfig::default() };
    let config = || node::NodeConfig { storage, ..requests::config(&folder) };
    let pieces = || stored(&folder.path().join("cloud-a")).len();
    let node = Node::start(config()).unwrap();
    create_bucket(&node, "photos").await;
    code_over_clouds(&node, folder.path()).await;
    for seed in 0..2 {
        put(&node, "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    node.shutdown().await;
    drop(node);
    // The inherited directories stay a source for the repair.
    fs::write(folder.path().join("data/restored"), "").unwrap();
    let node = Node::start(config()).unwrap();
    within(TIMEOUT, async || (pieces() > 2).then_some(())).await;
    for key in ["o0", "o1"] {
        requests::write(&node, erase(key)).await;
    }
    reports(&node, |_| true).await;
    within(TIMEOUT, async || (pieces() == 2).then_some(())).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_in_a_vault_goes_at_its_second_sighting() {
    let folder = tempfile::tempdir().unwrap();
    let storage = StorageConfig { grace: Duration::from_millis(200), ..StorageConfig::default() };
    let config = || node::NodeConfig { storage, ..requests::config(&folder) };
    let node = Node::start(config()).unwrap();
    create_bucket(&node, "photos").await;
    code_over_clouds(&node, folder.path()).await;
    // The listing of a repair pass is a sighting too. After a restart just one pass lists, and this waits for it.
    node.shutdown().await;
    drop(node);
    let node = Node::start(config()).unwrap();
    reports(&node, |_| true).await;
    put(&node, "photos", "o0", &bytes(0, LEN)).await;
    let cloud = folder.path().join("cloud-a");
    let live = stored(&cloud).remove(0);
    // A recent upload whose command may still come.
    let _pending = requests::put_op(&node, "photos", "recent", &bytes(1, LEN), requests::if_absent()).await;
    // After this, the sweep of the node's start has ended too.
    sweep(&node).await;
    // Pieces that were placed long ago: of a referenced body, of no body, and of another cluster.
    let name = "0000000000000001-00000000-1-0-0.v1";
    let orphan = format!("ab/{}/{name}", "ab".repeat(16));
    let garbage = live.ancestors().nth(3).unwrap().join(&orphan);
    for path in [&live.with_file_name(name), &garbage, &cloud.join("other-1-0/a").join(&orphan)] {
        fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, bytes(2, 2000))).unwrap();
    }
    sweep(&node).await;
    assert_eq!(stored(&cloud).len(), 5, "{:?}", stored(&cloud));
    tokio::time::sleep(6 * storage.grace).await;
    sweep(&node).await;
    assert!(!garbage.exists() && stored(&cloud).len() == 4, "{:?}", stored(&cloud));
    reads_all(&node, 1).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_killed_writer_leaves_in_a_vault_is_no_piece_and_is_collected_and_erased() {
    let folder = tempfile::tempdir().unwrap();
    let storage = StorageConfig { grace: Duration::from_millis(200), ..eager() };
    let node = Node::start(node::NodeConfig { storage, ..requests::config(&folder) }).unwrap();
    create_bucket(&node, "photos").await;
    code_over_clouds(&node, folder.path()).await;
    put(&node, "photos", "o0", &bytes(0, LEN)).await;
    let piece = stored(&folder.path().join("cloud-a")).remove(0);
    let (unfinished, foreign) = (piece.with_extension("v1#1"), piece.with_file_name("notes#1"));
    fs::rename(&piece, &unfinished).unwrap();
    fs::write(&foreign, "").unwrap();
    let abandoned = piece.ancestors().nth(3).unwrap().join("ab").join("ab".repeat(16));
    fs::create_dir_all(&abandoned).unwrap();
    fs::write(abandoned.join("0000000000000001-00000000-1-0-0.v1#2"), "half").unwrap();

    scrub(&node).await;
    within(TIMEOUT, async || (piece.exists() && !abandoned.exists()).then_some(())).await;
    assert!(unfinished.exists(), "another member may still be writing it");
    let erasure = requests::write(&node, erase("o0")).await.order;
    within(TIMEOUT, async || node.erasure(erasure).await.unwrap().filter(node::Erasure::is_final)).await;
    assert_eq!([&piece, &unfinished, &foreign].map(|file| file.exists()), [false, false, true]);

    // A piece that arrives after the erasure does not stay for the two hours of an orphan.
    fs::write(&piece, "late").unwrap();
    within(TIMEOUT, async || {
        sweep(&node).await;
        (!piece.exists()).then_some(())
    })
    .await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_collection_waits_for_a_member_that_has_just_gone_silent() {
    let repair_after = Duration::from_secs(12);
    // A member can also count as silent while it starts.
    let silent_since = std::time::Instant::now();
    let mut group = start(3, StorageConfig { repair_after, ..eager() }, 1).await;
    group.stop_node(3).await;
    requests::delete(group.node(1), "photos", "o0").await;
    within(TIMEOUT, async || (1..=2).all(|node| chunks(&group, node).is_empty()).then_some(())).await;
    assert!(silent_since.elapsed() >= repair_after);
    group.stop().await;
}

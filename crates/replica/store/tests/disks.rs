//! A vault on several disks: placement, faults, drains and replacement.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use rustix::fs::{CWD, FileType, Mode};
use store::external::{PieceName, Shape};
use store::vault::{ChunkName, Contents, DiskCondition, DiskError, FailureDomain, Vault, VaultError};
use types::Timestamp;
use types::object::{Chunk, PlacementId};

struct Node {
    root: tempfile::TempDir,
    vault: Vault,
}

impl Node {
    fn new(disks: usize) -> Self {
        Self::with_timeout(disks, Duration::from_secs(600))
    }

    fn with_timeout(disks: usize, timeout: Duration) -> Self {
        let root = tempfile::tempdir().unwrap();
        let mut node = Self { vault: Vault::local(root.path().join("data/vault")).unwrap(), root };
        for disk in 0..disks {
            assert!(node.vault.configure_disk(&node.disk(disk)).unwrap());
        }
        node.reopen(timeout);
        node
    }

    fn reopen(&mut self, timeout: Duration) {
        self.vault.close();
        self.vault = Vault::local_with_timeout(self.data().join("vault"), timeout).unwrap().with_reserve(0);
    }

    fn data(&self) -> PathBuf {
        self.root.path().join("data")
    }

    fn disk(&self, disk: usize) -> PathBuf {
        self.root.path().join(format!("disk{disk}"))
    }

    /// Leaves an empty mount point.
    fn unmount(&self, disk: usize) {
        fs::rename(self.disk(disk), self.root.path().join("away")).unwrap();
        fs::create_dir(self.disk(disk)).unwrap();
    }

    fn mount(&self, disk: usize) {
        fs::rename(self.root.path().join("away"), self.disk(disk)).unwrap();
    }

    async fn await_condition(&self, disk: usize, condition: DiskCondition) {
        let deadline = Instant::now() + Duration::from_secs(120);
        while self.vault.disks()[disk].condition != condition {
            assert!(Instant::now() < deadline, "{:?}", self.vault.disks());
            self.vault.check_disks();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn put(&self, ids: std::ops::Range<u8>) {
        for result in join_all(ids.map(|id| self.vault.put_named(chunk(id), contents(id)))).await {
            result.unwrap();
        }
    }

    async fn readable(&self, ids: std::ops::Range<u8>) -> usize {
        let read = |id| async move { self.vault.get_named(chunk(id), 100).await.is_ok_and(|got| got == contents(id)) };
        join_all(ids.map(read)).await.into_iter().filter(|is_good| *is_good).count()
    }

    async fn move_files(&self) -> store::vault::Moved {
        self.vault.move_files(|_| tokio::task::yield_now(), FailureDomain::Disk).await.unwrap()
    }
}

fn contents(id: u8) -> Bytes {
    vec![id; 100].into()
}

fn chunk(id: u8) -> ChunkName {
    let digest = *blake3::hash(&contents(id)).as_bytes();
    ChunkName { placement: PlacementId([id; 16]), placed_at: Timestamp(1), index: 0, digest }
}

fn shard(id: u8, shard: u8) -> PieceName {
    let shape = Shape { data: 3, parity: 1, shard };
    PieceName { placement: PlacementId([id; 16]), placed_at: Timestamp(1), index: 0, shape }
}

fn stripe(id: u8) -> Vec<(PieceName, Bytes)> {
    (0..4).map(|index| (shard(id, index), contents(index))).collect()
}

fn files(volume: &Path) -> Vec<PathBuf> {
    let prefixes = fs::read_dir(volume.join("vault")).unwrap().flatten().filter(|entry| entry.path().is_dir());
    prefixes.flat_map(|prefix| fs::read_dir(prefix.path()).unwrap()).map(|file| file.unwrap().path()).collect()
}

/// Asserts that the disk holds at most one shard of each stripe, and returns how many it holds.
fn distinct_stripes(volume: &Path) -> usize {
    let files = files(volume);
    assert_eq!(files.iter().map(|file| file.parent()).collect::<BTreeSet<_>>().len(), files.len(), "{files:?}");
    files.len()
}

#[tokio::test]
async fn chunks_spread_over_the_disks_and_offline_tools_find_them() {
    let node = Node::new(3);
    node.put(0..90).await;
    assert!((0..3).all(|disk| files(&node.disk(disk)).len() >= 5));
    assert_eq!((files(&node.data()).len(), node.readable(0..90).await), (0, 90));
    let offline = Vault::existing(node.data().join("vault")).unwrap();
    assert_eq!(offline.list().await.unwrap(), (0..90).map(chunk).collect::<Vec<_>>());
    assert_eq!(offline.disks().iter().map(|disk| disk.stored_len.unwrap()).sum::<u64>(), 9000);
    let full = node.vault.clone().with_reserve(u64::MAX);
    assert!(matches!(full.put_named(chunk(99), contents(99)).await, Err(VaultError::Full(_))));
    assert!(full.disks().iter().all(|disk| disk.condition == DiskCondition::Full));
}

#[tokio::test]
async fn an_unmounted_disk_takes_only_itself_out_and_its_duplicates_go_when_it_returns() {
    let mut node = Node::new(3);
    node.put(0..60).await;
    let held = files(&node.disk(1)).len();
    node.unmount(1);
    assert_eq!((node.readable(0..60).await, node.vault.list().await.unwrap().len()), (60 - held, 60 - held));
    node.reopen(Duration::from_secs(600));
    assert_eq!((node.vault.disks()[1].condition, node.vault.healthy_disks()), (DiskCondition::Missing, 2));
    assert!(node.vault.configure_disk(&node.disk(1)).unwrap() && node.vault.outage().unwrap().contains("disk1"));
    node.put(0..60).await;
    assert_eq!(fs::read_dir(node.disk(1)).unwrap().count(), 0, "nothing is written under the mount point");
    let erased = node.vault.remove_bodies(&[PlacementId([200; 16])].into()).await;
    assert!(matches!(erased, Err(VaultError::Offline(_))));
    let mut swept = store::vault::Swept::default();
    node.vault.list_bodies(0, &mut swept).await.unwrap();
    assert!(swept.is_partial);
    node.mount(1);
    node.await_condition(1, DiskCondition::Online).await;
    node.vault.move_files(|_| tokio::task::yield_now(), FailureDomain::Member).await.unwrap();
    assert_eq!((0..3).map(|disk| files(&node.disk(disk)).len()).sum::<usize>(), 60);
    assert_eq!(node.readable(0..60).await, 60);
}

#[tokio::test]
async fn writes_fail_when_all_disks_are_out_and_never_go_to_the_data_directory() {
    let node = Node::new(1);
    node.unmount(0);
    assert!(matches!(node.vault.put_named(chunk(1), contents(1)).await, Err(VaultError::Offline(_))));
    assert!(matches!(node.vault.put_named(chunk(1), contents(1)).await, Err(VaultError::NoDisk(_))));
    assert_eq!((files(&node.data()).len(), fs::read_dir(node.disk(0)).unwrap().count()), (0, 0));
}

#[tokio::test]
async fn a_hung_disk_holds_a_bounded_number_of_threads_and_comes_back() {
    let node = Node::with_timeout(2, Duration::from_secs(2));
    // Opening a named pipe blocks until it has a writer.
    let (marker, pipe) = (node.disk(0).join("marker"), node.root.path().join("pipe"));
    fs::rename(&marker, node.root.path().join("marker")).unwrap();
    rustix::fs::mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
    fs::hard_link(&pipe, &marker).unwrap();
    let buffer = contents(0);
    let put = |id| {
        let (vault, bytes) = (node.vault.clone(), buffer.clone());
        async move {
            // On a loaded machine the other disk can exceed this short timeout too.
            while vault.put_named(ChunkName { index: id, ..chunk(0) }, bytes.clone()).await.is_err() {
                vault.check_disks();
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    };
    join_all((0..100).map(put)).await;
    assert_eq!((node.vault.disks()[0].condition, files(&node.disk(1)).len()), (DiskCondition::Hung, 100));
    assert!(buffer.is_unique(), "the abandoned writes hold no buffer");
    let is_stuck = |task: &fs::DirEntry| {
        let read = |name| fs::read_to_string(task.path().join(name)).unwrap_or_default();
        read("comm") == "disk\n" && ["wait_for_partner", "fifo_open"].contains(&read("wchan").as_str())
    };
    let stuck = fs::read_dir("/proc/self/task").into_iter().flatten().flatten().filter(is_stuck).count();
    assert!(stuck <= 9, "{stuck} threads");
    fs::rename(node.root.path().join("marker"), &marker).unwrap();
    drop(fs::OpenOptions::new().write(true).open(&pipe).unwrap());
    node.await_condition(0, DiskCondition::Online).await;
}

#[tokio::test]
async fn a_disk_that_cannot_be_written_is_still_read_and_is_copied() {
    let node = Node::new(2);
    node.put(0..40).await;
    fs::create_dir(node.disk(0).join("vault/probe")).unwrap();
    for id in 40..80 {
        let prefix = node.disk(0).join(format!("vault/{id:02x}"));
        fs::remove_dir(&prefix).and_then(|()| fs::write(&prefix, "")).unwrap();
    }
    node.put(40..80).await;
    assert_eq!((node.vault.disks()[0].condition, node.readable(0..80).await), (DiskCondition::Failing, 80));
    assert_eq!(node.move_files().await.stuck, 0);
    assert_eq!((files(&node.disk(1)).len(), node.move_files().await.files), (80, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_chunks_move_to_new_disks_and_back_and_stay_readable_throughout() {
    let mut node = Node::new(0);
    node.put(0..30).await;
    let version = |node: &Node| fs::read_to_string(node.data().join("vault/version")).unwrap();
    let move_under_load = async |node: &Node| {
        let reads = async {
            loop {
                assert_eq!(node.readable(0..30).await, 30);
            }
        };
        tokio::select! { moved = node.move_files() => assert_eq!(moved.stuck, 0), () = reads => {} }
    };
    assert!(node.vault.configure_disk(&node.disk(0)).unwrap() && node.vault.configure_disk(&node.disk(1)).unwrap());
    move_under_load(&node).await;
    assert_eq!((files(&node.data()).len(), version(&node).as_str()), (0, "entangle vault 2\n"));
    for disk in 0..2 {
        node.vault.drain_disk(&node.disk(disk)).unwrap();
        node.reopen(Duration::from_secs(600));
        assert!(matches!(node.vault.remove_disk(&node.disk(disk), false), Err(DiskError::NotDrained(_))));
        move_under_load(&node).await;
        assert_eq!(files(&node.disk(disk)).len(), 0);
        node.vault.remove_disk(&node.disk(disk), false).unwrap();
    }
    assert_eq!((files(&node.data()).len(), version(&node).as_str()), (30, "entangle vault 1\n"));
    assert!(!node.vault.configure_disk(&node.disk(0)).unwrap(), "a leftover flag does not add a removed disk");
}

#[tokio::test]
async fn a_damaged_chunk_blocks_a_drain_until_it_is_rewritten() {
    let node = Node::new(2);
    node.put(7..8).await;
    let disk = (0..2).find(|disk| !files(&node.disk(*disk)).is_empty()).unwrap();
    fs::write(&files(&node.disk(disk))[0], [0; 100]).unwrap();
    node.vault.drain_disk(&node.disk(disk)).unwrap();
    assert_eq!(node.move_files().await.damaged, [(PlacementId([7; 16]), 0)]);
    assert!(node.vault.disks()[disk].drain.clone().unwrap().obstacle.unwrap().contains("damaged"));
    node.put(7..8).await;
    node.move_files().await;
    node.vault.remove_disk(&node.disk(disk), false).unwrap();
    assert_eq!(node.readable(7..8).await, 1);
}

#[tokio::test]
async fn the_shards_of_a_stripe_never_share_a_disk() {
    let node = Node::new(4);
    for id in 0..8 {
        assert!(node.vault.put_shards(stripe(id), false).await.iter().all(Result::is_ok));
        let singly = stripe(id + 8).into_iter().map(|shard| node.vault.put_shards(vec![shard], false));
        assert!(join_all(singly).await.iter().flatten().all(Result::is_ok));
    }
    assert!((0..4).all(|disk| distinct_stripes(&node.disk(disk)) == 16));
    node.vault.drain_disk(&node.disk(0)).unwrap();
    assert_eq!(node.move_files().await.stuck, 16);
    let results = node.vault.put_shards(stripe(99), false).await;
    assert!(matches!(results[..], [Ok(()), Ok(()), Ok(()), Err(VaultError::NoDisk(_))]), "{results:?}");
    node.vault.remove_bodies(&[PlacementId([99; 16])].into()).await.unwrap();
    node.vault.configure_disk(&node.disk(4)).unwrap();
    assert_eq!(node.move_files().await.files, 16);
    assert!((1..5).all(|disk| distinct_stripes(&node.disk(disk)) == 16));

    node.unmount(2);
    assert_eq!(node.vault.list_shards(3).await.unwrap().len(), 3);
    node.vault.replace_disk(&node.disk(2)).unwrap();
    assert!(node.vault.put_shards(stripe(3), false).await.iter().all(Result::is_ok));
    assert_eq!(node.vault.list_shards(3).await.unwrap(), [0, 1, 2, 3].map(|index| (shard(3, index), 100)));
    assert_eq!([1, 2, 3, 4].map(|disk| distinct_stripes(&node.disk(disk))), [16, 1, 16, 16]);
    assert_eq!(node.vault.get_shard(shard(3, 2)).await.unwrap(), contents(2));
}

#[tokio::test]
async fn a_pair_stays_on_two_disks_through_a_drain() {
    let node = Node::new(3);
    for id in 0..12 {
        node.vault.put_pair(chunk(id), contents(id)).await.unwrap();
    }
    assert_eq!(node.move_files().await.files, 0);
    node.vault.drain_disk(&node.disk(0)).unwrap();
    assert_eq!(node.move_files().await.stuck, 0);
    assert_eq!([0, 1, 2].map(|disk| files(&node.disk(disk)).len()), [0, 12, 12]);
    node.unmount(1);
    node.await_condition(1, DiskCondition::Missing).await;
    assert!(matches!(node.vault.put_pair(chunk(99), contents(99)).await, Err(VaultError::NoDisk(_))));
    assert_eq!((node.readable(0..12).await, files(&node.disk(2)).len()), (12, 12));
}

#[tokio::test]
async fn a_new_disk_takes_its_share_and_no_two_shards_or_copies_of_a_chunk() {
    let node = Node::new(4);
    for id in 0..40 {
        assert!(node.vault.put_shards(stripe(id), false).await.iter().all(Result::is_ok));
        node.vault.put_pair(chunk(id + 40), contents(id + 40)).await.unwrap();
    }
    node.vault.configure_disk(&node.disk(4)).unwrap();
    node.vault.holdings().await.unwrap();
    assert!(node.vault.is_uneven());
    for prefix in 0..=u8::MAX {
        node.vault.balance(prefix, |_| tokio::task::yield_now()).await.unwrap();
    }
    let counts = [0, 1, 2, 3, 4].map(|disk| distinct_stripes(&node.disk(disk)));
    assert!(counts.iter().sum::<usize>() == 240 && (44..=52).contains(&counts[4]), "{counts:?}");
    assert!(!node.vault.is_uneven() && node.readable(40..80).await == 40);
}

#[tokio::test]
async fn the_files_of_a_body_are_found_by_name_and_read_on_their_own_disk() {
    let node = Node::new(4);
    assert!(node.vault.put_shards(stripe(1), false).await.iter().all(Result::is_ok));
    node.vault.put_pair(chunk(1), contents(1)).await.unwrap();
    let (written, overflow) = node.vault.take_written();
    assert_eq!((written.len(), written[0].file_count(), overflow.len()), (1, 5, 0));
    assert!(node.vault.take_written().0.is_empty());

    let copy = (0..4).flat_map(|disk| files(&node.disk(disk))).find(|file| file.extension().is_none());
    fs::write(copy.unwrap(), [0; 100]).unwrap();
    let mut results = Vec::new();
    for volume in node.vault.list_by_volume(1).await.unwrap().0 {
        results.extend(join_all(volume.files.iter().map(|(name, _)| volume.has_good(*name))).await);
    }
    results.sort_unstable();
    assert_eq!(results, [false, true, true, true, true, true]);

    let layout = |id| types::object::Placement {
        id: chunk(id).placement,
        placed_at: Timestamp(1),
        chunks: vec![Chunk { len: 100, digest: chunk(id).digest }],
    };
    let (found, is_complete) = node.vault.find_bodies(&[layout(1), layout(2)], &[(2, 1), (3, 1)]).await.unwrap();
    assert_eq!((found[0].len, found[1].len, is_complete), (500, 0, true));
    node.vault.remove_stored(&found, &mut store::vault::Swept::default()).await.unwrap();
    assert!((0..4).all(|disk| files(&node.disk(disk)).is_empty()));
    node.unmount(0);
    assert!(!node.vault.find_bodies(&[layout(1)], &[]).await.unwrap().1);
}

#[tokio::test]
async fn shards_that_may_share_are_spread_evenly() {
    let node = Node::new(2);
    for _ in 0..2 {
        assert!(node.vault.put_shards(stripe(1), true).await.iter().all(Result::is_ok));
        assert_eq!([0, 1].map(|disk| files(&node.disk(disk)).len()), [2, 2]);
    }
    assert_eq!(node.vault.find_shards(vec![shard(1, 3), shard(2, 0), shard(1, 0)]).await, [shard(1, 0), shard(1, 3)]);
}

#[tokio::test]
async fn a_shard_is_stored_as_documented_and_is_bound_to_its_name() {
    let node = Node::new(0);
    let name = PieceName { placement: PlacementId(std::array::from_fn(|index| index as u8)), ..shard(0, 2) };
    node.vault.put_shards(vec![(name, Bytes::from_static(b"entangle"))], false).await.remove(0).unwrap();
    let file = files(&node.data()).pop().unwrap();
    let (path, checksum) = (file.strip_prefix(node.data()).unwrap(), hex::encode(&fs::read(&file).unwrap()[8..]));
    let document = include_str!("../../../../docs/internals/formats/vault.md");
    assert!(document.contains(path.to_str().unwrap()) && document.contains(&checksum), "{path:?} {checksum}");
    fs::rename(&file, file.to_str().unwrap().replace("-2.v1", "-1.v1")).unwrap();
    assert!(matches!(node.vault.get_shard(name).await, Err(VaultError::Missing(_))));
    let other = PieceName { shape: Shape { shard: 1, ..name.shape }, ..name };
    assert!(matches!(node.vault.get_shard(other).await, Err(VaultError::Damaged(_))));
}

#[test]
fn only_empty_directories_and_own_disks_are_added() {
    let (node, other) = (Node::new(1), Node::new(1));
    let (alias, used) = (node.root.path().join("alias"), node.root.path().join("used"));
    std::os::unix::fs::symlink(node.disk(0), &alias).unwrap();
    fs::create_dir_all(used.join("photos")).unwrap();
    for (path, reason) in [
        (alias, "under another path"),
        (used, "not empty"),
        (other.disk(0), "another data directory"),
        (node.data().join("inner"), "overlaps"),
        (node.disk(0).join("inner"), "overlaps"),
        (node.disk(7), "No such file"),
        (node.root.path().join("a\nb"), "printable"),
    ] {
        let error = node.vault.add_disk(&path).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    assert!(matches!(node.vault.replace_disk(&node.disk(0)), Err(DiskError::InService(_))));
    assert!(matches!(node.vault.drain_disk(&node.disk(7)), Err(DiskError::Unknown(_))));
    assert_eq!(node.vault.disks().len(), 1);
    fs::remove_file(node.data().join("vault/disks")).unwrap();
    assert!(Vault::existing(node.data().join("vault")).err().unwrap().to_string().contains("list of disks"));
}

#[tokio::test]
async fn a_vault_that_is_linked_to_a_disk_loses_nothing() {
    let (mut node, other) = (Node::new(0), Node::new(0));
    node.put(0..5).await;
    other.put(0..1).await;
    let link = |node: &Node| std::os::unix::fs::symlink(node.data().join("vault"), node.disk(0).join("vault")).unwrap();
    fs::create_dir(node.disk(0)).unwrap();
    link(&node);
    assert!(node.vault.add_disk(&node.disk(0)).unwrap_err().to_string().contains("through a link"));
    assert!(node.vault.add_disk(&other.data()).unwrap_err().to_string().contains("holds bodies"));
    // The link is made after the disk was added.
    fs::remove_file(node.disk(0).join("vault")).unwrap();
    node.vault.add_disk(&node.disk(0)).unwrap();
    fs::remove_dir_all(node.disk(0).join("vault")).unwrap();
    link(&node);
    node.reopen(Duration::from_secs(600));
    assert!(node.move_files().await.obstacle.unwrap().contains("same directory"));
    assert_eq!(node.readable(0..5).await, 5);
}

#[tokio::test]
async fn the_marker_of_a_replaced_disk_is_refused_until_that_disk_is_taken_into_use_again() {
    let mut node = Node::new(1);
    node.put(0..5).await;
    node.unmount(0);
    node.vault.replace_disk(&node.disk(0)).unwrap();
    fs::remove_dir_all(node.disk(0)).unwrap();
    node.mount(0);
    node.reopen(Duration::from_secs(600));
    assert_eq!(node.vault.disks()[0].condition, DiskCondition::Foreign);
    assert!(node.vault.put_named(chunk(9), contents(9)).await.is_err());
    node.vault.replace_disk(&node.disk(0)).unwrap();
    assert_eq!(node.readable(0..5).await, 5);
}

#[tokio::test]
async fn errors_of_a_failing_disk_are_an_outage_and_not_a_damaged_copy() {
    let node = Node::new(2);
    fs::create_dir(node.disk(0).join("vault/probe")).unwrap();
    let prefix = node.disk(0).join("vault/07");
    fs::remove_dir(&prefix).and_then(|()| fs::write(&prefix, "")).unwrap();
    node.vault.list_prefix(7).await.unwrap();
    let read = node.vault.get_named(chunk(7), 100).await;
    assert!(matches!(&read, Err(VaultError::Missing(text)) if text.contains("disk0")), "{read:?}");
}

#[tokio::test]
async fn a_tagged_chunk_that_was_changed_is_refused() {
    let node = Node::new(0);
    node.vault.set_tag_secret(&[1; 32]);
    node.put(7..8).await;
    assert_eq!(node.vault.get_tagged(chunk(7), 100).await.unwrap(), contents(7));
    fs::write(&files(&node.data())[0], contents(8)).unwrap();
    assert!(matches!(node.vault.get_tagged(chunk(7), 100).await, Err(VaultError::Damaged(_))));
}

#[tokio::test]
async fn the_tag_of_a_data_shard_covers_its_bytes_its_name_and_its_chunk() {
    let node = Node::new(0);
    node.vault.set_tag_secret(&[1; 32]);
    let has_attributes = rustix::fs::setxattr(node.data(), "user.test", b"1", rustix::fs::XattrFlags::empty()).is_ok();
    // Each of three data shards has 64 bytes of this chunk.
    let (own, other) = (Chunk { len: 192, digest: [1; 32] }, Chunk { len: 192, digest: [2; 32] });
    let (part, trailer) = (Bytes::from(vec![5_u8; 64]), Bytes::from(vec![6_u8; 32]));
    let written = Contents { trailer, chunk_digest: Some(own.digest), ..Contents::from(part) };
    node.vault.put_shards(vec![(shard(1, 0), written.clone())], false).await.remove(0).unwrap();
    let read = node.vault.get_data_shard(shard(1, 0), own, 96).await.unwrap();
    assert_eq!((read.contents(), read.is_tagged()), (written.joined(), has_attributes));
    assert_eq!(node.vault.get_shard(shard(1, 0)).await.unwrap(), written.joined());
    assert!(!node.vault.get_data_shard(shard(1, 0), other, 96).await.unwrap().is_tagged());

    let file = files(&node.data()).pop().unwrap();
    let good = fs::read(&file).unwrap();
    for at in [0, 64, 96] {
        let mut changed = good.clone();
        changed[at] ^= 1;
        fs::write(&file, changed).unwrap();
        assert!(matches!(node.vault.get_data_shard(shard(1, 0), own, 96).await, Err(VaultError::Damaged(_))), "{at}");
    }
    fs::write(&file, good).unwrap();
    fs::rename(&file, file.to_str().unwrap().replace("-0.v1", "-1.v1")).unwrap();
    assert!(matches!(node.vault.get_data_shard(shard(1, 1), own, 96).await, Err(VaultError::Damaged(_))));
}

#[tokio::test]
async fn disks_that_changed_mount_points_keep_their_files_and_their_drain() {
    let mut node = Node::new(3);
    node.put(0..30).await;
    node.vault.drain_disk(&node.disk(0)).unwrap();
    for (from, to) in [(2, 9), (1, 2), (0, 1), (9, 0)] {
        fs::rename(node.disk(from), node.disk(to)).unwrap();
    }
    node.await_condition(0, DiskCondition::Foreign).await;
    assert!(node.vault.disks()[0].problem.as_ref().unwrap().contains("disk of this node"));
    node.reopen(Duration::from_secs(600));
    assert_eq!((node.vault.outage(), node.readable(0..30).await), (None, 30));
    assert_eq!(node.vault.disks().iter().map(|disk| disk.drain.is_some()).collect::<Vec<_>>(), [false, true, false]);

    fs::remove_dir_all(node.disk(2)).unwrap();
    std::os::unix::fs::symlink(node.disk(0), node.disk(2)).unwrap();
    node.reopen(Duration::from_secs(600));
    assert_eq!(node.vault.healthy_disks(), 1, "a disk that is mounted twice counts once");
}

/// `flock` refuses an `O_PATH` handle with the error that NFS returns for a read-only one.
#[cfg(target_os = "linux")]
#[test]
fn a_lock_that_needs_a_writable_handle_is_taken() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let open = || rustix::fs::open(file.path(), rustix::fs::OFlags::PATH, Mode::empty()).unwrap();
    let _locked = store::disk::try_lock(open().into(), file.path()).unwrap();
    assert_eq!(store::disk::try_lock(open().into(), file.path()).unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

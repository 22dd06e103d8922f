//! The tokens that tell whether a member has lost or regained files.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use store::vault::{ChunkName, FailureDomain, Holding, Vault};
use types::Timestamp;
use types::object::PlacementId;

struct Node {
    root: tempfile::TempDir,
    vault: Vault,
}

impl Node {
    fn new(disks: &[&str]) -> Self {
        let root = tempfile::tempdir().unwrap();
        let node = Self { vault: open(&root), root };
        disks.iter().for_each(|disk| assert!(node.vault.configure_disk(&node.path(disk)).unwrap()));
        node
    }

    fn restart(&mut self) {
        self.vault.close();
        self.vault = open(&self.root);
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    fn first_file(&self, directory: &str) -> PathBuf {
        fs::read_dir(self.path(directory)).unwrap().next().unwrap().unwrap().path()
    }

    async fn put(&self, prefix: u8, index: u32) {
        self.vault.put_named(chunk(prefix, index), Bytes::from_static(b"contents")).await.unwrap();
    }

    /// The prefixes whose tokens differ from those in `known`, which is brought up to date.
    async fn changed(&self, known: &mut Vec<Holding>) -> Vec<usize> {
        let earlier = std::mem::replace(known, self.vault.holdings().await.unwrap());
        (0..256).filter(|prefix| earlier[*prefix].token != known[*prefix].token).collect()
    }
}

fn open(root: &tempfile::TempDir) -> Vault {
    let data = root.path().join("data");
    Vault::served(data.join("vault"), Duration::from_secs(600), &data.join("holdings")).unwrap().with_reserve(0)
}

fn chunk(prefix: u8, index: u32) -> ChunkName {
    let digest = *blake3::hash(b"contents").as_bytes();
    ChunkName { placement: PlacementId([prefix; 16]), placed_at: Timestamp(1), index, digest }
}

/// Changes a directory until its time shows it. Some kernels advance that time only every few milliseconds.
fn tamper(file: &std::path::Path, change: impl FnOnce()) {
    let directory = file.parent().unwrap();
    let modified = || directory.metadata().unwrap().modified().unwrap();
    let before = modified();
    change();
    while modified() == before {
        fs::write(directory.join("tick"), "").and_then(|()| fs::remove_file(directory.join("tick"))).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn own_changes_keep_the_tokens_even_during_listings() {
    let mut node = Node::new(&["a", "b"]);
    let mut known = node.vault.holdings().await.unwrap();
    let change = async |index| {
        tokio::join!(node.put(7, index), node.put(7, index));
        if index % 2 == 0 {
            node.vault.remove(vec![chunk(7, index)]).await.unwrap();
        }
    };
    let list = async || loop {
        node.vault.list_prefix(7).await.unwrap();
    };
    tokio::select! { _ = join_all((0..100).map(change)) => {}, _ = join_all([list(), list()]) => {} }
    node.vault.drain_disk(&node.path("a")).unwrap();
    node.vault.move_files(|_| tokio::task::yield_now(), FailureDomain::Member).await.unwrap();
    node.restart();
    assert_eq!(node.vault.disks().iter().map(|disk| disk.files).collect::<Vec<_>>(), [Some(0), Some(50)]);
    assert_eq!(node.vault.list().await.unwrap().len(), 50);
    assert_eq!((node.changed(&mut known).await, known[7].files, known[7].len), (vec![], 50, 400));
}

#[tokio::test]
async fn a_foreign_change_renews_the_token_of_its_prefix_and_an_own_change_does_not_hide_it() {
    let mut node = Node::new(&[]);
    let mut known = node.vault.holdings().await.unwrap();
    node.put(1, 0).await;
    let file = node.first_file("data/vault/01");
    tamper(&file, || fs::remove_file(&file).unwrap());
    node.put(1, 1).await;
    node.restart();
    assert_eq!((node.changed(&mut known).await, known[1].files), (vec![1], 1));
    tamper(&file, || fs::write(&file, "contents").unwrap());
    assert_eq!((node.changed(&mut known).await, known[1].files), (vec![1], 2));
    tamper(&file, || fs::write(file.with_file_name("notes"), "").unwrap());
    assert!(node.changed(&mut known).await.is_empty(), "the stamp alone is no loss");
    fs::remove_dir_all(node.path("data/vault/01")).unwrap();
    assert_eq!((node.changed(&mut known).await, known[1].files), (vec![1], 0));
}

#[tokio::test]
async fn a_restart_lists_nothing_and_a_listing_finds_a_truncated_file() {
    let mut node = Node::new(&[]);
    let mut known = node.vault.holdings().await.unwrap();
    node.put(1, 0).await;
    fs::write(node.first_file("data/vault/01"), "cut").unwrap();
    node.restart();
    assert_eq!((node.changed(&mut known).await, known[1].len), (vec![], 8));
    node.vault.list_prefix(1).await.unwrap();
    assert_eq!((node.changed(&mut known).await, known[1].len), (vec![1], 3));
}

#[tokio::test]
async fn damaged_or_unwritable_slots_are_rebuilt_with_new_tokens() {
    let mut node = Node::new(&[]);
    node.put(2, 0).await;
    let (mut known, file) = (node.vault.holdings().await.unwrap(), node.path("data/holdings/data.v1"));
    let mut saved = fs::read(&file).unwrap();
    saved[2 * 64 + 20] ^= 1;
    fs::write(&file, &saved[..255 * 64 + 1]).unwrap();
    node.restart();
    assert_eq!((node.changed(&mut known).await, known[2].files), (vec![2, 255], 1));
    fs::remove_file(&file).and_then(|()| fs::create_dir(&file)).unwrap();
    node.restart();
    node.put(2, 1).await;
    assert_eq!((node.changed(&mut known).await.len(), known[2].files), (256, 2));
}

#[tokio::test]
async fn removals_count_as_durable_only_if_every_disk_has_flushed_them() {
    let node = Node::new(&["a"]);
    for (prefix, is_away) in [(1, false), (2, true)] {
        node.put(prefix, 0).await;
        node.vault.remove(vec![chunk(prefix, 0)]).await.unwrap();
        if is_away {
            fs::rename(node.path("a"), node.path("away")).unwrap();
        }
        assert_eq!(node.vault.flush_removals().await, !is_away);
    }
}

#[tokio::test]
async fn no_token_comes_back_when_a_disk_goes_returns_or_is_removed() {
    let node = Node::new(&[]);
    let mut tokens = vec![node.vault.holdings().await.unwrap()[1].token];
    let mut check = async |files: u64| {
        let holding = node.vault.holdings().await.unwrap()[1];
        assert!(holding.files == files && !tokens.contains(&holding.token), "{holding:?} after {tokens:?}");
        tokens.push(holding.token);
    };
    node.vault.configure_disk(&node.path("a")).unwrap();
    node.put(1, 0).await;
    check(1).await;
    fs::rename(node.path("a"), node.path("away")).unwrap();
    check(0).await;
    fs::rename(node.path("away"), node.path("a")).unwrap();
    while node.vault.outage().is_some() {
        node.vault.check_disks();
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    check(1).await;
    node.vault.remove_disk(&node.path("a"), true).unwrap();
    check(0).await;
    assert_eq!(fs::read_dir(node.path("data/holdings")).unwrap().count(), 1);
}

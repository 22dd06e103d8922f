//! A short range of a large body reads few bytes from the disks, wherever they are, and never returns damaged ones.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use node::{Change, Node, NodeConfig, StorageConfig};
use rustix::fs::XattrFlags;
use testkit::cluster::Group;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::within;

use crate::shards::{is_shard, set_code};
use crate::storage::{TIMEOUT, change, eager, range, rot, stored};

const LEN: usize = 4 << 20;
const ATTRIBUTE: &str = "user.entangle.blocks1";
/// Two blocks, from two members if the first is late.
const READ_LEN_MAX: u64 = 256 << 10;
/// The first block, the border of two blocks, the borders of the shards of a 3+1 and a 2+1 code, and the end.
const STARTS: [usize; 5] = [0, (5 << 16) - 9, LEN / 3 - 2000, LEN / 2 - 9, LEN - 4096];

fn has_attributes(folder: &Path) -> bool {
    rustix::fs::setxattr(folder, "user.test", &[0; 2048], XattrFlags::empty()).is_ok()
}

fn has_hashes(path: &Path) -> bool {
    rustix::fs::getxattr(path, ATTRIBUTE, &mut [0_u8; 2048]).is_ok()
}

/// The files on the disks of these nodes.
fn files(nodes: &[&Node]) -> Vec<PathBuf> {
    nodes.iter().flat_map(|node| node.disks()).flat_map(|disk| stored(Path::new(&disk.path))).collect()
}

/// Reads 4 KiB through `reader`, and returns the bytes that all disks have read for it.
async fn cost(nodes: &[&Node], reader: &Node, start: usize) -> u64 {
    let read_len = || nodes.iter().flat_map(|node| node.disks()).map(|disk| disk.read_bytes).sum::<u64>();
    let (expected, before) = (bytes(0, LEN), read_len());
    let read = range(reader, "photos", "large", start as u64..start as u64 + 4096).await.unwrap();
    assert!(read == expected[start..start + 4096], "at {start}");
    read_len() - before
}

async fn all_read_little(nodes: &[&Node]) {
    for start in STARTS {
        let mut total = 0;
        for reader in nodes {
            let read_len = cost(nodes, reader, start).await;
            assert!(read_len <= READ_LEN_MAX, "{read_len} bytes at {start}");
            total += read_len;
        }
        assert!(total >= 4096, "the disks do not count their reads");
    }
}

/// Damages a file, reads the first block through every node, and waits for the repair.
async fn survives(nodes: &[&Node], victim: &Path, damage: impl Fn(&Path)) {
    let good = fs::read(victim).unwrap();
    damage(victim);
    for reader in nodes {
        cost(nodes, reader, 0).await;
    }
    within(TIMEOUT, async || fs::read(victim).is_ok_and(|now| now == good).then_some(())).await;
}

fn rot_trailer(path: &Path) {
    let file = fs::read(path).unwrap();
    let at = file.len() - 100;
    fs::OpenOptions::new().write(true).open(path).unwrap().write_all_at(&[file[at] ^ 1], at as u64).unwrap();
}

fn first_shard(nodes: &[&Node]) -> PathBuf {
    files(nodes).into_iter().find(|path| path.to_string_lossy().ends_with("-0.v1")).unwrap()
}

async fn start(members: u32) -> Group {
    let mut group = Group::found(members, 1, Duration::ZERO);
    // A cached range would hide the damage.
    (group.disks, group.storage) = (1, StorageConfig { cache_len: 0, ..eager() });
    (1..=members).for_each(|node| group.start_node(node));
    create_bucket(group.node(1), "photos").await;
    change(&group, Change::Upgrade).await;
    for member in 1..=members {
        // A member stores block hashes once it has learned of the upgrade.
        create_bucket(group.node(member), &format!("bucket-{member}")).await;
    }
    group
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_serve_short_ranges_to_every_member_and_a_damaged_one_is_replaced() {
    let group = start(3).await;
    let nodes: Vec<&Node> = (1..=3).map(|node| group.node(node)).collect();
    put(nodes[0], "photos", "large", &bytes(0, LEN)).await;
    let copies = within(TIMEOUT, async || Some(files(&nodes)).filter(|files| files.len() == 2)).await;
    if has_attributes(group.folder()) {
        assert!(copies.iter().all(|path| has_hashes(path)));
        all_read_little(&nodes).await;
    }
    survives(&nodes, &copies[0], rot).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_with_missing_or_wrong_hashes_is_read_whole_once() {
    let folder = tempfile::tempdir().unwrap();
    let node =
        Node::start(NodeConfig { disks: vec![folder.path().join("disk")], ..requests::config(&folder) }).unwrap();
    create_bucket(&node, "photos").await;
    put(&node, "photos", "large", &bytes(0, LEN)).await;
    let (nodes, whole) = ([&node], LEN as u64);
    let copy = files(&nodes).remove(0);
    if has_attributes(folder.path()) {
        all_read_little(&nodes).await;
        let other = bodies::range::BlockHashes::of(&bytes(1, LEN));
        for wrong in [None, Some(&[7_u8; 5][..]), Some(&[7; 2080][..]), Some(other.as_bytes())] {
            match wrong {
                Some(wrong) => rustix::fs::setxattr(&copy, ATTRIBUTE, wrong, XattrFlags::empty()).unwrap(),
                None => rustix::fs::removexattr(&copy, ATTRIBUTE).unwrap(),
            }
            assert_eq!((cost(&nodes, &node, 0).await, cost(&nodes, &node, 0).await), (whole, 64 << 10));
        }
        // Other bytes, with the hashes that belong to them.
        fs::write(&copy, bytes(1, LEN)).unwrap();
        rustix::fs::setxattr(&copy, ATTRIBUTE, other.as_bytes(), XattrFlags::empty()).unwrap();
    } else {
        assert_eq!(cost(&nodes, &node, 0).await, whole);
        rot(&copy);
    }
    assert!(range(&node, "photos", "large", 0..4096).await.is_err());
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_on_members_serve_short_ranges_and_a_damaged_one_is_rebuilt() {
    let group = start(4).await;
    let nodes: Vec<&Node> = (1..=4).map(|node| group.node(node)).collect();
    set_code(nodes[0], "photos", 3, 1).await;
    put(nodes[0], "photos", "large", &bytes(0, LEN)).await;
    let is_coded = |files: Vec<PathBuf>| files.len() == 4 && files.iter().all(|path| is_shard(path));
    within(TIMEOUT, async || is_coded(files(&nodes)).then_some(())).await;
    // On a loaded machine a member may be suspected for a moment, and the other shards then stand in for its shard.
    for start in STARTS {
        for reader in &nodes {
            within(TIMEOUT, async || (cost(&nodes, reader, start).await <= READ_LEN_MAX).then_some(())).await;
        }
    }
    survives(&nodes, &first_shard(&nodes), rot).await;
    survives(&nodes, &first_shard(&nodes), rot_trailer).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_on_disks_serve_short_ranges_and_a_damaged_one_is_rebuilt() {
    let folder = tempfile::tempdir().unwrap();
    let disks = (0..4).map(|disk| folder.path().join(format!("disk-{disk}"))).collect();
    let node = Node::start(NodeConfig { disks, storage: eager(), ..requests::config(&folder) }).unwrap();
    create_bucket(&node, "photos").await;
    set_code(&node, "photos", 3, 1).await;
    put(&node, "photos", "large", &bytes(0, LEN)).await;
    let nodes = [&node];
    // A read that is late on a loaded machine is repeated with other shards.
    for start in STARTS {
        within(TIMEOUT, async || (4096..=READ_LEN_MAX).contains(&cost(&nodes, &node, start).await).then_some(())).await;
    }
    survives(&nodes, &first_shard(&nodes), rot).await;
    survives(&nodes, &first_shard(&nodes), rot_trailer).await;
    node.shutdown().await;
}

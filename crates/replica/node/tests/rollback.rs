//! Parts of a data folder that are as they were earlier, in every combination with parts as they are: the node makes good what is
//! missing, or refuses to start and says what to do. It never gives other bytes than were written, never shows another root for a size
//! that it has signed, and never loses what a receipt in an answer had promised.
//!
//! Of a lone node an old copy of all parts is sound in itself: only others can tell, by what they hold of it. Its last test here is of a member.
#![allow(clippy::print_stdout)]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::TryStreamExt as _;
use ledger::receipt::{Proof, Receipt};
use ledger::tile::{TileKind, TilePath, unbundle};
use ledger::tree::{Frontier, Hash, leaf_hash};
use ledger::{Entry, SignedCheckpoint};
use node::Node;
use tempfile::tempdir;
use testkit::cluster::Group;
use testkit::disk::copy_folder;
use testkit::requests::{bytes, create_bucket, put};
use testkit::wait::within;

use crate::filled::config;

const PARTS: [&str; 4] = ["journal", "state", "ledger", "vault"];
const PATIENCE: Duration = Duration::from_secs(30);

/// All that a node has said to others.
#[derive(Default)]
struct Said {
    objects: BTreeMap<String, Vec<u8>>,
    /// The entries that receipts in answers speak of.
    promised: Vec<[u8; Entry::LEN]>,
    /// The roots that it has signed, by size.
    roots: BTreeMap<u64, Hash>,
}

impl Said {
    async fn write(&mut self, node: &Node, round: &str) {
        for (seed, len) in [(1, 40), (2, 5_000), (3, 300_000), (4, 0), (5, 900)] {
            let (key, value) = (format!("{round} {seed}"), bytes(seed, len));
            let written = put(node, "photos", &key, &value).await;
            if let Proof::Commit(receipt) = Receipt::from_bytes(&written.receipt.unwrap()).unwrap().proof {
                self.promised.push(receipt.entry);
            }
            self.objects.insert(key, value);
            node.included(written.order).await;
            self.look(node);
        }
    }

    /// A size has one root, whenever it is shown.
    fn look(&mut self, node: &Node) {
        let checkpoint = node.checkpoint();
        if !checkpoint.is_empty() {
            let signed = SignedCheckpoint::from_bytes(&checkpoint).unwrap();
            let head = signed.checkpoint();
            assert_eq!(*self.roots.entry(head.size).or_insert(head.root), head.root, "two roots at size {}", head.size);
        }
    }

    /// Whether a node still stands by all of it. It may say that it cannot give an object: how many it does not give.
    async fn holds(&mut self, node: &Node) -> usize {
        let newest = self.roots.last_key_value().map_or(0, |(size, _)| *size);
        within(PATIENCE, async || (node.status().ledger.size >= newest).then_some(())).await;
        self.look(node);
        let (mut frontier, mut entries) = (Frontier::new(), Vec::new());
        for tile in TilePath::all_of(TileKind::Entries, newest) {
            for entry in unbundle(&node.tile(&tile.to_string()).unwrap()).unwrap() {
                frontier.append(leaf_hash(entry));
                if let Some(root) = self.roots.get(&frontier.size()) {
                    assert_eq!(frontier.root(), *root, "another log up to size {}", frontier.size());
                }
                entries.push(<[u8; Entry::LEN]>::try_from(entry).unwrap());
            }
        }
        for promised in &self.promised {
            assert!(entries.contains(promised), "what a receipt has promised is not in the log");
        }
        let mut refused = 0;
        for (key, value) in &self.objects {
            let object = node.object("photos", key, None).unwrap().expect("it was written");
            let read: Result<Vec<bytes::Bytes>, _> = node.body(&object, 0..object.row.len).try_collect().await;
            match read {
                Ok(read) => assert!(read.concat() == *value, "{key} has other bytes"),
                Err(_) => refused += 1,
            }
        }
        refused
    }
}

/// A folder with the parts of `new` but for those of `old` that are named.
fn mix(to: &Path, new: &Path, old: &Path, parts: &[&str]) {
    let _ = fs::remove_dir_all(to);
    copy_folder(new, to);
    for part in parts {
        fs::remove_dir_all(to.join(part)).unwrap();
        copy_folder(&old.join(part), &to.join(part));
    }
}

fn says_what_to_do(error: &str) -> bool {
    error.contains("backup") || error.contains("put the current ones back")
}

/// All combinations of some parts, but for none.
fn combinations<'a>(parts: &'a [&'a str]) -> impl Iterator<Item = Vec<&'a str>> {
    (1..1_u32 << parts.len()).map(|mask| {
        let chosen = parts.iter().enumerate().filter(move |(index, _)| mask & (1 << index) != 0);
        chosen.map(|(_, part)| *part).collect()
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn old_parts_of_a_lone_node_are_made_good_or_refused() {
    let folder = tempdir().unwrap();
    let [data, old, new] = ["data", "old", "new"].map(|name| folder.path().join(name));
    let mut said = Said::default();
    for copy in [&old, &new] {
        let node = Node::start(config(&data)).unwrap();
        create_bucket(&node, "photos").await;
        said.write(&node, &copy.display().to_string()).await;
        node.shutdown().await;
        drop(node);
        copy_folder(&data, copy);
    }
    let mut starts = Vec::new();
    // With all three of these it is an old copy, whole but for its vault.
    let is_mixed = |parts: &Vec<&str>| !PARTS[..3].iter().all(|part| parts.contains(part));
    for parts in combinations(&PARTS).filter(is_mixed) {
        mix(&data, &new, &old, &parts);
        match Node::start(config(&data)) {
            Ok(node) => {
                let refused = said.holds(&node).await;
                println!("old {parts:?}: made good, {refused} objects are not given");
                assert_eq!(refused, usize::from(parts.contains(&"vault")), "{parts:?}");
                node.shutdown().await;
                starts.push(parts);
            }
            Err(error) => {
                let error = error.to_string();
                println!("old {parts:?}: {error}");
                assert!(says_what_to_do(&error), "{error}");
            }
        }
    }
    // What the journal has is executed again; what it has not, nobody knows.
    assert!(starts.contains(&vec!["state"]) && starts.contains(&vec!["vault"]), "{starts:?}");
    assert!(starts.iter().all(|parts| !parts.contains(&"journal")), "{starts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn old_parts_of_a_member_are_made_good_or_refused_and_an_old_copy_is_always_refused() {
    let mut group = Group::found(3, 1, Duration::ZERO);
    // A checkpoint would trim the records that an old state needs, and the start would be refused.
    group.first_checkpoint_after = Some(Duration::from_secs(3_600));
    for member in 1..=3 {
        group.start_node(member);
    }
    for member in 1..=3 {
        group.is_ready(member).await;
    }
    let path = |name: &str| -> PathBuf { group.folder().join(name) };
    let [data, old, new] = [path("3"), path("old"), path("new")];
    create_bucket(group.node(1), "photos").await;
    let mut said = Said::default();
    for (round, copy) in [&old, &new].into_iter().enumerate() {
        for member in 1..=3 {
            group.is_ready(member).await;
            said.write(group.node(member), &format!("{round} at {member}")).await;
        }
        group.stop_node(3).await;
        copy_folder(&data, copy);
        if round == 0 {
            group.start_node(3);
        }
    }
    for parts in combinations(&PARTS[1..]) {
        said.write(group.node(1), &format!("without {parts:?}")).await;
        mix(&data, &new, &old, &parts);
        match group.try_start_node(3) {
            Ok(()) => {
                group.is_ready(3).await;
                assert_eq!(said.holds(group.node(3)).await, 0, "{parts:?}: the others have what is missing");
                said.write(group.node(3), &format!("after {parts:?}")).await;
                println!("old {parts:?}: made good");
                group.stop_node(3).await;
                fs::remove_dir_all(&new).unwrap();
                copy_folder(&data, &new);
            }
            Err(error) => {
                println!("old {parts:?}: {error}");
                assert!(parts.contains(&"ledger") && says_what_to_do(&error.to_string()), "{parts:?}: {error}");
            }
        }
    }
    // All of it, or the journal alone: it has forgotten what it said. Those who heard it remember, and who has restarted since has it in
    // its own journal.
    for (parts, others_restart) in [(&PARTS[..1], false), (&PARTS[..], false), (&PARTS[..], true)] {
        mix(&data, &new, &old, parts);
        if others_restart {
            for member in [1, 2] {
                group.stop_node(member).await;
            }
            for member in [1, 2] {
                group.start_node(member);
            }
        }
        if let Err(error) = group.try_start_node(3) {
            println!("old {parts:?}: {error}");
            assert!(parts.len() == 1 && says_what_to_do(&error.to_string()), "{error}");
            continue;
        }
        let reason = tokio::time::timeout(PATIENCE, group.node(3).failed()).await.expect("it is refused");
        println!("old {parts:?}: {reason}");
        let is_refused = matches!(&reason, node::StopReason::Refused { reason, .. } if reason.contains("replace it by a new member"));
        assert!(is_refused || (parts.len() == 1 && says_what_to_do(&reason.to_string())), "{reason}");
        assert!(group.node(3).ready().is_err() && group.node(3).checkpoint().is_empty(), "it signs nothing");
        group.stop_node(3).await;
        group.is_ready(1).await;
        said.write(group.node(1), &format!("after an old copy, {} parts, {others_restart}", parts.len())).await;
        assert_eq!(said.holds(group.node(2)).await, 0);
    }
    group.stop().await;
}

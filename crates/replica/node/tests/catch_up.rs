//! A member that returns fetches only what it has missed: from retained journals, or as a difference of states.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use node::{Change, Node};
use testkit::cluster::Group;
use testkit::requests::{bytes, create_bucket, delete, put, read};
use testkit::wait::{eventually, until};

const LARGE_LEN: usize = 120_000;
/// So many large objects fill more than a journal segment.
const SEGMENT_PUTS: u64 = 640;

async fn start(retained_journal_len: u64) -> Group {
    let mut group = Group::found(3, 1, Duration::ZERO);
    (group.checkpoint_len, group.storage.retained_journal_len) = (4 << 20, retained_journal_len);
    (1..=3).for_each(|replica| group.start_node(replica));
    for replica in 1..=3 {
        group.is_ready(replica).await;
    }
    eventually(async || group.node(1).change(Change::Upgrade).await).await;
    create_bucket(group.node(1), "photos").await;
    // Until then the journals of the first epoch are served too.
    until(async || (1..=3).all(|replica| group.node(replica).status().epoch == 2)).await;
    group
}

/// Writes more than a segment of journal to eight keys, so that the state stays small.
async fn fill_a_segment(node: &Node) {
    for round in 0..SEGMENT_PUTS / 8 {
        let put_one = async |key: u64| put(node, "photos", &format!("large {key}"), &bytes(round, LARGE_LEN)).await;
        join_all((0..8).map(put_one)).await;
    }
}

async fn has_the_last_round(node: &Node) {
    for key in 0..8 {
        let body = read(node, "photos", &format!("large {key}")).await;
        assert!(body == Some(bytes(SEGMENT_PUTS / 8 - 1, LARGE_LEN)), "key {key}");
    }
}

/// The files of the first segments of all journals below a path.
fn first_segments(path: &Path) -> Vec<PathBuf> {
    let below = std::fs::read_dir(path).into_iter().flatten().flatten().flat_map(|entry| first_segments(&entry.path()));
    below.chain(path.ends_with("segment-0000000000000001").then(|| path.to_owned())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_resumes_from_journals_that_outlast_trims_and_restarts() {
    let mut group = start(4 << 30).await;
    group.have_one_ledger().await;
    group.stop_node(3).await;
    fill_a_segment(group.node(1)).await;
    until(async || group.node(1).retained_journal_len() > 0).await;
    for replica in [1, 2] {
        group.stop_node(replica).await;
        group.start_node(replica);
        group.is_ready(replica).await;
    }
    group.start_node(3);
    group.is_ready(3).await;
    has_the_last_round(group.node(3)).await;
    let counters = group.node(3).status().counters;
    assert_eq!((counters.installed_states, counters.fetched_state_bytes), (0, 0));
    until(async || (1..=2).all(|replica| group.node(replica).retained_journal_len() == 0)).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_fetches_the_state_if_a_retained_segment_is_damaged() {
    let mut group = start(4 << 30).await;
    group.have_one_ledger().await;
    group.stop_node(3).await;
    fill_a_segment(group.node(1)).await;
    until(async || group.node(1).retained_journal_len() > 0).await;
    for segment in first_segments(&group.folder().join("1")) {
        std::fs::File::options().write(true).open(segment).unwrap().write_all_at(&[7; 4096], 8 << 20).unwrap();
    }
    group.start_node(3);
    group.is_ready(3).await;
    has_the_last_round(group.node(3)).await;
    assert_eq!(group.node(3).status().counters.installed_states, 1);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_sends_the_difference_and_frees_the_old_state() {
    const OBJECTS: u64 = 6_000;
    const OBJECT_LEN: usize = 2_000;
    let mut group = start(0).await;
    for first in (0..OBJECTS).step_by(50) {
        let node = group.node(1);
        let put_one = async |number: u64| put(node, "photos", &number.to_string(), &bytes(number, OBJECT_LEN)).await;
        join_all((first..first + 50).map(put_one)).await;
    }
    group.have_one_ledger().await;
    group.stop_node(3).await;
    let stopped = group.node(1).status().ledger.size;
    // A change in nearly every span of the first comparison.
    for number in (0..OBJECTS).step_by(60) {
        put(group.node(1), "photos", &number.to_string(), b"changed").await;
        delete(group.node(1), "photos", &(number + 30).to_string()).await;
    }
    fill_a_segment(group.node(1)).await;
    until(async || first_segments(&group.folder().join("1")).is_empty()).await;
    group.start_node(3);
    group.is_ready(3).await;
    has_the_last_round(group.node(3)).await;
    for number in 0..120 {
        let expected = match number % 60 {
            0 => Some(b"changed".to_vec()),
            30 => None,
            _ => Some(bytes(number, OBJECT_LEN)),
        };
        assert_eq!(read(group.node(3), "photos", &number.to_string()).await, expected, "object {number}");
    }
    let status = group.node(3).status();
    let missed_len = 8 * LARGE_LEN as u64 + 400 * (status.ledger.size - stopped);
    let fetched_len = status.counters.fetched_state_bytes;
    assert!(status.counters.installed_states > 0);
    assert!(fetched_len < missed_len + OBJECTS * OBJECT_LEN as u64 / 10, "{fetched_len} bytes for {missed_len}");
    let is_state =
        |entry: &std::fs::DirEntry| entry.path().is_dir() && entry.file_name().to_string_lossy().starts_with("state");
    until(async || std::fs::read_dir(group.folder().join("3")).unwrap().flatten().filter(is_state).count() == 1).await;
    group.stop_node(3).await;
    group.start_node(3);
    group.is_ready(3).await;
    has_the_last_round(group.node(3)).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_says_why_its_transfer_fails() {
    let mut group = start(0).await;
    group.have_one_ledger().await;
    group.stop_node(3).await;
    fill_a_segment(group.node(1)).await;
    until(async || first_segments(&group.folder().join("1")).is_empty()).await;
    group.full = Some(3);
    group.start_node(3);
    let cause = "the state transfer has failed: it cannot be stored here";
    until(async || group.node(3).ready().is_err_and(|refusal| refusal.to_string().contains(cause))).await;
    group.stop_node(3).await;
    group.full = None;
    group.start_node(3);
    group.is_ready(3).await;
    has_the_last_round(group.node(3)).await;
    group.stop().await;
}

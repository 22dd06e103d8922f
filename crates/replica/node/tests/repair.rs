//! Background repair of a large store: it measures only what has changed, and mends in the order of urgency.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use node::{HealthState, Node, StorageConfig};
use testkit::cluster::Group;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::within;
use types::Op;

use crate::shards::{self, is_shard, set_code};
use crate::storage::{self, LEN, TIMEOUT, chunks, eager, has_copies};

const OBJECTS: u64 = 24;

/// No store counts as small enough to be measured whole in every round.
fn large() -> StorageConfig {
    StorageConfig { small_store_bodies: 0, ..eager() }
}

fn measured(group: &Group, nodes: &[u32]) -> u64 {
    nodes.iter().map(|node| group.node(*node).health().counters.measured_prefixes).sum()
}

async fn next_round(node: &Node) {
    let checked_ms = || node.health().repair.map(|report| report.checked_ms);
    let before = checked_ms();
    within(TIMEOUT, async || (checked_ms() > before).then_some(())).await;
}

/// Waits until the group is healthy and three rounds in a row have measured nothing. Returns the prefixes measured so far.
async fn rests(group: &Group, nodes: &[u32]) -> u64 {
    let node = group.node(nodes[0]);
    within(TIMEOUT, async || {
        let before = measured(group, nodes);
        for _ in 0..3 {
            next_round(node).await;
        }
        let health = node.health();
        let has_all = health.repair.is_some_and(|report| report.bodies == OBJECTS);
        (has_all && health.cluster.state == HealthState::Healthy && measured(group, nodes) == before).then_some(before)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_round_lists_only_the_prefix_of_a_missing_file() {
    let group = storage::start(3, large(), OBJECTS).await;
    let before = rests(&group, &[1, 2, 3]).await;
    fs::remove_file(&chunks(&group, 1)[0]).unwrap();
    within(TIMEOUT, async || has_copies(&group, &[1, 2, 3], OBJECTS as usize, 2)).await;
    let listed = rests(&group, &[1, 2, 3]).await - before;
    assert!((1..64).contains(&listed), "{listed} of 256 prefixes were measured");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_spans_a_loss_of_files_is_repaired() {
    let group = storage::start(3, large(), OBJECTS).await;
    rests(&group, &[1, 2, 3]).await;
    let (node, plain) = (group.node(1), bytes(OBJECTS, 2 * LEN));
    let mut writer = node.place().unwrap();
    writer.set_bucket("photos");
    let placed = requests::place(writer, &plain).await;
    let is_new = |path: &PathBuf| path.metadata().is_ok_and(|file| file.len() == plain.len() as u64);
    let copies = || (1..=3).flat_map(|id| chunks(&group, id)).filter(is_new).collect::<Vec<_>>();
    fs::remove_file(within(TIMEOUT, async || copies().get(1).cloned()).await).unwrap();
    rests(&group, &[1, 2, 3]).await;
    requests::write(node, Op::PutObject(requests::put_object("photos", "late", &plain, placed))).await;
    within(TIMEOUT, async || (copies().len() == 2).then_some(())).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_returns_after_a_restart_without_a_listing() {
    let storage = StorageConfig { repair_after: Duration::from_secs(600), ..large() };
    let mut group = shards::start(1, 1, storage).await;
    for seed in 0..OBJECTS {
        put(group.node(1), "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    rests(&group, &[1]).await;
    // The records are saved within two seconds, or later on a loaded machine.
    for attempts in 1.. {
        tokio::time::sleep(Duration::from_secs(3)).await;
        group.stop_node(1).await;
        group.start_node(1);
        let listed = rests(&group, &[1]).await;
        if listed == 0 {
            break;
        }
        assert!(attempts < 5, "{listed} prefixes were measured after a restart");
    }

    // A file that vanishes while the node is down must not hide behind the saved records.
    group.stop_node(1).await;
    fs::remove_file(&chunks(&group, 1)[0]).unwrap();
    group.start_node(1);
    let report = within(TIMEOUT, async || group.node(1).health().repair.filter(|report| report.checked_ms > 0)).await;
    assert_eq!(report.lost, 1);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_copy_is_rebuilt_before_a_recoding_that_began_earlier() {
    // A recoding of all objects takes about a minute.
    let group = storage::start(3, StorageConfig { rate: 40_000, is_rate_fixed: true, ..large() }, OBJECTS).await;
    let (node, len) = (group.node(1), 2 * LEN as u64);
    let urgent =
        || (1..=3).flat_map(|id| chunks(&group, id)).filter(|path| path.metadata().is_ok_and(|file| file.len() == len));
    create_bucket(node, "urgent").await;
    put(node, "urgent", "o", &bytes(OBJECTS, 2 * LEN)).await;
    set_code(node, "photos", 2, 1).await;
    let remaining = || node.health().repair?.remaining;
    within(TIMEOUT, async || remaining().filter(|remaining| remaining.move_len > 20 * LEN as u64)).await;

    fs::remove_file(urgent().next().unwrap()).unwrap();
    within(TIMEOUT, async || (urgent().count() == 2).then_some(())).await;
    let coded = chunks(&group, 1).iter().filter(|path| is_shard(path)).count() as u64;
    assert!(coded < OBJECTS * 3 / 4, "{coded} objects were recoded first");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_queue_drops_what_a_scrub_has_repaired() {
    // The queue needs over two minutes for each copy.
    let group = storage::start(3, StorageConfig { rate: 1000, is_rate_fixed: true, ..large() }, OBJECTS).await;
    let node = group.node(1);
    rests(&group, &[1, 2, 3]).await;
    chunks(&group, 1).iter().for_each(|path| fs::remove_file(path).unwrap());
    storage::reports(node, |report| report.under_replicated >= OBJECTS / 4).await;

    within(TIMEOUT, async || (storage::scrub(group.node(2)).await.findings.report.under_replicated == 0).then_some(()))
        .await;
    // The report is then no longer that of the scrub.
    next_round(node).await;
    next_round(node).await;
    storage::reports(node, |report| report.under_replicated == 0 && report.remaining.is_none()).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_member_on_duty_continues_the_queue() {
    let storage = StorageConfig { rate: 4 * LEN as u64, is_rate_fixed: true, ..large() };
    let mut group = shards::start(4, 4, storage).await;
    for seed in 0..OBJECTS {
        put(group.node(4), "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    rests(&group, &[1, 2, 3, 4]).await;
    set_code(group.node(1), "photos", 2, 1).await;
    within(TIMEOUT, async || group.node(2).health().repair?.remaining).await;
    let on_duty = (1..=4).max_by_key(|node| measured(&group, &[*node])).unwrap();
    group.stop_node(on_duty).await;
    let others: Vec<u32> = (1..=4).filter(|node| *node != on_duty).collect();
    let written = || others.iter().map(|node| group.node(*node).health().counters.repaired_copies).sum::<u64>();
    let before = written();
    within(TIMEOUT, async || (written() > before).then_some(())).await;
    group.start_node(on_duty);
    let files = || (1..=4).flat_map(|node| chunks(&group, node));
    within(TIMEOUT, async || {
        (files().all(|path| is_shard(&path)) && files().count() as u64 == 3 * OBJECTS).then_some(())
    })
    .await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_just_started_is_not_taken_for_damaged() {
    // For this long after its start, a member promises to keep nothing.
    let grace = Duration::from_secs(6);
    let mut group = shards::start(3, 3, StorageConfig { grace, ..large() }).await;
    set_code(group.node(1), "photos", 2, 1).await;
    group.stop_node(3).await;
    put(group.node(1), "photos", "o0", &bytes(0, LEN)).await;
    // From then on, repair may remove the full copies.
    next_round(group.node(1)).await;
    tokio::time::sleep(grace).await;
    group.start_node(3);
    within(TIMEOUT, async || {
        let health = group.node(1).health().cluster;
        let mut problems = health.groups.iter().flat_map(|group| &group.problems);
        assert!(!problems.any(|text| text.contains("found damaged")), "{health:?}");
        (1..=3).flat_map(|node| chunks(&group, node)).all(|path| is_shard(&path)).then_some(())
    })
    .await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_starts_or_stops_during_a_round_is_awaited() {
    // The store is small, so the rounds list all the time.
    let (repair_every, repair_after) = (Duration::from_millis(1), Duration::from_secs(600));
    let mut group = storage::start(3, StorageConfig { repair_every, repair_after, ..eager() }, OBJECTS).await;
    within(TIMEOUT, async || has_copies(&group, &[1, 2, 3], OBJECTS as usize, 2)).await;
    let repaired = |group: &Group| [1, 2].map(|node| group.node(node).health().counters.repaired_copies);
    next_round(group.node(1)).await;
    let before = repaired(&group);
    for _ in 0..8 {
        group.stop_node(3).await;
        group.start_node(3);
        group.is_ready(3).await;
        next_round(group.node(1)).await;
    }
    assert_eq!(repaired(&group), before);
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_is_removed_during_a_scrub_is_not_damaged() {
    let group = storage::start(3, large(), 4 * OBJECTS).await;
    within(TIMEOUT, async || has_copies(&group, &[1, 2, 3], 4 * OBJECTS as usize, 2)).await;
    let files = chunks(&group, 1);
    let removing = std::thread::spawn(move || {
        for file in files {
            fs::remove_file(file).unwrap();
            std::thread::sleep(Duration::from_millis(40));
        }
    });
    while !removing.is_finished() {
        assert_eq!(storage::scrub(group.node(2)).await.findings.report.damaged, 0);
    }
    removing.join().unwrap();
    group.stop().await;
}

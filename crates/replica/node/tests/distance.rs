//! Members that are far from each other start again, and are replaced, within a few round trips: nothing waits for a time-out. A
//! machine that has other work takes longer now and then, so the quickest of several rounds counts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use node::metrics::WriteSteps;
use node::{Change, Node, WriteError};
use testkit::cluster::Group;
use testkit::requests::{self, create_bucket, put};
use testkit::wait::within;
use types::ReplicaId;

/// There and back: long beside what everything else takes, and shorter than a coordinator waits for its quorum.
const TRIP: Duration = Duration::from_millis(400);
const ROUNDS: u32 = 3;

/// Writes one object after the other until it is told to stop; gives the longest that one took.
async fn slowest(node: Node, name: String, stop: Arc<AtomicBool>) -> Duration {
    let (mut slowest, mut round) = (Duration::ZERO, 0);
    while !stop.load(Ordering::Relaxed) {
        let began = Instant::now();
        put(&node, "photos", &format!("{name} {round}"), b"1").await;
        (slowest, round) = (slowest.max(began.elapsed()), round + 1);
    }
    slowest
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "bounds wall time; .ci/long runs it"]
async fn a_change_of_members_holds_writes_up_for_a_few_round_trips() {
    let group = Group::start_with(3 + ROUNDS, 3, 1, TRIP / 2).await;
    create_bucket(group.node(1), "photos").await;
    let mut quickest = Duration::MAX;
    for old in 3..3 + ROUNDS {
        let new = old + 1;
        group.node(1).put_node("", group.entry_of(new)).await.unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let writers =
            [1, 2].map(|at| tokio::spawn(slowest(group.node(at).clone(), format!("{old} {at}"), stop.clone())));
        tokio::time::sleep(2 * TRIP).await;
        group.node(1).change(Change::Replace(ReplicaId(old), ReplicaId(new))).await.unwrap();
        tokio::time::sleep(2 * TRIP).await;
        stop.store(true, Ordering::Relaxed);
        let mut longest = Duration::ZERO;
        for writer in writers {
            longest = longest.max(writer.await.unwrap());
        }
        quickest = quickest.min(longest);
    }
    // One to decide the change, one for the write, and what the proposer has to hear of it.
    assert!(quickest < 3 * TRIP, "{quickest:?}");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "bounds wall time; .ci/long runs it"]
async fn a_member_that_starts_again_serves_after_a_few_round_trips() {
    let mut group = Group::start(3, 1, TRIP / 2).await;
    create_bucket(group.node(1), "photos").await;
    let (mut ready, mut done) = (Duration::MAX, Duration::MAX);
    for round in 0..ROUNDS {
        group.stop_node(3).await;
        let key = format!("meanwhile {round}");
        put(group.node(1), "photos", &key, b"2").await;
        group.start_node(3);
        let began = Instant::now();
        group.is_ready(3).await;
        ready = ready.min(began.elapsed());
        let began = Instant::now();
        group.node(3).catch_up("photos", &key).await.unwrap();
        assert_eq!(requests::read(group.node(3), "photos", &key).await, Some(b"2".to_vec()));
        put(group.node(3), "photos", "after", b"3").await;
        done = done.min(began.elapsed());
    }
    // One to be vouched for, one to catch up; then one for the read, and one for the write.
    assert!(ready < 3 * TRIP, "{ready:?}");
    assert!(done < 3 * TRIP, "what is asked of a node that is ready is done at once: {done:?}");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_catches_up_after_a_long_silence_and_not_after_a_brief_one() {
    let group = Group::start(3, 1, TRIP / 2).await;
    let node = group.node(1);
    create_bucket(node, "photos").await;
    let lacks_quorum = |ready: &Result<(), WriteError>| matches!(ready, Err(WriteError::NoQuorum { .. }));
    let is_ready_after = async |silence: Duration| {
        put(node, "photos", "cat", b"1").await;
        (2..=3).for_each(|other| group.net.cut(other, 1));
        within(100 * TRIP, async || lacks_quorum(&node.ready()).then_some(())).await;
        tokio::time::sleep(silence).await;
        (2..=3).for_each(|other| group.net.mend(other, 1));
        let first = within(100 * TRIP, async || Some(node.ready()).filter(|ready| !lacks_quorum(ready))).await;
        group.is_ready(1).await;
        first.is_ok()
    };
    for (silence, expected) in [(Duration::ZERO, true), (4 * TRIP, false)] {
        let mut round = 1;
        while is_ready_after(silence).await != expected {
            assert!(round < 10, "ready at once after {silence:?}: {}", !expected);
            round += 1;
        }
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_steps_of_a_write_show_where_its_time_went() {
    let group = Group::start(3, 1, TRIP / 8).await;
    create_bucket(group.node(1), "photos").await;
    let steps = || group.node(1).status().counters.writes;
    let (before, began) = (steps(), Instant::now());
    for round in 0..10 {
        put(group.node(1), "photos", &format!("cat {round}"), b"1").await;
    }
    let (took, after) = (began.elapsed(), steps());
    let count = u32::try_from(after.count - before.count).unwrap();
    let all_us = |of: WriteSteps| of.propose_us + of.quorum_us + of.commit_us + of.stability_us + of.ack_us;
    assert!((5..=10).contains(&count), "{after:?}");
    assert!(Duration::from_micros(after.quorum_us - before.quorum_us) >= TRIP / 4 * count, "{after:?}");
    assert!(Duration::from_micros(all_us(after) - all_us(before)) <= took, "nothing counts twice: {after:?}");
    assert!(after.slow - before.slow < 5 && after.unstable - before.unstable < 5, "nobody else writes: {after:?}");
    group.stop().await;
}

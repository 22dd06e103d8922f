//! A read of 1 KiB in memory by a member that holds the lease, in this process: `cargo bench -p node --bench leased`. Both checks are made
//! each time: that the lease holds and no write of the key is pending, and that what is in memory is the newest.
#![allow(clippy::print_stdout, clippy::unwrap_used, missing_docs)]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use node::{Change, Node};
use testkit::cluster::Group;
use testkit::requests;
use testkit::wait::within;
use tokio::runtime::Handle;
use types::command::{Holders, PutZone};

const BUCKET: &str = "photos";
const LEN: usize = 1024;
const PATIENCE: Duration = Duration::from_secs(20);
const SAMPLES: usize = 100;
const READS_PER_SAMPLE: u32 = 100_000;

fn read(node: &Node) -> usize {
    let mut caught_up = std::pin::pin!(node.catch_up(BUCKET, "cat"));
    // Rarely a write is pending in its slot, or the lease has lapsed: that wait is measured, too.
    caught_up.as_mut().now_or_never().unwrap_or_else(|| Handle::current().block_on(caught_up)).unwrap();
    let object = node.object(BUCKET, "cat", None).unwrap().unwrap();
    object.inline().unwrap().len()
}

/// Prints the time of one read: the median of the samples, and their 5th and 95th percentiles.
fn measure(name: &str, node: &Node) {
    let mut samples = [Duration::ZERO; SAMPLES];
    for sample in &mut samples {
        let start = Instant::now();
        for _ in 0..READS_PER_SAMPLE {
            assert_eq!(read(node), LEN);
        }
        *sample = start.elapsed() / READS_PER_SAMPLE;
    }
    samples.sort_unstable();
    let [low, median, high] = [5, 50, 95].map(|percent| samples[SAMPLES * percent / 100].as_nanos());
    println!("{name}: {median} ns ({low} to {high})");
}

/// Members that all hold the lease of the bucket.
async fn group() -> Group {
    let group = Group::start(3, 1, Duration::ZERO).await;
    requests::create_bucket(group.node(1), BUCKET).await;
    group.node(1).change(Change::Upgrade).await.unwrap();
    for replica in 1..=3 {
        let node = group.node(replica);
        within(PATIENCE, async || (node.membership().epoch.0 > 1 && node.ready().is_ok()).then_some(())).await;
    }
    let zone = PutZone { zone: format!("{BUCKET}/"), holders: Holders::Everyone, home: None };
    group.node(1).put_zone("", zone).await.unwrap();
    requests::put(group.node(2), BUCKET, "cat", &[7; LEN]).await;
    for replica in 1..=3 {
        let node = group.node(replica);
        within(PATIENCE, async || node.zones().unwrap()[0].is_held.then_some(())).await;
    }
    group.node(1).catch_up(BUCKET, "cat").await.unwrap();
    group
}

fn main() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let mut group = runtime.block_on(group());
    let node = group.node(1).clone();
    measure("leased get, nothing else happens", &node);

    // Writes of other keys by the other members, which this one executes, too.
    let (goes_on, written) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicU64::new(0)));
    let writers = [2, 3].map(|replica| {
        let (node, goes_on, written) = (group.node(replica).clone(), goes_on.clone(), written.clone());
        runtime.spawn(async move {
            while goes_on.load(Ordering::Relaxed) {
                let number = written.fetch_add(1, Ordering::Relaxed);
                requests::put(&node, BUCKET, &format!("dog {replica} {}", number % 1000), &[1; LEN]).await;
            }
        })
    });
    measure("leased get, others write", &node);
    assert!(written.load(Ordering::Relaxed) > 100, "there were hardly any writes");
    goes_on.store(false, Ordering::Relaxed);
    runtime.block_on(async {
        for writer in writers {
            writer.await.unwrap();
        }
        for replica in 1..=3 {
            group.stop_node(replica).await;
        }
    });
}

//! Writes to vaults that are slow or hang.

use std::time::{Duration, Instant};

use futures::future::join_all;
use node::{Node, WriteError};
use tempfile::TempDir;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::within;

use crate::cloud::{Cloud, code_over, code_over_three};
use crate::storage::{LEN, TIMEOUT, eager, erase, reads_all};

async fn start() -> (TempDir, Node, [Cloud; 3]) {
    let folder = tempfile::tempdir().unwrap();
    // These tests are about the timeouts of vaults, which a hedge must not overtake.
    let storage = node::StorageConfig { slow_margin: TIMEOUT, ..eager() };
    let node = Node::start(node::NodeConfig { storage, ..requests::config(&folder) }).unwrap();
    create_bucket(&node, "photos").await;
    let clouds = code_over_three(&node, &[&node.config().keys]).await;
    (folder, node, clouds)
}

/// Puts one object at this rate to the first `slow` clouds, and checks that each piece was sent once.
async fn put_slowly(slow: usize, rate: u32, len: usize) {
    let (_folder, node, clouds) = start().await;
    clouds[..slow].iter().for_each(|cloud| cloud.state().rate = Some(rate));
    put(&node, "photos", "slow", &bytes(0, len)).await;
    for cloud in &clouds {
        let sent = cloud.seen("PUT", ".v1");
        assert!(sent.len() == 1 && sent[0].key.contains("-2-1-"), "{sent:?}");
    }
    assert!(node.health().vaults.iter().all(|vault| vault.traffic.errors == 0));
    assert!(requests::read(&node, "photos", "slow").await.unwrap() == bytes(0, len));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_upload_is_neither_given_up_nor_sent_again() {
    // Four seconds: twice what it takes to pass over a hung vault.
    tokio::join!(put_slowly(1, 128 << 10, 1 << 20), put_slowly(3, 128 << 10, 1 << 20));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes 40 s"]
async fn an_upload_may_take_longer_than_the_stall_timeout() {
    put_slowly(3, 52_000, 4 << 20).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes 100 s"]
async fn a_burst_on_a_slow_link_is_pushed_back_and_what_was_admitted_is_stored() {
    let (_folder, node, clouds) = start().await;
    // 2 Mbit/s in all.
    clouds.iter().for_each(|cloud| cloud.state().rate = Some(83_000));
    let upload = async |seed| {
        let mut writer = node.place()?;
        writer.set_bucket("photos");
        writer.write(bytes(seed, 8 << 20).into()).await?;
        writer.finish().await
    };
    let results = join_all((0..10).map(upload)).await;
    let stored = results.iter().filter(|result| result.is_ok()).count();
    let refused = results.iter().filter(|result| matches!(result, Err(WriteError::SlowDown(_)))).count();
    assert!(stored > 0 && refused > 0 && stored + refused == 10, "{results:?}");
    assert!(clouds.iter().all(|cloud| cloud.seen("PUT", ".v1").len() == 2 * stored));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_vault_is_passed_over_before_its_timeout_and_gets_its_piece_later() {
    let (_folder, node, clouds) = start().await;
    clouds[1].state().is_hung = true;
    put(&node, "photos", "o0", &bytes(0, LEN)).await;
    let troubles: Vec<_> = node.health().vaults.into_iter().map(|vault| vault.trouble).collect();
    assert!(matches!(&troubles[..], [None, Some(reason), None] if reason.contains("other vaults")), "{troubles:?}");
    reads_all(&node, 1).await;
    clouds[1].state().is_hung = false;
    within(TIMEOUT, async || (clouds[1].pieces().len() == 1).then_some(())).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_waits_for_a_write_that_was_given_up() {
    let (folder, grace) = (tempfile::tempdir().unwrap(), Duration::from_secs(8));
    let storage = node::StorageConfig { slow_margin: TIMEOUT, grace, ..eager() };
    let node = Node::start(node::NodeConfig { storage, ..requests::config(&folder) }).unwrap();
    create_bucket(&node, "photos").await;
    let clouds = code_over_three(&node, &[&node.config().keys]).await;
    clouds[1].state().is_hung = true;
    let began = Instant::now();
    put(&node, "photos", "o0", &bytes(0, LEN)).await;
    clouds[1].state().is_hung = false;
    requests::write(&node, erase("o0")).await;
    within(TIMEOUT, async || clouds.iter().all(|cloud| cloud.pieces().is_empty()).then_some(())).await;
    assert!(began.elapsed() >= grace);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_waits_for_the_writes_that_a_restart_has_forgotten() {
    let (folder, node, clouds) = start().await;
    put(&node, "photos", "o0", &bytes(0, LEN)).await;
    node.shutdown().await;
    drop(node);
    let (began, storage) = (Instant::now(), node::StorageConfig { grace: Duration::from_secs(8), ..eager() });
    let node = Node::start(node::NodeConfig { storage, ..requests::config(&folder) }).unwrap();
    requests::write(&node, erase("o0")).await;
    within(TIMEOUT, async || clouds.iter().all(|cloud| cloud.pieces().is_empty()).then_some(())).await;
    assert!(began.elapsed() >= storage.grace);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_vault_does_not_fail_when_its_first_check_overtakes_its_marker() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(requests::config(&folder)).unwrap();
    create_bucket(&node, "photos").await;
    let clouds: [Cloud; 3] = Default::default();
    clouds.iter().for_each(|cloud| cloud.state().delays_marker = true);
    let _clouds = code_over(&node, &[&node.config().keys], clouds).await;
    let errors: Vec<_> = node.health().vaults.iter().map(|vault| vault.traffic.errors).collect();
    assert_eq!(errors, [0; 3]);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures latency"]
#[allow(clippy::print_stdout)]
async fn a_hung_vault_delays_no_put_by_more_than_three_seconds() {
    let (_folder, node, clouds) = start().await;
    let timed = async |seed: u64| {
        tokio::time::sleep(Duration::from_millis(200 * seed)).await;
        let began = Instant::now();
        put(&node, "photos", &format!("o{seed}"), &bytes(seed, 1 << 20)).await;
        began.elapsed()
    };
    let healthy = join_all((0..20).map(timed)).await.into_iter().max().unwrap();
    clouds[1].state().is_hung = true;
    let hung = join_all((0..20).map(timed)).await.into_iter().max().unwrap();
    println!("the slowest of 20 puts took {healthy:?}, and {hung:?} with a hung vault");
    assert!(hung < healthy + Duration::from_secs(3));
    node.shutdown().await;
}

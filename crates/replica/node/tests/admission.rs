//! Writes that the links do not take wait at their coordinator, where small ones overtake large ones.

use std::time::Duration;

use futures::future::join_all;
use node::Change;
use testkit::cluster::Group;
use testkit::requests::{bytes, create_bucket, put, read};
use testkit::wait::within;
use types::Outcome;

const DEADLINE: Duration = Duration::from_secs(90);
const LARGE_WRITES: u64 = 40;
const LARGE_LEN: usize = 100 * 1024;

#[tokio::test(flavor = "multi_thread")]
async fn writes_queue_behind_a_full_window_and_a_small_one_overtakes_them() {
    let group = Group::start(3, 1, Duration::from_millis(10)).await;
    let node = group.node(1);
    create_bucket(node, "photos").await;
    node.change(Change::Upgrade).await.unwrap();
    for node in group.nodes.iter().flatten() {
        within(DEADLINE, async || (node.membership().epoch.0 > 1 && node.ready().is_ok()).then_some(())).await;
    }
    put(node, "photos", "first", b"1").await;
    let hold = |is_held| [2, 3].map(|reader| group.net.hold(1, reader, is_held));
    let until_queued = async |count: u64| {
        within(DEADLINE, async || (node.status().counters.queued_writes >= count).then_some(())).await;
    };
    hold(true);
    let write_large = async |seed| put(node, "photos", &format!("large-{seed}"), &bytes(seed, LARGE_LEN)).await;
    // The initial window takes six of the large writes.
    let write_small = async {
        until_queued(LARGE_WRITES - 6).await;
        put(node, "photos", "small", b"2").await
    };
    let release = async {
        until_queued(LARGE_WRITES - 5).await;
        hold(false);
    };
    let (large, small, ()) = tokio::join!(join_all((0..LARGE_WRITES).map(write_large)), write_small, release);

    assert!(large.iter().chain([&small]).all(|written| matches!(written.outcome, Outcome::Written(_))));
    let earlier = large.iter().filter(|written| written.order.id.counter < small.order.id.counter).count();
    // It shares its turn with the large writes that the window then takes. The window is at most four times the six.
    assert!(earlier <= 6 + 4 * 6, "{earlier} large writes went first");
    assert_eq!(node.status().counters.shed_writes, 0);
    assert_eq!(read(node, "photos", "large-15").await.unwrap(), bytes(15, LARGE_LEN));
    group.stop().await;
}

//! A listing depends only on the writes under its own prefix.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use catalog::query::{ListObjects, list_objects};
use node::{Change, Node, WriteError};
use testkit::cluster::Group;
use testkit::requests::{create_bucket, put};
use testkit::wait::within;

const TIMEOUT: Duration = Duration::from_secs(60);

async fn list(node: &Node, prefix: &str) -> Vec<String> {
    // On a loaded machine a member may suspect the others for a moment.
    let view = within(TIMEOUT, async || match node.read_prefix("photos", prefix).await {
        Ok(view) => Some(view),
        Err(WriteError::NoQuorum { .. } | WriteError::NotReady(_)) => None,
        Err(other) => panic!("{other}"),
    })
    .await;
    let page = list_objects(&view, &ListObjects { bucket: "photos", prefix, max: 1000, ..ListObjects::default() });
    page.unwrap().objects.into_iter().map(|(key, _)| key).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_listings_of_the_written_prefix_need_a_barrier() {
    let group = Group::start(3, 1, Duration::from_millis(10)).await;
    group.node(1).change(Change::Upgrade).await.unwrap();
    create_bucket(group.node(1), "photos").await;
    put(group.node(3), "photos", "quiet/cat", b"x").await;
    assert_eq!(list(group.node(1), "quiet/").await, ["quiet/cat"]);
    let ordered = |at: u32| group.node(at).status().counters.ordered_reads;
    let before = ordered(1);

    let stop = Arc::new(AtomicBool::new(false));
    let write = |writer: u32| {
        let (node, stop) = (group.node(1 + writer % 3).clone(), stop.clone());
        tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                put(&node, "photos", &format!("busy/{writer}"), b"x").await;
            }
        })
    };
    let writers: Vec<_> = (0..6).map(write).collect();
    // The barriers of the second member must not disturb the first one either.
    within(TIMEOUT, async || {
        let busy = futures::future::join_all((0..4).map(|_| list(group.node(2), "busy/")));
        let (quiet, busy) = tokio::join!(list(group.node(1), "quiet/"), busy);
        assert_eq!(quiet, ["quiet/cat"]);
        (ordered(2) >= 20 && busy.iter().all(|keys| keys.len() == 6)).then_some(())
    })
    .await;
    assert_eq!(ordered(1), before);

    stop.store(true, Ordering::Relaxed);
    futures::future::try_join_all(writers).await.unwrap();
    group.stop().await;
}

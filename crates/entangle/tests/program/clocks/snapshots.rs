//! Bucket snapshots of real processes: their consistency under faults and skewed clocks, and the collection of their bodies.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use api::snapshots::HistoryChange;
use client::{Client, Request};
use http::Method;
use rustix::process::Signal;
use testkit::disk::files;
use testkit::wait::eventually;

use super::{Cluster, HOUR, LARGE_LEN};

/// A client gives up on a member that is stopped, and the outcome of its request stays unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// One attempt to write a key that no other attempt writes.
struct Write {
    key: String,
    began: Instant,
    acknowledged: Option<Instant>,
}

/// An acknowledged snapshot.
struct Snapshot {
    name: String,
    began: Instant,
    acknowledged: Instant,
}

/// What the clients share. All instants are of this process's monotonic clock.
#[derive(Default)]
struct Workload {
    /// One for each member. A restarted member has another port.
    clients: Mutex<Vec<Client>>,
    writes: Mutex<Vec<Write>>,
    snapshots: Mutex<Vec<Snapshot>>,
    counter: AtomicUsize,
    is_over: AtomicBool,
}

impl Workload {
    fn connect(&self, cluster: &Cluster) {
        let clients = cluster.nodes.iter().map(|node| node.client_with(&cluster.place, "data-keys"));
        *self.clients.lock().unwrap() = clients.collect();
    }

    fn client(&self, member: usize) -> Client {
        self.clients.lock().unwrap()[member % 3].clone()
    }

    async fn write(&self, member: usize) {
        let (key, began) = (format!("k{}", self.counter.fetch_add(1, Ordering::SeqCst)), Instant::now());
        let client = self.client(member);
        let result = tokio::time::timeout(REQUEST_TIMEOUT, client.put_object("open", &key, "x")).await;
        let acknowledged = matches!(result, Ok(Ok(_))).then(Instant::now);
        self.writes.lock().unwrap().push(Write { key, began, acknowledged });
    }

    async fn snapshot(&self, member: usize) {
        let (name, began) = (format!("s{}", self.counter.fetch_add(1, Ordering::SeqCst)), Instant::now());
        let client = self.client(member);
        if let Ok(Ok(())) = tokio::time::timeout(REQUEST_TIMEOUT, create(&client, &name)).await {
            self.snapshots.lock().unwrap().push(Snapshot { name, began, acknowledged: Instant::now() });
        }
    }

    /// Takes snapshots at one member, each directly between two writes at the others. A snapshot that was only a timestamp would miss
    /// the write of a member whose clock is ahead, and hold that of one whose clock is behind.
    async fn run(self: Arc<Self>, member: usize) {
        for round in 0.. {
            if self.is_over.load(Ordering::SeqCst) {
                return;
            }
            self.write(member + 1 + round % 2).await;
            self.snapshot(member).await;
            self.write(member + 1 + round / 2 % 2).await;
            self.write(member).await;
            tokio::time::sleep(Duration::from_millis(150)).await;
        }
    }

    async fn wait_for_snapshots(&self, more: usize) {
        let count = || self.snapshots.lock().unwrap().len();
        let wanted = count() + more;
        eventually(async || (count() >= wanted).then_some(()).ok_or("too few snapshots were taken")).await;
    }
}

async fn create(client: &Client, name: &str) -> Result<(), client::Error> {
    let change = HistoryChange::Create { name: name.to_owned(), retain_until_ms: None };
    client.api().change_history("open", &change).await.map(drop)
}

async fn keys(client: &Client, snapshot: &str) -> Result<BTreeSet<String>, client::Error> {
    let mut keys = BTreeSet::<String>::new();
    loop {
        let request = Request::new(Method::GET, format!("/open--{snapshot}-s3alias"));
        let request = request.query("marker", keys.last().cloned().unwrap_or_default());
        let page = client.send_ok(request).await?.bytes(1 << 20).await?;
        let page = String::from_utf8_lossy(&page);
        keys.extend(page.split("<Key>").skip(1).filter_map(|rest| Some(rest.split_once('<')?.0.to_owned())));
        if !page.contains("<IsTruncated>true") {
            return Ok(keys);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_linearizable_under_faults_with_clocks_300_ms_apart() {
    let mut cluster = Cluster::start(3).await;
    for (member, offset_ms) in [0, 300, 150].into_iter().enumerate() {
        cluster.set_clock_ms(member, offset_ms);
    }
    let workload = Arc::new(Workload::default());
    workload.connect(&cluster);
    let clients: Vec<_> = (0..3).map(|member| tokio::spawn(workload.clone().run(member))).collect();
    workload.wait_for_snapshots(12).await;
    for member in 0..3 {
        cluster.nodes[member].signal(Signal::STOP);
        workload.wait_for_snapshots(2).await;
        cluster.nodes[member].signal(Signal::CONT);
        workload.wait_for_snapshots(6).await;
        cluster.nodes.remove(member).kill();
        workload.wait_for_snapshots(6).await;
        let restarted = tokio::task::block_in_place(|| cluster.serve(member, &[]));
        cluster.nodes.insert(member, restarted);
        workload.connect(&cluster);
        workload.wait_for_snapshots(6).await;
    }
    workload.is_over.store(true, Ordering::SeqCst);
    for client in clients {
        client.await.unwrap();
    }

    let writes = std::mem::take(&mut *workload.writes.lock().unwrap());
    let snapshots = std::mem::take(&mut *workload.snapshots.lock().unwrap());
    let (mut earlier, mut later) = (0, 0);
    for (index, Snapshot { name, began, acknowledged }) in snapshots.iter().enumerate() {
        let held = eventually(async || keys(&workload.client(index), name).await).await;
        assert_eq!(held, eventually(async || keys(&workload.client(index + 1), name).await).await, "{name}");
        for write in &writes {
            if write.acknowledged.is_some_and(|at| at < *began) {
                assert!(held.contains(&write.key), "{name} lacks {}, which was acknowledged before it", write.key);
                earlier += 1;
            } else if write.began > *acknowledged {
                assert!(!held.contains(&write.key), "{name} holds {}, which began after it", write.key);
                later += 1;
            }
        }
    }
    assert!(earlier > snapshots.len() && later > snapshots.len(), "{earlier} and {later} comparisons");
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_collection_takes_a_body_only_after_its_snapshot_is_deleted() {
    let cluster = Cluster::start(1).await;
    let admin = cluster.nodes[0].client();
    let is_stored = |byte: u8| {
        let mut chunks = files(&cluster.place.path("data/vault")).into_iter();
        chunks.any(|path| std::fs::read(path).is_ok_and(|bytes| bytes == vec![byte; LARGE_LEN]))
    };
    // An erasure starts a sweep at once.
    let collect = async |byte: u8| {
        admin.erase("open", "nothing").await.unwrap();
        eventually(async || if is_stored(byte) { Err("the body is still stored") } else { Ok(()) }).await;
    };
    admin.put_object("open", "held", vec![1; LARGE_LEN]).await.unwrap();
    create(&admin, "v1").await.unwrap();
    admin.put_object("open", "garbage", vec![2; LARGE_LEN]).await.unwrap();
    for key in ["held", "garbage"] {
        admin.delete_object("open", key).await.unwrap();
    }
    assert!(is_stored(1) && is_stored(2));

    // Both bodies become old enough. Timestamps stay ahead when the clock returns to the time of the signatures.
    cluster.set_clock(0, 3 * HOUR);
    cluster.serves_at(3 * HOUR).await;
    cluster.set_clock(0, 0);
    collect(2).await;
    assert!(is_stored(1));
    assert!(admin.read_object("open--v1-s3alias", "held", LARGE_LEN).await.unwrap() == vec![1; LARGE_LEN]);

    admin.api().change_history("open", &HistoryChange::Delete { name: "v1".to_owned() }).await.unwrap();
    let metrics = crate::support::client(&format!("http://{}", cluster.nodes[0].text("admin")), None);
    eventually(async || {
        let text = metrics.send_ok(Request::new(Method::GET, "/metrics")).await.unwrap().bytes(1 << 20).await.unwrap();
        let retained = format!("entangle_bucket_retained_bytes{{bucket=\"open\"}} {LARGE_LEN}");
        if String::from_utf8_lossy(&text).contains(&retained) { Err("the history is not pruned") } else { Ok(()) }
    })
    .await;
    collect(1).await;
}

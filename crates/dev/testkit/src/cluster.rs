//! A group of nodes in one process: real folders, real journals, and links that tests delay and cut.

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use node::keys::Keys;
use node::peer::{Link, LinkClosed, Peers, RequestFailed};
use node::{GroupConfig, Node, NodeConfig, StartError};
use tokio::sync::mpsc;
use types::command::Member;
use types::limits::MESH_PUSH_LEN_MAX;
use types::sign::Signer as _;
use types::{ClusterId, ReplicaId};

/// Keeps a loaded machine from moving the copies that a test counts: see [`node::StorageConfig::slow_margin`].
pub const SLOW_MARGIN: Duration = Duration::from_secs(5);

/// One direction between two nodes.
#[derive(Default)]
struct Way {
    is_cut: AtomicBool,
    /// What is ordered waits, and what is urgent passes it.
    is_held: AtomicBool,
    /// Requests and responses that carry a chunk or a shard wait.
    are_bodies_held: AtomicBool,
    are_requests_late: AtomicBool,
    detour: Mutex<Option<(ReplicaId, Duration)>>,
}

impl Way {
    async fn carry(&self, len: usize) {
        while len > 64 << 10 && self.are_bodies_held.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// The links of a group.
pub struct Net {
    delay: Duration,
    ways: HashMap<(u32, u32), Arc<Way>>,
}

struct TestLink {
    ordered: mpsc::Sender<(tokio::time::Instant, Bytes)>,
    urgent: mpsc::Sender<Bytes>,
    delay: Duration,
    from: ReplicaId,
    target: Peers,
    way: Arc<Way>,
    /// Room for brief requests: little, so that tests use it up.
    brief: tokio::sync::Semaphore,
}

impl Link for TestLink {
    fn send(&self, frame: Bytes) -> BoxFuture<'_, Result<(), LinkClosed>> {
        async move { self.ordered.send((tokio::time::Instant::now(), frame)).await.map_err(|_| LinkClosed) }.boxed()
    }

    fn send_urgent(&self, frame: Bytes) {
        let _ = self.urgent.try_send(frame);
    }

    fn request(&self, request: Bytes, len_max: usize) -> BoxFuture<'_, Result<Bytes, RequestFailed>> {
        async move {
            if request.len() > MESH_PUSH_LEN_MAX {
                return Err(RequestFailed("too long for a request".to_owned()));
            }
            tokio::time::sleep(self.delay).await;
            if self.way.are_requests_late.load(Ordering::SeqCst) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            while self.way.is_cut.load(Ordering::SeqCst) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            self.way.carry(request.len()).await;
            let answer = self.target.request(self.from, request).await.map_err(RequestFailed)?;
            self.way.carry(answer.len()).await;
            tokio::time::sleep(self.delay).await;
            if answer.len() > len_max { Err(RequestFailed("too long".to_owned())) } else { Ok(answer) }
        }
        .boxed()
    }

    fn request_briefly(&self, request: Bytes, len_max: usize) -> BoxFuture<'_, Result<Option<Bytes>, RequestFailed>> {
        async move {
            let Ok(_room) = self.brief.try_acquire() else { return Ok(None) };
            self.request(request, len_max).await.map(Some)
        }
        .boxed()
    }

    fn detour(&self) -> Option<(ReplicaId, Duration)> {
        *self.way.detour.lock().unwrap()
    }

    fn round_trip(&self) -> Option<Duration> {
        Some(2 * self.delay)
    }
}

impl Net {
    /// Links with this one-way latency.
    pub fn new(nodes: u32, delay: Duration) -> Self {
        let pairs = (1..=nodes).flat_map(|from| (1..=nodes).map(move |to| (from, to)));
        Self { delay, ways: pairs.map(|pair| (pair, Arc::default())).collect() }
    }

    /// Links two running nodes, both ways.
    pub fn link(&self, a: (u32, &Peers), b: (u32, &Peers)) {
        self.connect(a, b);
        self.connect(b, a);
    }

    /// From now on nothing comes from one to the other; what was sent is lost.
    pub fn cut(&self, from: u32, to: u32) {
        self.ways[&(from, to)].is_cut.store(true, Ordering::SeqCst);
    }

    /// Undoes [`Self::cut`].
    pub fn mend(&self, from: u32, to: u32) {
        self.ways[&(from, to)].is_cut.store(false, Ordering::SeqCst);
    }

    /// From now on journals do not come from one to the other, and everything else does.
    pub fn hold(&self, from: u32, to: u32, is_held: bool) {
        self.ways[&(from, to)].is_held.store(is_held, Ordering::SeqCst);
    }

    /// From now on one node cannot write or read large bodies at the other, as if only the disk for bodies hung there.
    pub fn hold_bodies(&self, from: u32, to: u32, is_held: bool) {
        self.ways[&(from, to)].are_bodies_held.store(is_held, Ordering::SeqCst);
    }

    /// From now on one node's requests to the other wait for a second, as they do behind a backlog of the journal.
    pub fn delay_requests(&self, from: u32, to: u32) {
        self.ways[&(from, to)].are_requests_late.store(true, Ordering::SeqCst);
    }

    /// Sets what a link reports as its [`Link::detour`]. The traffic is not affected.
    pub fn set_detour(&self, from: u32, to: u32, detour: Option<(ReplicaId, Duration)>) {
        *self.ways[&(from, to)].detour.lock().unwrap() = detour;
    }

    fn connect(&self, (from, origin): (u32, &Peers), (to, target): (u32, &Peers)) {
        let (ordered, mut frames) = mpsc::channel::<(tokio::time::Instant, Bytes)>(1024);
        let (urgent, mut urgents) = mpsc::channel::<Bytes>(64);
        let delay = self.delay;
        let way = self.ways[&(from, to)].clone();
        let link = TestLink {
            ordered,
            urgent,
            delay,
            from: ReplicaId(from),
            target: target.clone(),
            way: way.clone(),
            brief: tokio::sync::Semaphore::new(12),
        };
        origin.up(ReplicaId(to), Arc::new(link));
        let (peers, lossy) = (target.clone(), way.clone());
        tokio::spawn(async move {
            while let Some((sent, frame)) = frames.recv().await {
                // A cut link carries nothing, and loses nothing of what is ordered: it is carried when it is mended.
                tokio::time::sleep_until(sent + delay).await;
                while way.is_cut.load(Ordering::SeqCst) || way.is_held.load(Ordering::SeqCst) {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                if peers.frame(ReplicaId(from), &frame).await.is_err() {
                    return;
                }
            }
        });
        let peers = target.clone();
        tokio::spawn(async move {
            while let Some(frame) = urgents.recv().await {
                if lossy.is_cut.load(Ordering::SeqCst) {
                    continue;
                }
                let peers = peers.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    let _ = peers.urgent(ReplicaId(from), &frame);
                });
            }
        });
    }
}

/// A group whose members can be stopped and started again.
pub struct Group {
    folder: tempfile::TempDir,
    /// The links.
    pub net: Net,
    members: Vec<Member>,
    /// How many of them found the group; the others wait to be added.
    founders: usize,
    faults: u32,
    /// Each node's [`NodeConfig::checkpoint_len`].
    pub checkpoint_len: u64,
    /// Each node's [`NodeConfig::first_checkpoint_after`].
    pub first_checkpoint_after: Option<Duration>,
    /// Each node's [`NodeConfig::write_timeout`].
    pub write_timeout: Duration,
    /// Each node's [`node::StorageConfig::placement_renewal`].
    pub placement_renewal: Option<Duration>,
    /// Each node's [`NodeConfig::engine`].
    pub engine: node::Engine,
    /// Each node's [`NodeConfig::kms`].
    pub kms: Option<node::kms::KeyService>,
    /// Each node's [`NodeConfig::storage`].
    pub storage: node::StorageConfig,
    /// Replaces the margin in `storage`.
    pub slow_margin: Duration,
    /// Disks of each node, at `disk-NODE-INDEX`.
    pub disks: usize,
    /// The node that starts without free space.
    pub full: Option<u32>,
    /// The [`NodeConfig::flush_delay`] of the nodes that start from now on.
    pub flush_delay: Duration,
    /// Replica 1 comes first. A stopped node is `None`.
    pub nodes: Vec<Option<Node>>,
}

impl Group {
    /// Members that run and are linked, as soon as they take work.
    pub async fn start(nodes: u32, faults: u32, delay: Duration) -> Self {
        let mut group = Self::found(nodes, faults, delay);
        for replica in 1..=nodes {
            group.start_node(replica);
        }
        for replica in 1..=nodes {
            group.is_ready(replica).await;
        }
        group
    }

    /// Nodes that run and are linked, of which the first few are members.
    pub async fn start_with(nodes: u32, founders: u32, faults: u32, delay: Duration) -> Self {
        let mut group = Self::found(nodes, faults, delay);
        group.founders = founders as usize;
        for replica in 1..=nodes {
            group.start_node(replica);
        }
        for replica in 1..=founders {
            group.is_ready(replica).await;
        }
        group
    }

    /// What the directory is to say of a node.
    pub fn entry_of(&self, replica: u32) -> types::command::PutNode {
        let member = self.members[replica as usize - 1].clone();
        types::command::PutNode {
            member,
            region: "somewhere".to_owned(),
            mesh: format!("node-{replica}:7443"),
            label: format!("node-{replica}"),
        }
    }

    /// Folders and keys of members, of which none runs.
    pub fn found(nodes: u32, faults: u32, delay: Duration) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut members = Vec::new();
        for replica in 1..=nodes {
            let keys = folder.path().join(format!("{replica}-keys"));
            let opened = Keys::open(&keys, true).unwrap();
            if replica > 1 {
                // One cluster key for all.
                std::fs::copy(folder.path().join("1-keys/cluster.key"), keys.join("cluster.key")).unwrap();
            }
            let name = format!("{}.entangle/replica/{replica}", cluster());
            members.push(Member { replica: ReplicaId(replica), name, key: opened.node.public_key() });
        }
        let empty = (0..nodes).map(|_| None).collect();
        let founders = members.len();
        Self {
            folder,
            net: Net::new(nodes, delay),
            members,
            founders,
            faults,
            checkpoint_len: 256 << 20,
            first_checkpoint_after: None,
            write_timeout: Duration::from_secs(20),
            placement_renewal: None,
            slow_margin: SLOW_MARGIN,
            engine: node::Engine::Dace,
            storage: node::StorageConfig::default(),
            disks: 0,
            kms: None,
            full: None,
            flush_delay: Duration::ZERO,
            nodes: empty,
        }
    }

    /// Only the first few found the group; the others wait to be added.
    pub fn founded_by(&mut self, founders: u32) {
        self.founders = founders as usize;
        self.faults = founders.saturating_sub(1) / 2;
    }

    /// The parent of all data and keys directories.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// A running node.
    pub fn node(&self, replica: u32) -> &Node {
        self.nodes[replica as usize - 1].as_ref().expect("the node runs")
    }

    /// Starts a member and links it with those that run.
    pub fn start_node(&mut self, replica: u32) {
        self.try_start_node(replica).unwrap();
    }

    /// The same, where its folder may be refused.
    pub fn try_start_node(&mut self, replica: u32) -> Result<(), StartError> {
        self.try_start_unlinked(replica)?;
        let node = self.node(replica);
        for (other, running) in (1..).zip(&self.nodes).filter(|(other, _)| *other != replica) {
            if let Some(running) = running {
                self.net.link((replica, node.peers()), (other, running.peers()));
            }
        }
        Ok(())
    }

    /// Starts a member without links.
    pub fn start_unlinked(&mut self, replica: u32) {
        self.try_start_unlinked(replica).unwrap();
    }

    fn try_start_unlinked(&mut self, replica: u32) -> Result<(), StartError> {
        let mut config = NodeConfig::new(self.folder.path().join(replica.to_string()));
        config.reserve_len = if self.full == Some(replica) { 1 << 60 } else { 0 };
        config.checkpoint_len = self.checkpoint_len;
        config.first_checkpoint_after = self.first_checkpoint_after.unwrap_or(config.first_checkpoint_after);
        config.write_timeout = self.write_timeout;
        config.lifecycle_every = Duration::from_millis(50);
        config.flush_delay = self.flush_delay;
        config.engine = self.engine;
        config.kms.clone_from(&self.kms);
        config.storage = node::StorageConfig { slow_margin: self.slow_margin, ..self.storage };
        config.storage.placement_renewal = self.placement_renewal.unwrap_or(self.storage.placement_renewal);
        config.disks = (0..self.disks).map(|disk| self.folder().join(format!("disk-{replica}-{disk}"))).collect();
        config.group = Some(GroupConfig {
            cluster: cluster(),
            replica: ReplicaId(replica),
            members: self.members[..self.founders].to_vec(),
            faults: self.faults,
        });
        // A frame that was being delivered to the stopped node keeps its state open for a moment. Real nodes exit instead.
        let deadline = std::time::Instant::now() + Duration::from_secs(10);
        let node = loop {
            match Node::start(config.clone()) {
                Err(StartError::State(why)) if why.contains("in use") && std::time::Instant::now() < deadline => {
                    std::thread::sleep(Duration::from_millis(10));
                }
                started => break started?,
            }
        };
        self.nodes[replica as usize - 1] = Some(node);
        Ok(())
    }

    /// Shuts a member down, and tells its peers that the links are down.
    pub async fn stop_node(&mut self, replica: u32) {
        let node = self.nodes[replica as usize - 1].take().expect("the node runs");
        for other in self.nodes.iter().flatten() {
            other.peers().down(ReplicaId(replica));
        }
        node.shutdown().await;
    }

    /// Waits until a member takes work.
    pub async fn is_ready(&self, replica: u32) {
        crate::wait::eventually(async || self.node(replica).ready()).await;
    }
}

/// The ID of every test cluster.
pub fn cluster() -> ClusterId {
    ClusterId(*b"a test's cluster")
}

impl Group {
    /// Shuts all members down.
    pub async fn stop(self) {
        for node in self.nodes.into_iter().flatten() {
            node.shutdown().await;
        }
    }

    /// Writes once more, waits until all have sealed that, and compares what they have signed.
    pub async fn have_one_ledger(&self) {
        let running: Vec<u32> = (1..).zip(&self.nodes).filter(|(_, node)| node.is_some()).map(|(at, _)| at).collect();
        self.have_one_ledger_of(&running).await;
    }

    /// The same, of these.
    pub async fn have_one_ledger_of(&self, nodes: &[u32]) {
        let nodes: Vec<&Node> = nodes.iter().map(|replica| self.node(*replica)).collect();
        let node = nodes[0];
        let order = crate::requests::create_bucket_order(node, "the-last-one").await;
        for node in &nodes {
            tokio::time::timeout(Duration::from_secs(20), node.included(order)).await.expect("it is sealed everywhere");
        }
        let shown = |node: &Node| {
            let ledger = node.status().ledger;
            (ledger.size, ledger.root)
        };
        let first = shown(node);
        for node in nodes {
            assert_eq!(shown(node), first, "one log at every member");
        }
    }
}

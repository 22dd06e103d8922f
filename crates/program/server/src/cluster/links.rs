//! The mesh of a node that is served: its endpoint, the nodes that it links with, newcomers, and what `status` shows.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use api::mesh::{Mesh, PeerLink, RoundTrip};
use mesh::links::identity::{Authority, Identity};
use mesh::links::{Config, Endpoint, Events, PeerStatus};
use node::groups::GroupLinks;
use node::{GroupConfig, Node};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use types::ReplicaId;

use super::admission::Admission;
use super::conflicts::{self, Conflicts};
use super::directory::Directory;
use super::join::reachable;
use super::record::{KnownNode, Record};
use super::succession::Downtime;
use super::threads::MeshThreads;
use super::{ClusterError, now_s, qkd_policies, rotation, topology};
use crate::config::ServerConfig;
use crate::gateways::{ACCEPT_QUEUE_MAX, Acceptor, Connected, GroupPools};

const REBIND_TRIES: u32 = 100;

/// What a node of a cluster has beside its data: an endpoint that is bound, and what is known of the others.
pub(crate) struct Links {
    endpoint: Arc<Endpoint>,
    events: Option<Events>,
    own: ReplicaId,
    record: Arc<Mutex<Record>>,
    keys: PathBuf,
    /// The node, once it runs: it asks the others about newcomers.
    node: Arc<OnceLock<Node>>,
    downtime: Arc<Downtime>,
    pub(crate) conflicts: Conflicts,
    /// Told when a node has joined.
    heard: watch::Receiver<()>,
    /// The connections of gateways, until the node serves them.
    accepted: Option<mpsc::Receiver<mesh::links::gateway::Accepted>>,
    gateways: Connected,
    /// The connections to other groups, once the node runs.
    groups: Option<Arc<GroupPools>>,
    /// Delivers the mesh's events to the node, and follows the directory.
    tasks: JoinSet<()>,
    threads: MeshThreads,
}

/// Reads the files of the keys directory that [`Links::open`] needs, and changes none.
fn check_files(keys: &Path) -> Result<(), ClusterError> {
    Record::read(keys)?.ok_or_else(|| ClusterError::NotInCluster(keys.to_owned()))?;
    check_complete(keys)?;
    Identity::open(keys)?;
    if keys.join("authority.key").exists() {
        Authority::open(keys)?;
    }
    Ok(())
}

impl Links {
    /// Binds the endpoint of a node whose keys folder shows that it is of a cluster; `None` for a lone node.
    pub(crate) fn open(server: &ServerConfig) -> Result<Option<Self>, ClusterError> {
        let (data, keys, mesh) = (&server.node.data, server.node.keys.clone(), &server.mesh);
        let Some(record) = Record::read(&keys)? else {
            let half = keys.join("mesh.key").exists();
            return if half { Err(ClusterError::Interrupted(keys)) } else { Ok(None) };
        };
        if record.served && !data.join("cluster").exists() {
            return Err(ClusterError::DataMissing(data.clone()));
        }
        check_complete(&keys)?;
        conflicts::check_not_diverged(&keys)?;
        let identity = rotation::open_identity(&keys)?;
        let own = identity.replica();
        let keeps_authority = keys.join("authority.key").exists();
        let authority = if keeps_authority { Some(Authority::open(&keys)?) } else { None };
        warn_of_expiry(&identity, keeps_authority);
        let known = record.node(own).and_then(|own| own.mesh.clone());
        let mut config = Config::new(mesh.bind_address(known.as_deref()));
        config.clock = mesh::links::Clock::from_fn(|| node::clock::now().wall_ns / 1_000_000_000);
        config.authority = authority.map(Arc::new);
        config.routing = mesh.routing;
        config.qkd = mesh.qkd.open(identity.name())?;
        config.qkd.cluster_policies = qkd_policies::read(&keys)?;
        let record = Arc::new(Mutex::new(record));
        let (news, heard) = watch::channel(());
        let node = Arc::new(OnceLock::new());
        let downtime = Arc::new(Downtime::default());
        let admission = Admission {
            keys: keys.clone(),
            record: record.clone(),
            node: node.clone(),
            downtime: downtime.clone(),
            news,
        };
        config.porter = Some(admission.porter(Handle::current()));
        let (connecting, accepted) = mpsc::channel(ACCEPT_QUEUE_MAX);
        config.gateways = Some(connecting);
        let (reporter, conflicts) = Conflicts::new(&keys, server.buckets.clone());
        config.conflicts = Some(reporter);
        let threads = MeshThreads::start().map_err(ClusterError::Threads)?;
        let (endpoint, events) = {
            let _inside = threads.handle().enter();
            Endpoint::bind(config, identity)?
        };
        let reached = mesh.advertise.clone().or_else(|| mesh.listen.and(reachable(endpoint.local_address())));
        note_address(&mut record.lock(), own, reached, &keys)?;
        if record.lock().node(own).is_some_and(|own| own.mesh.is_none()) {
            tracing::warn!(
                "other nodes cannot dial this one, and two such members have no direct link; give it --mesh-advertise HOST:PORT"
            );
        }
        endpoint.set_peers(peers(&record.lock()));
        let (events, accepted, gateways) = (Some(events), Some(accepted), Connected::default());
        Ok(Some(Self {
            endpoint: Arc::new(endpoint),
            events,
            own,
            record,
            keys,
            node,
            downtime,
            conflicts,
            heard,
            accepted,
            gateways,
            groups: None,
            tasks: JoinSet::new(),
            threads,
        }))
    }

    /// The group, as it was founded.
    pub(crate) fn group(&self) -> GroupConfig {
        self.record.lock().group(self.endpoint.identity().cluster(), self.own)
    }

    /// Where the mesh listens, and how others reach it.
    pub(crate) fn addresses(&self) -> (SocketAddr, Option<String>) {
        let reached = self.record.lock().node(self.own).and_then(|own| own.mesh.clone());
        (self.endpoint.local_address(), reached)
    }

    /// Brings the node what the links bring. From now on it is known for what it says, so first it is written down that it has
    /// a data folder.
    pub(crate) fn carry(&mut self, node: &Node) -> Result<(), ClusterError> {
        {
            let mut record = self.record.lock();
            if !record.served {
                record.served = true;
                record.write(&self.keys)?;
            }
        }
        let _ = self.node.set(node.clone());
        if let Some(events) = self.events.take() {
            node.on_scrub(|keys| check_files(keys).map_err(|error| error.to_string()));
            node.on_authority_change(rotation::hook(Arc::downgrade(&self.endpoint), self.keys.clone()));
            let groups = GroupPools::of_node(node.clone(), self.endpoint.group_dialer());
            let links: Arc<dyn GroupLinks> = groups.clone();
            node.connect_groups(Arc::downgrade(&links), self.record.lock().origin.root.clone());
            self.groups = Some(groups);
            self.tasks.spawn_on(node::peer::links::carry(events, node.peers().clone()), self.threads.handle());
            let directory = Directory {
                endpoint: Endpoint::clone(&self.endpoint),
                record: self.record.clone(),
                keys: self.keys.clone(),
                node: node.clone(),
            };
            self.tasks.spawn(self.downtime.clone().follow(Endpoint::clone(&self.endpoint)));
            let heard = self.heard.clone();
            self.tasks.spawn(node.run_job("node-list", move |_| directory.clone().follow(heard.clone())));
        }
        Ok(())
    }

    /// Gives the links to something other than the node, which then needs [`Links::reopen`].
    pub(crate) fn carry_to(&mut self, peers: node::peer::Peers) {
        if let Some(events) = self.events.take() {
            self.tasks.spawn_on(node::peer::links::carry(events, peers), self.threads.handle());
        }
    }

    /// Closes the endpoint and binds a new one. The threads of the old one release its port a moment later.
    pub(crate) async fn reopen(self, server: &ServerConfig) -> Result<Option<Self>, ClusterError> {
        self.close().await;
        for _ in 0..REBIND_TRIES {
            if let Ok(links) = Self::open(server) {
                return Ok(links);
            }
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        Self::open(server)
    }

    /// The connections over which requests are forwarded to other groups.
    pub(crate) fn other_groups(&self) -> Option<frontend::OtherGroups> {
        self.groups.clone().map(|groups| frontend::OtherGroups(groups))
    }

    /// Starts serving stateless gateways and the nodes of other groups.
    pub(crate) fn serve_gateways(&mut self, node: Node, requests: frontend::ForwardedRequests) {
        if let Some(accepted) = self.accepted.take() {
            self.tasks.spawn(Acceptor { node, requests, connected: self.gateways.clone() }.run(accepted));
        }
    }

    /// What `status` shows of the links, whenever it is asked.
    pub(crate) fn report(&self) -> frontend::LinksReport {
        let (endpoint, record, node) = (self.endpoint.clone(), self.record.clone(), self.node.clone());
        let (gateways, listed) = (self.gateways.clone(), self.gateways.clone());
        let mesh = move || {
            let departed = node.get().and_then(|node| node.departed().ok()).unwrap_or_default();
            let mut report = report(&endpoint, &record.lock(), &departed);
            report.gateways = Some(gateways.report().gateways.into_iter().map(|gateway| gateway.connected).collect());
            report
        };
        frontend::LinksReport::from_fn(mesh).with_gateways(move || listed.report())
    }

    /// Tells the peers, and closes.
    pub(crate) async fn close(mut self) {
        self.gateways.confirmed().await;
        self.groups.iter().for_each(|groups| groups.close());
        self.endpoint.close().await;
        self.tasks.shutdown().await;
    }
}

/// The `mesh` part of the status, for a node that its caller has linked. It shows the nodes of the cluster's directory.
#[must_use]
pub fn links_report(endpoint: Endpoint, node: Node) -> frontend::LinksReport {
    frontend::LinksReport::from_fn(move || {
        let nodes = node.nodes().unwrap_or_default().into_iter().map(|row| KnownNode {
            replica: row.node.member.replica,
            name: row.node.label,
            region: row.node.region,
            key: row.node.member.key,
            mesh: None,
            founder: false,
        });
        let record = Record::new(None, nodes.collect());
        report(&endpoint, &record, &node.departed().unwrap_or_default())
    })
}

/// Checks that the keys directory has the files of a cluster node.
fn check_complete(keys: &Path) -> Result<(), ClusterError> {
    let is_missing = |name: &str| !keys.join(name).exists();
    if let Some(name) = ["mesh.key", "mesh.crt"].into_iter().find(|name| is_missing(name)) {
        return Err(ClusterError::IdentityMissing(keys.join(name)));
    }
    if is_missing("authority.crt") && !is_missing("authority.key") {
        return Err(ClusterError::AuthorityCertificateMissing(keys.join("authority.crt")));
    }
    Ok(())
}

/// Writes down how this node is reached, for tokens and newcomers, if that is known and has changed.
fn note_address(record: &mut Record, own: ReplicaId, reached: Option<String>, keys: &Path) -> Result<(), ClusterError> {
    match record.nodes.iter_mut().find(|node| node.replica == own) {
        Some(node) if reached.is_some() && node.mesh != reached => node.mesh = reached,
        _ => return Ok(()),
    }
    record.write(keys)
}

/// An expired certificate opens no link. Who keeps the authority renews its own; others would need a link for that.
fn warn_of_expiry(identity: &Identity, keeps_authority: bool) {
    let now_s = now_s();
    if now_s < identity.valid_from_s() && keeps_authority {
        tracing::warn!(
            "this node's certificate is not valid yet, so its clock is or was wrong; issuing a new certificate"
        );
    } else if now_s < identity.valid_from_s() {
        tracing::warn!("this node's certificate is not valid yet by the clock of this machine: correct the clock");
    } else if now_s > identity.expires_s() && !keeps_authority {
        tracing::warn!(
            "this node's certificate has expired, and no other node will talk to it: if the clock of this machine is \
             right, copy authority.key and authority.crt from the keys directory of another node, and restart \
             this node, which then renews its certificate"
        );
    }
}

/// Who is let in: all that are known; and dialled: those of them that have an address. The endpoint leaves its own replica out.
pub(super) fn peers(record: &Record) -> BTreeMap<ReplicaId, Vec<String>> {
    record.nodes.iter().map(|node| (node.replica, node.mesh.iter().cloned().collect())).collect()
}

/// Nodes that have left are shown only while they are linked.
fn report(endpoint: &Endpoint, record: &Record, departed: &BTreeSet<ReplicaId>) -> Mesh {
    let own = endpoint.identity();
    let peers = endpoint.peers();
    let is_shown = |peer: &&PeerStatus| peer.link.is_some() || !departed.contains(&peer.peer);
    let days_left = (i64::try_from(own.expires_s()).unwrap_or(i64::MAX) - i64::try_from(now_s()).unwrap_or(0)) / 86_400;
    let is_listed = |node| !departed.contains(&node) || node == own.replica() || endpoint.link(node).is_some();
    Mesh {
        name: own.name().to_owned(),
        listen: endpoint.local_address().to_string(),
        advertise: record.node(own.replica()).and_then(|own| own.mesh.clone()),
        certificate_days_left: days_left,
        certificate_expires_s: Some(own.expires_s()),
        peers: peers.iter().filter(is_shown).map(|peer| link(peer, record)).collect(),
        topology: Some(topology::topology(endpoint, record, is_listed)),
        relay: Some(topology::relay(endpoint)),
        tcp: Some(topology::tcp(endpoint)),
        gateways: None,
    }
}

/// What congestion control lets be on its way at once, in each round trip: the bandwidth in reach. As long as little is
/// sent, the path may bear more.
fn bandwidth(window_len: u64, round_trip: std::time::Duration) -> u64 {
    let us = u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX).max(1);
    window_len.saturating_mul(1_000_000) / us
}

/// One link, or why there is none.
fn link(status: &PeerStatus, record: &Record) -> PeerLink {
    let known = record.node(status.peer);
    let mut document = PeerLink {
        replica: status.peer.0,
        name: known.map(|node| node.name.clone()),
        region: known.map(|node| node.region.clone()),
        up: status.link.is_some(),
        trouble: status.trouble.clone(),
        ..PeerLink::default()
    };
    topology::add_route(&mut document, status);
    let Some(link) = &status.link else { return document };
    let seen = link.observation();
    let us = |delay: std::time::Duration| u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
    if let Some(trip) = seen.round_trip {
        document.round_trip_us =
            Some(RoundTrip { min: us(trip.min), p50: us(trip.p50), p90: us(trip.p90), p99: us(trip.p99) });
        document.bandwidth_bytes_per_s = Some(bandwidth(seen.congestion_window, trip.p50));
    }
    PeerLink {
        up_ms: Some(u64::try_from(seen.up_for.as_millis()).unwrap_or(u64::MAX)),
        loss: Some(seen.probe_loss),
        suspicion: Some(seen.suspicion),
        key_exchange: Some(seen.key_exchange.to_owned()),
        certificate_days_left: Some(seen.certificate_days_left),
        bytes_sent: Some(seen.bytes_sent),
        bytes_received: Some(seen.bytes_received),
        packets_sent: Some(seen.packets_sent),
        packets_retransmitted: Some(seen.packets_lost),
        bytes_retransmitted: Some(seen.bytes_lost),
        ..document
    }
}

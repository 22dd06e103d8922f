//! The control plane of relaying: probes the direct paths, exchanges announcements, and programs the switch with the
//! routes that [`crate::routing`] selects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use types::ReplicaId;

use super::config::Config;
use super::frame::Kind;
use super::link::Link;
use super::link_state::LinkState;
use super::relay::{Hop, HopKeys, RelayCounters, RelaySocket};
use super::version::{ROUTING_VERSION, TRANSPORT_VERSION};
use crate::routing::{
    Announcement, LinkReport, Measurement, PathMonitor, Reason, Route, RouteChange, Table, Timing, Topology, Transport,
    UdpFault,
};

/// Time between two announcements while nothing changes.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);

/// Routes the links of one endpoint.
pub(super) struct Router {
    own: ReplicaId,
    socket: Arc<RelaySocket>,
    probe_interval: Duration,
    timing: Timing,
    uses_relays: bool,
    state: Mutex<State>,
}

struct State {
    table: Table,
    links: BTreeMap<ReplicaId, Routed>,
    route_changes: BTreeMap<ReplicaId, u64>,
    udp_faults: BTreeMap<ReplicaId, UdpFault>,
    announced: Announcement,
    /// When the next announcement is due even if nothing has changed.
    announce_at: Duration,
}

/// A link that is up.
struct Routed {
    link: Link,
    /// `None` if the link was dialled through a relay or its peer speaks only version 1.
    hop: Option<Arc<Hop>>,
}

impl Router {
    pub(super) fn new(own: ReplicaId, socket: Arc<RelaySocket>, config: &Config) -> Self {
        let state = State {
            table: Table::new(config.routing.timing),
            links: BTreeMap::new(),
            route_changes: BTreeMap::new(),
            udp_faults: BTreeMap::new(),
            announced: Announcement { relays: config.routing.relay_rate > 0, ..Announcement::default() },
            announce_at: Duration::ZERO,
        };
        Self {
            own,
            socket,
            probe_interval: config.probe_interval,
            timing: config.routing.timing,
            uses_relays: config.routing.uses_relays,
            state: Mutex::new(state),
        }
    }

    /// Runs until the endpoint closes.
    pub(super) async fn run(self: Arc<Self>, closing: CancellationToken) {
        let mut ticks = super::probe::ticks(self.probe_interval);
        while closing.run_until_cancelled(ticks.tick()).await.is_some() {
            self.tick();
        }
    }

    pub(super) fn set_peers(&self, peers: &BTreeSet<ReplicaId>) {
        let mut state = self.state.lock();
        state.table.set_peers(peers);
        state.route_changes.retain(|peer, _| peers.contains(peer));
        state.udp_faults.retain(|peer, _| peers.contains(peer));
        self.socket.switch.set_peers(peers);
    }

    /// Starts routing a link, in place of an earlier link to the same peer.
    pub(super) fn attach(&self, link: &Link) {
        let (peer, now) = (link.peer(), self.socket.now());
        let hop = self.hop(&link.inner, now).map(Arc::new);
        let mut state = self.state.lock();
        state.table.disconnected(peer);
        self.socket.switch.set_hop(peer, hop.clone());
        if !link.inner.is_virtual {
            state.table.connected_directly(peer, now);
            self.socket.switch.set_route(peer, None);
            match link.transport() {
                Transport::Udp => drop(state.udp_faults.remove(&peer)),
                // The next UDP check may find a small MTU instead.
                Transport::Tcp => drop(state.udp_faults.entry(peer).or_insert(UdpFault::Blocked)),
            }
        }
        state.links.insert(peer, Routed { link: link.clone(), hop });
        state.announce_at = now;
    }

    /// Stops routing a link that has ended, unless another has replaced it.
    pub(super) fn detach(&self, link: &LinkState) {
        let mut state = self.state.lock();
        if state.is_current(link) {
            state.links.remove(&link.peer);
            state.table.disconnected(link.peer);
            self.socket.switch.set_hop(link.peer, None);
        }
    }

    /// Handles an announcement that arrived on `link`.
    pub(super) fn announced(&self, link: &LinkState, bytes: &[u8]) {
        let Some(announcement) = Announcement::decode(bytes) else {
            self.socket.switch.counters.lock().malformed_announcements += 1;
            return;
        };
        let mut state = self.state.lock();
        if state.is_current(link) {
            state.table.announced(link.peer, announcement);
        }
    }

    pub(super) fn route(&self, peer: ReplicaId) -> Route {
        self.state.lock().table.route(peer)
    }

    pub(super) fn route_changes(&self, peer: ReplicaId) -> u64 {
        self.state.lock().route_changes.get(&peer).copied().unwrap_or(0)
    }

    /// Whether damping allows replacing the relayed link to `peer` with a direct one.
    pub(super) fn may_switch(&self, peer: ReplicaId) -> bool {
        self.state.lock().table.may_switch(peer, self.socket.now())
    }

    /// If the direct path to `peer` is silent, the time of its last echo.
    pub(super) fn silent_since(&self, peer: ReplicaId) -> Option<Duration> {
        let hop = self.state.lock().links.get(&peer)?.hop.clone()?;
        hop.monitor.lock().silent_since(self.socket.now())
    }

    pub(super) fn udp_fault(&self, peer: ReplicaId) -> Option<UdpFault> {
        self.state.lock().udp_faults.get(&peer).copied()
    }

    pub(super) fn set_udp_fault(&self, peer: ReplicaId, fault: Option<UdpFault>) {
        let faults = &mut self.state.lock().udp_faults;
        match fault {
            Some(fault) => faults.insert(peer, fault),
            None => faults.remove(&peer),
        };
    }

    pub(super) fn counters(&self) -> RelayCounters {
        *self.socket.switch.counters.lock()
    }

    pub(super) fn topology(&self) -> Topology {
        let state = self.state.lock();
        let mut topology = state.table.rows().clone();
        topology.insert(self.own, state.announced.clone());
        topology
    }

    fn hop(&self, link: &LinkState, now: Duration) -> Option<Hop> {
        let connection = link.connection().ok().filter(|_| link.version >= ROUTING_VERSION && !link.is_virtual)?;
        let keys = HopKeys::export(&connection, self.own, link.peer)?;
        let monitor = PathMonitor::new(self.probe_interval, self.timing.failure_timeout, connection.rtt(), now);
        Some(Hop::new((self.own, link.peer), (connection.remote_address(), connection.local_ip()), keys, monitor))
    }

    fn tick(&self) {
        let (switch, now) = (&self.socket.switch, self.socket.now());
        let state = &mut *self.state.lock();
        let mut direct = BTreeMap::new();
        for (peer, routed) in &state.links {
            let is_direct = state.table.route(*peer) == Route::Direct;
            direct.extend(routed.measure(&self.socket, is_direct, now).map(|path| (*peer, path)));
        }
        for (relay, target, sequence) in switch.take_path_errors() {
            state.table.path_error(relay, target, sequence);
        }
        let is_relay = |peer| self.uses_relays && state.links.get(&peer).is_some_and(|routed| routed.hop.is_some());
        for change in state.table.select(&direct, is_relay, now) {
            switch.set_route(change.peer, change.route.relay());
            if let Some(routed) = state.links.get(&change.peer) {
                routed.link.inner.record.lock().rerouted();
                *state.route_changes.entry(change.peer).or_default() += 1;
                log(change);
            }
        }
        for (peer, routed) in &state.links {
            let (link, relay) = (&routed.link.inner, state.table.route(*peer).relay());
            // Until the hold time is over, nobody tries a new direct connection, which may well work.
            let held = if state.table.may_switch(*peer, now) { Duration::ZERO } else { self.timing.hold };
            let detour = &mut *link.detour.lock();
            let since = detour.map_or_else(|| link.now() + held, |(_, since)| since);
            *detour = relay.filter(|_| !direct.contains_key(peer)).map(|relay| (relay, since));
        }
        self.announce(state, &direct, now);
    }

    /// Announces this node's links when one has changed state, and otherwise once per interval.
    fn announce(&self, state: &mut State, direct: &BTreeMap<ReplicaId, Measurement>, now: Duration) {
        let report = |(peer, (route, reason))| {
            let (routed, direct) = (state.links.get(&peer), direct.get(&peer).copied());
            let forwards = direct.is_some() && routed.is_some_and(|routed| routed.hop.is_some());
            let status = routed.map(|routed| routed.link.inner.keys.status()).unwrap_or_default();
            let (is_linked, keys, key_fault) = (routed.is_some(), status.state, status.error.map(|error| error.fault));
            let transport = routed.map(|routed| routed.link.transport()).unwrap_or_default();
            let udp_fault = state.udp_faults.get(&peer).copied();
            (
                peer,
                LinkReport {
                    is_linked,
                    transport,
                    udp_fault,
                    direct,
                    forwards,
                    route,
                    reason,
                    round_trip_us: 0,
                    keys,
                    key_fault,
                },
            )
        };
        let mut links: BTreeMap<_, _> = state.table.routes().map(report).collect();
        let essence =
            |(peer, link): (&ReplicaId, &LinkReport)| (*peer, link.is_linked, link.forwards, link.route, link.keys);
        if now < state.announce_at && links.iter().map(essence).eq(state.announced.links.iter().map(essence)) {
            return;
        }
        for (peer, routed) in &state.links {
            let round_trip = routed.link.inner.record.lock().round_trip();
            if let Some((link, round_trip)) = links.get_mut(peer).zip(round_trip) {
                link.round_trip_us = micros(round_trip.p50);
            }
        }
        state.announced.links = links;
        state.announced.sequence = self.socket.switch.sequence.fetch_add(1, Ordering::Relaxed) + 1;
        state.announce_at = now + ANNOUNCE_INTERVAL;
        let (current, older) = (state.announced.encode(), state.announced.without_transports().encode());
        for routed in state.links.values().filter(|routed| routed.link.version() >= ROUTING_VERSION) {
            let encoded = if routed.link.version() >= TRANSPORT_VERSION { &current } else { &older };
            routed.link.inner.control.push(Kind::Announcement, Some(0), encoded.clone());
        }
    }
}

impl State {
    fn is_current(&self, link: &LinkState) -> bool {
        self.links.get(&link.peer).is_some_and(|routed| routed.link.inner.id == link.id)
    }
}

impl Routed {
    /// Sends a probe if one is due, and returns the measurement of the direct path if that path works.
    fn measure(&self, socket: &RelaySocket, is_direct: bool, now: Duration) -> Option<Measurement> {
        let inner = &self.link.inner;
        let connection = inner.connection().ok().filter(|_| !inner.is_virtual)?;
        let stats = connection.stats();
        let path = stats.path;
        let Some(hop) = &self.hop else {
            // A link of version 1 is always direct, so its own probes measure the direct path.
            let record = inner.record.lock();
            let round_trip_us = micros(record.round_trip().map_or(path.rtt, |trip| trip.min));
            return Some(Measurement {
                round_trip_us,
                loss_permille: (record.loss() * 1000.0) as u16,
                bandwidth_kib_per_s: 0,
            });
        };
        hop.packet_len_max.fetch_max(path.current_mtu.into(), Ordering::Relaxed);
        hop.monitor.lock().observe_acks(stats.frame_rx.acks, is_direct, now);
        if let Some(received) = socket.inner.tunnels.received(connection.remote_address()) {
            hop.monitor.lock().observe_tunnel(received, now);
        }
        let is_due = hop.monitor.lock().is_probe_due(stats.udp_tx.bytes + stats.udp_rx.bytes, now);
        if is_due {
            hop.probe(socket, now);
        }
        let mut monitor = hop.monitor.lock();
        if is_direct {
            monitor.observe_window(path.cwnd);
        }
        monitor.measurement(now)
    }
}

fn micros(duration: Duration) -> u32 {
    u32::try_from(duration.as_micros()).unwrap_or(u32::MAX)
}

fn log(RouteChange { peer, route, reason }: RouteChange) {
    match (route, reason) {
        (Route::Relay(relay), Reason::DirectDown) => {
            tracing::warn!(%peer, %relay, "the direct path to a peer is down; using a relay");
        }
        (Route::Relay(relay), _) => tracing::info!(%peer, %relay, "using a relay that is better than the direct path"),
        (Route::Direct, Reason::NoPath) => tracing::warn!(%peer, "no direct or relayed path to a peer works"),
        (Route::Direct, _) => tracing::info!(%peer, "using the direct path to a peer again"),
    }
}

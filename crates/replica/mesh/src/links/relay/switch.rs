//! The forwarding plane: sends packets through relays, forwards those of other nodes, and unpacks those for this node.
//!
//! The socket calls it while the QUIC library holds its own locks, so nothing here may call into that library.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use types::ReplicaId;
use types::limits::MESH_ANNOUNCED_MAX;

use super::address::{peer_at, virtual_address};
use super::envelope::{Body, Envelope, PIECE_LEN_MAX, Piece};
use super::hop::{Hop, Wire};
use super::pieces::{self, Reassembly};

/// The longest packet of a connection that was dialled through a relay. A packet is lost with any of its pieces.
const VIRTUAL_PACKET_LEN_MAX: usize = 2 * PIECE_LEN_MAX;
/// The least time between two path errors to one peer.
const PATH_ERROR_INTERVAL: Duration = Duration::from_millis(20);
/// A relay forwards a burst of a quarter of a second at its rate limit, and at least this many bytes.
const BURST_LEN_MIN: u64 = 64 * 1024;
/// Set in the first byte of QUIC's handshake packets.
const LONG_HEADER: u8 = 0x80;

/// What an endpoint has relayed and dropped since it was bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RelayCounters {
    /// Envelopes forwarded for other nodes.
    pub forwarded_packets: u64,
    /// Payload bytes of those envelopes.
    pub forwarded_bytes: u64,
    /// Envelopes dropped because they could not be decoded or named an impossible path.
    pub malformed: u64,
    /// Envelopes dropped because they were forged, replayed, or sent on a link that this node does not have.
    pub unauthenticated: u64,
    /// Envelopes dropped because the relay bandwidth limit was reached.
    pub over_limit: u64,
    /// Envelopes dropped because there was no direct path to their target.
    pub no_path: u64,
    /// Announcements dropped because they could not be decoded.
    pub malformed_announcements: u64,
}

/// A path error as received: relay, target and sequence number.
pub(in crate::links) type PathError = (ReplicaId, ReplicaId, u64);

/// The forwarding state of one endpoint.
#[derive(Debug)]
pub(in crate::links) struct Switch {
    is_ipv6: bool,
    tables: RwLock<Tables>,
    budget: Mutex<Budget>,
    next_packet: AtomicU32,
    path_errors: Mutex<Vec<PathError>>,
    /// The sequence number of this node's last announcement.
    pub(in crate::links) sequence: AtomicU64,
    pub(in crate::links) counters: Mutex<RelayCounters>,
}

#[derive(Debug, Default)]
struct Tables {
    hops: HashMap<ReplicaId, Arc<Hop>>,
    peers: HashMap<ReplicaId, Peer>,
    /// The peers whose directly dialled connection is relayed, by the address of that connection.
    detours: HashMap<SocketAddr, ReplicaId>,
}

#[derive(Debug, Default)]
struct Peer {
    /// The selected relay.
    route: Option<ReplicaId>,
    /// The relay of the peer's last packet: replies to a relayed dial go there until a route is selected.
    last_relay: Mutex<Option<ReplicaId>>,
    reassembly: Mutex<Reassembly>,
}

impl Switch {
    /// `relay_rate` is the number of bytes per second to forward for others.
    pub(in crate::links) fn new(is_ipv6: bool, relay_rate: u64) -> Self {
        Self {
            is_ipv6,
            tables: RwLock::default(),
            budget: Mutex::new(Budget { rate: relay_rate, spent_until: Duration::ZERO }),
            next_packet: AtomicU32::new(0),
            path_errors: Mutex::default(),
            sequence: AtomicU64::new(0),
            counters: Mutex::default(),
        }
    }

    pub(in crate::links) fn set_peers(&self, peers: &BTreeSet<ReplicaId>) {
        let mut tables = self.tables.write();
        tables.peers.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            tables.peers.entry(*peer).or_default();
        }
    }

    /// Replaces or removes the direct path to a peer. A new connection starts without a detour.
    pub(in crate::links) fn set_hop(&self, peer: ReplicaId, hop: Option<Arc<Hop>>) {
        let mut tables = self.tables.write();
        tables.detours.retain(|_, target| *target != peer);
        match hop {
            Some(hop) => tables.hops.insert(peer, hop),
            None => tables.hops.remove(&peer),
        };
    }

    /// Sets the relay for a peer; `None` for the direct path.
    pub(in crate::links) fn set_route(&self, peer: ReplicaId, route: Option<ReplicaId>) {
        let mut tables = self.tables.write();
        let Some(known) = tables.peers.get_mut(&peer) else { return };
        known.route = route;
        let Some(address) = tables.hops.get(&peer).map(|hop| hop.address) else { return };
        match route {
            Some(_) => tables.detours.insert(address, peer),
            None => tables.detours.remove(&address),
        };
    }

    pub(in crate::links) fn take_path_errors(&self) -> Vec<PathError> {
        std::mem::take(&mut self.path_errors.lock())
    }

    /// Sends the packets in `contents`, each `packet_len` long except the last, through a relay. Returns `false`, having
    /// sent nothing, if they are to take the direct path.
    pub(super) fn divert(&self, wire: &impl Wire, destination: SocketAddr, contents: &[u8], packet_len: usize) -> bool {
        let tables = self.tables.read();
        let (target, route, is_virtual) = if let Some(target) = peer_at(destination) {
            let relay = |peer: &Peer| peer.route.or_else(|| *peer.last_relay.lock());
            (target, tables.peers.get(&target).and_then(relay), true)
        } else if let Some(target) = tables.detours.get(&destination)
            // A handshake belongs to a new connection from the same address, such as that of a restarted peer.
            && contents.first().is_some_and(|first| first & LONG_HEADER == 0)
        {
            (*target, tables.peers.get(target).and_then(|peer| peer.route), false)
        } else {
            return false;
        };
        let Some(hop) = route.and_then(|relay| tables.hops.get(&relay)) else { return is_virtual };
        let direct = tables.hops.get(&target).filter(|_| !is_virtual);
        let len_max = direct.map_or(VIRTUAL_PACKET_LEN_MAX, |direct| direct.packet_len_max.load(Ordering::Relaxed));
        // Longer packets are MTU probes. If they arrived, QUIC would adopt a size that the direct path may not carry.
        for packet in contents.chunks(packet_len.max(1)).filter(|packet| packet.len() <= len_max) {
            for piece in pieces::split(self.next_packet.fetch_add(1, Ordering::Relaxed), is_virtual, packet) {
                hop.send(wire, Body::Forward(target, piece));
            }
        }
        true
    }

    /// Handles an envelope. Returns a QUIC packet for this node, with the address that its connection expects it from.
    pub(super) fn receive(&self, wire: &impl Wire, datagram: &[u8], now: Duration) -> Option<(SocketAddr, Vec<u8>)> {
        let Some(envelope) = Envelope::decode(datagram) else {
            self.counters.lock().malformed += 1;
            return None;
        };
        let tables = self.tables.read();
        let Some(hop) = tables.hops.get(&envelope.sender).filter(|hop| hop.accept(&envelope)) else {
            self.counters.lock().unauthenticated += 1;
            return None;
        };
        match envelope.body {
            Body::Probe => hop.send(wire, Body::Echo(envelope.counter)),
            Body::Echo(probe) => hop.monitor.lock().echoed(probe, now),
            Body::Forward(peer, _) | Body::Deliver(peer, _) if peer == hop.peer => self.counters.lock().malformed += 1,
            Body::Forward(target, piece) => self.forward(wire, hop, (target, tables.hops.get(&target)), piece, now),
            Body::Deliver(origin, piece) => return self.deliver(&tables, hop.peer, origin, piece),
            Body::PathError(target, sequence) => {
                let mut errors = self.path_errors.lock();
                if errors.len() < MESH_ANNOUNCED_MAX {
                    errors.push((hop.peer, target, sequence));
                }
            }
        }
        None
    }

    fn forward(
        &self,
        wire: &impl Wire,
        from: &Hop,
        (target, to): (ReplicaId, Option<&Arc<Hop>>),
        piece: Piece<'_>,
        now: Duration,
    ) {
        let Some(to) = to.filter(|to| !to.monitor.lock().is_silent(now)) else {
            self.counters.lock().no_path += 1;
            let mut sent = from.error_sent.lock();
            if sent.is_none_or(|at| now.saturating_sub(at) >= PATH_ERROR_INTERVAL) {
                *sent = Some(now);
                from.send(wire, Body::PathError(target, self.sequence.load(Ordering::Relaxed)));
            }
            return;
        };
        let len = piece.bytes.len() as u64;
        if !self.budget.lock().spend(len, now) {
            self.counters.lock().over_limit += 1;
            return;
        }
        to.send(wire, Body::Deliver(from.peer, piece));
        let mut counters = self.counters.lock();
        counters.forwarded_packets += 1;
        counters.forwarded_bytes += len;
    }

    fn deliver(
        &self,
        tables: &Tables,
        relay: ReplicaId,
        origin: ReplicaId,
        piece: Piece<'_>,
    ) -> Option<(SocketAddr, Vec<u8>)> {
        let source = if piece.is_virtual {
            Some(virtual_address(origin, self.is_ipv6))
        } else {
            tables.hops.get(&origin).map(|hop| hop.address)
        };
        let Some((source, peer)) = source.zip(tables.peers.get(&origin)) else {
            self.counters.lock().unauthenticated += 1;
            return None;
        };
        *peer.last_relay.lock() = Some(relay);
        let packet = peer.reassembly.lock().add(piece)?;
        Some((source, packet))
    }
}

/// The bandwidth that a relay gives to other nodes: a token bucket, kept as the time up to which it is spent.
#[derive(Debug)]
struct Budget {
    rate: u64,
    spent_until: Duration,
}

impl Budget {
    fn spend(&mut self, len: u64, now: Duration) -> bool {
        if self.rate == 0 {
            return false;
        }
        let time_for = |len: u64| Duration::from_secs_f64(len as f64 / self.rate as f64);
        let spent_until = self.spent_until.max(now) + time_for(len);
        let fits = spent_until <= now + time_for((self.rate / 4).max(BURST_LEN_MIN));
        if fits {
            self.spent_until = spent_until;
        }
        fits
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::cell::RefCell;
    use std::collections::VecDeque;

    use aws_lc_rs::hmac;
    use proptest::prelude::*;

    use super::*;
    use crate::links::relay::HopKeys;
    use crate::routing::PathMonitor;

    const NODES: u32 = 5;
    const PACKET: [u8; 1500] = [0x41; 1500];

    /// Switches that all have a direct path to each other, and the envelopes between them.
    struct Network {
        switches: Vec<Switch>,
        in_flight: RefCell<VecDeque<(usize, Vec<u8>)>>,
    }

    impl Wire for Network {
        fn transmit(&self, hop: &Hop, datagram: &[u8]) {
            assert!(datagram.len() <= 1200);
            self.in_flight.borrow_mut().push_back((hop.peer.0 as usize, datagram.to_vec()));
        }
    }

    fn address(node: u32) -> SocketAddr {
        ([127, 0, 0, 1], 7000 + node as u16).into()
    }

    impl Network {
        fn new(relay_rate: u64) -> Self {
            let key = |from: u32, to: u32| hmac::Key::new(hmac::HMAC_SHA256, &[from as u8, to as u8]);
            let switch = |own: u32| {
                let switch = Switch::new(false, relay_rate);
                let peers: BTreeSet<_> = (0..NODES).filter(|peer| *peer != own).map(ReplicaId).collect();
                switch.set_peers(&peers);
                for peer in peers {
                    let keys = HopKeys { send: key(own, peer.0), receive: key(peer.0, own) };
                    let second = Duration::from_secs(1);
                    let monitor = PathMonitor::new(second / 20, second, second, Duration::ZERO);
                    let hop = Hop::new((ReplicaId(own), peer), (address(peer.0), None), keys, monitor);
                    hop.packet_len_max.store(PACKET.len(), Ordering::Relaxed);
                    switch.set_hop(peer, Some(Arc::new(hop)));
                }
                switch
            };
            Self { switches: (0..NODES).map(switch).collect(), in_flight: RefCell::default() }
        }

        fn send(&self, from: u32, relay: u32, to: u32) -> bool {
            let switch = &self.switches[from as usize];
            switch.set_route(ReplicaId(to), Some(ReplicaId(relay)));
            switch.divert(self, address(to), &PACKET, PACKET.len())
        }

        /// Carries envelopes until none is left. Returns their number, and each delivery as receiver and source address.
        fn run(&self, now: Duration) -> (usize, Vec<(usize, SocketAddr)>) {
            let (mut carried, mut delivered) = (0, Vec::new());
            let next = || self.in_flight.borrow_mut().pop_front();
            while let Some((to, datagram)) = next() {
                carried += 1;
                assert!(carried < 10_000, "a packet circulates");
                if let Some((source, packet)) = self.switches[to].receive(self, &datagram, now) {
                    assert_eq!(packet, PACKET);
                    delivered.push((to, source));
                }
            }
            (carried, delivered)
        }

        fn counters(&self, node: usize) -> RelayCounters {
            *self.switches[node].counters.lock()
        }
    }

    #[test]
    fn malformed_forged_and_replayed_envelopes_are_dropped_and_counted() {
        let network = Network::new(u64::MAX);
        assert!(network.send(0, 1, 2));
        let (_, good) = network.in_flight.borrow()[0].clone();
        assert_eq!(network.run(Duration::ZERO), (4, vec![(2, address(0))]));
        let with = |at: usize, byte: u8| [&good[..at], &[byte], &good[at + 1..]].concat();
        let (unknown_kind, bad_index, changed_payload, new_counter) =
            (with(1, 9), with(22, 7), with(99, 0), with(13, 99));
        for bad in [good[..20].to_vec(), unknown_kind, bad_index, changed_payload, new_counter, good.clone()] {
            network.in_flight.borrow_mut().push_back((1, bad));
        }
        assert_eq!(network.run(Duration::ZERO), (6, vec![]));
        let counters = network.counters(1);
        assert_eq!((counters.malformed, counters.unauthenticated, counters.forwarded_packets), (3, 3, 2));
    }

    #[test]
    fn a_relay_without_a_path_returns_one_path_error() {
        let network = Network::new(u64::MAX);
        network.switches[1].set_hop(ReplicaId(2), None);
        network.switches[1].sequence.store(9, Ordering::Relaxed);
        network.send(0, 1, 2);
        assert_eq!(network.run(Duration::ZERO), (3, vec![]));
        assert_eq!(network.switches[0].take_path_errors(), [(ReplicaId(1), ReplicaId(2), 9)]);
        assert_eq!(network.counters(1).no_path, 2);
    }

    #[test]
    fn a_relay_forwards_no_more_than_its_limit() {
        let network = Network::new(400_000);
        for ms in 0..2000 {
            network.send(0, 1, 2);
            network.run(Duration::from_millis(ms));
        }
        let counters = network.counters(1);
        assert!((890_000..=900_000).contains(&counters.forwarded_bytes), "two seconds and a burst: {counters:?}");
        assert!(counters.over_limit > 0);
    }

    proptest! {
        /// The tables may contradict each other: for example, two nodes may each take the other as the relay to a third.
        #[test]
        fn routes_are_loop_free_whatever_the_tables_say(
            routes in prop::collection::vec((0..NODES, 0..NODES, 0..NODES), 0..40),
            cuts in prop::collection::vec((0..NODES, 0..NODES), 0..6),
            (from, relay, to) in (0..NODES, 0..NODES, 0..NODES),
        ) {
            let network = Network::new(u64::MAX);
            for (node, peer, relay) in routes {
                network.switches[node as usize].set_route(ReplicaId(peer), Some(ReplicaId(relay)));
            }
            for (node, peer) in &cuts {
                network.switches[*node as usize].set_hop(ReplicaId(*peer), None);
            }
            network.send(from, relay, to);
            let (carried, delivered) = network.run(Duration::ZERO);
            prop_assert!(carried <= 4, "two pieces take two hops each, not {carried} in all");
            let is_path = cuts.is_empty() && from != relay && relay != to && from != to;
            prop_assert!(delivered == [(to as usize, address(from))] || (delivered.is_empty() && !is_path));
        }
    }
}

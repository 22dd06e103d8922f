//! The direct path to one peer: its address, the keys of its envelopes, and its health.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use aws_lc_rs::hmac;
use parking_lot::Mutex;
use types::ReplicaId;
use zeroize::Zeroizing;

use super::envelope::{self, Body, Envelope};
use crate::routing::PathMonitor;

const EXPORTER_LABEL: &[u8] = b"EXPORTER-entangle-envelope-v1";
/// Envelopes may be reordered by this many before they are taken for replays.
const REPLAY_WINDOW: usize = 1024;

/// Sends datagrams straight to the network.
pub(in crate::links) trait Wire {
    /// Sends one datagram on `hop`, or drops it if the socket is full.
    fn transmit(&self, hop: &Hop, datagram: &[u8]);
}

/// One key for each direction.
#[derive(Debug)]
pub(in crate::links) struct HopKeys {
    pub(super) send: hmac::Key,
    pub(super) receive: hmac::Key,
}

impl HopKeys {
    /// Derives the keys from the TLS session of the link between `own` and `peer`.
    pub(in crate::links) fn export(connection: &quinn::Connection, own: ReplicaId, peer: ReplicaId) -> Option<Self> {
        let key = |sender: ReplicaId| {
            let mut key = Zeroizing::new([0; 32]);
            connection.export_keying_material(&mut *key, EXPORTER_LABEL, &sender.0.to_be_bytes()).ok()?;
            Some(hmac::Key::new(hmac::HMAC_SHA256, &*key))
        };
        Some(Self { send: key(own)?, receive: key(peer)? })
    }
}

/// The direct path of a link that was dialled directly. It ends with that link.
#[derive(Debug)]
pub(in crate::links) struct Hop {
    pub(super) peer: ReplicaId,
    pub(super) address: SocketAddr,
    /// The source address of the link's packets, on a host with several.
    pub(super) local_ip: Option<IpAddr>,
    pub(in crate::links) monitor: Mutex<PathMonitor>,
    /// The longest packet that the link has used on this path.
    pub(in crate::links) packet_len_max: AtomicUsize,
    /// When the last path error was sent to this peer.
    pub(super) error_sent: Mutex<Option<Duration>>,
    own: ReplicaId,
    keys: HopKeys,
    counter: AtomicU64,
    /// The highest counter received in each residue class.
    received: Mutex<Vec<u64>>,
}

impl Hop {
    pub(in crate::links) fn new(
        (own, peer): (ReplicaId, ReplicaId),
        (address, local_ip): (SocketAddr, Option<IpAddr>),
        keys: HopKeys,
        monitor: PathMonitor,
    ) -> Self {
        Self {
            peer,
            address,
            local_ip,
            monitor: Mutex::new(monitor),
            packet_len_max: AtomicUsize::new(0),
            error_sent: Mutex::new(None),
            own,
            keys,
            counter: AtomicU64::new(1),
            received: Mutex::new(vec![0; REPLAY_WINDOW]),
        }
    }

    pub(in crate::links) fn probe(&self, wire: &impl Wire, now: Duration) {
        let counter = self.counter.fetch_add(1, Ordering::Relaxed);
        self.monitor.lock().sent(counter, now);
        wire.transmit(self, &envelope::seal(&self.keys.send, self.own, counter, Body::Probe));
    }

    pub(super) fn send(&self, wire: &impl Wire, body: Body<'_>) {
        let counter = self.counter.fetch_add(1, Ordering::Relaxed);
        wire.transmit(self, &envelope::seal(&self.keys.send, self.own, counter, body));
    }

    /// Whether the peer sent this envelope and it has not been accepted before.
    pub(super) fn accept(&self, envelope: &Envelope<'_>) -> bool {
        if !envelope.is_authentic(&self.keys.receive) {
            return false;
        }
        let highest = &mut self.received.lock()[(envelope.counter % REPLAY_WINDOW as u64) as usize];
        let is_new = envelope.counter > *highest;
        *highest = envelope.counter.max(*highest);
        is_new
    }
}

//! UDP checks, which tell a path that blocks UDP from one that drops only large datagrams. `docs/internals/formats/mesh.md`, UDP checks.
//!
//! A check is not authenticated, so its result is only a diagnosis and a reason to try a handshake.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quinn::AsyncUdpSocket;
use quinn::udp::{RecvMeta, Transmit};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::routing::UdpFault;

/// Neither a QUIC packet nor an envelope starts with 3.
const MAGIC: [u8; 7] = *b"\x03UDPCHK";
pub(super) const REQUEST: u8 = 1;
pub(super) const RESPONSE: u8 = 2;
pub(super) const CALL_REQUEST: u8 = 3;
pub(super) const CALL_ACCEPTED: u8 = 4;
pub(super) const SMALL_LEN: usize = 16;
/// The datagram size that QUIC requires of every path (RFC 9000, section 14).
pub(super) const LARGE_LEN: usize = 1200;
/// A check sends this many requests of each size.
const ROUNDS: u32 = 5;
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// With fewer small responses, the missing large ones may be ordinary loss.
const SMALL_RESPONSES_MIN: u32 = 3;
/// Bounds the traffic that requests with a forged source address can direct at a third party.
const RESPONSES_PER_S_MAX: u32 = 500;

/// Responds to the checks of others, and matches responses to this socket's own checks.
#[derive(Debug)]
pub(super) struct UdpChecks {
    udp: Arc<dyn AsyncUdpSocket>,
    running: Mutex<HashMap<u64, Arc<Responses>>>,
    /// The start of the current second, and the responses sent in it.
    responded: Mutex<(Instant, u32)>,
}

#[derive(Debug, Default)]
struct Responses {
    small: AtomicU32,
    large: CancellationToken,
}

/// One check of the path to an address.
pub(super) struct Check<'a> {
    checks: &'a UdpChecks,
    destination: SocketAddr,
    nonce: u64,
    responses: Arc<Responses>,
}

impl UdpChecks {
    pub(super) fn new(udp: Arc<dyn AsyncUdpSocket>) -> Self {
        Self { udp, running: Mutex::default(), responded: Mutex::new((Instant::now(), 0)) }
    }

    /// Prepares a check. Nothing is sent before [`Check::run`].
    pub(super) fn begin(&self, address: SocketAddr) -> Check<'_> {
        let destination = match (address, self.udp.local_addr()) {
            (SocketAddr::V4(v4), Ok(SocketAddr::V6(_))) => (v4.ip().to_ipv6_mapped(), v4.port()).into(),
            _ => address,
        };
        let (nonce, responses) = (rand::random(), Arc::<Responses>::default());
        self.running.lock().insert(nonce, responses.clone());
        Check { checks: self, destination, nonce, responses }
    }

    /// Handles a received datagram. Returns `false` if it does not belong to a check.
    pub(super) fn receive(&self, datagram: &[u8], meta: &RecvMeta) -> bool {
        let Some((&kind, rest)) = datagram.strip_prefix(&MAGIC).and_then(<[u8]>::split_first) else { return false };
        let (Some(nonce), len @ (SMALL_LEN | LARGE_LEN)) = (rest.first_chunk(), datagram.len()) else { return true };
        let nonce = u64::from_be_bytes(*nonce);
        if kind == REQUEST && self.may_respond() {
            self.respond(meta, meta.addr.port(), &encode(RESPONSE, nonce, len));
        } else if kind == CALL_REQUEST
            && let Some(port @ 1..) = datagram[SMALL_LEN..].first_chunk().copied().map(u16::from_be_bytes)
            && self.may_respond()
        {
            let sender = match meta.addr.ip() {
                IpAddr::V4(ip) => ip.to_ipv6_mapped(),
                IpAddr::V6(ip) => ip,
            };
            let mut accepted = encode(CALL_ACCEPTED, nonce, SMALL_LEN);
            accepted.extend(sender.octets());
            self.respond(meta, meta.addr.port(), &accepted);
            self.respond(meta, port, &encode(RESPONSE, nonce, SMALL_LEN));
        } else if kind == RESPONSE
            && let Some(responses) = self.running.lock().get(&nonce)
        {
            if len == LARGE_LEN {
                responses.large.cancel();
            } else {
                responses.small.fetch_add(1, Ordering::Relaxed);
            }
        }
        true
    }

    /// Sends only to the IP address of the request, so that a request cannot name a third party.
    fn respond(&self, request: &RecvMeta, port: u16, contents: &[u8]) {
        let mut destination = request.addr;
        destination.set_port(port);
        let response = Transmit { destination, ecn: None, contents, segment_size: None, src_ip: request.dst_ip };
        let _ = self.udp.try_send(&response);
    }

    fn may_respond(&self) -> bool {
        let (since, count) = &mut *self.responded.lock();
        if since.elapsed() >= Duration::from_secs(1) {
            (*since, *count) = (Instant::now(), 0);
        }
        *count = count.saturating_add(1);
        *count <= RESPONSES_PER_S_MAX
    }
}

impl Check<'_> {
    /// Sends requests until a large one is responded to, and waits up to `wait` after the last. Returns [`Check::fault`].
    pub(super) async fn run(&self, wait: Duration) -> Option<UdpFault> {
        for round in 1..=ROUNDS {
            for len in [LARGE_LEN, SMALL_LEN] {
                let (destination, contents) = (self.destination, &encode(REQUEST, self.nonce, len));
                let _ = self.checks.udp.try_send(&Transmit {
                    destination,
                    ecn: None,
                    contents,
                    segment_size: None,
                    src_ip: None,
                });
            }
            let pause = if round == ROUNDS { ROUND_INTERVAL + wait } else { ROUND_INTERVAL };
            if timeout(pause, self.responses.large.cancelled()).await.is_ok() {
                break;
            }
        }
        self.fault()
    }

    /// The result so far; `None` if the path carries QUIC's datagrams in both directions.
    pub(super) fn fault(&self) -> Option<UdpFault> {
        let passes_small = self.responses.small.load(Ordering::Relaxed) >= SMALL_RESPONSES_MIN;
        (!self.responses.large.is_cancelled()).then_some(if passes_small {
            UdpFault::SmallMtu
        } else {
            UdpFault::Blocked
        })
    }
}

impl Drop for Check<'_> {
    fn drop(&mut self) {
        self.checks.running.lock().remove(&self.nonce);
    }
}

pub(super) fn encode(kind: u8, nonce: u64, len: usize) -> Vec<u8> {
    let mut datagram = [&MAGIC[..], &[kind], &nonce.to_be_bytes()].concat();
    datagram.resize(len, 0);
    datagram
}

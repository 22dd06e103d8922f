//! Link announcements: what a node tells its peers about its own links. `docs/internals/formats/mesh.md`, announcements.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use types::ReplicaId;
use types::limits::MESH_ANNOUNCED_MAX;

use super::{Measurement, Reason, Route};

const HEADER_LEN: usize = 11;
const ENTRY_LEN: usize = 26;

const LINKED: u8 = 1;
const DIRECT: u8 = 2;
const FORWARDS: u8 = 4;
const RELAYED: u8 = 8;
const TCP: u8 = 16;
const UDP_BLOCKED: u8 = 32;
const SMALL_MTU: u8 = 64;

/// One node's row of the link matrix.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Announcement {
    /// Grows with each announcement of the node.
    pub sequence: u64,
    /// Whether the node relays for others.
    pub relays: bool,
    /// The node's peers, at most [`MESH_ANNOUNCED_MAX`].
    pub links: BTreeMap<ReplicaId, LinkReport>,
}

/// What a node reports about one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LinkReport {
    /// Whether the two nodes are connected, on any path.
    pub is_linked: bool,
    /// The direct path, while it works.
    pub direct: Option<Measurement>,
    /// Whether relayed packets can take the direct path. They cannot if the peer speaks only version 1.
    pub forwards: bool,
    /// The path on which the node sends to the peer.
    pub route: Route,
    /// Why it does.
    pub reason: Reason,
    /// The median round trip of the link on its route; 0 if unknown.
    pub round_trip_us: u32,
    /// Whether a key from quantum key distribution protects the link.
    pub keys: KeyState,
    /// Why the last attempt to get such a key failed.
    pub key_fault: Option<KeyFault>,
    /// The transport of the link's direct path.
    pub transport: Transport,
    /// Why UDP does not reach the peer, if the node has found out.
    pub udp_fault: Option<UdpFault>,
}

/// What carries the QUIC packets of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Transport {
    /// UDP datagrams.
    #[default]
    Udp,
    /// A TCP connection, because UDP did not pass.
    Tcp,
}

impl Transport {
    /// The name in JSON, metrics and logs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
        }
    }
}

/// Why QUIC cannot use UDP on a path. The more specific diagnosis is the greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum UdpFault {
    /// TCP passes, but QUIC over UDP does not.
    Blocked,
    /// Small datagrams pass, but not the 1,200 bytes that QUIC needs.
    SmallMtu,
}

impl UdpFault {
    /// The name in JSON, metrics and logs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Blocked => "blocked",
            Self::SmallMtu => "small_mtu",
        }
    }
}

/// The state of quantum key distribution (QKD) on a link. The numbers are those of announcements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(u8)]
pub enum KeyState {
    /// Neither end asks for QKD.
    #[default]
    Off = 0,
    /// The first key is being fetched.
    Pending = 1,
    /// A current QKD key protects the link.
    Active = 2,
    /// A current key from a simulator is in use; it adds no security.
    Simulated = 3,
    /// There is no current QKD key, and the link continues on the keys of its post-quantum handshake.
    Fallback = 4,
    /// There is no current QKD key, and the link carries no payload because one end requires QKD.
    Blocked = 5,
}

impl KeyState {
    /// Every state.
    pub const ALL: [Self; 6] = [Self::Off, Self::Pending, Self::Active, Self::Simulated, Self::Fallback, Self::Blocked];

    /// The name in JSON, metrics and logs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Pending => "pending",
            Self::Active => "active",
            Self::Simulated => "simulated",
            Self::Fallback => "fallback",
            Self::Blocked => "blocked",
        }
    }
}

/// Why a link got no QKD key. The numbers are those of announcements and of the key exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum KeyFault {
    /// One end has no key server, or runs a release without QKD.
    NotConfigured = 1,
    /// A key server cannot be reached.
    Unreachable = 2,
    /// A key server has no key available.
    Empty = 3,
    /// A key server or the peer did not respond in time.
    Slow = 4,
    /// A key server rejects the request or the certificate.
    Refused = 5,
    /// A key server returned an unusable key, or another one than the peer's did.
    WrongKey = 6,
    /// The key is simulated, and the policy does not accept that.
    Simulated = 7,
}

impl KeyFault {
    const ALL: [Self; 7] = [
        Self::NotConfigured,
        Self::Unreachable,
        Self::Empty,
        Self::Slow,
        Self::Refused,
        Self::WrongKey,
        Self::Simulated,
    ];

    /// The name in JSON and logs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::NotConfigured => "not_configured",
            Self::Unreachable => "server_down",
            Self::Empty => "server_empty",
            Self::Slow => "server_slow",
            Self::Refused => "server_refuses",
            Self::WrongKey => "wrong_key",
            Self::Simulated => "simulated_refused",
        }
    }

    pub(crate) fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|fault| *fault as u8 == code)
    }
}

impl Announcement {
    /// The longest encoding.
    pub(crate) const LEN_MAX: usize = HEADER_LEN + MESH_ANNOUNCED_MAX * ENTRY_LEN;

    /// The announcement for a peer of protocol version 2, which drops any with flags that it does not know.
    pub(crate) fn without_transports(&self) -> Self {
        let mut older = self.clone();
        older.links.values_mut().for_each(|link| (link.transport, link.udp_fault) = (Transport::Udp, None));
        older
    }

    pub(crate) fn encode(&self) -> Bytes {
        let count = self.links.len().min(MESH_ANNOUNCED_MAX);
        let mut out = BytesMut::with_capacity(HEADER_LEN + count * ENTRY_LEN);
        out.put_u64(self.sequence);
        out.put_u8(self.relays.into());
        out.put_u16(u16::try_from(count).expect("the limit is below 65,536"));
        for (peer, link) in self.links.iter().take(count) {
            out.put_u32(peer.0);
            link.encode(&mut out);
        }
        out.freeze()
    }

    /// `None` for anything but the canonical encoding of an announcement.
    pub(crate) fn decode(encoded: &[u8]) -> Option<Self> {
        let (mut header, entries) = encoded.split_at_checked(HEADER_LEN)?;
        let (sequence, relays, count) = (header.get_u64(), header.get_u8() == 1, usize::from(header.get_u16()));
        if count > MESH_ANNOUNCED_MAX || entries.len() != count * ENTRY_LEN {
            return None;
        }
        let entry = |mut entry: &[u8]| Some((ReplicaId(entry.get_u32()), LinkReport::decode(entry)?));
        let links = entries.as_chunks::<ENTRY_LEN>().0.iter().map(|bytes| entry(bytes)).collect::<Option<_>>()?;
        let decoded = Self { sequence, relays, links };
        // Rejects unknown flags, unsorted or repeated peers, and values in fields that the flags declare absent.
        (decoded.encode() == encoded).then_some(decoded)
    }
}

impl LinkReport {
    fn encode(&self, out: &mut BytesMut) {
        let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
        let relay = self.route.relay();
        out.put_u8(
            flag(self.is_linked, LINKED)
                | flag(self.direct.is_some(), DIRECT)
                | flag(self.forwards, FORWARDS)
                | flag(relay.is_some(), RELAYED)
                | flag(self.transport == Transport::Tcp, TCP)
                | flag(self.udp_fault == Some(UdpFault::Blocked), UDP_BLOCKED)
                | flag(self.udp_fault == Some(UdpFault::SmallMtu), SMALL_MTU),
        );
        out.put_u8(self.reason as u8);
        out.put_u8(self.keys as u8);
        out.put_u8(self.key_fault.map_or(0, |fault| fault as u8));
        out.put_u32(relay.map_or(0, |relay| relay.0));
        out.put_u32(self.round_trip_us);
        let direct = self.direct.unwrap_or_default();
        out.put_u32(direct.round_trip_us);
        out.put_u16(direct.loss_permille);
        out.put_u32(direct.bandwidth_kib_per_s);
    }

    /// `entry` is a whole entry without its peer.
    fn decode(mut entry: &[u8]) -> Option<Self> {
        let flags = entry.get_u8();
        let reason = *Reason::ALL.get(usize::from(entry.get_u8()))?;
        let keys = *KeyState::ALL.get(usize::from(entry.get_u8()))?;
        let key_fault = KeyFault::from_code(entry.get_u8());
        let (relay, round_trip_us) = (ReplicaId(entry.get_u32()), entry.get_u32());
        let direct = Measurement {
            round_trip_us: entry.get_u32(),
            loss_permille: entry.get_u16(),
            bandwidth_kib_per_s: entry.get_u32(),
        };
        (direct.loss_permille <= 1000).then_some(Self {
            is_linked: flags & LINKED != 0,
            direct: (flags & DIRECT != 0).then_some(direct),
            forwards: flags & FORWARDS != 0,
            route: if flags & RELAYED == 0 { Route::Direct } else { Route::Relay(relay) },
            reason,
            round_trip_us,
            keys,
            key_fault,
            transport: if flags & TCP == 0 { Transport::Udp } else { Transport::Tcp },
            udp_fault: match flags & (UDP_BLOCKED | SMALL_MTU) {
                UDP_BLOCKED => Some(UdpFault::Blocked),
                SMALL_MTU => Some(UdpFault::SmallMtu),
                _ => None,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn announcement() -> impl Strategy<Value = Announcement> {
        let direct = (any::<u32>(), 0_u16..=1000, any::<u32>()).prop_map(|(round_trip_us, loss_permille, rate)| {
            Measurement { round_trip_us, loss_permille, bandwidth_kib_per_s: rate }
        });
        let states = (prop::sample::select(&Reason::ALL[..]), prop::sample::select(&KeyState::ALL[..]), 0_u8..8);
        let transports = (
            prop::sample::select(&[Transport::Udp, Transport::Tcp][..]),
            prop::option::of(prop::sample::select(&[UdpFault::Blocked, UdpFault::SmallMtu][..])),
        );
        let link = (any::<(bool, bool, Option<u32>, u32)>(), prop::option::of(direct), states, transports).prop_map(
            |((is_linked, forwards, relay, round_trip_us), direct, (reason, keys, fault), (transport, udp_fault))| {
                let route = relay.map_or(Route::Direct, |relay| Route::Relay(ReplicaId(relay)));
                LinkReport {
                    is_linked,
                    direct,
                    forwards,
                    route,
                    reason,
                    round_trip_us,
                    keys,
                    key_fault: KeyFault::from_code(fault),
                    transport,
                    udp_fault,
                }
            },
        );
        (any::<(u64, bool)>(), prop::collection::btree_map(any::<u32>().prop_map(ReplicaId), link, 0..6))
            .prop_map(|((sequence, relays), links)| Announcement { sequence, relays, links })
    }

    proptest! {
        #[test]
        fn an_announcement_round_trips_and_no_damaged_copy_decodes_to_it(
            original in announcement(), at in any::<prop::sample::Index>(), by in 1_u8..,
        ) {
            let mut bytes = original.encode().to_vec();
            prop_assert_eq!(Announcement::decode(&bytes), Some(original.clone()));
            let at = at.index(bytes.len());
            prop_assert_eq!(Announcement::decode(&bytes[..at]), None);
            bytes[at] ^= by;
            prop_assert_ne!(Announcement::decode(&bytes), Some(original));
        }
    }
}

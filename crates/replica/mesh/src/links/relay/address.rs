//! Virtual addresses: what QUIC takes for the address of a peer that was dialled through a relay.
//!
//! They lie in the multicast range 239.0.0.0/8, so no real peer can have one. They never appear on the network.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use types::ReplicaId;

const PREFIX: u8 = 239;

/// The virtual address of `peer`, in the form that a socket of this address family reports.
pub(in crate::links) fn virtual_address(peer: ReplicaId, is_ipv6: bool) -> SocketAddr {
    let [a, b, c, d] = peer.0.to_be_bytes();
    let ip = Ipv4Addr::new(PREFIX, a, b, c);
    // QUIC refuses port 0.
    let port = u16::from_be_bytes([1, d]);
    if is_ipv6 { (ip.to_ipv6_mapped(), port).into() } else { (ip, port).into() }
}

/// The peer that a virtual address stands for; `None` for a real address.
pub(in crate::links) fn peer_at(address: SocketAddr) -> Option<ReplicaId> {
    let IpAddr::V4(ip) = address.ip().to_canonical() else { return None };
    let ([PREFIX, a, b, c], [1, d]) = (ip.octets(), address.port().to_be_bytes()) else { return None };
    Some(ReplicaId(u32::from_be_bytes([a, b, c, d])))
}

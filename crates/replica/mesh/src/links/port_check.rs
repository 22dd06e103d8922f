//! The messages with which a host tests the mesh ports before it runs a node. `docs/internals/formats/mesh.md`, UDP checks.
//!
//! None of them is authenticated, so the result is only a diagnosis.

use std::net::{IpAddr, Ipv6Addr};

use super::tunnel;
use super::udp_check::{CALL_ACCEPTED, CALL_REQUEST, LARGE_LEN, REQUEST, RESPONSE, SMALL_LEN, encode};

/// Asks a node for a response that is as long as the packets of a handshake.
#[must_use]
pub fn request(nonce: u64) -> Vec<u8> {
    encode(REQUEST, nonce, LARGE_LEN)
}

/// Asks a node to send a response to another port of the sender's IP address, and to say which IP address that is.
#[must_use]
pub fn call_request(nonce: u64, port: u16) -> Vec<u8> {
    let mut datagram = encode(CALL_REQUEST, nonce, LARGE_LEN);
    datagram[SMALL_LEN..SMALL_LEN + 2].copy_from_slice(&port.to_be_bytes());
    datagram
}

/// Whether a datagram is the response to either request.
#[must_use]
pub fn is_response(datagram: &[u8], nonce: u64) -> bool {
    datagram.starts_with(&encode(RESPONSE, nonce, SMALL_LEN))
}

/// If a datagram says that a node has accepted a [`call_request`], the IP address that the node has called.
#[must_use]
pub fn called_address(datagram: &[u8], nonce: u64) -> Option<IpAddr> {
    let octets: [u8; 16] =
        datagram.strip_prefix(encode(CALL_ACCEPTED, nonce, SMALL_LEN).as_slice())?.try_into().ok()?;
    Some(Ipv6Addr::from(octets).to_canonical())
}

/// What to send on a TCP connection to a mesh port. A node responds with as many bytes.
#[must_use]
pub fn tcp_greeting() -> Vec<u8> {
    tunnel::preamble(0)
}

/// Whether the response to a [`tcp_greeting`] comes from a node.
#[must_use]
pub fn is_tcp_greeting(response: &[u8]) -> bool {
    response.last_chunk().is_some_and(|port| response == tunnel::preamble(u16::from_be_bytes(*port)))
}

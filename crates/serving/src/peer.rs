//! The client address of a request.

use std::net::IpAddr;

/// The client's IP address. Every request carries it as an extension.
#[derive(Clone, Copy, Debug)]
pub struct Peer(pub IpAddr);

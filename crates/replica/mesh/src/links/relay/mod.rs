//! Relaying beneath QUIC. `docs/internals/formats/mesh.md`, envelopes.
//!
//! The UDP socket is wrapped. When the route to a peer is a relay, the wrapper puts the encrypted packets of that peer's
//! connection into authenticated envelopes for the relay, which passes them on. The connection itself does not change, so
//! a link stays up across a route change, and the relay has none of its keys.
//!
//! An envelope always travels on a direct path, and a relay turns `Forward` into `Deliver`, which is never forwarded. A
//! packet therefore takes at most two hops, whatever the routing tables say.

mod address;
mod envelope;
mod hop;
mod pieces;
mod socket;
mod switch;

pub use switch::RelayCounters;

pub(super) use address::{peer_at, virtual_address};
#[cfg(test)]
pub(super) use envelope::Piece;
pub(super) use envelope::{Body, Envelope, seal};
pub(super) use hop::{Hop, HopKeys};
pub(super) use pieces::Reassembly;
pub(super) use socket::RelaySocket;

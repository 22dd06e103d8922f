//! The mesh between replicas: authenticated [`links`], and the [`routing`] that keeps them up when a network path fails.
//!
//! It knows nothing of consensus, of objects or of the ledger: it carries bytes whose meaning is its user's. No type of
//! the QUIC or TLS library leaves the crate. What goes over the wire is described in `docs/internals/formats/mesh.md`.

pub mod links;
pub mod routing;

//! Links between replicas: QUIC with mutual TLS 1.3 and the key exchange X25519MLKEM768, and nothing else.
//!
//! An [`Endpoint`] owns one port. It dials and accepts peers, keeps one connection to each, and tells its user what
//! happens through [`Events`]. Over a [`Link`] three classes of messages flow, none of which holds up another:
//!
//! | class | shape | order | when it is too much |
//! | --- | --- | --- | --- |
//! | urgent | up to 64 KiB | as sent | the oldest that waits is dropped, and counted |
//! | journal | frames up to 17 MiB, one stream per direction | as sent | the sender waits |
//! | request | a question, and an answer of any length, on a stream of its own | within the answer | both sides wait |
//!
//! Urgent goes before journal, journal before short requests and answers, and those before long ones. What was queued
//! when a link goes down is lost: whoever needs it sends it again when the next link is up (urgent messages are repeated by
//! their protocol, journals are resumed from a position).
//!
//! When the direct path to a peer fails, the packets of its link take a relay ([`crate::routing`]). The link stays up, and its
//! user sees only a longer round trip. Where UDP does not pass, the same packets travel through a TCP connection.
//!
//! [`identity`] says who may talk, [`keying`] adds QKD keys, [`probe`] how the link does, [`emulate`] stands in for the sea between two regions.

pub mod emulate;
pub mod gateway;
pub mod group;
pub mod identity;
pub mod keying;
pub mod port_check;
pub mod probe;

mod accept;
mod clock;
mod config;
mod conflict;
mod conflict_report;
mod congestion;
mod connect;
mod credentials;
mod dial;
mod endpoint;
mod event;
mod frame;
mod fuzz;
mod greeting;
mod key_exchange;
mod link;
mod link_state;
#[cfg(test)]
mod narrow_paths;
mod peers;
mod refusal;
mod registry;
mod relay;
mod renew;
mod request;
mod reroute;
mod router;
mod run;
mod send_order;
mod shared;
mod socket;
mod stream;
mod transfers;
mod transport;
mod tunnel;
mod udp_check;
mod urgent;
#[cfg(test)]
mod vectors;
mod version;

pub use clock::Clock;
pub use config::{Admitted, Config, Newcomer, Porter, Routing};
pub use conflict::listen_for_members;
pub use conflict_report::{Conflict, ForeignCall};
pub use endpoint::{BindError, Endpoint};
pub use event::{Event, Events, Received};
#[doc(hidden)]
pub use fuzz::{fuzz_checks, fuzz_frames, fuzz_routing};
pub use link::Link;
pub use link_state::{DownReason, SendError};
pub use peers::PeerStatus;
pub use refusal::{Refusal, RefusalKind};
pub use relay::RelayCounters;
pub use request::{RequestError, Responder, Response};
pub use transfers::Allocator;
pub use transport::MEMBER_STREAM_WINDOW_LEN;
pub use tunnel::TcpStatus;
pub use version::Versions;

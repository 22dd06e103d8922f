//! The mesh through its public API, over real loopback sockets.
#![allow(clippy::unwrap_used)]

mod conflicts;
mod flow;
mod identity;
mod keying;
mod links;
mod relay;
mod strangers;
mod support;
mod tcp;
mod transfers;
mod wrong_clock;

//! Support code that the tests of several crates share.
#![allow(clippy::unwrap_used)]

#[cfg(feature = "nodes")]
pub mod cluster;
pub mod disk;
#[cfg(target_os = "linux")]
pub mod flushes;
#[cfg(feature = "nodes")]
pub mod in_flight;
#[cfg(feature = "issuer")]
pub mod issuer;
pub mod kms;
pub mod ports;
#[cfg(feature = "nodes")]
pub mod requests;
pub mod wait;

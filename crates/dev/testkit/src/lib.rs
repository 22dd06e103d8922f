//! Support code that the tests of several crates share.
#![allow(clippy::unwrap_used)]

#[cfg(feature = "nodes")]
pub mod cluster;
pub mod disk;
#[cfg(target_os = "linux")]
pub mod flushes;
#[cfg(all(feature = "grown", target_os = "linux"))]
pub mod grown;
#[cfg(feature = "nodes")]
pub mod in_flight;
#[cfg(feature = "issuer")]
pub mod issuer;
pub mod kms;
pub mod ports;
#[cfg(feature = "grown")]
pub mod relay;
#[cfg(feature = "nodes")]
pub mod requests;
#[cfg(target_os = "linux")]
pub mod volumes;
pub mod wait;

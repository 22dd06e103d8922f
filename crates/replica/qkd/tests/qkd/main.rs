//! The `qkd` crate through its public API.
#![allow(clippy::unwrap_used)]

mod client;
mod e91;
mod equipment;
mod kme;
mod support;

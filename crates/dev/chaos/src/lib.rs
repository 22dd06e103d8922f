//! Fault testing with real `entangle` processes. Not part of the product.
//!
//! [`crash`] starts a node, writes to it, kills it at a random moment, and checks what is left. [`cluster`] injects faults
//! into a cluster, or restarts and upgrades it node by node, and checks every response that its clients received.
//! [`product`] mixes applications, operators and faults, and compares what it sees with a model of the manual.

pub mod cluster;
pub mod crash;
pub mod product;
mod promises;
mod rig;
pub mod start;

//! Load on object stores, and races for one key: the two modes of `entangle bench`.
//!
//! [`load`] sends requests and measures them, in a closed or an open loop. It shares the machine with the server that it
//! measures, so it is lean: one connection per client ([`http`]), a cached signing key ([`client::Signer`]), and no parsing beyond
//! what it needs. [`race`] lets many clients write one key under one condition, where exactly one may win.

pub mod http;
pub mod load;
pub mod race;
pub mod random;
pub mod s3;
pub mod sign;

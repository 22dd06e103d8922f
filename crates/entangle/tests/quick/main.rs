//! What `cargo test` runs beside the cores' tests: the main paths of the binary, and some seeds of the simulator.
#![allow(clippy::unwrap_used)]

#[allow(dead_code, reason = "the tests of `program` use the rest")]
#[path = "../program/support.rs"]
mod support;

mod binary;
mod simulation;

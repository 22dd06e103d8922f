//! Integration tests of the state machine: semantics, determinism, codecs and formats.
#![allow(clippy::unwrap_used)]

// Test support.
mod common;
#[path = "../../types/tests/documented/mod.rs"]
mod documented;

// Tests.
mod codec;
mod costs;
mod determinism;
mod formats;
mod groups;
mod history;
mod semantics;

//! Tests of the shared types and their formats.
#![allow(clippy::unwrap_used)]

// Test support.
mod documented;

// Tests.
mod arena;
mod batch;
mod formats;
mod in_flight;
mod object;
mod storage;

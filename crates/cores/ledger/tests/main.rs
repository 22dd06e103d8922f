//! Integration tests of the ledger: trees, formats, receipts, evidence and published test vectors.
#![allow(clippy::unwrap_used)]

// Test support.
mod common;

// Tests.
mod encoder;
mod evidence;
mod formats;
mod groups;
mod positions;
mod properties;
mod receipts;
mod sentences;
mod speed;
mod texts;
mod trees;
mod vectors;
mod vouchers;
mod walk;
mod witness;

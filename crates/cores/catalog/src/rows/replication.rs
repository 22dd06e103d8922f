//! The rows of replication to other stores, and their keys.

use minicbor::{Decode, Encode};
use types::OrderKey;
use types::attributes::Document;
use types::replication::{Configuration, Progress};
use types::state::ReadError;

use super::codec::Row;

/// The replication rules in a bucket's row. They stay encoded, because every write decodes that row.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Replication {
    /// The command that set them.
    #[n(0)]
    pub order: OrderKey,
    #[n(1)]
    pub(crate) encoded: Document,
}

impl Replication {
    /// The rules.
    pub fn configuration(&self) -> Result<Configuration, ReadError> {
        Configuration::from_value(&self.encoded.0)
    }
}

row!(Configuration, "replication configuration");
row!(Progress, "replication progress");

/// What the keys of a bucket's progress rows (`Nc`) begin with.
pub(crate) fn progress_prefix(bucket: &str) -> Vec<u8> {
    [b"Nc", bucket.as_bytes(), b"\0"].concat()
}

pub(crate) fn progress_key(bucket: &str, target: &str) -> Vec<u8> {
    [&progress_prefix(bucket), target.as_bytes()].concat()
}

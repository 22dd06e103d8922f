//! Keys of the rows for moves (`docs/internals/formats/moves.md`).

use types::OrderKey;
use types::object::PlacementId;

use super::names::in_bucket;

pub(crate) const ALL_HOLDINGS: &[u8] = b"Xh";
pub(crate) const LEAVING: &[u8] = b"Xm";
/// The part number in the reference that pins a body.
pub(crate) const PIN_NUMBER: u16 = u16::MAX;

pub(crate) fn holding(bucket: &str) -> Vec<u8> {
    [ALL_HOLDINGS, bucket.as_bytes()].concat()
}

/// The queue of a bucket, oldest first.
pub(crate) fn queue(bucket: &str) -> Vec<u8> {
    [b"Yq", bucket.as_bytes(), &[0]].concat()
}

/// The entries that one command has queued.
pub(crate) fn queued_by(bucket: &str, command: OrderKey) -> Vec<u8> {
    [queue(bucket), OrderKey { item: 0, ..command }.to_bytes().to_vec()].concat()
}

pub(crate) fn pins(bucket: &str) -> Vec<u8> {
    [b"Yp", bucket.as_bytes(), &[0]].concat()
}

/// By the body's name in the source.
pub(crate) fn pin(bucket: &str, body: PlacementId) -> Vec<u8> {
    [pins(bucket), body.0.to_vec()].concat()
}

/// The rows of one kind that a bucket has.
pub(crate) fn rows_of(tag: u8, bucket: &str) -> Vec<u8> {
    in_bucket(tag, bucket, 0)
}

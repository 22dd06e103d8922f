//! The tombstones of imported versions, and their keys.

use minicbor::{Decode, Encode};

use super::bucket::BucketRow;
use super::codec::{Row, is_default};

const TOMBSTONE: &[u8] = b"It";

/// A key from which a client has removed an imported version (`It`).
#[derive(Encode, Decode)]
pub(crate) struct TombstoneRow {
    /// The latest `Last-Modified` among the removed versions.
    #[n(0)]
    pub(crate) modified_ms: u64,
    /// A restore has written to the key since the last removal.
    #[cbor(n(1), skip_if = "is_default")]
    pub(crate) is_revived: bool,
}

row!(TombstoneRow, "import tombstone");

pub(crate) fn tombstones(bucket: &BucketRow) -> Vec<u8> {
    tombstones_since(bucket.created)
}

/// The same for the bucket that this command has created.
pub(crate) fn tombstones_since(created: types::OrderKey) -> Vec<u8> {
    [TOMBSTONE, &created.to_bytes()].concat()
}

/// The object key is hashed, because a tombstone outlives the erasure of its object.
pub(crate) fn tombstone_key(bucket: &BucketRow, object: &str) -> Vec<u8> {
    let mut place = tombstones(bucket);
    let mut hasher = blake3::Hasher::new();
    let hash = hasher.update(b"entangle/import-tombstone/v1\n").update(&place).update(object.as_bytes()).finalize();
    place.extend_from_slice(&hash.as_bytes()[..16]);
    place
}

//! Keys of the rows for the history of a bucket (`docs/internals/formats/history.md`).

use types::OrderKey;
use types::state::ReadError;

use super::names::{self, escaped, in_bucket};

const ALL_SNAPSHOTS: &[u8] = b"S";
const ALL_SETTINGS: &[u8] = b"G";
pub(crate) const ALL_SEALING: &[u8] = b"E";
pub(crate) const ALL_PAST: &[u8] = b"h";
pub(crate) const ALL_HOLDS: &[u8] = b"H";
pub(crate) const ALL_MARKS: &[u8] = b"M";

/// A snapshot. With an empty name, the prefix of all snapshots of the bucket.
pub(crate) fn snapshot(bucket: &str, name: &str) -> Vec<u8> {
    unescaped(ALL_SNAPSHOTS, bucket, name)
}

/// The settings of the bucket when a snapshot was taken.
pub(crate) fn settings(bucket: &str, name: &str) -> Vec<u8> {
    unescaped(ALL_SETTINGS, bucket, name)
}

/// Exists while the seal of a snapshot has no proof, so that members find it without scanning all snapshots.
pub(crate) fn sealing(bucket: &str, name: &str) -> Vec<u8> {
    unescaped(ALL_SEALING, bucket, name)
}

/// The settle mark of an object key. With an empty key, the prefix of all marks of the bucket.
pub(crate) fn mark(bucket: &str, object: &str) -> Vec<u8> {
    unescaped(ALL_MARKS, bucket, object)
}

/// The history rows of a bucket.
pub(crate) fn past_in(bucket: &str) -> Vec<u8> {
    in_bucket(ALL_PAST[0], bucket, 0)
}

/// The history rows of an object key, oldest first.
pub(crate) fn past_of(bucket: &str, object: &str) -> Vec<u8> {
    escaped(ALL_PAST[0], bucket, object)
}

/// The current row of an object key as it was until the write `until`.
pub(crate) fn past(bucket: &str, object: &str, until: OrderKey) -> Vec<u8> {
    let mut key = past_of(bucket, object);
    key.extend_from_slice(&until.to_bytes());
    key
}

/// The hold on the bytes of a version.
pub(crate) fn hold(bucket: &str, object: &str, version: OrderKey) -> Vec<u8> {
    let mut key = escaped(ALL_HOLDS[0], bucket, object);
    key.extend_from_slice(&version.to_bytes());
    key
}

/// Bucket, object key and order key in the key of a history row or a hold.
pub(crate) fn read(key: &[u8]) -> Result<(String, String, OrderKey), ReadError> {
    names::read_upload(key)
}

/// Bucket and name in the key of a snapshot, or bucket and object key in the key of a mark.
pub(crate) fn read_named(key: &[u8]) -> Result<(String, String), ReadError> {
    names::read_object(key)
}

fn unescaped(tag: &[u8], bucket: &str, name: &str) -> Vec<u8> {
    let mut key = in_bucket(tag[0], bucket, name.len());
    key.extend_from_slice(name.as_bytes());
    key
}

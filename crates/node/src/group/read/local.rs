//! Reads single objects from the cache or the local state.

use std::sync::Arc;

use bytes::Bytes;
use catalog::query::{self, Segment, SegmentAt};
use catalog::rows::{BODY_KEY_LEN, BodyAt, IndexedPart, ObjectRow};
use types::Slot;
use types::command::VersionSelector;
use types::state::{ReadError, StateRead};

use super::Reads;
use super::cache::{CachedObject, Piece};
use crate::host::keys::ClusterKey;

impl Reads {
    /// A version of an object. Rows that are read one after the other may belong to two instants; when that shows,
    /// the object is read again from one snapshot.
    pub(crate) fn object(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionSelector>,
    ) -> Result<Option<Arc<CachedObject>>, ReadError> {
        let generation = self.state.overlay.generation(Slot::of(bucket, key));
        if version.is_none()
            && let Some(found) = self.cache.find(bucket, key, generation)
        {
            self.host.metrics.cache(true);
            return Ok(Some(found));
        }
        self.host.metrics.cache(false);
        // After the generation was read: an entry from before a rollback then has an old one, and is never served.
        let row = self.buckets.read(&self.state, bucket, |rows| query::bucket(rows, bucket))?;
        if let Some(base) = row.as_ref().and_then(|row| row.base()) {
            return self.object_through_base((bucket, key), version, &base.source);
        }
        let cluster = &self.host.keys.cluster;
        let Some((row, (pieces, parts))) =
            (match self.state.read(|rows| quick(rows, cluster, (bucket, key), version))? {
                Quick::Absent => None,
                Quick::Whole(row, layout) => Some((*row, layout)),
                Quick::Torn => {
                    let view = self.state.view();
                    match query::stored_object(&view, bucket, key, version)? {
                        Some(row) => {
                            let layout = layout(&view, cluster, &row)?;
                            Some((row, layout))
                        }
                        None => None,
                    }
                }
            })
        else {
            return Ok(None);
        };
        let (bucket, key) = (bucket.to_owned(), key.to_owned());
        let object = Arc::new(CachedObject { bucket, key, row, parts, pieces, generation });
        if version.is_none() {
            self.cache.keep(&object);
        }
        Ok(Some(object))
    }

    /// Looks at a small object without decoding its body, and without counting for the cache.
    pub(crate) fn large_object(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionSelector>,
    ) -> Option<Arc<CachedObject>> {
        let generation = self.state.overlay.generation(Slot::of(bucket, key));
        let cached = version.is_none().then(|| self.cache.find(bucket, key, generation)).flatten();
        let stored = || {
            let row = self.state.read(|rows| query::stored_object(rows, bucket, key, version)).ok()??;
            (row.body != BodyAt::Inline).then(|| self.object(bucket, key, version).ok())??
        };
        cached.or_else(stored).filter(|object| object.inline().is_none())
    }
}

/// Where an object's bytes are, and its parts.
type Layout = (Vec<Piece>, Vec<IndexedPart>);

enum Quick {
    Absent,
    Whole(Box<ObjectRow>, Layout),
    /// Not all that the row refers to is there: the object may have been replaced since.
    Torn,
}

/// The common case: the row, and what it refers to. Those rows never change while something refers to them, so
/// they are the right ones if they are there.
fn quick(
    state: &dyn StateRead,
    cluster: &ClusterKey,
    (bucket, key): (&str, &str),
    version: Option<VersionSelector>,
) -> Result<Quick, ReadError> {
    let Some(row) = query::stored_object(state, bucket, key, version)? else { return Ok(Quick::Absent) };
    Ok(match layout(state, cluster, &row) {
        Ok(layout) => Quick::Whole(Box::new(row), layout),
        Err(_) => Quick::Torn,
    })
}

pub(super) fn layout(state: &dyn StateRead, cluster: &ClusterKey, row: &ObjectRow) -> Result<Layout, ReadError> {
    let parts = query::parts(state, row)?.map(|index| index.parts).unwrap_or_default();
    Ok((pieces(state, cluster, row)?, parts))
}

/// Where the bytes of an object are, in a view of one instant. Short ones are here, and decrypted: so they are once for all
/// reads that find them in the cache.
fn pieces(view: &dyn StateRead, cluster: &ClusterKey, row: &ObjectRow) -> Result<Vec<Piece>, ReadError> {
    let piece = |segment: Segment| match (segment.at, segment.sealed_key) {
        (SegmentAt::Placed(placement), sealed_key) => Ok(Piece::Placed(placement, sealed_key)),
        (SegmentAt::Inline(key), None) => inline(view, &key, &segment.digest).map(Piece::Inline),
        (SegmentAt::Inline(key), Some(sealed_key)) => {
            let plain = cluster.decrypt(&sealed_key, inline(view, &key, &segment.digest)?);
            plain
                .map(Piece::Inline)
                .map_err(|error| ReadError(format!("an encrypted body cannot be decrypted: {error}")))
        }
    };
    query::layout(view, row, 0..row.len)?.into_iter().map(piece).collect()
}

/// Short bytes, which stand in the state, compared with their digest.
fn inline(view: &dyn StateRead, key: &[u8; BODY_KEY_LEN], digest: &[u8; 32]) -> Result<Bytes, ReadError> {
    let bytes = query::inline_body(view, key)?;
    if blake3::hash(&bytes).as_bytes() == digest {
        // The stored value may be a slice of a whole proposal or of a memtable's chunk, which the cache must not keep.
        return Ok(Bytes::copy_from_slice(&bytes));
    }
    let what = "the stored bytes of an object differ from those that were written: check this node's data directory \
                with `entangle ledger verify`";
    Err(ReadError(what.to_owned()))
}

//! Reads single objects from the cache or the local state.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use catalog::query::{self, InlineBody, Segment, SegmentAt};
use catalog::rows::{BodyAt, IndexedPart, ObjectRow};
use types::Slot;
use types::command::VersionSelector;
use types::state::{ReadError, StateRead};

use super::Reads;
use super::cache::{CachedObject, Detail, Needs, Piece};
use crate::host::keys::ClusterKey;
use crate::replica::check::inline_body;
use crate::replica::gate::Generation;

impl Reads {
    /// A version of an object. Rows that are read one after the other may belong to two instants; when that shows,
    /// the object is read again from one snapshot.
    pub(crate) fn object(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionSelector>,
        needs: &Needs<'_>,
    ) -> Result<Option<Arc<CachedObject>>, ReadError> {
        let generation = self.state.overlay.generation(Slot::of(bucket, key));
        if version.is_none()
            && let Some(found) = self.cache.find(bucket, key, generation)
            && found.meets(needs)
        {
            self.host.metrics.cache(true);
            return Ok(Some(found));
        }
        self.host.metrics.cache(false);
        // After the generation was read: an entry from before a rollback then has an old one, and is never served.
        let row = self.buckets.read(&self.state, bucket, |rows| query::bucket(rows, bucket))?;
        if let Some(base) = row.as_ref().and_then(|row| row.base()) {
            return self.object_through_base((bucket, key), version, &base.source, needs);
        }
        let cluster = &self.host.keys.cluster;
        let Some((row, layout)) = (match self.state.read(|rows| quick(rows, cluster, (bucket, key), version, needs))? {
            Quick::Absent => None,
            Quick::Whole(row, layout) => Some((*row, layout)),
            Quick::Torn => {
                let view = self.state.view();
                match query::stored_object(&view, bucket, key, version)? {
                    Some(row) => {
                        let layout = self.layout(&view, &row, needs(&row))?;
                        Some((row, layout))
                    }
                    None => None,
                }
            }
        }) else {
            return Ok(None);
        };
        let object = layout.into_object((bucket, key), row, generation);
        if version.is_none() {
            self.cache.keep(&object);
        }
        Ok(Some(object))
    }

    /// The layout of an object in a consistent view. A damaged inline body comes from another member.
    pub(super) fn layout(&self, view: &dyn StateRead, row: &ObjectRow, detail: Detail) -> Result<Layout, ReadError> {
        layout(view, &self.host.keys.cluster, (row, detail), &|body| self.state.inline_body(view, body))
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
        let cached = cached.filter(|object| object.detail == Detail::Bytes);
        let stored = || {
            let row = self.state.read(|rows| query::stored_object(rows, bucket, key, version)).ok()??;
            (row.body != BodyAt::Inline).then(|| self.object(bucket, key, version, &|_| Detail::Bytes).ok())??
        };
        cached.or_else(stored).filter(|object| object.inline().is_none())
    }
}

/// What was read of an object besides its row.
pub(super) struct Layout {
    detail: Detail,
    parts: Vec<IndexedPart>,
    pieces: Vec<Piece>,
}

impl Layout {
    pub(super) fn into_object(
        self,
        (bucket, key): (&str, &str),
        row: ObjectRow,
        generation: Generation,
    ) -> Arc<CachedObject> {
        let (Self { detail, parts, pieces }, bucket, key) = (self, bucket.to_owned(), key.to_owned());
        Arc::new(CachedObject { bucket, key, row, detail, parts, pieces, generation, unlocked: OnceLock::new() })
    }
}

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
    needs: &Needs<'_>,
) -> Result<Quick, ReadError> {
    let Some(row) = query::stored_object(state, bucket, key, version)? else { return Ok(Quick::Absent) };
    let read = |body| inline_body(state, body)?.ok_or_else(|| ReadError(String::new()));
    Ok(match layout(state, cluster, (&row, needs(&row)), &read) {
        Ok(layout) => Quick::Whole(Box::new(row), layout),
        Err(_) => Quick::Torn,
    })
}

/// Returns an inline body that matches its digest.
type ReadInline<'a> = dyn Fn(InlineBody) -> Result<Bytes, ReadError> + 'a;

/// Where the bytes of an object are. Short ones are here, and decrypted: so they are once for all reads that find them in the cache.
fn layout(
    view: &dyn StateRead,
    cluster: &ClusterKey,
    (row, detail): (&ObjectRow, Detail),
    read: &ReadInline<'_>,
) -> Result<Layout, ReadError> {
    let index = if detail >= Detail::Parts { query::parts(view, row)? } else { None };
    let parts = index.map(|index| index.parts).unwrap_or_default();
    if detail < Detail::Bytes {
        return Ok(Layout { detail, parts, pieces: Vec::new() });
    }
    let piece = |Segment { at, digest, sealed_key, len, .. }| {
        // The stored value may be a slice of a whole proposal or of a memtable's chunk, which the cache must not keep.
        let inline = |key| read(InlineBody { key, digest, len }).map(|bytes| Bytes::copy_from_slice(&bytes));
        match (at, sealed_key) {
            (SegmentAt::Placed(placement), sealed_key) => Ok(Piece::Placed(placement, sealed_key)),
            (SegmentAt::Inline(key), None) => inline(key).map(Piece::Inline),
            (SegmentAt::Inline(key), Some(sealed_key)) => Piece::encrypted(cluster, inline(key)?, sealed_key),
        }
    };
    let pieces = query::layout(view, row, 0..row.len)?.into_iter().map(piece).collect::<Result<_, _>>()?;
    Ok(Layout { detail, parts, pieces })
}

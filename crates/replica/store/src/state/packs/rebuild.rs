//! Builds a new index for the packs of a state whose index is damaged.
//!
//! The index holds no fact only once. The catalog names the hash of each key, and both a body's own row and the row of its
//! extent say where that hash is. So a body is lost only if both of those rows are damaged.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::ControlFlow;

use bytes::Bytes;
use types::state::{ReadError, VisitDigest};
use xxhash_rust::xxh3::xxh3_64;

use super::files::PackFiles;
use super::index::{self, Content, Usage};
use super::write::Batch;
use super::{PACKED_LEN_MIN, Shared};
use crate::state::StateError;
use crate::state::rows::{RowStore, Rows};

/// Keys that one batch adds to the new index.
const BATCH_KEYS: usize = 4096;
/// The most bodies that are looked for among the extents. A block of the index has the rows of about 60.
const SOUGHT_MAX: usize = 250_000;

/// Visits the key and the digest of every inline body that the catalog names.
pub type NamedBodies<'a> = dyn Fn(&mut VisitDigest<'_>) -> Result<(), ReadError> + 'a;

/// Fills the empty index of `state`, which has the pack files of `old`. The inner error means that some bodies were not found.
pub(super) fn rebuild<S: RowStore>(
    state: &Shared<S>,
    old: &dyn Rows,
    bodies: &NamedBodies<'_>,
    goes_on: &dyn Fn() -> bool,
) -> Result<Result<(), ReadError>, StateError> {
    let mut new = NewIndex { state, goes_on, found: Vec::new() };
    let (mut sought, mut added, mut unreadable) = (BTreeMap::<[u8; 32], Vec<Bytes>>::new(), Ok(()), None);
    let listed = bodies(&mut |key, digest| {
        let key = Bytes::copy_from_slice(key);
        match (digest.len as usize >= PACKED_LEN_MIN).then(|| index::content(old, &digest.hash)) {
            Some(Ok(Some(content))) => added = new.add(key, digest.hash, content),
            // The body is a row, or has been deleted since the catalog was read.
            None | Some(Ok(None)) => {}
            Some(Err(_)) if sought.len() < SOUGHT_MAX => sought.entry(digest.hash).or_default().push(key),
            Some(Err(error)) => unreadable = Some(error),
        }
        if added.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    added?;
    let packs: Vec<u64> = state.files.usage.lock().keys().copied().collect();
    for pack in packs {
        if sought.is_empty() {
            break;
        }
        for (at, hash) in index::readable_extents(old, pack).0 {
            let Some(keys) = sought.remove(&hash) else { continue };
            // Bytes that are damaged too get a checksum that they fail, so that the scrub repairs them.
            let intact = state.files.read_unchecked(at).ok().filter(|bytes| *blake3::hash(bytes).as_bytes() == hash);
            let content = Content { at, checksum: intact.map_or(0, |bytes| xxh3_64(&bytes)), references: 0 };
            keys.into_iter().try_for_each(|key| new.add(key, hash, content))?;
        }
    }
    new.flush()?;
    let lost =
        || ReadError(format!("the damaged index of the pack files has lost the place of {} bodies", sought.len()));
    Ok(listed.and(unreadable.or_else(|| (!sought.is_empty()).then(lost)).map_or(Ok(()), Err)))
}

/// The usage of all packs, if its own rows cannot be read. A pack whose extents cannot be read either counts as full.
pub(super) fn count_usage(rows: &dyn Rows, files: &PackFiles) -> Result<BTreeMap<u64, Usage>, StateError> {
    let count = |pack| match index::readable_extents(rows, pack) {
        (extents, None) => extents.iter().map(|(at, _)| u64::from(at.len)).sum(),
        (_, Some(_)) => u32::MAX.into(),
    };
    Ok(files.list()?.into_iter().map(|pack| (pack, Usage { live_len: count(pack), ..Usage::default() })).collect())
}

struct NewIndex<'a, S> {
    state: &'a Shared<S>,
    goes_on: &'a dyn Fn() -> bool,
    found: Vec<(Bytes, [u8; 32], Content)>,
}

impl<S: RowStore> NewIndex<'_, S> {
    fn add(&mut self, key: Bytes, hash: [u8; 32], content: Content) -> Result<(), StateError> {
        self.found.push((key, hash, content));
        if self.found.len() >= BATCH_KEYS { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), StateError> {
        let Shared { rows, files, writing, .. } = self.state;
        if !(self.goes_on)() {
            return Err(files.failed_directory(ErrorKind::Interrupted.into()));
        }
        let mut appender = writing.lock();
        let mut batch = Batch::new(rows, files, &mut appender);
        self.found.drain(..).try_for_each(|(key, hash, content)| batch.adopt(key, hash, content))?;
        batch.commit(Vec::new(), None)
    }
}

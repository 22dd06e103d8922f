//! Builds a new index for the packs of a state whose index is damaged.
//!
//! The index holds no fact only once. The catalog names the hash of each key, and both a body's own row and the row of its
//! extent say where that hash is. If both of those are damaged, the body is looked for next to its neighbours.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::ops::ControlFlow;

use bytes::Bytes;
use types::state::{ReadError, VisitDigest};
use xxhash_rust::xxh3::xxh3_64;

use super::files::PackFiles;
use super::index::{self, Content, Extent, Extents, Usage};
use super::write::Batch;
use super::{PACKED_LEN_MIN, Shared};
use crate::state::StateError;
use crate::state::rows::{RowStore, Rows};

/// Keys that one batch adds to the new index.
const BATCH_KEYS: usize = 4096;
/// The most bodies that are looked for among the extents. A block of the index has the rows of about 60.
const SOUGHT_MAX: usize = 250_000;
/// A scan of extents that has met damage begins again this many bytes further into the pack.
const PROBE_LEN: u32 = 4096;

/// Visits the key and the digest of every inline body that the catalog names.
pub type NamedBodies<'a> = dyn Fn(&mut VisitDigest<'_>) -> Result<(), ReadError> + 'a;

/// The length and the keys of each body whose own row cannot be read, by its hash.
type Sought = BTreeMap<[u8; 32], (u32, Vec<Bytes>)>;

/// Fills the empty index of `state`, which has the pack files of `old`. Returns how many bodies were not found. The inner error
/// means that not all were looked for.
pub(super) fn rebuild<S: RowStore>(
    state: &Shared<S>,
    old: &dyn Rows,
    bodies: &NamedBodies<'_>,
    goes_on: &dyn Fn() -> bool,
) -> Result<Result<usize, ReadError>, StateError> {
    let mut new = NewIndex { state, goes_on, found: Vec::new(), sought: Sought::new() };
    let (mut added, mut too_many) = (Ok(()), Ok(()));
    let listed = bodies(&mut |key, digest| {
        let key = Bytes::copy_from_slice(key);
        match (digest.len as usize >= PACKED_LEN_MIN).then(|| index::content(old, &digest.hash)) {
            Some(Ok(Some(content))) => added = new.add(key, digest.hash, content),
            // The body is a row, or has been deleted since the catalog was read.
            None | Some(Ok(None)) => {}
            Some(Err(error)) if new.sought.len() >= SOUGHT_MAX => too_many = Err(error),
            Some(Err(_)) => new.sought.entry(digest.hash).or_insert((digest.len, Vec::new())).1.push(key),
        }
        if added.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    added?;
    let packs: Vec<(u64, u64)> = state.files.usage.lock().iter().map(|(pack, usage)| (*pack, usage.len)).collect();
    let mut unknown = Vec::new();
    for (pack, len) in packs {
        if new.sought.is_empty() {
            break;
        }
        let (extents, is_complete) = readable_extents(old, pack, len);
        extents.into_iter().try_for_each(|(at, hash)| new.add_sought(at, hash))?;
        unknown.extend((!is_complete).then_some((pack, len)));
    }
    new.flush()?;
    unknown.into_iter().try_for_each(|(pack, len)| new.search_gaps(pack, len))?;
    Ok(listed.and(too_many).map(|()| new.sought.len()))
}

/// The extents of a pack before and after any damaged blocks, and whether those are all.
fn readable_extents(rows: &dyn Rows, pack: u64, len: u64) -> (Extents, bool) {
    let (mut all, mut from, mut is_complete) = (Extents::new(), 0_u32, true);
    while u64::from(from) <= len {
        let (extents, error) = index::extents_from(rows, pack, from);
        from = extents.last().map_or(from, |(last, _)| last.offset).saturating_add(PROBE_LEN);
        all.extend(extents);
        is_complete &= error.is_none();
        if error.is_none() || from == u32::MAX {
            break;
        }
    }
    (all, is_complete)
}

/// The stored usage of all packs, or a new count if that is damaged. A pack whose extents cannot be read either counts as full,
/// until the next start or copy counts again.
pub(super) fn usages(rows: &dyn Rows, files: &PackFiles) -> Result<BTreeMap<u64, Usage>, StateError> {
    const UNKNOWN_LEN: u64 = 1 << 40;
    if let Some(stored) =
        index::usages(rows).ok().filter(|all| all.values().all(|pack| pack.live_len < UNKNOWN_LEN / 2))
    {
        return Ok(stored);
    }
    let count = |pack| match index::extents(rows, pack) {
        Ok(extents) => extents.iter().map(|(at, _)| u64::from(at.len)).sum(),
        Err(_) => UNKNOWN_LEN,
    };
    Ok(files.list()?.into_iter().map(|pack| (pack, Usage { live_len: count(pack), ..Usage::default() })).collect())
}

struct NewIndex<'a, S> {
    state: &'a Shared<S>,
    goes_on: &'a dyn Fn() -> bool,
    found: Vec<(Bytes, [u8; 32], Content)>,
    sought: Sought,
}

impl<S: RowStore> NewIndex<'_, S> {
    fn add(&mut self, key: Bytes, hash: [u8; 32], content: Content) -> Result<(), StateError> {
        self.found.push((key, hash, content));
        if self.found.len() >= BATCH_KEYS { self.flush() } else { Ok(()) }
    }

    /// Adds the keys of a body, if it is sought.
    fn add_sought(&mut self, at: Extent, hash: [u8; 32]) -> Result<(), StateError> {
        let Some((_, keys)) = self.sought.remove(&hash) else { return Ok(()) };
        // Bytes that are damaged too get a checksum that they fail, so that the scrub repairs them.
        let intact = self.read(at)?.filter(|bytes| *blake3::hash(bytes).as_bytes() == hash);
        let content = Content { at, checksum: intact.map_or(0, |bytes| xxh3_64(&bytes)), references: 0 };
        keys.into_iter().try_for_each(|key| self.add(key, hash, content))
    }

    /// Looks for the sought bodies at both ends of each gap between the known bodies of a pack.
    fn search_gaps(&mut self, pack: u64, len: u64) -> Result<(), StateError> {
        let known = index::extents(&self.state.rows, pack).map_err(|error| self.state.files.unreadable_index(error))?;
        let (len, mut start) = (u32::try_from(len).unwrap_or(u32::MAX), 0);
        for (mut end, next) in known.iter().map(|(at, _)| (at.offset, at.offset + at.len)).chain([(len, len)]) {
            while let Some(at) = self.find_at_ends(pack, start, end)? {
                if at.offset == start { start += at.len } else { end -= at.len }
            }
            start = next;
        }
        self.flush()
    }

    fn find_at_ends(&mut self, pack: u64, start: u32, end: u32) -> Result<Option<Extent>, StateError> {
        let fitting = self.sought.values().map(|(len, _)| *len).filter(|len| *len <= end.saturating_sub(start));
        for len in fitting.collect::<BTreeSet<u32>>() {
            self.check_running()?;
            for at in [start, end - len].map(|offset| Extent { pack, offset, len }) {
                let hash = self.read(at)?.map(|bytes| *blake3::hash(&bytes).as_bytes());
                if let Some(hash) = hash.filter(|hash| self.sought.contains_key(hash)) {
                    return self.add_sought(at, hash).map(|()| Some(at));
                }
            }
        }
        Ok(None)
    }

    /// `None` if the file is missing or too short.
    fn read(&self, at: Extent) -> Result<Option<Vec<u8>>, StateError> {
        match self.state.files.read_unchecked(at) {
            Err(StateError::Io { source, .. })
                if matches!(source.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) =>
            {
                Ok(None)
            }
            Err(StateError::Damaged { .. }) => Ok(None),
            read => read.map(Some),
        }
    }

    fn check_running(&self) -> Result<(), StateError> {
        if (self.goes_on)() { Ok(()) } else { Err(self.state.files.failed_directory(ErrorKind::Interrupted.into())) }
    }

    fn flush(&mut self) -> Result<(), StateError> {
        let Shared { rows, files, writing, .. } = self.state;
        self.check_running()?;
        let mut appender = writing.lock();
        let mut batch = Batch::new(rows, files, &mut appender);
        self.found.drain(..).try_for_each(|(key, hash, content)| batch.adopt(key, hash, content))?;
        batch.commit(Vec::new(), None)
    }
}

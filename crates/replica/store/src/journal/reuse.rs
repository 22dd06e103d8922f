//! Reuses the files of trimmed segments. Their blocks are written already, so a flush changes no file system metadata, and
//! no zeros are needed.
//!
//! A used file still holds its old frames. They fail every checksum of the next segment, which has another nonce. The spare
//! segment is never a used file, so an erasure and a full disk do not depend on anything here.

use std::io;
use std::sync::Arc;

use super::append::Journal;
use super::error::AppendError;
use super::segment::segment_name;
use super::shelf::Segment;
use crate::disk::{Disk, DiskFile};

const PREFIX: &str = "used-";
/// By default, a checkpoint trims up to this many segments at once.
const USED_MAX: usize = 5;
/// No used file is kept on a disk with less free space than this many segments.
const FREE_SEGMENTS_MIN: u64 = 16;

type NamedFile = (String, Arc<dyn DiskFile>);

/// The file of a trimmed segment.
pub(super) struct UsedFile {
    sequence: u64,
    /// Shared with the readers that still read the trimmed segment.
    handle: Arc<dyn DiskFile>,
}

impl UsedFile {
    fn name(&self) -> String {
        format!("{PREFIX}{:016x}", self.sequence)
    }
}

impl Journal {
    /// From now on, the files of trimmed segments become new segments. Release 0.5.0 cannot read such a journal.
    pub fn reuse_segments(&mut self) {
        self.reuses = true;
    }

    /// Deletes the files that wait to be reused.
    pub fn remove_used(&mut self) -> Result<(), AppendError> {
        self.remove_used_below(u64::MAX)
    }

    /// Deletes the used files that were segments below `sequence`, or all of them if the disk is short of space.
    pub(super) fn remove_used_below(&mut self, sequence: u64) -> Result<(), AppendError> {
        if self.used.is_empty() {
            return Ok(());
        }
        let has_space = self.has_space_for_used();
        let unwanted = self.used.extract_if(.., |used| used.sequence < sequence || !has_space);
        let names: Vec<String> = unwanted.map(|used| used.name()).collect();
        remove(self.disk.as_ref(), &names).map_err(|source| self.poison(source))
    }

    /// Renames the file of a trimmed segment to keep it. Returns false if the caller must delete the file instead.
    pub(super) fn keep_for_reuse(&mut self, segment: &Segment) -> io::Result<bool> {
        // A discarded segment is damaged, or holds erased bytes.
        let is_wanted = self.reuses && segment.sequence >= self.discarded_below && self.used.len() < USED_MAX;
        if !is_wanted || !self.has_space_for_used() {
            return Ok(false);
        }
        let used = UsedFile { sequence: segment.sequence, handle: Arc::clone(&segment.file) };
        if self.disk.rename(&segment_name(segment.sequence), &used.name()).is_err() {
            return Ok(false);
        }
        self.used.push(used);
        self.disk.sync_dir().map(|()| true)
    }

    /// A used file that nobody reads any more, and its name.
    pub(super) fn take_used(&mut self) -> Result<Option<NamedFile>, AppendError> {
        let Some(at) = self.used.iter().rposition(|used| Arc::strong_count(&used.handle) == 1) else { return Ok(None) };
        let name = self.used.remove(at).name();
        // By its name, because the file may have been replaced or truncated since it was opened.
        match self.disk.open(&name) {
            Ok(file) if file.len().is_ok_and(|len| len == self.options.segment_len) => Ok(Some((name, file))),
            _ => remove(self.disk.as_ref(), &[name]).map(|()| None).map_err(|source| self.poison(source)),
        }
    }

    fn has_space_for_used(&self) -> bool {
        self.disk.free_len().is_ok_and(|free| free / FREE_SEGMENTS_MIN >= self.options.segment_len)
    }
}

/// Deletes the used files of a journal that is not open. They may hold bytes that an interrupted erasure was to remove.
pub(super) fn remove_all_used(disk: &dyn Disk) -> io::Result<()> {
    let mut names = disk.list()?;
    names.retain(|name| name.starts_with(PREFIX));
    remove(disk, &names)
}

fn remove(disk: &dyn Disk, names: &[String]) -> io::Result<()> {
    for name in names {
        match disk.remove(name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    if names.is_empty() { Ok(()) } else { disk.sync_dir() }
}

//! Keeps segments that a base has replaced, for peers that have not read them yet.
//!
//! Such a segment is *retained*. This replica needs nothing in it, so it is removed whenever it is in the way.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use types::GroupId;

use super::append::Journal;
use super::error::AppendError;
use super::scan::{read_header, sequences};
use super::segment::{Carried, SegmentHeader, Stand, segment_name};
use super::window::Window;
use super::{Base, KeptKind};
use crate::disk::Disk;

/// Which replaced segments are kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retain {
    /// The group whose records are wanted.
    pub group: GroupId,
    /// Its records above this position are wanted.
    pub after: u64,
    /// The most bytes of segments that are kept for that. The oldest are removed first.
    pub len_max: u64,
}

impl Journal {
    /// Changes which replaced segments are kept, and removes the others. A journal that was just opened removes all of
    /// them at its next trim.
    pub fn retain(&mut self, retain: Retain) -> Result<(), AppendError> {
        self.retain = Some(retain);
        self.drop_segments()
    }

    /// Retains no segment below `sequence`: each is removed as soon as a base has replaced it.
    pub fn discard_below(&mut self, sequence: u64) -> Result<(), AppendError> {
        self.discarded_below = self.discarded_below.max(sequence);
        self.drop_segments()
    }

    /// The bases of a group that were in the segments when they were opened, oldest first. Returns them only once.
    pub fn take_bases(&mut self, group: GroupId) -> Vec<Base> {
        let bases = self.found_bases.extract_if(.., |(of, _)| *of == group);
        bases.filter_map(|(_, bytes)| Base::from_kept(&bytes)).collect()
    }

    /// Deletes the retained segments of a journal that is not open, to free their space.
    pub fn remove_retained(disk: &dyn Disk) -> io::Result<()> {
        first_needed(disk).map_or(Ok(()), |first| remove_below(disk, first))
    }

    /// Removes the segments that the bases have replaced, unless they are to be kept.
    pub(super) fn drop_segments(&mut self) -> Result<(), AppendError> {
        if self.poisoned {
            return Err(AppendError::Poisoned);
        }
        self.remove_used_below(self.discarded_below)?;
        let mut replaced = self.mark_replaced();
        while replaced > 0 && !self.keeps_oldest(replaced) {
            let oldest = self.shelf.segments.read()[0].clone();
            if !self.keep_for_reuse(&oldest).map_err(|source| self.poison(source))? {
                remove(self.disk.as_ref(), oldest.sequence).map_err(|source| self.poison(source))?;
            }
            self.shelf.segments.write().pop_front();
            replaced -= 1;
        }
        Ok(())
    }

    /// Tells readers where the segments begin that no base has replaced. Returns how many come before.
    pub(super) fn mark_replaced(&self) -> u64 {
        let segments = self.shelf.segments.read();
        let followers = segments.iter().skip(1);
        let count = followers.take_while(|follower| are_replaced(&follower.stands, &self.carried)).count();
        self.shelf.set_first_needed(segments[count].sequence);
        count as u64
    }

    /// Whether the oldest of so many replaced segments is to be kept.
    fn keeps_oldest(&self, replaced: u64) -> bool {
        let Some(Retain { group, after, len_max }) = self.retain else { return false };
        let segments = self.shelf.segments.read();
        let last = segments[1].stands.get(&group).map_or(0, |stand| stand.next.saturating_sub(1));
        let fits = replaced.saturating_mul(self.options.segment_len) <= len_max;
        last > after && fits && replaced <= segments_max() && segments[0].sequence >= self.discarded_below
    }
}

/// Each segment is an open file.
fn segments_max() -> u64 {
    files::Descriptors::of_process().journal as u64
}

/// Whether the bases in `carried` replace all records before a segment that begins with `stands`.
fn are_replaced(stands: &BTreeMap<GroupId, Stand>, carried: &Carried) -> bool {
    let base = |bytes: &Bytes| Base::from_kept(bytes).map(|base| base.below);
    stands.iter().all(|(group, stand)| stand.next <= carried.get(&(*group, KeptKind::BASE)).and_then(base).unwrap_or(1))
}

/// The first segment that this replica needs, as far as the headers of the segments tell.
pub(super) fn first_needed(disk: &dyn Disk) -> Option<u64> {
    let header_of = |sequence: u64| -> Option<SegmentHeader> {
        let file = disk.open(&segment_name(sequence)).ok()?;
        let len = file.len().ok()?;
        Some(read_header(&mut Window::new(file), len, "").ok()?.0)
    };
    let sequences = sequences(disk).ok()?;
    let carried = header_of(*sequences.last()?)?.carried;
    let is_first = |sequence: &u64| header_of(*sequence).is_some_and(|header| are_replaced(&header.groups, &carried));
    sequences.into_iter().rev().find(is_first)
}

pub(super) fn remove_below(disk: &dyn Disk, first: u64) -> io::Result<()> {
    sequences(disk)?.into_iter().take_while(|sequence| *sequence < first).try_for_each(|old| remove(disk, old))
}

/// One at a time and durably: a gap between segments would be taken for damage.
fn remove(disk: &dyn Disk, sequence: u64) -> io::Result<()> {
    match disk.remove(&segment_name(sequence)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        // The scrub has a segment trimmed whose file is missing.
        _ => disk.sync_dir(),
    }
}

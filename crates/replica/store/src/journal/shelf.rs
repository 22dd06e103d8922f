//! The segments that are there, shared between the journal and its readers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use types::GroupId;

use super::layout::{Crc, Nonce};
use super::segment::Stand;
use crate::disk::{Disk, DiskFile};

/// Bytes between two marks: what a reader passes over at most before its first record.
const MARK_SPACING: u64 = 256 * 1024;

/// A frame boundary that a reader may start from.
#[derive(Clone, Debug)]
pub(super) struct Mark {
    pub(super) offset: u64,
    pub(super) number: u64,
    /// Per group, the position of the next record at this boundary.
    pub(super) next: BTreeMap<GroupId, u64>,
}

/// A segment, as far as it is durable.
#[derive(Clone)]
pub(super) struct Segment {
    pub(super) sequence: u64,
    /// As a person finds it.
    pub(super) place: String,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) nonce: Nonce,
    /// Old bytes of its file follow the last frame, instead of zeros.
    pub(super) is_reused: bool,
    /// Where every group stands at its start.
    pub(super) stands: BTreeMap<GroupId, Stand>,
    /// The length of the file.
    pub(super) len: u64,
    /// Offset behind the last durable frame.
    pub(super) end: u64,
    /// Rising; the first is the segment's first frame.
    pub(super) marks: Vec<Mark>,
}

impl Segment {
    pub(super) fn crc(&self) -> Crc {
        Crc::new(&self.nonce, self.is_reused)
    }

    /// Notes that a frame with this number now ends at `end`; `stands` are those before it.
    pub(super) fn extend(&mut self, number: u64, end: u64, stands: &BTreeMap<GroupId, Stand>) {
        let due = self.marks.last().is_none_or(|mark| self.end >= mark.offset + MARK_SPACING);
        if due {
            self.marks.push(mark(self.end, number, stands));
        }
        self.end = end;
    }
}

/// The mark at a frame boundary.
pub(super) fn mark(offset: u64, number: u64, stands: &BTreeMap<GroupId, Stand>) -> Mark {
    Mark { offset, number, next: stands.iter().map(|(group, stand)| (*group, stand.next)).collect() }
}

/// All segments, oldest first.
pub(super) struct Shelf {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) segments: RwLock<VecDeque<Segment>>,
    /// The sequence of the first segment that no base has replaced.
    first_needed: AtomicU64,
}

impl Shelf {
    pub(super) fn new(disk: Arc<dyn Disk>, segments: Vec<Segment>) -> Self {
        Self { disk, segments: RwLock::new(segments.into()), first_needed: AtomicU64::new(0) }
    }

    pub(super) fn is_needed(&self, segment: &Segment) -> bool {
        segment.sequence >= self.first_needed.load(Ordering::Relaxed)
    }

    pub(super) fn set_first_needed(&self, sequence: u64) {
        self.first_needed.store(sequence, Ordering::Relaxed);
    }
}

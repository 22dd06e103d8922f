//! The segment in waiting: made ahead and off the hot path, so that an append never has to allocate, and so
//! that a node whose disk has become full can still say what deleting and trimming need.

use std::io;
use std::sync::Arc;

use super::append::Journal;
use super::error::AppendError;
use super::reuse::remove_all_used;
use super::segment::SPARE;
use super::{Batch, Kept};
use crate::disk::{Disk, DiskFile, is_full};

/// The name of a segment made in the middle of an append, because no spare was ready.
pub(super) const SPARE_URGENT: &str = "spare-urgent";

/// Zeros are written, and flushed, in pieces of this length, so that they never stand long before a flush of
/// the journal.
pub(super) const FILL_LEN: usize = 512 * 1024;
/// From this length on, writing a record's space twice costs more than the change of metadata that zeros save.
const LARGE_RECORD_LEN: usize = 32 * 1024;

/// Whether a spare is there.
pub(super) enum Spare {
    /// None, and nobody makes one. Entered at a roll.
    Wanted,
    /// A [`SpareTask`] is out.
    Making,
    /// There is one. Left at the next roll.
    Ready(SpareFile),
    /// Making one failed; the journal is low on space until a later attempt succeeds.
    Failed,
}

/// A file that can become the next segment.
#[derive(Clone)]
pub(super) struct SpareFile {
    pub(super) name: &'static str,
    pub(super) file: Arc<dyn DiskFile>,
    /// Whether its zeros are known to be written, and not only reserved.
    pub(super) is_filled: bool,
}

/// Makes a spare segment; it may run on another thread than the journal.
pub struct SpareTask {
    disk: Arc<dyn Disk>,
    len: u64,
    fill: bool,
}

/// What became of a [`SpareTask`].
pub struct SpareMade(io::Result<SpareFile>);

impl SpareTask {
    /// Makes the spare. Give the answer to [`Journal::spare_made`]. Once `goes_on` is false, it fills the spare no
    /// further: that only makes the first flushes faster.
    #[must_use]
    pub fn run(self, goes_on: &dyn Fn() -> bool) -> SpareMade {
        let made = make(self.disk.as_ref(), SPARE, self.len, &|| self.fill && goes_on());
        SpareMade(made.map(|file| SpareFile { name: SPARE, file, is_filled: self.fill }))
    }

    /// The same, unless the spare would take the last bytes of the disk, which the state needs. Even an attempt that
    /// fails takes them for a moment.
    pub(super) fn run_if_space(self, goes_on: &dyn Fn() -> bool) -> SpareMade {
        if self.disk.free_len().is_ok_and(|free| free < self.len + self.len / 2) {
            return SpareMade(Err(io::ErrorKind::StorageFull.into()));
        }
        self.run(goes_on)
    }
}

impl Journal {
    /// Deletes the spare segment of a journal that is not open, to free its space. A spare holds no record.
    pub fn remove_spare(disk: &dyn Disk) -> io::Result<()> {
        remove_all_used(disk)?;
        disk.remove(SPARE)?;
        disk.sync_dir()
    }

    /// What to run to have a spare segment, if one is wanted. [`Writer`](super::Writer) sees to it by itself.
    pub fn spare_task(&mut self) -> Option<SpareTask> {
        if self.poisoned || matches!(self.spare, Spare::Making | Spare::Ready(_)) {
            return None;
        }
        self.spare = Spare::Making;
        let (len, fill) = (self.options.segment_len, self.fills_spare);
        Some(SpareTask { disk: Arc::clone(&self.disk), len, fill })
    }

    /// Takes the answer of a [`SpareTask`].
    pub fn spare_made(&mut self, made: SpareMade) {
        self.spare = made.0.map_or(Spare::Failed, Spare::Ready);
    }

    /// Notes that a [`SpareTask`] could not be run.
    pub(super) fn spare_not_made(&mut self) {
        self.spare = Spare::Failed;
    }

    /// Makes a spare segment here and now, if one is wanted. Returns whether there is one.
    pub fn prepare(&mut self) -> bool {
        if let Some(task) = self.spare_task() {
            let made = task.run(&|| true);
            self.spare_made(made);
        }
        matches!(self.spare, Spare::Ready(_))
    }

    /// Whether no spare segment could be made: what is left of the current one is all that can be appended.
    /// Ordinary writes should be refused now, so that deletes and trims still find room.
    #[must_use]
    pub fn is_low(&self) -> bool {
        matches!(self.spare, Spare::Failed)
    }

    /// Writes zeros ahead of the staged frame in a segment that was only reserved, such as the first one. The flushes that
    /// follow then change no metadata. Each piece of zeros waits for half its length in small records.
    pub(super) fn fill_ahead(&mut self) {
        let current = &mut self.current;
        let end = current.offset + self.buffer.len() as u64;
        // Few large frames would fit the zeros, so they would only be written twice.
        let is_small = self.buffer.len() <= FILL_LEN / 4;
        if self.options.fill_spare && is_small && end > current.filled && self.fill_credit >= FILL_LEN as u64 / 2 {
            self.fill_credit = 0;
            current.filled = current.len.min(end + FILL_LEN as u64);
            let zeros = vec![0; usize::try_from(current.filled - end).unwrap_or(0)];
            // The space reads as zeros already, so a failure only costs speed.
            let _ = current.file.write_at(&zeros, end);
        }
    }

    /// The spare; makes one if none is ready.
    pub(super) fn take_spare(&mut self) -> Result<SpareFile, AppendError> {
        if let Spare::Ready(spare) = &self.spare {
            let spare = spare.clone();
            self.spare = Spare::Wanted;
            return Ok(spare);
        }
        match make(self.disk.as_ref(), SPARE_URGENT, self.options.segment_len, &|| false) {
            Ok(file) => Ok(SpareFile { name: SPARE_URGENT, file, is_filled: false }),
            Err(error) if is_full(&error) => {
                self.spare = Spare::Failed;
                Err(AppendError::Full { file: self.disk.locate(SPARE_URGENT) })
            }
            Err(source) => Err(self.poison(source)),
        }
    }
}

/// The bytes of the large records of a frame.
pub(super) fn large_len(batches: &[Batch<'_>], kept: &[Kept]) -> u64 {
    let said = batches.iter().flat_map(|batch| batch.records).map(|record| record.body.len());
    let lens = said.chain(kept.iter().map(|kept| kept.bytes.len()));
    lens.filter(|len| *len >= LARGE_RECORD_LEN).sum::<usize>() as u64
}

/// Makes a file of `len` zeros, durably; leaves nothing behind when it fails. The zeros are written, and not only
/// room taken for them, for as long as `fills` says so.
pub(super) fn make(disk: &dyn Disk, name: &str, len: u64, fills: &dyn Fn() -> bool) -> io::Result<Arc<dyn DiskFile>> {
    let file = disk.create(name)?;
    let made = (|| {
        file.reserve(len)?;
        file.sync()?;
        fill_with_zeros(file.as_ref(), len, fills)?;
        disk.sync_dir()
    })();
    match made {
        Ok(()) => Ok(file),
        Err(error) => {
            // The error at hand tells more than one of the clean-up could.
            let _ = disk.remove(name);
            Err(error)
        }
    }
}

fn fill_with_zeros(file: &dyn DiskFile, len: u64, fills: &dyn Fn() -> bool) -> io::Result<()> {
    let zeros = vec![0; FILL_LEN];
    let mut offset = 0;
    while offset < len && fills() {
        let piece = usize::try_from(len - offset).map_or(FILL_LEN, |rest| rest.min(FILL_LEN));
        file.write_at(&zeros[..piece], offset)?;
        file.sync()?;
        offset += piece as u64;
    }
    Ok(())
}

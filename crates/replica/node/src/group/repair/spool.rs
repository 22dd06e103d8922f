//! The references to large bodies that one scan of the catalog has found, grouped by the first byte of the body's ID.
//!
//! What does not fit in memory goes to a temporary file. If that cannot be written, the spool covers fewer first bytes,
//! and the pass scans again for the rest: repair must work on a full disk.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use catalog::query::BodyOwner;
use types::OrderKey;
use types::object::Placement;
use types::state::ReadError;

use crate::host::keys::random;

/// Bytes of records in memory.
pub(super) const BUFFERED_LEN_MAX: usize = 16 << 20;

type Record = (String, String, OrderKey, bool, bool, bool, Placement);

pub(super) struct Spool {
    first: u8,
    /// One for each first byte that is covered, from `first` on. Never empty.
    partitions: Vec<Partition>,
    buffered_len: usize,
    buffered_len_max: usize,
    file: Option<File>,
    file_len: u64,
    /// Cleared by the first failure to write the file.
    may_spill: bool,
}

#[derive(Default)]
struct Partition {
    /// The offset, length and hash of each run of records in the file.
    runs: Vec<(u64, usize, blake3::Hash)>,
    buffer: Vec<u8>,
    /// Its owners and their chunks.
    entries: usize,
}

impl Spool {
    pub(super) fn new(range: RangeInclusive<u8>, buffered_len_max: usize) -> Self {
        let first = *range.start();
        let partitions = range.map(|_| Partition::default()).collect();
        Self { first, partitions, buffered_len: 0, buffered_len_max, file: None, file_len: 0, may_spill: true }
    }

    /// Adds a reference, unless its body is outside the range. `directory` is asked before each write to the file, and
    /// returns `None` if the disk is too full.
    pub(super) fn push<'a>(
        &mut self,
        owner: &BodyOwner,
        placement: &Placement,
        directory: impl FnOnce() -> Option<&'a Path>,
    ) {
        let Some(index) = self.index(placement.id.0[0]) else { return };
        let (partition, BodyOwner { bucket, key, order, is_null, is_upload, is_history }) =
            (&mut self.partitions[index], owner);
        let before = partition.buffer.len();
        minicbor::encode((bucket, key, order, is_null, is_upload, is_history, placement), &mut partition.buffer)
            .expect("encoding into a vector cannot fail");
        partition.entries += 1 + placement.chunks.len();
        self.buffered_len += partition.buffer.len() - before;
        if self.buffered_len > self.buffered_len_max && self.may_spill {
            let spilled =
                directory().ok_or_else(|| io::ErrorKind::StorageFull.into()).and_then(|path| self.spill(path));
            if let Err(error) = spilled {
                tracing::debug!(%error, "repair cannot write its temporary file, and scans the catalog several times");
                self.may_spill = false;
            }
        }
        while self.buffered_len > self.buffered_len_max && self.partitions.len() > 1 {
            self.buffered_len -= self.partitions.pop().map_or(0, |dropped| dropped.buffer.len());
        }
    }

    /// Whether the spool has all references to the bodies with this first byte.
    pub(super) fn covers(&self, prefix: u8) -> bool {
        self.index(prefix).is_some()
    }

    /// The longest covered range from `first` on with at most `entries_max` owners and chunks, but at least that byte.
    pub(super) fn range_from(&self, first: u8, entries_max: usize) -> RangeInclusive<u8> {
        let mut entries = 0;
        let fits = |prefix: &u8| {
            self.index(*prefix).is_some_and(|index| {
                entries += self.partitions[index].entries;
                entries <= entries_max
            })
        };
        first..=(first..=u8::MAX).take_while(fits).last().unwrap_or(first)
    }

    /// Visits the references to the bodies with this first byte, in the order of the scan.
    pub(super) fn read(
        &self,
        prefix: u8,
        mut visit: impl FnMut(BodyOwner, Placement) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let partition = &self.partitions[self.index(prefix).ok_or_else(|| unreadable("a range is missing"))?];
        let mut decode = |bytes: &[u8]| -> Result<(), ReadError> {
            let mut decoder = minicbor::Decoder::new(bytes);
            while decoder.position() < bytes.len() {
                let (bucket, key, order, is_null, is_upload, is_history, placement) =
                    decoder.decode::<Record>().map_err(unreadable)?;
                visit(BodyOwner { bucket, key, order, is_null, is_upload, is_history }, placement)?;
            }
            Ok(())
        };
        for (offset, len, hash) in &partition.runs {
            let (file, mut run) = (self.file.as_ref().expect("a run is noted after it was written"), vec![0; *len]);
            file.read_exact_at(&mut run, *offset).map_err(unreadable)?;
            // A damaged bucket name would select another placement rule, and repair would delete wanted pieces.
            if blake3::hash(&run) != *hash {
                return Err(unreadable("it is damaged"));
            }
            decode(&run)?;
        }
        decode(&partition.buffer)
    }

    fn index(&self, prefix: u8) -> Option<usize> {
        prefix.checked_sub(self.first).map(usize::from).filter(|index| *index < self.partitions.len())
    }

    fn spill(&mut self, directory: &Path) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(unnamed_file(directory)?),
        };
        for partition in self.partitions.iter_mut().filter(|partition| !partition.buffer.is_empty()) {
            file.write_all_at(&partition.buffer, self.file_len)?;
            let run = std::mem::take(&mut partition.buffer);
            partition.runs.push((self.file_len, run.len(), blake3::hash(&run)));
            self.file_len += run.len() as u64;
            self.buffered_len -= run.len();
        }
        Ok(())
    }
}

/// The file has object keys, so it is unlinked before anything is written: neither a crash nor an erasure leaves it behind.
fn unnamed_file(directory: &Path) -> io::Result<File> {
    let path = directory.join(format!("repair-{}.tmp", hex::encode(random::<8>())));
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(&path)?;
    Ok(file)
}

fn unreadable(error: impl std::fmt::Display) -> ReadError {
    ReadError(format!("the temporary file of a repair pass cannot be read: {error}"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::Timestamp;
    use types::object::{Chunk, PlacementId};

    use super::*;

    const BUFFERED_LEN: usize = 20_000;
    type References = Vec<(BodyOwner, Placement)>;

    /// Eight references for each first byte, to four bodies of one chunk. Every reference occurs twice.
    fn references() -> References {
        let reference = |number: u32| {
            let [.., high, low] = (number % 1024).to_be_bytes();
            let mut id = [high; 16];
            id[0] = low;
            let (bucket, key, order) = ("photos".to_owned(), format!("key-{high}-{low}"), OrderKey::default());
            let chunks = vec![Chunk { len: 7, digest: [low; 32] }];
            let placement = Placement { id: PlacementId(id), placed_at: Timestamp(1), chunks };
            (
                BodyOwner { bucket, key, order, is_null: high == 1, is_upload: high == 2, is_history: high == 3 },
                placement,
            )
        };
        (0..2048).map(reference).collect()
    }

    fn scan(all: &References, first: u8, directory: Option<&Path>) -> Spool {
        let mut spool = Spool::new(first..=u8::MAX, BUFFERED_LEN);
        for (owner, placement) in all {
            spool.push(owner, placement, || directory);
            assert!(spool.partitions.iter().map(|partition| partition.buffer.len()).sum::<usize>() <= BUFFERED_LEN);
        }
        spool
    }

    /// Reads all first bytes as a pass does, and returns how many scans that took.
    fn scans_of_a_pass(directory: Option<&Path>) -> usize {
        let all = references();
        let (mut spool, mut scans, mut found) = (scan(&all, 0, directory), 1, References::new());
        for prefix in 0..=u8::MAX {
            if !spool.covers(prefix) {
                (spool, scans) = (scan(&all, prefix, directory), scans + 1);
            }
            let read = spool.read(prefix, |owner, placement| {
                found.push((owner, placement));
                Ok(())
            });
            read.unwrap();
        }
        let mut expected = all;
        expected.sort_by_key(|(_, placement)| placement.id.0[0]);
        assert_eq!(found, expected);
        scans
    }

    #[test]
    fn one_scan_serves_a_pass_that_does_not_fit_in_memory() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(scans_of_a_pass(Some(directory.path())), 1);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn without_a_file_more_scans_find_the_same() {
        let directory = tempfile::tempdir().unwrap();
        assert!(scans_of_a_pass(None) > 1);
        assert!(scans_of_a_pass(Some(directory.path().join("missing").as_path())) > 1);
    }

    #[test]
    fn a_range_is_as_long_as_its_entries_allow() {
        let directory = tempfile::tempdir().unwrap();
        let spool = scan(&references(), 0, Some(directory.path()));
        assert_eq!(spool.range_from(0, usize::MAX), 0..=255);
        assert_eq!(spool.range_from(10, 48), 10..=12);
        assert_eq!(spool.range_from(255, 1), 255..=255);
        let narrow = scan(&references(), 0, None);
        let last = *narrow.range_from(0, usize::MAX).end();
        assert!(narrow.covers(last) && !narrow.covers(last + 1));
    }

    #[test]
    fn a_damaged_file_fails_the_pass() {
        let directory = tempfile::tempdir().unwrap();
        let spool = scan(&references(), 0, Some(directory.path()));
        // The first letter of the first record's bucket.
        spool.file.as_ref().unwrap().write_all_at(b"x", 2).unwrap();
        assert!(spool.read(0, |_, _| Ok(())).is_err());
    }
}

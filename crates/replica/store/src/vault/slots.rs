//! What one volume should hold under each of the 256 prefixes, kept up to date without listings.
//!
//! A slot sums up the files that the vault has written and not removed, and has the stamp of their directory after the vault's
//! last change. Another stamp means that something else has changed the directory, and a listing then decides. The slots are
//! derived data: one that is lost or could not be saved costs one listing. `docs/internals/formats/vault.md` specifies their file.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::name::Name;
use super::written::Written;

/// A record never spans two sectors.
const RECORD_LEN: usize = 64;
/// Equals the stamp of no directory.
const NO_STAMP: u64 = 0;

/// The slots of one volume.
pub(super) struct Slots {
    slots: Vec<Slot>,
    /// `None` in offline tools, whose slots are only in memory.
    path: Option<PathBuf>,
    file: OnceLock<File>,
    is_closed: AtomicBool,
    /// The volume has gone out of service since the tokens were drawn.
    is_interrupted: AtomicBool,
    pub(super) written: Written,
}

/// The files under one prefix of one volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Sum {
    pub(super) digest: u64,
    pub(super) files: u64,
    pub(super) len: u64,
}

/// What a slot knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Known {
    pub(super) token: u64,
    pub(super) sum: Sum,
}

/// The exclusive right to change a directory. Dropping it takes the new stamp.
pub(super) struct Change<'a> {
    slots: &'a Slots,
    prefix: u8,
    directory: PathBuf,
    tracking: MutexGuard<'a, Tracking>,
    needs_saving: bool,
}

/// A listing in progress, during which the vault may change the directory.
pub(super) struct Comparison<'a> {
    slots: &'a Slots,
    prefix: u8,
    id: u64,
    /// The doubts that had arisen when the listing began.
    doubts: u64,
}

#[derive(Default)]
struct Slot {
    /// Held during system calls, so only threads that may block take it.
    tracking: Mutex<Tracking>,
    /// `None` until the directory has been listed. Changed only while `tracking` is held.
    known: Mutex<Option<Known>>,
}

#[derive(Default)]
struct Tracking {
    stamp: u64,
    /// How often a foreign change was noticed, and how many of those a listing has covered.
    doubts: u64,
    settled: u64,
    /// Temporary files that are being written.
    staged: u32,
    /// A file has been removed since [`Slots::take_removals`].
    has_removals: bool,
    /// For each running listing, the files that the vault has changed since it began, and their lengths now.
    listings: BTreeMap<u64, BTreeMap<Name, Option<u64>>>,
}

impl Slots {
    /// Reads the saved slots. Those that are missing or damaged are unknown.
    pub(super) fn open(path: Option<PathBuf>) -> Self {
        let saved = path.as_ref().and_then(|path| fs::read(path).ok()).unwrap_or_default();
        let slot = |prefix: u8| {
            let record = saved.as_chunks().0.get(usize::from(prefix)).and_then(|record| decode(prefix, record));
            let Some((known, stamp)) = record else { return Slot::default() };
            Slot { tracking: Mutex::new(Tracking { stamp, ..Tracking::default() }), known: Mutex::new(Some(known)) }
        };
        Self {
            slots: (0..=u8::MAX).map(slot).collect(),
            path,
            file: OnceLock::new(),
            is_closed: AtomicBool::new(false),
            is_interrupted: AtomicBool::new(false),
            written: Written::default(),
        }
    }

    /// Does no IO.
    pub(super) fn known(&self, prefix: u8) -> Option<Known> {
        *self.slot(prefix).known.lock()
    }

    /// The files and bytes of the volume, unless a slot is unknown. Does no IO.
    pub(super) fn total(&self) -> Option<(u64, u64)> {
        let add = |(files, len): (u64, u64), prefix| {
            self.known(prefix).map(|known| (files + known.sum.files, len + known.sum.len))
        };
        (0..=u8::MAX).try_fold((0, 0), add)
    }

    /// Whether the slot describes the directory, as far as its stamp shows. Blocks.
    pub(super) fn is_current(&self, folder: &Path, prefix: u8) -> bool {
        let tracking = self.lock(&directory_of(folder, prefix), prefix);
        tracking.doubts == tracking.settled && self.known(prefix).is_some()
    }

    /// Begins a change by the vault. The stamp is checked first, so that the change does not hide a foreign one. Blocks.
    pub(super) fn change(&self, folder: &Path, prefix: u8) -> Change<'_> {
        let directory = directory_of(folder, prefix);
        Change { slots: self, prefix, tracking: self.lock(&directory, prefix), directory, needs_saving: false }
    }

    /// Call this before a directory is listed. Blocks.
    pub(super) fn compare(&self, folder: &Path, prefix: u8) -> Comparison<'_> {
        let mut tracking = self.lock(&directory_of(folder, prefix), prefix);
        let id = tracking.listings.last_key_value().map_or(0, |(id, _)| id + 1);
        tracking.listings.insert(id, BTreeMap::new());
        Comparison { slots: self, prefix, id, doubts: tracking.doubts }
    }

    /// Whether a file under a prefix has been removed since the last call. Blocks.
    pub(super) fn take_removals(&self, prefix: u8) -> bool {
        std::mem::take(&mut self.slot(prefix).tracking.lock().has_removals)
    }

    /// Notes that the volume is out of service, and so misses removals. Does no IO.
    pub(super) fn interrupt(&self) {
        self.is_interrupted.store(true, Ordering::SeqCst);
    }

    /// Draws new tokens if the volume has been out of service. Blocks.
    pub(super) fn resume(&self) {
        if self.is_interrupted.swap(false, Ordering::SeqCst) {
            self.renew_tokens();
        }
    }

    /// Blocks.
    pub(super) fn renew_tokens(&self) {
        for prefix in 0..=u8::MAX {
            let tracking = self.slot(prefix).tracking.lock();
            if let Some(known) = self.slot(prefix).known.lock().as_mut() {
                known.token = rand::random();
            }
            self.save(prefix, &tracking);
        }
    }

    /// Leaves the file to the next process.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }

    /// Removes the file of a disk that the node no longer has. Blocks.
    pub(super) fn discard(&self) {
        self.close();
        let _ = self.path.as_ref().map(fs::remove_file);
    }

    fn slot(&self, prefix: u8) -> &Slot {
        &self.slots[usize::from(prefix)]
    }

    fn lock(&self, directory: &Path, prefix: u8) -> MutexGuard<'_, Tracking> {
        let mut tracking = self.slot(prefix).tracking.lock();
        let stamp = stamp(directory);
        if stamp == NO_STAMP || stamp != tracking.stamp {
            (tracking.stamp, tracking.doubts) = (stamp, tracking.doubts + 1);
        }
        tracking
    }

    fn save(&self, prefix: u8, tracking: &Tracking) {
        let Some((path, known)) = self.path.as_ref().zip(self.known(prefix)) else { return };
        if self.is_closed.load(Ordering::SeqCst) {
            return;
        }
        // Without a stamp, the next process lists the directory, which also removes the temporary files.
        let is_clean = tracking.doubts == tracking.settled && tracking.staged == 0;
        let record = encode(prefix, known, if is_clean { tracking.stamp } else { NO_STAMP });
        let file = self.file.get().or_else(|| {
            let _ = path.parent().map(fs::create_dir);
            let file = OpenOptions::new().write(true).create(true).truncate(false).open(path).ok()?;
            Some(self.file.get_or_init(|| file))
        });
        // After a failure the saved stamp is an old one, so the next process lists the directory.
        let _ = file.map(|file| file.write_all_at(&record, u64::from(prefix) * RECORD_LEN as u64));
    }
}

impl Change<'_> {
    /// Records that a temporary file has been created.
    pub(super) fn stage(&mut self) {
        self.tracking.staged += 1;
    }

    /// Records that a temporary file has been renamed or removed.
    pub(super) fn unstage(&mut self) {
        self.tracking.staged -= 1;
        self.needs_saving = true;
    }

    /// Records that a file of the length `old` now has the length `new`. `None` stands for no file.
    pub(super) fn replace(&mut self, name: Name, old: Option<u64>, new: Option<u64>) {
        if let Some(known) = self.slots.slot(self.prefix).known.lock().as_mut() {
            old.inspect(|len| known.sum.subtract(name, *len));
            new.inspect(|len| known.sum.add(name, *len));
        }
        new.inspect(|len| self.slots.written.record(name, *len));
        self.tracking.has_removals |= new.is_none();
        // A truncation leaves the stamp as it is, and the sum has the length from before it.
        if old.zip(new).is_some_and(|(old, new)| old != new) {
            self.tracking.doubts += 1;
        }
        for changed in self.tracking.listings.values_mut() {
            changed.insert(name, new);
        }
        self.needs_saving = true;
    }
}

impl Drop for Change<'_> {
    fn drop(&mut self) {
        self.tracking.stamp = stamp(&self.directory);
        if self.needs_saving {
            self.slots.save(self.prefix, &self.tracking);
        }
    }
}

impl Comparison<'_> {
    /// Compares the slot with a complete listing. If they differ, the slot is rebuilt with a new token. Blocks.
    pub(super) fn finish(self, listed: &[(Name, u64)]) {
        let (slot, mut sum) = (self.slots.slot(self.prefix), Sum::default());
        listed.iter().for_each(|(name, len)| sum.add(*name, *len));
        let mut tracking = slot.tracking.lock();
        // A listing that began after a further foreign change has finished first.
        if self.doubts < tracking.settled {
            return;
        }
        if let Some(changed) = tracking.listings.get(&self.id).filter(|changed| !changed.is_empty()) {
            let outdated = listed.iter().filter(|(name, _)| changed.contains_key(name));
            outdated.for_each(|(name, len)| sum.subtract(*name, *len));
            changed.iter().filter_map(|(name, len)| Some((*name, (*len)?))).for_each(|(name, len)| sum.add(name, len));
        }
        let differs = self.slots.known(self.prefix).is_none_or(|known| known.sum != sum);
        if differs {
            *slot.known.lock() = Some(Known { token: rand::random(), sum });
        }
        if differs || tracking.settled != self.doubts {
            tracking.settled = self.doubts;
            self.slots.save(self.prefix, &tracking);
        }
    }
}

impl Drop for Comparison<'_> {
    fn drop(&mut self) {
        self.slots.slot(self.prefix).tracking.lock().listings.remove(&self.id);
    }
}

impl Sum {
    fn add(&mut self, name: Name, len: u64) {
        self.digest = self.digest.wrapping_add(hash(name, len));
        (self.files, self.len) = (self.files.saturating_add(1), self.len.saturating_add(len));
    }

    fn subtract(&mut self, name: Name, len: u64) {
        self.digest = self.digest.wrapping_sub(hash(name, len));
        (self.files, self.len) = (self.files.saturating_sub(1), self.len.saturating_sub(len));
    }
}

fn hash(name: Name, len: u64) -> u64 {
    xxh3_64_with_seed(name.path().as_bytes(), len)
}

fn directory_of(folder: &Path, prefix: u8) -> PathBuf {
    folder.join(format!("{prefix:02x}"))
}

fn stamp(directory: &Path) -> u64 {
    let words = match fs::metadata(directory) {
        Ok(found) => [found.ino().cast_signed(), found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec()],
        // Cleaners and some copy tools drop empty directories.
        Err(error) if error.kind() == ErrorKind::NotFound => [0; 5],
        Err(_) => return NO_STAMP,
    };
    xxh3_64(words.map(i64::to_be_bytes).as_flattened()) | 1
}

fn encode(prefix: u8, Known { token, sum }: Known, stamp: u64) -> [u8; RECORD_LEN] {
    let mut record = [0; RECORD_LEN];
    let (fields, checksum) = record.split_at_mut(RECORD_LEN - 8);
    fields.copy_from_slice([token, sum.digest, sum.files, sum.len, stamp, 0, 0].map(u64::to_be_bytes).as_flattened());
    checksum.copy_from_slice(&xxh3_64_with_seed(fields, prefix.into()).to_be_bytes());
    record
}

fn decode(prefix: u8, record: &[u8; RECORD_LEN]) -> Option<(Known, u64)> {
    let word = |index: usize| u64::from_be_bytes(record.as_chunks().0[index]);
    let known = Known { token: word(0), sum: Sum { digest: word(1), files: word(2), len: word(3) } };
    (encode(prefix, known, word(4)) == *record).then_some((known, word(4)))
}

#[cfg(test)]
mod tests {
    use types::Timestamp;
    use types::object::PlacementId;

    use super::*;
    use crate::vault::ChunkName;

    #[test]
    fn the_documented_record_is_read_and_written_and_no_changed_one_is_accepted() {
        let placement = PlacementId(std::array::from_fn(|index| index as u8));
        let digest = *blake3::hash(b"entangle").as_bytes();
        let mut known = Known { token: 1, sum: Sum::default() };
        known.sum.add(Name::Chunk(ChunkName { placement, placed_at: Timestamp(1), index: 0, digest }), 8);
        let record = encode(0, known, 3);
        let text = hex::encode(record);
        assert!(include_str!("../../../../../docs/internals/formats/vault.md").contains(&text), "{text}");
        assert_eq!((decode(0, &record), decode(1, &record)), (Some((known, 3)), None));
        for index in 0..RECORD_LEN {
            let mut changed = record;
            changed[index] ^= 1;
            assert_eq!(decode(0, &changed), None);
        }
    }
}

//! The pack files, each a plain sequence of bodies, and how many of their bytes are in use.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use types::state::ReadError;
use xxhash_rust::xxh3::xxh3_64;

use super::index::{Content, Extent, Usage};
use crate::disk::{Disk, DiskFile};
use crate::state::StateError;

const SUFFIX: &str = ".pack";
/// Pack files that are kept open for reading.
const OPEN_FILES_MAX: usize = 300;

/// The directory of packs.
pub(super) struct PackFiles {
    pub(super) disk: Arc<dyn Disk>,
    /// A pack takes no more bodies once it has this length.
    pub(super) pack_len: u64,
    /// Every pack. `len` includes the bytes that no batch has committed.
    pub(super) usage: Mutex<BTreeMap<u64, Usage>>,
    next: AtomicU64,
    handles: Mutex<HashMap<u64, Arc<dyn DiskFile>>>,
    handles_max: usize,
}

impl PackFiles {
    pub(super) fn new(disk: Arc<dyn Disk>, pack_len: u64) -> Self {
        let handles_max = OPEN_FILES_MAX.min(files::Descriptors::of_process().state / 4);
        Self {
            disk,
            pack_len,
            usage: Mutex::default(),
            next: AtomicU64::new(1),
            handles: Mutex::default(),
            handles_max,
        }
    }

    /// Joins the stored usage with the files. A crash can leave bytes that the index does not know, in a pack that was not full.
    pub(super) fn load(&self, mut usage: BTreeMap<u64, Usage>) -> Result<(), StateError> {
        for pack in self.list()? {
            let usage = usage.entry(pack).or_default();
            if usage.len < self.pack_len {
                // A file that cannot be opened must not prevent the start. Its bodies are read from other members.
                let len = self.disk.open(&name(pack)).and_then(|file| file.len());
                usage.len = usage.len.max(len.unwrap_or(2 * self.pack_len));
            }
        }
        self.next.store(usage.last_key_value().map_or(1, |(last, _)| last.saturating_add(1)), Ordering::Relaxed);
        *self.usage.lock() = usage;
        Ok(())
    }

    /// The numbers of the packs in the directory.
    pub(super) fn list(&self) -> Result<Vec<u64>, StateError> {
        let names = self.disk.list().map_err(|error| self.failed_directory(error))?;
        Ok(names.iter().filter_map(|name| u64::from_str_radix(name.strip_suffix(SUFFIX)?, 16).ok()).collect())
    }

    pub(super) fn open(&self, pack: u64) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(file) = self.handles.lock().get(&pack) {
            return Ok(file.clone());
        }
        let file = self.disk.open(&name(pack))?;
        let mut handles = self.handles.lock();
        if handles.len() >= self.handles_max
            && let Some(any) = handles.keys().next().copied()
        {
            handles.remove(&any);
        }
        handles.insert(pack, file.clone());
        Ok(file)
    }

    /// Reads a body and checks it.
    pub(super) fn read(&self, content: Content) -> Result<Vec<u8>, StateError> {
        let bytes = self.read_unchecked(content.at)?;
        if xxh3_64(&bytes) != content.checksum {
            let reason = format!("the body at byte {} fails its checksum", content.at.offset);
            return Err(StateError::Damaged { folder: self.disk.locate(&name(content.at.pack)), reason });
        }
        Ok(bytes)
    }

    pub(super) fn read_unchecked(&self, at: Extent) -> Result<Vec<u8>, StateError> {
        let mut bytes = vec![0; at.len as usize];
        match self.open(at.pack).and_then(|file| file.read_at(&mut bytes, at.offset.into())) {
            Ok(len) if len == bytes.len() => Ok(bytes),
            Ok(_) => Err(self.failed(at.pack, io::Error::new(ErrorKind::UnexpectedEof, "the file is too short"))),
            Err(error) => Err(self.failed(at.pack, error)),
        }
    }

    /// Makes the next reads of a pack come from the device, through the file that now has its name.
    pub(super) fn evict(&self, pack: u64) {
        self.handles.lock().remove(&pack);
        if let Ok(file) = self.disk.open(&name(pack)) {
            file.evict();
        }
    }

    /// Removes a pack that no reader uses. The removal is durable after a sync of the directory.
    pub(super) fn remove(&self, pack: u64) -> Result<(), StateError> {
        self.handles.lock().remove(&pack);
        match self.disk.remove(&name(pack)) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(self.failed(pack, error)),
            _ => self.usage.lock().remove(&pack),
        };
        Ok(())
    }

    pub(super) fn failed(&self, pack: u64, error: io::Error) -> StateError {
        StateError::of_io(self.disk.locate(&name(pack)), error)
    }

    pub(super) fn unreadable_index(&self, error: ReadError) -> StateError {
        StateError::Damaged { folder: self.disk.locate(""), reason: error.0 }
    }

    pub(super) fn failed_directory(&self, error: io::Error) -> StateError {
        StateError::of_io(self.disk.locate(""), error)
    }
}

pub(super) fn name(pack: u64) -> String {
    format!("{pack:016x}{SUFFIX}")
}

/// Fills one pack after another. It never continues a pack that it has closed, or one of an earlier run.
#[derive(Default)]
pub(super) struct Appender {
    open: Option<OpenPack>,
}

struct OpenPack {
    number: u64,
    file: Arc<dyn DiskFile>,
    len: u64,
    synced_len: u64,
}

impl Appender {
    /// The pack that may still grow.
    pub(super) fn pack(&self) -> Option<u64> {
        self.open.as_ref().map(|open| open.number)
    }

    /// Whatever was not synced must not be referred to afterwards.
    pub(super) fn close(&mut self) {
        self.open = None;
    }

    /// Writes a body, which is durable after [`Appender::sync`].
    pub(super) fn append(&mut self, files: &PackFiles, bytes: &[u8]) -> Result<Extent, StateError> {
        let mut open = match self.open.take() {
            Some(open) => open,
            None => {
                let number = files.next.fetch_add(1, Ordering::Relaxed);
                let file = files.disk.create(&name(number)).map_err(|error| files.failed(number, error))?;
                OpenPack { number, file, len: 0, synced_len: 0 }
            }
        };
        let (pack, offset) = (open.number, open.len);
        open.len += bytes.len() as u64;
        files.usage.lock().entry(pack).or_default().len = open.len;
        let (Ok(short_offset), Ok(len)) = (u32::try_from(offset), u32::try_from(bytes.len())) else {
            return Err(files.failed(pack, ErrorKind::FileTooLarge.into()));
        };
        open.file.write_at(bytes, offset).map_err(|error| files.failed(pack, error))?;
        let is_full = open.len >= files.pack_len;
        self.open = Some(open);
        if is_full {
            self.sync(files)?;
            self.close();
        }
        Ok(Extent { pack, offset: short_offset, len })
    }

    /// Makes all bodies durable. A failure closes the pack, because its contents are then unknown.
    pub(super) fn sync(&mut self, files: &PackFiles) -> Result<(), StateError> {
        let Some(mut open) = self.open.take_if(|open| open.synced_len < open.len) else { return Ok(()) };
        open.file.sync().map_err(|error| files.failed(open.number, error))?;
        if open.synced_len == 0 {
            files.disk.sync_dir().map_err(|error| files.failed_directory(error))?;
        }
        open.synced_len = open.len;
        self.open = Some(open);
        Ok(())
    }
}

//! The door to files: one folder of named files, read and written by position.
//!
//! The journal and the ledger files use nothing else, so a simulator can put [`mem::MemDisk`] in the place of
//! [`RealDisk`] and lose, tear and refuse writes. What the trait promises is what POSIX promises and no more:
//! a write is durable only after [`DiskFile::sync`], a name only after [`Disk::sync_dir`].

use std::io;
use std::sync::Arc;

pub mod mem;
mod outstanding;
mod real;

pub use files::try_lock;
pub use mem::MemDisk;
pub use outstanding::{Operation, Outstanding};
pub use real::{RealDisk, Size, measure, probe, usable_len};
pub(crate) use real::{evict, free_len};

/// Bytes that a disk writes in one piece, as far as this crate relies on it.
pub const SECTOR_LEN: usize = 512;

/// A folder of named files.
pub trait Disk: Send + Sync {
    /// The names of all files, sorted.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens a file that exists (else [`io::ErrorKind::NotFound`]).
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Makes an empty file; [`io::ErrorKind::AlreadyExists`] if there is one.
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file, replacing what bore the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. Open handles go on reading it.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes creations, renames and removals durable.
    fn sync_dir(&self) -> io::Result<()>;
    /// Bytes free for an ordinary user.
    fn free_len(&self) -> io::Result<u64>;
    /// The name as a person finds it, for messages.
    fn locate(&self, name: &str) -> String;
}

/// An open file.
pub trait DiskFile: Send + Sync {
    /// Fills `bytes` from `offset`; fewer only at the end of the file. Returns how many were read.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all of `bytes` at `offset`; the file grows as needed.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Makes content and length durable. A failure means that nothing is known of what was written.
    fn sync(&self) -> io::Result<()>;
    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Cuts the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Extends the file with zeros to `len` bytes and takes the space for all of them now, so that a later
    /// write inside never meets a full disk. Never cuts.
    fn reserve(&self, len: u64) -> io::Result<()>;
    /// Replaces `len` bytes from `offset` with zeros, which are durable after [`DiskFile::sync`].
    fn zero(&self, offset: u64, len: u64) -> io::Result<()> {
        write_zeros(self, offset, len)
    }
    /// Asks the operating system to drop its cached pages, so that the next read comes from the device.
    fn evict(&self) {}
    /// Whether the file has another name too, so that its removal frees nothing.
    fn is_shared(&self) -> bool {
        false
    }
    /// The device and inode, where the disk has them.
    fn identity(&self) -> Option<(u64, u64)> {
        None
    }
}

fn write_zeros(file: &(impl DiskFile + ?Sized), offset: u64, len: u64) -> io::Result<()> {
    const PIECE_LEN: u64 = 256 << 10;
    let zeros = vec![0; len.min(PIECE_LEN) as usize];
    (0..len.div_ceil(PIECE_LEN))
        .map(|piece| piece * PIECE_LEN)
        .try_for_each(|at| file.write_at(&zeros[..(len - at).min(PIECE_LEN) as usize], offset + at))
}

/// Whether an error says that the disk (or the quota) is full.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the operating system refused or failed an operation, as opposed to a file being missing or malformed.
#[must_use]
pub fn is_system_error(error: &io::Error) -> bool {
    use io::ErrorKind::{AlreadyExists, InvalidInput, NotFound};
    error.raw_os_error().is_some() && !matches!(error.kind(), NotFound | InvalidInput | AlreadyExists)
}

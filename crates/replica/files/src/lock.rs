//! Exclusive locks on files.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

/// An exclusive lock, which ends when it is dropped.
#[derive(Debug)]
pub struct FileLock(File);

/// Locks the open file at `path`. Fails with [`io::ErrorKind::WouldBlock`] if it is locked already.
///
/// NFS needs a handle that is open for writing. Elsewhere such a handle would rule out read-only mounts.
pub fn try_lock(file: File, path: &Path) -> io::Result<FileLock> {
    let lock = |file: File| flock(&file, FlockOperation::NonBlockingLockExclusive).map(|()| FileLock(file));
    match lock(file) {
        Err(rustix::io::Errno::BADF) => Ok(lock(OpenOptions::new().write(true).open(path)?)?),
        locked => Ok(locked?),
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing the file is not enough. A child process that another thread is starting shares every open file until it
        // executes its program, and would hold the lock for that long.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

//! Makes directories look like small file systems to a process, with the launcher in `slow_flush.c`.
//!
//! The free space follows the files that the process writes and deletes. No write fails with `ENOSPC`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The volumes of the processes that a [`Flushes`](crate::flushes::Flushes) has wrapped.
#[derive(Clone, Debug)]
pub struct Volumes {
    pub(crate) sizes: PathBuf,
}

impl Volumes {
    /// Makes each directory a volume that has `free_len` bytes free at this moment. Replaces all earlier volumes.
    pub fn leave_free(&self, directories: &[PathBuf], free_len: u64) {
        let line =
            |path: &PathBuf| format!("{} {}\n", used_len(path) + free_len, path.canonicalize().unwrap().display());
        let partial = self.sizes.with_extension("volumes-partial");
        fs::write(&partial, directories.iter().map(line).collect::<String>()).unwrap();
        fs::rename(partial, &self.sizes).unwrap();
    }
}

/// The space of the files below a directory. Those that are removed meanwhile count as empty.
pub fn used_len(directory: &Path) -> u64 {
    let len = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => used_len(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    };
    fs::read_dir(directory).into_iter().flatten().flatten().map(len).sum()
}

//! Reads the age of a journal from the names of its files, which every release has in common.

use std::fs;
use std::path::{Path, PathBuf};

/// The journal of a data directory that has been trimmed furthest. Each epoch has a journal of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Journal {
    /// The segments that were removed from its start.
    pub trimmed_segments: u64,
    /// The length of its oldest segment.
    pub segment_len: u64,
}

impl Journal {
    /// Works while the node runs.
    pub fn of(data: &Path) -> Self {
        Self::below(&data.join("journal")).max(Self::below(&data.join("epochs")))
    }

    fn below(directory: &Path) -> Self {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let (directories, files): (Vec<PathBuf>, _) = entries.map(|entry| entry.path()).partition(|path| path.is_dir());
        let own = files.iter().filter_map(|file| Self::beginning_with(file)).min();
        directories.iter().map(|directory| Self::below(directory)).chain(own).max().unwrap_or_default()
    }

    fn beginning_with(file: &Path) -> Option<Self> {
        let sequence = u64::from_str_radix(file.file_name()?.to_str()?.strip_prefix("segment-")?, 16).ok()?;
        Some(Self { trimmed_segments: sequence.checked_sub(1)?, segment_len: file.metadata().ok()?.len() })
    }
}

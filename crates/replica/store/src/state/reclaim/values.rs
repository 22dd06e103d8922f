//! The files of separated values, and the entries that point into them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use lsm_tree::blob_tree::FragmentationMap;
use lsm_tree::compaction::PullDown;
use lsm_tree::{AbstractTree as _, AnyTree, InternalValue, Table, UserKey, ValueType};

/// Where the value of an entry lies.
#[derive(Clone, Copy)]
pub(super) struct Pointer {
    pub(super) file: u64,
    pub(super) disk_len: u64,
    pub(super) len: u64,
}

impl Pointer {
    /// `None` if the entry holds its value. A pointer is four varints: the offset, the file and the two lengths.
    pub(super) fn of(entry: &InternalValue) -> lsm_tree::Result<Option<Self>> {
        if entry.key.value_type != ValueType::Indirection {
            return Ok(None);
        }
        let varints = entry.value.split_inclusive(|byte| byte & 0x80 == 0);
        let mut numbers =
            varints.map(|bytes| bytes.iter().rev().fold(0, |all, byte| all << 7 | u64::from(byte & 0x7f)));
        match std::array::from_fn(|_| numbers.next()) {
            [Some(_), Some(file), Some(disk_len), Some(len), None] => Ok(Some(Self { file, disk_len, len })),
            _ => Err(lsm_tree::Error::InvalidHeader("BlobIndirection")),
        }
    }
}

/// A value file with values that no entry points to.
pub(super) struct StaleFile {
    pub(super) id: u64,
    pub(super) len: u64,
    pub(super) stale_len: u64,
}

/// Those files, the oldest first.
pub(super) fn stale_files(tree: &AnyTree) -> lsm_tree::Result<Vec<StaleFile>> {
    let (version, mut files) = (tree.current_version(), Vec::new());
    for (id, counts) in version.gc_stats().iter() {
        let Some(file) = version.blob_files.get(*id) else { continue };
        // The counts can only be read as the sum of a map.
        let mut single = FragmentationMap::default();
        single.insert(*id, *counts);
        files.push(StaleFile { id: *id, len: file.path().metadata()?.len(), stale_len: single.stale_bytes() });
    }
    files.sort_by_key(|file| file.id);
    Ok(files)
}

/// Whether a table has entries that point into one of these files.
pub(super) fn points_into(table: &Table, files: &BTreeSet<u64>) -> lsm_tree::Result<bool> {
    Ok(table.list_blob_file_references()?.iter().flatten().any(|link| files.contains(&link.blob_file_id)))
}

/// The keys of those entries.
pub(super) fn keys_into(table: &Table, files: &BTreeSet<u64>) -> lsm_tree::Result<Vec<UserKey>> {
    let mut keys = Vec::new();
    for entry in table.scan()? {
        let entry = entry?;
        if Pointer::of(&entry)?.is_some_and(|pointer| files.contains(&pointer.file)) {
            // A copy, because the key would keep its whole block in memory.
            keys.push(UserKey::new(&entry.key.user_key));
        }
    }
    Ok(keys)
}

/// Takes the files that no entry points to out of the keyspace. Returns their paths and lengths.
pub(super) fn drop_dead_files(tree: &AnyTree) -> lsm_tree::Result<Vec<(PathBuf, u64)>> {
    let (version, mut dead) = (tree.current_version(), Vec::new());
    for file in (*version.blob_files).clone().prune_dead(version.gc_stats()) {
        dead.push((file.path().to_owned(), file.path().metadata()?.len()));
    }
    if dead.is_empty() {
        return Ok(dead);
    }
    // Every merge drops them. Levels fill from the bottom, so this one has no tables to merge below some terabytes.
    tree.compact(Arc::new(PullDown(1, 1)), 0).map(|()| dead)
}

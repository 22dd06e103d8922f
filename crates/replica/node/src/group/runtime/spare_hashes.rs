//! A single node's second copy of the hashes that only its ledger directory has (`docs/internals/formats/log.md`).
//!
//! A gap needs the root of each lost tile. With this file, the ledger can continue after the loss of the whole directory.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use ledger::tree::Hash;
use store::log::LogFiles;
use types::archive::TILE_ENTRIES;

use crate::host::folder::{LEDGER_HASHES, write_durably};

const VERSION: u8 = 1;

/// Call it after a checkpoint, before the state drops its copies of the newest entries.
pub(super) fn write(data: &Path, log: &LogFiles) -> io::Result<()> {
    let (first, len) = (log.floor() / TILE_ENTRIES, log.len());
    let end = len / TILE_ENTRIES;
    let roots = log.hashes(1, first..end).map_err(io::Error::other)?;
    let leaves = log.hashes(0, end * TILE_ENTRIES..len).map_err(io::Error::other)?;
    let bytes = [&[VERSION][..], &first.to_be_bytes(), &end.to_be_bytes(), &roots, &leaves].concat();
    let path = data.join(LEDGER_HASHES);
    if std::fs::read(&path).is_ok_and(|old| old == bytes) { Ok(()) } else { write_durably(&path, &bytes) }
}

/// The hashes by level and index. The caller must check them against the sealed root.
pub(super) fn read(data: &Path) -> Option<BTreeMap<(u8, u64), Hash>> {
    let bytes = std::fs::read(data.join(LEDGER_HASHES)).ok()?;
    let (first, rest) = bytes.strip_prefix(&[VERSION])?.split_first_chunk()?;
    let (end, hashes) = rest.split_first_chunk()?;
    let (first, end) = (u64::from_be_bytes(*first), u64::from_be_bytes(*end));
    let leaves = (end.checked_mul(TILE_ENTRIES)?..u64::MAX).map(|index| (0, index));
    Some((first..end).map(|tile| (1, tile)).chain(leaves).zip(hashes.as_chunks().0.iter().copied()).collect())
}

//! Opening: everything is cut to what the mark says is durable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::{Mutex, RwLock};

use super::mark::{Mark, MarkFile};
use super::rows::RowFiles;
use super::{HASH_LEN, LogError, LogFiles, Named, TILE, WriterState, failed, level_name, rewrite};
use crate::disk::Disk;

impl LogFiles {
    /// Opens the files in a folder, or makes them. What was not durable when the node stopped is cut off.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Self, LogError> {
        rewrite::recover(disk.as_ref())?;
        let open = |name: &str| Named::create_or_open(disk.as_ref(), name);
        let mut rows = RowFiles::open(0, open)?;
        // A new mark would cut off whatever remains in any of the files.
        let stored_len = rows.all().into_iter().map(Named::len).sum::<Result<u64, _>>()?;
        let mark = MarkFile::open(disk.as_ref(), stored_len == 0)?;
        let Mark { len, side_len, floor, .. } = mark.current;
        rows.floor = floor;
        let (mut levels, mut width) = (Vec::new(), TILE);
        while len >= width {
            levels.push(open(&level_name(levels.len() + 1))?);
            width = width.saturating_mul(TILE);
        }
        // A crash may have lost names that a first opening made: the first sync makes all of them durable.
        let writer = WriterState { mark, side_len, has_new_names: true, poisoned: false };
        let log = Self {
            disk,
            rows: RwLock::new(Arc::new(rows)),
            levels: RwLock::new(levels),
            len: AtomicU64::new(len),
            durable_len: AtomicU64::new(len),
            writer: Mutex::new(writer),
            maintenance: Mutex::new(()),
            archive: RwLock::new(None),
            digests: Mutex::default(),
            is_suspect: AtomicBool::new(false),
        };
        log.redo()?;
        if log.has_torn_mark() {
            // What lies behind may have been durable: it is written over by what is appended, or is evidence.
            log.check_lens(len, side_len)?;
        } else {
            log.remove_levels_above()?;
            log.cut(len, side_len)?;
        }
        Ok(log)
    }

    /// Cuts every file to its length after `len` entries; one that is shorter is damaged.
    pub(super) fn cut(&self, len: u64, side_len: u64) -> Result<(), LogError> {
        self.check_lens(len, side_len)?;
        for (named, len) in self.lens(len, side_len) {
            if named.len()? > len {
                named.file.set_len(len).map_err(|source| failed(&named.name, source))?;
            }
        }
        Ok(())
    }

    /// Whether every file reaches its length after `len` entries.
    fn check_lens(&self, len: u64, side_len: u64) -> Result<(), LogError> {
        for (named, len) in self.lens(len, side_len) {
            let found = named.len()?;
            if found < len {
                return Err(named.damaged(&format!("it has {found} bytes and {len} were durable")));
            }
        }
        self.row_files().check_side_len(len, side_len)
    }

    /// Every file, and its length after `len` entries.
    fn lens(&self, len: u64, side_len: u64) -> Vec<(Named, u64)> {
        let (mut lens, mut count) = (self.row_files().lens(len, side_len), len);
        for level in self.levels.read().iter() {
            count /= TILE;
            lens.push((level.clone(), count * HASH_LEN as u64));
        }
        lens
    }

    /// Removes hash files of levels that the durable entries do not reach.
    fn remove_levels_above(&self) -> Result<(), LogError> {
        let known = self.levels.read().len();
        let fail = |source| failed(&self.disk.locate(""), source);
        for name in self.disk.list().map_err(fail)? {
            let level = name.strip_prefix("hash-").and_then(|level| level.parse::<usize>().ok());
            if level.is_some_and(|level| level > known) {
                self.disk.remove(&name).map_err(fail)?;
            }
        }
        Ok(())
    }
}

//! Copies the live entries of one table file into new files.
//!
//! An entry is dead if a newer entry with its key is in a table file, or if it is a tombstone that hides nothing. No flush or
//! compaction revives such an entry, so the copy can take the original's place for as long as the original is in use.

use std::collections::BTreeMap;
use std::path::PathBuf;

use lsm_tree::blob_tree::{FragmentationEntry, FragmentationMap};
use lsm_tree::table::Writer;
use lsm_tree::{AbstractTree as _, AnyTree, CompressionType, InternalValue, Table, TableId};

use super::runs::{Cursor, Runs};
use super::values::Pointer;
use crate::state::options::TABLE_FILE_LEN;

/// The live entries of a table. Its files are removed on drop, unless [`Rewritten::keep`] was called.
#[derive(Default)]
pub(super) struct Rewritten {
    pub(super) tables: Vec<Table>,
    /// The separated values of the dead entries.
    pub(super) stale: FragmentationMap,
    pub(super) dead_rows: u64,
    paths: Vec<PathBuf>,
}

impl Rewritten {
    /// Writes the files, durably. Returns `None` if `goes_on` has ended the work.
    pub(super) fn of(
        tree: &AnyTree,
        runs: &Runs,
        table: &Table,
        goes_on: &dyn Fn() -> bool,
    ) -> lsm_tree::Result<Option<Self>> {
        let (mut newer, mut older) = runs.around(table.id());
        let rows_per_file = table.metadata.item_count.div_ceil((table.metadata.file_size / TABLE_FILE_LEN).max(1));
        // fjall deletes a write-ahead log once each keyspace has a file with that log's last batch, so one entry of the last
        // batch stays. Otherwise a keyspace without further writes would keep all later logs on the disk.
        let mut last_batch = runs.tables().map(Table::get_highest_seqno).max();
        let (mut rewritten, mut stale, mut last_key) = (Self::default(), Links::default(), None);
        let mut output: Option<Output> = None;
        for (number, entry) in table.scan()?.enumerate() {
            let entry = entry?;
            if number % 4096 == 0 && !goes_on() {
                return Ok(None);
            }
            let is_replaced = last_key.replace(entry.key.user_key.clone()).as_ref() == Some(&entry.key.user_key);
            let is_last_batch = !is_replaced && last_batch.take_if(|last| *last == entry.key.seqno).is_some();
            if is_replaced || (!is_last_batch && is_dead(&entry, &mut newer, &mut older)?) {
                rewritten.dead_rows += 1;
                stale.add(&entry)?;
                continue;
            }
            let mut file = output.take().map_or_else(|| rewritten.create(tree), Ok)?;
            file.links.add(&entry)?;
            file.writer.write(entry)?;
            file.rows += 1;
            if file.rows < rows_per_file {
                output = Some(file);
            } else {
                rewritten.finish(tree, file)?;
            }
        }
        output.map_or(Ok(()), |file| rewritten.finish(tree, file))?;
        for (file, (count, len, disk_len)) in stale.0 {
            rewritten.stale.insert(file, FragmentationEntry::new(count, len, disk_len));
        }
        Ok(Some(rewritten))
    }

    /// Leaves the files to the keyspace that now uses them.
    pub(super) fn keep(&mut self) {
        self.paths.clear();
    }

    fn create(&mut self, tree: &AnyTree) -> lsm_tree::Result<Output> {
        let id = tree.get_next_table_id();
        let writer = Writer::new(path_of(tree, id), id, tree.tree_config().level_count - 1)?;
        self.paths.push(path_of(tree, id));
        let writer = writer.use_partitioned_index().use_partitioned_filter();
        Ok(Output { writer: writer.use_data_block_compression(CompressionType::Lz4), links: Links::default(), rows: 0 })
    }

    fn finish(&mut self, tree: &AnyTree, mut output: Output) -> lsm_tree::Result<()> {
        for (file, (count, len, disk_len)) in output.links.0 {
            output.writer.link_blob_file(file, count, len, disk_len);
        }
        if let Some((id, checksum)) = output.writer.finish()? {
            let (cache, descriptors) = (tree.tree_config().cache.clone(), tree.tree_config().descriptor_table.clone());
            self.tables.push(Table::recover(
                path_of(tree, id),
                checksum,
                0,
                tree.id(),
                cache,
                descriptors,
                false,
                false,
            )?);
        }
        Ok(())
    }
}

impl Drop for Rewritten {
    fn drop(&mut self) {
        for path in &self.paths {
            // The next start removes what is left.
            let _ = std::fs::remove_file(path);
        }
    }
}

fn is_dead(entry: &InternalValue, newer: &mut [Cursor<'_>], older: &mut [Cursor<'_>]) -> lsm_tree::Result<bool> {
    for cursor in newer {
        if let Some((_, other)) = cursor.find(&entry.key.user_key)? {
            return Ok(other.key.seqno >= entry.key.seqno);
        }
    }
    if !entry.is_tombstone() {
        return Ok(false);
    }
    for cursor in older {
        if cursor.find(&entry.key.user_key)?.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn path_of(tree: &AnyTree, id: TableId) -> PathBuf {
    tree.tree_config().path.join(lsm_tree::file::TABLES_FOLDER).join(id.to_string())
}

struct Output {
    writer: Writer,
    links: Links,
    rows: u64,
}

/// For each value file, the number of some of its values, their bytes, and their bytes on disk.
#[derive(Default)]
struct Links(BTreeMap<u64, (usize, u64, u64)>);

impl Links {
    fn add(&mut self, entry: &InternalValue) -> lsm_tree::Result<()> {
        if let Some(pointer) = Pointer::of(entry)? {
            let (count, len, disk_len) = self.0.entry(pointer.file).or_default();
            (*count, *len, *disk_len) = (*count + 1, *len + pointer.len, *disk_len + pointer.disk_len);
        }
        Ok(())
    }
}

//! The options of the database and its keyspaces.

use std::fs::{self, File};
use std::path::Path;

use fjall::compaction::Leveled;
use fjall::config::PartitioningPolicy;
use fjall::{AbstractTree as _, CompressionType, KeyspaceCreateOptions, KvSeparationOptions, SeqNo};
use lsm_tree::compaction::CompactionStrategy as _;
use lsm_tree::{Guard as _, SequenceNumberCounter};
use types::state::Table;

use super::manifest::{CURRENT, TABLES};

/// The keyspace of the index of the pack files.
pub(super) const PACK_INDEX: &str = "packs";
/// The keyspace of the format and of the last batch.
pub(super) const META: &str = "meta";
/// Inline bodies from this length on lie apart from their keys, so that compaction does not copy them.
pub(super) const SEPARATE_LEN: u32 = 4096;
/// Target size of the files of those bodies.
const VALUE_FILE_LEN: u64 = 16 << 20;
/// Target size of a table file. A compaction merges one with about [`LEVEL_RATIO`] others, which must fit into the reserve.
pub(super) const TABLE_FILE_LEN: u64 = 16 << 20;
/// How much larger each level is than the one above it.
const LEVEL_RATIO: f32 = 8.0;

/// How much memory and how many threads the state may take.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FjallOptions {
    /// Bytes of the block cache.
    pub cache_len: u64,
    /// Bytes that a table may hold in memory before they are written out: catalog and bodies this many each,
    /// the others a quarter.
    pub write_buffer_len: u64,
    /// Bytes of fjall's own journals before tables are written out; at least 64 MiB.
    pub journal_len_max: u64,
    /// Threads that write out and compact.
    pub workers: usize,
}

impl Default for FjallOptions {
    fn default() -> Self {
        Self {
            cache_len: 64 * 1024 * 1024,
            write_buffer_len: 16 * 1024 * 1024,
            journal_len_max: 128 * 1024 * 1024,
            // The first one does not compact, and spins while a compaction waits for one of the others: a whole core.
            workers: 1 + Table::ALL.len(),
        }
    }
}

impl FjallOptions {
    /// The options of a new keyspace.
    pub(super) fn of_keyspace(self, name: &str) -> KeyspaceCreateOptions {
        let values = KvSeparationOptions::default()
            .separation_threshold(SEPARATE_LEN)
            .file_target_size(VALUE_FILE_LEN)
            .compression(CompressionType::None);
        // Unpartitioned, the filter and the index of a file are one block each. Such a block either stays in memory outside
        // the cache, or is too large for a shard of the cache and is read again for every lookup.
        KeyspaceCreateOptions::default()
            .filter_block_partitioning_policy(PartitioningPolicy::all(true))
            .index_block_partitioning_policy(PartitioningPolicy::all(true))
            .compaction_strategy(std::sync::Arc::new(strategy()))
            .max_memtable_size(self.memtable_len(name))
            .with_kv_separation((name == Table::Bodies.name()).then_some(values))
    }

    fn memtable_len(self, name: &str) -> u64 {
        match name {
            META => 1 << 20,
            _ if name == Table::Catalog.name() || name == Table::Bodies.name() => self.write_buffer_len,
            _ => self.write_buffer_len / 4,
        }
    }

    /// Gives the keyspaces of a closed database the options of [`FjallOptions::of_keyspace`]. fjall stores the options with
    /// which a keyspace was created in its keyspace 0, and has no call to change them. Does nothing if the database is open.
    pub(super) fn update_stored(self, folder: &Path) -> lsm_tree::Result<()> {
        let path = folder.join(TABLES).join("0");
        if !fs::exists(folder.join("version"))? || !fs::exists(path.join(CURRENT))? {
            return Ok(());
        }
        let lock = File::open(folder.join("lock"))?;
        if lock.try_lock().is_err() {
            return Ok(());
        }
        let updated = self.update_tree(&path);
        lock.unlock()?;
        updated
    }

    fn update_tree(self, path: &Path) -> lsm_tree::Result<()> {
        let seqnos = SequenceNumberCounter::default();
        let tree = lsm_tree::Config::new(path, seqnos.clone(), SequenceNumberCounter::default()).open()?;
        seqnos.set(tree.get_highest_seqno().map_or(0, |highest| highest + 1));
        let mut changes = Vec::new();
        // `n` and the ID of a keyspace hold its name; `c`, the ID and the name of an option hold that option.
        for row in tree.prefix(b"n", SeqNo::MAX, None) {
            let (key, name) = row.into_inner()?;
            let partitioned = [1, 1];
            let mut wanted = strategy().get_config();
            wanted.extend([
                ("filter_block_partitioning_policy".into(), partitioned.into()),
                ("index_block_partitioning_policy".into(), partitioned.into()),
                ("max_memtable_size".into(), self.memtable_len(&String::from_utf8_lossy(&name)).to_le_bytes().into()),
            ]);
            for (option, value) in wanted {
                let key = [b"c", &key[1..], &option[..]].concat();
                if tree.get(&key, SeqNo::MAX)?.is_some_and(|stored| stored != value) {
                    changes.push((key, value));
                }
            }
        }
        if changes.is_empty() {
            return Ok(());
        }
        let seqno = seqnos.next();
        for (key, value) in changes {
            tree.insert(key, value, seqno);
        }
        tree.flush_active_memtable(0)?;
        tree.major_compact(TABLE_FILE_LEN, SeqNo::MAX)
    }
}

fn strategy() -> Leveled {
    Leveled::default().with_table_target_size(TABLE_FILE_LEN).with_level_ratio_policy(vec![LEVEL_RATIO])
}

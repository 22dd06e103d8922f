//! Replaces one table file of an open keyspace by its rewritten form, atomically and at the same place in its level.
//!
//! lsm-tree has no call for that, and no compaction strategy can be written outside it. So a private tree, the draft, is given
//! the keyspace's files level by level, and its version is appended to the keyspace's history, as a compaction would append
//! one. Open snapshots keep reading the earlier versions. The new files lie within the key range of the old one, so they
//! cannot overlap the result of a compaction that has started meanwhile. lsm-tree abandons a compaction that has lost an input.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use fjall::{Database, Snapshot};
use lsm_tree::compaction::MoveDown;
use lsm_tree::{AbstractTree as _, AnyTree, SequenceNumberCounter, Table};

use super::rewrite::Rewritten;

pub(super) enum Swap {
    Done(Unsaved),
    /// A flush or compaction of the keyspace was running. Nothing has changed.
    Busy,
    /// A compaction has replaced the old table. Nothing has changed.
    Obsolete,
}

/// A swap that the manifest on the disk may lack. It must be kept until [`Unsaved::save`] has succeeded.
pub(super) struct Unsaved {
    old: Table,
    /// Keeps fjall from removing the manifest of the version before the swap.
    _pin: Snapshot,
}

impl Unsaved {
    /// Writes the manifest. The old file is removed once no snapshot reads it.
    pub(super) fn save(&self, tree: &AnyTree) -> lsm_tree::Result<()> {
        tree.register_tables(&[], None, None, &[], 0)?;
        self.old.is_deleted.store(true, Ordering::Release);
        Ok(())
    }
}

/// Tries once. `scratch` is a directory for the draft's manifests, which are never read.
pub(super) fn swap(
    database: &Database,
    tree: &AnyTree,
    scratch: &Path,
    old: &Table,
    new: &mut Rewritten,
) -> lsm_tree::Result<Swap> {
    if is_compacting(tree) || tree.sealed_memtable_count() > 0 {
        return Ok(Swap::Busy);
    }
    let _ = std::fs::remove_dir_all(scratch);
    // With the database's counter, the draft's last version sorts after those of the keyspace.
    let draft = lsm_tree::Config::new(scratch, database.supervisor.seqno.clone(), SequenceNumberCounter::default())
        .with_kv_separation(tree.tree_config().kv_separation_opts.clone())
        .open();
    let swapped = draft.and_then(|draft| swap_through(&draft, tree, database.snapshot(), old, new));
    let _ = std::fs::remove_dir_all(scratch);
    swapped
}

fn swap_through(
    draft: &AnyTree,
    tree: &AnyTree,
    pin: Snapshot,
    old: &Table,
    new: &mut Rewritten,
) -> lsm_tree::Result<Swap> {
    // Starting from the keyspace's version makes the draft continue its version numbers.
    let latest = tree.get_version_history_lock().latest_version();
    draft.get_version_history_lock().replace_latest_version(latest);
    let base = draft.current_version();
    if !base.iter_tables().any(|table| table.id() == old.id()) {
        return Ok(Swap::Obsolete);
    }
    draft.clear()?;
    if base.blob_file_count() > 0 {
        let (files, mut stale) = (base.blob_files.iter().cloned().collect::<Vec<_>>(), base.gc_stats().clone());
        new.stale.clone().merge_into(&mut stale);
        draft.register_tables(&[], Some(&files), Some(stale), &[], 0)?;
    }
    for number in (0..tree.tree_config().level_count).rev() {
        for run in base.level(number.into()).into_iter().flat_map(|level| level.iter().rev()) {
            let replace = |table: &Table| if table.id() == old.id() { new.tables.clone() } else { vec![table.clone()] };
            draft.register_tables(&run.iter().flat_map(replace).collect::<Vec<_>>(), None, None, &[], 0)?;
            if number > 0 {
                draft.compact(Arc::new(MoveDown(0, number)), 0)?;
            }
        }
    }
    let mut next = draft.get_version_history_lock().latest_version();
    if is_compacting(tree) {
        return Ok(Swap::Busy);
    }

    let mut history = tree.get_version_history_lock();
    let latest = history.latest_version();
    next.active_memtable = Arc::clone(&latest.active_memtable);
    // The keyspace's own accessors would wait for the lock that is held here.
    draft.get_version_history_lock().replace_latest_version(latest);
    if draft.current_version().id() != base.id() || draft.sealed_memtable_count() > 0 {
        return Ok(Swap::Busy);
    }
    history.append_version(next);
    new.keep();
    Ok(Swap::Done(Unsaved { old: old.clone(), _pin: pin }))
}

/// A swap beside a compaction is safe, but may waste it, and its files would then stay until the next start.
fn is_compacting(tree: &AnyTree) -> bool {
    match tree {
        AnyTree::Standard(tree) => tree.is_compacting(),
        AnyTree::Blob(tree) => tree.index.is_compacting(),
    }
}

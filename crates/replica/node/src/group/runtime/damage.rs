//! Decides whether a member failed because its state or its ledger is damaged, so that it should fetch both again. A single
//! node salvages its ledger instead.
//!
//! Files that are intact and contradict the journal or a signed head are never replaced: they are evidence, and their error
//! stays for the operator.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::Duration;

use catalog::query;
use ledger::tree::Frontier;
use store::log::{Expected, LogError, LogFiles};
use store::state::{FjallState, State as _, StateError};
use types::archive::TILE_ENTRIES;
use types::state::{StateRead as _, Table};
use types::{GroupId, ReplicaId};

use super::start::open_disk;
use super::{salvage, spare_hashes};
use crate::config::{GroupConfig, NodeConfig};
use crate::error::StartError;
use crate::group::state::stored_membership;
use crate::host::epochs::{EpochFolders, FIRST};
use crate::host::folder::{DataFolder, SUSPECT, write_durably};
use crate::replica::archive::{tile_roots, unreadable};
use crate::replica::check::{check_ledger, check_state};
use crate::replica::log::check_side;
use crate::replica::rows;
use crate::replica::seal::SealMarker;

/// The threads of a state that was just closed may still hold its lock.
const LOCKED_RETRIES: u32 = 50;

/// Checks the files if the last process has failed. Recovery reads too little of them to meet the damage again. Returns
/// whether the files were suspect: those of a single node are checked only once it runs.
pub(super) fn check_if_suspect(config: &NodeConfig) -> Result<bool, StartError> {
    let marker = config.data.join(SUSPECT);
    if !marker.exists() {
        return Ok(false);
    }
    salvage_state(config);
    if let Some(damage) = find(config, false) {
        return Err(StartError::Damaged(damage));
    }
    // If it stays, the next start checks again.
    let _ = std::fs::remove_file(marker);
    Ok(true)
}

/// What is damaged, if this node has other members to fetch from. `has_failed`: recovery has refused the files.
pub(super) fn find(config: &NodeConfig, has_failed: bool) -> Option<String> {
    let group = config.group.as_ref()?;
    let folder = DataFolder::open_for(&config.data, group.group()).ok().filter(|folder| has_peers(folder, group))?;
    let found = catch_unwind(AssertUnwindSafe(|| in_files(&folder, has_failed)));
    found.unwrap_or_else(|_| Some("the files of the state cannot be parsed".to_owned()))
}

/// See [`salvage::rebuild`]. Returns whether another start may succeed.
pub(super) fn salvage_state(config: &NodeConfig) -> bool {
    let rebuild = || {
        let group = config.group.as_ref().map_or(GroupId::ROOT, GroupConfig::group);
        let folder = DataFolder::open_for(&config.data, group).ok()?;
        let is_single = config.group.as_ref().is_none_or(|group| members(&folder, group) == Some(vec![group.replica]));
        salvage::rebuild(&folder, &open_state(&folder).ok()?, is_single)
            .inspect_err(|error| tracing::error!(%error, "the damaged files of the state were not rebuilt"))
            .ok()
    };
    let is_rebuilt = catch_unwind(AssertUnwindSafe(rebuild)).is_ok_and(|rebuilt| rebuilt == Some(true));
    if is_rebuilt {
        tracing::warn!("rebuilt damaged files of the state; run `entangle scrub`, and check the disk");
    }
    is_rebuilt
}

/// Writes the damaged ledger files of a node without peers again. Returns whether another start may succeed.
pub(super) fn salvage_ledger(config: &NodeConfig) -> bool {
    let salvage = || {
        let group = config.group.as_ref().map_or(GroupId::ROOT, GroupConfig::group);
        let folder = DataFolder::open_for(&config.data, group).ok()?;
        if config.group.as_ref().is_some_and(|group| has_peers(&folder, group)) {
            return None;
        }
        let state = open_state(&folder).ok()?;
        in_ledger(&folder, &state, true)?;
        rebuild_in(&folder, &state)
            .inspect_err(|error| tracing::error!(%error, "the damaged ledger files were not rebuilt"))
            .ok()
    };
    salvage().is_some()
}

/// Like the salvage at a start, but also for an empty ledger directory. Only an operator knows that it is not an unmounted volume.
pub fn rebuild_ledger(data: &Path) -> Result<(), StartError> {
    rebuild_ledger_in(&DataFolder::open(data, false)?.0)
}

/// The same for a data directory that the caller has opened.
pub fn rebuild_ledger_in(folder: &DataFolder) -> Result<(), StartError> {
    rebuild_in(folder, &open_state(folder)?)
}

fn rebuild_in(folder: &DataFolder, state: &FjallState) -> Result<(), StartError> {
    let disk = open_disk(folder.ledger())?;
    match expected_ledger(folder, state) {
        Some(expected) if store::log::salvage(disk.as_ref(), &expected)? => {
            // Rows may remain damaged, and health must say so after the next start.
            let path = folder.root().join(SUSPECT);
            write_durably(&path, b"").map_err(|source| StartError::Io { path, source })
        }
        _ => Err(StartError::Ledger(
            "what remains of it does not give the root that the state was sealed with; replace this member with \
             `entangle cluster replace`, or restore a backup with `entangle restore`"
                .to_owned(),
        )),
    }
}

fn expected_ledger(folder: &DataFolder, state: &FjallState) -> Option<Expected> {
    let marker = SealMarker::from_bytes(&state.applied().ok()??).ok()?;
    let (sealed, mut archived, mut recent) =
        (Frontier::from_bytes(&marker.frontier).ok()?, Vec::new(), BTreeMap::new());
    let listed = query::each_segment(state, 0, |row| {
        if row.segment.first != archived.len() as u64 * TILE_ENTRIES {
            return ControlFlow::Break(());
        }
        archived.extend(row.segment.tiles.iter().map(|tile| tile.root));
        ControlFlow::Continue(())
    });
    let (start, end) = (rows::lowest_key(marker.rows_from), rows::lowest_key(sealed.size()));
    let scanned = state.scan(Table::Ledger, &start, &end, &mut |key, value| {
        recent.extend(rows::decode(key, value).into_iter().flat_map(|(first, items)| (first..).zip(items)));
        ControlFlow::Continue(())
    });
    listed.and(scanned).ok()?;
    let spare_hashes = spare_hashes::read(folder.root()).unwrap_or_default();
    Some(Expected { sealed, archived, recent, spare_hashes, is_side_of: |entry, side| check_side(entry, side).is_ok() })
}

fn has_peers(folder: &DataFolder, group: &GroupConfig) -> bool {
    members(folder, group).is_some_and(|members| members != [group.replica])
}

fn members(folder: &DataFolder, group: &GroupConfig) -> Option<Vec<ReplicaId>> {
    let epochs = EpochFolders::new(folder.root());
    if let Some(newest) = epochs.list().ok()?.pop() {
        return Some(newest.members);
    }
    if epochs.over().ok()? < FIRST {
        return Some(group.members.iter().map(|member| member.replica).collect());
    }
    // Until its first start, a rescued or restored node has its epoch only in the state.
    let stored = || Some(stored_membership(&open_state(folder).ok()?).ok()??.members);
    catch_unwind(AssertUnwindSafe(stored)).ok()?
}

fn open_state(folder: &DataFolder) -> Result<FjallState, StateError> {
    let open = || {
        store::state::check_manifests(folder.state())
            .and_then(|()| FjallState::open(folder.state(), salvage::small_options()))
    };
    let mut opened = open();
    for _ in 0..LOCKED_RETRIES {
        if matches!(opened, Err(StateError::Locked(_))) {
            std::thread::sleep(Duration::from_millis(100));
            opened = open();
        }
    }
    opened
}

fn in_files(folder: &DataFolder, has_failed: bool) -> Option<String> {
    match open_state(folder) {
        Err(StateError::Damaged { folder, reason }) => Some(format!("{folder} is damaged: {reason}")),
        Err(StateError::Version { folder, .. }) => Some(format!("{folder} has an unknown format")),
        Err(_) => None,
        Ok(state) if has_failed && state.applied().is_ok_and(|marker| marker.is_none()) => {
            Some("the state is empty".to_owned())
        }
        Ok(state) => check_state(&state, &mut |_| true).summary().or_else(|| in_ledger(folder, &state, has_failed)),
    }
}

fn in_ledger(folder: &DataFolder, state: &FjallState, has_failed: bool) -> Option<String> {
    let checked = LogFiles::open(open_disk(folder.ledger()).ok()?).and_then(|log| {
        check_ledger(&log, log.len(), &mut |_| true)?;
        // The process ended after the files had skipped a gap, and before the fetched state took over.
        if log.floor() > query::archive(state).map_err(unreadable)?.end {
            return Ok(Some("the ledger's files begin after the state's archive"));
        }
        // Below the floor no entry is at hand to compare a hash with, but the catalog has the same roots.
        if log.first_other_root(log.floor() / TILE_ENTRIES, &mut |tile| tile_roots(state, tile))?.is_some() {
            return Ok(Some("the ledger's hashes of archived entries are damaged"));
        }
        // A damaged newer slot makes the files look shorter than the state says.
        Ok((has_failed && log.has_torn_mark()).then_some("the ledger's mark is damaged"))
    });
    match checked {
        Err(LogError::Damaged { file, reason }) => Some(format!("{file} is damaged: {reason}")),
        checked => checked.ok().flatten().map(str::to_owned),
    }
}

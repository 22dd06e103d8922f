//! Decides whether a member failed because its state or its ledger is damaged, so that it should fetch both again.
//!
//! Files that are intact and contradict the journal or a signed head are never replaced: they are evidence, and their error
//! stays for the operator.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use store::log::{LogError, LogFiles};
use store::state::{FjallOptions, FjallState, State as _, StateError};
use types::archive::TILE_ENTRIES;

use super::start::open_disk;
use crate::config::{GroupConfig, NodeConfig};
use crate::error::StartError;
use crate::host::epochs::EpochFolders;
use crate::host::folder::{DataFolder, SUSPECT};
use crate::replica::archive::tile_roots;
use crate::replica::check::{check_ledger, check_state};

/// The threads of a state that was just closed may still hold its lock.
const LOCKED_RETRIES: u32 = 50;

/// Checks the files if the last process has failed. Recovery reads too little of them to meet the damage again.
pub(super) fn check_if_suspect(config: &NodeConfig) -> Result<(), StartError> {
    let marker = config.data.join(SUSPECT);
    if !marker.exists() {
        return Ok(());
    }
    if let Some(damage) = find(config, false) {
        return Err(StartError::Damaged(damage));
    }
    // If it stays, the next start checks again.
    let _ = std::fs::remove_file(marker);
    Ok(())
}

/// What is damaged, if this node has other members to fetch from. `has_failed`: recovery has refused the files.
pub(super) fn find(config: &NodeConfig, has_failed: bool) -> Option<String> {
    let group = config.group.as_ref()?;
    let folder = DataFolder::open_for(&config.data, group.group()).ok().filter(|_| has_peers(config, group))?;
    let found = catch_unwind(AssertUnwindSafe(|| in_files(&folder, has_failed)));
    found.unwrap_or_else(|_| Some("the files of the state cannot be parsed".to_owned()))
}

fn has_peers(config: &NodeConfig, group: &GroupConfig) -> bool {
    let founders = || group.members.iter().map(|member| member.replica).collect();
    let epochs = EpochFolders::new(&config.data).list();
    epochs.is_ok_and(|mut epochs| epochs.pop().map_or_else(founders, |newest| newest.members) != [group.replica])
}

fn in_files(folder: &DataFolder, has_failed: bool) -> Option<String> {
    let open = || {
        store::state::check_manifests(folder.state())
            .and_then(|()| FjallState::open(folder.state(), FjallOptions::default()))
    };
    let mut opened = open();
    for _ in 0..LOCKED_RETRIES {
        if matches!(opened, Err(StateError::Locked(_))) {
            std::thread::sleep(Duration::from_millis(100));
            opened = open();
        }
    }
    match opened {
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
        if !has_archived_roots(&log, state)? {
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

/// Below the floor no entry is at hand to compare a hash with, but the catalog has the same roots.
fn has_archived_roots(log: &LogFiles, state: &FjallState) -> Result<bool, LogError> {
    let (mut tile, tiles) = (0, log.floor() / TILE_ENTRIES);
    while tile < tiles {
        let roots = tile_roots(state, tile)?;
        let end = tiles.min(tile + roots.len().max(1) as u64);
        if !roots.concat().starts_with(&log.hashes(1, tile..end)?) {
            return Ok(false);
        }
        tile = end;
    }
    Ok(true)
}

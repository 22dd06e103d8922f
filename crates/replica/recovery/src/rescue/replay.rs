//! Copies a stopped member's state and ledger, and executes its journals on the copy.

use std::fs;
use std::path::{Path, PathBuf};

use node::config::GroupConfig;
use node::error::StartError;
use node::keys::Keys;
use node::stopped::{DataFolder, Recovered, check_ledger, cluster_id, recover, write_durably};
use store::log::LogFiles;
use types::command::PutNode;
use types::{ReplicaId, Timestamp};

use super::error::{RescueError, io_at};
use super::sealed::sealed_from;
use super::survivor::{Begun, Stuck, Survivor};
use crate::takeover::{Successor, TakeoverError};
use crate::verify::{CACHE_LEN, places_of};

/// A copy of a member's state and ledger, with every command of its journals executed.
pub(crate) struct Replay {
    pub(crate) recovered: Recovered,
    pub(crate) begun: Begun,
    pub(super) members_before: Vec<u32>,
    /// The size and the root of the last ledger head that the member signed.
    pub(super) signed: Option<(u64, [u8; 32])>,
    /// The size of the ledger in the stored state, before the journals were executed.
    pub(super) stored_size: u64,
    /// The cut of that state.
    pub(super) stored_cut: Timestamp,
}

/// Copies the state and the ledger into `target`, executes the journals there, and ends with an epoch of `node` alone,
/// whose number is above `floor`.
pub(crate) fn replay(
    (source, keys, also): (&DataFolder, &Keys, &[PathBuf]),
    group: &GroupConfig,
    target: &DataFolder,
    floor: ReplicaId,
    node: impl Fn(ReplicaId) -> PutNode,
) -> Result<Replay, RescueError> {
    let from = source.root();
    if source.group() != group.group() {
        return Err(
            StartError::OtherGroup { path: from.to_owned(), found: source.group(), expected: group.group() }.into()
        );
    }
    let cluster = cluster_id(source, false, Some(group.cluster))?;
    let path = target.root().join("cluster");
    write_durably(&path, format!("{cluster}\n").as_bytes()).map_err(io_at(&path))?;
    copy(&source.state(), &target.state())?;
    copy(&source.ledger(), &target.ledger())?;
    let unusable = |reason: &dyn core::fmt::Display| RescueError::Unusable(from.to_owned(), reason.to_string());
    let old_log = LogFiles::open(places_of(source)?.ledger).map_err(|error| unusable(&error))?;
    let recover_copy = || {
        let mut places = places_of(source)?;
        (places.state, places.ledger) = (target.state(), node::stopped::open_disk(target.ledger())?);
        Ok::<_, RescueError>(recover(places, CACHE_LEN, true, keys, group.clone())?)
    };
    let recovered = match recover_copy() {
        // The state has copies of the newest entries, and recovery refuses files that differ from those.
        Err(RescueError::Start(StartError::Ledger(_)))
            if check_ledger(&old_log, old_log.len(), &mut |_| true).is_err()
                && node::stopped::rebuild_ledger_in(target).is_ok() =>
        {
            recover_copy()?
        }
        recovered => recovered?,
    };
    if recovered.has_started {
        return Err(RescueError::Alone(from.to_owned()));
    }
    let vaults: Vec<PathBuf> = [source.vault()].into_iter().chain(also.iter().map(|data| data.join("vault"))).collect();
    crate::verify::archive::connect_vaults(&recovered.log, &recovered.state, vaults.iter().cloned());
    // A removed member keeps its journal until the remaining members have the state, so it may still be the only one that does.
    if !recovered.membership.has(recovered.group.replica) && recovered.journals.is_empty() {
        return Err(RescueError::NoMember(from.to_owned()));
    }
    let members_before = recovered.membership.members.iter().map(|member| member.0).collect();
    let signed = recovered.kept_head().map(|head| (head.size, head.root));
    let (stored_size, stored_cut) = (recovered.sealer.head().size, recovered.sealer.cut());
    // What was sealed and not made durable in the state says best where commands were ordered.
    let sealed = sealed_from(&old_log, stored_size, Timestamp::ZERO, |_| true).map_err(|error| unusable(&error))?;
    let mut survivor = Survivor::new(recovered, &vaults)?;
    let successor = Successor { above: floor, node: &node, bodies: None };
    let begun = survivor.hand_over(sealed, target, successor).map_err(|error| match error {
        Stuck::Takeover(TakeoverError::Node(refused)) => refused.into(),
        Stuck::Takeover(TakeoverError::Start(error)) => error.into(),
        error => unusable(&error),
    })?;
    Ok(Replay { recovered: survivor.recovered, begun, members_before, signed, stored_size, stored_cut })
}

/// Copies a folder that has files and folders.
fn copy(from: &Path, to: &Path) -> Result<(), RescueError> {
    fs::create_dir_all(to).map_err(io_at(to))?;
    for entry in fs::read_dir(from).map_err(io_at(from))? {
        let entry = entry.map_err(io_at(from))?;
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type().map_err(io_at(&path))?.is_dir() {
            copy(&path, &target)?;
        } else {
            fs::copy(&path, &target).map_err(io_at(&target))?;
        }
    }
    Ok(())
}

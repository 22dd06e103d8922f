//! Finds the commands that another surviving member has and the rescued ledger lacks.
//!
//! Each survivor may have acknowledged writes that the others lack, and their ledgers may still be equal, because the newest
//! commands are only in the journals. A rescue executes the journals of one member, so it names what the others have in addition.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use ledger::Entry;
use ledger::side::{SideRecord, opens};
use node::keys::Keys;
use node::stopped::{EpochFolders, FIRST, Recovered};
use serde::Serialize;
use store::journal::{Journal, JournalOptions, OpenError};
use store::log::LogFiles;
use types::fact::FactOutcome;
use types::{CommandId, Timestamp};

use super::error::RescueError;
use super::proposals::Proposals;
use super::sealed::sealed_from;
use crate::verify::open_shadow;

/// Entries of another member's ledger that are compared. They are held in memory.
const ENTRIES_MAX: u64 = 1_000_000;

/// What the data directory of another survivor has, or may have, and the new node lacks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct LeftBehind {
    /// The data directory.
    pub directory: String,
    /// How many commands. They may have been acknowledged.
    pub commands: u64,
    /// The objects that they write, as `s3://BUCKET/KEY`.
    pub objects: BTreeSet<String>,
    /// Why a part of the directory was not compared, so that it may have more.
    pub error: Option<String>,
}

/// Commands, each with a time that it is not ordered below, and with the objects that it writes.
type Commands = HashMap<CommandId, (Timestamp, Vec<String>)>;

/// Why a directory cannot be compared in full. It must not stop the rescue, which may need only its bodies.
type Unread = Box<dyn std::error::Error>;

/// Compares each directory with `rescued`, whose first `shared_size` entries were in the survivor's stored state. A directory
/// without a journal and a ledger, such as a disk for bodies, has no commands.
pub(super) fn left_behind(
    also: &[PathBuf],
    (rescued, shared_size): (&Recovered, u64),
    keys: &Keys,
) -> Result<Vec<LeftBehind>, RescueError> {
    if also.is_empty() {
        return Ok(Vec::new());
    }
    let (own, mut all) = (Proposals::read(rescued)?, Vec::new());
    for directory in also {
        let mut commands = Commands::new();
        let in_journals = read_journals(directory, rescued, keys, &mut commands);
        let in_ledger = read_ledger(&directory.join("ledger"), shared_size, &mut commands);
        let error = in_journals.and(in_ledger).err().map(|error| error.to_string());
        commands.retain(|id, _| own.get(*id).is_none());
        if let Some(oldest) = commands.values().map(|(at, _)| *at).min() {
            let sealed = sealed_from(&rescued.log, 0, oldest, |id| commands.contains_key(id))?;
            commands.retain(|id, (at, _)| !sealed.decisions.contains_key(id) && !sealed.may_hide(*at));
        }
        if !commands.is_empty() || error.is_some() {
            all.push(LeftBehind {
                directory: directory.display().to_string(),
                commands: commands.len() as u64,
                objects: commands.into_values().flat_map(|(_, objects)| objects).collect(),
                error,
            });
        }
    }
    Ok(all)
}

/// Needs none of that member's keys: whatever opening a journal writes and signs stays in memory.
fn read_journals(directory: &Path, rescued: &Recovered, keys: &Keys, commands: &mut Commands) -> Result<(), Unread> {
    let (folders, group) = (EpochFolders::new(directory), &rescued.group);
    let later = folders.list()?.into_iter().map(|membership| membership.epoch);
    for epoch in folders.has_first()?.then_some(FIRST).into_iter().chain(later) {
        let disk = open_shadow(folders.journal(epoch))?;
        let open =
            |replica| Journal::open(disk.clone(), JournalOptions::new(group.cluster, replica), keys.node.clone());
        let (journal, _) = match open(group.replica) {
            Err(OpenError::Replica { found, .. }) => open(found)?,
            opened => opened?,
        };
        let proposals = Proposals::of([&journal], group.group())?.into_commands();
        commands.extend(proposals.into_iter().map(|(id, proposal)| (id, (proposal.at, proposal.written))));
    }
    Ok(())
}

/// A member that is far ahead has trimmed its journal, and has the older of its commands only here.
fn read_ledger(ledger: &Path, first: u64, commands: &mut Commands) -> Result<(), Unread> {
    if !ledger.try_exists()? {
        return Ok(());
    }
    let log = LogFiles::open(open_shadow(ledger.to_owned())?)?;
    let start = first.max(log.floor()).max(log.len().saturating_sub(ENTRIES_MAX));
    for index in start..log.len() {
        let entry = Entry::from_bytes(log.entries(index..index + 1)?.as_slice().try_into()?)?;
        if entry.is_block() || entry.outcome != FactOutcome::Applied {
            continue;
        }
        let readable = opens(&entry, &SideRecord::from_bytes(&log.side(index)?)?)?.readable;
        let object = readable.filter(|name| !name.bucket.is_empty() && !name.key.is_empty());
        let (_, objects) = commands.entry(entry.order.id).or_insert((entry.order.timestamp, Vec::new()));
        objects.extend(object.map(|name| format!("s3://{}/{}", name.bucket, name.key)));
    }
    if start > first {
        return Err(format!("its ledger is far ahead, and entries {first} to {} were not read", start - 1).into());
    }
    Ok(())
}

//! Disaster recovery: builds a new single-node cluster from one surviving member, when more members are permanently
//! lost than the group tolerates.
//!
//! The member's data directory is only read. Its stored state is copied. The commands in its journals above that
//! state are decided as recorded there, with stand-ins for the lost members (`stand_in.rs`), and executed. An
//! ordinary Reconfig, recorded in the ledger, then starts an epoch whose only member is new and has its own ID and
//! key. Nothing is ever signed again in the name of an old member.
//!
//! Writes that only the lost members had are lost, and those that only another survivor has are named (`others.rs`). The
//! ledger proves that nothing is missing up to the last head that this member signed.

mod bodies;
mod error;
mod in_flight;
mod order;
mod others;
mod proposals;
mod replay;
mod sealed;
mod stand_in;
mod survivor;

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::path::PathBuf;

use node::config::GroupConfig;
use node::keys::Keys;
use node::stopped::{DataFolder, MAP, Recovered, SUSPECT, check_ledger, clear_unfinished, write_durably};
use serde::Serialize;
use store::log::LogError;
use types::command::{Member, PutNode};
use types::sign::Signer as _;
use types::{ClusterId, GroupId, ReplicaId, Timestamp};

use super::progress::Report;
use super::verify::{KnownLoss, VerifyReport, hex, verify_but_bodies};
use error::io_at;
use replay::Replay;
use survivor::Begun;

pub use bodies::Missing;
pub use error::RescueError;
pub use others::LeftBehind;
pub(crate) use replay::replay;

/// What to make a cluster of, and where.
#[derive(Clone, Debug)]
pub struct Rescue {
    /// The data folder of a member that is stopped, and its keys folder.
    pub from: PathBuf,
    /// See `from`.
    pub from_keys: PathBuf,
    /// The group as it was founded, and which replica that member is.
    pub group: GroupConfig,
    /// Data folders of other members: their vaults may have bodies that the first has not, and their journals commands.
    pub also: Vec<PathBuf>,
    /// The new data folder. Its keys folder is there, with a new node key and the cluster's key.
    pub data: PathBuf,
    /// See `data`.
    pub keys: PathBuf,
    /// The new node's disks, for the large bodies.
    pub disks: Vec<PathBuf>,
    /// The region of the new node.
    pub region: String,
    /// How its mesh is reached.
    pub mesh: String,
    /// Its name.
    pub label: String,
    /// Go on without bodies that are in none of the vaults, or are damaged in the state.
    pub without_bodies: bool,
    /// The new node's replica number is above this one, which an earlier rescue or restore of the group may have used.
    pub replica_above: u32,
}

/// What was made.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Rescued {
    /// The cluster, which is the same.
    #[serde(serialize_with = "as_text")]
    pub cluster: ClusterId,
    /// Its group.
    pub group: u32,
    /// The number of the new node.
    pub replica: u32,
    /// The epoch that began with it.
    pub epoch: u32,
    /// The members before.
    pub members_before: Vec<u32>,
    /// Commands that stood in its journals above its stored state, and are in the new one.
    pub taken_up: u64,
    /// The time of the last ledger entry that the member had, in Unix milliseconds.
    pub last_entry_ms: u64,
    /// The member had every write up to this time.
    #[serde(skip)]
    pub complete_until: Timestamp,
    /// Delayed commands that were not executed, because only missing or damaged ledger entries could say whether the state has them.
    /// Also undecided writes with a body in flight, whose outcome the rescue had to guess.
    pub doubtful: u64,
    /// The objects that those commands write, and later copies of them, as `s3://BUCKET/KEY`.
    pub doubtful_objects: BTreeSet<String>,
    /// The directories in [`Rescue::also`] that have, or may have, commands which the new node lacks.
    pub left_behind: Vec<LeftBehind>,
    /// Entries of the ledger.
    pub tree_size: u64,
    /// The root over them, in hex.
    pub root: String,
    /// The largest size of the ledger that the member had signed.
    pub signed_size: u64,
    /// Whether the ledger goes through what was signed: if not, receipts that were given of the last writes do not verify
    /// against it.
    pub is_continuous: bool,
    /// Bodies of large objects, and their bytes.
    pub bodies: u64,
    /// See `bodies`.
    pub body_bytes: u64,
    /// Objects whose bytes are in none of the vaults, or are damaged in the state.
    pub missing: Vec<Missing>,
    /// How many of those are segments of the ledger's archive.
    pub missing_segments: u64,
    /// Read errors, and disks that are out of service. Bodies that are missing, or those of doubtful writes, may be intact there.
    pub unreadable: BTreeSet<String>,
    /// Whether entries in the ledger's files are damaged. A scrub of the new node names them.
    pub has_damaged_entries: bool,
    /// Bodies that are placed in external vaults, which a rescue does not read.
    pub unchecked_in_vaults: u64,
}

fn as_text<S: serde::Serializer>(cluster: &ClusterId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(cluster)
}

/// Makes a new data folder. Blocks for as long as it takes to copy and to verify everything.
pub fn rescue(rescue: &Rescue, report: Report<'_>) -> Result<Rescued, RescueError> {
    let (source, _) = DataFolder::open(&rescue.from, false)?;
    let keys = Keys::open(&rescue.from_keys, false)?;
    let new_keys = Keys::open(&rescue.keys, false)?;
    clear_unfinished(&rescue.data)?;
    let existed = rescue.data.symlink_metadata().is_ok();
    let target = DataFolder::begin(&rescue.data)?.ok_or_else(|| RescueError::NotEmpty(rescue.data.clone()))?;
    let made = fill(rescue, (&source, &keys), (&target, &new_keys), report).and_then(|made| {
        target.finish_for(rescue.group.group())?;
        Ok(made)
    });
    if made.is_err() {
        drop(target);
        // What cannot be removed has no `format`, so no node starts on it.
        let _ = clear_unfinished(&rescue.data);
        if !existed {
            let _ = fs::remove_dir(&rescue.data);
        }
    }
    made
}

fn fill(
    rescue: &Rescue,
    (source, keys): (&DataFolder, &Keys),
    (target, new_keys): (&DataFolder, &Keys),
    report: Report<'_>,
) -> Result<Rescued, RescueError> {
    node::stopped::prepare_disks(target, &rescue.disks)?;
    let cluster = rescue.group.cluster;
    let node = |replica: ReplicaId| PutNode {
        member: Member { replica, name: Member::name_of(cluster, replica), key: new_keys.node.public_key() },
        region: rescue.region.clone(),
        mesh: rescue.mesh.clone(),
        label: rescue.label.clone(),
    };
    let Replay { recovered, begun, members_before, signed, stored_size, stored_cut } =
        replay((source, keys, &rescue.also), &rescue.group, target, ReplicaId(rescue.replica_above), node)?;
    let Begun { replica, epoch, taken_up, last_entry, doubtful, doubtful_objects, mut unreadable } = begun;
    let head = recovered.sealer.head();
    let is_continuous = signed.is_none_or(|(size, signed_root)| {
        let root = (size <= head.size).then(|| root_at(&recovered, size)).flatten();
        root == Some(signed_root)
    });
    let has_damaged_entries =
        matches!(check_ledger(&recovered.log, head.size, &mut |_| true), Err(LogError::Damaged { .. }));
    if has_damaged_entries && !rescue.without_bodies {
        return Err(RescueError::DamagedEntries);
    }
    let damaged = bodies::damaged_inline(&recovered.state)?;
    if let Some(first) = damaged.first().filter(|_| !rescue.without_bodies) {
        return Err(RescueError::InlineBodies { count: damaged.len(), first: first.to_string() });
    }
    let left_behind = others::left_behind(&rescue.also, (&recovered, stored_size), new_keys)?;
    let gathered = bodies::gather(&recovered.state, source, &rescue.also, target, report)?;
    let is_arbiter = recovered.membership.is_arbiter(recovered.group.replica);
    drop(recovered);
    unreadable.extend(gathered.unreadable);
    let reasons = unreadable.iter().cloned().reduce(|all, next| format!("{all}, {next}"));
    if let Some(first) = gathered.missing.first().filter(|_| !rescue.without_bodies) {
        let role = if is_arbiter { "; --from names an arbiter, which stores no large bodies" } else { "" };
        let advice = "some cannot be read and may be intact, so first correct this, or name a moved disk with --also";
        let refused = reasons.map(|reasons| format!("; {advice}: {reasons}")).unwrap_or_default();
        return Err(RescueError::Bodies { count: gathered.missing.len(), first: format!("{first}{role}{refused}") });
    }
    if let Some(reasons) = reasons.filter(|_| !rescue.without_bodies) {
        return Err(RescueError::Unreadable(reasons));
    }
    // The root's members may have changed since the old member joined. Without the map, the new node knows only those.
    if let Ok(map) = fs::read(source.root().join(MAP)) {
        let path = target.root().join(MAP);
        write_durably(&path, &map).map_err(io_at(&path))?;
    }
    let loss = if !damaged.is_empty() {
        KnownLoss::Damaged
    } else if !gathered.missing.is_empty() || gathered.in_vaults > 0 {
        KnownLoss::Missing
    } else {
        KnownLoss::None
    };
    let verified = verify_new((target, rescue.group.group()), new_keys, (loss, has_damaged_entries), report)?;
    // An object may have a damaged small part and a missing large one.
    let mut missing = gathered.missing;
    let named: HashSet<Missing> = missing.iter().cloned().collect();
    missing.extend(damaged.into_iter().filter(|object| !named.contains(object)));
    Ok(Rescued {
        cluster,
        group: rescue.group.group().0,
        replica: replica.0,
        epoch: epoch.0,
        members_before,
        taken_up,
        last_entry_ms: last_entry.unix_ms(),
        complete_until: stored_cut,
        doubtful,
        doubtful_objects,
        left_behind,
        tree_size: head.size,
        root: hex(&head.root),
        signed_size: signed.map_or(0, |(size, _)| size),
        is_continuous,
        bodies: verified.bodies,
        body_bytes: verified.body_bytes,
        missing,
        missing_segments: gathered.missing_segments,
        unreadable,
        has_damaged_entries,
        unchecked_in_vaults: gathered.in_vaults,
    })
}

/// Fails on any finding but the known damage. For that, it has the new node check its files when it starts.
fn verify_new(
    (target, group): (&DataFolder, GroupId),
    keys: &Keys,
    (loss, has_damaged_entries): (KnownLoss, bool),
    report: Report<'_>,
) -> Result<VerifyReport, RescueError> {
    let verified = verify_but_bodies((target, group), keys, loss, report)?;
    // Recovery has compared the ledger's root with the state, and damaged entries end the rest of its verification.
    // The state's copies of recent entries then differ from the files too.
    let is_known = |place: &str| {
        has_damaged_entries && (place.starts_with("ledger") || place.starts_with("state, table ledger, row"))
    };
    if let Some(finding) = verified.findings.iter().find(|finding| !is_known(&finding.place)) {
        return Err(RescueError::Unverified(format!("{}: {}", finding.place, finding.what)));
    }
    if has_damaged_entries || loss == KnownLoss::Damaged {
        let path = target.root().join(SUSPECT);
        write_durably(&path, b"").map_err(io_at(&path))?;
    }
    Ok(verified)
}

fn root_at(recovered: &Recovered, size: u64) -> Option<[u8; 32]> {
    ledger::tree::root_at(&node::stopped::Files(&recovered.log), size).ok()
}

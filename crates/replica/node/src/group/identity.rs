//! The fixed identity of a group: its cluster ID, its genesis and its first epoch.

use std::fs;
use std::io::ErrorKind;

use dace::Membership;
use ledger::checkpoint::origin_of;
use types::command::{Genesis, Member};
use types::{ClusterId, Epoch, GroupId, ReplicaId};

use crate::config::GroupConfig;
use crate::error::StartError;
use crate::host::epochs::FIRST;
use crate::host::folder::{DataFolder, write_durably};
use crate::host::keys::random;

/// The one group of a single node.
pub const GROUP: GroupId = GroupId::ROOT;

/// Its one epoch.
pub const EPOCH: Epoch = Epoch(1);

/// Its one replica.
pub const REPLICA: ReplicaId = ReplicaId(1);

/// The version of the logic in a first epoch. That epoch stands in no file, so every build must say the same of it; the next
/// epoch raises it.
pub const FIRST_LOGIC: u32 = 1;

/// The facts about a group, and this node's place in it, that never change.
pub(crate) struct Identity {
    pub(crate) group: GroupId,
    pub(crate) replica: ReplicaId,
    pub(crate) genesis: Genesis,
    /// The first epoch.
    pub(crate) first: Membership,
}

impl Identity {
    /// Whether a replica is a member of the first epoch.
    pub(crate) fn is_founder(&self, replica: ReplicaId) -> bool {
        self.genesis.members.iter().any(|member| member.replica == replica)
    }
}

/// Reads the cluster id of a data folder, or draws one for a fresh folder; `given`: what it must be.
pub fn cluster_id(folder: &DataFolder, create: bool, given: Option<ClusterId>) -> Result<ClusterId, StartError> {
    let path = folder.root().join("cluster");
    let io = |source| StartError::Io { path: path.clone(), source };
    if create && !path.exists() {
        let id = given.unwrap_or_else(|| ClusterId(random()));
        write_durably(&path, format!("{id}\n").as_bytes()).map_err(io)?;
        return Ok(id);
    }
    let wrong = |reason: &str| StartError::Key { path: path.clone(), reason: reason.to_owned() };
    let bytes = match fs::read(&path) {
        Err(missing) if missing.kind() == ErrorKind::NotFound => {
            return Err(wrong("it is missing; restore it from a backup of this directory"));
        }
        read => read.map_err(io)?,
    };
    let digits = bytes.trim_ascii_end();
    let mut id = [0; 16];
    if digits.len() != 32 || !digits.iter().all(u8::is_ascii_hexdigit) {
        return Err(wrong(
            "it does not hold a cluster id of 32 hex digits; restore it from a backup of this directory",
        ));
    }
    for (byte, at) in id.iter_mut().zip((0..32).step_by(2)) {
        let pair = core::str::from_utf8(&digits[at..at + 2]).expect("checked to be hex digits");
        *byte = u8::from_str_radix(pair, 16).expect("checked to be hex digits");
    }
    match given {
        Some(given) if given.0 != id => Err(wrong(&format!(
            "the directory does not belong to cluster {given}, of which this node is a member; use the data \
             directory of that cluster, or a new one"
        ))),
        _ => Ok(ClusterId(id)),
    }
}

/// What a replica is called in signed notes.
#[must_use]
pub fn name_of(cluster: ClusterId, replica: ReplicaId) -> String {
    Member::name_of(cluster, replica)
}

/// The group of a lone node.
pub fn alone(cluster: ClusterId, key: [u8; 32]) -> GroupConfig {
    let member = Member { replica: REPLICA, name: name_of(cluster, REPLICA), key };
    GroupConfig { cluster, replica: REPLICA, members: vec![member], faults: 0 }
}

/// The first configuration of a group.
pub fn genesis(group: &GroupConfig) -> Genesis {
    let cluster = group.cluster;
    Genesis {
        cluster,
        origin: origin_of(cluster, group.group()),
        members: group.members.clone(),
        // One signature tells who vouches; how many a verifier asks for is the verifier's policy.
        quorum: 1,
    }
}

/// The first epoch of a group, which executes by this version of the logic.
pub(crate) fn first(group: &GroupConfig, logic: u32) -> Membership {
    let members = group.members.iter().map(|member| member.replica).collect();
    Membership { epoch: FIRST, members, f: group.faults, logic, entry: None, arbiters: Vec::new() }
}

pub use placement::policy::most_faults as faults_of;

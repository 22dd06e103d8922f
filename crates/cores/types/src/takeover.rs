//! Where the state of a restored or rescued group came from.

use minicbor::{Decode, Encode};

use crate::{GroupId, ReplicaId, Timestamp};

/// Bytes of the ID of a backup.
pub const BACKUP_ID_LEN_MAX: usize = 64;

/// What a restore or a rescue records before its node first starts.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Takeover {
    /// Where the state came from.
    #[n(0)]
    pub source: StateSource,
    /// The time of the last ledger entry of that state. Later writes of the source are lost.
    #[n(1)]
    pub last_entry: Timestamp,
}

/// The three ways to get the state of a group that is lost.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum StateSource {
    /// A backup in a repository.
    #[n(0)]
    Backup {
        /// Its ID.
        #[n(0)]
        id: String,
        /// In the root: the IDs of the other groups' parts of that backup.
        #[n(1)]
        parts: Vec<(GroupId, String)>,
    },
    /// The backup file of a stopped node.
    #[n(1)]
    File,
    /// The data directory of this member.
    #[n(2)]
    Survivor(#[n(0)] ReplicaId),
}

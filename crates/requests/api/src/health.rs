//! How many more failures a cluster tolerates, and the route `last-backup`. Since 0.4.0; `docs/health.md` explains the terms.

use serde::{Deserialize, Serialize};

/// The health of the whole cluster, as one node sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClusterHealth {
    /// The worst state of any group.
    pub state: HealthState,
    /// The lowest figures of all groups; `null` if they are unknown.
    pub tolerates: Option<Tolerance>,
    /// Every group that has a node, by number.
    pub groups: Vec<GroupVerdict>,
    /// When the newest complete online backup was taken; `null` if none is recorded.
    pub last_backup_ms: Option<u64>,
}

/// The health of one group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupVerdict {
    /// Its number.
    pub id: u32,
    /// Its name.
    pub name: String,
    /// Its state.
    pub state: HealthState,
    /// Its figures; `null` if they are unknown.
    pub tolerates: Option<Tolerance>,
    /// Why it is not healthy; at most 20 sentences.
    pub problems: Vec<String>,
}

/// How many more failures of each kind leave every object readable, whichever they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tolerance {
    /// Members.
    pub members: u32,
    /// Regions, each with its members and vaults.
    pub regions: u32,
    /// Disks for large bodies; `null` if no object depends on one.
    pub disks: Option<u32>,
    /// Vaults; `null` if no object depends on one.
    pub vaults: Option<u32>,
}

/// What the loss of each region would cost. Parse it from the same JSON as [`Status`](crate::status::Status). Since 0.5.0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RegionLosses {
    /// Each region with a member or a vault, by name, for all groups together; absent while none is known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub region_losses: Vec<RegionLoss>,
}

/// What the loss of one region would cost, in addition to what has failed already. `null` means unknown. Since 0.5.0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RegionLoss {
    /// The name of the region.
    pub region: String,
    /// Whether reads and writes of all sizes continue without the region.
    pub serves: Option<bool>,
    /// Whether every acknowledged write survives its destruction.
    pub keeps_writes: Option<bool>,
    /// Whether all but the newest writes survive its destruction, if necessary through a rescue.
    pub keeps_older_writes: Option<bool>,
    /// Why an answer is not `true`. Each sentence begins with `outage:`, `data loss:` or `unknown:`.
    pub reasons: Vec<String>,
}

open_enum! {
    /// The state of a group or of the cluster.
    HealthState {
        /// Nothing has failed, and all objects have the redundancy of their placement.
        Healthy = "healthy",
        /// No fault is known, but the stored objects have not been checked.
        Unknown = "unknown",
        /// Something has failed, or objects lack redundancy.
        Degraded = "degraded",
        /// Some objects cannot be read.
        Unavailable = "unavailable",
    }
}

/// The body of `POST last-backup`, which records a backup of all groups. The response is a [`ClusterHealth`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CompletedBackup {
    /// When the backup was taken.
    pub created_ms: u64,
}

/// The response of `GET last-backup`. Since 0.5.0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupKey {
    /// The access key that took the last backup; `null` if none is recorded, or the backup used temporary credentials.
    pub access_key: Option<String>,
    /// Why a job with the credentials of that backup fails, now or after a grace period, and what to do.
    pub warning: Option<String>,
}

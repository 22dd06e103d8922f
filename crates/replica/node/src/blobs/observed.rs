//! What this node has lately observed of its disks, the other members and the other groups. `jobs::health` draws the conclusions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use placement::health::measurement::DiskMark;
use placement::space::{Account, Class, LARGE_WRITE_LEN, fits_large_write};
use serde::{Deserialize, Serialize};
use store::vault::{DiskCondition, Vault};
use types::ReplicaId;
use types::storage::Rule;

use super::space_report::SpaceReport;
use crate::net::health::GroupVerdict;
use crate::net::repair::Report;
use crate::replica::gate::SharedGeneration;

/// The distinct placements of the group's buckets, each with one of its buckets.
pub(crate) type RulesInUse = Arc<Vec<(Rule, String)>>;

#[derive(Default)]
pub(crate) struct Observed {
    /// The last response of each other member, and when it was requested.
    pub(crate) members: Mutex<BTreeMap<ReplicaId, (Instant, Pulse)>>,
    /// The last verdict on each other group, and when it was received.
    pub(crate) groups: Mutex<BTreeMap<u32, (Instant, GroupVerdict)>>,
    /// Cached for a generation of the buckets and one of the placement rules.
    pub(crate) rules: Mutex<Option<((SharedGeneration, u64), RulesInUse)>>,
    /// The last pass for the maintenance permit, and until when it may be used again. Locked while one runs.
    pub(crate) assessment: Arc<tokio::sync::Mutex<Option<(Instant, Report)>>>,
    /// Held during a change of disks, so that two drains cannot each count on the other's disk.
    pub(crate) changing_disks: Mutex<()>,
    /// See [`Pulse::degraded_writes`].
    pub(crate) degraded_writes: Mutex<u64>,
    /// Whether the node's settings name another region than the cluster has recorded for it.
    pub(crate) has_region_conflict: AtomicBool,
    /// The disks that were out of service at the last look, and how often one has gone out of service.
    disk_losses: Mutex<(BTreeSet<PathBuf>, u32)>,
}

impl Observed {
    /// How often a disk of this node has gone out of service since the start.
    pub(crate) fn disk_losses(&self, vault: &Vault) -> u32 {
        let (known, losses) = &mut *self.disk_losses.lock();
        let offline = vault.disks().into_iter().filter(|disk| !disk.condition.is_readable());
        let offline: BTreeSet<PathBuf> = offline.map(|disk| disk.path).collect();
        *losses = losses.saturating_add(offline.difference(known).count() as u32);
        *known = offline;
        *losses
    }

    /// Whether the loss of this disk has been counted.
    pub(crate) fn is_counted_as_lost(&self, disk: &Path) -> bool {
        self.disk_losses.lock().0.contains(disk)
    }

    /// Counts a disk that an operator has replaced or removed before it was seen to fail.
    pub(crate) fn count_disk_loss(&self) {
        self.disk_losses.lock().1 += 1;
    }
}

/// The part of a member's activity report that concerns health.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Pulse {
    pub(crate) started_ms: u64,
    /// Why it is not ready.
    pub(crate) reason: Option<String>,
    pub(crate) disk_free: u64,
    pub(crate) disk_reserve: u64,
    /// [`SpaceReport::for_moves`], as release 0.5.0 reads it. Absent without such disks, and before release 0.5.0.
    pub(crate) disks_free_for_moves: Option<u64>,
    /// The state of each disk that is not online, by path.
    pub(crate) disk_states: BTreeMap<String, String>,
    /// This and the following are absent before release 0.4.0.
    pub(crate) disks: Option<u32>,
    pub(crate) disk_losses: Option<u32>,
    pub(crate) last_backup_ms: Option<u64>,
    /// Chunks that it found damaged or unreadable, and that no pass has cleared.
    pub(crate) suspect_chunks: u32,
    /// The state of some registered KMS keys that it cannot use, by name. Absent before release 0.5.0.
    pub(crate) kms_faults: BTreeMap<String, String>,
    /// The same for the keys that stored versions need. Absent before release 0.6.0.
    pub(crate) needed_keys: crate::host::needed_keys::Findings,
    /// The state of its keys directory. Releases before 0.5.0 have only plain ones.
    pub(crate) seal: crate::host::key_seal::SealState,
    /// The state of each faulty job, by name. Absent before release 0.5.0.
    pub(crate) job_faults: BTreeMap<String, String>,
    /// The replicas whose journals it cannot read. Absent before release 0.5.0.
    pub(crate) unreadable_journals: Vec<u32>,
    /// Its data directory, while the disk of that has stalled. Absent before release 0.5.0, like the next field.
    pub(crate) stalled_disk: Option<String>,
    /// The age of the oldest unfinished operation in its data directory.
    pub(crate) disk_wait_ms: u64,
    /// Its writes since its start that got fewer copies or regions than their placement wants.
    pub(crate) degraded_writes: u64,
    /// The members that it reaches only through a relay, or not at all. Absent before release 0.5.0, like the next fields.
    pub(crate) detours: Vec<Detour>,
    /// The region in its settings, if the cluster has recorded another.
    pub(crate) conflicting_region: Option<String>,
    #[serde(flatten)]
    pub(crate) membership: MembershipReport,
    /// Absent before release 0.6.0.
    pub(crate) behind: Behind,
    /// The size of its volumes for large bodies, without their reserves. Absent before release 0.5.0.
    pub(crate) capacity: Option<u64>,
    /// Absent before release 0.6.0.
    pub(crate) space: Option<SpaceReport>,
    /// [`crate::host::memory::MemoryPlan::checkpoint_len`]. Absent before release 0.6.0.
    pub(crate) checkpoint_len: Option<u64>,
}

/// What a member knows of the changes of its group's members.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct MembershipReport {
    /// The newest epoch that it knows.
    pub(crate) epoch: u32,
    /// Whether it is making a member an arbiter, or changing `f`.
    pub(crate) is_changing_members: bool,
}

/// How far a member is behind its group. See [`driver::Lag`].
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Behind {
    pub(crate) needs_state: bool,
    /// It lacks acknowledged writes, and is not known to lag.
    pub(crate) is_catching_up: bool,
    pub(crate) is_lagging: bool,
    pub(crate) is_far_behind: bool,
    pub(crate) lag_ms: Option<u64>,
    /// The bytes per second that are written and that it receives, while it cannot catch up.
    pub(crate) outpaced: Option<(u64, u64)>,
}

impl Behind {
    /// Whether a write that needs the member's vote would have to wait for long.
    pub(crate) fn cannot_vote(&self) -> bool {
        self.needs_state || self.is_far_behind
    }

    /// Whether the member has not shown that it can vote in time.
    pub(crate) fn may_not_vote(&self) -> bool {
        self.needs_state || self.is_lagging || self.is_catching_up
    }
}

/// A member to which the direct path is down. See [`crate::net::Link::detour`].
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Detour {
    pub(crate) peer: u32,
    /// `None` if no relay works either.
    pub(crate) relay: Option<u32>,
    pub(crate) age_ms: u64,
}

impl Pulse {
    /// Whether the group must do without the member.
    pub(crate) fn is_down(&self) -> bool {
        self.reason.is_some()
            || self.behind.is_lagging
            || self.stalled_disk.is_some()
            || !self.unreadable_journals.is_empty()
    }

    /// Whether the member refuses requests because of its data disk. It is then no use to a quorum, although it is reachable.
    pub(crate) fn is_disabled(&self) -> bool {
        self.reason.is_some() && (self.stalled_disk.is_some() || self.data_directory().is_used_up())
    }

    pub(crate) fn disk_wait(&self) -> Duration {
        Duration::from_millis(self.disk_wait_ms)
    }

    /// False for a member of a release that cannot be asked.
    pub(crate) fn reports_space(&self) -> bool {
        self.space.is_some() || self.disk_free > 0 || self.disk_reserve > 0
    }

    /// The account of its data directory.
    pub(crate) fn data_directory(&self) -> Account {
        let total_len = self.space.map_or(0, |space| space.data_directory_total);
        Account { total_len, free_len: self.disk_free, in_flight_len: 0, reserve_len: self.disk_reserve }
    }

    /// Whether it refuses writes of every size.
    pub(crate) fn is_data_directory_full(&self) -> bool {
        self.data_directory().admit(Class::Client, 0).is_err()
    }

    /// Whether it refuses writes for lack of space, and not because its disks have failed.
    pub(crate) fn is_full(&self, is_arbiter: bool) -> bool {
        let is_cause =
            self.disk_states.is_empty() || self.disk_states.values().any(|state| state == DiskCondition::Full.name());
        self.is_data_directory_full() || (!is_arbiter && self.lacks_body_space() && is_cause)
    }

    /// Whether it can store a large write.
    pub(crate) fn takes_writes(&self) -> bool {
        !self.is_data_directory_full() && !self.lacks_body_space()
    }

    /// Whether its volumes for large bodies are full or out of service.
    pub(crate) fn lacks_body_space(&self) -> bool {
        self.reports_space() && !fits_large_write(self.body_free_for(Class::Client))
    }

    /// The bytes of large bodies that it may still store in this class, on all its disks.
    pub(crate) fn free_for(&self, class: Class) -> u64 {
        if self.is_data_directory_full() { 0 } else { self.body_free_for(class) }
    }

    fn body_free_for(&self, class: Class) -> u64 {
        if let Some(space) = &self.space {
            return space.free_for(class);
        }
        // Release 0.5.0 reports of its disks only which are not online, and what moves may store. Earlier ones omit the latter.
        let in_directory = self.data_directory().free_for_bodies(class);
        match self.disks.unwrap_or(0) as usize {
            0 => in_directory,
            disks if self.disk_states.len() >= disks => 0,
            _ if class == Class::Move => self.disks_free_for_moves.unwrap_or(in_directory),
            _ => self.disks_free_for_moves.unwrap_or(in_directory).max(LARGE_WRITE_LEN),
        }
    }

    pub(crate) fn mark(&self) -> DiskMark {
        let readable = [DiskCondition::Full.name(), DiskCondition::Failing.name()];
        let offline = self.disk_states.values().filter(|state| !readable.contains(&state.as_str())).count() as u32;
        DiskMark { started_ms: self.started_ms, losses: self.disk_losses.unwrap_or(offline), offline }
    }
}

//! The health of members, large bodies and vaults, as one node sees it, and the backups that health takes into account.

use async_recursion::async_recursion as boxed;
use serde::Serialize;
use types::ReplicaId;
use types::state::ReadError;
use types::storage::VaultState;

use super::Node;
use super::archive::{ArchiveStatus, RestoreStatus};
use super::disks::DiskStatus;
use super::upkeep::{ScrubPace, VaultUpkeep};
use crate::blobs::health::StorageCounters;
use crate::blobs::vaults::VaultTraffic;
use crate::group::repair;
use crate::host::clock;
use crate::host::lifetime::blocking;
use crate::jobs::health::groups;
use crate::net::health::ClusterHealth;
use crate::net::repair::Report;

/// Members, large bodies and vaults, as one node sees them.
#[derive(Clone, Debug, Serialize)]
pub struct HealthStatus {
    /// Members that this node reaches, itself included.
    pub reachable: usize,
    /// The replicas of the others.
    pub unreachable: Vec<u32>,
    /// Further member failures that this group tolerates; 0 while that is unknown.
    pub failures_tolerated: u32,
    /// The health of all groups.
    pub cluster: ClusterHealth,
    /// The last repair pass; absent until one has been reported to this node.
    pub repair: Option<Report>,
    /// Whether that pass applied the present placement rules.
    pub repair_is_current: bool,
    /// Every copy has been read since this time, in Unix milliseconds; absent before the first complete scrub.
    pub scrubbed_ms: Option<u64>,
    /// Whether the background scrub meets its period.
    pub scrub: ScrubPace,
    /// The disks of this node.
    pub disks: Vec<DiskStatus>,
    /// The external vaults.
    pub vaults: Vec<VaultStatus>,
    /// Bytes in the disk cache of remote chunks.
    pub cache_bytes: u64,
    /// Bytes of unreferenced bodies on this node's disks, which garbage collection will remove.
    pub garbage_bytes: u64,
    /// The ledger's archive; absent while the state cannot be read.
    pub archive: Option<ArchiveStatus>,
    /// Present while bodies are fetched from a backup repository.
    pub restore: Option<RestoreStatus>,
    /// Counters since the start.
    pub counters: StorageCounters,
}

/// An external vault, as one node sees it.
#[derive(Clone, Debug, Serialize)]
pub struct VaultStatus {
    /// Its name.
    pub name: String,
    /// Its URL.
    pub url: String,
    /// Its endpoint, unless it is the provider's default.
    pub endpoint: Option<String>,
    /// The path below the URL.
    pub folder: String,
    /// Its failure domain.
    pub region: String,
    /// `active`, `draining` or `inherited`.
    pub state: &'static str,
    /// Why requests fail, while they do.
    pub trouble: Option<String>,
    /// It fails because its marker is missing or wrong.
    pub unrecognised: bool,
    /// What scrub and repair ask of it in 30 days; absent until a repair pass has seen it.
    pub monthly: Option<VaultUpkeep>,
    /// Referenced bytes at the last repair pass.
    pub stored_bytes: Option<u64>,
    /// What this node has asked of it.
    #[serde(flatten)]
    pub traffic: VaultTraffic,
}

impl Node {
    /// Health at a glance. Sends no message.
    #[must_use]
    pub fn health(&self) -> HealthStatus {
        let (group, membership) = (self.group(), self.membership());
        let is_absent = |member: &&ReplicaId| **member != self.replica() && !group.links.is_up(**member);
        let unreachable: Vec<u32> = membership.members.iter().filter(is_absent).map(|member| member.0).collect();
        let (health, vaults) = (&group.blobs.health, group.blobs.vaults().unwrap_or_default());
        let repair = health.report.lock().clone();
        let config = &group.host.config.storage;
        let pulses = repair::pulse::recent(group).into_iter();
        let disks = pulses.filter_map(|(member, pulse)| Some((member.0, pulse.disks?))).collect();
        let scrub = ScrubPace::new(config, repair.as_ref(), crate::jobs::scrub::age(group), &disks);
        let statuses = vaults.handles.iter().map(|vault| VaultStatus {
            name: vault.name().to_owned(),
            url: vault.row.spec.url.clone(),
            endpoint: vault.row.spec.endpoint.clone(),
            folder: vault.row.folder.clone(),
            region: vault.region().to_owned(),
            state: match vault.row.state {
                VaultState::Active => "active",
                VaultState::Draining => "draining",
                VaultState::Inherited => "inherited",
            },
            trouble: vault.write_trouble().map(|(_, reason)| match vault.trouble() {
                Some(_) => reason,
                None => format!("{reason} (only writes are known to fail)"),
            }),
            unrecognised: vault.is_unrecognised(),
            monthly: repair.as_ref().and_then(|report| VaultUpkeep::new(config, &scrub, report, vault.name())),
            stored_bytes: repair.as_ref().and_then(|report| report.vault_bytes.get(vault.name()).copied()),
            traffic: vault.traffic(),
        });
        let cluster = groups::of_cluster(group);
        HealthStatus {
            garbage_bytes: group.blobs.released.waiting_len(),
            archive: ArchiveStatus::of(group).ok(),
            restore: RestoreStatus::of(group, &vaults, repair.as_ref()),
            reachable: membership.members.len() - unreachable.len(),
            failures_tolerated: cluster.tolerance_of(group.identity.group.0).map_or(0, |tolerance| tolerance.members),
            cluster,
            unreachable,
            disks: self.disks(),
            vaults: statuses.collect(),
            repair_is_current: repair
                .as_ref()
                .is_some_and(|report| report.checked_ms > 0 && report.generation == vaults.row.generation),
            repair,
            scrubbed_ms: health.scrubbed_ms.lock().iter().min().copied().filter(|at| *at > 0),
            scrub,
            cache_bytes: group.blobs.cache.used_len(),
            counters: health.counters(),
        }
    }

    /// In the root: which moves need no spare copy, by the local state.
    pub fn backup_coverage(&self) -> Result<catalog::groups::backups::Coverage, ReadError> {
        crate::jobs::moves::spares::coverage(self.group())
    }

    /// Records the time of a complete backup for health and metrics, durably on this node. The other nodes learn of it within seconds.
    #[boxed]
    pub async fn record_backup(&self, created_ms: u64) -> std::io::Result<()> {
        let host = self.group().host.clone();
        host.last_backup.merge(Some(created_ms.min(clock::now().wall_ns / 1_000_000)));
        blocking(move || host.last_backup.save()).await.map_err(std::io::Error::other)?
    }
}

//! Whether this group can give or take buckets: its health, its free space, and the redundancy that each bucket has or would get.

use catalog::query;
use store::vault::DiskCondition;
use types::ReplicaId;
use types::state::ReadError;
use types::storage::{Rule, VaultState};

use super::verdict::{self, Facts};
use crate::blobs::topology::copies;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::group::repair::pulse::{self, Pulses};
use crate::net::survey::{BucketSurvey, Redundancy, Survey};

/// Bytes that are assumed for a ledger entry that is not archived, with its details.
const ENTRY_LEN_ESTIMATE: u64 = 512;

/// Serves [`Call::Survey`](crate::net::groups::Call::Survey).
pub(crate) async fn of(group: &Group, buckets: &[(String, Option<Rule>)]) -> Result<Survey, WriteError> {
    group.cluster.catch_up().await?;
    let facts = Facts::read(group, pulse::refresh(group).await, None).map_err(WriteError::unreadable)?;
    let name = group.cluster.map().group(group.identity.group).map(|own| own.name.clone()).unwrap_or_default();
    let buckets = buckets.iter().map(|(bucket, rule)| of_bucket(group, &facts, bucket, rule.as_ref()));
    let archive = group.state.read(|rows| query::archive(rows)).map_err(WriteError::unreadable)?;
    let unusable = facts.pulses.values().flat_map(|pulse| pulse.kms_faults.keys());
    let fails_everywhere = |key: &str| facts.pulses.values().all(|pulse| pulse.kms_faults.contains_key(key));
    Ok(Survey {
        unusable_keys: Some(unusable.map(|key| (key.clone(), fails_everywhere(key))).collect()),
        ledger_len: archive.bytes + group.ledger.head().size.saturating_sub(archive.end) * ENTRY_LEN_ESTIMATE,
        health: verdict::without_kms_keys(group, name),
        free_len: free_len(group, &facts.pulses).saturating_mul(facts.membership.members.len() as u64),
        has_witnesses: !group.host.config.cosigning.witnesses.is_empty(),
        buckets: buckets.collect::<Result<_, _>>().map_err(WriteError::unreadable)?,
    })
}

/// The bytes that moves may still store on each member. They leave half as much again as the reserve, for the writes of clients.
/// Members do not report the space on their disks for bodies, so this member's disks stand for those of all.
pub(crate) fn free_len(group: &Group, pulses: &Pulses) -> u64 {
    let usable = |free: u64, reserve: u64| free.saturating_sub(reserve.saturating_add(reserve / 2));
    let in_directory = pulses.values().map(|pulse| usable(pulse.disk_free, pulse.disk_reserve)).min().unwrap_or(0);
    let disks = group.blobs.vault.disks();
    if disks.is_empty() || in_directory == 0 {
        return in_directory;
    }
    let (mut separate, mut shared) = (0_u64, 0);
    for disk in disks.iter().filter(|disk| disk.condition == DiskCondition::Online && disk.drain.is_none()) {
        let len = usable(disk.free_len, group.host.space.reserve());
        match disk.shares_file_system_with {
            None => separate = separate.saturating_add(len),
            Some(_) => shared = len.max(shared),
        }
    }
    separate.max(shared)
}

fn of_bucket(group: &Group, facts: &Facts, bucket: &str, brought: Option<&Rule>) -> Result<BucketSurvey, ReadError> {
    let (view, vaults, usage) = (group.state.view(), group.blobs.vaults()?, group.state.overlay.usage());
    let (own, row) = (query::rule(&view, bucket)?, query::bucket(&view, bucket)?.unwrap_or_default());
    // The rule of a spare copy goes with the copy.
    let own = own.filter(|_| !row.gate().is_some_and(|gate| gate.has_spare) || row.admits(None).is_ok());
    let rule = own.as_ref().or(brought).or(vaults.row.default.as_ref()).cloned().unwrap_or(Rule::MEMBERS);
    let mut obstacle = row
        .gate()
        .filter(|gate| gate.has_orphan || !gate.missing.is_empty())
        .map(|_| "holds an orphan of the bucket, or lacks some of its objects; see `entangle status`".to_owned());
    let mut regions = Vec::new();
    for name in &rule.vaults {
        match vaults.row.vault(name).filter(|vault| vault.state == VaultState::Active) {
            Some(vault) => regions.push(vault.spec.region.as_str()),
            None => {
                obstacle = Some(format!("has no vault {name} for the placement; add it, or use --default-placement"));
            }
        }
    }
    let (members, f): (&[ReplicaId], u32) = (&facts.membership.members, facts.membership.f);
    let (pieces, overhead, bodies_survive_region) = if rule.vaults.is_empty() {
        let whole = copies(f, members.len());
        let (pieces, overhead) = match group.blobs.roster(&view, &facts.membership)?.layout(&rule) {
            Some(layout) => (layout.promised, rule.width() as f64 / f64::from(rule.data.max(1))),
            None => (whole.saturating_sub(1), whole as f64),
        };
        (pieces as u32, overhead, members.len() > 1 && facts.regions_within(members, pieces as u32) > 0)
    } else {
        (u32::from(rule.parity), 0.0, rule.survives_region(&regions))
    };
    Ok(BucketSurvey {
        len: group.cluster.usage(bucket).map(|live| live.bytes + usage.retained(bucket).map_or(0, |past| past.bytes)),
        rule: own,
        redundancy: Redundancy { members: f, regions: facts.regions_within(members, f), pieces, bodies_survive_region },
        overhead,
        obstacle,
    })
}

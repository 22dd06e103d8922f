//! Whether this group can give or take buckets: its health, its free space, and the redundancy that each bucket has or would get.

use catalog::query;
use placement::holders::Holders;
use placement::space::{self, Class};
use placement::tolerance::tolerates;
use types::ReplicaId;
use types::state::ReadError;
use types::storage::{Rule, VaultState};

use super::facts::Facts;
use super::verdict;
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
    let needed_keys = crate::jobs::needed_keys::of_buckets(group, buckets.iter().map(|(bucket, _)| bucket.as_str()));
    let buckets = buckets.iter().map(|(bucket, rule)| of_bucket(group, &facts, bucket, rule.as_ref()));
    let archive = group.state.read(|rows| query::archive(rows)).map_err(WriteError::unreadable)?;
    let unusable = facts.pulses.values().flat_map(|pulse| pulse.kms_faults.keys());
    let fails_everywhere = |key: &str| facts.pulses.values().all(|pulse| pulse.kms_faults.contains_key(key));
    Ok(Survey {
        needed_keys,
        unusable_keys: Some(unusable.map(|key| (key.clone(), fails_everywhere(key))).collect()),
        ledger_len: archive.bytes + group.ledger.head().size.saturating_sub(archive.end) * ENTRY_LEN_ESTIMATE,
        health: verdict::without_kms_keys(group, name),
        free_len: free_len(group, &facts.pulses).saturating_mul(facts.membership.holders().len() as u64),
        has_witnesses: !group.host.config.cosigning.witnesses.is_empty(),
        buckets: buckets.collect::<Result<_, _>>().map_err(WriteError::unreadable)?,
    })
}

/// The bytes that moves may still store on each full member.
pub(crate) fn free_len(group: &Group, pulses: &Pulses) -> u64 {
    free_on_holders(pulses, &group.members.current().arbiters)
}

fn free_on_holders(pulses: &Pulses, arbiters: &[ReplicaId]) -> u64 {
    let holders = pulses.iter().filter(|(member, _)| !arbiters.contains(member));
    let for_bodies = holders.map(|(_, pulse)| pulse.free_for(Class::Move));
    space::free_for_moves(pulses.values().map(|pulse| pulse.data_directory()), for_bodies)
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
    let mut active = Vec::new();
    for name in &rule.vaults {
        match vaults.row.vault(name).filter(|vault| vault.state == VaultState::Active) {
            Some(vault) => active.push((name.as_str(), vault.spec.region.as_str())),
            None => {
                obstacle = Some(format!("has no vault {name} for the placement; add it, or use --default-placement"));
            }
        }
    }
    let (holders, f) =
        (Holders { vaults: Vec::new(), ..facts.holders.intact() }.with_vaults(active), facts.membership.f);
    let tolerance = tolerates(&holders, &rule);
    let (data, parity) = tolerance.pieces;
    let overhead = if rule.vaults.is_empty() { (data + parity) as f64 / data.max(1) as f64 } else { 0.0 };
    Ok(BucketSurvey {
        len: group.cluster.usage(bucket).map(|live| live.bytes + usage.retained(bucket).map_or(0, |past| past.bytes)),
        rule: own,
        redundancy: Redundancy {
            members: f,
            regions: holders.sites.regions_within(f as usize, |_| true) as u32,
            pieces: tolerance.complete as u32,
            bodies_survive_region: tolerance.survives_any_region(),
        },
        overhead,
        obstacle,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blobs::observed::Pulse;

    #[test]
    fn the_small_disk_of_an_arbiter_limits_moves_only_when_it_is_nearly_full() {
        let (full, arbiter) = (ReplicaId(1), ReplicaId(2));
        let pulse = |free_mib: u64, disks_mib: Option<u64>| Pulse {
            disk_free: free_mib << 20,
            disk_reserve: 100 << 20,
            disks: Some(disks_mib.is_some().into()),
            disks_free_for_moves: disks_mib.map(|mib| mib << 20),
            ..Pulse::default()
        };
        for (on_arbiter, on_disks, expected) in [(200, None, 850), (200, Some(5000), 5000), (150, Some(5000), 0)] {
            let pulses = Pulses::from([(full, pulse(1000, on_disks)), (arbiter, pulse(on_arbiter, None))]);
            assert_eq!(free_on_holders(&pulses, &[arbiter]) >> 20, expected);
        }
    }
}

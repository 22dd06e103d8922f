//! Refuses the changes that would lower a figure of health for good. `placement::guard` finds the loss, and each function here
//! returns the reason for a refusal, if any.

use std::path::Path;

use placement::guard::{self, Loss};
use placement::holders::{Change, State};
use types::ReplicaId;
use types::state::ReadError;
use types::storage::Rule;

use super::facts::Facts;
use super::promise::rules_in_use;
use super::{model, relays};
use crate::group::handle::Group;
use crate::group::repair::pulse;

/// In a cluster the failure domain is the member, which keeps all its files, so only a single node can lose by a drain.
pub(crate) fn disk_drain(group: &Group, path: &Path) -> Result<Option<String>, ReadError> {
    let Some(at) = model::active_disks(group).iter().position(|disk| disk.path == path) else { return Ok(None) };
    let loss = check(group, Change::DrainDisk(at))?;
    Ok(loss.map(|loss| format!("{loss}; add a disk or choose a narrower code first, or use --force")))
}

pub(crate) fn vault_drain(group: &Group, name: &str) -> Result<Option<String>, ReadError> {
    Ok(check(group, Change::DrainVault(name))?.map(|loss| match loss {
        Loss::FailingVault { .. } => format!("{loss}; repair or drain it before {name}, or use --force"),
        _ => format!("{loss}; add a vault to the placement first, or use --force"),
    }))
}

pub(crate) fn removal(group: &Group, old: ReplicaId) -> Result<Option<String>, ReadError> {
    let loss = check(group, Change::Remove(old))?;
    let refusal = loss.map(|loss| format!("without node {old}, {loss}; add a full member first, or use --force"));
    let facts = Facts::read(group, pulse::recent(group), None)?;
    Ok(refusal.or_else(|| loss_of_relay(&facts, old)))
}

/// Replacing a member that is down can only help, wherever its successor is.
pub(crate) fn replacement(group: &Group, old: ReplicaId, new: ReplicaId) -> Result<Option<String>, ReadError> {
    let facts = Facts::read(group, pulse::recent(group), None)?;
    let Some(successor) = facts.node(new).filter(|_| is_running(group, old) && !facts.membership.has(new)) else {
        return Ok(None);
    };
    let refusal = check(group, Change::Replace(old, &successor.region))?.map(|loss| {
        format!(
            "with {} in place of {}, {loss}; choose a node in another region, or use --force",
            facts.label(new),
            facts.label(old)
        )
    });
    Ok(refusal.or_else(|| loss_of_relay(&facts, old)))
}

/// A member that becomes an arbiter still counts among those that may fail, but stores no copy.
pub(crate) fn demotion(group: &Group, member: ReplicaId) -> Result<Option<String>, ReadError> {
    let loss = check(group, Change::Demote(member))?;
    Ok(loss.map(|loss| format!("with node {member} as an arbiter, {loss}; add a full member first, or use --force")))
}

/// A member that is reachable but not ready still has its files, so only an unreachable one counts as down.
fn check(group: &Group, change: Change<'_>) -> Result<Option<Loss>, ReadError> {
    let membership = group.members.current();
    let mut holders = model::read(group, &membership)?;
    let unreachable = membership.members.iter().filter(|member| !is_running(group, **member));
    holders.states.extend(unreachable.map(|member| (*member, State::Down)));
    // The ledger's archive and new buckets get the default.
    let default =
        (group.blobs.vaults()?.row.default.clone().unwrap_or(Rule::MEMBERS), "the default placement".to_owned());
    let in_use = rules_in_use(group)?;
    let of_buckets = in_use.iter().map(|(rule, bucket)| (rule.clone(), format!("s3://{bucket}")));
    Ok(guard::check(&holders, change, &of_buckets.chain([default]).collect::<Vec<_>>()))
}

fn is_running(group: &Group, member: ReplicaId) -> bool {
    member == group.identity.replica || group.links.is_up(member)
}

fn loss_of_relay(facts: &Facts, member: ReplicaId) -> Option<String> {
    let path = relays::lasting(facts).find(|path| path.needs(facts, member))?;
    Some(format!("{}; restore the direct path first, or use --force", path.describe(facts)))
}

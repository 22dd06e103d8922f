//! Finds the changes that would lower a figure of health for good. Each function returns the reason for a refusal, if any.

use std::path::Path;

use store::vault::DiskStatus;
use types::ReplicaId;
use types::state::ReadError;
use types::storage::Rule;

use super::promise::{of_stripe, on_disks, rules_in_use};
use super::verdict::Facts;
use crate::group::handle::Group;
use crate::group::repair::pulse;

/// In a cluster the failure domain is the member, which keeps all its files, so only a single node can lose by a drain.
pub(crate) fn disk_drain(group: &Group, path: &Path) -> Result<Option<String>, ReadError> {
    let (disks, membership) = (group.blobs.vault.disks(), group.members.current());
    let active: Vec<&DiskStatus> = disks.iter().filter(|disk| disk.drain.is_none()).collect();
    if membership.members.len() > 1 || active.len() < 2 || active.iter().all(|disk| disk.path != path) {
        return Ok(None);
    }
    let left = active.iter().filter(|disk| disk.path != path && disk.problem.is_none()).count();
    Ok(guarded_rules(group)?.iter().find_map(|(rule, bucket)| {
        let (data, parity) = rule.member_code().filter(|code| on_disks(*code, left) < usize::from(code.1))?;
        Some(format!(
            "the code {data}+{parity} of {} needs {} working disks, and the drain would leave {left}; add a disk or \
             choose a narrower code first, or use --force",
            owner(bucket),
            rule.width()
        ))
    }))
}

/// The catalog refuses a drain that leaves a placement too few vaults, or unable to lose any region.
pub(crate) fn vault_drain(group: &Group, name: &str) -> Result<Option<String>, ReadError> {
    for (rule, bucket) in &guarded_rules(group)? {
        let Some(stripe) = group.blobs.stripe(bucket)? else { continue };
        let rest = stripe.without(name);
        // The catalog and the count below take every vault for working.
        if stripe.vaults.iter().any(|vault| vault.name() == name && vault.trouble().is_none())
            && let Some(failing) = rest.vaults.iter().find(|vault| vault.trouble().is_some())
        {
            return Ok(Some(format!(
                "the vault {} of {} is failing; repair or drain it before {name}, or use --force",
                failing.name(),
                owner(bucket)
            )));
        }
        if rest.vaults.len() >= rule.width()
            && let (Some(before), Some(after)) = (of_stripe(&stripe).vault_regions, of_stripe(&rest).vault_regions)
            && (1..before).contains(&after)
        {
            return Ok(Some(format!(
                "{} survives the loss of {before} regions, and without {name} only that of {after}; add a \
                 vault to the placement first, or use --force",
                owner(bucket)
            )));
        }
    }
    Ok(None)
}

/// Replacing a member that is down can only help, wherever its successor is.
pub(crate) fn replacement(group: &Group, old: ReplicaId, new: ReplicaId) -> Result<Option<String>, ReadError> {
    let facts = Facts::read(group, pulse::recent(group), None)?;
    let (members, f) = (&facts.membership.members, facts.membership.f);
    let is_running = old == group.identity.replica || group.links.is_up(old);
    if !is_running || members.contains(&new) || facts.node(new).is_none() {
        return Ok(None);
    }
    let next: Vec<ReplicaId> = members.iter().map(|member| if *member == old { new } else { *member }).collect();
    let (before, after) = (facts.regions_within(members, f), facts.regions_within(&next, f));
    Ok((after < before).then(|| {
        format!(
            "with {} in place of {}, the regions that can fail would drop from {before} to {after}; choose a node in \
             another region, or use --force",
            facts.label(new),
            facts.label(old)
        )
    }))
}

/// Each placement with one of its buckets. The default, which the ledger's archive and new buckets get, has an empty name.
fn guarded_rules(group: &Group) -> Result<Vec<(Rule, String)>, ReadError> {
    let default = group.blobs.vaults()?.row.default.clone().map(|rule| (rule, String::new()));
    Ok(rules_in_use(group)?.iter().cloned().chain(default).collect())
}

fn owner(bucket: &str) -> String {
    if bucket.is_empty() { "the default placement".to_owned() } else { format!("s3://{bucket}") }
}

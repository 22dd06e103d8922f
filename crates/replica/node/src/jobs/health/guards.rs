//! Finds the changes that would lower a figure of health for good. Each function returns the reason for a refusal, if any.

use std::path::Path;

use store::vault::DiskStatus;
use types::ReplicaId;
use types::state::ReadError;
use types::storage::Rule;

use super::promise::{of_stripe, on_disks, rules_in_use};
use super::relays;
use super::verdict::Facts;
use crate::group::handle::Group;
use crate::group::identity::faults_of;
use crate::group::repair::pulse;
use placement::layout::Roster;
use placement::sites::Sites;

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
            && let Some(failing) = rest.vaults.iter().find(|vault| !vault.takes_writes())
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

/// Removing a member that is down loses nothing more, and may be the only way to go on.
pub(crate) fn removal(group: &Group, old: ReplicaId) -> Result<Option<String>, ReadError> {
    let loss = loss_by_removal(&group.blobs.sites()?, old).filter(|_| is_running(group, old));
    let refusal = loss.map(|loss| format!("without node {old}, {loss}; add a full member first, or use --force"));
    let facts = Facts::read(group, pulse::recent(group), None)?;
    Ok(refusal.or_else(|| loss_of_relay(&facts, old)))
}

/// Replacing a member that is down can only help, wherever its successor is.
pub(crate) fn replacement(group: &Group, old: ReplicaId, new: ReplicaId) -> Result<Option<String>, ReadError> {
    let facts = Facts::read(group, pulse::recent(group), None)?;
    let (members, f) = (&facts.membership.members, facts.membership.f);
    let Some(successor) = facts.node(new).filter(|_| is_running(group, old) && !members.contains(&new)) else {
        return Ok(None);
    };
    let next: Vec<ReplicaId> = members.iter().map(|member| if *member == old { new } else { *member }).collect();
    let (before, after) = (facts.regions_within(members, f), facts.regions_within(&next, f));
    let loss = if after < before {
        Some(format!("the regions that can fail would drop from {before} to {after}"))
    } else {
        loss_by_move(&group.blobs.sites()?, old, &successor.region).map(str::to_owned)
    };
    let refusal = loss.map(|loss| {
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
    let loss = loss_by_demotion(&group.blobs.sites()?, member, &guarded_rules(group)?);
    Ok(loss.map(|loss| format!("with node {member} as an arbiter, {loss}; add a full member first, or use --force")))
}

fn is_running(group: &Group, member: ReplicaId) -> bool {
    member == group.identity.replica || group.links.is_up(member)
}

fn loss_of_relay(facts: &Facts, member: ReplicaId) -> Option<String> {
    let path = relays::lasting(facts).find(|path| path.needs(facts, member))?;
    Some(format!("{}; restore the direct path first, or use --force", path.describe(facts)))
}

fn loss_by_removal(before: &Sites, member: ReplicaId) -> Option<&'static str> {
    let mut after = before.clone();
    after.members.retain(|other| other.id != member);
    // A group that tolerates no failure promises no redundancy.
    loss_of_spread(before, &after).filter(|_| faults_of(after.members.len()) > 0)
}

fn loss_by_move(before: &Sites, member: ReplicaId, region: &str) -> Option<&'static str> {
    let mut after = before.clone();
    after.members.iter_mut().filter(|other| other.id == member).for_each(|other| region.clone_into(&mut other.region));
    loss_of_spread(before, &after).filter(|_| after.f > 0)
}

/// Whether a change leaves all large bodies in one region, or on one member.
fn loss_of_spread(before: &Sites, after: &Sites) -> Option<&'static str> {
    let (had, has) = (before.spread(&before.holders()), after.spread(&after.holders()));
    if has.regions == 1 && had.regions > 1 {
        Some("all full members would be in one region")
    } else {
        (has.copies == 1 && had.copies > 1 && faults_of(after.members.len()) > 0)
            .then_some("only one full member would store large objects")
    }
}

fn loss_by_demotion(before: &Sites, member: ReplicaId, rules: &[(Rule, String)]) -> Option<String> {
    let mut after = before.clone();
    after.members.iter_mut().for_each(|other| other.is_arbiter |= other.id == member);
    let left = after.spread(&after.holders());
    // The change itself refuses this, even with --force.
    if left.copies == 0 || (left.copies == 1 && after.f > 0) {
        return None;
    }
    if let Some(loss) = loss_of_spread(before, &after) {
        return Some(loss.to_owned());
    }
    let default = rules.iter().all(|(_, bucket)| !bucket.is_empty()).then(|| (Rule::MEMBERS, String::new()));
    let shortfall = |sites: &Sites, code| Roster::new(sites.clone(), 1).shortfall(code);
    rules.iter().chain(&default).filter(|(rule, _)| rule.vaults.is_empty()).find_map(|(rule, bucket)| {
        if let Some(code) = rule.member_code()
            && let (None, Some(shortfall)) = (shortfall(before, code), shortfall(&after, code))
        {
            return Some(format!("{} would lack full members: {shortfall}", owner(bucket)));
        }
        let (had, has) = (before.copies(rule), after.copies(rule));
        (has < had).then(|| format!("the copies of {} would drop from {had} to {has}", owner(bucket)))
    })
}

/// Each placement with one of its buckets. The default, which the ledger's archive and new buckets get, has an empty name.
fn guarded_rules(group: &Group) -> Result<Vec<(Rule, String)>, ReadError> {
    let default = group.blobs.vaults()?.row.default.clone().map(|rule| (rule, String::new()));
    Ok(rules_in_use(group)?.iter().cloned().chain(default).collect())
}

fn owner(bucket: &str) -> String {
    if bucket.is_empty() { "the default placement".to_owned() } else { format!("s3://{bucket}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_departure_must_leave_two_full_members_and_two_regions() {
        for (regions, is_refused) in [
            ("abCD", true),
            ("aaBC", true),
            ("baaa", true),
            ("abbc", false),
            ("Cabb", false),
            ("baa", false),
            ("abC", false),
        ] {
            let loss = loss_by_removal(&Sites::of_letters(regions, 1), ReplicaId(1));
            assert_eq!(loss.is_some(), is_refused, "{regions}: {loss:?}");
        }
        for (regions, is_refused) in [("baa", true), ("baC", true), ("bca", false), ("aaa", false), ("Baa", false)] {
            let loss = loss_by_move(&Sites::of_letters(regions, 1), ReplicaId(1), "a");
            assert_eq!(loss.is_some(), is_refused, "{regions}: {loss:?}");
        }
    }

    #[test]
    fn a_demotion_must_leave_the_copies_codes_and_regions_in_use() {
        let rule = |data, parity| vec![(Rule { data, parity, ..Rule::MEMBERS }, "photos".to_owned())];
        for (regions, f, rules, is_refused) in [
            ("cab", 1, Vec::new(), false),
            ("caabb", 2, Vec::new(), false),
            ("caabb", 2, rule(2, 2), false),
            ("Cab", 1, Vec::new(), false),
            ("baa", 1, Vec::new(), true),
            ("aabBC", 2, Vec::new(), true),
            ("cab", 1, rule(1, 2), true),
            ("cab", 1, rule(2, 1), true),
        ] {
            let loss = loss_by_demotion(&Sites::of_letters(regions, f), ReplicaId(1), &rules);
            assert_eq!(loss.is_some(), is_refused, "{regions} {rules:?}: {loss:?}");
        }
    }
}

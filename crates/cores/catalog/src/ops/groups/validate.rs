//! The checks of group commands that need no state.

use types::groups::{
    Adoption, CLAIMS_MAX, Claim, DELIVERY_ITEMS_MAX, Delivery, GROUP_ID_MAX, GROUPS_MAX, GroupInfo, GroupOp,
    GroupRefusal, Item, Location, ORPHANS_MAX, Page, Phase, REGIONS_MAX, Report, TASKS_MAX, is_name,
};
use types::history::is_snapshot_name;
use types::limits::{MEMBERS_MAX, SEALED_LEN_MAX, TEXT_LEN_MAX};
use types::{GroupId, Outcome, Refusal};

use crate::check::{self, ensure, is_bucket_name};
use crate::groups::subject;
use crate::ops::standing::ensure_in_range;

/// Checks what needs no state.
pub(crate) fn check(op: &GroupOp) -> Result<(), Refusal> {
    match op {
        GroupOp::Add { name, regions, size } => {
            check_name(name)?;
            check_regions(regions)?;
            let is_size = usize::try_from(*size).is_ok_and(|size| (1..=MEMBERS_MAX).contains(&size));
            ensure(is_size, "a group has between 1 and 32 members")
        }
        GroupOp::Found(founding) => {
            check::node(&founding.founder)?;
            ensure(founding.epoch.0 >= 1, "epochs are numbered from 1")?;
            ensure_in_range(founding.group, founding.founder.member.replica)
        }
        GroupOp::PutLocation { location: Location { name, groups, shards, .. }, s3_region, .. } => {
            check_name(name)?;
            ensure(s3_region.len() <= TEXT_LEN_MAX, "the region is too long")?;
            ensure(!groups.is_empty(), "a location needs at least one group")?;
            ensure(groups.is_sorted_by(|a, b| a < b), "the groups of a location are not in rising order")?;
            let fits = (1..=groups.len()).contains(&usize::from(*shards));
            ensure(fits, "a location has at least one shard, and at most one for each of its groups")
        }
        GroupOp::RemoveLocation(name) if !is_name(name) => Err(GroupRefusal::NoSuchLocation.into()),
        GroupOp::RemoveLost { silent_s, .. } => ensure(*silent_s > 0, "a lost group must be silent for at least 1 s"),
        GroupOp::CompleteBackup(_, secret) => ensure(secret.len() <= SEALED_LEN_MAX, "the sealed secret is too long"),
        GroupOp::Schedule(change) => super::schedule::check(change),
        GroupOp::Confirm(report) => check_report(report),
        GroupOp::Rejoin { groups, .. } => check_running(groups),
        GroupOp::Adopt(adoption) => check_page(adoption),
        GroupOp::Deliver { delivery, .. } => check_delivery(delivery),
        GroupOp::Move { bucket, step } => super::moves::check(bucket, step),
        GroupOp::Drain { fallback: Some(wanted), .. } => super::moves::check_destination(wanted),
        GroupOp::Purge(bucket) => check::bucket_name(bucket),
        _ => Ok(()),
    }
}

fn check_name(name: &str) -> Result<(), Refusal> {
    ensure(is_name(name), "a name has 1 to 63 lower-case letters, digits and hyphens, and begins with a letter")
}

fn check_regions(regions: &[String]) -> Result<(), Refusal> {
    let fit = regions.len() <= REGIONS_MAX && regions.iter().all(|region| (1..=TEXT_LEN_MAX).contains(&region.len()));
    ensure(fit, "a group has at most 32 regions of 1 to 255 bytes")?;
    ensure(regions.is_sorted_by(|a, b| a < b), "the regions are not in rising order")
}

fn check_report(report: &Report) -> Result<(), Refusal> {
    ensure((1..=MEMBERS_MAX).contains(&report.members.len()), "a group has between 1 and 32 members")?;
    report.members.iter().try_for_each(check::node)?;
    let members = report.members.iter().map(|node| node.member.replica);
    members.chain([report.founder, report.highest]).try_for_each(|replica| ensure_in_range(report.group, replica))?;
    let are_buckets = report.orphans.len() <= ORPHANS_MAX && report.orphans.iter().all(|name| is_bucket_name(name));
    ensure(are_buckets, "a report names at most 100 orphaned buckets")?;
    let is_claim = |claim: &Claim| {
        is_bucket_name(&claim.bucket) && claim.route.is_valid() && claim.route.location().is_none_or(is_name)
    };
    ensure(report.claims.len() <= CLAIMS_MAX && report.claims.iter().all(is_claim), "a report has a malformed route")?;
    let is_verdict = |outcome: &Outcome| match outcome {
        Outcome::Refused(Refusal::Invalid(text)) => text.len() <= TEXT_LEN_MAX,
        Outcome::Snapshot(taken) => is_snapshot_name(&taken.name),
        outcome => matches!(outcome, Outcome::Done | Outcome::Refused(_)),
    };
    let fit = report.verdicts.len() <= TASKS_MAX && report.verdicts.iter().all(|verdict| is_verdict(&verdict.outcome));
    ensure(fit, "a report has too many verdicts, or a malformed one")?;
    if let Phase::After(subject) = &report.position.phase { subject::check_name(subject) } else { Ok(()) }
}

fn check_delivery(delivery: &Delivery) -> Result<(), Refusal> {
    check_name(&delivery.profile.name)?;
    check_regions(&delivery.profile.regions)?;
    ensure(delivery.items.len() <= DELIVERY_ITEMS_MAX, "a delivery has at most 256 items")?;
    delivery.items.iter().try_for_each(|item| subject::check(item, delivery.profile.group))?;
    delivery.page.iter().try_for_each(|page| check_interval(page, &delivery.items))
}

fn check_interval(page: &Page, items: &[Item]) -> Result<(), Refusal> {
    page.after.iter().try_for_each(subject::check_name)?;
    let subjects = page.after.iter().chain(items.iter().map(|item| &item.subject));
    ensure(subjects.is_sorted_by(|a, b| a < b), "the subjects of a page are not in rising order")?;
    ensure(page.is_last || !items.is_empty(), "only the last page may be empty")
}

fn check_running(running: &[GroupInfo]) -> Result<(), Refusal> {
    ensure(running.len() < GROUPS_MAX, "a cluster has at most 64 groups")?;
    for info in running {
        check_group(info.id, &info.name, &info.regions)?;
        ensure(info.members.len() <= MEMBERS_MAX, "a group has at most 32 members")?;
        for node in &info.members {
            check::node(node)?;
            ensure_in_range(info.id, node.member.replica)?;
        }
    }
    Ok(())
}

fn check_page(Adoption { report, profile, items, offer }: &Adoption) -> Result<(), Refusal> {
    check_report(report)?;
    let is_same = profile.as_ref().map(|own| (own.group, own.added)) == report.added.map(|added| (report.group, added));
    ensure(is_same, "the profile and the report are of different groups")?;
    profile.iter().try_for_each(|own| check_group(own.group, &own.name, &own.regions))?;
    ensure(items.len() <= DELIVERY_ITEMS_MAX, "a page has at most 256 buckets")?;
    items.iter().try_for_each(|item| subject::check(item, report.group))?;
    let Some(offer) = offer else { return Ok(()) };
    ensure(offer.stamps.len() == items.len(), "an offer has one stamp for each item")?;
    check_interval(&offer.page, items)
}

fn check_group(group: GroupId, name: &str, regions: &[String]) -> Result<(), Refusal> {
    ensure((2..=GROUP_ID_MAX).contains(&group.0), "groups other than the root have the numbers 2 to 1,024")?;
    check_name(name)?;
    check_regions(regions)
}

//! `*` The commands for several groups: their checks, and what they add to other commands.
//!
//! The root executes `adopt`, `directory`, `lost`, `outbox`, `routes` and `tasks`. The other groups execute `deliver`, `shard` and `purge`.

mod adopt;
mod deliver;
mod directory;
mod lost;
mod outbox;
mod purge;
pub(super) mod routes;
mod shard;
pub(super) mod tasks;

pub(super) use outbox::publish;

use types::command::Genesis;
use types::fact::Fact;
use types::groups::{
    DELIVERY_ITEMS_MAX, Delivery, GroupOp, GroupRefusal, Location, ORPHANS_MAX, Phase, Position, REGIONS_MAX, Report,
    TASKS_MAX, is_name,
};
use types::history::is_snapshot_name;
use types::limits::{MEMBERS_MAX, TEXT_LEN_MAX};
use types::state::ReadError;
use types::{GroupId, Outcome, Refusal, ReplicaId};

use super::{cluster, storage};
use crate::check::{self, ensure, is_bucket_name};
use crate::execute::{Run, Stop};
use crate::groups::{self, subject};
use crate::rows::key::groups as place;
use crate::rows::{StandingRow, TokenRow};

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
        GroupOp::Confirm(report) => check_report(report),
        GroupOp::Rejoin { groups, .. } => adopt::check_running(groups),
        GroupOp::Adopt(adoption) => adopt::check_page(adoption),
        GroupOp::Deliver { delivery, .. } => check_delivery(delivery),
        GroupOp::Purge(bucket) => check::bucket_name(bucket),
        _ => Ok(()),
    }
}

pub(super) fn apply(run: &mut Run<'_>, op: &GroupOp, fact: &Fact) -> Result<Outcome, Stop> {
    match (groups::standing(&run.draft)?, op) {
        (None, GroupOp::Add { name, regions, size }) => {
            return directory::add(run, name, regions, *size).map(Outcome::Group);
        }
        (None, GroupOp::Found(founding)) => directory::found(run, founding)?,
        (None, GroupOp::Remove { group, force }) => directory::remove(run, *group, *force)?,
        (None, &GroupOp::RemoveLost { group, silent_s, drops_shards }) => {
            return lost::remove(run, group, silent_s, drops_shards, fact);
        }
        (None, GroupOp::PutLocation { location, is_default, replaces, s3_region }) => {
            directory::put_location(run, location, (*is_default, *replaces), s3_region)?;
        }
        (None, GroupOp::RemoveLocation(name)) => directory::remove_location(run, name)?,
        (None, GroupOp::Resync(group)) => directory::resync(run, *group)?,
        (None, GroupOp::Confirm(report)) => directory::confirm(run, report, fact)?,
        (None, GroupOp::Cancel(task)) => tasks::cancel(run, *task)?,
        (_, &GroupOp::SpendToken { token, expires_s, identity, replica }) => {
            if cluster::token_user(run, &token, expires_s, &identity)?.is_none() {
                cluster::spend_token(run, &token, &TokenRow { order: run.order(0), expires_s, identity, replica })?;
            }
        }
        (_, GroupOp::Quarantine) => storage::set_quarantine(run, true)?,
        (_, GroupOp::Release) => storage::set_quarantine(run, false)?,
        (None, GroupOp::Rejoin { founder, groups }) => adopt::rejoin(run, *founder, groups)?,
        (None, GroupOp::Adopt(adoption)) => adopt::adopt(run, adoption)?,
        (None, GroupOp::Restored { founder }) => directory::begin_generation(run, *founder)?,
        (Some(standing), GroupOp::Restored { founder }) => {
            ensure_in_range(standing.group, *founder)?;
            // The backup may be of a term that the present root never had.
            deliver::suspend(run, StandingRow { founder: *founder, position: Position::default(), ..standing })?;
        }
        (Some(standing), GroupOp::Suspend) => deliver::suspend(run, standing)?,
        (Some(standing), GroupOp::Deliver { delivery, ledger_end }) => {
            deliver::deliver(run, standing, delivery, *ledger_end)?;
        }
        (Some(standing), GroupOp::Purge(bucket)) => return purge::purge(run, standing, bucket),
        (None, GroupOp::Purge(_)) => return Err(Refusal::Invalid("the root has no orphaned buckets".to_owned()).into()),
        _ => return Err(Refusal::WrongGroup.into()),
    }
    Ok(Outcome::Done)
}

/// Gives a new group other than the root its standing. It is stale until it has copied the root's rows.
pub(super) fn begin(run: &mut Run<'_>, genesis: &Genesis) {
    let Some(founder) = genesis.members.first().map(|member| member.replica) else { return };
    let group = GroupId::of(founder);
    if group != GroupId::ROOT {
        let standing = StandingRow { group, founder, step: run.order(0), is_stale: true, ..StandingRow::default() };
        run.draft.put_row(place::STANDING.to_vec(), &standing);
    }
}

/// Refuses a change to copied rows outside the root.
pub(super) fn ensure_root(run: &Run<'_>) -> Result<(), Stop> {
    if groups::standing(&run.draft)?.is_some() { Err(Refusal::WrongGroup.into()) } else { Ok(()) }
}

/// Refuses a node whose number or region does not belong to this group.
pub(super) fn ensure_node(run: &Run<'_>, replica: ReplicaId, region: &str) -> Result<(), Stop> {
    match groups::standing(&run.draft)? {
        Some(standing) => {
            ensure_in_range(standing.group, replica)?;
            // The founder records itself before the first delivery. The root has checked its region.
            standing.profile.map_or(Ok(()), |profile| directory::ensure_region(&profile, region))?;
        }
        None if groups::is_enabled(&run.draft)? => ensure_in_range(GroupId::ROOT, replica)?,
        None => {}
    }
    Ok(())
}

/// Refuses a new node or vault outside the group's regions, or while the group does not know them.
pub(super) fn ensure_region(run: &Run<'_>, region: &str) -> Result<(), Stop> {
    let Some(standing) = groups::standing(&run.draft)? else { return Ok(()) };
    Ok(directory::ensure_region(&standing.profile.ok_or(GroupRefusal::Stale)?, region)?)
}

/// Gives the map a new version, if there is a map.
pub(super) fn touch_map(run: &mut Run<'_>) -> Result<(), ReadError> {
    if let Some(mut directory) = groups::directory(&run.draft)? {
        directory.changed = run.order(0);
        run.draft.put_row(place::DIRECTORY.to_vec(), &directory);
    }
    Ok(())
}

fn ensure_in_range(group: GroupId, replica: ReplicaId) -> Result<(), Refusal> {
    let is_inside = GroupId::of(replica) == group && replica >= group.first_replica();
    ensure(is_inside, "the node's number is outside the range of its group")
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
    let Some(page) = &delivery.page else { return Ok(()) };
    page.after.iter().try_for_each(subject::check_name)?;
    let subjects = page.after.iter().chain(delivery.items.iter().map(|item| &item.subject));
    ensure(subjects.is_sorted_by(|a, b| a < b), "the subjects of a page are not in rising order")?;
    ensure(page.is_last || !delivery.items.is_empty(), "only the last page may be empty")
}

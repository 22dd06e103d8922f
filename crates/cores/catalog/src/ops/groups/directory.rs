//! `*` The root's groups and locations, and the reports of the groups.

use types::command::QkdPolicy;
use types::fact::Fact;
use types::groups::{
    Founding, GROUP_ID_MAX, GROUPS_MAX, Generation, GroupRefusal, GroupState, LOCATIONS_MAX, Location, Profile, Report,
    Route, Term,
};
use types::state::{ReadError, Table};
use types::{GroupId, OrderKey, Refusal, ReplicaId};

use super::moves::{clear, order};
use super::{recovery, tasks};
use crate::check::ensure;
use crate::context::{Run, Stop};
use crate::groups::{self, exchange};
use crate::logic::{LOGIC_WITH_BACKUP_RECORDS, LOGIC_WITH_GENERATIONS, LOGIC_WITH_KEPT_COPIES};
use crate::ops::outbox;
use crate::ops::routes;
use crate::ops::standing::{ensure_in_profile, load_group, touch_map};
use crate::query;
use crate::rows::key::groups as place;
use crate::rows::{BucketRow, DirectoryRow, GroupRow};

const RESTORED: &str = "one of its groups was restored";

pub(super) fn add(run: &mut Run<'_>, name: &str, regions: &[String], size: u32) -> Result<GroupId, Stop> {
    enable(run)?;
    let qkd = query::qkd(&run.draft)?.map(|row| row.rules).unwrap_or_default();
    ensure(!qkd.contains(&(None, QkdPolicy::Require)), "the cluster requires QKD, which links between groups lack")?;
    let mut all = groups::groups(&run.draft)?;
    let id = GroupId(all.last().map_or(1, |row| row.profile.group.0) + 1);
    all.retain(|row| row.state != GroupState::Removed);
    if let Some(row) = all.iter().find(|row| row.profile.name == name) {
        let is_repeated = row.state == GroupState::Waiting && row.profile.regions == regions && row.size == size;
        return if is_repeated { Ok(row.profile.group) } else { Err(GroupRefusal::Exists.into()) };
    }
    ensure(all.len() < GROUPS_MAX, "a cluster has at most 64 groups")?;
    ensure(id.0 <= GROUP_ID_MAX, "a cluster can add at most 1,023 groups, including removed ones")?;
    let profile = Profile { group: id, added: run.order(0), name: name.to_owned(), regions: regions.to_vec() };
    run.draft.put_row(place::group(id), &GroupRow { profile, size, ..GroupRow::default() });
    touch_map(run)?;
    Ok(id)
}

pub(super) fn found(run: &mut Run<'_>, founding: &Founding) -> Result<(), Stop> {
    ensure(founding.group != GroupId::ROOT, "the root has no founder to record")?;
    let mut row = load_group(run, founding.group)?;
    let member = &founding.founder.member;
    if row.founded.as_ref().is_some_and(|(_, last)| last.founder.member == *member && last.epoch == founding.epoch) {
        return Ok(());
    }
    // Only an adopted group runs without a record of its founder.
    if row.is_following() && row.founded.is_none() && member.replica == row.fence {
        row.founded = Some((run.order(0), founding.clone()));
        run.draft.put_row(place::group(founding.group), &row);
        return Ok(());
    }
    let is_next = match founding.epoch.0 {
        1 => row.state == GroupState::Waiting && member.replica == founding.group.first_replica(),
        // A report of the restored group may have come first.
        _ => {
            let is_recorded =
                row.founded.as_ref().is_some_and(|(_, last)| last.founder.member.replica == member.replica);
            member.replica > row.highest || (member.replica == row.fence && !is_recorded)
        }
    };
    if !is_next {
        return Err(GroupRefusal::Replaced.into());
    }
    ensure_in_profile(&row.profile, &founding.founder.region)?;
    if row.state == GroupState::Waiting {
        row.state = GroupState::Forming;
    }
    (row.fence, row.highest, row.epoch) = (member.replica, row.highest.max(member.replica), founding.epoch);
    (row.members, row.rotation) = (vec![founding.founder.clone()], None);
    row.founded = Some((run.order(0), founding.clone()));
    restart(run, row, Term::default())?;
    order::cancel_all(run, Some(founding.group), RESTORED)?;
    Ok(touch_map(run)?)
}

pub(super) fn remove(run: &mut Run<'_>, group: GroupId, force: bool) -> Result<(), Stop> {
    // Removing a retired group gives up its ledger. The heir may still have some of it, and stays for erasures.
    if let Some(row) =
        groups::group(&run.draft, group)?.filter(|row| row.is_retired && row.state == GroupState::Removed)
    {
        run.draft.put_row(place::group(group), &GroupRow { is_retired: false, ..row });
        return Ok(touch_map(run)?);
    }
    let mut row = load_removable(run, group, force)?;
    if row.is_draining {
        leave_locations(run, group)?;
    }
    if row.is_unheard {
        outbox::publish_heard(run, group)?;
    }
    outbox::clear(run, group, &mut row);
    // The row stays for its founder, from whom the group's ledger is verified.
    let removed = GroupRow { state: GroupState::Removed, members: Vec::new(), orphans: Vec::new(), ..row };
    run.draft.put_row(place::group(group), &removed);
    if removed.owes_rows.is_some() {
        recovery::stop_waiting(run, group)?;
    }
    Ok(touch_map(run)?)
}

/// Records the heir of a group's ledger and, once that has `copied` it, removes the group.
pub(super) fn retire(
    run: &mut Run<'_>,
    (group, force): (GroupId, bool),
    heir: GroupId,
    copied: Option<&[GroupId]>,
) -> Result<(), Stop> {
    let row = load_removable(run, group, force)?;
    let is_fit = heir != group && load_group(run, heir)?.state == GroupState::Complete;
    ensure(is_fit, "the heir must be another group that has all its members")?;
    let ledgers = groups::inheritances(&run.draft)?;
    // Erasures reach only the recorded heir, so no second group may have a part of the ledger.
    if let Some(earlier) = ledgers.iter().find(|ledger| ledger.group == group && ledger.heir != heir) {
        let name = load_group(run, earlier.heir)?.profile.name;
        return Err(invalid(format!("the group {name} has begun to copy this ledger, and must be its heir")));
    }
    let Some(copied) = copied else {
        run.draft.put_row(place::group(group), &GroupRow { heir: Some(heir), is_abandoning: false, ..row });
        return Ok(touch_map(run)?);
    };
    ensure(row.heir == Some(heir), "the heir was not recorded before the copy")?;
    ensure(!row.is_abandoning, "the handover was cancelled meanwhile")?;
    for held in groups::groups(&run.draft)? {
        let id = held.profile.group;
        if id == group || (held.is_retired && held.heir == Some(group)) {
            ensure(copied.contains(&id), "the group has inherited another ledger meanwhile; repeat the command")?;
            run.draft.put_row(place::group(id), &GroupRow { heir: Some(heir), is_retired: true, ..held });
        }
    }
    remove(run, group, force)
}

/// The heir stays recorded, and takes part in erasures, until it has `deleted` its copy.
pub(super) fn disinherit(run: &mut Run<'_>, group: GroupId, deleted: Option<OrderKey>) -> Result<(), Stop> {
    let row = load_group(run, group)?;
    if deleted.is_some() {
        ensure(row.is_abandoning && row.abandoned == deleted, "another command has changed the handover meanwhile")?;
        run.draft.put_row(place::group(group), &GroupRow { heir: None, is_abandoning: false, ..row });
        return Ok(touch_map(run)?);
    }
    let abandoned = Some(run.order(0));
    for held in groups::groups(&run.draft)?.into_iter().filter(|held| held.is_retired && held.heir == Some(group)) {
        run.draft.put_row(place::group(held.profile.group), &GroupRow { abandoned, ..held });
    }
    run.draft.put_row(place::group(group), &GroupRow { abandoned, is_abandoning: true, ..row });
    Ok(())
}

fn load_removable(run: &Run<'_>, group: GroupId, force: bool) -> Result<GroupRow, Stop> {
    ensure(group != GroupId::ROOT, "the root group cannot be removed")?;
    let row = load_group(run, group)?;
    let name = &row.profile.name;
    if row.buckets > 0 {
        return Err(invalid(format!(
            "the group {name} holds buckets ({}); drain it, or delete them first",
            row.buckets
        )));
    }
    let is_target = |row: &BucketRow| row.plan().is_some_and(|plan| plan.goal.has(group));
    if let Some((bucket, _)) = query::buckets(&run.draft)?.iter().find(|(_, row)| is_target(row)) {
        return Err(invalid(format!("the bucket {bucket} is moving to the group {name}; cancel that first")));
    }
    if let Some(location) =
        groups::locations(&run.draft)?.iter().find(|location| !row.is_draining && location.groups.contains(&group))
    {
        return Err(invalid(format!("the group {name} is in the location {}; remove that first", location.name)));
    }
    if let Some(orphan) = row.orphans.first().filter(|_| !force) {
        return Err(invalid(format!("the group {name} holds the orphaned bucket {orphan}; purge it first")));
    }
    Ok(row)
}

/// A location stays even without groups. Without it, its buckets could be created in the root, outside its regions.
pub(super) fn leave_locations(run: &mut Run<'_>, gone: GroupId) -> Result<(), Stop> {
    for mut location in groups::locations(&run.draft)? {
        if location.groups.contains(&gone) {
            location.groups.retain(|group| *group != gone);
            let left = u16::try_from(location.groups.len()).unwrap_or(u16::MAX);
            location.shards = location.shards.min(left.max(1));
            run.draft.put_row(place::location(&location.name), &location);
        }
    }
    Ok(())
}

pub(super) fn put_location(
    run: &mut Run<'_>,
    location: &Location,
    (is_default, replaces): (bool, bool),
    s3_region: &str,
) -> Result<(), Stop> {
    let mut directory = enable(run)?;
    for group in &location.groups {
        let Profile { name, regions, .. } = load_group(run, *group)?.profile;
        if location.strict && regions.is_empty() {
            return Err(invalid(format!("a strict location needs groups with regions, and {name} has none")));
        }
    }
    let place = place::location(&location.name);
    let before = run.draft.row::<Location>(&place)?;
    if before.is_none() {
        let has_space = run.draft.count(place::ALL_LOCATIONS, LOCATIONS_MAX)? < LOCATIONS_MAX;
        ensure(has_space, "a cluster has at most 256 locations")?;
    } else if !replaces {
        return Err(GroupRefusal::Exists.into());
    }
    // A bucket that is halfway through a move also has shards in other groups.
    let mut leaving = before.map(|before| before.groups).unwrap_or_default();
    leaving.retain(|group| !location.groups.contains(group));
    let fits = |route: &Route| route.strict == location.strict && !leaving.iter().any(|group| route.has(*group));
    if let Some(bucket) = find_bucket(run, &location.name, |route| !fits(route))? {
        return Err(invalid(format!("the bucket {bucket} needs the location's present groups and strictness")));
    }
    run.draft.put_row(place, location);
    directory.default_location.take_if(|default| *default == location.name);
    if is_default {
        directory.default_location = Some(location.name.clone());
    }
    (directory.changed, directory.s3_region) = (run.order(0), s3_region.to_owned());
    run.draft.put_row(place::DIRECTORY, &directory);
    Ok(())
}

pub(super) fn remove_location(run: &mut Run<'_>, name: &str) -> Result<(), Stop> {
    run.draft.row::<Location>(&place::location(name))?.ok_or(GroupRefusal::NoSuchLocation)?;
    if let Some(bucket) = find_bucket(run, name, |_| true)? {
        return Err(invalid(format!(
            "the location {name} holds the bucket {bucket}; move or delete its buckets first"
        )));
    }
    run.draft.delete(Table::Catalog, place::location(name));
    let mut directory = enable(run)?;
    directory.default_location.take_if(|default| default == name);
    directory.changed = run.order(0);
    run.draft.put_row(place::DIRECTORY, &directory);
    Ok(())
}

pub(super) fn resync(run: &mut Run<'_>, group: GroupId) -> Result<(), Stop> {
    let mut row = load_group(run, group)?;
    ensure(row.is_following(), "only a group with a node, other than the root, copies rows")?;
    row.outbox.may_outbid = true;
    restart(run, row, Term::default())
}

pub(super) fn begin_generation(run: &mut Run<'_>, founder: ReplicaId) -> Result<(), Stop> {
    recovery::begin(run, founder)?;
    if let Some(mut directory) = groups::directory(&run.draft)?.filter(|_| run.command.logic >= LOGIC_WITH_GENERATIONS)
    {
        directory.generation = directory.generation.max(Some(Generation { founder, since: run.timestamp }));
        run.draft.put_row(place::DIRECTORY, &directory);
    }
    for row in groups::groups(&run.draft)?.iter().filter(|row| row.is_following()) {
        // Cancelling the closes of one group appends to the outboxes of others, so each row is read again.
        resync(run, row.profile.group)?;
    }
    order::cancel_all(run, None, "the root group was restored")?;
    Ok(touch_map(run)?)
}

pub(super) fn confirm(run: &mut Run<'_>, report: &Report, fact: &Fact) -> Result<(), Stop> {
    let mut row = load_group(run, report.group)?;
    if !row.recognizes(report) {
        return Err(GroupRefusal::Replaced.into());
    }
    // The group stays unheard until it has seen another full copy, which has those buckets.
    if row.is_unheard && run.command.logic >= LOGIC_WITH_KEPT_COPIES && order::introduce_claimant(run, report)? {
        resync(run, report.group)?;
        row = load_group(run, report.group)?;
    }
    let next = exchange::updated(&row, report);
    if (next.state, &next.members) != (row.state, &row.members) {
        touch_map(run)?;
    }
    if row.is_unheard && !next.is_unheard {
        outbox::publish_heard(run, report.group)?;
    }
    // A restored root has no other record of the buckets that were created after its backup.
    for orphan in next.orphans.iter().filter(|orphan| !row.orphans.contains(orphan)) {
        routes::remember_owners(run, orphan, &[report.group])?;
    }
    if exchange::needs_term(&row, report) {
        restart(run, next, report.position.term)?;
    } else if report.founder > row.fence {
        // A later founder has restored the group, so the verdicts of the earlier members no longer hold.
        restart(run, next, Term::default())?;
    } else {
        run.draft.put_row(place::group(report.group), &next);
    }
    if report.founder > row.fence {
        order::cancel_all(run, Some(report.group), RESTORED)?;
    }
    tasks::record(run, report.group, &report.verdicts, fact, clear::force)?;
    report.claims.iter().try_for_each(|claim| order::record(run, claim, fact))
}

/// Stores the row with a new term. One side may have gone back in time, so a shard that was reported as closed may have objects.
fn restart(run: &mut Run<'_>, row: GroupRow, above: Term) -> Result<(), Stop> {
    let group = row.profile.group;
    outbox::begin_term(run, row, above)?;
    tasks::cancel_closes(run, group)
}

/// The directory, which the first group or location creates.
pub(super) fn enable(run: &mut Run<'_>) -> Result<DirectoryRow, Stop> {
    if let Some(directory) = groups::directory(&run.draft)? {
        return Ok(directory);
    }
    let are_own = query::nodes(&run.draft)?.iter().all(|row| GroupId::of(row.node.member.replica) == GroupId::ROOT);
    ensure(are_own, "a node has a number of 200,000 or more, and those numbers belong to other groups")?;
    let records_backups = run.command.logic >= LOGIC_WITH_BACKUP_RECORDS;
    // The stamps of the groups must be above the marks of a root that was restored without any.
    let generation = groups::recovery::generation(&run.draft)?;
    let directory = DirectoryRow { changed: run.order(0), records_backups, generation, ..DirectoryRow::default() };
    run.draft.put_row(place::DIRECTORY, &directory);
    run.draft.put_row(place::group(GroupId::ROOT), &groups::root_row());
    Ok(directory)
}

/// The first bucket of a location whose route matches, or its goal.
fn find_bucket(run: &Run<'_>, location: &str, matches: impl Fn(&Route) -> bool) -> Result<Option<String>, ReadError> {
    let mut buckets = query::buckets(&run.draft)?.into_iter();
    let found = buckets.find(|(_, row)| {
        let mut routes = row.route().into_iter().chain(row.plan().map(|plan| &plan.goal));
        routes.any(|route| route.location == location && matches(route))
    });
    Ok(found.map(|(name, _)| name))
}

pub(super) fn invalid(reason: String) -> Stop {
    Refusal::Invalid(reason).into()
}

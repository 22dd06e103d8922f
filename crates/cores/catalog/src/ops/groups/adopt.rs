//! `*` A restored root and the running groups: learning where they are, and adopting those that its backup predates.

use types::groups::{Adoption, GROUP_ID_MAX, GroupInfo, GroupRefusal, GroupState, Item, Profile, Subject};
use types::limits::BUCKETS_MAX;
use types::state::ReadError;
use types::{GroupId, ReplicaId};

use super::shard::store;
use super::{directory, outbox};
use crate::context::{Run, Stop};
use crate::groups::{self, exchange, subject};
use crate::logic::LOGIC_WITH_BACKUP_RECORDS;
use crate::ops::notify::copy_rules;
use crate::ops::standing::touch_map;
use crate::ops::{retained, routes};
use crate::rows::key::{self, groups as place};
use crate::rows::notify::RulesRow;
use crate::rows::{BucketRow, GroupRow, Hosting, Row, ShardState};
use crate::{notify, query};

/// An expected group gets an outbox at once, so no revocation is acknowledged without it, and no new group gets its number.
pub(super) fn rejoin(run: &mut Run<'_>, founder: ReplicaId, running: &[GroupInfo]) -> Result<(), Stop> {
    directory::enable(run)?;
    for info in running {
        let mut row = match groups::group(&run.draft, info.id)? {
            Some(row) if row.state == GroupState::Removed => continue,
            Some(row) if row.is_following() => row,
            _ => {
                let (name, regions) = (free_name(run, info.id, &info.name)?, info.regions.clone());
                GroupRow {
                    profile: Profile { group: info.id, added: run.order(0), name, regions },
                    ..expected(run, info.id)
                }
            }
        };
        if !info.members.is_empty() {
            row.members.clone_from(&info.members);
        }
        row.highest = info.members.iter().map(|node| node.member.replica).fold(row.highest, ReplicaId::max);
        run.draft.put_row(place::group(info.id), &row);
    }
    for row in groups::groups(&run.draft)?.into_iter().filter(GroupRow::is_following) {
        run.draft.put_row(place::group(row.profile.group), &GroupRow { is_unheard: true, ..row });
    }
    directory::begin_generation(run, founder)
}

/// The group gets no delivery before the last page, because a full copy would orphan the buckets of later pages.
pub(super) fn adopt(run: &mut Run<'_>, Adoption { report, profile, buckets }: &Adoption) -> Result<(), Stop> {
    if !exchange::is_adoptable(&run.draft, report)? {
        return Err(GroupRefusal::OutOfOrder.into());
    }
    directory::enable(run)?;
    let known = groups::group(&run.draft, report.group)?.filter(GroupRow::is_following);
    let mut row = known.unwrap_or_else(|| expected(run, report.group));
    if let Some(profile) = profile {
        row.profile = Profile { name: free_name(run, report.group, &profile.name)?, ..profile.clone() };
    }
    (row.fence, row.highest) = (report.founder, row.highest.max(report.highest));
    row.members.clone_from(&report.members);
    row.is_unheard = true;
    let mut total = run.draft.count(&key::all_buckets(), BUCKETS_MAX)?;
    for item in buckets {
        if total < BUCKETS_MAX && adopt_bucket(run, report.group, item)? {
            (total, row.buckets) = (total + 1, row.buckets + 1);
        }
    }
    if buckets.is_empty() {
        row.adoption = None;
    }
    outbox::begin_term(run, row, report.position.term)?;
    Ok(touch_map(run)?)
}

/// Returns whether the root has the bucket now. Otherwise it becomes an orphan: its name is taken, or it is sharded, and the
/// other shards may be gone.
fn adopt_bucket(run: &mut Run<'_>, group: GroupId, item: &Item) -> Result<bool, Stop> {
    let (Subject::Bucket(name), [bucket, settings @ .., rules]) = (&item.subject, &item.rows[..]) else {
        return Ok(false);
    };
    if bucket.0.is_empty() || query::bucket(&run.draft, name)?.is_some() {
        return Ok(false);
    }
    let row = BucketRow::from_value(&bucket.0)?;
    let route = row.route().filter(|route| route.groups() == [group] && row.shard_state() == ShardState::Open);
    let Some(route) = route.cloned() else { return Ok(false) };
    // The bucket's creation has used up what an earlier bucket of the name had left.
    retained::take_quota(run, name)?;
    let visited = row.hosting.as_ref().map(|hosting| hosting.visited.clone()).unwrap_or_default();
    if !visited.is_empty() {
        routes::remember_owners(run, name, &visited)?;
    }
    // No backup that this root knows has the bucket's moves.
    let handed_over = (run.command.logic >= LOGIC_WITH_BACKUP_RECORDS && route.has_moved()).then_some(run.timestamp);
    let hosting = Some(Box::new(Hosting { route, visited, handed_over, here: GroupId::ROOT, ..Hosting::default() }));
    run.draft.put_row(key::bucket(name), &BucketRow { hosting, history: None, ..row });
    for (place, value) in subject::places(&item.subject).into_iter().skip(1).zip(settings) {
        store(&mut run.draft, place, value)?;
    }
    if !rules.0.is_empty() {
        let (mut rules, targets) = (RulesRow::from_value(&rules.0)?.current().to_vec(), notify::targets(&run.draft)?);
        rules.retain(|rule| targets.iter().any(|known| known.target.name == rule.target));
        copy_rules(run, name, &rules)?;
    }
    Ok(true)
}

/// The row of a group that has yet to send its profile and its buckets.
fn expected(run: &Run<'_>, group: GroupId) -> GroupRow {
    let (first, adoption) = (group.first_replica(), Some(run.order(0)));
    GroupRow { state: GroupState::Forming, size: 1, fence: first, highest: first, adoption, ..GroupRow::default() }
}

/// The backup may have another group of the name, which was removed since.
fn free_name(run: &Run<'_>, group: GroupId, wanted: &str) -> Result<String, ReadError> {
    let mut others = groups::groups(&run.draft)?;
    others.retain(|row| row.state != GroupState::Removed && row.profile.group != group);
    let mut names =
        [wanted.to_owned()].into_iter().chain((group.0..=2 * GROUP_ID_MAX).map(|number| format!("group-{number}")));
    Ok(names.find(|name| others.iter().all(|row| row.profile.name != *name)).unwrap_or_default())
}

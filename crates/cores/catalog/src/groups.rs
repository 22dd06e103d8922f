//! Queries about the groups of a cluster (`docs/internals/formats/groups.md`). Unless a function says otherwise, it reads the root's state.

pub mod backups;
pub mod exchange;
mod lookup;
pub mod moves;
pub mod recovery;
pub mod schedule;
pub(crate) mod subject;

pub(crate) use lookup::{directory, generation};
pub use lookup::{group, groups, is_enabled, orphans, route, standing};

use core::ops::ControlFlow;

use types::groups::{GroupInfo, GroupOp, GroupState, Inheritance, Location, Map, MoveStep, Profile, Route, Subject};
use types::identity::IdentityChange;
use types::notify::Notify;
use types::state::{ReadError, StateRead};
use types::{GroupId, Op, OrderKey, Outcome, ReplicaId, Timestamp};

use crate::check;
use crate::query::{self, row};
use crate::rows::key::groups as place;
use crate::rows::{FormerOwnersRow, GroupRow, OutboxRow, RetainedRouteRow, Row, TaskKind, TaskRow};
use lookup::{members, rows};

/// Whether only the root executes an operation. Other groups refuse it with `WrongGroup`.
#[must_use]
pub fn is_root_only(op: &Op) -> bool {
    use GroupOp::{Deliver, Move, Pledge, Purge, Quarantine, Release, Restored, SpendToken, Suspend};
    match op {
        Op::Group(op) => match &**op {
            Move { step, .. } => {
                matches!(
                    step,
                    MoveStep::Start(_)
                        | MoveStep::Cancel { .. }
                        | MoveStep::Inherit { .. }
                        | MoveStep::Introduce { .. }
                )
            }
            SpendToken { .. } | Restored { .. } | Deliver { .. } | Pledge(_) | Suspend | Purge(_) => false,
            Quarantine | Release => false,
            _ => true,
        },
        Op::Operate(types::command::Operate::SetStrict(_)) => true,
        _ => subject::changed_by(op).is_some(),
    }
}

/// Whether a restored root refuses an operation until it has recovered the rows that groups copy.
///
/// A node's own key, which has no principal, is the exception: an operator who has no key of the backup needs it to skip a group.
#[must_use]
pub fn needs_recovered_rows(op: &Op, principal: &str) -> bool {
    subject::changed_by(op).is_some() && !(principal.is_empty() && matches!(op, Op::PutAccessKey(_)))
}

/// Whether a restored root has given the number of the group that `added` began to another group.
pub fn is_number_reused(state: &dyn StateRead, id: GroupId, added: OrderKey) -> Result<bool, ReadError> {
    Ok(group(state, id)?.is_some_and(|row| row.adoption.is_none() && row.profile.added != added))
}

/// The groups that have not reported this cluster version. The root's version must not be raised above theirs.
pub fn groups_below(state: &dyn StateRead, logic: u32) -> Result<Vec<GroupRow>, ReadError> {
    Ok(groups(state)?.into_iter().filter(|row| row.is_following() && row.logic < logic).collect())
}

/// All locations, by name.
pub fn locations(state: &dyn StateRead) -> Result<Vec<Location>, ReadError> {
    rows(state, place::ALL_LOCATIONS)
}

/// The location of buckets that are created without one; `None` for the root.
pub fn default_location(state: &dyn StateRead) -> Result<Option<String>, ReadError> {
    Ok(directory(state)?.and_then(|directory| directory.default_location))
}

/// The one `LocationConstraint` that is accepted without being a location; `None` while there is no location.
pub fn s3_region(state: &dyn StateRead) -> Result<Option<String>, ReadError> {
    let mut has_location = false;
    query::visit_prefix(state, place::ALL_LOCATIONS, |_, _| {
        has_location = true;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(directory(state)?.filter(|_| has_location).map(|directory| directory.s3_region))
}

/// The route that a deleted bucket has left to its name. It counts only while its location exists.
pub fn retained_route(state: &dyn StateRead, bucket: &str) -> Result<Option<Route>, ReadError> {
    let Some(RetainedRouteRow { route, .. }) = row(state, &place::retained_route(bucket))? else { return Ok(None) };
    Ok(row::<Location>(state, &place::location(&route.location))?.map(|_| route))
}

/// [`Map::version`], with one read; `None` unless [`is_enabled`].
pub fn map_version(state: &dyn StateRead) -> Result<Option<OrderKey>, ReadError> {
    Ok(directory(state)?.map(|directory| directory.changed))
}

/// The map. This scans all buckets. Only the consensus core can decode an epoch, so the caller names the root's members.
pub fn map(state: &dyn StateRead, root_members: &[ReplicaId]) -> Result<Map, ReadError> {
    let directory = directory(state)?.unwrap_or_default();
    let root = GroupRow { members: members(state, root_members)?, ..root_row() };
    let others = groups(state)?.into_iter().filter(|row| row.profile.group != GroupId::ROOT);
    let present = [root].into_iter().chain(others).filter(|row| row.state != GroupState::Removed);
    let info = |GroupRow { profile, state, members, .. }| {
        let Profile { group: id, name, regions, .. } = profile;
        GroupInfo { id, name, regions, state, members }
    };
    let buckets = query::buckets(state)?.into_iter().filter_map(|(name, row)| Some((name, row.hosting?.route)));
    Ok(Map {
        version: directory.changed,
        groups: present.map(info).collect(),
        locations: locations(state)?,
        default_location: directory.default_location,
        buckets: buckets.collect(),
        inheritances: inheritances(state)?,
    })
}

/// The ledgers of which a present group has a whole or partial copy.
pub fn inheritances(state: &dyn StateRead) -> Result<Vec<Inheritance>, ReadError> {
    let all = groups(state)?;
    let is_present = |id: &GroupId| all.iter().any(|row| row.profile.group == *id && row.state != GroupState::Removed);
    let describe = |row: &GroupRow| {
        let heir = row.heir.filter(is_present)?;
        Some(Inheritance { group: row.profile.group, name: row.profile.name.clone(), heir, is_retired: row.is_retired })
    };
    Ok(all.iter().filter_map(describe).collect())
}

/// The groups whose state or ledger may name objects of a bucket with this name: its owners, and those of deleted buckets.
pub fn erasure_groups(state: &dyn StateRead, bucket: &str) -> Result<Vec<GroupId>, ReadError> {
    let present = owners_and_heirs(state, bucket)?.into_iter().filter(|row| row.state != GroupState::Removed);
    let mut found: Vec<GroupId> = present.map(|row| row.profile.group).collect();
    found.sort_unstable();
    Ok(if found.is_empty() { vec![GroupId::ROOT] } else { found })
}

/// The removed owners of a bucket with this name whose heirs a restore of the root may have forgotten.
pub fn owners_with_unknown_heirs(state: &dyn StateRead, bucket: &str) -> Result<Vec<GroupId>, ReadError> {
    let is_restored = directory(state)?.is_some_and(|directory| directory.generation.is_some());
    let mut owners = owners_and_heirs(state, bucket)?;
    owners.retain(|row| is_restored && row.state == GroupState::Removed && row.heir.is_none());
    Ok(owners.iter().map(|row| row.profile.group).collect())
}

fn owners_and_heirs(state: &dyn StateRead, bucket: &str) -> Result<Vec<GroupRow>, ReadError> {
    let mut owners = directory(state)?.unwrap_or_default().former_of_any;
    if let Some(row) = query::bucket(state, bucket)? {
        owners.extend(row.route().map_or_else(|| vec![GroupId::ROOT], Route::groups));
    }
    if check::is_bucket_name(bucket) {
        owners.extend(row::<FormerOwnersRow>(state, &place::former_owners(bucket))?.unwrap_or_default().0);
    }
    let (mut rest, mut found) = (groups(state)?, Vec::new());
    // An heir stands in for a removed group, and may have passed on a part of the ledger before it was removed itself.
    while let Some(at) = rest.iter().position(|row| owners.contains(&row.profile.group)) {
        let row = rest.remove(at);
        owners.extend(row.heir.filter(|_| row.state == GroupState::Removed));
        found.push(row);
    }
    Ok(found)
}

/// When the oldest entry that a group has not confirmed was appended. After an overflow, the oldest that is left.
pub fn oldest_pending(state: &dyn StateRead, id: GroupId) -> Result<Option<Timestamp>, ReadError> {
    let Some(outbox) = group(state, id)?.map(|row| row.outbox).filter(|outbox| outbox.pending() > 0) else {
        return Ok(None);
    };
    let oldest = outbox.confirmed.max(outbox.floor()) + 1;
    Ok(row::<OutboxRow>(state, &place::outbox_entry(id, oldest))?.map(|entry| entry.at))
}

/// The confirmations that the response to a command waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wait {
    /// Whether the command must not be acknowledged without them. A new key, role or target takes no right away, and need not wait.
    pub is_required: bool,
    /// Each group, and the outbox entry that it must confirm.
    pub groups: Vec<(GroupId, u64)>,
}

/// What the response to an executed command waits for. Refusals and retries wait too: `NoSuchAccessKey` also tells the client that
/// the key is revoked, although the first attempt may still be in an outbox.
pub fn awaited(state: &dyn StateRead, op: &Op) -> Result<Option<Wait>, ReadError> {
    // A deletion is a task, and has nothing to wait for if it is refused.
    let subject = subject::changed_by(op).filter(|_| !matches!(op, Op::DeleteBucket(_)));
    let Some(subject) = subject else { return Ok(None) };
    let mut behind = recipients(state, &subject)?;
    behind.retain(|row| row.outbox.pending() > 0);
    // A former owner serves nothing. It gets a span again only with a later delivery.
    if let (Subject::Bucket(bucket), false) = (&subject, behind.is_empty()) {
        let route = route(state, bucket)?.unwrap_or_default();
        behind.retain(|row| route.has(row.profile.group));
    }
    let groups: Vec<(GroupId, u64)> = behind.iter().map(|row| (row.profile.group, row.outbox.head)).collect();
    if groups.is_empty() {
        return Ok(None);
    }
    let is_new = match op {
        Op::PutAccessKey(put) => query::access_key(state, &put.access_key)?.is_some_and(|row| row.created.is_none()),
        Op::ChangeIdentity(change) => match &**change {
            IdentityChange::PutKey(put) => put.replaces.is_none(),
            IdentityChange::PutRole(role) => {
                query::role(state, &role.name)?.is_some_and(|row| row.created == row.order)
            }
            IdentityChange::PutKmsKey(_) | IdentityChange::DeleteKmsKey(_) => false,
            IdentityChange::DeleteRole(_) | IdentityChange::Rotate(_) => false,
        },
        Op::Notify(notify) => matches!(**notify, Notify::PutTarget { replaces: false, .. }),
        _ => false,
    };
    Ok(Some(Wait { is_required: !is_new, groups }))
}

/// The groups that a response still waits for.
pub fn unconfirmed(state: &dyn StateRead, wait: &Wait) -> Result<Vec<Profile>, ReadError> {
    let mut behind = Vec::new();
    for (id, sequence) in &wait.groups {
        let row = group(state, *id)?.filter(|row| row.is_following() && row.outbox.confirmed < *sequence);
        behind.extend(row.map(|row| row.profile));
    }
    Ok(behind)
}

/// What became of a command that returned [`Outcome::Pending`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TaskStatus {
    /// These groups have not reported on it.
    Waiting(Vec<Profile>),
    /// The outcome for the client.
    Finished(Outcome),
    /// It was given up, or so many tasks have finished since that its outcome is forgotten.
    Cancelled,
}

/// The status of a task.
pub fn task(state: &dyn StateRead, task: OrderKey) -> Result<TaskStatus, ReadError> {
    let Some(row) = row::<TaskRow>(state, &place::task(task))? else { return Ok(TaskStatus::Cancelled) };
    if let Some(outcome) = row.outcome {
        return Ok(TaskStatus::Finished(outcome));
    }
    let profiles = groups(state)?.into_iter().map(|group| group.profile);
    Ok(TaskStatus::Waiting(profiles.filter(|profile| row.waiting.contains(&profile.group)).collect()))
}

/// The unfinished deletions of buckets, oldest first. Each keeps its bucket's shards closed.
pub fn pending_closes(state: &dyn StateRead) -> Result<Vec<OrderKey>, ReadError> {
    let (mut buckets, mut closes) = (Vec::new(), Vec::new());
    query::visit_prefix(state, place::ALL_TASKS, |_, value| {
        let task = TaskRow::from_value(value)?;
        buckets.extend(task.outcome.is_none().then_some(task.bucket));
        Ok(ControlFlow::Continue(()))
    })?;
    for bucket in buckets {
        if let Some(row) = query::bucket(state, &bucket)? {
            closes.extend(row.task().filter(|task| matches!(task.kind, TaskKind::Close { .. })).map(|task| task.order));
        }
    }
    Ok(closes)
}

/// The root's own row, before it has buckets with a route.
pub(crate) fn root_row() -> GroupRow {
    let profile = Profile { group: GroupId::ROOT, name: types::groups::ROOT_NAME.to_owned(), ..Profile::default() };
    GroupRow { profile, state: GroupState::Complete, size: 1, ..GroupRow::default() }
}

/// The groups that copy a subject.
pub(crate) fn recipients(state: &dyn StateRead, subject: &Subject) -> Result<Vec<GroupRow>, ReadError> {
    if !is_enabled(state)? {
        return Ok(Vec::new());
    }
    let mut rows = groups(state)?;
    rows.retain(GroupRow::is_following);
    if let Subject::Bucket(bucket) = subject {
        let hosting = query::bucket(state, bucket)?.and_then(|row| row.hosting);
        rows.retain(|row| hosting.as_ref().is_some_and(|hosting| hosting.is_copied_by(row.profile.group)));
    }
    Ok(rows)
}

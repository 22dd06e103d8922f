//! Changes the members of a running group, one change at a time (`docs/internals/consensus.md`).

pub(crate) mod bodies;
pub(crate) mod drain;
pub(crate) mod forget;
mod learner;
pub(crate) mod policy;
pub(crate) mod secure;
pub(crate) mod succession;

use std::sync::Arc;
use std::time::Duration;

use catalog::query;
use dace::{Membership, Reconfig, ReconfigError};
use placement::guard::{FewHolders, few_holders};
use placement::health::quorum::is_quorum;
use placement::policy::faults_for;
use placement::sites::holders_for_change;
use tokio::sync::oneshot;
use types::versions::LOGIC_WITH_SITES;
use types::{CommandId, Epoch, Op, Outcome, ReplicaId};

use crate::error::{ChangeError, WriteError};
use crate::group::handle::Group;
use crate::group::identity::faults_of;
use crate::group::inbox::{Changing, Submitted};
use crate::net::requests::Request;

/// What a member does besides voting (`docs/sites.md#arbiters`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MemberRole {
    /// Stores large bodies, and may hold leases and be a home.
    #[default]
    Full,
    /// Holds no large bodies, leases or homes.
    Arbiter,
}

/// What is to change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// This node becomes a full member.
    Add(ReplicaId),
    /// This node becomes an arbiter.
    AddArbiter(ReplicaId),
    /// This member gets the role.
    SetRole(ReplicaId, MemberRole),
    /// This member leaves, or this node, which has only joined, is forgotten.
    Remove(ReplicaId),
    /// The second takes the place and the role of the first.
    Replace(ReplicaId, ReplicaId),
    /// So many may fail.
    Faults(u32),
    /// The same members go on with the newest version of the logic that all of them have.
    Upgrade,
}

impl Change {
    /// The change that makes `node` a member with `role`.
    #[must_use]
    pub fn add_as(node: ReplicaId, role: MemberRole) -> Self {
        match role {
            MemberRole::Full => Self::Add(node),
            MemberRole::Arbiter => Self::AddArbiter(node),
        }
    }
}

/// How long to wait for a member that did not respond to become suspected, before asking it again.
const SUSPECTED_WITHIN: Duration = Duration::from_secs(5);
/// How long it is tried to have enough members hold all bodies.
const HELD_WITHIN: Duration = Duration::from_secs(20);
/// How long an upgrade of the root waits for the reports of groups that were upgraded a moment ago.
const REPORTED_WITHIN: Duration = Duration::from_secs(10);
/// How long a change is waited for.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node that cannot be reached is waited for: it may have joined a moment ago.
const ABSENT_AFTER: Duration = Duration::from_secs(5);

/// Whether the members are already as a change wants them.
fn is_done(present: &Membership, change: Change) -> bool {
    match change {
        Change::Add(new) | Change::AddArbiter(new) => present.has(new),
        Change::SetRole(member, MemberRole::Full) => present.is_holder(member),
        Change::SetRole(member, MemberRole::Arbiter) => present.is_arbiter(member),
        Change::Remove(old) => !present.has(old),
        Change::Replace(old, new) => present.has(new) && !present.has(old),
        Change::Faults(_) | Change::Upgrade => false,
    }
}

/// The next epoch that a change asks for. `chosen` are the failures to tolerate, if an operator has set them.
fn next(present: &Membership, change: Change, chosen: Option<u32>) -> Result<Reconfig, ChangeError> {
    let (mut members, mut arbiters) = (present.members.clone(), present.arbiters.clone());
    let leave = |members: &mut Vec<ReplicaId>, node: ReplicaId| {
        let at = members.binary_search(&node).map_err(|_| ChangeError::NoMember(node))?;
        members.remove(at);
        Ok::<(), ChangeError>(())
    };
    let enter = |members: &mut Vec<ReplicaId>, node: ReplicaId| match members.binary_search(&node) {
        Ok(_) => Err(ChangeError::Member(node)),
        Err(at) => {
            members.insert(at, node);
            Ok(())
        }
    };
    let mut f = None;
    match change {
        Change::Add(node) => enter(&mut members, node)?,
        Change::AddArbiter(node) => {
            enter(&mut members, node)?;
            arbiters.push(node);
        }
        Change::SetRole(node, _) if !present.has(node) => return Err(ChangeError::NoMember(node)),
        Change::SetRole(node, role) => {
            arbiters.retain(|arbiter| *arbiter != node);
            arbiters.extend((role == MemberRole::Arbiter).then_some(node));
            f = Some(present.f);
        }
        Change::Remove(node) if members == [node] => return Err(ChangeError::Last(node)),
        Change::Remove(node) => leave(&mut members, node)?,
        Change::Replace(old, new) => {
            leave(&mut members, old)?;
            enter(&mut members, new)?;
            arbiters.extend(present.is_arbiter(old).then_some(new));
            f = Some(present.f);
        }
        Change::Faults(faults) => f = Some(faults),
        Change::Upgrade => f = Some(present.f),
    }
    let most = faults_of(members.len());
    let f = f.unwrap_or(faults_for(members.len(), chosen));
    if f > most || (f == 0 && members.len() > 2) {
        return Err(ChangeError::Faults { members: members.len(), most });
    }
    arbiters.retain(|arbiter| members.contains(arbiter));
    arbiters.sort_unstable();
    match few_holders(members.len() - arbiters.len(), f, arbiters.len() > present.arbiters.len()) {
        Some(FewHolders::None) => Err(ChangeError::NoHolder),
        Some(FewHolders::One) => Err(ChangeError::OneHolder),
        None => Ok(Reconfig { members, f, logic: present.logic, arbiters }),
    }
}

/// Fails unless the group's engine and cluster version know arbiters.
fn check_arbiter_support(group: &Group) -> Result<(), ChangeError> {
    let has = group.cluster.logic();
    if group.host.config.engine != crate::config::Engine::Dace {
        Err(ChangeError::ArbiterWithRaft)
    } else if has < LOGIC_WITH_SITES {
        Err(ChangeError::Unready { has, needed: LOGIC_WITH_SITES })
    } else {
        Ok(())
    }
}

/// Writes the entry by which a handover shows the key of a new member: that of its admission does not ([`ledger::handover::node_put`]).
async fn confirm_key(group: &Group, node: ReplicaId) -> Result<(), ChangeError> {
    let Some(row) = group.members.nodes()?.into_iter().find(|row| row.node.member.replica == node) else {
        return Ok(());
    };
    execute_patiently(group, Op::PutNode(row.node)).await.map(drop)
}

/// Writes an operation, and retries while the node is overloaded.
async fn execute_patiently(group: &Group, op: Op) -> Result<Outcome, ChangeError> {
    let began = tokio::time::Instant::now();
    loop {
        match group.writes.execute("", op.clone()).await {
            Err(WriteError::SlowDown(_)) if began.elapsed() < CHANGE_TIMEOUT => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            outcome => return Ok(outcome?),
        }
    }
}

/// A new cluster gets its second member, and starts with the autopilot on unless an operator has set a mode.
async fn start_autopilot(group: &Group) -> Result<(), ChangeError> {
    let is_unset = group.state.read(|rows| catalog::autopilot::mode(rows))?.is_none();
    if is_unset && group.host.config.engine == crate::config::Engine::Dace {
        let set = types::command::Autopilot::SetMode(autopilot::DEFAULT_MODE);
        execute_patiently(group, Op::Autopilot(set)).await?;
    }
    Ok(())
}

/// Changes the members. Returns when the new epoch has begun here, and as many of its members as must have all bodies of
/// large objects. Whoever leaves has to run until then, unless it is lost.
/// With `force`, objects that cannot be copied do not stop the change. `guard` may refuse it for the members that it replaces.
pub(crate) async fn change(
    group: &Group,
    change: Change,
    force: bool,
    guard: &(dyn Fn() -> Result<(), ChangeError> + Sync),
) -> Result<Arc<Membership>, ChangeError> {
    group.readiness.check_soon().await?;
    let present = group.members.current();
    if is_done(&present, change) {
        // Whoever asks again may have been told that members lacked bodies.
        waive(force, secure_epoch(group, &present).await)?;
        if let Change::Replace(..) | Change::SetRole(..) = change {
            return Ok(present);
        }
    }
    if let Change::AddArbiter(_) | Change::SetRole(_, MemberRole::Arbiter) = change {
        check_arbiter_support(group)?;
    }
    if let Change::Add(node) | Change::AddArbiter(node) | Change::Replace(_, node) = change {
        let is_founder = group.identity.is_founder(node);
        let is_known = is_founder || group.members.nodes()?.iter().any(|row| row.node.member.replica == node);
        if !is_known {
            return Err(ChangeError::Unknown(node));
        }
        let epoch = group.state.read(|rows| query::epoch(rows))?;
        let was_member = epoch.map_or(is_founder, |row| row.ever.contains(&node));
        if was_member && !group.members.current().has(node) {
            return Err(ChangeError::Spent(node));
        }
    }
    if let Change::Add(node) | Change::AddArbiter(node) | Change::Replace(_, node) = change
        && node != group.identity.replica
    {
        // What cannot be is refused before anything is fetched for it.
        next(&group.members.current(), change, None)?;
        forget::check_not_forgotten(group, node)?;
        learner::await_learned(&group.host, &group.links, node).await?;
        Box::pin(confirm_key(group, node)).await?;
        // The state transfer may have taken hours. The write of the key has brought the local state up to date.
        forget::check_not_forgotten(group, node)?;
    }
    // Others may have changed the members meanwhile.
    let present = group.members.current();
    guard()?;
    let mut next = next(&present, change, policy::chosen_faults(group, &present)?)?;
    // A group of one may hold rows of a higher version than that of its epoch.
    let logic = group.cluster.logic();
    let (newest, silent) = logic_of(group, &next.members, logic, change == Change::Upgrade).await?;
    // A higher version cannot be undone, so a change of the tolerance must not bring it along.
    let newest = if let Change::Faults(_) = change { logic } else { newest };
    next.logic = limit_by_groups(group, newest, logic, change == Change::Upgrade).await?;
    if change == Change::Upgrade && next.logic == present.logic {
        return Err(ChangeError::Upgraded(present.logic));
    }
    // The core counts connected members too, but the last frames of a dead one can clear its suspicion for a moment.
    let connected = next.members.len() - silent;
    if !is_quorum(connected, next.members.len(), next.f) {
        let needed = next.members.len() - next.f as usize;
        return Err(ReconfigError::Connected { needed, connected }.into());
    }
    Box::pin(check_permit(group, &present, change)).await?;
    if change != Change::Upgrade {
        Box::pin(policy::preserve(group, &present, change)).await?;
    }
    // A member that becomes an arbiter gives up its bodies like one that leaves. An arbiter that leaves may still have some.
    let stay: Vec<ReplicaId> = present.members.iter().copied().filter(|of| next.members.contains(of)).collect();
    if stay.len() < present.members.len() || matches!(change, Change::SetRole(_, MemberRole::Arbiter)) {
        let secured = if Box::pin(may_copy_later(group, &present, change, force)).await {
            Ok(())
        } else if next.logic >= catalog::LOGIC_WITH_VAULTS {
            Box::pin(secure::before(group, &next.holders(), next.f)).await
        } else {
            have_bodies(group, &stay, holders_for_change(next.f, stay.len())).await
        };
        waive(force, secured)?;
        // The permit may have been granted while the bodies were copied.
        Box::pin(check_permit(group, &present, change)).await?;
    }
    if present.entry.is_none() && present.members.len() == 1 && next.members.len() > 1 {
        Box::pin(start_autopilot(group)).await?;
    }
    let membership = Box::pin(drain_and_enter(group, &present, next)).await?;
    match change {
        Change::Faults(_) => Box::pin(policy::choose_faults(group, &membership)).await?,
        Change::Upgrade => {}
        // The change has brought a higher cluster version along, so the policy may not have been recorded before it.
        _ if membership.logic > logic && membership.has(group.identity.replica) => {
            Box::pin(policy::preserve(group, &present, change)).await?;
        }
        _ => {}
    }
    // Covers the objects that were written meanwhile, a higher `f`, and the copies of a dead member.
    waive(force, secure_epoch(group, &membership).await)?;
    Ok(membership)
}

/// The replacement of a dead member removes no copy that can be read, and the group lacks a vote until the epoch changes.
/// So the copying waits, unless some object may survive only on that member's disks.
async fn may_copy_later(group: &Group, present: &Membership, change: Change, force: bool) -> bool {
    let Change::Replace(old, _) = change else { return false };
    // A member behind a full link runs, although a request to it may wait for long.
    let is_down = || old != group.identity.replica && !group.links.may_be_up(old);
    present.logic >= catalog::LOGIC_WITH_VAULTS
        && is_down()
        && (force || secure::are_all_readable_without(group, present, old).await)
        && is_down()
}

/// The maintenance permit was granted for the present roles and `f`. With fewer full members or a lower `f`, stopping its
/// holder could fail writes. A removal holds the permit itself.
async fn check_permit(group: &Group, present: &Membership, change: Change) -> Result<(), ChangeError> {
    let demoted = match change {
        Change::SetRole(member, MemberRole::Arbiter) => Some(member),
        Change::Faults(faults) if faults < present.f => None,
        _ => return Ok(()),
    };
    group.reads.catch_up_shared().await?;
    let holder = group.state.read(|rows| query::maintenance(rows))?.map(|row| row.member);
    match holder {
        Some(holder) if present.has(holder) && Some(holder) != demoted => Err(ChangeError::InMaintenance(holder)),
        _ => Ok(()),
    }
}

/// Drains the member that `next` leaves out, if there is one, and then enters that epoch.
async fn drain_and_enter(group: &Group, present: &Membership, next: Reconfig) -> Result<Arc<Membership>, ChangeError> {
    let leaving = present.members.iter().copied().find(|member| !next.members.contains(member));
    let draining = leaving.filter(|_| next.logic >= catalog::LOGIC_WITH_DRAINS);
    if let Some(member) = draining {
        drain::wait(group, member).await;
    }
    let entered = enter(group, present.epoch, next).await;
    // A pending change may still remove the member.
    if let Some(member) = draining.filter(|_| !matches!(entered, Ok(_) | Err(ChangeError::Pending))) {
        drain::cancel(group, member).await;
    }
    entered
}

/// Proposes the epoch after `base`, and waits until it has begun here. The members, and the copies that were made for them,
/// are only right if no other change came in between.
async fn enter(group: &Group, base: Epoch, next: Reconfig) -> Result<Arc<Membership>, ChangeError> {
    let mut memberships = group.members.subscribe();
    let (epoch, id) = propose(group, base, next).await?;
    let begun = memberships.wait_for(|membership| membership.epoch > epoch);
    // The proposal is in the journal now, and the members decide it whenever enough of them are connected.
    let begun = tokio::time::timeout(CHANGE_TIMEOUT, begun).await.map_err(|_| ChangeError::Pending)?;
    let membership = begun.map_err(|_| ChangeError::Pending)?.clone();
    match membership.entry {
        Some(entry) if entry.reconfig == id => Ok(membership),
        _ => Err(ChangeError::Overtaken(membership.epoch.0)),
    }
}

/// Gives the members of the present epoch the copies that they need.
async fn secure_epoch(group: &Group, membership: &Membership) -> Result<(), ChangeError> {
    if membership.logic >= catalog::LOGIC_WITH_VAULTS {
        return Box::pin(secure::after(group)).await;
    }
    have_bodies(group, &membership.members, holders_for_change(membership.f, membership.members.len())).await
}

fn waive(force: bool, secured: Result<(), ChangeError>) -> Result<(), ChangeError> {
    match secured {
        Err(error @ (ChangeError::Objects(_) | ChangeError::Unsecured(_) | ChangeError::Bodies { .. })) => {
            tracing::warn!(%error, force, "objects are blocking a membership change");
            if force { Ok(()) } else { Err(error) }
        }
        other => other,
    }
}

/// Returns the newest cluster version that all of `members` support, and how many of them are current members that did not
/// respond on their link.
async fn logic_of(
    group: &Group,
    members: &[ReplicaId],
    present: u32,
    is_upgrade: bool,
) -> Result<(u32, usize), ChangeError> {
    let (mut newest, mut silent, mut older) = (catalog::LOGIC_VERSION, 0, Vec::new());
    for node in members.iter().copied().filter(|node| *node != group.identity.replica) {
        // One that cannot be reached has the present one, as a member; as a new node it is refused later.
        let Some(link) = group.links.link_to(node) else {
            if is_upgrade {
                return Err(ChangeError::Absent(node));
            }
            newest = newest.min(present);
            silent += usize::from(group.members.current().has(node));
            continue;
        };
        let request = Request::logic();
        let ask = || request.send(link.as_ref(), CHANGE_TIMEOUT);
        let (began, must_answer) = (tokio::time::Instant::now(), present > 1 && group.members.current().has(node));
        let mut answer = ask().await;
        // A member that has just died counts as reachable until it is suspected, which takes longer on a busy machine.
        // Going on before that could start an epoch without a quorum.
        while answer.is_err()
            && tokio::time::timeout(SUSPECTED_WITHIN, is_suspected(group, node)).await.is_err()
            && must_answer
        {
            if began.elapsed() >= CHANGE_TIMEOUT {
                return Err(ChangeError::Absent(node));
            }
            answer = ask().await;
        }
        silent += usize::from(must_answer && (answer.is_err() || group.links.measure_of(node).is_stalled()));
        // Builds that do not know the question have the first. A member has what the group goes by, whatever became of it.
        let otherwise = if group.members.current().has(node) { present } else { 1 };
        let has = answer.unwrap_or(otherwise);
        if has < present {
            return Err(ChangeError::Outdated { node, has, needed: present });
        }
        newest = newest.min(has);
        older.extend((has == present).then(|| format!("r{node}")));
    }
    if is_upgrade && present < catalog::LOGIC_VERSION && !older.is_empty() {
        return Err(ChangeError::HeldBack { version: present, nodes: older.join(", ") });
    }
    Ok((newest.max(present), silent))
}

/// The root keeps its `present` cluster version until every other group has the `newest`.
async fn limit_by_groups(group: &Group, newest: u32, present: u32, is_upgrade: bool) -> Result<u32, ChangeError> {
    if newest == present || !group.cluster.is_root() {
        return Ok(newest);
    }
    let began = tokio::time::Instant::now();
    loop {
        let below = group.state.read_shared(|rows| catalog::groups::groups_below(rows, newest))?;
        if below.is_empty() {
            return Ok(newest);
        }
        if !is_upgrade {
            return Ok(present);
        }
        if began.elapsed() >= REPORTED_WITHIN {
            let names: Vec<String> = below.into_iter().map(|row| row.profile.name).collect();
            return Err(ChangeError::GroupsOutdated { groups: names.join(", "), needed: newest });
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until a node is suspected.
async fn is_suspected(group: &Group, node: ReplicaId) {
    while !group.members.is_suspected(node) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Proposes an epoch, as soon as the one before the present one is over.
async fn propose(group: &Group, base: Epoch, next: Reconfig) -> Result<(Epoch, CommandId), ChangeError> {
    let began = tokio::time::Instant::now();
    loop {
        let (answer, answered) = oneshot::channel();
        group.inbox.request(&group.host, Submitted::Change(Changing { base, next: next.clone(), answer }))?;
        match answered.await.map_err(|_| group.host.stop_error())? {
            Err(ChangeError::Unfinished(_)) if began.elapsed() < CHANGE_TIMEOUT => {}
            Err(ChangeError::Absent(_)) if began.elapsed() < ABSENT_AFTER => {}
            proposed => return proposed,
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// So many of these members are to have all bodies. One that has just become a member needs a moment.
async fn have_bodies(group: &Group, members: &[ReplicaId], needed: usize) -> Result<(), ChangeError> {
    let began = tokio::time::Instant::now();
    loop {
        let (held, reason) = bodies::hold_everywhere(group, members, needed).await;
        if held >= needed {
            return Ok(());
        }
        if began.elapsed() >= HELD_WITHIN {
            return Err(ChangeError::Bodies {
                held,
                needed,
                reason: reason.map(|error| error.to_string()).unwrap_or_default(),
            });
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn next(present: &Membership, change: Change) -> Result<Reconfig, ChangeError> {
        super::next(present, change, None)
    }

    fn of(members: &[u32], f: u32) -> Membership {
        let members = members.iter().copied().map(ReplicaId).collect();
        Membership { epoch: Epoch(1), members, f, logic: 1, entry: None, arbiters: Vec::new() }
    }

    fn after(present: &Membership, change: Change) -> (Vec<u32>, u32) {
        let next = next(present, change).unwrap();
        (next.members.iter().map(|member| member.0).collect(), next.f)
    }

    #[test]
    fn groups_grow_and_shrink_and_survive_what_they_can() {
        assert_eq!(after(&of(&[1], 0), Change::Add(ReplicaId(2))), (vec![1, 2], 0));
        assert_eq!(after(&of(&[1, 3], 0), Change::Add(ReplicaId(2))), (vec![1, 2, 3], 1));
        assert_eq!(
            after(&of(&[1, 2, 3, 4, 5], 1), Change::Replace(ReplicaId(2), ReplicaId(9))),
            (vec![1, 3, 4, 5, 9], 1)
        );
        assert_eq!(after(&of(&[1, 2, 3], 1), Change::Remove(ReplicaId(1))), (vec![2, 3], 0));
        assert_eq!(after(&of(&[1, 2, 3, 4, 5], 1), Change::Faults(2)), (vec![1, 2, 3, 4, 5], 2));
    }

    #[test]
    fn every_change_keeps_the_roles_of_the_other_members() {
        let present = Membership { arbiters: vec![ReplicaId(5)], ..of(&[1, 2, 3, 4, 5], 1) };
        for (change, expected) in [
            (Change::Add(ReplicaId(6)), vec![5]),
            (Change::AddArbiter(ReplicaId(6)), vec![5, 6]),
            (Change::Remove(ReplicaId(1)), vec![5]),
            (Change::Remove(ReplicaId(5)), vec![]),
            (Change::Replace(ReplicaId(1), ReplicaId(6)), vec![5]),
            (Change::Replace(ReplicaId(5), ReplicaId(6)), vec![6]),
            (Change::Faults(2), vec![5]),
            (Change::Upgrade, vec![5]),
            (Change::SetRole(ReplicaId(2), MemberRole::Arbiter), vec![2, 5]),
            (Change::SetRole(ReplicaId(5), MemberRole::Full), vec![]),
        ] {
            let arbiters: Vec<u32> = next(&present, change).unwrap().arbiters.iter().map(|node| node.0).collect();
            assert_eq!(arbiters, expected, "{change:?}");
        }
        assert_eq!(after(&present, Change::SetRole(ReplicaId(5), MemberRole::Full)), (vec![1, 2, 3, 4, 5], 1));
    }

    #[test]
    fn enough_full_members_must_remain() {
        let demote = |node| Change::SetRole(ReplicaId(node), MemberRole::Arbiter);
        let three = Membership { arbiters: vec![ReplicaId(3)], ..of(&[1, 2, 3], 1) };
        assert!(matches!(next(&three, demote(2)), Err(ChangeError::OneHolder)));
        assert!(matches!(next(&three, demote(4)), Err(ChangeError::NoMember(_))));
        assert_eq!(after(&three, Change::Remove(ReplicaId(2))), (vec![1, 3], 0));
        let two = Membership { arbiters: vec![ReplicaId(3)], ..of(&[1, 3], 0) };
        assert!(matches!(next(&two, Change::AddArbiter(ReplicaId(4))), Err(ChangeError::OneHolder)));
        assert!(matches!(next(&two, Change::Remove(ReplicaId(1))), Err(ChangeError::NoHolder)));
        assert!(matches!(next(&two, demote(1)), Err(ChangeError::NoHolder)));
    }

    #[test]
    fn what_makes_no_group_is_refused() {
        let three = of(&[1, 2, 3], 1);
        assert!(matches!(next(&three, Change::Add(ReplicaId(3))), Err(ChangeError::Member(_))));
        assert!(matches!(next(&three, Change::Remove(ReplicaId(4))), Err(ChangeError::NoMember(_))));
        assert!(matches!(next(&of(&[1], 0), Change::Remove(ReplicaId(1))), Err(ChangeError::Last(_))));
        assert!(matches!(next(&three, Change::Faults(0)), Err(ChangeError::Faults { .. })));
        assert!(matches!(next(&three, Change::Faults(2)), Err(ChangeError::Faults { .. })));
    }
}

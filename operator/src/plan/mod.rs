//! Decides the next step for the members of one Kubernetes cluster. A pure function of what was just observed, so an
//! operator that restarts at any point continues where it stopped.
//!
//! A volume claim is the record that a member is wanted here. The store is the only authority on who is a member.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use api::cluster::MemberRole;

/// Members below which a store is not shrunk: with fewer it tolerates no failure.
pub const FLOOR: usize = 3;
/// The same for full members: with fewer, large bodies have one copy.
pub const FULL_FLOOR: usize = 2;

/// Numbers the members of one Kubernetes cluster. The number of a node that has joined is never used again.
pub type Serial = u32;

#[derive(Clone, Debug, Default)]
pub struct Observed {
    pub desired: usize,
    /// `None` leaves the roles of members alone.
    pub role: Option<MemberRole>,
    pub finalizes_upgrades: bool,
    /// The store has responded at least once. From then on it is never created again.
    pub is_initialised: bool,
    /// Members or gateways have not yet reconnected to a member that has just started.
    pub is_reconnecting: bool,
    pub members: BTreeMap<Serial, Resources>,
    /// `None` if no local member has a quorum.
    pub store: Option<Store>,
}

/// What Kubernetes has of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    pub claim: Claim,
    /// The Secret with which it creates or joins the store.
    pub has_ticket: bool,
    /// The claim records that the operator asked for this member's permit. An unmarked permit is an administrator's.
    pub is_marked: bool,
    /// The claim records the role, so that a pod gets the right size even while the store does not respond.
    pub is_arbiter: bool,
    pub pod: Option<Pod>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Claim {
    #[default]
    Missing,
    Present,
    /// The volume is lost or empty, or its member has been down for too long.
    Failed,
    Deleting,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pod {
    pub state: PodState,
    /// Its specification has changed, or its Kubernetes node is being drained.
    pub is_outdated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodState {
    /// Unscheduled, pulling its image, or waiting after a crash.
    Waiting,
    /// Running, and perhaps voting, but not ready.
    Running,
    Ready,
    /// Evicted by the kubelet, or exited with 0. It will not start again.
    Ended,
    Deleting,
}

/// What the store knows. Serials are those of this Kubernetes cluster.
#[derive(Clone, Debug, Default)]
pub struct Store {
    /// Members in all regions.
    pub size: usize,
    /// Arbiters in all regions.
    pub arbiter_count: usize,
    pub members: BTreeSet<Serial>,
    pub arbiters: BTreeSet<Serial>,
    /// Nodes that have joined and are not members yet.
    pub joined: BTreeSet<Serial>,
    pub departed: BTreeSet<Serial>,
    /// The local member that holds the maintenance permit.
    pub permit: Option<Serial>,
    pub can_upgrade: bool,
    /// The store cannot lose another member, for example because a disk is lost, or does not know whether it can.
    pub lacks_redundancy: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    CreateClaim(Serial),
    /// The ticket of the first local member: create the store, or join it with an invitation.
    CreateFirstTicket(Serial),
    CreateTicket(Serial),
    CreatePod(Serial),
    MarkInitialised,
    Add(Serial),
    AddArbiter(Serial),
    SetRole(Serial, MemberRole),
    /// Copies the role from the store to the claim.
    RecordRole(Serial, MemberRole),
    /// The store gives the new member the role of the old one.
    Replace {
        old: Serial,
        new: Serial,
    },
    /// Removes the holder of the permit, if the store would still grant the permit.
    Remove(Serial),
    /// Deletes the pod of the holder if the store would still grant the permit, and otherwise returns the permit.
    Restart(Serial),
    Mark(Serial),
    TakePermit(Serial),
    ReturnPermit(Serial),
    Unmark(Serial),
    DeleteTicket(Serial),
    DeletePod(Serial),
    DeleteClaim(Serial),
    Upgrade,
    WaitForStore,
    WaitFor(Serial),
    WaitForLinks,
    /// An administrator has taken the permit for this member.
    WaitForPermit(Serial),
    Settled,
}

impl Step {
    pub fn is_wait(self) -> bool {
        matches!(self, Self::WaitForStore | Self::WaitFor(_) | Self::WaitForLinks | Self::WaitForPermit(_))
    }
}

/// The next step.
pub fn next(seen: &Observed) -> Step {
    let step = match &seen.store {
        None => without_store(seen),
        Some(_) if !seen.is_initialised => Some(Step::MarkInitialised),
        Some(store) => clean_up(seen, store)
            .or_else(|| record_role(seen, store))
            .or_else(|| restore_pods(seen))
            .or_else(|| return_permit(seen, store))
            .or_else(|| grow(seen, store))
            .or_else(|| shrink(seen, store))
            .or_else(|| restart(seen, store))
            .or_else(|| change_role(seen, store))
            .or_else(|| finish(seen, store)),
    };
    let step = match step.unwrap_or(Step::Settled) {
        Step::TakePermit(serial) if seen.is_reconnecting && is_ready(seen, serial) => Step::WaitForLinks,
        // A settled store allows an eviction.
        Step::Settled if seen.is_reconnecting => Step::WaitForLinks,
        Step::SetRole(..) if seen.is_reconnecting => Step::WaitForLinks,
        step => step,
    };
    seen.store.as_ref().and_then(|store| update_marks(seen, store, step)).unwrap_or(step)
}

/// The local members to have: as desired, unless the store would then fall below [`FLOOR`] or [`FULL_FLOOR`].
pub fn target(seen: &Observed, store: &Store) -> usize {
    let mut removable = store.size.saturating_sub(FLOOR);
    if store.members != store.arbiters {
        removable = removable.min(store.size.saturating_sub(store.arbiter_count + FULL_FLOOR));
    }
    seen.desired.max(store.members.len().saturating_sub(removable))
}

/// Whether Kubernetes may evict one member without the permit. Node autoscalers never remove a node otherwise.
///
/// A disruption budget sees only local pods, so all members must be here. The budget closes before any other step is
/// performed, and the observation before a restart then shows an eviction that came first.
pub fn allows_eviction(seen: &Observed, step: Step) -> bool {
    let is_safe = |store: &Store| store.size >= FLOOR && store.members.len() == store.size && store.permit.is_none();
    step == Step::Settled && seen.store.as_ref().is_some_and(|store| is_safe(store) && !store.lacks_redundancy)
}

fn without_store(seen: &Observed) -> Option<Step> {
    if !seen.is_initialised {
        match seen.members.iter().next() {
            None => return Some(Step::CreateClaim(1)),
            Some((&first, found)) if found.claim == Claim::Missing => return Some(Step::CreateClaim(first)),
            Some((&first, found)) if !found.has_ticket => return Some(Step::CreateFirstTicket(first)),
            Some(_) => {}
        }
    }
    rejoin(seen).or_else(|| restore_pods(seen)).or(Some(Step::WaitForStore))
}

/// A site that has lost its only member cannot ask the store for a token. So an administrator supplies a ticket under that
/// member's name, and the node that joins with it takes the member's place.
fn rejoin(seen: &Observed) -> Option<Step> {
    let (&serial, found) = seen.members.first_key_value().filter(|_| seen.members.len() == 1)?;
    (found.has_ticket && found.claim == Claim::Missing && found.pod.is_none()).then_some(Step::CreateClaim(serial))
}

/// Deletes what belongs to nodes that are not members and will not become any.
fn clean_up(seen: &Observed, store: &Store) -> Option<Step> {
    seen.members.iter().find_map(|(&serial, found)| {
        let is_member = store.members.contains(&serial);
        // A newcomer that has joined is added even if it is no longer needed, because that change may be under way.
        let is_needless = !store.joined.contains(&serial)
            && store.members.len() >= target(seen, store)
            && lost(seen, store).is_none();
        let is_over = !is_member && (store.departed.contains(&serial) || found.claim != Claim::Present || is_needless);
        if is_over && matches!(found.claim, Claim::Present | Claim::Failed) {
            Some(Step::DeleteClaim(serial))
        } else if is_over && found.pod.is_some_and(|pod| pod.state != PodState::Deleting) {
            Some(Step::DeletePod(serial))
        } else {
            (found.has_ticket && (is_member || is_over)).then_some(Step::DeleteTicket(serial))
        }
    })
}

/// Starts missing pods, and replaces those that are down and cannot recover as they are. Neither needs a quorum.
fn restore_pods(seen: &Observed) -> Option<Step> {
    seen.members.iter().find_map(|(&serial, found)| match found.pod {
        None if found.claim == Claim::Present => {
            let is_unknown = seen
                .store
                .as_ref()
                .is_some_and(|store| !store.members.contains(&serial) && !store.joined.contains(&serial));
            Some(if is_unknown && !found.has_ticket { Step::CreateTicket(serial) } else { Step::CreatePod(serial) })
        }
        Some(Pod { state: PodState::Ended, .. } | Pod { state: PodState::Waiting, is_outdated: true }) => {
            (found.claim == Claim::Present).then_some(Step::DeletePod(serial))
        }
        _ => None,
    })
}

/// Marks a claim before `step` takes its member's permit, and unmarks it once the permit is neither held nor wanted.
fn update_marks(seen: &Observed, store: &Store, step: Step) -> Option<Step> {
    seen.members.iter().find_map(|(&serial, found)| {
        let is_wanted = step == Step::TakePermit(serial);
        if found.is_marked {
            (!is_wanted && store.permit != Some(serial)).then_some(Step::Unmark(serial))
        } else {
            is_wanted.then_some(Step::Mark(serial))
        }
    })
}

fn return_permit(seen: &Observed, store: &Store) -> Option<Step> {
    let holder = own_permit(seen, store)?;
    let found = pod(seen, holder).filter(|pod| pod.state == PodState::Ready)?;
    // A member that has failed since the permit was taken postpones the restart, and may need the permit itself.
    let is_over = !found.is_outdated || other_down(seen, store, holder).is_some();
    let is_leaving = store.members.len() > target(seen, store);
    (is_over && !is_leaving).then_some(Step::ReturnPermit(holder))
}

/// Adds members, and replaces those whose volume is gone.
fn grow(seen: &Observed, store: &Store) -> Option<Step> {
    let lost = lost(seen, store);
    let is_newcomer =
        |(serial, found): &(&Serial, &Resources)| found.claim == Claim::Present && !store.members.contains(serial);
    if let Some((&new, found)) = seen.members.iter().find(is_newcomer) {
        let is_running = found.pod.is_some_and(|pod| matches!(pod.state, PodState::Running | PodState::Ready));
        return Some(match lost {
            _ if !store.joined.contains(&new) && !found.has_ticket => Step::CreateTicket(new),
            _ if !store.joined.contains(&new) || !is_running => Step::WaitFor(new),
            Some(old) => Step::Replace { old, new },
            None if seen.role == Some(MemberRole::Arbiter) => Step::AddArbiter(new),
            None => Step::Add(new),
        });
    }
    let (present, target) = (store.members.len(), target(seen, store));
    // A lost member is replaced even when the store is to shrink: the survivors must not be fewer than a quorum needs.
    (present < target || lost.is_some()).then(|| {
        let used = [&store.members, &store.joined, &store.departed].into_iter().flatten().chain(seen.members.keys());
        Step::CreateClaim(used.max().map_or(1, |highest| highest + 1))
    })
}

fn shrink(seen: &Observed, store: &Store) -> Option<Step> {
    if store.members.len() <= target(seen, store) {
        return None;
    }
    if let Some(holder) = own_permit(seen, store) {
        return Some(Step::Remove(holder));
    }
    let victim = store.members.iter().copied().max_by_key(|serial| (!is_ready(seen, *serial), *serial))?;
    Some(store.permit.map_or(Step::TakePermit(victim), Step::WaitForPermit))
}

/// Restarts outdated pods, one at a time.
fn restart(seen: &Observed, store: &Store) -> Option<Step> {
    let is_due =
        |serial: Serial| pod(seen, serial).is_some_and(|pod| pod.is_outdated && pod.state != PodState::Deleting);
    if let Some(holder) = own_permit(seen, store) {
        return Some(if is_due(holder) { Step::Restart(holder) } else { Step::WaitFor(holder) });
    }
    let due = store.members.iter().copied().filter(|serial| is_due(*serial));
    let first = due.max_by_key(|serial| (!is_ready(seen, *serial), *serial))?;
    let wait = store.permit.map(Step::WaitForPermit).or(other_down(seen, store, first).map(Step::WaitFor));
    Some(wait.unwrap_or(Step::TakePermit(first)))
}

/// Changes one member's role while all local members are ready. Restarts come first, because the change may need a newer image
/// or a larger pod.
fn change_role(seen: &Observed, store: &Store) -> Option<Step> {
    let wanted = seen.role?;
    let first = store.members.iter().copied().find(|serial| role_of(store, *serial) != wanted)?;
    let down = store.members.iter().copied().find(|serial| !is_ready(seen, *serial));
    let wait = store.permit.map(Step::WaitForPermit).or(down.map(Step::WaitFor));
    Some(wait.unwrap_or(Step::SetRole(first, wanted)))
}

fn record_role(seen: &Observed, store: &Store) -> Option<Step> {
    store.members.iter().find_map(|&serial| {
        let found = seen.members.get(&serial).filter(|found| found.claim == Claim::Present)?;
        (found.is_arbiter != store.arbiters.contains(&serial)).then(|| Step::RecordRole(serial, role_of(store, serial)))
    })
}

fn role_of(store: &Store, serial: Serial) -> MemberRole {
    if store.arbiters.contains(&serial) { MemberRole::Arbiter } else { MemberRole::Full }
}

fn finish(seen: &Observed, store: &Store) -> Option<Step> {
    let down = store.members.iter().copied().find(|serial| !is_ready(seen, *serial));
    down.map(Step::WaitFor).or((store.can_upgrade && seen.finalizes_upgrades).then_some(Step::Upgrade))
}

fn lost(seen: &Observed, store: &Store) -> Option<Serial> {
    store
        .members
        .iter()
        .copied()
        .find(|serial| seen.members.get(serial).is_none_or(|found| found.claim != Claim::Present))
}

/// The holder of the permit, if the operator took it.
fn own_permit(seen: &Observed, store: &Store) -> Option<Serial> {
    store.permit.filter(|holder| seen.members.get(holder).is_some_and(|found| found.is_marked))
}

fn other_down(seen: &Observed, store: &Store, serial: Serial) -> Option<Serial> {
    store.members.iter().copied().find(|other| *other != serial && !is_ready(seen, *other))
}

fn pod(seen: &Observed, serial: Serial) -> Option<Pod> {
    seen.members.get(&serial)?.pod
}

fn is_ready(seen: &Observed, serial: Serial) -> bool {
    pod(seen, serial).is_some_and(|pod| pod.state == PodState::Ready)
}

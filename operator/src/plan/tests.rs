//! Runs two planners against a model of one store and two Kubernetes clusters.
//!
//! The planner keeps no state, so an operator's death is a step that was planned and never performed. Observing and
//! performing are separate events, so each operator also acts on observations that the other has outdated.

use proptest::prelude::*;

use super::*;

type Node = (usize, Serial);

#[derive(Clone, Debug, Default)]
struct Site {
    seen: Observed,
    planned: Option<Step>,
}

#[derive(Clone, Debug, Default)]
struct World {
    sites: [Site; 2],
    members: BTreeSet<Node>,
    arbiters: BTreeSet<Node>,
    role_changes: usize,
    joined: BTreeSet<Node>,
    departed: BTreeSet<Node>,
    /// Members that have not restarted since they were added. They vote before a probe finds them ready.
    added: BTreeSet<Node>,
    permit: Option<Node>,
    /// The member for which an administrator has taken the permit.
    by_hand: Option<Node>,
    stores_created: usize,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Observe(usize),
    Perform(usize),
    KillOperator(usize),
    Kubelet(usize),
    Scale(usize, usize),
    NewImage(usize),
    LoseVolume(usize, usize),
    TakeByHand(usize, usize),
    ReturnByHand,
}

impl World {
    fn is_up(&self, (site, serial): Node) -> bool {
        let state = pod(&self.sites[site].seen, serial).map(|pod| pod.state);
        state == Some(PodState::Ready) || (state == Some(PodState::Running) && self.added.contains(&(site, serial)))
    }

    fn down(&self) -> usize {
        self.members.iter().filter(|node| !self.is_up(**node)).count()
    }

    fn faults(&self) -> usize {
        self.members.len().saturating_sub(1) / 2
    }

    fn observe(&self, site: usize) -> Observed {
        let local = |nodes: &BTreeSet<Node>| nodes.iter().filter(|node| node.0 == site).map(|node| node.1).collect();
        let responds = self.down() <= self.faults()
            && self.members.iter().any(|node| node.0 == site && is_ready(&self.sites[site].seen, node.1));
        let store = responds.then(|| Store {
            size: self.members.len(),
            members: local(&self.members),
            arbiter_count: self.arbiters.len(),
            arbiters: local(&self.arbiters),
            joined: local(&self.joined),
            departed: local(&self.departed),
            permit: self.permit.filter(|node| node.0 == site && self.members.contains(node)).map(|node| node.1),
            can_upgrade: false,
            lacks_redundancy: false,
        });
        Observed { store, ..self.sites[site].seen.clone() }
    }

    fn resources(&mut self, (site, serial): Node) -> &mut Resources {
        self.sites[site].seen.members.entry(serial).or_default()
    }

    fn add(&mut self, node: Node) {
        self.members.insert(node);
        self.added.insert(node);
    }

    fn leave(&mut self, node: Node) {
        self.members.remove(&node);
        self.arbiters.remove(&node);
        self.departed.insert(node);
    }

    /// Whether the store grants the permit, or confirms it to its holder.
    fn grants(&self, node: Node) -> bool {
        let others_down = self.down() - usize::from(!self.is_up(node));
        self.permit.is_none_or(|holder| holder == node || !self.members.contains(&holder))
            && others_down < self.faults().max(1)
    }

    fn delete_pod(&mut self, node: Node) {
        let stops_member = self.members.contains(&node) && self.is_up(node);
        assert!(!stops_member || self.permit == Some(node), "a member was stopped without the permit");
        self.resources(node).pod.iter_mut().for_each(|pod| pod.state = PodState::Deleting);
        assert!(!stops_member || self.down() <= self.faults().max(1), "more members are down than may fail");
    }

    fn perform(&mut self, site: usize, step: Step) {
        let has_quorum = self.down() <= self.faults();
        if let Step::Restart(serial) | Step::Remove(serial) | Step::ReturnPermit(serial) = step {
            assert_ne!(self.by_hand, Some((site, serial)), "{step:?} used an administrator's permit");
        }
        match step {
            Step::CreateClaim(serial) => self.resources((site, serial)).claim = Claim::Present,
            Step::CreateFirstTicket(serial) | Step::CreateTicket(serial) => {
                self.resources((site, serial)).has_ticket = true
            }
            Step::DeleteTicket(serial) => self.resources((site, serial)).has_ticket = false,
            Step::CreatePod(serial) => {
                self.added.remove(&(site, serial));
                self.resources((site, serial)).pod = Some(Pod { state: PodState::Waiting, is_outdated: false });
            }
            Step::MarkInitialised => self.sites[site].seen.is_initialised = true,
            Step::Add(new) if has_quorum && self.joined.remove(&(site, new)) => self.add((site, new)),
            Step::Replace { old, new } if has_quorum && self.joined.remove(&(site, new)) => {
                self.add((site, new));
                if self.arbiters.contains(&(site, old)) {
                    self.arbiters.insert((site, new));
                }
                self.leave((site, old));
            }
            Step::AddArbiter(new) if has_quorum && self.joined.remove(&(site, new)) => {
                self.add((site, new));
                self.arbiters.insert((site, new));
            }
            Step::SetRole(serial, role) if has_quorum => {
                self.role_changes += 1;
                self.arbiters.remove(&(site, serial));
                self.arbiters.extend((role == MemberRole::Arbiter).then_some((site, serial)));
            }
            Step::RecordRole(serial, role) => self.resources((site, serial)).is_arbiter = role == MemberRole::Arbiter,
            Step::Remove(serial) if has_quorum => {
                assert_eq!(self.permit, Some((site, serial)), "a removal needs the permit");
                if self.grants((site, serial)) {
                    self.leave((site, serial));
                    assert!(self.members.len() >= FLOOR, "the store shrank below the floor");
                    assert!(self.down() <= self.faults(), "more members are down than may fail");
                }
            }
            Step::Restart(serial) if has_quorum && self.grants((site, serial)) => self.delete_pod((site, serial)),
            Step::Restart(serial) if has_quorum && self.permit == Some((site, serial)) => self.permit = None,
            Step::Mark(serial) => self.resources((site, serial)).is_marked = true,
            Step::Unmark(serial) => self.resources((site, serial)).is_marked = false,
            Step::TakePermit(serial) if has_quorum && self.grants((site, serial)) => self.permit = Some((site, serial)),
            Step::ReturnPermit(serial) if has_quorum && self.permit == Some((site, serial)) => self.permit = None,
            Step::DeleteClaim(serial) => {
                assert!(!self.members.contains(&(site, serial)), "a member's volume was deleted");
                self.resources((site, serial)).claim = Claim::Deleting;
            }
            Step::DeletePod(serial) => self.delete_pod((site, serial)),
            _ => {}
        }
    }

    /// Moves every pod and claim of a site one step on.
    fn kubelet(&mut self, site: usize) {
        for (serial, found) in self.sites[site].seen.members.clone() {
            let node = (site, serial);
            let state = match found.pod.map(|pod| pod.state) {
                None | Some(PodState::Deleting) => None,
                Some(_) if found.claim == Claim::Failed => Some(PodState::Waiting),
                Some(PodState::Waiting) => Some(PodState::Running),
                Some(_) if self.members.contains(&node) => Some(PodState::Ready),
                Some(_) => {
                    if found.has_ticket && !self.departed.contains(&node) {
                        self.enter(node);
                    }
                    Some(PodState::Running)
                }
            };
            let claim = if found.claim == Claim::Deleting && state.is_none() { Claim::Missing } else { found.claim };
            let pod = found.pod.zip(state).map(|(pod, state)| Pod { state, ..pod });
            *self.resources(node) =
                Resources { claim, pod, is_arbiter: found.is_arbiter && claim != Claim::Missing, ..found };
        }
        self.sites[site].seen.members.retain(|_, found| *found != Resources::default());
    }

    fn enter(&mut self, node: Node) {
        match (self.sites[node.0].seen.is_initialised, node.0) {
            (false, 0) => {
                self.stores_created += 1;
                self.members.insert(node);
            }
            _ if self.members.is_empty() || self.down() > self.faults() => {}
            (false, _) => self.add(node),
            (true, _) => drop(self.joined.insert(node)),
        }
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Observe(site) => self.sites[site].planned = Some(next(&self.observe(site))),
            Event::Perform(site) => {
                if let Some(step) = self.sites[site].planned.take() {
                    self.perform(site, step);
                }
            }
            Event::KillOperator(site) => self.sites[site].planned = None,
            // The moment between seeing a waiting pod and deleting it is not modelled: the kubelet cannot be held back.
            Event::Kubelet(site) if matches!(self.sites[site].planned, Some(Step::DeletePod(_))) => {}
            Event::Kubelet(site) => self.kubelet(site),
            Event::Scale(site, members) => self.sites[site].seen.desired = members,
            Event::NewImage(site) => {
                let pods = self.sites[site].seen.members.values_mut().filter_map(|found| found.pod.as_mut());
                pods.for_each(|pod| pod.is_outdated = true);
            }
            Event::LoseVolume(site, index) => self.lose_volume(site, index),
            Event::TakeByHand(site, index) => self.take_by_hand(site, index),
            Event::ReturnByHand => {
                let taken = self.by_hand.take();
                self.permit = self.permit.filter(|holder| Some(*holder) != taken);
            }
        }
        assert!(self.stores_created <= 1, "a second store was created");
    }

    /// Only where the store tolerates it, and where the operator keeps a member to talk to.
    fn lose_volume(&mut self, site: usize, index: usize) {
        let local: Vec<Node> = self.members.iter().copied().filter(|node| node.0 == site).collect();
        let leaving = usize::from(matches!(self.sites[site].planned, Some(Step::Remove(_))));
        if self.down() == 0 && self.faults() > 0 && local.len() > 1 + leaving {
            let found = self.resources(local[index % local.len()]);
            found.claim = Claim::Failed;
            found.pod.iter_mut().for_each(|pod| pod.state = PodState::Waiting);
        }
    }

    /// Not while the operator asks for the same member's permit: the store does not record who asked.
    fn take_by_hand(&mut self, site: usize, index: usize) {
        let Some(node) = self.members.iter().copied().filter(|node| node.0 == site).nth(index) else { return };
        let is_contested = self.resources(node).is_marked || self.sites[site].planned == Some(Step::Mark(node.1));
        if !is_contested && self.grants(node) {
            (self.permit, self.by_hand) = (Some(node), Some(node));
        }
    }

    fn settle(&mut self) {
        self.apply(Event::ReturnByHand);
        for _ in 0..500 {
            for site in 0..2 {
                [Event::Observe(site), Event::Perform(site), Event::Kubelet(site)]
                    .into_iter()
                    .for_each(|event| self.apply(event));
            }
            if (0..2).all(|site| next(&self.observe(site)) == Step::Settled) {
                return;
            }
        }
        panic!("the operators did not settle: {self:#?}");
    }
}

fn event() -> impl Strategy<Value = Event> {
    let site = 0..2_usize;
    prop_oneof![
        12 => site.clone().prop_map(Event::Observe),
        12 => site.clone().prop_map(Event::Perform),
        8 => site.clone().prop_map(Event::Kubelet),
        2 => site.clone().prop_map(Event::KillOperator),
        1 => (site.clone(), 1..5_usize).prop_map(|(site, members)| Event::Scale(site, members)),
        1 => site.clone().prop_map(Event::NewImage),
        1 => (site.clone(), 0..4_usize).prop_map(|(site, index)| Event::TakeByHand(site, index)),
        2 => Just(Event::ReturnByHand),
        1 => (site, 0..4_usize).prop_map(|(site, index)| Event::LoseVolume(site, index)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 250,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn two_operators_stay_safe_and_settle(starts_settled: bool, events in prop::collection::vec(event(), 0..400)) {
        let mut world = World::default();
        (world.sites[0].seen.desired, world.sites[1].seen.desired) = (3, 2);
        if starts_settled {
            world.settle();
        }
        events.into_iter().for_each(|event| world.apply(event));
        world.settle();
        let desired: usize = world.sites.iter().map(|site| site.seen.desired).sum();
        prop_assert!((desired..=desired.max(FLOOR)).contains(&world.members.len()));
        prop_assert!(world.permit.is_none_or(|holder| !world.members.contains(&holder)));
        for site in &world.sites {
            prop_assert!(site.seen.members.values().all(|found| !found.is_marked));
            let is_current = |found: &Resources| found.pod.is_none_or(|pod| !pod.is_outdated);
            prop_assert!(site.seen.members.values().all(is_current));
        }
    }
}

/// Three ready, outdated members, of which the third holds the permit.
fn with_permit(is_marked: bool) -> Observed {
    let pod = Some(Pod { state: PodState::Ready, is_outdated: true });
    let member = Resources { claim: Claim::Present, pod, ..Resources::default() };
    Observed {
        desired: 3,
        is_initialised: true,
        members: BTreeMap::from([(1, member), (2, member), (3, Resources { is_marked, ..member })]),
        store: Some(Store { size: 3, members: BTreeSet::from([1, 2, 3]), permit: Some(3), ..Store::default() }),
        ..Observed::default()
    }
}

#[test]
fn the_holder_is_not_restarted_after_another_member_has_failed() {
    let mut seen = with_permit(true);
    assert_eq!(next(&seen), Step::Restart(3));
    seen.members.entry(1).or_default().pod = Some(Pod { state: PodState::Waiting, is_outdated: false });
    assert_eq!(next(&seen), Step::ReturnPermit(3));
}

#[test]
fn an_administrators_permit_is_neither_used_nor_returned() {
    let mut seen = with_permit(false);
    assert_eq!(next(&seen), Step::WaitForPermit(3));
    seen.members.values_mut().filter_map(|found| found.pod.as_mut()).for_each(|pod| pod.is_outdated = false);
    assert_eq!(next(&seen), Step::Settled);
}

#[test]
fn a_store_whose_volumes_are_all_gone_is_not_created_again() {
    assert_eq!(next(&Observed { desired: 3, is_initialised: true, ..Observed::default() }), Step::WaitForStore);
}

#[test]
fn no_member_stops_while_others_reconnect() {
    let mut seen = Observed { is_reconnecting: true, ..with_permit(false) };
    seen.store.iter_mut().for_each(|store| store.permit = None);
    assert_eq!(next(&seen), Step::WaitForLinks);
    seen.is_reconnecting = false;
    assert_eq!(next(&seen), Step::Mark(3));
}

#[test]
fn only_a_settled_store_without_other_regions_allows_an_eviction() {
    let allows = |size, permit, step| {
        let mut seen = with_permit(false);
        seen.store.iter_mut().for_each(|store| (store.size, store.permit) = (size, permit));
        allows_eviction(&seen, step)
    };
    assert!(allows(3, None, Step::Settled));
    assert!(!allows(5, None, Step::Settled));
    assert!(!allows(3, Some(1), Step::Settled));
    assert!(!allows(3, None, Step::Mark(3)));
}

#[test]
fn a_store_that_lacks_redundancy_allows_no_eviction() {
    let mut seen = with_permit(false);
    seen.store.iter_mut().for_each(|store| (store.permit, store.lacks_redundancy) = (None, true));
    assert!(!allows_eviction(&seen, Step::Settled));
}

#[test]
fn a_site_changes_its_role_and_keeps_it_when_it_grows_or_replaces_a_member() {
    let mut world = World::default();
    (world.sites[0].seen.desired, world.sites[1].seen.desired) = (3, 1);
    world.settle();
    world.sites[1].seen.role = Some(MemberRole::Arbiter);
    world.settle();
    world.apply(Event::Scale(1, 2));
    world.settle();
    world.apply(Event::LoseVolume(1, 0));
    world.settle();
    assert_eq!(world.arbiters, BTreeSet::from([(1, 2), (1, 3)]));
    assert_eq!(world.role_changes, 1, "new members were never full members");
    assert!(world.resources((1, 3)).is_arbiter);

    world.apply(Event::Scale(0, 1));
    world.sites[1].seen.role = None;
    world.settle();
    assert_eq!((world.members.len(), world.arbiters.len()), (FULL_FLOOR + 2, 2));

    world.sites[1].seen.role = Some(MemberRole::Full);
    world.settle();
    assert!(world.arbiters.is_empty() && !world.resources((1, 3)).is_arbiter);
}

#[test]
fn a_change_of_role_waits_for_restarts_maintenance_and_failed_members() {
    let mut seen = Observed { role: Some(MemberRole::Arbiter), ..with_permit(true) };
    assert_eq!(next(&seen), Step::Restart(3));
    seen.members.values_mut().filter_map(|found| found.pod.as_mut()).for_each(|pod| pod.is_outdated = false);
    seen.members.entry(3).or_default().is_marked = false;
    assert_eq!(next(&seen), Step::WaitForPermit(3));
    seen.store.iter_mut().for_each(|store| store.permit = None);
    assert_eq!(next(&seen), Step::SetRole(1, MemberRole::Arbiter));
    seen.members.entry(2).or_default().pod = Some(Pod { state: PodState::Running, is_outdated: false });
    assert_eq!(next(&seen), Step::WaitFor(2));
}

#[test]
fn the_only_member_of_a_site_rejoins_with_an_administrators_ticket() {
    let mut seen = Observed { desired: 1, is_initialised: true, ..Observed::default() };
    assert_eq!(next(&seen), Step::WaitForStore);
    seen.members.entry(2).or_default().has_ticket = true;
    assert_eq!(next(&seen), Step::CreateClaim(2));
    seen.members.entry(2).or_default().claim = Claim::Present;
    assert_eq!(next(&seen), Step::CreatePod(2));

    // The store lists the name twice: as a member, and as the node that has left.
    seen.members.entry(2).or_default().pod = Some(Pod { state: PodState::Ready, is_outdated: false });
    seen.store = Some(Store { size: 5, members: [2].into(), departed: [2].into(), ..Store::default() });
    assert_eq!(next(&seen), Step::DeleteTicket(2));
    seen.members.entry(2).or_default().has_ticket = false;
    assert_eq!(next(&seen), Step::Settled);
}

//! The model of everything that holds pieces: members, the disks of a single node, and vaults, with their regions and states.
//!
//! [`tolerates`](crate::tolerance::tolerates) evaluates a rule on it, and a [guard](crate::guard) applies a change to a copy.

use std::collections::{BTreeMap, BTreeSet};

use types::ReplicaId;
use types::storage::Rule;

use crate::layout::Roster;
use crate::policy::{chosen_faults, faults_for};
use crate::sites::Sites;
use crate::stripe::Stripe;

/// What a holder can do now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// It serves reads and takes writes.
    Up,
    /// It serves reads and, as a member, votes. It has no space for a write.
    Full,
    /// It is unreachable, stalled, failing or not ready.
    Down,
}

/// An external vault.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Vault {
    /// Its name in rules.
    pub name: String,
    /// Its region.
    pub region: String,
    /// Its state.
    pub state: State,
}

/// The holders of one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Holders {
    /// The members, with their regions, roles and relative capacities.
    pub sites: Sites,
    /// The states of the members. One that is left out is up.
    pub states: BTreeMap<ReplicaId, State>,
    /// The disks of a single node, except draining ones. In a cluster, the disks of a member fail together, and are left out.
    pub disks: Vec<State>,
    /// The vaults that rules may use. The members store the bodies of a rule that names none of them.
    pub vaults: Vec<Vault>,
}

/// A change of the holders.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change<'a> {
    /// A member is stopped for a while.
    Stop(ReplicaId),
    /// A member leaves.
    Remove(ReplicaId),
    /// A node in this region takes the place of a member.
    Replace(ReplicaId, &'a str),
    /// A member becomes an arbiter.
    Demote(ReplicaId),
    /// The disk with this index takes no more pieces.
    DrainDisk(usize),
    /// The vault of this name leaves all rules.
    DrainVault(&'a str),
}

impl Holders {
    /// Members that are all up, without disks or vaults.
    pub fn new(sites: Sites) -> Self {
        Self { sites, states: BTreeMap::new(), disks: Vec::new(), vaults: Vec::new() }
    }

    /// Adds working vaults, each with its name and region.
    pub fn with_vaults<'a>(mut self, vaults: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let vault = |(name, region): (&str, &str)| Vault { name: name.into(), region: region.into(), state: State::Up };
        self.vaults.extend(vaults.into_iter().map(vault));
        self
    }

    /// The same holders while all of them work.
    pub fn intact(&self) -> Self {
        let vaults = self.vaults.iter().map(|vault| (vault.name.as_str(), vault.region.as_str()));
        Self { disks: vec![State::Up; self.disks.len()], ..Self::new(self.sites.clone()) }.with_vaults(vaults)
    }

    /// The regions of the members and of the vaults.
    pub fn regions(&self) -> BTreeSet<&str> {
        self.sites.regions().into_iter().chain(self.vaults.iter().map(|vault| vault.region.as_str())).collect()
    }

    /// The holders after a change.
    pub fn after(&self, change: Change<'_>) -> Self {
        let mut next = self.clone();
        let members = &mut next.sites.members;
        match change {
            Change::Stop(id) => _ = next.states.insert(id, State::Down),
            Change::Remove(id) => {
                members.retain(|member| member.id != id);
                next.sites.f = faults_for(members.len(), chosen_faults(&self.sites));
            }
            // The successor ranks like its predecessor, so the model keeps the number.
            Change::Replace(id, region) => {
                members
                    .iter_mut()
                    .filter(|member| member.id == id)
                    .for_each(|member| region.clone_into(&mut member.region));
                next.states.remove(&id);
            }
            Change::Demote(id) => members.iter_mut().for_each(|member| member.is_arbiter |= member.id == id),
            Change::DrainDisk(at) => next.disks.get_mut(at).into_iter().for_each(|disk| *disk = State::Down),
            Change::DrainVault(name) => next.vaults.retain(|vault| vault.name != name),
        }
        next
    }

    /// The state of a member.
    pub fn state(&self, member: ReplicaId) -> State {
        self.states.get(&member).copied().unwrap_or(State::Up)
    }

    /// The full members in a state.
    pub fn full_members(&self, state: State) -> Vec<ReplicaId> {
        self.sites.holders().into_iter().filter(|member| self.state(*member) == state).collect()
    }

    /// The further failures of members that leave a quorum; `None` if there is none now.
    pub fn quorum(&self) -> Option<usize> {
        let down = self.sites.members.iter().filter(|member| self.state(member.id) == State::Down);
        (self.sites.f as usize).checked_sub(down.count())
    }

    /// The vaults of a rule, in its order.
    pub(crate) fn vaults_of<'a>(&'a self, rule: &'a Rule) -> impl Iterator<Item = &'a Vault> {
        rule.vaults.iter().filter_map(|name| self.vaults.iter().find(|vault| vault.name == *name))
    }

    /// `None` if the members store the bodies of the rule.
    pub(crate) fn stripe<'a>(&'a self, rule: &'a Rule) -> Option<Stripe<'a>> {
        let vaults: Vec<_> = self.vaults_of(rule).map(|vault| (vault.name.as_str(), vault.region.as_str())).collect();
        (!vaults.is_empty()).then_some(Stripe { rule, vaults })
    }

    /// The members as holders of shards.
    pub fn roster(&self) -> Roster {
        Roster::new(self.sites.clone(), self.disks.len().max(1))
    }
}

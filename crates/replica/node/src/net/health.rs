//! What members and groups tell each other of their health (`docs/internals/formats/health.md`).

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use placement::health::margins::least;
pub use placement::health::measurement::Census;
use placement::holders::Holders;
use placement::regions::{self, Stored};
use serde::Serialize;
use types::ReplicaId;
use types::storage::Rule;

/// The state of a group or of the cluster, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode, Serialize)]
#[cbor(index_only)]
#[serde(rename_all = "snake_case")]
pub enum HealthState {
    /// Nothing has failed, and all objects have the redundancy of their placement.
    #[n(0)]
    Healthy,
    /// No fault is known, but the stored objects have not been checked.
    #[n(1)]
    Unknown,
    /// Something has failed, or objects lack redundancy.
    #[n(2)]
    Degraded,
    /// Some objects cannot be read.
    #[n(3)]
    Unavailable,
}

impl HealthState {
    /// Every state.
    pub const ALL: [Self; 4] = [Self::Healthy, Self::Unknown, Self::Degraded, Self::Unavailable];

    /// The name in JSON and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Unknown => "unknown",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}

/// How many more failures of each kind leave every object readable, whichever they are.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize)]
pub struct Tolerance {
    /// Members.
    #[n(0)]
    pub members: u32,
    /// Regions, each with its members and vaults.
    #[n(1)]
    pub regions: u32,
    /// Disks for large bodies; `None` if no object depends on one.
    #[n(2)]
    pub disks: Option<u32>,
    /// Vaults; `None` if no object depends on one.
    #[n(3)]
    pub vaults: Option<u32>,
}

impl Tolerance {
    pub(crate) const NOTHING: Self = Self { members: 0, regions: 0, disks: Some(0), vaults: Some(0) };

    pub(crate) fn least(self, other: Self) -> Self {
        Self {
            members: self.members.min(other.members),
            regions: self.regions.min(other.regions),
            disks: least(self.disks, other.disks),
            vaults: least(self.vaults, other.vaults),
        }
    }
}

/// What the loss of one region would cost, in addition to what has failed already. `None` means unknown.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode, Serialize)]
pub struct RegionLoss {
    /// The name of the region.
    #[n(0)]
    pub region: String,
    /// Whether reads and writes of all sizes continue without the region.
    #[n(1)]
    pub serves: Option<bool>,
    /// Whether every acknowledged write survives its destruction.
    #[n(2)]
    pub keeps_writes: Option<bool>,
    /// Whether all but the newest writes survive its destruction, if necessary through a rescue.
    #[n(3)]
    pub keeps_older_writes: Option<bool>,
    /// Why an answer is not `Some(true)`.
    #[n(4)]
    pub reasons: Vec<String>,
}

impl RegionLoss {
    pub(crate) fn harmless(region: &str) -> Self {
        let yes = Some(true);
        Self { region: region.to_owned(), serves: yes, keeps_writes: yes, keeps_older_writes: yes, reasons: Vec::new() }
    }

    /// What the loss of a region costs these holders, if these rules are in use.
    pub(crate) fn of(holders: &Holders, rules: &[Rule], region: &str, stored: Stored) -> Self {
        let mut loss = Self::harmless(region);
        for (answers, reason) in regions::without(holders, rules, region, stored) {
            loss.lower(answers, [reason]);
        }
        loss
    }

    /// `serves`, `keeps_writes` and `keeps_older_writes`.
    #[must_use]
    pub fn answers(&self) -> [Option<bool>; 3] {
        [self.serves, self.keeps_writes, self.keeps_older_writes]
    }

    /// Keeps the worse of each of the [answers](Self::answers): no is worse than unknown, and unknown is worse than yes.
    pub(crate) fn lower(&mut self, answers: [Option<bool>; 3], reasons: impl IntoIterator<Item = String>) {
        let own = [&mut self.serves, &mut self.keeps_writes, &mut self.keeps_older_writes];
        for (own, other) in own.into_iter().zip(answers) {
            if *own == Some(true) || other == Some(false) {
                *own = other;
            }
        }
        self.reasons.extend(reasons);
    }
}

/// The health of one group.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode, Serialize)]
pub struct GroupVerdict {
    /// Its number.
    #[n(0)]
    pub id: u32,
    /// Its name.
    #[n(1)]
    pub name: String,
    /// Its state.
    #[n(2)]
    pub state: HealthState,
    /// Its figures, unless they are unknown.
    #[n(3)]
    pub tolerates: Option<Tolerance>,
    /// Why it is not healthy.
    #[n(4)]
    pub problems: Vec<String>,
    /// `Some(true)` if a member has sealed keys, and otherwise absent, as before release 0.5.0.
    #[n(5)]
    #[serde(skip)]
    pub sealed: Option<bool>,
    /// Each region with a member or a vault of the group. Absent if the group has not reported, as before release 0.5.0.
    #[n(6)]
    #[serde(skip)]
    pub regions: Option<Vec<RegionLoss>>,
    /// Absent if the group has not reported, as before release 0.6.0.
    #[n(7)]
    #[serde(skip)]
    pub space: Option<GroupSpace>,
}

/// The space of the members of a group that respond. Lengths are bytes on their volumes, so they count every copy.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct GroupSpace {
    /// The size of the volumes for large bodies, without their reserves.
    #[n(0)]
    pub capacity_len: u64,
    /// What clients may still store on them.
    #[n(1)]
    pub available_len: u64,
    /// The seconds until the first member is full: 0 if one is, and at most a year. `None` means unknown.
    #[n(2)]
    pub full_in_s: Option<u64>,
    /// The name of that member, unless it takes a year.
    #[n(3)]
    pub first_full: Option<String>,
    /// The members that refuse writes for lack of space.
    #[n(4)]
    pub full_members: Vec<ReplicaId>,
    /// What repair would lack after the member failures that the group tolerates. `None` means unknown.
    #[n(5)]
    pub rebuild_shortfall_len: Option<u64>,
}

/// The health of the whole cluster, as one node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode, Serialize)]
pub struct ClusterHealth {
    /// The worst state of any group.
    #[n(0)]
    pub state: HealthState,
    /// The lowest figures of all groups, unless they are unknown.
    #[n(1)]
    pub tolerates: Option<Tolerance>,
    /// Every group that has a node, by number.
    #[n(2)]
    pub groups: Vec<GroupVerdict>,
    /// When the newest complete online backup was taken, in Unix milliseconds.
    #[n(3)]
    pub last_backup_ms: Option<u64>,
}

impl ClusterHealth {
    pub(crate) fn new(groups: Vec<GroupVerdict>, last_backup_ms: Option<u64>) -> Self {
        let state = groups.iter().map(|group| group.state).max().unwrap_or(HealthState::Unknown);
        let tolerates = match state {
            HealthState::Unavailable => Some(Tolerance::NOTHING),
            _ => groups.iter().map(|group| group.tolerates).reduce(|all, one| Some(all?.least(one?))).flatten(),
        };
        Self { state, tolerates, groups, last_backup_ms }
    }

    /// What the loss of each region would cost all groups together. A group that has not reported may be in any region.
    #[must_use]
    pub fn region_losses(&self) -> Vec<RegionLoss> {
        let reported = self.groups.iter().flat_map(|group| group.regions.iter().flatten());
        let names: BTreeSet<&str> = reported.map(|loss| loss.region.as_str()).collect();
        let mut losses: Vec<RegionLoss> = names.into_iter().map(RegionLoss::harmless).collect();
        for group in &self.groups {
            let suffix = if self.groups.len() > 1 { format!(" (group {})", group.name) } else { String::new() };
            for all in &mut losses {
                // Another group may write the same region in another case.
                let alike = group.regions.iter().flatten().filter(|own| own.region.eq_ignore_ascii_case(&all.region));
                let own = alike.max_by_key(|own| own.region == all.region);
                if let Some(own) = own {
                    all.lower(own.answers(), own.reasons.iter().map(|reason| format!("{reason}{suffix}")));
                } else if group.regions.is_none() {
                    all.lower([None; 3], [format!("unknown: the group {} has not reported its regions", group.name)]);
                } else if group.state == HealthState::Unavailable {
                    all.lower([Some(false), None, None], [format!("outage: the group {} is unavailable", group.name)]);
                }
            }
        }
        losses
    }

    /// The figures of the group with this number, unless they are unknown.
    #[must_use]
    pub fn tolerance_of(&self, group: u32) -> Option<Tolerance> {
        self.groups.iter().find(|verdict| verdict.id == group)?.tolerates
    }
}

#[cfg(test)]
mod tests {
    use super::super::requests::encode;
    use super::*;

    fn verdict(state: HealthState, tolerates: Option<Tolerance>) -> GroupVerdict {
        GroupVerdict {
            id: 2,
            name: "eu".to_owned(),
            state,
            tolerates,
            problems: Vec::new(),
            sealed: None,
            regions: None,
            space: None,
        }
    }

    #[test]
    fn the_cluster_is_as_weak_as_its_weakest_group_and_unknown_if_one_is() {
        let figures = |members, disks, vaults| Some(Tolerance { members, regions: 0, disks, vaults });
        let with = |state, tolerates| {
            let groups = vec![verdict(HealthState::Healthy, figures(2, Some(2), None)), verdict(state, tolerates)];
            let health = ClusterHealth::new(groups, None);
            assert_eq!(health.state, state);
            health.tolerates
        };
        assert_eq!(with(HealthState::Degraded, figures(1, None, Some(1))), figures(1, Some(2), Some(1)));
        assert_eq!(with(HealthState::Unknown, None), None);
        assert_eq!(with(HealthState::Unavailable, None), Some(Tolerance::NOTHING));
    }

    #[test]
    fn a_region_has_the_worst_answers_of_all_groups_and_a_silent_group_makes_it_unknown() {
        let group = |regions| GroupVerdict { regions, ..verdict(HealthState::Healthy, None) };
        let outage =
            RegionLoss { serves: Some(false), reasons: vec!["outage: x".to_owned()], ..RegionLoss::harmless("a") };
        let mut groups = vec![group(Some(vec![outage])), group(Some(["a", "b"].map(RegionLoss::harmless).to_vec()))];
        let losses = ClusterHealth::new(groups.clone(), None).region_losses();
        assert_eq!(losses[0].answers(), [Some(false), Some(true), Some(true)]);
        assert_eq!(losses[0].reasons, ["outage: x (group eu)"]);
        assert_eq!(losses[1], RegionLoss::harmless("b"));

        groups.push(group(None));
        let losses = ClusterHealth::new(groups, None).region_losses();
        assert_eq!([losses[0].answers(), losses[1].answers()], [[Some(false), None, None], [None; 3]]);
    }

    #[test]
    fn a_verdict_has_the_documented_bytes() {
        let tolerates = Some(Tolerance { members: 1, regions: 0, disks: None, vaults: Some(2) });
        let bytes = hex::encode(&encode(&verdict(HealthState::Healthy, tolerates))[1..]);
        assert!(include_str!("../../../../../docs/internals/formats/health.md").contains(&bytes), "{bytes}");
    }
}

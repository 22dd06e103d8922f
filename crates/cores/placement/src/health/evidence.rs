//! The figures of health, from the last census, the promise of the placements, and what has failed since.
//!
//! A figure is the lower of what the last pass has measured and what the placements guarantee for objects written since, less
//! everything that has failed since that pass began. It can be too low until the next pass ends.

use std::collections::{BTreeMap, BTreeSet};

use types::ReplicaId;

use super::margins::Margins;
use super::measurement::{Census, DiskMark, RegionCensus, degraded_writes_seen};
use super::promise::Promise;
use crate::holders::{Holders, State, Vault};
use crate::regions::{Stored, two_spellings};
use crate::tolerance::{Tolerance, tolerates};

/// Why the redundancy of the stored objects is unknown.
pub const UNCHECKED: &str =
    "no repair pass has checked the objects since the last restart or change (`entangle scrub` checks them now)";

/// Everything that the figures follow from.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The holders in their present states.
    pub holders: &'a Holders,
    /// What their placements guarantee.
    pub promise: &'a Promise,
    /// The members that have reported lately.
    pub reports: &'a BTreeMap<ReplicaId, MemberReport>,
    /// All vaults, including those that a restored cluster only reads.
    pub vaults: &'a [Vault],
    /// The result of the last pass, which may have had other members.
    pub last_census: Option<&'a Census>,
    /// Whether the placements and the vaults are still those of that pass.
    pub has_same_rules: bool,
    /// Whether that pass has found objects that are lost, unavailable or not restored yet.
    pub has_unreadable: bool,
}

/// What a member has reported about its stored data.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemberReport {
    /// The state of its disks.
    pub mark: DiskMark,
    /// Its writes since its start that got fewer copies or regions than their placement wants.
    pub degraded_writes: u64,
    /// Whether it knows of damage. The extent is unknown until a pass has read the other copies.
    pub has_suspects: bool,
    /// Whether it has disks for large bodies besides its data directory.
    pub has_disks: bool,
    /// Whether its settings name another region than the recorded one.
    pub has_region_conflict: bool,
    /// Whether it has the space for a large write.
    pub takes_writes: bool,
}

/// How many more failures of each kind leave every object readable, whichever they are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Figures {
    /// Members. Writes of all sizes continue too.
    pub members: u32,
    /// Regions, each with its members and vaults.
    pub regions: u32,
    /// Disks for large bodies; `None` if no object depends on one.
    pub disks: Option<u32>,
    /// Vaults; `None` if no object depends on one.
    pub vaults: Option<u32>,
}

/// Why the objects may survive less than their placements promise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deficit {
    /// Too few disks take writes for a code.
    TooFewDisks,
    /// The census has found such objects.
    Measured,
    /// No census says how they stand now.
    Unchecked,
}

impl<'a> Evidence<'a> {
    /// `None` while they are unknown. `survives_each_region` says that the loss of any one region is known to be harmless.
    pub fn figures(&self, needs_relay: bool, survives_each_region: bool) -> Option<Figures> {
        let (margins, sites) = (self.margins().filter(|_| !self.has_suspects())?, &self.holders.sites);
        let for_writes = self.tolerances().map(|rule| rule.serving() as u32);
        let members = for_writes.chain(margins.holders).chain(needs_relay.then_some(0)).min()?;
        // A member that is not ready still serves its files, so the loss of its region counts.
        let regions = sites.regions_within(members as usize, |member| self.reports.contains_key(&member));
        let regions = (regions as u32).min(margins.vault_regions.unwrap_or(u32::MAX));
        let has_conflict = self.reports.values().any(|report| report.has_region_conflict);
        let regions = if has_conflict || two_spellings(self.holders).is_some() { 0 } else { regions };
        let has_disks = sites.holders().iter().filter_map(|id| self.reports.get(id)).any(|report| report.has_disks);
        Some(Figures {
            members,
            // Copies that span regions survive a region with more members than they survive elsewhere.
            regions: regions.max(u32::from(survives_each_region && sites.regions_matter())),
            disks: margins.holders.filter(|_| has_disks),
            vaults: margins.vaults,
        })
    }

    /// With `has_known_fault`, that fault is taken for the cause of any margin that is too low.
    pub fn deficit(&self, has_known_fault: bool) -> Option<Deficit> {
        let Promise { intact, present, .. } = *self.promise;
        match self.margins() {
            Some(margins) if has_known_fault || !margins.is_below(intact) => None,
            Some(_) if present.is_below(intact) => Some(Deficit::TooFewDisks),
            Some(_) if self.exact_census().is_some() => Some(Deficit::Measured),
            _ => Some(Deficit::Unchecked),
        }
    }

    /// What is known of the stored chunks without a region.
    pub fn stored_without(&self, region: &str) -> Stored {
        let (Some(census), Some(counted), Some(margins)) = (self.census(), self.region_census(), self.margins()) else {
            return Stored::Unknown(UNCHECKED);
        };
        if let Some(count) = counted.lost_chunks.get(region) {
            // A member that has returned since the pass may have these chunks.
            let has_returned = self.reports.keys().any(|member| !census.counted_members.contains_key(member));
            return if has_returned { Stored::Unknown(UNCHECKED) } else { Stored::Lost(*count) };
        }
        // The census leaves out the chunks that it could not read.
        if self.has_suspects() || self.has_unreadable {
            return Stored::Unknown("some data is damaged, unavailable or not restored yet");
        }
        // A new arbiter may still have copies. A member that has failed since the pass no longer reports its degraded writes.
        let may_hold = |id: ReplicaId| self.reports.contains_key(&id) || census.counted_members.contains_key(&id);
        let members = &self.holders.sites.members;
        let inside = members.iter().filter(|member| member.region == region && may_hold(member.id)).count() as u32;
        let has_vault = self.vaults.iter().any(|vault| vault.region == region);
        if margins.holders.is_none_or(|spare| spare >= inside) && (!has_vault || margins.vault_regions != Some(0)) {
            Stored::Survive
        } else if !self.degraded_writers().is_empty() {
            Stored::Unknown("some writes got too few copies or regions, and no repair pass has checked them yet")
        } else if self.lost_holders(census) > 0 || self.lost_vaults(census) > 0 || !self.has_same_rules {
            Stored::Unknown(UNCHECKED)
        } else {
            Stored::Survive
        }
    }

    /// The regions on which stored data depends although no placement does. `None` if the census has not counted by the
    /// present regions. A layout that cannot survive a region is the operator's choice, and is left out.
    pub fn regions_with_unspread_data(&self) -> Option<Vec<&'a str>> {
        // If regions do not matter, the number of copies says it all.
        if !self.holders.sites.regions_matter() || self.census().is_none() {
            return Some(Vec::new());
        }
        let intact = self.holders.intact();
        let is_by_choice =
            |region: &str| self.promise.rules.iter().any(|rule| tolerates(&intact, rule).depends_on(region));
        let regions = self.region_census()?.lost_chunks.keys().map(String::as_str);
        Some(regions.filter(|region| !is_by_choice(region)).collect())
    }

    /// The census, if no member, disk, vault or placement has changed since its pass began.
    pub fn exact_census(&self) -> Option<&'a Census> {
        // A later write may have its only copy on any member. If only one takes writes, the permit keeps that member anyway.
        if self.margins_of_degraded_writes().holders == Some(0) && self.holders.full_members(State::Up).len() > 1 {
            return None;
        }
        self.census().filter(|census| {
            census.counted_members.iter().eq(self.reports.iter().map(|(member, report)| (member, &report.mark)))
                && self.has_same_rules
                && self.lost_vaults(census) == 0
        })
    }

    /// Whether a member knows of damage that no pass has cleared.
    pub fn has_suspects(&self) -> bool {
        self.reports.values().any(|report| report.has_suspects)
    }

    /// The members that have acknowledged a write with too few copies or regions since the last pass began.
    pub fn degraded_writers(&self) -> Vec<ReplicaId> {
        let has_new = |(member, report): &(&ReplicaId, &MemberReport)| {
            report.degraded_writes > degraded_writes_seen(self.last_census, **member, report.mark.started_ms)
        };
        self.reports.iter().filter(has_new).map(|(member, _)| *member).collect()
    }

    /// What all objects survive at least.
    fn margins(&self) -> Option<Margins> {
        let census = self.census()?;
        let stored = census.margins.least(self.promise.intact).least(self.margins_of_degraded_writes());
        Some(stored.after(self.lost_holders(census), self.lost_vaults(census)).least(self.promise.present))
    }

    /// What the writes survive at least that got too few copies after the last pass began.
    fn margins_of_degraded_writes(&self) -> Margins {
        // An earlier rule may have allowed a single copy.
        let least =
            if self.has_same_rules { self.tolerances().filter_map(|rule| rule.degraded()).min() } else { Some(0) };
        let least = least.filter(|_| !self.degraded_writers().is_empty());
        Margins { holders: least.map(|margin| margin as u32), ..Margins::default() }
    }

    /// The members, or the disks of a single node, that the census has counted and that may have lost files since.
    fn lost_holders(&self, census: &Census) -> u32 {
        let most_per_member = if census.members.len() == 1 { u32::MAX } else { 1 };
        let losses = census.counted_members.iter().map(|(member, counted)| {
            let mark = self.reports.get(member).map(|report| report.mark);
            let same_process = mark.filter(|mark| mark.started_ms == counted.started_ms);
            same_process.map_or(u32::MAX, |mark| mark.losses.saturating_sub(counted.losses)).min(most_per_member)
        });
        losses.fold(0, u32::saturating_add)
    }

    fn lost_vaults(&self, census: &Census) -> u32 {
        let works = |name: &str| self.vaults.iter().any(|vault| vault.name == name && vault.state != State::Down);
        census.counted_vaults.iter().filter(|name| !works(name)).count() as u32
    }

    /// The last census, if it had the present members in their present roles.
    fn census(&self) -> Option<&'a Census> {
        let (census, members) = (self.last_census?, &self.holders.sites.members);
        let arbiters: BTreeSet<_> = members.iter().filter(|member| member.is_arbiter).map(|member| member.id).collect();
        let counted: BTreeSet<_> = census.arbiters.iter().flatten().copied().collect();
        (census.members.iter().eq(members.iter().map(|member| &member.id)) && counted == arbiters).then_some(census)
    }

    fn region_census(&self) -> Option<&'a RegionCensus> {
        let (counted, members) = (self.census()?.regions.as_ref()?, &self.holders.sites.members);
        members.iter().all(|member| counted.members.get(&member.id) == Some(&member.region)).then_some(counted)
    }

    fn tolerances(&self) -> impl Iterator<Item = Tolerance<'a>> {
        let Self { holders, promise, .. } = *self;
        promise.rules.iter().map(move |rule| tolerates(holders, rule))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::storage::Rule;

    use super::super::fixture::Group;
    use super::*;

    fn members(group: &Group) -> Option<u32> {
        group.evidence().figures(false, false).map(|figures| figures.members)
    }

    #[test]
    fn a_member_that_has_restarted_or_lost_disks_since_the_census_counts_once() {
        let mut group = Group::measured("abcde", 2, Rule::MEMBERS);
        assert_eq!((members(&group), group.evidence().deficit(false)), (Some(2), None));
        assert_eq!(group.evidence().figures(true, false).unwrap().members, 0);
        group.report(1).mark.losses = 2;
        assert_eq!((members(&group), group.evidence().deficit(false)), (Some(1), Some(Deficit::Unchecked)));
        assert_eq!(group.evidence().deficit(true), None);
        group.report(2).mark.started_ms += 1;
        assert_eq!(members(&group), Some(0));
    }

    #[test]
    fn figures_are_unknown_after_damage_or_a_change_of_roles() {
        let mut damaged = Group::measured("abc", 1, Rule::MEMBERS);
        damaged.report(3).has_suspects = true;
        let mut demoted = Group::measured("abc", 1, Rule::MEMBERS);
        demoted.holders.sites.members[2].is_arbiter = true;
        for group in [damaged, demoted] {
            assert_eq!(members(&group), None);
            assert!(matches!(group.evidence().stored_without("a"), Stored::Unknown(_)));
        }
    }

    #[test]
    fn a_degraded_write_counts_until_a_pass_has_seen_it() {
        let mut group = Group::measured("aabbC", 2, Rule::MEMBERS);
        group.report(1).degraded_writes = 1;
        assert_eq!((members(&group), group.evidence().degraded_writers()), (Some(1), vec![ReplicaId(1)]));
        assert!(matches!(group.evidence().stored_without("a"), Stored::Unknown(_)));
        group.census.regions.as_mut().unwrap().degraded_writes.insert(ReplicaId(1), 1);
        assert_eq!((members(&group), group.evidence().stored_without("a")), (Some(2), Stored::Survive));
    }

    #[test]
    fn data_that_depends_on_a_region_is_a_fault_unless_its_placement_does() {
        let code = Rule { data: 2, parity: 1, ..Rule::MEMBERS };
        for (rule, expected) in [(Rule::MEMBERS, vec!["a"]), (code, Vec::new())] {
            let mut group = Group::measured("aab", 1, rule);
            group.census.regions.as_mut().unwrap().lost_chunks.insert("a".to_owned(), 7);
            assert_eq!(group.evidence().regions_with_unspread_data(), Some(expected));
            assert_eq!(group.evidence().stored_without("a"), Stored::Lost(7));
            group.census.regions = None;
            assert_eq!(group.evidence().regions_with_unspread_data(), None);
        }
    }

    #[test]
    fn a_counted_vault_that_fails_lowers_the_figures_for_vaults_and_regions() {
        let mut group = Group::measured("abc", 1, Rule::MEMBERS);
        group.holders = group.holders.with_vaults([("x", "a"), ("y", "b")]);
        (group.census.margins.vaults, group.census.margins.vault_regions) = (Some(1), Some(1));
        group.census.counted_vaults = ["x", "y"].map(str::to_owned).into();
        let figures = |regions, vaults| Some(Figures { members: 1, regions, disks: None, vaults: Some(vaults) });
        assert_eq!(group.evidence().figures(false, false), figures(1, 1));
        group.holders.vaults[0].state = State::Down;
        assert_eq!(group.evidence().figures(false, false), figures(0, 0));
        assert!(group.evidence().exact_census().is_none());
    }
}

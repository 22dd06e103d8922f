//! The one function for what a rule tolerates on some holders. Health, the permit, `cluster plan`, moves and the guards ask it.
//!
//! It judges by the assignments and the conditions with which writes are acknowledged ([`crate::write`], [`crate::stripe`]).

use std::collections::BTreeSet;
use std::fmt;

use types::storage::Rule;

use crate::holders::{Holders, State};
use crate::layout::Shortfall;
use crate::survival::Survival;

/// What holds the pieces of a rule, and so the unit of its figures.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Medium {
    /// The full members.
    Members,
    /// The disks of a single node.
    Disks,
    /// External vaults.
    Vaults,
}

/// Why a rule for full copies on the members gives fewer than it should.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the names describe the fields")]
pub enum FewCopies {
    /// The group has fewer full members than the rule has copies.
    Members { asked: usize, stored: usize },
    /// The rule has fewer copies than the group's default.
    BelowDefault { asked: usize, default: usize },
}

/// What a rule tolerates. It displays as the placement, and names no bucket.
#[derive(Clone, Debug)]
pub struct Tolerance<'a> {
    holders: &'a Holders,
    rule: &'a Rule,
    /// What holds the pieces.
    pub medium: Medium,
    /// The data and parity pieces of a chunk. One data piece means full copies.
    pub pieces: (usize, usize),
    /// The failures of holders that a chunk survives with all its pieces.
    pub complete: usize,
    /// Those that every write survives while everything works.
    pub intact: usize,
    /// The same with the disks and vaults that take writes now.
    pub present: usize,
    /// For vaults: the failures of their regions that a chunk survives with all its pieces.
    pub vault_regions: Option<usize>,
    /// The further failures of members after which as many have free space as a quorum needs; `None` if too few have now.
    pub writers: Option<usize>,
    /// The further failures of full members that leave enough for the copies of a write; `None` if too few are left now.
    pub copy_holders: Option<usize>,
}

/// What a rule tolerates on these holders, in addition to what has failed already.
pub fn tolerates<'a>(holders: &'a Holders, rule: &'a Rule) -> Tolerance<'a> {
    let (sites, writable) = (&holders.sites, holders.full_members(State::Up).len());
    let (spare, code) = (sites.copies(rule).saturating_sub(1), (rule.data.into(), rule.parity.into()));
    let copies = Tolerance {
        holders,
        rule,
        medium: Medium::Members,
        pieces: (1, spare),
        complete: spare,
        intact: spare,
        present: spare,
        vault_regions: None,
        writers: holders.quorum().and_then(|spare| spare.checked_sub(holders.full_members(State::Full).len())),
        copy_holders: writable.checked_sub(sites.min_copies(rule)),
    };
    if let Some(stripe) = holders.stripe(rule) {
        let Survival { holders: intact, regions } = stripe.promised();
        let present = intact.saturating_sub(holders.vaults_of(rule).filter(|vault| vault.state != State::Up).count());
        // No member has to store a copy.
        let (medium, vault_regions, copy_holders) = (Medium::Vaults, Some(regions), Some(sites.members.len()));
        return Tolerance {
            medium,
            pieces: code,
            complete: intact,
            intact,
            present,
            vault_regions,
            copy_holders,
            ..copies
        };
    }
    let Some(layout) = holders.roster().layout(rule) else { return copies };
    let (medium, intact, present) = if layout.is_single_node() {
        let disks = holders.disks.iter().filter(|disk| **disk == State::Up).count();
        (Medium::Disks, layout.promised, disks.saturating_sub(code.0).min(code.1))
    } else {
        (Medium::Members, layout.required, layout.required)
    };
    Tolerance { medium, pieces: code, complete: layout.promised, intact, present, ..copies }
}

impl Tolerance<'_> {
    /// The further failures of members after which writes of all sizes succeed.
    pub fn serving(&self) -> usize {
        self.writers.min(self.copy_holders).unwrap_or(0)
    }

    /// Why the rule's code on the members survives less than full copies would, if it does.
    pub fn shortfall(&self) -> Option<Shortfall> {
        self.holders.roster().shortfall(self.rule.member_code()?)
    }

    /// Its shortfall in regions, which one in members would hide.
    pub fn region_shortfall(&self) -> Option<Shortfall> {
        self.holders.roster().region_shortfall(self.rule.member_code()?)
    }

    /// Why a rule that states a number of copies gives fewer than it should, if it does.
    pub fn few_copies(&self) -> Option<FewCopies> {
        let (asked, sites) = (self.rule.member_copies()?, &self.holders.sites);
        let (stored, default) = (sites.copies(self.rule), sites.copies(&Rule::MEMBERS));
        if stored < asked {
            return Some(FewCopies::Members { asked, stored });
        }
        (asked < default).then_some(FewCopies::BelowDefault { asked, default })
    }

    /// The failures that a write on the members survives at least, if an outage leaves it the fewest copies.
    pub fn degraded(&self) -> Option<usize> {
        (self.medium != Medium::Vaults).then(|| self.holders.sites.min_copies(self.rule).saturating_sub(1))
    }

    /// Whether new bodies may not be readable without the region.
    pub fn depends_on(&self, region: &str) -> bool {
        if let Some(stripe) = self.holders.stripe(self.rule) {
            return stripe.depends_on(region);
        }
        let ((inside, outside), sites) = (self.writable_members(region), &self.holders.sites);
        let copies_stay_inside = inside >= sites.min_copies(self.rule) && (outside == 0 || !sites.spans_regions);
        let code = self.rule.member_code().filter(|_| self.medium == Medium::Members && self.pieces.0 > 1);
        copies_stay_inside || code.is_some_and(|code| self.holders.roster().depends_on(code, region))
    }

    /// Whether all bodies are readable without any one region. False if the region of a member is unknown.
    pub fn survives_any_region(&self) -> bool {
        let (regions, is_fatal) =
            (self.holders.sites.regions(), |region: &&str| region.is_empty() || self.depends_on(region));
        self.vault_regions.map_or_else(|| regions.len() > 1 && !regions.iter().any(is_fatal), |count| count > 0)
    }

    /// Why large writes would fail without the region, if they would.
    pub(crate) fn write_obstacle(&self, region: &str) -> Option<String> {
        let (sites, mut advice) = (&self.holders.sites, "");
        let (left, needed, what) = if let Some(stripe) = self.holders.stripe(self.rule) {
            // At worst, each of these gets a full copy.
            let working = self.holders.vaults_of(self.rule).filter(|vault| vault.state == State::Up);
            let regions = working.map(|vault| vault.region.as_str()).filter(|other| *other != region);
            match stripe.required() {
                Survival { holders, regions: 0 } => (regions.count(), holders + 1, "working vaults"),
                required => {
                    (regions.collect::<BTreeSet<_>>().len(), required.regions + 1, "regions with a working vault")
                }
            }
        } else {
            let left = self.writable_members(region).1;
            if left >= sites.min_copies(&Rule { min_copies: Some(1), ..self.rule.clone() }) {
                advice = " (`--min-copies 1` allows a single copy)";
            }
            (left, sites.min_copies(self.rule), "full members with free space")
        };
        (left < needed).then(|| format!("{self} would have {left} of the {needed} {what} that it needs{advice}"))
    }

    /// The full members that take writes: in the region, and elsewhere.
    fn writable_members(&self, region: &str) -> (usize, usize) {
        let writable = self.holders.full_members(State::Up);
        let inside = writable.iter().filter(|id| self.holders.sites.region(**id) == region).count();
        (inside, writable.len() - inside)
    }
}

impl fmt::Display for Tolerance<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Rule { vaults, data, parity, .. } = self.rule;
        let kind = if *data > 1 { format!("the code {data}+{parity}") } else { "the placement".to_owned() };
        if self.medium == Medium::Vaults {
            write!(f, "{kind} in the vaults {}", vaults.join(","))
        } else {
            write!(f, "{kind} on the members")
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::ReplicaId;
    use types::object::PlacementId;
    use types::storage::MemberPolicy;

    use super::*;
    use crate::sites::Sites;

    fn code(data: u8, parity: u8) -> Rule {
        Rule { data, parity, accepted: Some(0), ..Rule::MEMBERS }
    }

    #[test]
    fn a_rule_depends_on_a_region_if_and_only_if_some_body_does() {
        for members in ["aab", "aabbC", "aabbc", "aaabc", "aaabbcc"] {
            let holders = Holders::new(Sites::of_letters(members, 1));
            for rule in [code(2, 1), code(2, 2), code(3, 2), code(4, 3)] {
                let layout = holders.roster().layout(&rule).unwrap();
                for region in holders.sites.regions() {
                    let is_lost = |byte: u8| !holders.sites.survives(&layout.assign(PlacementId([byte; 16])), region);
                    assert_eq!(
                        (0..64).any(is_lost),
                        tolerates(&holders, &rule).depends_on(region),
                        "{members} {region} {rule:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn bodies_may_tolerate_less_than_the_quorum() {
        let mut holders =
            Holders::new(Sites { policy: Some(MemberPolicy::default()), ..Sites::of_letters("aaaaaaa", 3) });
        for rule in [Rule::MEMBERS, Rule { accepted: None, ..code(4, 2) }] {
            let tolerance = tolerates(&holders, &rule);
            assert_eq!((holders.quorum(), tolerance.serving(), tolerance.intact), (Some(3), 3, 2));
        }
        holders.states.extend([(ReplicaId(1), State::Down), (ReplicaId(2), State::Full)]);
        assert_eq!((holders.quorum(), tolerates(&holders, &Rule::MEMBERS).serving()), (Some(2), 1));
    }

    #[test]
    fn disks_and_vaults_that_take_no_writes_lower_the_present_figure() {
        let disks = vec![State::Up, State::Up, State::Up, State::Full];
        let mut holders = Holders { disks, ..Holders::new(Sites::of_letters("a", 0)) }.with_vaults([
            ("x", "a"),
            ("y", "b"),
            ("z", "b"),
        ]);
        holders.vaults[0].state = State::Down;
        let in_vaults = Rule { vaults: ["x", "y", "z"].map(str::to_owned).to_vec(), ..code(1, 2) };
        for (rule, medium, regions) in [(code(2, 2), Medium::Disks, None), (in_vaults, Medium::Vaults, Some(1))] {
            let tolerance = tolerates(&holders, &rule);
            assert_eq!(
                (tolerance.medium, tolerance.intact, tolerance.present, tolerance.vault_regions),
                (medium, 2, 1, regions)
            );
        }
    }
}

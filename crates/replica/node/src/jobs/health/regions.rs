//! What the loss of each region costs a group: whether it keeps serving, and whether acknowledged writes survive. No IO.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use types::ReplicaId;
use types::storage::Rule;

use crate::net::health::RegionLoss;
use placement::layout::Roster;
use placement::sites::Sites;

/// See [`RegionLoss::answers`].
type Answers = [Option<bool>; 3];

const OUTAGE: Answers = [Some(false), Some(true), Some(true)];
const NEWEST_LOST: Answers = [Some(true), Some(false), Some(true)];
const NEWEST_UNKNOWN: Answers = [Some(true), None, Some(true)];
const DATA_LOST: Answers = [Some(false); 3];
const UNKNOWN: Answers = [None; 3];

/// The answers for a group in which everything works, and all objects are placed by one rule.
pub(crate) fn planned(sites: &Sites, rule: &Rule, vault_regions: &[&str]) -> Vec<RegionLoss> {
    let vaults = vault_regions.iter().map(|region| ((*region).to_owned(), true)).collect();
    let placements = [Placement { rule: rule.clone(), vaults }];
    let situation = Situation { sites, placements: &placements, down: &[], full: &[] };
    let regions: BTreeSet<&str> = sites.regions().into_iter().chain(vault_regions.iter().copied()).collect();
    regions.into_iter().map(|region| situation.without(region, Stored::Survive)).collect()
}

/// A placement rule that is in use.
pub(super) struct Placement {
    pub(super) rule: Rule,
    /// The region of each vault, and whether the vault works. Empty if the members store the bodies.
    pub(super) vaults: Vec<(String, bool)>,
}

/// Names no bucket, like the problems of health.
impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Rule { vaults, data, parity, .. } = &self.rule;
        let kind = if *data > 1 { format!("the code {data}+{parity}") } else { "the placement".to_owned() };
        if self.vaults.is_empty() {
            write!(f, "{kind} on the members")
        } else {
            write!(f, "{kind} in the vaults {}", vaults.join(","))
        }
    }
}

/// What is known of the stored chunks without a region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stored {
    Survive,
    /// So many chunks cannot be read.
    Lost(u64),
    /// With the reason.
    Unknown(&'static str),
}

/// A group before it loses a region.
pub(super) struct Situation<'a> {
    pub(super) sites: &'a Sites,
    pub(super) placements: &'a [Placement],
    /// The members that are unreachable, stalled or not ready.
    pub(super) down: &'a [ReplicaId],
    /// The members that vote, but have no working disk with free space.
    pub(super) full: &'a [ReplicaId],
}

impl Situation<'_> {
    pub(super) fn without(&self, region: &str, stored: Stored) -> RegionLoss {
        let mut loss = RegionLoss::harmless(region);
        if self.sites.members.iter().all(|member| member.region == region) {
            loss.lower(DATA_LOST, ["data loss: all members are in this region".to_owned()]);
            return loss;
        }
        self.check_quorum(region, &mut loss);
        if loss.serves == Some(true)
            && let Some(reason) = self.placements.iter().find_map(|placement| self.write_obstacle(placement, region))
        {
            loss.lower(OUTAGE, [reason]);
        }
        if let Some(placement) = self.dependent_placement(region) {
            let advice =
                if self.sites.spans_regions { "" } else { " (copies span regions after `entangle cluster upgrade`)" };
            loss.lower(
                DATA_LOST,
                [format!("data loss: {placement} puts too few copies or fragments in other regions{advice}")],
            );
        }
        match stored {
            Stored::Survive => {}
            Stored::Lost(count) => {
                let chunks = if count == 1 { "chunk" } else { "chunks" };
                loss.lower(DATA_LOST, [format!("data loss: {count} {chunks} of objects or of the ledger's archive cannot be read from other regions")]);
            }
            Stored::Unknown(reason) => loss.lower(UNKNOWN, [format!("unknown: {reason}")]),
        }
        loss
    }

    /// A placement whose new bodies may not be readable without the region.
    pub(super) fn dependent_placement(&self, region: &str) -> Option<&Placement> {
        self.placements.iter().find(|placement| self.depends_on(placement, region))
    }

    /// The slow path decides with `f + 1` members, and a recovery needs `n - f`. So the limit is `f`, even if a majority is left.
    fn check_quorum(&self, region: &str, loss: &mut RegionLoss) {
        let (all, f) = (self.sites.members.len(), self.sites.f as usize);
        let outside = || self.sites.members.iter().filter(|member| member.region != region);
        let (inside, needed) = (all - outside().count(), all.saturating_sub(f));
        let left = outside().filter(|member| !self.down.contains(&member.id)).count();
        if left >= needed {
            return;
        }
        loss.lower(OUTAGE, [format!("outage: {left} of {all} members would be left, and a quorum needs {needed}")]);
        if inside > f {
            let reason = "data loss: this region can decide a write alone, so a rescue may lack the newest writes";
            loss.lower(NEWEST_LOST, [reason.to_owned()]);
        }
        if left == 0 {
            loss.lower(UNKNOWN, ["unknown: all members in other regions are down, and may be far behind".to_owned()]);
        } else if inside <= f {
            let reason = "unknown: the newest writes are certain to survive only if the members that are down return";
            loss.lower(NEWEST_UNKNOWN, [reason.to_owned()]);
        }
    }

    fn write_obstacle(&self, placement: &Placement, region: &str) -> Option<String> {
        let Placement { rule, vaults } = placement;
        if !self.sites.members.iter().any(|member| member.region != region && self.takes_writes(member.id)) {
            return Some("outage: writes fail, because no member in another region has free space".to_owned());
        }
        let (left, needed, what) = if vaults.is_empty() {
            (self.writable_holders(region).1, self.sites.min_copies(rule), "full members with free space")
        } else {
            // As in `Stripe::is_safe`, a write must survive one more failure.
            let working = vaults.iter().filter(|(other, works)| *works && other != region).map(|(other, _)| other);
            if rule.survives_region(&regions_of(vaults)) {
                (working.collect::<BTreeSet<_>>().len(), 2, "regions with a working vault")
            } else {
                (working.count(), if rule.parity == 0 { 1 } else { 2 }, "working vaults")
            }
        };
        let relaxed = Rule { min_copies: Some(1), ..rule.clone() };
        let can_relax = vaults.is_empty() && left >= self.sites.min_copies(&relaxed);
        let advice = if can_relax { " (`--min-copies 1` allows a single copy)" } else { "" };
        (left < needed).then(|| {
            format!("outage: large writes fail, because {placement} would have {left} of the {needed} {what} that it needs{advice}")
        })
    }

    fn depends_on(&self, Placement { rule, vaults }: &Placement, region: &str) -> bool {
        let has_too_many = |regions: &[&str]| most_pieces(regions, rule.width(), region) > usize::from(rule.parity);
        if !vaults.is_empty() {
            return has_too_many(&regions_of(vaults));
        }
        let (inside, outside) = self.writable_holders(region);
        let regions: Vec<&str> = self.sites.holders().into_iter().map(|id| self.sites.region(id)).collect();
        let is_coded = Roster::new(self.sites.clone(), 1).layout(rule).is_some();
        let copies_stay_inside = inside >= self.sites.min_copies(rule) && (outside == 0 || !self.sites.spans_regions);
        copies_stay_inside || (is_coded && has_too_many(&regions))
    }

    /// The full members that take writes: in the region, and elsewhere.
    fn writable_holders(&self, region: &str) -> (usize, usize) {
        let mut holders = self.sites.holders();
        holders.retain(|id| self.takes_writes(*id));
        let inside = holders.iter().filter(|id| self.sites.region(**id) == region).count();
        (inside, holders.len() - inside)
    }

    fn takes_writes(&self, member: ReplicaId) -> bool {
        !self.down.contains(&member) && !self.full.contains(&member)
    }
}

fn regions_of(vaults: &[(String, bool)]) -> Vec<&str> {
    vaults.iter().map(|(region, _)| region.as_str()).collect()
}

/// The most of `width` pieces that any body has in a region, given the region of each holder. Pieces are dealt evenly to the
/// holders, and the rest to the regions with the fewest. The body's hash breaks ties, so here the region wins them all.
fn most_pieces(holders: &[&str], width: usize, region: &str) -> usize {
    let (each, rest) = (width / holders.len().max(1), width % holders.len().max(1));
    let mut regions = BTreeMap::<&str, (usize, usize)>::new();
    for name in holders.iter().copied() {
        let (pieces, limit) = regions.entry(name).or_default();
        *pieces += each;
        *limit += each + 1;
    }
    for _ in 0..rest {
        let open = regions.iter_mut().filter(|(_, load)| load.0 < load.1);
        if let Some((_, (pieces, _))) = open.min_by_key(|(name, load)| (load.0, **name != region)) {
            *pieces += 1;
        }
    }
    regions.get(region).map_or(0, |(pieces, _)| *pieces)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::object::PlacementId;

    use super::*;

    /// One letter for each answer.
    fn letters(loss: &RegionLoss) -> String {
        assert_eq!(loss.reasons.is_empty(), loss.answers() == [Some(true); 3], "{loss:?}");
        loss.answers().iter().map(|answer| answer.map_or('?', |yes| if yes { 'y' } else { 'n' })).collect()
    }

    fn plan(sites: &Sites, rule: &Rule, vaults: &[&str]) -> String {
        planned(sites, rule, vaults).iter().map(letters).collect::<Vec<_>>().join(" ")
    }

    fn code(data: u8, parity: u8) -> Rule {
        Rule { data, parity, accepted: Some(0), ..Rule::MEMBERS }
    }

    #[test]
    fn layouts_tell_an_outage_from_a_loss() {
        for (members, f, rule, expected) in [
            ("aaa", 1, Rule::MEMBERS, "nnn"),
            ("abc", 1, Rule::MEMBERS, "yyy yyy yyy"),
            ("aab", 1, Rule::MEMBERS, "nny yyy"),
            ("aaB", 1, Rule::MEMBERS, "nnn yyy"),
            ("aab", 1, code(2, 1), "nnn yyy"),
            ("aabbC", 2, Rule::MEMBERS, "yyy yyy yyy"),
            ("aabbC", 2, code(2, 2), "yyy yyy yyy"),
            ("aabbC", 2, code(3, 2), "nnn nnn yyy"),
            ("aabbC", 1, Rule::MEMBERS, "nny nny yyy"),
            ("abC", 1, Rule::MEMBERS, "nyy nyy yyy"),
            ("abC", 1, Rule { min_copies: Some(1), ..Rule::MEMBERS }, "yyy yyy yyy"),
        ] {
            assert_eq!(plan(&Sites::of_letters(members, f), &rule, &[]), expected, "{members}, f = {f}, {rule:?}");
        }
        let old = Sites { spans_regions: false, ..Sites::of_letters("aab", 1) };
        assert_eq!(plan(&old, &Rule::MEMBERS, &[]), "nnn yyy");
    }

    #[test]
    fn vaults_fail_with_their_region() {
        let sites = Sites::of_letters("abc", 1);
        assert_eq!(plan(&sites, &code(2, 1), &["a", "b", "d"]), "yyy yyy yyy yyy");
        assert_eq!(plan(&sites, &code(2, 1), &["a", "a", "b"]), "nnn yyy yyy");
        assert_eq!(plan(&sites, &code(1, 1), &["a", "b", "b"]), "nyy nyy yyy");
    }

    #[test]
    fn present_faults_and_measurements_lower_the_answers() {
        let sites = Sites::of_letters("aabbC", 2);
        let placements = [Placement { rule: Rule::MEMBERS, vaults: Vec::new() }];
        let without_a = |down: &[ReplicaId], full: &[ReplicaId], stored: Stored| {
            letters(&Situation { sites: &sites, placements: &placements, down, full }.without("a", stored))
        };
        let [a, b, other_b, arbiter] = [1, 3, 4, 5].map(ReplicaId);
        assert_eq!(without_a(&[a], &[arbiter], Stored::Survive), "yyy");
        assert_eq!(without_a(&[arbiter], &[], Stored::Survive), "n?y");
        assert_eq!(without_a(&[], &[b], Stored::Survive), "nyy");
        assert_eq!(without_a(&[b, other_b], &[], Stored::Survive), "nnn");
        assert_eq!(without_a(&[], &[], Stored::Lost(1)), "nnn");
        assert_eq!(without_a(&[], &[], Stored::Unknown("no pass")), "???");
    }

    #[test]
    fn the_worst_body_of_a_layout_has_the_computed_number_of_fragments_in_a_region() {
        for members in ["aab", "aabbC", "aabbc", "aaabc"] {
            let sites = Sites::of_letters(members, 1);
            let holders: Vec<&str> = sites.holders().into_iter().map(|id| sites.region(id)).collect();
            for rule in [code(2, 1), code(2, 2), code(3, 2), code(4, 3)] {
                let layout = Roster::new(sites.clone(), 1).layout(&rule).unwrap();
                for region in sites.regions() {
                    let inside = |byte: u8| {
                        layout
                            .assign(PlacementId([byte; 16]))
                            .iter()
                            .filter(|(id, _)| sites.region(*id) == region)
                            .count()
                    };
                    let computed = most_pieces(&holders, rule.width(), region);
                    assert_eq!((0..64).map(inside).max(), Some(computed), "{members} {region} {rule:?}");
                }
            }
        }
    }
}

//! Keeps a group's [`MemberPolicy`] current: what stays when the members change, and the weights of the members.

use std::time::Duration;

use types::ReplicaId;
use types::storage::{DEFAULT_COPIES_MAX, MemberPolicy, MemberShare, Rule, WEIGHT_MAX};

use crate::layout::{Roster, Shortfall};
use crate::sites::Sites;

/// Members within this many percent of a larger one get its weight, so that similar disks count as equal.
const EQUAL_WITHIN_PERCENT: u128 = 10;
/// Weights stay until one member's capacity for each unit of weight exceeds another's by this many percent. Every change
/// moves shards.
const STALE_FROM_PERCENT: u128 = 25;

/// A larger capacity must last this long, because the new disk may be about to replace another.
const GROWTH_LASTS: Duration = Duration::from_secs(3600);
/// A smaller one must last this long, because a new disk may be on its way.
const LOSS_LASTS: Duration = Duration::from_secs(24 * 3600);

/// Delays new weights until a change of capacities has lasted. Otherwise swapping a disk would move shards away and back.
#[derive(Default, Debug)]
pub struct CapacityWatch {
    /// The capacities that the weights last agreed with.
    agreed: Vec<(ReplicaId, u64)>,
    stale_since: Option<Duration>,
}

impl CapacityWatch {
    /// Whether to [`reweigh`] now. A member that has come with a recent epoch gets its weight at once, and nothing waits
    /// while a member lacks space. `now` counts from any fixed time.
    pub fn is_due(
        &mut self,
        sites: &Sites,
        capacities: &[(ReplicaId, u64)],
        (now, epoch_age): (Duration, Duration),
        lacks_space: bool,
    ) -> bool {
        if !reweigh(&mut MemberPolicy::default(), sites, capacities) {
            *self = Self { agreed: capacities.to_vec(), stale_since: None };
            return false;
        }
        let lasted = now.saturating_sub(*self.stale_since.get_or_insert(now));
        let agreed = |member: ReplicaId| self.agreed.iter().find(|(known, _)| *known == member).map(|(_, len)| *len);
        let is_new = epoch_age < GROWTH_LASTS && capacities.iter().any(|(member, _)| agreed(*member).is_none());
        let is_growth = capacities.iter().all(|(member, len)| agreed(*member).is_some_and(|before| *len >= before));
        is_new || lacks_space || lasted >= if is_growth { GROWTH_LASTS } else { LOSS_LASTS }
    }
}

/// The most failures that a quorum of so many members can tolerate, which is the default.
pub fn most_faults(members: usize) -> u32 {
    u32::try_from(members.saturating_sub(1) / 2).unwrap_or(0)
}

/// The failures that a group tolerates after it has grown or shrunk to so many members.
pub fn faults_for(members: usize, chosen: Option<u32>) -> u32 {
    most_faults(members).min(chosen.map_or(u32::MAX, |chosen| chosen.max(1)))
}

/// The failures to tolerate, if an operator has set them. Only an operator sets fewer than the most, so that needs no record.
pub fn chosen_faults(sites: &Sites) -> Option<u32> {
    if sites.f < most_faults(sites.members.len()) {
        return Some(sites.f);
    }
    sites.policy.as_ref()?.faults.filter(|recorded| *recorded >= sites.f)
}

/// The policy under which these members store every body as they do now. `codes` are those that rules have ever had.
pub fn current(sites: &Sites, codes: &[(u8, u8)]) -> MemberPolicy {
    let mut policy = sites.policy.clone().unwrap_or_else(|| MemberPolicy {
        copies_max: u8::try_from(sites.copies(&Rule::MEMBERS)).unwrap_or(u8::MAX).max(DEFAULT_COPIES_MAX),
        replaced_codes: codes.to_vec(),
        ..MemberPolicy::default()
    });
    let roster = Roster::new(sites.clone(), 1);
    policy.replaced_codes.retain(|code| matches!(roster.shortfall(*code), Some(Shortfall::Members { .. })));
    policy.faults = chosen_faults(sites);
    policy
}

/// Prepares for a node that becomes a member: in addition, or in the place of a member, whose share it then inherits.
pub fn admit(policy: &mut MemberPolicy, sites: &Sites, node: ReplicaId, replaces: Option<ReplicaId>) {
    policy.shares.retain(|share| sites.members.iter().any(|member| member.id == share.member));
    set_share(policy, replaces.map_or(MemberShare::full(node), |old| MemberShare { member: node, ..sites.share(old) }));
}

/// Gives the full members the weights of these capacities, unless their present weights are close enough. Returns whether
/// a weight has changed.
pub fn reweigh(policy: &mut MemberPolicy, sites: &Sites, capacities: &[(ReplicaId, u64)]) -> bool {
    let mut members: Vec<(u128, MemberShare)> =
        capacities.iter().map(|(member, len)| (u128::from(*len).max(1), sites.share(*member))).collect();
    let for_each_unit = || members.iter().map(|(len, share)| (len << 16) / u128::from(share.weight.max(1)));
    let (Some(least), Some(most)) = (for_each_unit().min(), for_each_unit().max()) else { return false };
    if most * 100 <= least * (100 + STALE_FROM_PERCENT) {
        return false;
    }
    members.sort_by_key(|(len, _)| std::cmp::Reverse(*len));
    let (largest, mut class, mut has_changed) = (members[0].0, members[0].0, false);
    for (len, share) in members {
        if len * 100 < class * (100 - EQUAL_WITHIN_PERCENT) {
            class = len;
        }
        let weight = u16::try_from(class * u128::from(WEIGHT_MAX) / largest).unwrap_or(WEIGHT_MAX).max(1);
        has_changed |= weight != share.weight;
        set_share(policy, MemberShare { weight, ..share });
    }
    has_changed
}

fn set_share(policy: &mut MemberPolicy, share: MemberShare) {
    policy.shares.retain(|other| other.member != share.member);
    policy.shares.extend((share != MemberShare::full(share.member)).then_some(share));
    policy.shares.sort_by_key(|share| share.member);
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {

    use types::object::PlacementId;

    use super::*;
    use crate::layout::Shard;

    const BODIES: u32 = 3000;

    fn bodies() -> impl Iterator<Item = PlacementId> {
        (0..BODIES).map(|number| PlacementId(u128::from(number).to_le_bytes()))
    }

    fn code(data: u8, parity: u8) -> Rule {
        Rule { data, parity, ..Rule::MEMBERS }
    }

    /// So many members in one region, which tolerate as many failures as they can.
    fn group(members: usize, policy: Option<&MemberPolicy>) -> Sites {
        Sites { policy: policy.cloned(), ..Sites::of_letters(&"a".repeat(members), most_faults(members)) }
    }

    fn weighed(mut sites: Sites, capacities: &[u64]) -> Sites {
        let mut policy = current(&sites, &[]);
        reweigh(&mut policy, &sites, &sites.holders().into_iter().zip(capacities.iter().copied()).collect::<Vec<_>>());
        sites.policy = Some(policy);
        sites
    }

    fn weights(sites: &Sites) -> Vec<u16> {
        sites.holders().into_iter().map(|member| sites.weight(member)).collect()
    }

    fn assignments(sites: &Sites, rule: &Rule) -> Vec<Vec<Shard>> {
        let layout = Roster::new(sites.clone(), 1).layout(rule).unwrap();
        bodies().map(|body| layout.assign(body)).collect()
    }

    /// The failures that a write must survive under the code, if it applies.
    fn required(members: usize, policy: Option<&MemberPolicy>, rule: &Rule) -> Option<usize> {
        Roster::new(group(members, policy), 1).layout(rule).map(|layout| layout.required)
    }

    #[test]
    fn a_code_stays_while_it_survives_a_failure() {
        let policy = current(&group(6, None), &[(4, 2)]);
        let by_size = [2, 3, 5, 6, 7, 9].map(|members| required(members, Some(&policy), &code(4, 2)));
        assert_eq!(by_size, [None, Some(1), Some(1), Some(2), Some(2), Some(2)]);
        assert_eq!(required(7, None, &code(4, 2)), None, "without the policy");
    }

    #[test]
    fn a_code_that_copies_had_replaced_returns_only_when_it_survives_as_much_as_they_do() {
        assert_eq!(required(7, Some(&current(&group(7, None), &[(4, 2)])), &code(4, 2)), None);
        let on_five = current(&group(5, None), &[(4, 2), (3, 2)]);
        assert_eq!(on_five.replaced_codes, [(4, 2)]);
        assert_eq!([5, 6].map(|members| required(members, Some(&on_five), &code(4, 2))), [None, Some(2)]);
        let on_six = current(&group(6, Some(&on_five)), &[(4, 2), (3, 2)]);
        assert_eq!(required(5, Some(&on_six), &code(4, 2)), Some(1));
    }

    #[test]
    fn growth_raises_the_default_copies_to_three_and_never_lowers_them() {
        for (first, expected) in [(1, [2, 3, 3, 3]), (5, [2, 3, 3, 3]), (7, [2, 3, 4, 4])] {
            let policy = current(&group(first, None), &[]);
            assert_eq!([3, 5, 7, 9].map(|members| group(members, Some(&policy)).copies(&Rule::MEMBERS)), expected);
            assert_eq!(group(9, Some(&policy)).copies(&code(1, 4)), 5);
        }
    }

    #[test]
    fn chosen_faults_outlast_a_group_that_is_too_small_for_them() {
        let policy = current(&Sites { f: 2, ..group(7, None) }, &[]);
        let on_three = current(&group(3, Some(&policy)), &[]);
        assert_eq!([2, 3, 5, 9].map(|members| faults_for(members, on_three.faults)), [0, 1, 2, 2]);
        assert_eq!(faults_for(9, current(&group(7, None), &[]).faults), 4);
        assert_eq!(chosen_faults(&group(7, Some(&policy))), None, "the record is older than the epoch");
    }

    #[test]
    fn weights_ignore_small_differences_and_small_changes() {
        assert_eq!(weights(&weighed(group(3, None), &[4000, 3900, 3300])), [1000; 3]);
        let uneven = weighed(group(4, None), &[8000, 7500, 2000, 1900]);
        assert_eq!(weights(&uneven), [1000, 1000, 250, 250]);
        assert_eq!(weighed(uneven.clone(), &[8000, 7000, 2100, 1800]), uneven);
        assert_eq!(weighed(uneven, &[8000; 4]).policy.unwrap().shares, []);
        assert_eq!(weights(&weighed(group(2, None), &[u64::MAX, 0])), [1000, 1]);
    }

    #[test]
    fn weights_follow_a_new_member_at_once_and_a_changed_capacity_once_it_has_lasted() {
        let is_due = |watch: &mut CapacityWatch, lens: &[u64], hours: u32, lacks_space: bool| {
            let (sites, now) = (group(lens.len(), None), GROWTH_LASTS * hours);
            let capacities: Vec<_> = sites.holders().into_iter().zip(lens.iter().copied()).collect();
            watch.is_due(&sites, &capacities, (now, now), lacks_space)
        };
        let mut watch = CapacityWatch::default();
        for (lens, hours, lacks_space, expected) in [
            (&[4, 4, 4][..], 0, false, false),
            (&[4, 4, 4, 2], 0, false, true),
            (&[4, 4, 4], 0, false, false),
            (&[4, 4, 2], 0, false, false),
            (&[4, 4, 2], 23, false, false),
            (&[4, 4, 2], 23, true, true),
            (&[4, 4, 2], 24, false, true),
            (&[4, 4, 4], 25, false, false),
            (&[4, 4, 8], 26, false, false),
            (&[4, 4, 8], 27, false, true),
        ] {
            assert_eq!(is_due(&mut watch, lens, hours, lacks_space), expected, "{lens:?} after {hours} h");
        }
        assert!(!is_due(&mut CapacityWatch::default(), &[4, 4, 2], 30, false), "after a restart");
    }

    #[test]
    fn even_members_keep_every_piece_where_it_was_before_the_policy() {
        for (regions, rule) in [("aaaaaaa", code(4, 3)), ("aaaaaa", code(3, 2)), ("aaabbc", code(2, 2))] {
            let before = Sites::of_letters(regions, 2);
            let after = weighed(before.clone(), &[100, 99, 101, 95, 100, 100, 104]);
            assert_eq!(assignments(&before, &rule), assignments(&after, &rule));
            let members = before.holders();
            assert!(bodies().all(|body| after.ranked(&members, body, 3) == crate::sites::ranked(&members, body)));
        }
    }

    #[test]
    fn members_fill_by_their_capacity() {
        let check = |capacities: &[u64], holders: Vec<ReplicaId>| {
            for (member, capacity) in (1..).map(ReplicaId).zip(capacities) {
                let fair = holders.len() as f64 * *capacity as f64 / capacities.iter().sum::<u64>() as f64;
                let got = holders.iter().filter(|holder| **holder == member).count() as f64;
                // Among few members, the smallest get less than their share, which leaves the others a little more.
                assert!((0.65..1.1).contains(&(got / fair)), "{capacities:?}: {member} has {got}, not {fair}");
            }
        };
        for capacities in [&[4, 4, 4, 4, 4, 4, 2, 2][..], &[8, 8, 8, 4, 4, 4, 4, 2, 2], &[4; 8]] {
            let sites = weighed(group(capacities.len(), Some(&MemberPolicy::default())), capacities);
            check(capacities, assignments(&sites, &code(3, 2)).concat().into_iter().map(|shard| shard.0).collect());
        }
        for capacities in [&[1, 4, 4][..], &[2, 1, 1], &[1, 2, 2, 4, 4]] {
            let sites = weighed(group(capacities.len(), None), capacities);
            let copies = sites.copies(&Rule::MEMBERS);
            let order = |body| sites.by_distance((ReplicaId(1), body), copies, |_| Duration::from_micros(200));
            check(capacities, bodies().flat_map(|body| sites.choose(&order(body), copies)).collect());
        }
    }

    #[test]
    fn a_replacement_moves_only_the_pieces_of_the_replaced_member() {
        let mut sites = weighed(Sites::of_letters("aabbccc", 2), &[4, 2, 4, 4, 4, 1, 4]);
        for (old, new) in [(2, 8), (8, 9)].map(|(old, new)| (ReplicaId(old), ReplicaId(new))) {
            let (before, mut policy) = (sites.clone(), current(&sites, &[]));
            admit(&mut policy, &before, new, Some(old));
            let renamed = |member: ReplicaId| if member == old { new } else { member };
            sites.members.iter_mut().for_each(|member| member.id = renamed(member.id));
            sites.members.sort_by_key(|member| member.id);
            sites.policy = Some(policy);
            let mut expected = assignments(&before, &code(3, 2));
            expected.iter_mut().flatten().for_each(|shard| shard.0 = renamed(shard.0));
            assert!(assignments(&sites, &code(3, 2)) == expected);
            for body in bodies().take(100) {
                let expected: Vec<_> = before.ranked(&before.holders(), body, 3).into_iter().map(renamed).collect();
                assert_eq!(sites.ranked(&sites.holders(), body, 3), expected);
            }
        }
    }

    #[test]
    fn a_node_that_is_added_after_a_failed_replacement_has_its_own_identity() {
        let (sites, mut policy) = (group(3, None), MemberPolicy::default());
        admit(&mut policy, &sites, ReplicaId(4), Some(ReplicaId(1)));
        admit(&mut policy, &sites, ReplicaId(4), None);
        assert_eq!(policy.shares, []);
    }
}

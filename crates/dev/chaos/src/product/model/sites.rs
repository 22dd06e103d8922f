//! The regions and roles of a group's members, and what they must survive.

use std::collections::BTreeSet;

/// The region of a node that is given none.
pub(crate) const DEFAULT_REGION: &str = "us-east-1";

/// The region and the role of one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Site {
    pub(crate) region: &'static str,
    pub(crate) is_arbiter: bool,
}

impl Site {
    pub(crate) const DEFAULT: Self = Self { region: DEFAULT_REGION, is_arbiter: false };

    pub(crate) fn full(self) -> Self {
        Self { is_arbiter: false, ..self }
    }

    /// The flag of `cluster add`.
    pub(crate) fn role_flag(self) -> &'static str {
        if self.is_arbiter { "--role arbiter" } else { "" }
    }
}

/// The members of one group.
pub(crate) struct Sites(pub(crate) Vec<Site>);

impl Sites {
    /// Members alternate between two centres. The last one has the third region, and may be an arbiter.
    pub(crate) fn of_layout(members: usize, regions: usize, has_arbiter: bool) -> Self {
        let site = |index: usize| {
            let is_last = index > 1 && index + 1 == members;
            let region = match regions {
                1 => DEFAULT_REGION,
                3 if is_last => "north",
                _ => ["east", "west"][index % 2],
            };
            Site { region, is_arbiter: has_arbiter && is_last }
        };
        Self((0..members).map(site).collect())
    }

    /// The number of full members.
    pub(crate) fn holders(&self) -> usize {
        self.0.iter().filter(|site| !site.is_arbiter).count()
    }

    pub(crate) fn has_arbiter(&self) -> bool {
        self.holders() < self.0.len()
    }

    pub(crate) fn regions(&self) -> BTreeSet<&'static str> {
        self.0.iter().map(|site| site.region).collect()
    }

    pub(crate) fn holders_outside(&self, region: &str) -> usize {
        self.0.iter().filter(|site| !site.is_arbiter && site.region != region).count()
    }

    /// Whether all other full members are in one region, which is not that of a full member in `own`.
    pub(crate) fn is_last_outside_one_region(&self, own: &str) -> bool {
        self.regions().into_iter().any(|other| other != own && self.holders_outside(other) == 1)
    }

    pub(crate) fn default_copies(&self) -> usize {
        self.holders().min(faults(self.0.len()) + 1)
    }

    /// Whether the other regions have a quorum. Otherwise this one can decide a write alone.
    pub(crate) fn has_quorum_without(&self, region: &str) -> bool {
        self.0.iter().filter(|site| site.region == region).count() <= faults(self.0.len())
    }

    /// A code that survives as many members and regions as full copies, in each layout that a run can begin with.
    pub(crate) fn code(&self) -> &'static str {
        match self.0.len() {
            _ if self.has_arbiter() || self.regions().len() == 2 => "2+2",
            5.. => "3+2",
            _ => "2+1",
        }
    }
}

/// The steps keep this true of every group: beside an arbiter there are at least two full members, and more than may fail.
pub(crate) fn are_enough_holders(holders: usize, members: usize) -> bool {
    holders == members || holders > faults(members).max(1)
}

fn faults(members: usize) -> usize {
    members.saturating_sub(1) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_third_region_lets_either_centre_fail() {
        for (members, copies) in [(3, 2), (5, 3)] {
            let (two, three) = (Sites::of_layout(members, 2, true), Sites::of_layout(members, 3, true));
            assert_eq!(["east", "west"].map(|region| two.has_quorum_without(region)), [false, true]);
            assert!(three.regions().into_iter().all(|region| three.has_quorum_without(region)));
            assert_eq!((three.holders_outside("east"), three.default_copies()), (members / 2, copies));
            assert!(are_enough_holders(three.holders(), members));
        }
    }
}

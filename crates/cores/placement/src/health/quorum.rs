//! Whether enough members vote.

use std::collections::BTreeMap;
use std::time::Duration;

use types::ReplicaId;

/// Every member of a group.
pub type Voters = BTreeMap<ReplicaId, Voter>;

/// What is known of a member's votes. The default is a member that works.
#[derive(Clone, Copy, Debug, Default)]
pub struct Voter {
    /// Its link is down.
    pub is_unreachable: bool,
    /// It has not reported lately.
    pub is_silent: bool,
    /// Its data disk has stalled.
    pub is_stalled: bool,
    /// The age of the oldest unfinished operation on that disk.
    pub disk_wait: Duration,
    /// It refuses requests, because that disk has stalled or is used up.
    pub is_disabled: bool,
    /// It needs a state transfer.
    pub needs_state: bool,
    /// It is so far behind that a write would wait long for its vote.
    pub cannot_vote: bool,
    /// It is behind, and has not shown that it can vote in time.
    pub may_not_vote: bool,
}

/// How the quorum of a group stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Quorum {
    /// Writes can be decided.
    Works,
    /// Enough members are reachable, but too few of them can vote.
    Stopped,
    /// Too few members are reachable.
    Lost,
}

impl Voter {
    pub(super) fn is_absent(&self) -> bool {
        self.is_silent && self.is_unreachable
    }
}

impl Quorum {
    /// `f` is the number of members that may fail.
    pub fn of(voters: &Voters, f: u32) -> Self {
        let count = |test: fn(&Voter) -> bool| voters.values().filter(|voter| test(voter)).count();
        let suffices_without = |lacking: usize| is_quorum(voters.len() - lacking, voters.len(), f);
        // Members that are only far behind may each lack another journal, and a majority has read every one.
        let is_any_out = count(|voter| voter.is_absent() || voter.is_disabled || voter.needs_state) > 0;
        let unusable = count(|voter| voter.is_absent() || voter.is_disabled || voter.cannot_vote);
        if !suffices_without(count(Voter::is_absent)) {
            Self::Lost
        } else if is_any_out && !suffices_without(unusable) {
            Self::Stopped
        } else {
            Self::Works
        }
    }
}

/// Whether `count` of so many members are a quorum, if `f` may fail.
pub fn is_quorum(count: usize, members: usize, f: u32) -> bool {
    count + f as usize >= members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_are_only_far_behind_do_not_stop_the_quorum() {
        let working = Voter::default();
        let silent = Voter { is_silent: true, ..working };
        let absent = Voter { is_unreachable: true, ..silent };
        let (disabled, behind) = (Voter { is_disabled: true, ..working }, Voter { cannot_vote: true, ..working });
        for (one, other, expected) in [
            (absent, working, Quorum::Works),
            (absent, silent, Quorum::Works),
            (absent, absent, Quorum::Lost),
            (absent, disabled, Quorum::Stopped),
            (absent, behind, Quorum::Stopped),
            (behind, behind, Quorum::Works),
            (behind, Voter { needs_state: true, ..behind }, Quorum::Stopped),
        ] {
            let voters = (1..).map(ReplicaId).zip([working, one, other]).collect();
            assert_eq!(Quorum::of(&voters, 1), expected, "{one:?} {other:?}");
        }
    }
}

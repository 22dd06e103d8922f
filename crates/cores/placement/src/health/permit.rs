//! Whether a member may be stopped: the others must keep a quorum, read every object, and store the writes that it could store.

use std::time::Duration;

use types::ReplicaId;

use super::evidence::Evidence;
use super::quorum::{Voters, is_quorum};
use crate::guard::{self, Loss};
use crate::holders::{Change, Holders, State};

/// Why a member may not be stopped. A member in a variant is another one, which the operator has to attend to first.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// This member is needed, and is unreachable or not ready.
    Down(ReplicaId),
    /// This member is needed, and may not vote in time.
    Behind(ReplicaId),
    /// This member is needed, and its data disk hangs.
    Stalled(ReplicaId),
    /// This member is needed, and has no space for a write.
    Full(ReplicaId),
    /// Only so many full members would be left for the copies of a write.
    TooFewHolders(usize),
    /// Some objects cannot be read without the member.
    Indispensable,
    /// The rule of this owner survives no failure.
    WeakCode(String),
    /// No census is recent enough.
    Unknown,
}

/// [`check_votes`] for a member that is stopped, and so uses up one of the `f` failures.
pub fn check_votes_for_stop(voters: &Voters, member: ReplicaId, waited: Duration, f: u32) -> Result<(), Refusal> {
    check_votes(voters, Some(member), waited, f.saturating_sub(1))
}

/// Fails if members that hang or lag leave no quorum. Besides `leaving`, a quorum can do without `spare` more.
///
/// A disk that has just begun to hang is not reported as stalled yet. So a member counts only once it has finished the
/// operations that were running when the request arrived, `waited` ago.
pub fn check_votes(voters: &Voters, leaving: Option<ReplicaId>, waited: Duration, spare: u32) -> Result<(), Refusal> {
    let (mut lacking, mut refusal) = (0, None);
    for (&other, voter) in voters.iter().filter(|(other, _)| Some(**other) != leaving) {
        if voter.is_absent() {
            lacking += 1;
        } else if voter.is_stalled || voter.disk_wait >= waited {
            (lacking, refusal) = (lacking + 1, Some(Refusal::Stalled(other)));
        } else if voter.cannot_vote && !voter.is_disabled {
            (lacking, refusal) = (lacking + 1, Some(Refusal::Behind(other)));
        }
    }
    refusal.filter(|_| lacking > spare).map_or(Ok(()), Err)
}

/// The other members must be a quorum. With `force`, one that is not ready counts if it still votes.
pub fn check_quorum(holders: &Holders, voters: &Voters, member: ReplicaId, force: bool) -> Result<(), Refusal> {
    let others = voters.iter().filter(|(other, _)| **other != member && holders.state(**other) == State::Down);
    let down: Vec<_> =
        others.filter(|(_, voter)| !force || voter.is_unreachable || voter.is_disabled || voter.may_not_vote).collect();
    // A group that tolerates no failure still has to be upgraded, so it passes while all others work.
    let Some(&(&first, voter)) = down.first() else { return Ok(()) };
    let left = voters.keys().filter(|other| **other != member).count() - down.len();
    if is_quorum(left, voters.len(), holders.sites.f) {
        return Ok(());
    }
    Err(if voter.may_not_vote && !voter.is_disabled { Refusal::Behind(first) } else { Refusal::Down(first) })
}

/// Whether the checks of reads and writes apply. A group that tolerates no failure promises neither during a restart.
pub fn protects_data(holders: &Holders) -> bool {
    holders.sites.f > 0
}

/// Objects that no pass has seen must be readable without the member.
pub fn check_placements(evidence: &Evidence<'_>, member: ReplicaId) -> Result<(), Refusal> {
    let holders = evidence.holders.sites.holders();
    match evidence.promise.unprotected.as_ref().filter(|_| holders.contains(&member)) {
        None => Ok(()),
        Some(_) if holders.len() == 1 => Err(Refusal::Indispensable),
        Some(owner) => Err(Refusal::WeakCode(owner.clone())),
    }
}

/// The stored objects must be readable without the member. `has_unavailable` says that the census could not read some.
pub fn check_stored(evidence: &Evidence<'_>, member: ReplicaId, has_unavailable: bool) -> Result<(), Refusal> {
    let census = evidence.exact_census().ok_or(Refusal::Unknown)?;
    // A member that is only suspected for a moment was not listed, and its objects then look unavailable.
    let may_hold_unavailable = has_unavailable && !evidence.reports.contains_key(&member);
    if census.indispensable.contains(&member) || may_hold_unavailable { Err(Refusal::Indispensable) } else { Ok(()) }
}

/// The other members must have the space for writes, unless this member stores no large write anyway.
///
/// So a member without space passes even if all others are full too. Its stop fails no large write that would have succeeded,
/// and a restart may be the only way to enlarge its volume.
pub fn check_writes(evidence: &Evidence<'_>, member: ReplicaId) -> Result<(), Refusal> {
    let has_space = evidence.reports.get(&member).is_some_and(|report| report.takes_writes);
    if !has_space || !evidence.holders.sites.holders().contains(&member) {
        return Ok(());
    }
    let rules: Vec<_> = evidence.promise.rules.iter().map(|rule| (rule.clone(), String::new())).collect();
    match guard::check(evidence.holders, Change::Stop(member), &rules) {
        None => Ok(()),
        Some(Loss::FullMember(other)) => Err(Refusal::Full(other)),
        Some(Loss::DownMember(other)) => Err(Refusal::Down(other)),
        Some(Loss::TooFewHolders(left)) => Err(Refusal::TooFewHolders(left.max(1))),
        Some(_) => Err(Refusal::Indispensable),
    }
}

#[cfg(test)]
mod tests {
    use types::storage::Rule;

    use super::super::fixture::Group;
    use super::super::quorum::Voter;
    use super::*;
    use crate::sites::Sites;

    const FIRST: ReplicaId = ReplicaId(1);
    const SECOND: ReplicaId = ReplicaId(2);

    /// All but the second member work.
    fn voters(count: u32, second: Voter) -> Voters {
        (1..=count).map(|id| (ReplicaId(id), if id == 2 { second } else { Voter::default() })).collect()
    }

    #[test]
    fn a_member_that_hangs_or_lags_does_not_count_towards_the_quorum() {
        let (working, waited) = (Voter::default(), Duration::from_secs(1));
        for (second, expected) in [
            (Voter { disk_wait: waited / 2, ..working }, Ok(())),
            (Voter { disk_wait: waited, ..working }, Err(Refusal::Stalled(SECOND))),
            (Voter { is_silent: true, is_stalled: true, ..working }, Err(Refusal::Stalled(SECOND))),
            (Voter { cannot_vote: true, ..working }, Err(Refusal::Behind(SECOND))),
        ] {
            assert_eq!(check_votes_for_stop(&voters(3, second), FIRST, waited, 1), expected);
            assert_eq!(check_votes_for_stop(&voters(3, second), SECOND, waited, 1), Ok(()));
            assert_eq!(check_votes_for_stop(&voters(5, second), FIRST, waited, 2), Ok(()));
        }
    }

    #[test]
    fn force_counts_an_unready_member_only_if_it_votes() {
        let (working, holders) = (Voter::default(), Holders::new(Sites::of_letters("abc", 1)));
        let holders = holders.after(Change::Stop(SECOND));
        assert_eq!(check_quorum(&holders, &voters(3, working), FIRST, false), Err(Refusal::Down(SECOND)));
        for (second, expected) in [
            (working, Ok(())),
            (Voter { is_unreachable: true, ..working }, Err(Refusal::Down(SECOND))),
            (Voter { is_disabled: true, may_not_vote: true, ..working }, Err(Refusal::Down(SECOND))),
            (Voter { may_not_vote: true, ..working }, Err(Refusal::Behind(SECOND))),
        ] {
            assert_eq!(check_quorum(&holders, &voters(3, second), FIRST, true), expected);
        }
        let pair = Holders::new(Sites::of_letters("ab", 0));
        assert_eq!(check_quorum(&pair, &voters(2, working), FIRST, false), Ok(()));
    }

    #[test]
    fn every_object_must_be_known_to_be_readable_without_the_member() {
        let mut group = Group::measured("abc", 1, Rule::MEMBERS);
        group.census.indispensable.insert(SECOND);
        assert_eq!(check_stored(&group.evidence(), FIRST, false), Ok(()));
        assert_eq!(check_stored(&group.evidence(), SECOND, false), Err(Refusal::Indispensable));
        group.report(3).mark.losses = 1;
        assert_eq!(check_stored(&group.evidence(), FIRST, false), Err(Refusal::Unknown));

        let forced = Group::measured("abcD", 1, Rule { data: 3, parity: 1, accepted: Some(0), ..Rule::MEMBERS });
        assert_eq!(check_placements(&forced.evidence(), FIRST), Err(Refusal::WeakCode("photos".to_owned())));
        assert_eq!(check_placements(&forced.evidence(), ReplicaId(4)), Ok(()));
    }

    #[test]
    fn the_members_of_a_full_group_can_be_enlarged_one_at_a_time() {
        let mut group = Group::measured("abc", 1, Rule::MEMBERS);
        (1..=3).for_each(|member| group.set_full(member, true));
        for member in 1..=3 {
            let (id, evidence) = (ReplicaId(member), group.evidence());
            assert_eq!(check_quorum(&group.holders, &voters(3, Voter::default()), id, false), Ok(()));
            assert_eq!((check_stored(&evidence, id, false), check_writes(&evidence, id)), (Ok(()), Ok(())));
            // The refusal for a member with space names the one to enlarge next.
            assert_eq!(check_writes(&evidence, FIRST).err(), (member > 1).then_some(Refusal::Full(id)));
            group.set_full(member, false);
        }
        assert_eq!(check_writes(&group.evidence(), FIRST), Ok(()));
    }
}

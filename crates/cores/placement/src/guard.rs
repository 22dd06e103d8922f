//! Finds the changes that would lower what a group tolerates: applies the change to the model, and compares before and after.

use types::ReplicaId;
use types::storage::Rule;

use crate::holders::{Change, Holders, State};
use crate::layout::Shortfall;
use crate::policy::most_faults;
use crate::tolerance::{Medium, Tolerance, tolerates};

/// What a change would cost. An `owner` is the name of a rule, such as that of its bucket.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Loss {
    #[error("the regions that can fail would drop from {before} to {after}")]
    QuorumRegions { before: usize, after: usize },
    #[error("all full members would be in one region")]
    OneRegion,
    #[error("only one full member would store large objects")]
    OneMember,
    #[error("{owner} would lack full members: {shortfall}")]
    Code { owner: String, shortfall: Shortfall },
    #[error("the code {}+{} of {owner} would not survive the loss of the region {region}", code.0, code.1)]
    CodeRegion { owner: String, code: (u8, u8), region: String },
    #[error("the copies of {owner} would drop from {before} to {after}")]
    Copies { owner: String, before: usize, after: usize },
    #[error("the code {}+{} of {owner} needs {} working disks, and the drain would leave {left}", code.0, code.1, code.0 + code.1)]
    Disks { owner: String, code: (usize, usize), left: usize },
    #[error("the vault {failing} of {owner} is failing")]
    FailingVault { owner: String, failing: String },
    #[error("{owner} survives the loss of {before} regions, and without {vault} only that of {after}")]
    VaultRegions { owner: String, vault: String, before: usize, after: usize },
    #[error("writes would fail, because member {0} is full")]
    FullMember(ReplicaId),
    #[error("large writes would fail, because member {0} is down")]
    DownMember(ReplicaId),
    #[error("large writes would fail, because only {0} full members would be left")]
    TooFewHolders(usize),
}

/// Why a group cannot have so few full members, even with `--force`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FewHolders {
    /// No member would store large bodies.
    None,
    /// A single member would, in a group that promises to survive its loss.
    One,
}

/// Checks the full members that a change leaves. A removal may leave one, because the others may be lost for good.
pub fn few_holders(holders: usize, f: u32, adds_arbiter: bool) -> Option<FewHolders> {
    match holders {
        0 => Some(FewHolders::None),
        1 if adds_arbiter && f > 0 => Some(FewHolders::One),
        _ => None,
    }
}

/// The first loss that a change would cause under these rules, each with its owner.
pub fn check(before: &Holders, change: Change<'_>, rules: &[(Rule, String)]) -> Option<Loss> {
    let mut after = before.after(change);
    // A full disk can be emptied, so it is no reason against a lasting change.
    after.disks.iter_mut().filter(|disk| **disk == State::Full).for_each(|disk| *disk = State::Up);
    let of_rule = |(rule, owner): &(Rule, String)| {
        let (had, has) = (tolerates(before, rule), tolerates(&after, rule));
        match change {
            Change::Stop(member) => of_writes(&after, member, &has),
            Change::Demote(_) if rule.vaults.is_empty() => of_members(before, &after, (rule, owner), (&had, &has))
                .or_else(|| of_code_regions(before, &after, (rule, owner))),
            // Fewer members tolerate fewer failures of members, which is what a removal asks for.
            Change::Remove(_) | Change::Replace(..) | Change::Demote(_) => {
                of_code_regions(before, &after, (rule, owner))
            }
            Change::DrainDisk(_) => of_disks(&after, owner, &has),
            Change::DrainVault(name) => of_vaults(before, name, (rule, owner), (&had, &has)),
        }
    };
    let of_group = match change {
        // Doing without a member that is down loses nothing more, and may be the only way to go on.
        Change::Remove(old) | Change::Replace(old, _) if before.state(old) == State::Down => return None,
        // A group that tolerates no failure promises no redundancy.
        Change::Remove(_) | Change::Replace(..) if after.sites.f == 0 => return None,
        // The change itself refuses this, even with --force.
        Change::Demote(_) if few_holders(after.sites.holders().len(), after.sites.f, true).is_some() => return None,
        Change::Replace(..) => of_quorum(before, &after).or_else(|| of_spread(before, &after)),
        Change::Remove(_) | Change::Demote(_) => of_spread(before, &after),
        Change::Stop(_) | Change::DrainDisk(_) | Change::DrainVault(_) => None,
    };
    of_group.or_else(|| rules.iter().find_map(of_rule))
}

fn of_quorum(before: &Holders, after: &Holders) -> Option<Loss> {
    let [before, after] =
        [before, after].map(|holders| holders.sites.regions_within(holders.sites.f as usize, |_| true));
    (after < before).then_some(Loss::QuorumRegions { before, after })
}

/// Whether all large bodies would be in one region, or on one member.
fn of_spread(before: &Holders, after: &Holders) -> Option<Loss> {
    let [had, has] = [before, after].map(|holders| holders.sites.spread(&holders.sites.holders()));
    if has.regions == 1 && had.regions > 1 {
        Some(Loss::OneRegion)
    } else {
        (has.copies == 1 && had.copies > 1 && most_faults(after.sites.members.len()) > 0).then_some(Loss::OneMember)
    }
}

/// Whether a code on the members would depend on more regions than before. A dependence may move from one region to another,
/// as it does while a group migrates. Members that are down for now do not change the layout.
fn of_code_regions(before: &Holders, after: &Holders, (rule, owner): (&Rule, &str)) -> Option<Loss> {
    let code = rule.member_code()?;
    // Full copies that replace the code have no such weakness.
    after.roster().layout(rule)?;
    let [had, has] = [before, after].map(|holders| {
        let intact = holders.intact();
        let tolerance = tolerates(&intact, rule);
        Vec::from_iter(holders.sites.regions().into_iter().filter(|region| tolerance.depends_on(region)))
    });
    let region = has.iter().find(|region| !had.contains(region)).filter(|_| has.len() > had.len())?;
    Some(Loss::CodeRegion { owner: owner.to_owned(), code, region: (*region).to_owned() })
}

fn of_members(
    before: &Holders,
    after: &Holders,
    (rule, owner): (&Rule, &str),
    (had, has): (&Tolerance<'_>, &Tolerance<'_>),
) -> Option<Loss> {
    // A code that has stayed through growth has a shortfall already, which must not get worse.
    let is_worse = had.shortfall().is_none() || has.intact < had.intact || has.pieces.0 < had.pieces.0;
    if let Some(shortfall) = has.shortfall().filter(|_| is_worse) {
        return Some(Loss::Code { owner: owner.to_owned(), shortfall });
    }
    // Under a code, these are the copies of a write during an outage.
    let (before, after) = (before.sites.copies(rule), after.sites.copies(rule));
    (after < before).then(|| Loss::Copies { owner: owner.to_owned(), before, after })
}

fn of_disks(after: &Holders, owner: &str, has: &Tolerance<'_>) -> Option<Loss> {
    let left = after.disks.iter().filter(|disk| **disk == State::Up).count();
    (has.medium == Medium::Disks && has.present < has.intact).then(|| Loss::Disks {
        owner: owner.to_owned(),
        code: has.pieces,
        left,
    })
}

/// The catalog refuses a drain that leaves a rule too few vaults, or unable to lose any region. It takes every vault for working.
fn of_vaults(
    holders: &Holders,
    name: &str,
    (rule, owner): (&Rule, &str),
    (had, has): (&Tolerance<'_>, &Tolerance<'_>),
) -> Option<Loss> {
    if holders.vaults_of(rule).find(|vault| vault.name == name)?.state != State::Down
        && let Some(failing) = holders.vaults_of(rule).find(|vault| vault.name != name && vault.state != State::Up)
    {
        return Some(Loss::FailingVault { owner: owner.to_owned(), failing: failing.name.clone() });
    }
    let (before, after) = (had.vault_regions?, has.vault_regions?);
    (holders.vaults_of(rule).count() > rule.width() && (1..before).contains(&after)).then(|| Loss::VaultRegions {
        owner: owner.to_owned(),
        vault: name.to_owned(),
        before,
        after,
    })
}

/// Names a member that the operator can bring back, if there is one.
fn of_writes(after: &Holders, stopped: ReplicaId, has: &Tolerance<'_>) -> Option<Loss> {
    let first = |state: State| after.full_members(state).into_iter().find(|member| *member != stopped);
    match (first(State::Full), has.copy_holders) {
        (Some(full), _) if has.writers.min(has.copy_holders).is_none() => Some(Loss::FullMember(full)),
        (_, None) => {
            Some(first(State::Down).map_or(Loss::TooFewHolders(after.full_members(State::Up).len()), Loss::DownMember))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sites::Sites;

    const FIRST: ReplicaId = ReplicaId(1);

    fn members(regions: &str, f: u32) -> Holders {
        Holders::new(Sites::of_letters(regions, f))
    }

    fn rules(data: u8, parity: u8) -> Vec<(Rule, String)> {
        vec![(Rule { data, parity, ..Rule::MEMBERS }, "photos".to_owned())]
    }

    #[test]
    fn a_departure_must_leave_two_full_members_and_two_regions() {
        for (regions, is_refused) in [
            ("abCD", true),
            ("aaBC", true),
            ("baaa", true),
            ("abbc", false),
            ("Cabb", false),
            ("baa", false),
            ("abC", false),
        ] {
            let loss = check(&members(regions, 1), Change::Remove(FIRST), &[]);
            assert_eq!(loss.is_some(), is_refused, "{regions}: {loss:?}");
            assert_eq!(check(&members(regions, 1).after(Change::Stop(FIRST)), Change::Remove(FIRST), &[]), None);
        }
        let lower = Some(Loss::QuorumRegions { before: 1, after: 0 });
        for (regions, expected) in
            [("baa", Some(Loss::OneRegion)), ("bca", lower), ("bba", None), ("aaa", None), ("Baa", None)]
        {
            assert_eq!(check(&members(regions, 1), Change::Replace(FIRST, "a"), &[]), expected, "{regions}");
        }
    }

    #[test]
    fn a_demotion_must_leave_the_copies_codes_and_regions_in_use() {
        for (regions, f, rules, is_refused) in [
            ("cab", 1, rules(1, 0), false),
            ("caabb", 2, rules(1, 0), false),
            ("caabb", 2, rules(2, 2), false),
            ("Cab", 1, rules(1, 0), false),
            ("baa", 1, rules(1, 0), true),
            ("aabBC", 2, rules(1, 0), true),
            ("cab", 1, rules(1, 2), true),
            ("cab", 1, rules(2, 1), true),
        ] {
            let loss = check(&members(regions, f), Change::Demote(FIRST), &rules);
            assert_eq!(loss.is_some(), is_refused, "{regions} {rules:?}: {loss:?}");
        }
    }

    #[test]
    fn a_demotion_must_not_weaken_a_code_that_has_stayed_through_growth() {
        for (regions, f, rules, is_refused) in [
            ("caabb", 2, rules(2, 1), true),
            ("aabbc", 2, rules(2, 1), false),
            ("aaaaa", 2, rules(2, 1), false),
            ("aaaaa", 2, rules(4, 1), true),
        ] {
            let mut holders = members(regions, f);
            holders.sites.policy = Some(types::storage::MemberPolicy::default());
            let loss = check(&holders, Change::Demote(FIRST), &rules);
            assert_eq!(loss.is_some(), is_refused, "{regions} {rules:?}: {loss:?}");
        }
    }

    #[test]
    fn no_departure_of_a_running_member_may_make_a_code_depend_on_a_region() {
        let loss = |code, region: &str| Some(Loss::CodeRegion { owner: "photos".into(), code, region: region.into() });
        for (regions, f, code, change, expected) in [
            ("caab", 1, (2, 1), Change::Remove(FIRST), loss((2, 1), "a")),
            ("caabb", 2, (3, 2), Change::Remove(FIRST), loss((3, 2), "a")),
            ("caabb", 2, (2, 1), Change::Demote(FIRST), loss((2, 1), "a")),
            ("caab", 1, (2, 1), Change::Replace(FIRST, "b"), loss((2, 1), "a")),
            ("caab", 1, (2, 1), Change::Replace(FIRST, "c"), None),
            ("caab", 1, (2, 1), Change::Replace(FIRST, "d"), None),
            ("aabbc", 2, (3, 2), Change::Remove(FIRST), None),
            ("aabbcc", 2, (4, 2), Change::Remove(FIRST), None),
            ("aabbC", 2, (2, 2), Change::Remove(FIRST), None),
            // These depend on a region already, promise no redundancy afterwards, or get full copies.
            ("aaaa", 1, (2, 1), Change::Remove(FIRST), None),
            ("aab", 1, (2, 1), Change::Replace(FIRST, "b"), None),
            ("abc", 1, (2, 1), Change::Remove(FIRST), None),
            ("abcd", 1, (3, 1), Change::Remove(FIRST), None),
        ] {
            let (mut holders, rules) = (members(regions, f), rules(code.0, code.1));
            holders.sites.policy = Some(types::storage::MemberPolicy::default());
            assert_eq!(check(&holders, change, &rules), expected, "{regions} {code:?} {change:?}");
            if change != Change::Demote(FIRST) {
                assert_eq!(check(&holders.after(Change::Stop(FIRST)), change, &rules), None, "the member is down");
            }
        }
    }

    #[test]
    fn a_stop_must_leave_enough_members_for_a_write() {
        let with = |regions: &str, f, state| Holders { states: [(ReplicaId(2), state)].into(), ..members(regions, f) };
        for (holders, expected) in [
            (with("abc", 1, State::Up), None),
            (with("abcde", 2, State::Full), None),
            (with("abc", 1, State::Full), Some(Loss::FullMember(ReplicaId(2)))),
            (with("abC", 1, State::Up), Some(Loss::TooFewHolders(1))),
            (with("abcDE", 2, State::Down), Some(Loss::DownMember(ReplicaId(2)))),
        ] {
            assert_eq!(check(&holders, Change::Stop(FIRST), &rules(1, 0)), expected, "{holders:?}");
        }
    }

    #[test]
    fn a_drain_must_leave_the_disks_and_the_vault_regions_of_a_rule() {
        for (last, is_refused) in [(State::Up, false), (State::Full, false), (State::Down, true)] {
            let holders = Holders { disks: vec![State::Up, State::Up, State::Up, last], ..members("a", 0) };
            assert_eq!(check(&holders, Change::DrainDisk(0), &rules(2, 1)).is_some(), is_refused);
        }
        let vaults = [("w", "a"), ("x", "b"), ("y", "c"), ("z", "c")];
        let mut holders = members("a", 0).with_vaults(vaults);
        let rules = [(
            Rule { vaults: vaults.map(|(name, _)| name.to_owned()).to_vec(), parity: 2, ..Rule::MEMBERS },
            String::new(),
        )];
        let is_refused =
            |holders: &Holders| ["w", "y", "z"].map(|name| check(holders, Change::DrainVault(name), &rules).is_some());
        assert_eq!(is_refused(&holders), [true, false, false]);
        holders.vaults[3].state = State::Down;
        assert_eq!(is_refused(&holders), [true, true, false]);
    }
}

//! What the loss of a region costs a group: whether it keeps serving, and whether acknowledged writes survive.

use std::collections::BTreeSet;

use types::storage::Rule;

use crate::holders::{Holders, State};
use crate::tolerance::tolerates;

/// Whether the group serves, keeps all acknowledged writes, and keeps all but the newest. `None` means unknown.
pub type Answers = [Option<bool>; 3];
/// Answers that are worse than three times yes, with the reason. The worst answers of all findings apply.
pub type Finding = (Answers, String);

const OUTAGE: Answers = [Some(false), Some(true), Some(true)];
const NEWEST_LOST: Answers = [Some(true), Some(false), Some(true)];
const NEWEST_UNKNOWN: Answers = [Some(true), None, Some(true)];
const DATA_LOST: Answers = [Some(false); 3];
const UNKNOWN: Answers = [None; 3];

/// What is known of the stored chunks without a region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stored {
    /// All can be read.
    Survive,
    /// So many chunks cannot be read.
    Lost(u64),
    /// With the reason.
    Unknown(&'static str),
}

/// What is wrong without a region, if these rules are in use. Empty if its loss is harmless.
pub fn without(holders: &Holders, rules: &[Rule], region: &str, stored: Stored) -> Vec<Finding> {
    let members = &holders.sites.members;
    if members.iter().all(|member| member.region == region) {
        return vec![(DATA_LOST, "data loss: all members are in this region".to_owned())];
    }
    let tolerances: Vec<_> = rules.iter().map(|rule| tolerates(holders, rule)).collect();
    let mut findings = of_quorum(holders, region);
    if findings.is_empty() {
        let reason = if members.iter().any(|member| member.region != region && holders.state(member.id) == State::Up) {
            let obstacle = tolerances.iter().find_map(|tolerance| tolerance.write_obstacle(region));
            obstacle.map(|obstacle| format!("outage: large writes fail, because {obstacle}"))
        } else {
            Some("outage: writes fail, because no member in another region has free space".to_owned())
        };
        findings.extend(reason.map(|reason| (OUTAGE, reason)));
    }
    if let Some(placement) = tolerances.iter().find(|tolerance| tolerance.depends_on(region)) {
        let advice =
            if holders.sites.spans_regions { "" } else { " (copies span regions after `entangle cluster upgrade`)" };
        findings.push((
            DATA_LOST,
            format!("data loss: {placement} puts too few copies or fragments in other regions{advice}"),
        ));
    }
    match stored {
        Stored::Survive => {}
        Stored::Lost(count) => {
            let chunks = if count == 1 { "chunk" } else { "chunks" };
            let reason = format!(
                "data loss: {count} {chunks} of objects or of the ledger's archive cannot be read from other regions"
            );
            findings.push((DATA_LOST, reason));
        }
        Stored::Unknown(reason) => findings.push((UNKNOWN, format!("unknown: {reason}"))),
    }
    if let Some(other) = other_spelling(&holders.regions(), region) {
        findings.push((UNKNOWN, format!("unknown: {other} differs only in case, and probably fails with {region}")));
    }
    findings
}

/// A known region that differs from `region` only in case. Placement takes them for two regions, but they are one site.
pub fn other_spelling<'a>(known: &BTreeSet<&'a str>, region: &str) -> Option<&'a str> {
    known.iter().copied().find(|other| *other != region && other.eq_ignore_ascii_case(region))
}

/// The first two regions of members and vaults that differ only in case.
pub fn two_spellings(holders: &Holders) -> Option<[&str; 2]> {
    let regions = holders.regions();
    regions.iter().find_map(|region| Some([*region, other_spelling(&regions, region)?]))
}

/// The slow path decides with `f + 1` members, and a recovery needs `n - f`. So the limit is `f`, even if a majority is left.
fn of_quorum(holders: &Holders, region: &str) -> Vec<Finding> {
    let (all, f) = (holders.sites.members.len(), holders.sites.f as usize);
    let outside = || holders.sites.members.iter().filter(|member| member.region != region);
    let (inside, needed) = (all - outside().count(), all.saturating_sub(f));
    let left = outside().filter(|member| holders.state(member.id) != State::Down).count();
    if left >= needed {
        return Vec::new();
    }
    let mut findings =
        vec![(OUTAGE, format!("outage: {left} of {all} members would be left, and a quorum needs {needed}"))];
    if inside > f {
        let reason = "data loss: this region can decide a write alone, so a rescue may lack the newest writes";
        findings.push((NEWEST_LOST, reason.to_owned()));
    }
    if left == 0 {
        findings.push((UNKNOWN, "unknown: all members in other regions are down, and may be far behind".to_owned()));
    } else if inside <= f {
        let reason = "unknown: the newest writes are certain to survive only if the members that are down return";
        findings.push((NEWEST_UNKNOWN, reason.to_owned()));
    }
    findings
}

#[cfg(test)]
mod tests {

    use types::ReplicaId;

    use super::*;
    use crate::sites::Sites;

    /// One letter for the worst of each answer.
    fn letters(findings: &[Finding]) -> String {
        let has = |at: usize, answer| findings.iter().any(|(answers, _)| answers[at] == answer);
        (0..3)
            .map(|at| {
                if has(at, Some(false)) {
                    'n'
                } else if has(at, None) {
                    '?'
                } else {
                    'y'
                }
            })
            .collect()
    }

    fn plan(sites: &Sites, rule: &Rule, vaults: &[&str]) -> String {
        let rules = [Rule { vaults: (0..vaults.len()).map(|at| at.to_string()).collect(), ..rule.clone() }];
        let holders = Holders::new(sites.clone())
            .with_vaults(rules[0].vaults.iter().map(String::as_str).zip(vaults.iter().copied()));
        let answers =
            holders.regions().into_iter().map(|region| letters(&without(&holders, &rules, region, Stored::Survive)));
        answers.collect::<Vec<_>>().join(" ")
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
    fn a_region_with_two_spellings_is_not_promised() {
        let mut sites = Sites::of_letters("abc", 1);
        assert_eq!(plan(&sites, &code(2, 1), &["A", "b", "c"]), "??? ??? yyy yyy");
        assert_eq!(two_spellings(&Holders::new(sites.clone())), None);
        sites.members[2].region = "A".to_owned();
        assert_eq!(plan(&sites, &Rule::MEMBERS, &[]), "??? ??? yyy");
        assert_eq!(two_spellings(&Holders::new(sites)), Some(["A", "a"]));
    }

    #[test]
    fn present_faults_and_measurements_lower_the_answers() {
        let without_a = |down: &[ReplicaId], full: &[ReplicaId], stored: Stored| {
            let states = down.iter().map(|id| (*id, State::Down)).chain(full.iter().map(|id| (*id, State::Full)));
            let holders = Holders { states: states.collect(), ..Holders::new(Sites::of_letters("aabbC", 2)) };
            letters(&without(&holders, &[Rule::MEMBERS], "a", stored))
        };
        let [a, b, other_b, arbiter] = [1, 3, 4, 5].map(ReplicaId);
        assert_eq!(without_a(&[a], &[arbiter], Stored::Survive), "yyy");
        assert_eq!(without_a(&[arbiter], &[], Stored::Survive), "n?y");
        assert_eq!(without_a(&[], &[b], Stored::Survive), "nyy");
        assert_eq!(without_a(&[b, other_b], &[], Stored::Survive), "nnn");
        assert_eq!(without_a(&[], &[], Stored::Lost(1)), "nnn");
        assert_eq!(without_a(&[], &[], Stored::Unknown("no pass")), "???");
    }
}

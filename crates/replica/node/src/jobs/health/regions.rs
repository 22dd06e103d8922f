//! Words what the loss of each region would cost, and the problems that concern regions.

use placement::health::evidence::UNCHECKED;
use placement::regions::two_spellings;
use types::ReplicaId;

use super::facts::Facts;
use super::relays;
use super::runbooks::{self, Problem};
use crate::net::health::HealthState::{Degraded, Unknown};
use crate::net::health::RegionLoss;

/// `None` if the region of a member is unknown.
pub(super) fn losses(facts: &Facts, own_region: &str) -> Option<Vec<RegionLoss>> {
    let mut holders = facts.holders.clone();
    // A node that has never had peers is not in the directory of nodes.
    if let [only] = &mut holders.sites.members[..]
        && only.region.is_empty()
    {
        own_region.clone_into(&mut only.region);
    }
    let mut regions = holders.sites.regions();
    if regions.contains("") {
        return None;
    }
    regions.extend(facts.vaults.handles.iter().map(|vault| vault.region()));
    let without = |region| {
        let mut loss = RegionLoss::of(&holders, &facts.promise.rules, region, facts.evidence().stored_without(region));
        relays::lower(facts, &mut loss);
        if let Some((member, given)) = conflicts(facts).next() {
            loss.lower([None; 3], [format!("unknown: {} may be in {given}", facts.label(member))]);
        }
        loss
    };
    Some(regions.into_iter().map(without).collect())
}

pub(super) fn conflict_problems(facts: &Facts) -> Vec<Problem> {
    let problem = |(member, given): (ReplicaId, &str)| {
        let (name, recorded) = (facts.label(member), facts.holders.sites.region(member));
        let text = format!(
            "{name} runs with the region {given}, but is recorded in {recorded} (if it is in {given}, join a new node \
             there and run `entangle cluster replace {name} NEW`; otherwise restart it with `--region {recorded}`)"
        );
        runbooks::OTHER_REGION.problem(Degraded, text)
    };
    conflicts(facts).map(problem).chain(spelling_problem(facts)).collect()
}

/// Joins refuse a second spelling, but older releases did not, and two nodes may join at once.
fn spelling_problem(facts: &Facts) -> Option<Problem> {
    let mut spellings = two_spellings(&facts.holders)?;
    spellings
        .sort_by_key(|region| facts.holders.sites.members.iter().filter(|member| member.region == *region).count());
    let [wrong, right] = spellings;
    let advice = match facts.holders.sites.members.iter().find(|member| member.region == wrong) {
        Some(member) => format!(
            "join a node with `--region {right}`, and run `entangle cluster replace {} NEW --force`",
            facts.label(member.id)
        ),
        None => format!("add a vault with `--region {right}`, and remove the one in {wrong}"),
    };
    let text = format!(
        "the regions {wrong} and {right} differ only in case, so copies that look spread may be at one site ({advice})"
    );
    Some(runbooks::OTHER_REGION.problem(Degraded, text))
}

/// The data that is in fewer regions than its placement asks for.
pub(super) fn spread_problems(facts: &Facts) -> Vec<Problem> {
    let (mut problems, evidence) = (Vec::new(), facts.evidence());
    let writers: Vec<String> = evidence.degraded_writers().into_iter().map(|member| facts.label(member)).collect();
    if !writers.is_empty() {
        let text = format!(
            "writes at {} got fewer copies or regions than their placement asks for (repair adds the others)",
            writers.join(", ")
        );
        problems.push(runbooks::REGION_LOSS.problem(Degraded, text));
    }
    let Some(regions) = evidence.regions_with_unspread_data() else {
        problems.push(runbooks::UNKNOWN_HEALTH.problem(Unknown, UNCHECKED));
        return problems;
    };
    for region in regions {
        let text = format!(
            "some data would be lost with the region {region} (repair copies it to another region; `entangle scrub` does so now)"
        );
        problems.push(runbooks::REGION_LOSS.problem(Degraded, text));
    }
    problems
}

/// The members whose settings name another region than the recorded one, which placement uses.
fn conflicts(facts: &Facts) -> impl Iterator<Item = (ReplicaId, &str)> {
    facts.pulses.iter().filter_map(|(member, pulse)| Some((*member, pulse.conflicting_region.as_deref()?)))
}

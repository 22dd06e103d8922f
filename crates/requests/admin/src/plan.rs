//! Computes the plan of a layout, for the route `plan` and for `entangle cluster plan`. No IO.

use std::time::Duration;

use api::plan::{Layout, Loss, Member, Plan, WriteLatency};
use node::plan::{Latency, Model, NoEstimate, PlanError, Proposal};
use types::storage::{MemberPolicy, Rule};
use types::versions::LOGIC_WITH_SITES;

use crate::documents;

/// Predicts the latency, the usable space and the cost of each lost region. Fails if no such group can exist.
pub fn evaluate_layout(mut layout: Layout) -> Result<Plan, PlanError> {
    let mut plan = Plan::default();
    let rule = rule_of(&layout);
    let holders = layout.members.iter().filter(|member| !member.arbiter).count();
    let needs_sites = holders < layout.members.len() || rule.member_copies().is_some() || rule.min_copies.is_some();
    if needs_sites && layout.logic < LOGIC_WITH_SITES {
        layout.logic = LOGIC_WITH_SITES;
        plan.notes.push("This layout needs `entangle cluster upgrade` first.".to_owned());
    }
    if holders == 1 && layout.faults > 0 {
        plan.notes.push("A cluster refuses a second arbiter while it has only one full member.".to_owned());
    }
    let model = Model::new(proposal(&layout, rule))?;
    plan.notes.extend(model.shortfall().map(|reason| format!("The placement does not suit these members: {reason}.")));
    plan.stored_as = match model.pieces() {
        (1, 0) => "1 copy".to_owned(),
        (1, parity) => format!("{} copies", parity + 1),
        (data, parity) => format!("code {data}+{parity}"),
    };
    if !layout.placement.vaults.is_empty() {
        plan.stored_as.push_str(" in vaults");
        plan.notes.push("The latency and the space of vaults are unknown.".to_owned());
    }
    if let Some((len, member)) = model.shares().ok().and_then(|shares| first_full(&layout.members, &shares)) {
        (plan.usable_bytes, plan.first_full) = (Some(len), Some(member.name.clone()));
    }
    plan.writes = model.latencies(None).into_iter().map(write_latency).collect();
    for region in model.losses() {
        let mut loss = Loss::default();
        loss.writes = model.latencies(Some(region.region.as_str())).into_iter().map(write_latency).collect();
        loss.health = documents::region_loss(region);
        plan.losses.push(loss);
    }
    (plan.missing_round_trips, plan.layout) = (model.missing_round_trips(), layout);
    Ok(plan)
}

fn rule_of(layout: &Layout) -> Rule {
    let placement = &layout.placement;
    let (data, parity) = placement.code.unwrap_or((1, placement.copies.unwrap_or(0).saturating_sub(1)));
    let vaults = placement.vaults.iter().map(|(name, _)| name.clone()).collect();
    Rule { vaults, data, parity, accepted: placement.accepted_faults, min_copies: placement.min_copies }
}

fn proposal(layout: &Layout, rule: Rule) -> Proposal {
    let (members, trips) = (&layout.members, &layout.round_trips);
    let replaced_codes = Vec::from_iter(layout.placement.code.filter(|_| !layout.placement.code_stays));
    Proposal {
        policy: layout.default_copies_max.map(|copies_max| MemberPolicy {
            copies_max,
            replaced_codes,
            ..MemberPolicy::default()
        }),
        capacities: members.iter().map(|member| member.disk_bytes).collect(),
        members: members.iter().map(|member| (member.region.clone(), member.arbiter)).collect(),
        faults: layout.faults,
        logic: layout.logic,
        rule,
        vault_regions: layout.placement.vaults.iter().map(|(_, region)| region.clone()).collect(),
        disks: members.iter().find(|member| !member.arbiter).and_then(|member| member.disks).unwrap_or(1) as usize,
        round_trips: trips
            .iter()
            .map(|trip| (trip.between.clone(), Duration::from_micros(trip.round_trip_us)))
            .collect(),
        flush: Duration::from_micros(layout.flush_us),
    }
}

/// The bytes of objects at which the first member is full, and that member; `None` if the size of a holder is unknown.
fn first_full<'a>(members: &'a [Member], shares: &[f64]) -> Option<(u64, &'a Member)> {
    let holders = members.iter().zip(shares).filter(|(_, share)| **share > 0.0);
    let limits: Option<Vec<_>> =
        holders.map(|(member, share)| Some(((member.disk_bytes? as f64 / share) as u64, member))).collect();
    limits?.into_iter().min_by_key(|(len, _)| *len)
}

fn write_latency(latency: Latency) -> WriteLatency {
    let split = |time: Result<Duration, NoEstimate>| {
        (time.ok().map(|time| time.as_micros() as u64), time == Err(NoEstimate::Fails))
    };
    let mut document = WriteLatency::default();
    (document.small_us, document.small_fails) = split(latency.small);
    (document.large_us, document.large_fails) = split(latency.large);
    (document.region, document.echo) = (latency.region, latency.is_echo);
    document
}

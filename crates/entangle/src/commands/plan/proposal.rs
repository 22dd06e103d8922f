//! Applies the flags of `entangle cluster plan` to a layout.

use std::collections::{BTreeMap, BTreeSet};

use api::plan::{Layout, Member, Placement};

use super::matrix;
use crate::cli::plan::ClusterPlanArgs;
use crate::exit::{Exit, Failure};
use crate::settings::{Origin, Sourced, region};

pub(super) fn apply(layout: &mut Layout, args: &ClusterPlanArgs) -> Result<(), Failure> {
    let present = layout.members.len();
    for proposed in &args.member {
        add(layout, proposed, "member")?;
    }
    for node in &args.remove {
        let at = position(&layout.members, node)?;
        layout.members.remove(at);
    }
    for proposed in &args.add {
        add(layout, proposed, "add")?;
    }
    for (node, is_arbiter) in &args.role {
        let at = position(&layout.members, node)?;
        layout.members[at].arbiter = *is_arbiter;
    }
    if layout.members.len() != present {
        layout.faults = node::plan::faults_for(layout.members.len(), layout.chosen_faults);
    }
    layout.faults = args.faults.unwrap_or(layout.faults);

    let placement = &mut layout.placement;
    if args.copies.is_some() || args.code.is_some() {
        *placement = Placement::default();
        (placement.copies, placement.code) = (args.copies, args.code);
    }
    placement.min_copies = args.min_copies.or(placement.min_copies);
    if placement.copies.is_some() && placement.min_copies > placement.copies {
        return Err(Failure::usage("--min-copies must not exceed the number of copies"));
    }
    layout.flush_us = args.flush_us.unwrap_or(layout.flush_us);
    set_round_trips(layout, args)
}

/// The region of `proposed` may be the name or the number of a node that has joined.
fn add(layout: &mut Layout, proposed: &Member, flag: &'static str) -> Result<(), Failure> {
    let (mut member, word) = (proposed.clone(), &proposed.region);
    let is_region = layout.members.iter().any(|other| other.region == *word);
    if let Some(at) = layout.waiting.iter().rposition(|node| is_called(node, word)) {
        let node = layout.waiting.remove(at);
        (member.replica, member.name, member.region) = (node.replica, node.name, node.region);
    } else if !is_region && layout.members.iter().any(|other| other.replica.is_some() && is_called(other, word)) {
        return Err(Failure::usage(format!("{word} is a member already; to change its role, use --role")));
    } else {
        region(&Sourced { text: word.clone(), origin: Origin::Flag(flag) })?;
        let earlier = layout.members.iter().filter(|other| other.replica.is_none()).count();
        member.name = format!("new-{}", earlier + 1);
    }
    layout.members.push(member);
    Ok(())
}

fn is_called(node: &Member, word: &str) -> bool {
    word.parse::<u32>().map_or(node.name == word, |number| node.replica == Some(number))
}

fn position(members: &[Member], word: &str) -> Result<usize, Failure> {
    let mut found = (0..members.len()).filter(|at| is_called(&members[*at], word));
    match (found.next(), found.next()) {
        (Some(at), None) => Ok(at),
        (Some(_), Some(_)) => Err(Failure::usage(format!("several members are called {word}; give a replica number"))),
        (None, _) => Err(Failure::new(
            Exit::NotFound,
            format!("no member is called {word}; `entangle cluster nodes` lists them"),
        )),
    }
}

/// Flags override the file, and the file overrides measurements. Only the round trips of the members' regions are kept.
fn set_round_trips(layout: &mut Layout, args: &ClusterPlanArgs) -> Result<(), Failure> {
    let regions: BTreeSet<&str> = layout.members.iter().map(|member| member.region.as_str()).collect();
    let listed = regions.iter().copied().collect::<Vec<_>>().join(", ");
    let is_used = |(one, other): &(String, String)| regions.contains(one.as_str()) && regions.contains(other.as_str());
    if let Some((one, other)) = args.rtt.iter().map(|trip| &trip.between).find(|pair| !is_used(pair)) {
        let sentence = format!("--rtt {one}:{other} names a region without a member; the members are in {listed}");
        return Err(Failure::usage(sentence));
    }
    let mut of_file = Vec::new();
    if let Some(path) = &args.rtt_file {
        let refuse = |reason: String| Failure::usage(format!("--rtt-file {}: {reason}", path.display()));
        let file = std::fs::read(path).map_err(|error| refuse(error.to_string()))?;
        of_file = matrix::parse(&file).map_err(refuse)?;
        if !of_file.iter().any(|trip| is_used(&trip.between)) {
            return Err(refuse(format!("the file has no round trip between the members' regions, which are {listed}")));
        }
    }
    let all = layout.round_trips.iter().chain(&of_file).chain(&args.rtt);
    let mut newest = BTreeMap::new();
    newest.extend(all.filter(|trip| is_used(&trip.between)).map(|trip| (trip.between.clone(), trip.clone())));
    layout.round_trips = newest.into_values().collect();
    Ok(())
}

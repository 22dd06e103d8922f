//! The check of free space.

use api::status::GroupSpace;

use super::DAY_S;
use crate::commands::doctor::facts::{Facts, Group};
use crate::commands::doctor::findings::Findings;
use crate::commands::doctor::findings::Level::{Problem, Unknown, Warning};
use crate::commands::serve::quoted;
use crate::console::bytes;
use crate::when;

const FULL_IN_S_MIN: u64 = 7 * DAY_S;
/// Until the growth is known, this share of the capacity must be available.
const AVAILABLE_PERCENT_MIN: u64 = 20;

const FULL: &str = "docs/runbooks/full-cluster.md";
const ESTIMATE: &str = "docs/disks.md#the-estimate-in-status";

pub(super) fn space(facts: &Facts, found: &mut Findings) {
    let space_of = |group: &Group| facts.spaces.iter().find(|space| space.group == group.id);
    for (placed, status) in found.reporting(facts) {
        let is_full = space_of(placed.group).is_some_and(|space| space.full_members.contains(&placed.member.replica));
        if status.is_below_reserve || is_full {
            let message = "The member is full, and refuses writes. Enlarge its volume, add a disk, or delete objects.";
            found.add(Problem, placed.label(), message, placed.command("disk add DIR --node"), FULL);
        }
    }
    for group in &facts.groups {
        match space_of(group) {
            Some(space) => group_space(group, space, found),
            None => found.unchecked(group.label(), "the group has not reported its space", "entangle status"),
        }
    }
}

fn group_space(group: &Group, space: &GroupSpace, found: &mut Findings) {
    let member = space.first_full.as_deref();
    let add_disk = group.command(&format!("disk add DIR --node {}", member.map_or("NODE".to_owned(), quoted)));
    let available = format!("{} of {} are available", bytes(space.available_bytes), bytes(space.capacity_bytes));
    match space.full_in_seconds {
        // Each full member has a finding.
        _ if !space.full_members.is_empty() && group.listing.is_ok() => {}
        Some(seconds) if seconds < FULL_IN_S_MIN => {
            let (member, time) = (member.unwrap_or("a member"), when::span(seconds));
            let message = format!("{available}. At the growth of the last day, {member} will be full in {time}.");
            found.add(Warning, group.label(), message, &add_disk, FULL);
        }
        Some(_) => {}
        None if space.available_bytes > space.capacity_bytes / 100 * AVAILABLE_PERCENT_MIN => {}
        None => {
            let message = format!("{available}. When they will be used up is known after an hour of samples.");
            found.add(Unknown, group.label(), message, "entangle status", ESTIMATE);
        }
    }
    match space.rebuild_shortfall_bytes {
        Some(0) => {}
        Some(len) => {
            let message = format!("After the failures that the group tolerates, repair would lack {}.", bytes(len));
            found.add(Warning, group.label(), message, add_disk, ESTIMATE);
        }
        None => {
            let message = "It is not known whether repair would have enough space after a failure.";
            found.add(Unknown, group.label(), message, "entangle status", ESTIMATE);
        }
    }
}

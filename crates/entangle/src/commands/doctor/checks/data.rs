//! The checks of the stored data: space, backups and the last drill.

use api::status::GroupSpace;

use super::DAY_S;
use crate::commands::doctor::facts::{Drill, Facts, Group};
use crate::commands::doctor::findings::Findings;
use crate::commands::doctor::findings::Level::{Problem, Unknown, Warning};
use crate::commands::serve::quoted;
use crate::console::bytes;
use crate::when;

const FULL_IN_S_MIN: u64 = 7 * DAY_S;
const BACKUP_AGE_S_MAX: u64 = 2 * DAY_S;
const DRILLED_AGE_S_MAX: u64 = 30 * DAY_S;

const FULL: &str = "docs/runbooks/full-cluster.md";
const ESTIMATE: &str = "docs/disks.md#the-estimate-in-status";
const BACK_UP: &str = "entangle backup --to URL --key-file FILE --verify";
const RUN_DRILL: &str = "entangle drill --from URL --key-file FILE --json > drill.json";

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

pub(super) fn backups(facts: &Facts, found: &mut Findings) {
    let Some(health) = &facts.health else {
        return found.unchecked(None, "the node does not report the last backup", "entangle status");
    };
    let Some(last_ms) = health.last_backup_ms else {
        let message = "The cluster has no record of a backup. Take one, and schedule it.";
        return found.add(Problem, None, message, BACK_UP, "docs/backup.md");
    };
    let age_s = facts.now_ms.saturating_sub(last_ms) / 1000;
    if age_s > BACKUP_AGE_S_MAX {
        let message =
            format!("The last backup was taken {} ago. Take one, and repair its schedule.", when::span(age_s));
        found.add(Problem, None, message, BACK_UP, "docs/troubleshooting.md#entanglebackupold");
    }
    match facts.backup_key.as_ref().map(|key| &key.warning) {
        Ok(None) => {}
        Ok(Some(warning)) => {
            let message = format!("The next backup may fail: {warning}");
            found.add(Warning, None, message, BACK_UP, "docs/backup.md#change-the-jobs-access-key");
        }
        Err(reason) => {
            found.unchecked(None, &format!("the access key of the last backup: {reason}"), "entangle status");
        }
    }
}

pub(super) fn drill(facts: &Facts, found: &mut Findings) {
    let (level, message) = match &facts.drill {
        None => {
            let message = "Not checked: a drill contacts no node, so the cluster has no record of it. Save the report \
                           of a drill, and name that file with --drill-report.";
            (Unknown, message.to_owned())
        }
        Some(Drill::Stopped { error }) => (Problem, format!("The last drill failed: {}.", error.message)),
        Some(Drill::Ended { backup, .. }) if backup.cluster != facts.cluster => {
            (Unknown, "Not checked: the drill in --drill-report has restored another cluster.".to_owned())
        }
        Some(Drill::Ended { passed: false, .. }) => {
            (Problem, "The last drill failed. Correct what its report names, and run it again.".to_owned())
        }
        Some(Drill::Ended { all_groups: false, .. }) => {
            (Warning, "The last drill has restored only one group. Name the repository of all groups.".to_owned())
        }
        Some(Drill::Ended { backup, .. }) => {
            let age_s = facts.now_ms.saturating_sub(backup.created_ms) / 1000;
            if age_s <= DRILLED_AGE_S_MAX {
                return;
            }
            (Warning, format!("The last drill has restored a backup that is now {} old.", when::span(age_s)))
        }
    };
    found.add(level, None, message, RUN_DRILL, "docs/backup.md#run-a-drill");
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

//! The checks of what a recovery needs: backups, the last drill and the recovery kit.

use api::backups::{Backups, Run, TaskStatus};

use super::DAY_S;
use crate::commands::doctor::facts::Facts;
use crate::commands::doctor::findings::Findings;
use crate::commands::doctor::findings::Level::{Problem, Unknown, Warning};
use crate::commands::kit::KitState;
use crate::when;

/// The limits for backups and drills that the cluster does not schedule.
const BACKUP_AGE_S_MAX: u64 = 2 * DAY_S;
const DRILL_AGE_S_MAX: u64 = 30 * DAY_S;

const BACKUPS: &str = "docs/backup.md#schedule-backups";
const DRILLS: &str = "docs/backup.md#run-a-drill";
const KIT: &str = "docs/backup.md#the-recovery-kit";
const BACK_UP: &str = "entangle backup --to URL --key-file FILE --verify";
const SCHEDULE: &str = "entangle backup schedule set --to URL --every 1d --keep 30";
const SHOW: &str = "entangle backup schedule show";
const RUN_DRILL: &str = "entangle backup schedule run --drill --wait";
const WRITE_KIT: &str = "entangle kit write FILE";

pub(super) fn backups(facts: &Facts, found: &mut Findings) {
    let Some(backups) = recorded(facts, found) else { return };
    if backups.schedule.is_none() {
        return unscheduled(facts, found);
    }
    if let Some(reason) = &backups.suspended {
        return found.add(Problem, None, format!("The scheduled backups do not run: {reason}"), SHOW, BACKUPS);
    }
    let run = "entangle backup schedule run --wait";
    if !has_fault("backup", &backups.backup, (run, BACKUPS), found) && backups.backup.last_success.is_none() {
        found.add(Unknown, None, "The first scheduled backup has not finished yet.", SHOW, BACKUPS);
    }
    // A verification is also a backup, so the next backup ends its warning.
    let verification = &backups.verification;
    if verification.overdue || verification.last.as_ref().is_some_and(|run| run.error.is_some()) {
        has_fault("verification", verification, ("entangle backup schedule run --verify --wait", BACKUPS), found);
    }
}

pub(super) fn drill(facts: &Facts, found: &mut Findings) {
    let Some(backups) = recorded(facts, found) else { return };
    let is_scheduled = backups.schedule.as_ref().is_some_and(|schedule| schedule.drill.is_some());
    let command = match &backups.schedule {
        Some(_) if is_scheduled => RUN_DRILL,
        Some(_) => "entangle drill --kit FILE --report",
        None => "entangle drill --from URL --key-file FILE --report",
    };
    if has_fault("drill", &backups.drill, (command, DRILLS), found) {
        return;
    }
    let age_s = |run: &Run| facts.now_ms.saturating_sub(run.began_ms) / 1000;
    match backups.drill.last_success.as_ref().map(age_s) {
        None if is_scheduled => found.add(Unknown, None, "The first drill has not finished yet.", SHOW, DRILLS),
        None => {
            let message = "No drill has shown that a backup can be restored. Run one, or add drill to [backup].";
            found.add(Warning, None, message, command, DRILLS);
        }
        Some(age_s) if !is_scheduled && age_s > DRILL_AGE_S_MAX => {
            found.add(Warning, None, format!("The last drill ran {} ago.", when::span(age_s)), command, DRILLS);
        }
        Some(_) => {}
    }
}

pub(super) fn kit(facts: &Facts, found: &mut Findings) {
    if let Some(warning) = &facts.kit_on_host {
        found.add(Warning, None, format!("Not stored yet: {warning}."), "entangle kit check STORED-COPY", KIT);
    }
    let (Some(_), Some(state)) = (recorded(facts, found), &facts.kit) else { return };
    match state {
        KitState::Current { .. } => {}
        KitState::NoSchedule => {
            let message = "The cluster has no recovery kit, because it does not back itself up. Add [backup] to the \
                           cluster file and run `entangle up`, or set a schedule.";
            found.add(Warning, None, message, SCHEDULE, BACKUPS);
        }
        KitState::Missing => {
            let message = "No recovery kit has been written, so the backup key would be lost with the members. Write \
                           one, and store it away from the cluster.";
            found.add(Problem, None, message, WRITE_KIT, KIT);
        }
        KitState::Outdated { reason, .. } => {
            let message =
                format!("The recovery kit is out of date: {reason}. Write a new one, and replace every copy.");
            found.add(Warning, None, message, WRITE_KIT, KIT);
        }
    }
}

fn recorded<'a>(facts: &'a Facts, found: &mut Findings) -> Option<&'a Backups> {
    facts.backups.as_deref().inspect_err(|reason| found.unchecked(None, reason, SHOW)).ok()
}

/// Reports a task whose last run has failed, has left something undone, or is too old.
fn has_fault(name: &str, task: &TaskStatus, (command, see): (&str, &'static str), found: &mut Findings) -> bool {
    let last = task.last.as_ref();
    let (level, message) = match (last.and_then(|run| run.error.as_ref()), last.and_then(|run| run.warning.as_ref())) {
        (Some(error), _) => (Problem, format!("The last {name} has failed: {error}")),
        _ if task.overdue => (Problem, format!("The scheduled {name} is overdue.")),
        (None, Some(warning)) => (Warning, format!("The last {name} has passed with a warning: {warning}")),
        (None, None) => return false,
    };
    found.add(level, None, message, command, see);
    true
}

/// For backups that a job outside the cluster takes.
fn unscheduled(facts: &Facts, found: &mut Findings) {
    let Some(health) = &facts.health else {
        return found.unchecked(None, "the node does not report the last backup", "entangle status");
    };
    let Some(last_ms) = health.last_backup_ms else {
        let message = "The cluster has no record of a backup. Add [backup] to the cluster file and run `entangle up`, \
                       or set a schedule.";
        return found.add(Problem, None, message, SCHEDULE, BACKUPS);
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

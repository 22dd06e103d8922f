//! Words the problems of the stored objects and of the vaults that hold them.

use placement::health::evidence::{Deficit, UNCHECKED};
use placement::health::promise::Unapplied;

use super::facts::Facts;
use super::runbooks::{self, Problem};
use super::space;
use crate::net::health::HealthState::{Degraded, Unavailable, Unknown};
use crate::net::repair::Report;

const CODE_UNAPPLIED: &str = "a bucket with an erasure code has no redundancy on one disk (run `entangle disk add PATH`, add members, or \
     run `entangle bucket placement s3://BUCKET --members`)";
const COPIES_UNAPPLIED: &str = "a placement asks for more copies than there are full members (add some, or run `entangle bucket \
     placement s3://[BUCKET] --members`)";
const VAULTS_UNAPPLIED: &str = "a bucket that is placed in vaults gets a single copy on this node until the restored cluster is released \
     (run `entangle cluster release` only if it replaces its source)";

/// `scope` is the flag that sends a command to this group.
pub(super) fn vault_problems(facts: &Facts, scope: &str) -> Vec<Problem> {
    let mut problems = Vec::new();
    for vault in facts.vaults.handles.iter().filter(|vault| vault.trouble().is_some()) {
        problems.push(runbooks::FAILING_VAULT.problem(Degraded, format!("the vault {0} is failing (`entangle vault list{scope}` shows why; if it is gone, run `entangle vault remove {0}{scope}`)", vault.name())));
    }
    problems.extend(facts.vaults.handles.iter().filter_map(|vault| space::of_vault(vault, scope)));
    problems
}

/// The objects and ledger segments that the last pass has counted in a bad condition.
pub(super) fn counted_problems(report: &Report) -> Vec<Problem> {
    let mut problems = Vec::new();
    let segments = report.segments.unwrap_or_default();
    for (state, (all, segments), condition, runbook) in [
        (
            Unavailable,
            (report.lost, segments.lost),
            "lost (this does not affect other objects; `entangle scrub` lists the losses, and the commands that repair or accept them)",
            runbooks::DAMAGED_DATA,
        ),
        (
            Unavailable,
            (report.unavailable, segments.unavailable),
            "unavailable (`entangle scrub` names the members and vaults that are needed)",
            runbooks::DAMAGED_DATA,
        ),
        (
            Degraded,
            (report.under_replicated, segments.under_replicated),
            "under-replicated (`entangle scrub` repairs now, or says why it cannot)",
            runbooks::DAMAGED_DATA,
        ),
        (
            Degraded,
            (report.restoring.unwrap_or(0), segments.restoring),
            "not restored from the backup repository yet (the line `restore` of `entangle status` says what the restore waits for)",
            runbooks::LOST_CLUSTER,
        ),
    ] {
        for (count, noun) in [(all.saturating_sub(segments), "object"), (segments, "ledger segment")] {
            let verb = if count == 1 { " is" } else { "s are" };
            problems.extend((count > 0).then(|| runbook.problem(state, format!("{count} {noun}{verb} {condition}"))));
        }
    }
    problems
}

pub(super) fn unapplied_problem(unapplied: Unapplied) -> Problem {
    match unapplied {
        Unapplied::Copies => runbooks::PLACEMENT.problem(Degraded, COPIES_UNAPPLIED),
        Unapplied::Code => runbooks::ERASURE_CODING.problem(Degraded, CODE_UNAPPLIED),
        Unapplied::Vaults => runbooks::LOST_CLUSTER.problem(Degraded, VAULTS_UNAPPLIED),
    }
}

pub(super) fn deficit_problem(deficit: Deficit) -> Problem {
    match deficit {
        Deficit::TooFewDisks => runbooks::LOST_DISK
            .problem(Degraded, "too few disks take writes for the erasure code (run `entangle disk add PATH`)"),
        Deficit::Measured => runbooks::DAMAGED_DATA.problem(
            Degraded,
            "some objects survive fewer failures than their placement should give (run `entangle scrub`)",
        ),
        Deficit::Unchecked => runbooks::UNKNOWN_HEALTH.problem(Unknown, UNCHECKED),
    }
}

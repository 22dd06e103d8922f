//! The figures of a run with three groups.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::ensure;

use super::super::Checked;
use super::super::history::Tally;
use super::plan::Planned;
use super::{GROUPS, incarnations, revocations};

/// What a run with three groups did, and what it found.
#[derive(Debug, Default)]
pub struct GroupsReport {
    /// What must not happen.
    pub violations: Vec<String>,
    pub(super) seconds: f64,
    pub(super) buckets: Vec<(&'static str, Tally, Checked)>,
    pub(super) revocations: Vec<revocations::Counts>,
    pub(super) incarnations: Vec<incarnations::Counts>,
    faults: BTreeMap<&'static str, [u64; GROUPS.len()]>,
}

impl GroupsReport {
    pub(super) fn count_fault(&mut self, planned: &Planned) {
        self.faults.entry(planned.kind).or_default()[planned.group] += 1;
    }

    /// A probe that has done nothing passes every check.
    pub(super) fn ensure_exercised(&self) -> anyhow::Result<()> {
        for counts in &self.revocations {
            ensure!(counts.refused > 0, "no revocation of {} was checked", counts.right);
        }
        ensure!(self.incarnations.iter().any(|counts| counts.deleted > 0), "no bucket was deleted");
        Ok(())
    }
}

impl fmt::Display for GroupsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcomes = ["acknowledged", "refused", "declined", "unknown"];
        writeln!(f, "{:.0} s, {} faults.\n", self.seconds, self.faults.values().flatten().sum::<u64>())?;
        writeln!(f, "| fault | {} |\n| --- | ---: | ---: | ---: |", GROUPS.join(" | "))?;
        for (kind, counts) in &self.faults {
            writeln!(f, "| {kind} | {} |", counts.map(|count| count.to_string()).join(" | "))?;
        }
        writeln!(f, "\n| bucket | {} | listings | linearizable keys | undecided keys |", outcomes.join(" | "))?;
        writeln!(f, "| --- |{}", " ---: |".repeat(outcomes.len() + 3))?;
        for (bucket, tally, Checked { searched, undecided }) in &self.buckets {
            let calls =
                |wanted| tally.iter().filter(|((_, outcome), _)| *outcome == wanted).map(|(_, n)| n).sum::<u64>();
            let calls = outcomes.map(|outcome| calls(outcome).to_string()).join(" | ");
            let listings = tally.get(&("LIST", "acknowledged")).copied().unwrap_or(0);
            writeln!(f, "| {bucket} | {calls} | {listings} | {searched} | {undecided} |")?;
        }
        writeln!(f)?;
        for revocations::Counts { right, revoked, retried, refused } in &self.revocations {
            writeln!(
                f,
                "{revoked} {right} were revoked, {retried} by a retry; {refused} later requests were refused."
            )?;
        }
        let sum = |count: fn(&incarnations::Counts) -> u64| self.incarnations.iter().map(count).sum::<u64>();
        let (deleted, overtaken, listings) = (sum(|c| c.deleted), sum(|c| c.overtaken), sum(|c| c.listings));
        writeln!(
            f,
            "{deleted} buckets were deleted, a write overtook {overtaken} deletions, and {listings} listings were checked."
        )
    }
}

//! Decides the findings. Nothing here does IO or reads a clock. The thresholds are those of the alert rules.

mod backups;
mod hosts;
mod layout;
mod space;

use super::facts::Facts;
use super::findings::{Finding, Findings};
use crate::cli::doctor::Check;

const DAY_S: u64 = 24 * 3600;

pub(super) fn run(facts: &Facts, chosen: &[Check]) -> Vec<Finding> {
    let findings_of = |check: &Check| {
        let mut found = Findings::new(*check);
        match check {
            Check::Health => layout::health(facts, &mut found),
            Check::Addresses => layout::addresses(facts, &mut found),
            Check::Regions => layout::regions(facts, &mut found),
            Check::Clocks => hosts::clocks(facts, &mut found),
            Check::Certificates => hosts::certificates(facts, &mut found),
            Check::Space => space::space(facts, &mut found),
            Check::Backups => backups::backups(facts, &mut found),
            Check::Drill => backups::drill(facts, &mut found),
            Check::Kit => backups::kit(facts, &mut found),
            Check::Keys => hosts::keys(facts, &mut found),
            Check::Leases => hosts::leases(facts, &mut found),
        }
        found.all
    };
    chosen.iter().flat_map(findings_of).collect()
}

#[cfg(test)]
mod tests;

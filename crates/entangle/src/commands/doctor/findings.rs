//! The findings of one check.

use serde::Serialize;

use super::facts::{Facts, MemberStatus, Placed};
use crate::cli::doctor::Check;

/// How much a finding matters, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    /// Something has failed, or data is at risk now.
    Problem,
    /// The set-up will not withstand a likely event.
    Warning,
    /// It could not be checked.
    Unknown,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(super) struct Finding {
    pub(super) check: Check,
    pub(super) level: Level,
    /// The members or groups that it concerns; empty for the whole cluster.
    pub(super) subjects: Vec<String>,
    /// What is wrong, and what to change.
    pub(super) message: String,
    /// The next command, for the first subject. Words in capitals are to be replaced.
    pub(super) command: String,
    /// The page of the manual.
    pub(super) see: &'static str,
}

pub(super) struct Findings {
    check: Check,
    pub(super) all: Vec<Finding>,
}

impl Findings {
    pub(super) fn new(check: Check) -> Self {
        Self { check, all: Vec::new() }
    }

    /// Subjects with the same message share a finding.
    pub(super) fn add(
        &mut self,
        level: Level,
        subject: Option<String>,
        message: impl Into<String>,
        command: impl Into<String>,
        see: &'static str,
    ) {
        let message = message.into();
        match self.all.iter_mut().find(|known| known.level == level && known.message == message) {
            Some(known) => {
                let subject = subject.filter(|subject| !known.subjects.contains(subject));
                known.subjects.extend(subject);
            }
            None => {
                let (check, subjects) = (self.check, Vec::from_iter(subject));
                self.all.push(Finding { check, level, subjects, message, command: command.into(), see });
            }
        }
    }

    /// The members that have reported. Checks reach a member's status only through this, so no silent member passes one.
    pub(super) fn reporting<'a>(&mut self, facts: &'a Facts) -> Vec<(Placed<'a>, &'a MemberStatus)> {
        self.expect_listings(facts);
        let mut reporting = Vec::new();
        for placed in facts.members() {
            match &placed.member.status {
                Ok(status) => reporting.push((placed, status)),
                Err(reason) => self.unchecked(placed.label(), reason, placed.command("status --node")),
            }
        }
        reporting
    }

    /// Reports the groups whose members are not known.
    pub(super) fn expect_listings(&mut self, facts: &Facts) {
        for group in &facts.groups {
            if let Err(reason) = &group.listing {
                self.unchecked(group.label(), reason, group.command("cluster nodes"));
            }
        }
    }

    pub(super) fn unchecked(&mut self, subject: Option<String>, reason: &str, command: impl Into<String>) {
        self.add(Level::Unknown, subject, format!("Not checked: {reason}."), command, "docs/troubleshooting.md");
    }

    /// For a fact that the member's release does not report.
    pub(super) fn too_old(&mut self, placed: Placed<'_>) {
        let message = "Not checked: the member runs an older release, which does not report this. Upgrade it.";
        self.add(Level::Unknown, placed.label(), message, placed.restart(), "docs/upgrading.md");
    }
}

//! What an import could not carry over, or carried over with a change.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde::Serialize;

/// Findings of one code that the report lists. Further ones are counted, and still passed to the observer.
pub const EXAMPLES_MAX: u64 = 20;

/// How serious a finding is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Nothing is lost, but the operator should know.
    Note,
    /// Entangle cannot hold it, or holds something else that the import must not replace.
    Skipped,
    /// A request failed. A later run may succeed.
    Failed,
    /// The comparison found a difference.
    Different,
}

/// One thing that the operator should know.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Finding {
    /// How serious it is.
    pub severity: Severity,
    /// A stable name for scripts, in snake case.
    pub code: &'static str,
    /// What it is about: `bucket`, `bucket/key`, or `user NAME`.
    pub subject: String,
    /// What happened and what to do.
    pub message: String,
}

/// The findings of a run, in bounded memory.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Summary {
    /// How many findings each code has.
    pub counts: BTreeMap<&'static str, u64>,
    /// The first [`EXAMPLES_MAX`] findings of each code.
    pub findings: Vec<Finding>,
    /// The most serious finding's severity.
    pub worst: Option<Severity>,
}

type Observer = Box<dyn Fn(&Finding) + Send + Sync>;

/// Collects the findings of all tasks.
#[derive(Default)]
pub struct Findings {
    summary: Mutex<Summary>,
    observer: Option<Observer>,
}

impl Findings {
    /// Passes every finding to `observer` as it is made.
    #[must_use]
    pub fn observed_by(observer: impl Fn(&Finding) + Send + Sync + 'static) -> Self {
        Self { summary: Mutex::default(), observer: Some(Box::new(observer)) }
    }

    /// Records a finding.
    pub fn add(&self, severity: Severity, code: &'static str, subject: impl Into<String>, message: impl Into<String>) {
        let finding = Finding { severity, code, subject: subject.into(), message: message.into() };
        if let Some(observer) = &self.observer {
            observer(&finding);
        }
        let mut summary = self.summary.lock();
        summary.worst = summary.worst.max(Some(severity));
        let count = summary.counts.entry(code).or_default();
        *count += 1;
        if *count <= EXAMPLES_MAX {
            summary.findings.push(finding);
        }
    }

    /// The findings so far.
    #[must_use]
    pub fn summary(&self) -> Summary {
        self.summary.lock().clone()
    }
}

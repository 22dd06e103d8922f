//! The exchange between groups and their root (`docs/internals/simulation.md`).
//!
//! Each group is one real catalog with a clock of its own; consensus inside a group is the subject of [`crate::group`]. The decisions
//! are those of `catalog::groups`, which a node calls too. Messages are lost, repeated and reordered, outboxes overflow, and groups and
//! the root are restored from backups, or rescued, while their old members keep running.
//!
//! With [`Options::moves`], a run moves and splits one bucket under the same faults.

mod check;
mod clients;
mod moves;
mod mutant;
mod network;
mod revocations;
mod rows;
mod site;
mod world;

use std::collections::BTreeMap;

pub use moves::MOVE_COVERAGE;
pub use mutant::Mutant;

use crate::Failure;

/// Situations that a batch of seeds must reach. A run in which nothing happens passes every check.
pub const COVERAGE: [&str; 36] = [
    "object written",
    "wrong group",
    "closed shard",
    "stale group",
    "revocation acknowledged",
    "retry acknowledged",
    "policy acknowledged",
    "bucket deleted",
    "deletion refused",
    "deletion cancelled",
    "fork",
    "message lost",
    "message repeated",
    "delivery refused",
    "overflow",
    "group restored",
    "root restored",
    "old member dismissed",
    "old root superseded",
    "orphan purged",
    "fork of an orphan detached",
    "group adopted",
    "bucket adopted",
    "root rescued",
    "restored while recovering",
    "waiting for a group",
    "group skipped",
    "late offer",
    "deleted bucket dropped",
    "unknown group awaited",
    "unknown owner awaited",
    "unknown group missed",
    "root alone",
    "bucket displaced",
    "key of the backup distrusted",
    "key trusted while waiting",
];

/// What to run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Decides everything.
    pub seed: u64,
    /// Steps before all faults are repaired.
    pub steps: u32,
    /// A check to take out.
    pub mutant: Option<Mutant>,
    /// Whether the run is about moves.
    pub moves: bool,
    /// Whether to keep the lines of the trace.
    pub trace: bool,
}

impl Options {
    /// A run of the usual length.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { seed, steps: 600, mutant: None, moves: false, trace: false }
    }
}

/// What a run did.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// How often each situation of [`COVERAGE`] occurred.
    pub counts: BTreeMap<&'static str, u64>,
    /// The trace, if it was asked for.
    pub lines: Vec<String>,
}

/// Runs one seed.
pub fn run(options: Options) -> Result<Report, Box<Failure>> {
    if options.moves { moves::run(options) } else { world::run(options) }
}

/// The first seed that fails with a mutant, by the check that is meant to notice it, and passes without.
#[must_use]
pub fn catch(mutant: Mutant, seeds: impl IntoIterator<Item = u64>) -> Option<Box<Failure>> {
    seeds.into_iter().find_map(|seed| {
        let options = Options { moves: mutant.is_of_moves(), ..Options::new(seed) };
        let failure = run(Options { mutant: Some(mutant), ..options }).err()?;
        (failure.reason.contains(mutant.shows_as()) && run(options).is_ok()).then_some(failure)
    })
}

//! Simulates a group of replicas. Each runs the production `driver`, `dace`, `catalog` and `ledger` on a simulated network,
//! disk and clock, all of which fail. Clients send requests to every replica, and a checker sees everything.
//!
//! One thread, one queue of events, one seed: the same seed gives the same run, byte for byte.

mod answers;
mod asks;
mod autopilot;
mod bodies;
mod capacity;
pub mod catch_up;
pub(crate) mod check;
mod client;
mod clock;
mod clock_scene;
mod coverage;
mod defect;
mod disk;
mod effects;
mod event;
mod execution;
mod faults;
mod heal;
mod holder_scene;
pub mod lag;
pub mod late;
mod lease;
mod links;
mod loss;
mod machine;
mod net;
mod observer;
pub mod overload;
pub(crate) mod panics;
mod plan;
mod process;
mod queue;
mod reader;
mod reconf;
mod returns;
mod sets;
mod siege;
pub mod slow;
mod state;
mod storage;
mod trace;
pub mod traffic;
mod turnover;
mod world;

pub use check::Violation;
pub use clock_scene::{ClockScene, SceneWrite};
pub use coverage::Coverage;
pub use defect::Defect;
pub use holder_scene::HolderScene;
pub use siege::Plot;

/// How far clocks go astray where there are leases.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Drift {
    /// As far as leases allow, and no farther.
    #[default]
    Within,
    /// One runs at half its rate: its leases are not safe, and a check must notice.
    Beyond,
    /// With an autopilot: a frozen holder's wall clock stands still too. Nothing reveals the freeze, and a check must
    /// notice a stale read.
    UnseenFreeze,
}

/// Which autopilot chooses lease holders and homes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Piloting {
    /// The production autopilot.
    Real,
    /// One that oscillates between random plans, and tells members different ones.
    Hostile,
}

/// What to run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Decides everything.
    pub seed: u64,
    /// Replicas: at least 2.
    pub nodes: usize,
    /// How many of them may fail for good.
    pub faults: usize,
    /// A rule of the protocol taken out of every core.
    pub mutant: Option<dace::Mutant>,
    /// A rule of execution taken out of every driver.
    pub defect: Option<Defect>,
    /// A rule of catching up taken out of every driver.
    pub catch_up_mutant: Option<driver::CatchUpMutant>,
    /// How far clocks go astray.
    pub drift: Drift,
    /// There are leases whatever the seed says: else in half of the runs.
    pub is_leased: bool,
    /// Directs the run: all its faults are sieges with this plot, in a world that suits them. It implies leases.
    pub plot: Option<Plot>,
    /// The autopilot, if one runs. It implies leases.
    pub autopilot: Option<Piloting>,
    /// Whether the group changes; `None`: the seed decides.
    pub is_reconfigured: Option<bool>,
    /// Clocks begin 500 ms apart whatever the seed says: else in a quarter of the runs.
    pub is_skewed: bool,
    /// Some puts share a proposal.
    pub has_batches: bool,
    /// Some puts have a body in flight. The group then begins at the newest cluster version.
    pub has_bodies: bool,
    /// Links have a bandwidth and members a limited CPU. Many clients write large objects, through admission.
    pub is_narrow: bool,
    /// Nothing breaks.
    pub is_calm: bool,
    /// Whether to keep the lines of the trace.
    pub trace: bool,
}

impl Options {
    /// A run of a group of `nodes` that survives `faults`.
    #[must_use]
    pub fn new(seed: u64, nodes: usize, faults: usize) -> Self {
        Self {
            seed,
            nodes,
            faults,
            mutant: None,
            defect: None,
            catch_up_mutant: None,
            drift: Drift::Within,
            is_leased: false,
            plot: None,
            autopilot: None,
            is_reconfigured: None,
            is_skewed: false,
            has_batches: false,
            has_bodies: false,
            is_narrow: false,
            is_calm: false,
            trace: false,
        }
    }
}

/// What a run did.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    /// What was met.
    pub coverage: Coverage,
    /// Hash over the trace.
    pub digest: [u64; 2],
    /// The trace, if it was asked for.
    pub lines: Vec<String>,
}

/// A run in which something happened that must not.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// Its seed.
    pub seed: u64,
    /// What happened.
    pub violation: Violation,
    /// The trace, if it was asked for.
    pub lines: Vec<String>,
}

/// Runs one seed. A panic of the core (an assertion that stays on) is a violation like any other.
pub fn run(options: Options) -> Result<Report, Box<Failure>> {
    panics::watch();
    world::World::new(options).run()
}

/// Looks for a rule that was taken out: the first of `seeds`, spread over `groups` (replicas, faults), in which a check
/// notices that notices nothing with the rule in place, and what it says.
#[must_use]
pub fn catch(
    mutant: dace::Mutant,
    groups: &[(usize, usize)],
    seeds: core::ops::Range<u64>,
) -> Option<(Options, Violation)> {
    let plot = match mutant {
        dace::Mutant::RenewsAnySet => Some(Plot::Grown),
        dace::Mutant::ReconfigInNoZone => Some(Plot::Unaware),
        dace::Mutant::LeasedReadAfterSeal => Some(Plot::Attached),
        dace::Mutant::LeaseOutlivesEpoch => Some(Plot::Executed),
        _ => None,
    };
    let is_leased = dace::Mutant::OF_LEASES.contains(&mutant);
    let is_reconfigured = dace::Mutant::OF_RECONFIG.contains(&mutant);
    let has_bodies = matches!(
        mutant,
        dace::Mutant::ProposesWithoutBody | dace::Mutant::AcksWithoutBody | dace::Mutant::ReportsWithoutBody
    );
    first_caught(
        (is_leased, is_reconfigured, plot),
        |options| Options { mutant: Some(mutant), has_bodies, ..options },
        groups,
        seeds,
    )
}

/// The same for a rule of execution.
#[must_use]
pub fn catch_defect(
    defect: Defect,
    groups: &[(usize, usize)],
    seeds: core::ops::Range<u64>,
) -> Option<(Options, Violation)> {
    let is_leased = Defect::OF_READERS.contains(&defect);
    let plot = match defect {
        Defect::DeadlineLookedAtOnce => Some(Plot::Attached),
        Defect::ReadsExceptions | Defect::ListsAcrossExceptions => Some(Plot::Excepted),
        Defect::PublishesLate => Some(Plot::Fresh),
        _ => None,
    };
    let kind = (is_leased, defect.is_of_epochs(), plot);
    first_caught(kind, |options| Options { defect: Some(defect), ..options }, groups, seeds)
}

/// The same for clocks that run beyond the bound on which leases rest.
#[must_use]
pub fn catch_drift(groups: &[(usize, usize)], seeds: core::ops::Range<u64>) -> Option<(Options, Violation)> {
    first_caught((true, false, Some(Plot::Slow)), |options| Options { drift: Drift::Beyond, ..options }, groups, seeds)
}

fn first_caught(
    (is_leased, is_reconfigured, plot): (bool, bool, Option<Plot>),
    spoil: impl Fn(Options) -> Options,
    groups: &[(usize, usize)],
    seeds: core::ops::Range<u64>,
) -> Option<(Options, Violation)> {
    seeds.zip(groups.iter().cycle()).find_map(|(seed, (nodes, faults))| {
        let is_reconfigured = Some(is_reconfigured);
        let right = Options { is_leased, plot, is_reconfigured, ..Options::new(seed, *nodes, *faults) };
        let spoilt = spoil(right);
        let failure = run(spoilt).err()?;
        run(Options { has_bodies: spoilt.has_bodies, ..right }).is_ok().then_some((spoilt, failure.violation))
    })
}

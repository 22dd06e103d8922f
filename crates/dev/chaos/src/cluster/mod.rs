//! Faults at a real cluster of several processes, with clients at every node whose calls are recorded, and a checker over
//! the whole history.
//!
//! The nodes are `entangle serve` processes on this machine. Between them are relays (`relay`), so links can be cut and
//! slowed down; processes are killed and stopped. A seeded plan gives one fault after the other (`plan`, `world`), with time
//! to come back between them. The clients (`worker`) put, get, delete, replace on conditions and list a few keys, and the
//! history of every key must be linearizable (`check`); in the end all members must have one log (`settle`). A build with the feature
//! `faults` also slows its own flushes down, jumps with its clock, and does without a rule whose absence must be noticed.

mod attach;
mod check;
mod clone;
mod coded;
mod gaps;
mod groups;
mod history;
mod plan;
mod rolling;
mod settle;
mod sites;
mod summary;
mod watch;
mod worker;
mod world;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bench::random::Random;
use tokio::task::JoinSet;

use history::{Call, Key, Micros};
use plan::{Fault, Plan};
use settle::Roots;
use worker::{Known, Shared, Worker};
use world::World;

pub use crate::rig::node::has_hooks;
pub use attach::attach;
pub use coded::lose_shards;
pub use gaps::{Gaps, measure};
pub use groups::{Defect, GroupsReport, three_groups};
pub use rolling::{Rolling, roll};
pub use sites::{Layout, lose_sites};
pub use summary::Summary;
pub use testkit::relay::BlockUdp;
pub use watch::{Watched, Watching, watch};

/// After a fault every place serves again within this.
const BACK_WITHIN: Duration = Duration::from_secs(60);
/// Without a fault, between two of them.
const CALM: Duration = Duration::from_millis(1_500);

/// Who takes longer to serve again is asked why.
const SLOW_US: Micros = 1_000_000;
/// How the violation begins that a history is.
const UNEXPLAINED: &str = "nothing explains the history of";
/// More of them tell nothing new.
const VIOLATIONS_SHOWN_MAX: usize = 12;

/// What to do.
#[derive(Clone, Debug)]
pub struct Options {
    /// The binary of the nodes.
    pub binary: PathBuf,
    /// An empty folder to work in.
    pub folder: PathBuf,
    /// Members.
    pub nodes: usize,
    /// No fault begins after this.
    pub duration: Duration,
    /// Clients of every node.
    pub clients: u64,
    /// The longest that a client waits between two calls, in ms.
    pub pause_ms: u64,
    /// Where the random numbers start.
    pub seed: u64,
    /// Only faults of this kind, if it is given.
    pub only: Option<String>,
    /// If the build has faults of its own ([`has_hooks`]): the rules that it is to do without.
    pub hooks: Option<Vec<String>>,
    /// Whether every member holds the read lease of all keys.
    pub leases: bool,
    /// Whether the nodes run `--engine raft`.
    pub raft: bool,
    /// How long a datagram takes from any node to any other.
    pub way: Duration,
    /// Where UDP is blocked for the whole run.
    pub blocks_udp: Option<BlockUdp>,
    /// Whether a gateway runs, with as many clients as a node has.
    pub has_gateway: bool,
    /// The erasure code of the bucket, if it has one.
    pub code: Option<Code>,
    /// Disks of each node, besides its data directory.
    pub disks: usize,
}

/// An erasure code, written `K+M`.
#[derive(Clone, Copy, Debug)]
pub struct Code {
    data: u8,
    parity: u8,
}

impl std::str::FromStr for Code {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (data, parity) = text.split_once('+').context("a code has the form 3+2")?;
        Ok(Self { data: data.parse()?, parity: parity.parse()? })
    }
}

/// A fault that was, and how long it took.
struct Suffered {
    fault: Fault,
    begin: Micros,
    healed: Micros,
    /// When every place had served again.
    back: Micros,
}

/// Why there was nothing to run: it says nothing about what the nodes do once they are a cluster.
#[derive(Debug)]
pub struct Unfounded;

impl std::fmt::Display for Unfounded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the cluster could not be founded")
    }
}

/// Runs it all. The error says what was violated, or that it was [`Unfounded`]; the folder is then as the nodes left it.
pub async fn run(options: &Options, say: &mut (dyn FnMut(&str) + Send)) -> anyhow::Result<Summary> {
    ensure!(options.nodes >= 3, "fewer than three nodes bear no fault");
    let mut world = World::found(options).await.context(Unfounded)?;
    say(&format!("{} members: {}", options.nodes, world.names().join(", ")));
    let crew = Crew::start(options, Shared::new(world.clients()?))?;
    let mut suffered = Vec::new();
    let outcome = suffer_all(options, &mut world, &crew.shared, &mut suffered, say).await;
    crew.end(outcome, &mut world, &suffered, say).await
}

/// Like [`run`], but another program causes the faults. Its environment describes the cluster, and it must succeed.
pub async fn beside(
    options: &Options,
    program: PathBuf,
    say: &mut (dyn FnMut(&str) + Send),
) -> anyhow::Result<Summary> {
    let mut world = World::found(options).await.context(Unfounded)?;
    let crew = Crew::start(options, Shared::new(world.clients()?))?;
    let mut command = std::process::Command::new(program);
    command.envs(world.environment()).env("CLUSTER_FOLDER", &options.folder);
    let ended = tokio::task::spawn_blocking(move || command.status()).await??;
    let outcome =
        if ended.success() { Ok(()) } else { Err(anyhow::anyhow!("the program beside the clients failed: {ended}")) };
    crew.end(outcome, &mut world, &[], say).await
}

/// The clients of all nodes at work, and whoever compares the ledgers meanwhile.
struct Crew {
    shared: Arc<Shared>,
    roots: Arc<Roots>,
    workers: JoinSet<()>,
}

impl Crew {
    fn start(options: &Options, shared: Shared) -> anyhow::Result<Self> {
        let shared = Arc::new(shared);
        let roots = Arc::new(Roots::default());
        tokio::spawn(roots.clone().follow(shared.clone()));
        let mut workers = JoinSet::new();
        spawn_workers(options, &shared, &mut workers)?;
        Ok(Self { shared, roots, workers })
    }

    /// Lets the clients finish, and checks all that they were told. `outcome`: of what was done to the cluster.
    async fn end(
        mut self,
        mut outcome: anyhow::Result<()>,
        world: &mut World,
        suffered: &[Suffered],
        say: &mut (dyn FnMut(&str) + Send),
    ) -> anyhow::Result<Summary> {
        self.shared.ending.store(true, Ordering::Relaxed);
        while let Some(ended) = self.workers.join_next().await {
            ended.context("a client panicked")?;
        }
        let mut size = 0;
        if outcome.is_ok() {
            outcome = end(world, &self.shared, &self.roots).await.map(|agreed| size = agreed);
        }
        // Also if a node did not come back: the history up to there may tell more.
        let keys = check_all(&self.shared, say);
        let mut violations = std::mem::take(&mut *self.shared.violations.lock());
        if let Err(error) = &outcome {
            violations.push(format!("{error:#}\n{}", world.last_words()));
        }
        let mut summary = Summary::of(&self.shared, suffered);
        (summary.keys, summary.undecided) = (keys.searched, keys.undecided);
        (summary.log, summary.roots) = (size, self.roots.len());
        summary.violations = foremost(violations);
        Ok(summary)
    }
}

/// Starts the clients of all places.
fn spawn_workers(options: &Options, shared: &Arc<Shared>, workers: &mut JoinSet<()>) -> anyhow::Result<()> {
    let known = Arc::new(Known::default());
    let places = shared.places() as u64;
    for number in 0..options.clients * places {
        let place = usize::try_from(number % places)?;
        let random = Random::new(options.seed.wrapping_mul(1_000_003) + number);
        let is_reader = options.leases && number / places == 1;
        let (shared, known) = (shared.clone(), known.clone());
        let worker = Worker { shared, known, place, number: number + 1, is_reader, pause_ms: options.pause_ms, random };
        workers.spawn(worker.run());
    }
    Ok(())
}

/// As many as tell something new.
fn foremost(mut violations: Vec<String>) -> Vec<String> {
    // Histories first: other answers that should not be come by the hundred.
    violations.sort_by_key(|violation| !violation.starts_with(UNEXPLAINED));
    let left_out = violations.len().saturating_sub(VIOLATIONS_SHOWN_MAX);
    violations.truncate(VIOLATIONS_SHOWN_MAX);
    if left_out > 0 {
        violations.push(format!("{left_out} more"));
    }
    violations
}

/// One fault after the other, until the time is over.
async fn suffer_all(
    options: &Options,
    world: &mut World,
    shared: &Arc<Shared>,
    suffered: &mut Vec<Suffered>,
    say: &mut (dyn FnMut(&str) + Send),
) -> anyhow::Result<()> {
    let mut plan = Plan::new(options.seed, options.nodes, (options.nodes - 1) / 2, options.hooks.is_some());
    let began = Instant::now();
    all_serve(world, shared, shared.now()).await.context("before the first fault")?;
    while began.elapsed() < options.duration && shared.violations.lock().is_empty() {
        let (fault, lasts_ms) = plan.next();
        if options.only.as_deref().is_some_and(|only| only != fault.kind()) {
            // Lets the runtime go on where no fault is of that kind.
            tokio::task::yield_now().await;
            continue;
        }
        tokio::time::sleep(CALM).await;
        let begin = shared.now();
        world.check_alive()?;
        world.suffer(&fault, Duration::from_millis(lasts_ms), shared).await.with_context(|| fault.to_string())?;
        let healed = shared.now();
        let last = all_serve(world, shared, healed).await.with_context(|| fault.to_string())?;
        let back = shared.now();
        say(&format!(
            "{:7.1} s  {fault}, for {:.1} s; all served again after {:.2} s{}",
            seconds(begin),
            seconds(healed - begin),
            seconds(back - healed),
            if back - healed > SLOW_US {
                format!(", the last at place {}: {:?}", last + 1, shared.excuse(last))
            } else {
                String::new()
            }
        ));
        suffered.push(Suffered { fault, begin, healed, back });
    }
    Ok(())
}

fn seconds(span: Micros) -> f64 {
    Duration::from_micros(span).as_secs_f64()
}

/// Waits until every place has acknowledged a write that began after `since`; gives the place that came last.
async fn all_serve(world: &mut World, shared: &Shared, since: Micros) -> anyhow::Result<usize> {
    let began = Instant::now();
    let mut last = 0;
    loop {
        let silent: Vec<usize> = (0..shared.places()).filter(|place| shared.served(*place) < since).collect();
        let Some(first) = silent.first() else { return Ok(last) };
        last = *first;
        world.check_alive()?;
        if began.elapsed() > BACK_WITHIN {
            let names = world.names();
            let say = |place: &usize| format!("{} ({})", names[*place], shared.excuse(*place));
            let silent: Vec<String> = silent.iter().map(say).collect();
            bail!("no write was acknowledged within {} s at {}", BACK_WITHIN.as_secs(), silent.join(", "));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// What must hold when nothing is wrong any more.
async fn end(world: &mut World, shared: &Arc<Shared>, roots: &Roots) -> anyhow::Result<u64> {
    let keys: Vec<Key> = shared.history.by_key().into_keys().collect();
    settle::read_all(shared, keys, 1).await.context("at the end")?;
    let size = roots.agree(shared).await.context("at the end")?;
    // All members have one log: what one has, they all have.
    shared.promises.check(&shared.client(0)).await.context("at the end")?;
    world.check_alive()?;
    world.stop().await.context("at the end")?;
    Ok(size)
}

/// How many keys were checked, and of how many nothing was found out.
#[derive(Debug)]
struct Checked {
    searched: usize,
    undecided: usize,
}

/// Searches the history of every key; what nothing explains becomes a violation.
fn check_all(shared: &Shared, say: &mut (dyn FnMut(&str) + Send)) -> Checked {
    let mut checked = Checked { searched: 0, undecided: 0 };
    for (key, mut calls) in shared.history.by_key() {
        calls.sort_by_key(|call| (call.begin, call.end));
        match check::search(&calls) {
            check::Verdict::Linearizable => checked.searched += 1,
            check::Verdict::GivenUp => {
                checked.undecided += 1;
                say(&format!("the search through the {} calls of {key} was given up", calls.len()));
            }
            check::Verdict::Violated(stuck) => shared.violated(unexplained(key, &calls, stuck)),
        }
    }
    checked
}

fn unexplained(key: Key, calls: &[Call], stuck: Option<usize>) -> String {
    let mark = |index: usize| if Some(index) == stuck { ">>" } else { "  " };
    let lines: Vec<String> = calls.iter().enumerate().map(|(index, call)| format!("{} {call}", mark(index))).collect();
    format!("{UNEXPLAINED} {key} (marked: what no order gets past):\n{}", lines.join("\n"))
}

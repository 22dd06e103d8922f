//! `product`: the seeded test of the whole product.
#![allow(clippy::print_stdout, reason = "a command line tool")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use chaos::product::{Campaign, Coverage, Outcome, Plan, shrink, work};
use chaos::start;
use clap::Parser;
use parking_lot::Mutex;

/// Makes `setpriv` drop the capabilities with which root ignores the permissions of files.
const IGNORING_PERMISSIONS: &str = "-dac_override,-dac_read_search";

/// Mixes applications, operators and faults on real nodes, and checks the results against a model of the manual.
#[derive(Parser, Debug)]
#[command(name = "product")]
struct Arguments {
    /// The first seed [default: from the clock]
    #[arg(long)]
    seed: Option<u64>,
    /// Number of seeds to run
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Begin new seeds for this long, instead of a number of them
    #[arg(long, conflicts_with = "seeds")]
    seconds: Option<u64>,
    /// Steps of each seed
    #[arg(long, default_value_t = 120)]
    steps: usize,
    /// Seeds that run at once
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    jobs: u8,
    /// Let the nodes run their background jobs this many times as often; needs release 0.5.0
    #[arg(long, value_name = "FACTOR", value_parser = clap::value_parser!(u32).range(1..))]
    job_speed: Option<u32>,
    /// Delay each packet between nodes by this many milliseconds; from 5 on, bodies travel beside their commands
    #[arg(long, default_value_t = 0)]
    way_ms: u64,
    /// Override choices of the seeds, such as `members=3,snapshots,no-import`
    #[arg(long, value_delimiter = ',', value_name = "CHOICES")]
    with: Vec<String>,
    /// Print the steps of the seed, and run nothing
    #[arg(long)]
    print: bool,
    /// Run the steps in this file instead of a seed
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "seeds", "seconds", "with"])]
    replay: Option<PathBuf>,
    /// Shorten the replayed steps while a violation whose kind contains this text remains; writes FILE.short
    #[arg(long, value_name = "KIND", requires = "replay")]
    shrink: Option<String>,
    /// Add the pairs that meet to this file, and list those that it still lacks
    #[arg(long, value_name = "FILE")]
    coverage: Option<PathBuf>,
    /// Fail if a possible pair has not met
    #[arg(long)]
    require_coverage: bool,
    /// Seconds after which a request, command or job counts as stuck
    #[arg(long, default_value_t = 120)]
    timeout: u64,
    /// The build to test [default: `entangle` beside this program]
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Where to create the directories of runs; the first with each kind of violation is kept
    #[arg(long)]
    folder: Option<PathBuf>,
    #[arg(long, hide = true)]
    worker: Option<PathBuf>,
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    let first = start::seed(arguments.seed)?;
    if arguments.print {
        print!("{}", arguments.plan(first)?);
        return Ok(ExitCode::SUCCESS);
    }
    let binary = start::node_binary(arguments.binary.as_deref())?;
    if let Some(directory) = &arguments.worker {
        work(
            directory,
            &binary,
            Duration::from_secs(arguments.timeout),
            arguments.job_speed,
            Duration::from_millis(arguments.way_ms),
            arguments.shrink.as_deref(),
        )?;
        return Ok(ExitCode::SUCCESS);
    }
    let campaign = Campaign::new(&arguments.folder.clone().unwrap_or_else(std::env::temp_dir))?;
    if let (Some(path), Some(kind)) = (&arguments.replay, &arguments.shrink) {
        shorten(&campaign, arguments.plan(first)?, kind, &path.with_added_extension("short"))?;
        return Ok(ExitCode::SUCCESS);
    }
    let pairs = arguments.coverage.clone().unwrap_or_else(|| campaign.scratch().join("pairs"));
    let found = run_seeds(&arguments, &campaign, first, &pairs)?;
    let coverage = Coverage::load(&pairs)?;
    if arguments.coverage.is_some() || arguments.require_coverage {
        coverage.missing().iter().for_each(|(step, others)| println!("{step} has not met: {}", others.join(" ")));
    }
    println!("{coverage}; {} kinds of violations", found.len());
    found.iter().for_each(|(kind, runs)| println!("  {kind} ({})", runs.join(", ")));
    let lacks_pairs = arguments.require_coverage && !coverage.missing().is_empty();
    Ok(if found.is_empty() && !lacks_pairs { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Arguments {
    fn plan(&self, seed: u64) -> anyhow::Result<Plan> {
        match &self.replay {
            Some(path) => std::fs::read_to_string(path).with_context(|| path.display().to_string())?.parse(),
            None => Plan::draw(seed, self.steps, &self.with),
        }
    }
}

/// For each kind of violation, the runs that had it.
type Found = BTreeMap<String, Vec<String>>;

fn run_seeds(arguments: &Arguments, campaign: &Campaign, first: u64, pairs: &Path) -> anyhow::Result<Found> {
    let (next, began, found) = (AtomicU64::new(0), Instant::now(), Mutex::new(Found::new()));
    let job = || loop {
        let index = next.fetch_add(1, Ordering::Relaxed);
        if arguments.seconds.map_or(index >= arguments.seeds, |seconds| began.elapsed().as_secs() >= seconds) {
            return anyhow::Ok(());
        }
        let (seed, started) = (first.wrapping_add(index), Instant::now());
        let name = if arguments.replay.is_some() { "replay".to_owned() } else { format!("seed {seed}") };
        let plan = arguments.plan(seed)?;
        let outcome = run(campaign, &plan).context(name.clone())?;
        let mut found = found.lock();
        outcome.coverage.add_to(pairs)?;
        println!("{name}: {} violations in {} s", outcome.violations.len(), started.elapsed().as_secs());
        outcome.violations.iter().for_each(|(kind, detail)| println!("VIOLATED {kind}: {detail}"));
        if outcome.violations.keys().any(|kind| !found.contains_key(kind)) {
            plan.to_string().lines().enumerate().for_each(|(number, line)| println!("{number:6} {line}"));
            println!("To repeat {name}: --replay {}", outcome.directory.keep().join("steps").display());
        }
        outcome.violations.into_keys().for_each(|kind| found.entry(kind).or_default().push(name.clone()));
    };
    std::thread::scope(|scope| {
        let jobs: Vec<_> = (0..arguments.jobs).map(|_| scope.spawn(job)).collect();
        jobs.into_iter().try_for_each(|job| job.join().map_err(|_| anyhow!("a job panicked"))?)
    })?;
    Ok(found.into_inner())
}

fn shorten(campaign: &Campaign, plan: Plan, kind: &str, path: &Path) -> anyhow::Result<()> {
    let fails = |plan: &Plan| {
        let fails = run(campaign, plan)?.violations.keys().any(|found| found.contains(kind));
        if fails {
            std::fs::write(path, plan.to_string())?;
            println!("still fails with {} steps", plan.to_string().lines().count() - 1);
        }
        anyhow::Ok(fails)
    };
    ensure!(fails(&plan)?, "the steps gave no violation of the kind {kind:?}");
    println!("{}Written to {}", shrink(plan, fails)?, path.display());
    Ok(())
}

fn run(campaign: &Campaign, plan: &Plan) -> anyhow::Result<Outcome> {
    let mut worker = Command::new(std::env::current_exe()?);
    if plan.needs_permissions() && rustix::process::geteuid().is_root() {
        worker = Command::new("setpriv");
        worker.args(["--bounding-set", IGNORING_PERMISSIONS, "--inh-caps", IGNORING_PERMISSIONS]);
        worker.arg(std::env::current_exe()?);
    }
    worker.args(std::env::args_os().skip(1)).arg("--worker");
    campaign.run(plan, worker)
}

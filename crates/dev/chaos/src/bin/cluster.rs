//! `cluster`: a real cluster of several processes, faults one after the other, clients at every node, and a check of all
//! that they were told.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command line tool speaks")]

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use chaos::cluster::{BlockUdp, Code, Defect, Gaps, Layout, Options, Unfounded, Watching};
use chaos::cluster::{attach, beside, has_hooks, lose_shards, lose_sites, measure, run, three_groups, watch};
use chaos::start;
use clap::Parser;

/// The longest gap that is good where nodes are near each other.
const GAP_MAX_MS: u64 = 300;
/// Of a violation that had to be.
const SHOWN_LINES_MAX: usize = 40;

/// Faults at a real cluster, and a check of all that its clients were told.
#[derive(Parser, Debug)]
#[command(name = "cluster")]
struct Arguments {
    /// Members of the cluster; fewer than three only with --disks.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: u8,
    /// How long faults go on.
    #[arg(long, default_value_t = 120)]
    seconds: u64,
    /// Clients of every node.
    #[arg(long, default_value_t = 3)]
    clients: u64,
    /// The longest that a client waits between two calls, in ms: longer where the machine has other work to do.
    #[arg(long, default_value_t = 15)]
    pause_ms: u64,
    /// Where the random numbers start; drawn from the clock if not given. It gives the faults; what they meet still
    /// depends on the machine.
    #[arg(long)]
    seed: Option<u64>,
    /// Only faults of this kind, as the summary calls it.
    #[arg(long)]
    only: Option<String>,
    /// Every member holds the read lease of all keys.
    #[arg(long)]
    leases: bool,
    /// The nodes run the engine `raft`, which their build must have.
    #[arg(long, conflicts_with = "leases")]
    raft: bool,
    /// Takes out a rule, in a build with the feature `faults`: `ack_before_durable`, or one of `sim --mutants`. Then what has
    /// to happen is that it is caught: within so many seeds as --within says.
    #[arg(long, value_name = "RULE")]
    without: Vec<String>,
    /// With --without: the seeds to try.
    #[arg(long, default_value_t = 5)]
    within: u64,
    /// Instead of faults and a history: kill every node so many times, and measure how long the others take no write.
    #[arg(long, value_name = "ROUNDS")]
    gaps: Option<u64>,
    /// With --gaps: the longest gap that is good, in ms; the default is 300, and with --way-ms what a node was suspected after and three
    /// round trips.
    #[arg(long)]
    gap_max_ms: Option<u64>,
    /// How long the way takes from any node to any other, in ms.
    #[arg(long, default_value_t = 0)]
    way_ms: u64,
    /// Block UDP for the whole run, so that links use TCP.
    #[arg(long, value_name = "WHERE")]
    block_udp: Option<BlockUdp>,
    /// Also send requests through a gateway.
    #[arg(long, conflicts_with_all = ["gaps", "watch"])]
    gateway: bool,
    /// Store large objects with this erasure code on the members.
    #[arg(long, value_name = "K+M")]
    code: Option<Code>,
    /// Instead of the usual faults: give each node this many disks, and take away as many disks or members as the code survives.
    #[arg(long, requires = "code", conflicts_with_all = ["gaps", "watch", "beside", "gateway", "without", "only"])]
    disks: Option<u8>,
    /// Instead of a history: write so many changes while nodes are killed and one is replaced, and check that watchers at changing nodes are
    /// told each once and in order.
    #[arg(long, value_name = "CHANGES", conflicts_with = "gaps")]
    watch: Option<u64>,
    /// With --watch: how many watch.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u16).range(1..=1000))]
    watchers: u16,
    /// Run three groups of --nodes members, with plain and sharded buckets, revocations and deletions of buckets.
    #[arg(long, conflicts_with_all = ["gaps", "watch", "beside", "without", "code", "raft", "leases"])]
    groups: bool,
    /// With --groups: imitate a defect. The run then succeeds only if the right check notices it.
    #[arg(long, requires = "groups")]
    defect: Option<Defect>,
    /// Instead of the usual faults: run two data centres and an arbiter, cut off each site, and destroy and rebuild a centre.
    #[arg(long, value_name = "LAYOUT")]
    #[arg(conflicts_with_all = ["nodes", "gaps", "watch", "beside", "attach", "groups"])]
    #[arg(conflicts_with_all = ["gateway", "without", "only", "code", "raft"])]
    sites: Option<Layout>,
    /// Instead of faults: run this program beside the clients, as `tests/vaults/run.sh` does.
    #[arg(long, value_name = "PROGRAM")]
    beside: Option<PathBuf>,
    /// Start no nodes: use the bucket `cluster` at these endpoints until standard input ends, and print the result as JSON.
    #[arg(long, value_name = "URL", value_delimiter = ',', conflicts_with_all = ["gaps", "watch", "beside", "groups", "disks"])]
    attach: Vec<String>,
    /// The binary of the nodes; the default is `entangle` beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Where to put the folder that the nodes work in; it is kept when something is wrong.
    #[arg(long)]
    folder: Option<PathBuf>,
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    anyhow::ensure!(arguments.nodes >= 3 || arguments.disks.is_some(), "fewer than three nodes need --disks");
    let seed = start::seed(arguments.seed)?;
    let binary = start::node_binary(arguments.binary.as_deref())?;
    let hooks = if has_hooks(&binary)? { Some(arguments.without.clone()) } else { None };
    anyhow::ensure!(
        hooks.is_some() || arguments.without.is_empty(),
        "--without needs nodes that were built with the feature `faults`"
    );
    let parent = arguments.folder.unwrap_or_else(std::env::temp_dir);
    std::fs::create_dir_all(&parent)?;
    let folder = tempfile::Builder::new().prefix("entangle-cluster-").tempdir_in(parent)?;
    let options = Options {
        binary,
        folder: folder.path().to_owned(),
        nodes: arguments.nodes.into(),
        duration: Duration::from_secs(arguments.seconds),
        clients: arguments.clients.max(1),
        pause_ms: arguments.pause_ms,
        seed,
        only: arguments.only,
        hooks,
        leases: arguments.leases,
        raft: arguments.raft,
        way: Duration::from_millis(arguments.way_ms),
        blocks_udp: arguments.block_udp,
        has_gateway: arguments.gateway,
        code: arguments.code,
        disks: arguments.disks.unwrap_or(0).into(),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    if !arguments.attach.is_empty() {
        let (summary, longest) =
            runtime.block_on(attach(&options, &arguments.attach, &mut |line| eprintln!("{line}")))?;
        let result = serde_json::json!({
            "calls": summary.calls(),
            "failed_calls": summary.failed_calls(),
            "longest_s": longest.as_secs_f64(),
            "keys": summary.keys,
            "undecided": summary.undecided,
            "violations": summary.violations,
        });
        println!("{result}");
        return Ok(if summary.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }
    if let Some(rounds) = arguments.gaps {
        println!("cluster: {} nodes, gaps, {rounds} rounds", options.nodes);
        let measured = runtime.block_on(measure(&options, rounds, &mut |line| println!("{line}")));
        let near = (arguments.way_ms == 0).then_some(GAP_MAX_MS);
        return judge(measured, arguments.gap_max_ms.or(near).map(Duration::from_millis), folder);
    }
    if let Some(changes) = arguments.watch {
        println!("cluster: {} nodes, {} watchers of {changes} changes, seed {seed}", options.nodes, arguments.watchers);
        let wanted = Watching { changes, watchers: arguments.watchers.into() };
        return match runtime.block_on(watch(&options, wanted, &mut |line| println!("{line}"))) {
            Ok(watched) => {
                println!("\n{watched}");
                Ok(ExitCode::SUCCESS)
            }
            Err(error) => {
                eprintln!(
                    "VIOLATED (seed {seed}): {error:#}; the folders of the nodes are kept in {}",
                    folder.keep().display()
                );
                Ok(ExitCode::FAILURE)
            }
        };
    }
    if !arguments.without.is_empty() {
        return catch(&runtime, &options, arguments.within, &folder);
    }
    if arguments.groups {
        return groups(&runtime, &options, arguments.defect, folder);
    }
    let ended = if let Some(layout) = arguments.sites {
        println!("cluster: two data centres and an arbiter, seed {seed}");
        runtime.block_on(lose_sites(&options, layout, &mut |line| println!("{line}")))
    } else {
        println!("cluster: {} nodes, {} s, seed {seed}", options.nodes, arguments.seconds);
        match arguments.beside {
            Some(program) => runtime.block_on(beside(&options, program, &mut |line| println!("{line}"))),
            None if options.disks > 0 => runtime.block_on(lose_shards(&options, &mut |line| println!("{line}"))),
            None => runtime.block_on(run(&options, &mut |line| println!("{line}"))),
        }
    };
    let violations = match ended {
        Ok(summary) => {
            println!("\n{summary}");
            summary.violations
        }
        Err(error) => vec![format!("{error:#}")],
    };
    Ok(conclude(&violations, seed, folder))
}

/// Runs three groups.
fn groups(
    runtime: &tokio::runtime::Runtime,
    options: &Options,
    defect: Option<Defect>,
    folder: tempfile::TempDir,
) -> anyhow::Result<ExitCode> {
    let seed = options.seed;
    println!("cluster: 3 groups of {} nodes, {} s, seed {seed}", options.nodes, options.duration.as_secs());
    let mut violations = match runtime.block_on(three_groups(options, defect, &mut |line| println!("{line}"))) {
        Ok(report) => {
            println!("\n{report}");
            report.violations
        }
        Err(error) => vec![format!("{error:#}")],
    };
    if let Some(defect) = defect {
        if let Some(violation) = violations.iter().find(|violation| violation.contains(defect.shows_as())) {
            let lines: Vec<&str> = violation.lines().take(SHOWN_LINES_MAX).collect();
            println!("Caught (seed {seed}): {}", lines.join("\n"));
            return Ok(ExitCode::SUCCESS);
        }
        violations.push(format!("the check for the defect {defect:?} noticed nothing"));
    }
    Ok(conclude(&violations, seed, folder))
}

/// Shows the violations. Keeps the folder if there are any.
fn conclude(violations: &[String], seed: u64, folder: tempfile::TempDir) -> ExitCode {
    if violations.is_empty() {
        println!("No violation (seed {seed}).");
        return ExitCode::SUCCESS;
    }
    let kept = folder.keep();
    for violation in violations {
        eprintln!("VIOLATED (seed {seed}): {violation}");
    }
    eprintln!("the folders and logs of the nodes are kept in {}", kept.display());
    ExitCode::FAILURE
}

/// Shows what was measured. Keeps the folder when it is not good.
fn judge(
    measured: anyhow::Result<Gaps>,
    gap_max: Option<Duration>,
    folder: tempfile::TempDir,
) -> anyhow::Result<ExitCode> {
    let reason = match measured {
        Ok(gaps) => {
            println!("\n{gaps}");
            let (longest, slowest) = (gaps.longest().as_millis(), gaps.slowest_return().as_millis());
            println!("The longest gap is {longest} ms, the slowest return {slowest} ms.");
            match (gap_max, gaps.too_long()) {
                (Some(gap_max), _) if gaps.longest() > gap_max => {
                    format!("a gap of {longest} ms is longer than {} ms", gap_max.as_millis())
                }
                (None, Some(kill)) => format!("a gap was longer than a time-out and three round trips: {kill}"),
                _ => return Ok(ExitCode::SUCCESS),
            }
        }
        Err(error) => format!("{error:#}"),
    };
    eprintln!("FAILED: {reason}; the folders and logs of the nodes are kept in {}", folder.keep().display());
    Ok(ExitCode::FAILURE)
}

/// Runs builds that do without a rule, seed after seed, until one is caught.
fn catch(
    runtime: &tokio::runtime::Runtime,
    options: &Options,
    seeds: u64,
    folder: &tempfile::TempDir,
) -> anyhow::Result<ExitCode> {
    let without = options.hooks.as_deref().unwrap_or_default().join(", ");
    for seed in options.seed..options.seed + seeds {
        let own = folder.path().join(seed.to_string());
        std::fs::create_dir(&own)?;
        let options = Options { seed, folder: own, ..options.clone() };
        println!("cluster without {without}: {} nodes, seed {seed}", options.nodes);
        let ended = runtime.block_on(run(&options, &mut |line| println!("{line}")));
        let violation = match ended {
            Ok(summary) => summary.violations.into_iter().next(),
            // On a machine with too much to do, say.
            Err(error) if error.is::<Unfounded>() => {
                println!("{error:#}");
                continue;
            }
            Err(error) => Some(format!("{error:#}")),
        };
        if let Some(violation) = violation {
            let lines: Vec<&str> = violation.lines().take(SHOWN_LINES_MAX).collect();
            println!("Caught (seed {seed}): {}", lines.join("\n"));
            return Ok(ExitCode::SUCCESS);
        }
    }
    eprintln!("FAILED: nothing was noticed of what is without {without}, in {seeds} seeds");
    Ok(ExitCode::FAILURE)
}

//! `--exchange`: runs seeds of the exchange between groups, or looks for each of its mutants.

use std::collections::BTreeMap;
use std::process::ExitCode;

use sim::exchange::{self, Mutant, Options};

use crate::Arguments;

/// Seeds in which `--mutants` looks for each mutant, unless `--seeds` is given.
const MUTANT_SEEDS: u64 = 1000;

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    match if arguments.mutants { mutants(arguments) } else { seeds(arguments) } {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}

fn seeds(arguments: &Arguments) -> Result<(), String> {
    let mutant: Option<Mutant> = arguments.mutant.as_deref().map(str::parse).transpose()?;
    let (count, steps) = (arguments.seeds.unwrap_or(1), arguments.steps);
    let moves = arguments.moves || mutant.is_some_and(Mutant::is_of_moves);
    let situations = if moves { &exchange::MOVE_COVERAGE[..] } else { &exchange::COVERAGE[..] };
    let mut total: BTreeMap<&str, u64> = situations.iter().map(|situation| (*situation, 0)).collect();
    let mut failed = Vec::new();
    for seed in arguments.seed..arguments.seed.saturating_add(count) {
        let result = exchange::run(Options { seed, steps, mutant, moves, trace: arguments.trace }).map_err(|failure| {
            failure.lines.iter().for_each(|line| println!("{line}"));
            let mutant = mutant.map_or(String::new(), |mutant| format!(" --mutant {}", mutant.name()));
            let moves = if moves { " --moves" } else { "" };
            let again = format!(
                "cargo run --release -p sim -- --exchange --seed {seed} --steps {steps} --trace{moves}{mutant}"
            );
            format!("seed {seed} failed: {}\nsee it again: {again}", failure.reason)
        });
        let report = match result {
            Err(reason) if arguments.keep_going => {
                eprintln!("{reason}");
                failed.push(seed);
                continue;
            }
            result => result?,
        };
        report.lines.iter().for_each(|line| println!("{line}"));
        report.counts.into_iter().for_each(|(situation, count)| *total.entry(situation).or_default() += count);
    }
    if !failed.is_empty() {
        return Err(format!("{} of {count} seeds failed: {failed:?}", failed.len()));
    }
    println!("{count} seeds passed");
    total.iter().for_each(|(situation, count)| println!("{count:>10} {situation}"));
    Ok(())
}

fn mutants(arguments: &Arguments) -> Result<(), String> {
    let seeds = arguments.seed..arguments.seed.saturating_add(arguments.seeds.unwrap_or(MUTANT_SEEDS));
    let mut missed = Vec::new();
    for mutant in Mutant::ALL {
        match exchange::catch(*mutant, seeds.clone()) {
            Some(failure) => println!("{}: seed {}: {}", mutant.name(), failure.seed, failure.reason),
            None => missed.push(mutant.name()),
        }
    }
    if missed.is_empty() { Ok(()) } else { Err(format!("not caught: {}", missed.join(", "))) }
}

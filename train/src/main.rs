//! Evaluates the autopilot. `README.md` describes the method.

mod calibrate;
mod clients;
mod cluster;
mod evaluate;
mod fluid;
mod recorded;
mod scenarios;
mod stress;
mod time;
mod trace;
mod training;

use clap::Parser;

/// Evaluates the autopilot.
#[derive(Parser)]
enum Command {
    /// Compare the autopilot with its baselines on the held-out families, on the real driver
    Evaluate,
    /// Compare the autopilot with its baselines on the generated training families
    Validate {
        /// Traces of each family
        #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u64).range(1..))]
        seeds: u64,
        /// Use the real driver instead of the fast model
        #[arg(long)]
        driver: bool,
        /// Use the recorded training applications instead, on the real driver
        #[arg(long)]
        recorded: bool,
    },
    /// Count the switches under steady loads, and measure the cost of loads that are designed to cause switches
    Stability(stress::Loads),
    /// Measure five contended keys on the real driver
    Contended,
    /// Compare the latency model with the real driver
    Calibrate,
    /// Measure how long the pilot takes to decide one range, with nine members
    Time,
}

fn main() {
    match Command::parse() {
        Command::Evaluate => evaluate::held_out(),
        Command::Validate { seeds, recorded: true, .. } => evaluate::validate_recorded(seeds),
        Command::Validate { seeds, driver, .. } => {
            evaluate::validate(seeds, if driver { cluster::run } else { fluid::run })
        }
        Command::Stability(loads) => stress::stability(&loads),
        Command::Contended => stress::contended(),
        Command::Calibrate => calibrate::latencies(),
        Command::Time => time::decisions(),
    }
}

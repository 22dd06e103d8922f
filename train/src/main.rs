//! Trains and evaluates the autopilot's learned policy. `README.md` describes the method.

mod cluster;
mod evaluate;
mod fluid;
mod ppo;
mod scenario;
mod time;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use autopilot::Model;
use clap::Parser;

/// Trains and evaluates the autopilot's learned policy.
#[derive(Parser)]
enum Command {
    /// Compare the latency model with the real driver
    Calibrate,
    /// Search for the optimizer's best settings on the training traces
    Tune,
    /// Measure how long the pilot takes to decide one range, with nine members and the built-in model
    Time,
    /// Train a model, write it to a file, and show how it does on fresh traces of the training families
    Train {
        file: PathBuf,
        #[arg(long, default_value_t = 1)]
        seed: u64,
        #[arg(long, default_value_t = 1000)]
        iterations: usize,
    },
    /// Compare a model with the other policies on the held-out traces
    Evaluate { file: PathBuf },
}

fn main() -> Result<()> {
    match Command::parse() {
        Command::Calibrate => evaluate::calibrate(),
        Command::Tune => fluid::tune(),
        Command::Time => time::decisions(&Arc::new(Model::builtin().context("cannot use the built-in model")?)),
        Command::Train { file, seed, iterations } => {
            let bytes = ppo::train(seed, iterations)?;
            std::fs::write(&file, bytes).with_context(|| format!("cannot write {}", file.display()))?;
            evaluate::validate(&load(&file)?);
        }
        Command::Evaluate { file } => evaluate::held_out(&load(&file)?),
    }
    Ok(())
}

fn load(file: &Path) -> Result<Arc<Model>> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(Arc::new(Model::from_bytes(&bytes).with_context(|| format!("cannot use {}", file.display()))?))
}

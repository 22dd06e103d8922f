//! Runs each plan in a worker process, because a plan moves the clock of the process that runs it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use tempfile::TempDir;

use super::coverage::Coverage;
use super::deployment::Deployment;
use super::plan::Plan;
use super::run::Run;
use super::steps;
use crate::rig::clock;

/// What the runs of one invocation share.
pub struct Campaign {
    parent: PathBuf,
    library: PathBuf,
    scratch: TempDir,
}

/// The result of one plan.
pub struct Outcome {
    /// The first violation of each kind, by kind.
    pub violations: BTreeMap<String, String>,
    /// The pairs that met.
    pub coverage: Coverage,
    /// Holds the files `steps` and `trace`, and the data and logs of the nodes.
    pub directory: TempDir,
}

impl Campaign {
    /// Prepares runs in directories below `parent`.
    pub fn new(parent: &Path) -> anyhow::Result<Self> {
        fs::create_dir_all(parent)?;
        let scratch = tempfile::tempdir()?;
        Ok(Self { parent: parent.canonicalize()?, library: clock::build(scratch.path())?, scratch })
    }

    /// A directory that is deleted with the campaign.
    #[must_use]
    pub fn scratch(&self) -> &Path {
        self.scratch.path()
    }

    /// Runs `worker` with a directory as its last argument. That program must pass the directory to [`work`].
    pub fn run(&self, plan: &Plan, mut worker: Command) -> anyhow::Result<Outcome> {
        let directory = tempfile::Builder::new().prefix("entangle-product-").tempdir_in(&self.parent)?;
        let path = directory.path();
        fs::write(path.join("steps"), plan.to_string())?;
        clock::preload(&mut worker, &self.library, path)?;
        let status = worker.arg(path).status()?;
        ensure!(status.success(), "the worker ended with {status}; see {}", directory.keep().display());
        let violations = serde_json::from_slice(&fs::read(path.join("violations"))?)?;
        Ok(Outcome { violations, coverage: Coverage::load(&path.join("pairs"))?, directory })
    }
}

/// Runs the plan in `directory`, and leaves the results there. `until` names a kind of violation that ends the run.
pub fn work(
    directory: &Path,
    binary: &Path,
    timeout: Duration,
    job_speed: Option<u32>,
    way: Duration,
    until: Option<&str>,
) -> anyhow::Result<()> {
    let plan: Plan = fs::read_to_string(directory.join("steps"))?.parse()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let trace = File::create(directory.join("trace"))?;
    let mut live = Deployment::new(binary, &directory.join("live"), runtime.handle().clone(), timeout, trace)?;
    live.make.environment.extend(job_speed.map(|factor| ("ENTANGLE_TEST_JOB_SPEED", factor.to_string())));
    live.set_distance(way);
    let mut run = Run::new(plan, live, directory)?;
    steps::run_all(&mut run, until);
    run.coverage.add_to(&directory.join("pairs"))?;
    Ok(fs::write(directory.join("violations"), serde_json::to_vec(&run.violations)?)?)
}

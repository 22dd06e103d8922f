//! `entangle doctor`: `gather` collects the `facts`, `checks` turns them into `findings` without IO, and `report` shows those.

mod checks;
mod facts;
mod findings;
mod gather;
mod report;

use clap::ValueEnum as _;

use super::status_backups;
use crate::cli::doctor::{Check, DoctorArgs};
use crate::console::{Console, Report};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::{Environment, host};

pub(super) async fn run(args: &DoctorArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let chosen: Vec<Check> =
        Check::value_variants().iter().copied().filter(|check| !args.skip.contains(check)).collect();
    if chosen.is_empty() {
        return Err(Failure::usage("--skip names every check; leave one out").into());
    }
    // The checks would skip an invalid file, with which this host's node cannot start again.
    if args.remote.endpoint.is_none() {
        host::check(environment)?;
    }
    let remote = Remote::open_for(&args.remote, environment, gather::TIMEOUT)?;
    let file = status_backups::own_file(&remote, environment);
    let kit_on_host = file.as_ref().and_then(|_| status_backups::kit_on_host(environment));
    let facts = Box::pin(gather::facts(&remote, file, kit_on_host)).await?;
    Ok(report::of(&facts, &chosen, checks::run(&facts, &chosen), console.style))
}

//! `entangle up`: makes this host the member that the cluster file describes.
//!
//! The command [enrols](enrol) the host, starts its node, schedules the [backups], and [reports](report). Each step finds
//! out from the node's directories or from the cluster what is left to do, so the command can be repeated after any interruption.

mod backups;
mod checks;
mod enrol;
pub(super) mod first_kit;
pub(super) mod host;
mod invitation;
pub(super) mod network;
mod report;
mod sandbox;
mod secrets;
pub(super) mod service;
mod unclaimed;

use std::path::Path;

use serde_json::Value;

use self::host::Host;
use self::invitation::Invitation;
use self::report::Waiting;
use self::secrets::Secrets;
use self::service::Service;
use super::serve;
use crate::cli::up::{UpArgs, UpStep};
use crate::console::{Console, Report};
use crate::exit::Failure;
use crate::settings::Environment;
use crate::settings::host::SYSTEM_FILE;

pub(super) async fn run(
    args: &UpArgs,
    yes: bool,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let path = args.config.clone().unwrap_or_else(|| environment.get("ENTANGLE_CONFIG").unwrap_or(SYSTEM_FILE).into());
    expect_readable(&path)?;
    let invitation = Invitation::given(args.token.as_deref(), environment)?;
    let name = member_name(args, invitation.as_ref(), environment)?;
    if args.step.is_none()
        && !args.foreground
        && let Some(service) = Service::find(&path)?
    {
        return Ok(
            Box::pin(service.up((args, yes), (name.as_deref(), invitation.as_ref()), console, environment)).await?
        );
    }
    let host = Host::load(&path, name, environment)?;
    let secrets = Secrets::given(args, host.file.backup.as_ref(), environment)?;
    if args.step != Some(UpStep::Report) {
        Box::pin(enrol::run(&host, invitation.as_ref(), (args, &secrets), console)).await?;
    }
    if matches!(args.step, Some(UpStep::Enrol | UpStep::EnrolStarted)) {
        return Ok(Report::done(Value::Null, ""));
    }
    let command = command_for_others(args, &path);
    // The host that has printed this one's line has printed those of the others too, and spare tokens stay valid.
    let may_invite = invitation.is_none();
    let backups =
        &backups::Request { secrets, may_change: may_invite, replaces: args.replace_schedule, is_confirmed: yes };
    if args.step == Some(UpStep::Report) || host.is_running()? {
        let waiting = Waiting { limit: Some(args.timeout), command: &command, may_invite, backups };
        return Ok(Box::pin(report::when_ready(&host, waiting, console, environment)).await?);
    }
    // Without a terminal, the output of a running node is a log, where no token belongs.
    let waiting = Waiting { limit: None, command: &command, may_invite: may_invite && console.terminal, backups };
    let reporting = async {
        // The cluster needs this member even if the report fails.
        match Box::pin(report::when_ready(&host, waiting, console, environment)).await {
            Ok(report) => console.report(report),
            Err(failure) => console.failure(&failure),
        }
        console.remark("the node runs in the foreground; stop it with Ctrl-C");
        std::future::pending().await
    };
    tokio::select! {
        stopped = Box::pin(serve::run_node(host.settings.clone(), Some(path.as_path()), None, environment)) => stopped,
        never = reporting => never,
    }
}

fn expect_readable(path: &Path) -> Result<(), Failure> {
    let advice =
        "put the cluster file there, readable for all users, or name it with --config; docs/cluster.md describes it";
    match std::fs::File::open(path).and_then(|file| file.metadata()) {
        Ok(found) if found.is_file() => Ok(()),
        Ok(_) => Err(Failure::usage(format!("{} is not a regular file; {advice}", path.display()))),
        Err(error) => Err(Failure::usage(format!("{}: {error}; {advice}", path.display()))),
    }
}

/// The member that the command line or the environment names.
fn member_name(
    args: &UpArgs,
    invitation: Option<&Invitation>,
    environment: &Environment,
) -> Result<Option<String>, Failure> {
    let named = args.name.as_deref().or(environment.get("ENTANGLE_NAME"));
    match (named, invitation.and_then(Invitation::member)) {
        (Some(named), Some(invited)) if named != invited => Err(Failure::usage(format!(
            "the token is for {invited}, but this host is to be {named}; use the line that `entangle up` prints for {named}"
        ))),
        (named, invited) => Ok(named.or(invited).map(str::to_owned)),
    }
}

/// The command that other hosts run, without their token.
fn command_for_others(args: &UpArgs, path: &Path) -> String {
    let mut command = "entangle up".to_owned();
    if let Some(config) = args.config.as_deref().filter(|_| path != Path::new(SYSTEM_FILE)) {
        command += &format!(" --config {}", serve::quoted(&config.display().to_string()));
    }
    if args.foreground {
        command += " --foreground";
    }
    command
}

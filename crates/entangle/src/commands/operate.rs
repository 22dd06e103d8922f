//! `entangle cluster revoke`, `strict` and `maintenance`

use api::cluster::Maintenance;
use serde_json::json;

use super::join::read_token;
use crate::cli::{ClusterRevokeArgs, ClusterStrictArgs, MaintenanceCommand};
use crate::console::Report;
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::{Environment, Origin, Sourced};

pub(super) async fn run_revoke(args: &ClusterRevokeArgs, environment: &Environment) -> anyhow::Result<Report> {
    let id = if args.token.len() == 16 && args.token.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        args.token.to_ascii_lowercase()
    } else {
        let token = read_token(&Sourced { text: args.token.clone(), origin: Origin::Argument("TOKEN") })?;
        if token.role() != server::cluster::Role::Gateway {
            return Err(Failure::usage("only gateway tokens can be revoked; a join token expires").into());
        }
        format!("{:016x}", token.id())
    };
    let remote = Remote::open(&args.remote, environment)?;
    remote.request(|api| api.revoke_token(&id)).await?;
    Ok(Report::done(json!({ "revoked": id }), format!("The gateway token {id} is revoked.")))
}

pub(super) async fn run_strict(args: &ClusterStrictArgs, environment: &Environment) -> anyhow::Result<Report> {
    let remote = Remote::open(&args.remote, environment)?;
    let mode = match args.mode.as_deref() {
        Some(mode) => remote.request(|api| api.set_strict(mode == "on")).await?,
        None => remote.request(|api| api.strict()).await?,
    };
    let text = if mode.strict {
        "Strict mode is on: a new access key must state its rights."
    } else {
        "Strict mode is off: a new access key without stated rights is an administrator."
    };
    Ok(Report::done(mode.into_json(), text))
}

pub(super) async fn run_maintenance(command: &MaintenanceCommand, environment: &Environment) -> anyhow::Result<Report> {
    let (args, request, outcome) = match command {
        MaintenanceCommand::Begin(args) => {
            (args, Maintenance::Begin(args.node.clone()), "holds the maintenance permit, and may be stopped")
        }
        MaintenanceCommand::End(args) => {
            (args, Maintenance::End(args.node.clone()), "does not hold the maintenance permit any more")
        }
    };
    let remote = Remote::open(&args.remote, environment)?;
    let members = if args.force {
        remote.request(|api| api.force_maintenance(&request)).await?
    } else {
        remote.request(|api| api.maintain(&request)).await?
    };
    Ok(Report::done(members.into_json(), format!("{} {outcome}.", args.node.escape_debug())))
}

//! `entangle cluster revoke`, `strict` and `maintenance`

use api::cluster::{Maintenance, Members};
use serde_json::json;

use super::join::read_token;
use crate::cli::{ClusterRevokeArgs, ClusterStrictArgs, MaintenanceCommand};
use crate::console::{Report, escaped};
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
    let mut text = format!("{} {outcome}.", args.node.escape_debug());
    // Returning the permit of the wrong member succeeds too.
    if matches!(command, MaintenanceCommand::End(_))
        && let Some(permit) = describe_permit(&members, args.remote.group.as_deref())
    {
        text += &format!("\n{permit}.");
    }
    Ok(Report::done(members.into_json(), text))
}

/// Who holds the maintenance permit, and how to return it. `group` is needed in a cluster of several groups.
pub(super) fn describe_permit(members: &Members, group: Option<&str>) -> Option<String> {
    let holder = members.maintenance?;
    let node = members.nodes.iter().find(|node| node.replica == holder);
    let name = node.map_or_else(|| holder.to_string(), |node| escaped(&node.name));
    let scope = group.map(|group| format!(" --group {}", escaped(group))).unwrap_or_default();
    Some(format!(
        "{name} holds the permit; once it is ready again, run `entangle cluster maintenance end {name}{scope}`"
    ))
}

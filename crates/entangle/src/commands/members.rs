//! `entangle cluster nodes`, `add`, `remove`, `replace`, `role`, `faults` and `upgrade`

use std::time::Duration;

use api::cluster::{AssignRole, ChangeMembers, MemberChange, MemberRole, MemberRoles, Members, Node};
use client::Parsed;

use super::effects::{Effect, connect};
use crate::cli::{
    ClusterAddArgs, ClusterChangeArgs, ClusterCommand, ClusterFaultsArgs, ClusterNodesArgs, ClusterReplaceArgs,
    ClusterRoleArgs, RemoteArgs,
};
use crate::console::{Console, Report, Style, columns};
use crate::exit::{Exit, Failure};
use crate::remote::Remote;
use crate::settings::Environment;

/// A member that leaves waits until others have its bodies.
const CHANGE_PATIENCE: Duration = Duration::from_secs(900);
/// A new member fetches the state first. That can take hours, and the node ends the change if the transfer stalls.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
const KEYS_ADVICE: &str = "It has the cluster's keys: delete its directories, or run `entangle cluster rotate-keys`.";

pub(super) async fn run_nodes(
    args: &ClusterNodesArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    Ok(report(Remote::open(&args.remote, environment)?.request(|api| api.member_roles()).await?, console.style))
}

pub(super) async fn run_add(
    args: &ClusterAddArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    if args.role == "arbiter" {
        let mut request = AssignRole::to_new(args.node.clone(), MemberRole::Arbiter);
        request.force = args.force;
        return assign_role(&args.remote, &request, console, environment).await;
    }
    // Releases before 0.5.0 refuse a request with a role.
    let request = ChangeMembers { change: MemberChange::Add(args.node.clone()), force: args.force };
    change(&args.remote, &request, console, environment).await
}

pub(super) async fn run_role(
    args: &ClusterRoleArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let role = if args.role == "arbiter" { MemberRole::Arbiter } else { MemberRole::Full };
    let mut request = AssignRole::to_member(args.node.clone(), role);
    request.force = args.force;
    assign_role(&args.remote, &request, console, environment).await
}

pub(super) async fn run_remove(
    args: &ClusterChangeArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let request = ChangeMembers { change: MemberChange::Remove(args.node.clone()), force: args.force };
    let mut removed = change(&args.remote, &request, console, environment).await?;
    removed.text =
        format!("{}\n\nThe node {} is removed. {KEYS_ADVICE}", removed.text.trim_end(), args.node.escape_debug());
    Ok(removed)
}

pub(super) async fn run_replace(
    args: &ClusterReplaceArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let request =
        ChangeMembers { change: MemberChange::Replace(args.old.clone(), args.new.clone()), force: args.force };
    change(&args.remote, &request, console, environment).await
}

pub(super) async fn run_upgrade(
    args: &ClusterNodesArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let groups = Remote::open(&args.remote, environment)?.groups().await?;
    if groups.len() < 2 {
        return upgrade(&args.remote, false, console, environment).await;
    }
    // The node finishes the upgrade even if this command is stopped. The loop below checks each group, and gets the reason of a
    // failure from the group itself.
    let raised = Remote::open_for(&args.remote, environment, CHANGE_PATIENCE)?.client.api().upgrade().await;
    let raised = raised.map(|response| response.into_inner().upgraded).unwrap_or_default();
    let (mut reports, mut has_failed) = (Vec::new(), false);
    for group in groups.into_iter().rev() {
        let remote = RemoteArgs { group: Some(group.id.to_string()), ..args.remote.clone() };
        let report = if has_failed && group.id == types::GroupId::ROOT.0 {
            Err(Failure::new(Exit::Unavailable, "the root is upgraded only after all other groups"))
        } else {
            upgrade(&remote, raised.contains(&group.id), console, environment)
                .await
                .map_err(|error| Failure::of(&error))
        };
        has_failed |= report.is_err();
        reports.insert(0, (group, report));
    }
    Ok(super::every_group::combine(reports, console))
}

/// Upgrades one group. A group that an older build holds back is not current, so the node's refusal stays an error.
async fn upgrade(
    args: &RemoteArgs,
    was_raised: bool,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let members = Remote::open(args, environment)?.request(|api| api.member_roles()).await?;
    let version = members.listed.logic;
    let is_current = version >= members.listed.logic_max.unwrap_or(0).max(catalog::LOGIC_VERSION);
    // A single member runs the newest version already, and only its epoch does not say so yet.
    let is_news =
        was_raised || members.cluster_version() == version || members.cluster_version() < catalog::LOGIC_VERSION;
    let mut upgraded = if was_raised {
        report(members, console.style)
    } else if is_current {
        let text = format!("The cluster version is already {version}, the newest. There is nothing to upgrade.");
        Report::done(members.into_json(), text)
    } else {
        change(args, &MemberChange::Upgrade(true).into(), console, environment).await?
    };
    let is_raised = was_raised || !is_current;
    if is_raised && is_news {
        upgraded.text = format!("The cluster version was raised.\n\n{}", upgraded.text);
    }
    upgraded.json["upgraded"] = is_raised.into();
    Ok(upgraded)
}

pub(super) async fn run_faults(
    args: &ClusterFaultsArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    change(&args.remote, &MemberChange::Faults(args.number).into(), console, environment).await
}

/// What a change of the members does for good; `None` if it can be undone, or is going to be refused.
pub(super) async fn effect(command: &ClusterCommand, environment: &Environment) -> Result<Option<Effect>, Failure> {
    let (remote, leaving, question) = match command {
        ClusterCommand::Remove(args) => {
            (&args.remote, Some((&args.node, args.force)), format!("Remove {}?", args.node))
        }
        ClusterCommand::Replace(args) => {
            (&args.remote, Some((&args.old, args.force)), format!("Replace {} with {}?", args.old, args.new))
        }
        ClusterCommand::Add(args) => (&args.remote, None, format!("Add {}?", args.node)),
        ClusterCommand::Role(args) => (&args.remote, None, format!("Change the role of {}?", args.node)),
        ClusterCommand::Upgrade(args) => (&args.remote, None, "Raise the cluster version?".to_owned()),
        _ => return Ok(None),
    };
    let remote = connect(remote, environment)?;
    let members = remote.request(|api| api.member_roles()).await.ok();
    let mut sentences = Vec::new();
    if let Some((name, force)) = leaving {
        match members.as_ref().map(|members| (find(&members.listed, name), members.listed.members.len())) {
            Some((None, _)) => return Ok(None),
            Some((Some(node), _)) if !node.member => {
                let description =
                    format!("The node is not a member, and can then only join as a new node. {KEYS_ADVICE}");
                return Ok(matches!(command, ClusterCommand::Remove(_)).then(|| Effect::new(description, question)));
            }
            Some((Some(node), size)) => {
                sentences
                    .push(format!("{} (r{}) in {} is one of {size} members.", node.name, node.replica, node.region));
            }
            None => {}
        }
        sentences.push("A member that leaves can only return as a new node, with empty directories.".to_owned());
        sentences.extend(force.then(|| "With --force, large objects without another copy are lost.".to_owned()));
    }
    let is_current = members.is_some_and(|members| members.cluster_version() >= members.listed.logic_max.unwrap_or(0));
    // An upgrade covers every group, and the others may be behind this one.
    let may_raise = !is_current
        || (matches!(command, ClusterCommand::Upgrade(_))
            && !remote.groups().await.is_ok_and(|groups| groups.len() < 2));
    let raise =
        "If all members run a newer build, this raises the cluster version, and none can go back to the older build.";
    sentences.extend(may_raise.then(|| raise.to_owned()));
    Ok((!sentences.is_empty()).then(|| Effect::new(sentences.join(" "), question)))
}

/// The node that a name or a number means, unless it has left. A reused name means the member, or else the newest node.
fn find<'a>(members: &'a Members, name: &str) -> Option<&'a Node> {
    let is_named = |node: &&Node| name.parse::<u32>().map_or(node.name == name, |number| node.replica == number);
    let found = members.nodes.iter().filter(is_named).max_by_key(|node| (node.member, node.replica));
    found.filter(|node| node.departed != Some(true))
}

async fn change(
    args: &RemoteArgs,
    request: &ChangeMembers,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let has_transfer = matches!(request.change, MemberChange::Add(_) | MemberChange::Replace(..));
    let remote = Remote::open_for(args, environment, if has_transfer { TRANSFER_TIMEOUT } else { CHANGE_PATIENCE })?;
    let members = remote.client.api().change_members(request).await.map_err(|error| failure(&remote, &error))?;
    Ok(report(Parsed::from_json(members.into_json())?, console.style))
}

async fn assign_role(
    args: &RemoteArgs,
    request: &AssignRole,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let remote = Remote::open_for(args, environment, TRANSFER_TIMEOUT)?;
    let members = remote.client.api().assign_role(request).await.map_err(|error| failure(&remote, &error))?;
    Ok(report(members, console.style))
}

fn failure(remote: &Remote, error: &client::Error) -> Failure {
    match error {
        // The node may have proposed the change before the connection broke.
        client::Error::TimedOut { .. } | client::Error::Http { .. } => Failure::new(
            Exit::Unavailable,
            format!(
                "{error}; the change may still take effect, so check `entangle cluster nodes` before you try again"
            ),
        ),
        error => remote.failure(error),
    }
}

fn report(members: Parsed<MemberRoles>, style: Style) -> Report {
    let text = describe(&members, style);
    Report::done(members.into_json(), text)
}

fn describe(roles: &MemberRoles, style: Style) -> String {
    let (members, arbiters) = (&roles.listed, &roles.arbiters);
    let row = |node: &Node| {
        let is_absent = members.health.as_ref().is_some_and(|health| health.unreachable.contains(&node.replica));
        let role = if arbiters.contains(&node.replica) { "arbiter" } else { "member" };
        let state = if is_absent {
            style.bad(&format!("{role}, unreachable"))
        } else if node.member {
            style.good(role)
        } else if node.departed == Some(true) {
            style.dim("removed")
        } else {
            style.dim("not a member")
        };
        let state = if members.maintenance == Some(node.replica) { format!("{state}, in maintenance") } else { state };
        let mesh = if node.mesh.is_empty() {
            "no address, so it dials the others".to_owned()
        } else {
            node.mesh.escape_debug().to_string()
        };
        let name = format!("{} (r{})", node.name.escape_debug(), node.replica);
        (name, format!("{state}, in {}, {mesh}", node.region.escape_debug()))
    };
    let rows: Vec<_> = members.nodes.iter().map(row).collect();
    let size = members.members.len();
    let survives = match members.faults {
        _ if size == 1 => "which must not fail".to_owned(),
        0 => "none of them may fail".to_owned(),
        faults => format!("{faults} of them may fail"),
    };
    let noun = if size == 1 { "member" } else { "members" };
    let head =
        format!("Epoch {}: {size} {noun}, {survives}. Cluster version {}.", members.epoch, roles.cluster_version());
    let health = super::storage::describe_health(members.health.as_ref(), style);
    format!("{}\n\n{}{health}", style.bold(&head), columns(style, &rows))
}

//! `entangle cluster status`: the health of the cluster, and the members of all its groups in one table.

use std::time::Duration;

use api::cluster::{MemberRoles, Node};
use futures::future::join_all;
use serde_json::{Value, json};

use super::release::QUARANTINED;
use super::status::{self, View};
use super::{health, member_health, operate};
use crate::cli::ClusterStatusArgs;
use crate::console::{Align, Console, Report, Style, bytes, columns, escaped, table};
use crate::exit::{Exit, Failure};
use crate::remote::{GroupName, Remote};
use crate::settings::Environment;

/// A group that is down must not hold up the others for long.
const GROUP_TIMEOUT: Duration = Duration::from_secs(20);
const HEADER: [&str; 7] = ["member", "region", "role", "state", "version", "free space", "address"];

pub(super) async fn run(
    args: &ClusterStatusArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (remote, style) = (Remote::open_for(&args.remote, environment, GROUP_TIMEOUT)?, console.style);
    let first = Box::new(remote.request(|api| api.status()).await?.into_inner());
    let groups = remote.groups().await?;
    let reports = join_all(groups.iter().map(|group| ask(&remote, group))).await;

    let (mut exit, cluster) = (status::exit(&first, args.check), status::cluster_health(&first));
    let mut rows = cluster.map(|cluster| health::rows(cluster, style)).unwrap_or_default();
    let (mut tables, mut documents, mut is_quarantined) = (String::new(), Vec::new(), false);
    for (GroupName { id, name }, report) in groups.iter().zip(reports) {
        match report {
            Ok(report) => {
                let group = first.groups.is_some().then_some(name.as_str());
                let permit = operate::describe_permit(&report.members.listed, group);
                rows.extend(permit.map(|permit| ("maintenance".to_owned(), style.bad(&permit))));
                let label = group.map_or_else(|| "warning".to_owned(), |name| format!("warning in {}", escaped(name)));
                rows.extend(status::warnings(&report.view.status).iter().map(|text| (label.clone(), style.bad(text))));
                is_quarantined |= report.view.status.quarantined.is_some();
                tables += &describe(&report, group, style);
                documents.push(json!({ "id": id, "name": name, "members": report.members, "status": report.document }));
            }
            Err(failure) => {
                let warning = format!("the members of the group {} are unknown: {failure}", escaped(name));
                rows.push(("warning".to_owned(), style.bad(&warning)));
                documents.push(json!({ "id": id, "name": name, "error": failure.sentence }));
                exit = Exit::Unavailable;
            }
        }
    }
    let quarantine = if is_quarantined { format!("{}\n\n", style.bad(QUARANTINED)) } else { String::new() };
    let text = format!("{}\n\n{quarantine}{}{tables}", status::headline(&first, style), columns(style, &rows));
    Ok(Report { exit, json: json!({ "health": cluster, "groups": documents }), text })
}

/// What one member has said about its group.
struct GroupReport {
    view: View,
    document: Value,
    members: MemberRoles,
}

async fn ask(remote: &Remote, group: &GroupName) -> Result<Box<GroupReport>, Failure> {
    let remote = remote.for_group(group.id)?;
    let document = remote.request(|api| api.status_with_members()).await?.into_json();
    let view = View::parse(&document).map_err(|error| remote.failure(&error))?;
    let members = remote.request(|api| api.member_roles()).await?.into_inner();
    Ok(Box::new(GroupReport { view, document, members }))
}

/// The members, and the nodes that wait to become one.
fn describe(GroupReport { view, members, .. }: &GroupReport, group: Option<&str>, style: Style) -> String {
    let mut nodes: Vec<Node> =
        members.listed.nodes.iter().filter(|node| node.departed != Some(true)).cloned().collect();
    // The list lacks a node outside a cluster, and one that has just created its cluster.
    let own = &view.status;
    if !nodes.iter().any(|node| node.replica == own.replica) {
        let name = own.mesh.as_ref().map_or_else(|| format!("r{}", own.replica), |mesh| mesh.name.clone());
        let (replica, region, member) = (own.replica, own.region.clone(), own.members.contains(&own.replica));
        nodes.push(Node { replica, name, region, mesh: String::new(), member, departed: None });
    }
    let row = |node: &Node| {
        let health = own.member_health.iter().flatten().find(|member| member.replica == node.replica);
        let role = match (node.member, members.arbiters.contains(&node.replica)) {
            (false, _) => "not a member",
            (true, true) => "arbiter",
            (true, false) => "full",
        };
        let state = health.map(|health| member_health::state(health, &view.slow, view.own_space()));
        [
            Some(escaped(&node.name)),
            Some(escaped(&node.region)),
            Some(role.to_owned()),
            state.or(node.member.then_some("unknown")).map(str::to_owned),
            health.and_then(|health| health.version.as_deref()).map(escaped),
            health.and_then(|health| health.disk_free).map(bytes),
            (!node.mesh.is_empty()).then(|| escaped(&node.mesh)),
        ]
        .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
    };
    let subject =
        group.map_or_else(|| "The members run".to_owned(), |name| format!("The group {} runs", escaped(name)));
    let table = table(style, Align::Left, HEADER, nodes.iter().map(row).collect());
    format!("\n{subject} cluster version {}.\n\n{table}", members.cluster_version())
}

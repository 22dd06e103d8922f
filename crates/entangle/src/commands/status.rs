//! `entangle status`: the problems first, then the members, and identifiers only on request.

use std::time::Duration;

use api::disks::{Disk, DiskState};
use api::health::{ClusterHealth, HealthState, RegionLoss, RegionLosses};
use api::mesh::PeerLink;
use api::status::{
    Arbiters, GroupSpace, GroupSpaces, LastTakeover, RepairQueue, RepairWork, SlowMembers, Status, Takeover, Witness,
};
use api::targets::Target;
use client::Parsed;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::status_backups::{self, BackupStatus};
use super::{absent_members, backup_key, health, member_health, operate, status_links};
use crate::cli::{RemoteArgs, StatusArgs};
use crate::console::{Console, Report, Style, bytes, columns, count, escaped};
use crate::exit::Exit;
use crate::remote::{Remote, node_name};
use crate::settings::Environment;
use crate::when;

/// A node that has just sent its status reads the permit from its own state.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The node waits a few seconds for each group that does not respond.
const COPIES_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn run(args: &StatusArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let remote = Remote::open(&args.remote, environment)?.at_node(&args.node).await?;
    let document = remote.request(|api| api.status_with_members()).await?.into_json();
    let view = Box::new(View::parse(&document)?);
    let status = &view.status;
    let mut extras = Extras { endpoint: remote.client.endpoint().to_string(), ..Extras::default() };
    if status.ready {
        let root = remote.for_group(types::GroupId::ROOT.0)?;
        let has_backups = cluster_health(status).is_some_and(|health| health.last_backup_ms.is_some());
        let key_warning = async { if has_backups { backup_key::status_warning(&root).await } else { None } };
        let file = status_backups::own_file(&root, environment).map(Box::new);
        (extras.backup_warning, extras.backups, extras.absent) = futures::join!(
            Box::pin(key_warning),
            Box::pin(status_backups::read(&root, has_backups, file.as_deref(), environment)),
            Box::pin(absent_members::warning(&root, file.as_deref())),
        );
    }
    if !console.json {
        extras.seal = Box::pin(super::seal::describe_status(&remote, status.replica)).await;
        extras.permit = Box::pin(describe_permit(&remote, status)).await;
    }
    let mut text = describe(&view, &extras, args.verbose, console.style);
    if status.groups.is_some() && !console.json {
        // Only the root knows of moves, whichever group and node the command is about.
        let root = Remote::open(&RemoteArgs { group: None, ..args.remote.clone() }, environment)?;
        text += &Box::pin(super::moves::describe_status(&root, console.style)).await;
    }
    let mut json = json!({ "endpoint": extras.endpoint, "status": document });
    text += &Box::pin(describe_copies(&remote, status.ready, &mut json, console.style)).await;
    let mut report = Report { exit: exit(status, args.check), json, text };
    if status.mesh.as_ref().and_then(|mesh| mesh.gateways.as_ref()).is_some_and(|all| !all.is_empty()) {
        Box::pin(super::gateway_status::add_to_status(&remote, &mut report)).await;
    }
    if let Some(warning) = extras.backup_warning {
        report.json[backup_key::FIELD] = json!(warning);
    }
    if let Some(kit) = extras.backups.kit {
        report.json["kit"] = kit;
    }
    Ok(report)
}

/// The parts of one response of `GET status?members`.
pub(super) struct View {
    pub(super) status: Status,
    pub(super) slow: SlowMembers,
    arbiters: Vec<u32>,
    regions: Vec<RegionLoss>,
    spaces: Vec<GroupSpace>,
    takeover: Option<Takeover>,
    repair_queue: Option<RepairQueue>,
}

impl View {
    pub(super) fn parse(document: &Value) -> Result<Self, client::Error> {
        fn part<T: DeserializeOwned>(document: &Value) -> Result<T, client::Error> {
            Parsed::<T>::from_json(document.clone()).map(Parsed::into_inner)
        }
        Ok(Self {
            status: part(document)?,
            slow: part(document)?,
            arbiters: part::<Arbiters>(document)?.arbiters,
            regions: part::<RegionLosses>(document)?.region_losses,
            spaces: part::<GroupSpaces>(document)?.group_space,
            takeover: part::<LastTakeover>(document)?.takeover,
            repair_queue: part::<RepairWork>(document)?.repair_queue,
        })
    }

    /// The space of the responding node's group.
    pub(super) fn own_space(&self) -> Option<&GroupSpace> {
        self.spaces.iter().find(|space| space.group == self.status.group)
    }
}

/// Releases before 0.4.0 compute none.
pub(super) fn cluster_health(status: &Status) -> Option<&ClusterHealth> {
    status.health.as_ref()?.cluster.as_ref()
}

/// The first line, which scripts read.
pub(super) fn headline(status: &Status, style: Style) -> String {
    let summary = match cluster_health(status).filter(|health| health.state != HealthState::Unknown) {
        Some(cluster) => health::summary(&cluster.state, cluster.tolerates, style),
        None => style.bad("health unknown"),
    };
    format!("{} {summary}", style.bold("Cluster"))
}

/// By the readiness of the node, and with `check` also by the health of the cluster.
pub(super) fn exit(status: &Status, check: bool) -> Exit {
    match cluster_health(status).map(|health| &health.state) {
        _ if !status.ready => Exit::Unavailable,
        _ if !check => Exit::Done,
        Some(HealthState::Healthy) => Exit::Done,
        Some(HealthState::Degraded) => Exit::Failed,
        _ => Exit::Unavailable,
    }
}

/// What the text shows besides the response.
#[derive(Default)]
struct Extras {
    endpoint: String,
    seal: Option<String>,
    permit: Option<String>,
    backup_warning: Option<String>,
    backups: BackupStatus,
    /// The warning about members that have not joined.
    absent: Option<String>,
}

/// `None` if nobody holds the maintenance permit.
async fn describe_permit(remote: &Remote, status: &Status) -> Option<String> {
    let node = remote.at_replica(status.replica);
    match tokio::time::timeout(PERMIT_TIMEOUT, node.client.api().members()).await {
        Ok(Ok(members)) => operate::describe_permit(&members, status.groups.as_ref().map(|group| group.name.as_str())),
        _ => Some("it is unknown whether a member holds the permit; see `entangle cluster nodes`".to_owned()),
    }
}

/// The copies of buckets in other stores, which `json` gets too.
async fn describe_copies(remote: &Remote, is_ready: bool, json: &mut Value, style: Style) -> String {
    let Ok(remote) = remote.without_group(COPIES_TIMEOUT) else { return String::new() };
    match super::replication::read(&remote).await {
        Ok(all) if all.copies.is_empty() => String::new(),
        Ok(all) => {
            json["replication"] = json!(all.copies);
            super::replication::describe::copies(&all.copies, false, style)
        }
        // A node that is not ready has said so, and may refuse all other routes.
        Err(_) if !is_ready => String::new(),
        Err(failure) => {
            format!("\n{}\n", style.bad(&format!("It is unknown whether copies in other stores lag: {failure}")))
        }
    }
}

fn describe(view: &View, extras: &Extras, verbose: bool, style: Style) -> String {
    let status = &view.status;
    let state = if status.ready {
        style.good("ready")
    } else {
        style.bad(&format!("not ready: {}", escaped(status.reason.as_deref().unwrap_or("?"))))
    };
    let mut text = format!("{}\nEntangle {} {state}\n\n", headline(status, style), escaped(&status.version));
    text.extend(status.quarantined.map(|_| format!("{}\n\n", style.bad(super::release::QUARANTINED))));
    text += &columns(style, &rows(view, extras, verbose, style));
    text += &super::groups::describe_status(status.groups.as_ref(), style);
    let disks = status.health.as_ref().and_then(|health| health.disks.as_deref()).unwrap_or_default();
    if verbose || disks.iter().any(needs_attention) {
        text += &super::disks::describe(disks, style);
    }
    text += &member_health::describe(status, &view.slow, &view.arbiters, view.own_space(), style);
    if view.regions.len() > 1 {
        text += &health::region_losses(&view.regions, style);
    }
    // Their errors are among the warnings.
    let targets: Vec<Target> =
        status.targets.iter().flatten().map(|target| Target { trouble: None, ..target.clone() }).collect();
    text += &super::targets::describe(&targets, style);
    if verbose || status.autopilot.as_ref().is_some_and(|local| local.clock_jumps > 0 || local.model_error.is_some()) {
        text += &super::autopilot::node_summary(status, style);
    }
    text += &cosignatures(&status.witnesses, status.ledger.witnessed_size);
    if verbose {
        text += &status_links::describe(links(status), &status.peers, style);
    }
    text
}

/// Health with its problems, whatever else needs an operator, the stored data, and the responding node.
fn rows(view: &View, extras: &Extras, verbose: bool, style: Style) -> Vec<(String, String)> {
    let status = &view.status;
    // In a cluster, the tables of members and regions need the lines.
    let has_details = verbose || status.members.len() < 2;
    let mut rows = status.health.as_ref().map(|health| super::storage::health_rows(health, style)).unwrap_or_default();
    if let Some((_, objects)) = rows.iter_mut().find(|(label, _)| label == "objects") {
        objects.extend(view.repair_queue.iter().flat_map(super::storage::queued).map(|work| format!("; {work}")));
    }
    let pace = status.health.as_ref().and_then(|health| health.scrub.as_ref());
    if !has_details && pace.is_none_or(|pace| !pace.behind) {
        rows.retain(|(label, _)| label != "scrub");
    }
    let permit = extras.permit.iter().map(|permit| ("maintenance".to_owned(), style.bad(permit)));
    let warnings = warnings(status).into_iter().chain(extras.backup_warning.as_deref().map(escaped));
    let warnings = warnings.chain(extras.absent.iter().chain(&extras.backups.warnings).cloned());
    let warnings = warnings.map(|warning| ("warning".to_owned(), style.bad(&warning)));
    let after_problems = rows.iter().position(|(label, _)| label == "members").unwrap_or(rows.len());
    rows.splice(after_problems..after_problems, permit.chain(warnings));
    rows.extend(extras.backups.row.clone().map(|row| ("backups".to_owned(), row)));
    rows.extend(super::space::rows(&view.spaces, status.groups.is_some(), style));

    let mut own: Vec<(&str, String)> = view.takeover.iter().map(describe_takeover).collect();
    own.extend([("node", node_name(status)), ("endpoint", extras.endpoint.clone())]);
    own.extend(extras.seal.clone().map(|seal| ("keys", seal)));
    if has_details {
        own.extend(details(status));
    }
    if verbose {
        own.extend(identifiers(status));
    }
    rows.extend(own.into_iter().map(|(label, value)| (label.to_owned(), value)));
    rows
}

/// The faults that do not change the state of health.
pub(super) fn warnings(status: &Status) -> Vec<String> {
    let mut warnings: Vec<String> = status.witnesses.iter().filter_map(witness_warning).collect();
    warnings.extend(status.targets.iter().flatten().filter_map(|target| {
        Some(format!("cannot send to {}: {}", escaped(&target.name), escaped(target.trouble.as_deref()?)))
    }));
    warnings.extend(member_health::clock_warnings(status));
    warnings.extend(status_links::warnings(links(status), &status.peers));
    warnings
}

fn details(status: &Status) -> [(&'static str, String); 4] {
    let space = &status.space;
    let [free, reserve, state] = [space.disk_free, space.disk_reserve, space.state_len].map(bytes);
    [
        ("region", escaped(&status.region)),
        ("up", when::span(when::now_ms().saturating_sub(status.started_ms) / 1000)),
        ("data", escaped(&status.data)),
        ("disk", format!("{free} free, {reserve} kept in reserve, state {state}")),
    ]
}

fn identifiers(status: &Status) -> [(&'static str, String); 5] {
    let Status { replica, group, epoch, incarnation, ledger, journal, .. } = status;
    let (records, flushes) = (count(journal.records), count(journal.flushes));
    [
        ("cluster", escaped(&status.cluster)),
        ("replica", format!("{replica} of group {group}, epoch {epoch}, incarnation {incarnation}")),
        ("ledger", format!("{} entries, origin {}", count(ledger.size), escaped(&ledger.origin))),
        ("root", escaped(&ledger.root)),
        ("journal", format!("{records} records in {flushes} flushes since the start, {}", bytes(journal.bytes))),
    ]
}

fn describe_takeover(takeover: &Takeover) -> (&'static str, String) {
    let (label, source) = match (&takeover.backup, takeover.survivor) {
        (Some(id), _) => ("restored", format!("backup {}", escaped(id))),
        (None, Some(replica)) => ("rescued", format!("replica {replica}")),
        (None, None) => ("restored", "a backup file".to_owned()),
    };
    let [at, last] = [takeover.at_ms, takeover.last_entry_ms].map(when::format);
    (label, format!("at {at} from {source}, with the writes up to {last}"))
}

fn links(status: &Status) -> &[PeerLink] {
    status.mesh.as_ref().map_or(&[], |mesh| &mesh.peers)
}

fn needs_attention(disk: &Disk) -> bool {
    let has_note = disk.trouble.is_some() || disk.shares_file_system_with.is_some();
    has_note || disk.state != DiskState::Online || disk.draining || disk.drained || disk.errors > 0
}

fn witness_warning(witness: &Witness) -> Option<String> {
    let verdict = if witness.contradicted { "CONTRADICTED BY" } else { "not cosigned by" };
    Some(format!("{verdict} {}: {}", escaped(&witness.name), escaped(witness.trouble.as_deref()?)))
}

/// What witnesses outside the cluster have cosigned; empty without witnesses.
fn cosignatures(witnesses: &[Witness], witnessed_size: u64) -> String {
    if witnesses.is_empty() {
        return String::new();
    }
    let mut text = format!("\n  enough witnesses have cosigned {} entries\n", count(witnessed_size));
    for witness in witnesses.iter().filter(|witness| witness.trouble.is_none()) {
        text += &format!("  cosigned by {}: {} entries\n", escaped(&witness.name), count(witness.size));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_witness_has_either_a_cosignature_or_a_warning() {
        let witness = |name: &str, size, trouble: Option<&str>, contradicted| Witness {
            name: name.to_owned(),
            size,
            trouble: trouble.map(str::to_owned),
            contradicted,
            ..Witness::default()
        };
        let all = [
            witness("a", 1200, None, false),
            witness("b", 0, Some("no answer"), false),
            witness("c", 7, Some("another history"), true),
        ];
        assert_eq!(
            cosignatures(&all, 1200),
            "\n  enough witnesses have cosigned 1,200 entries\n  cosigned by a: 1,200 entries\n"
        );
        assert_eq!(
            all.iter().filter_map(witness_warning).collect::<Vec<_>>(),
            ["not cosigned by b: no answer", "CONTRADICTED BY c: another history"]
        );
        assert_eq!(cosignatures(&[], 0), "");
    }
}

//! `entangle status`

use std::collections::BTreeSet;

use api::health::{ClusterHealth, HealthState, RegionLoss, RegionLosses};
use api::mesh::{PeerLink, RoundTrip};
use api::status::{Arbiters, GroupSpaces, LastTakeover, Peer, SlowMembers, Status, Takeover, Witness};
use client::Parsed;
use serde_json::json;

use crate::cli::{RemoteArgs, StatusArgs};
use crate::console::{Align, Console, Report, Style, bytes, columns, count, escaped, table};
use crate::exit::Exit;
use crate::remote::{Remote, node_name};
use crate::settings::Environment;

pub(super) async fn run(args: &StatusArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let remote = Remote::open(&args.remote, environment)?.at_node(&args.node).await?;
    let response = remote.request(|api| api.status_with_members()).await?;
    let status = Box::new(Status::clone(&response));
    let response = Parsed::<RegionLosses>::from_json(response.into_json())?;
    let regions = response.region_losses.clone();
    let response = Parsed::<Arbiters>::from_json(response.into_json())?;
    let arbiters = response.arbiters.clone();
    let response = Parsed::<GroupSpaces>::from_json(response.into_json())?;
    let spaces = response.group_space.clone();
    let own = spaces.iter().find(|space| space.group == status.group);
    let response = Parsed::<LastTakeover>::from_json(response.into_json())?;
    let takeover = response.takeover.as_ref().map(describe_takeover);
    let response = Parsed::<SlowMembers>::from_json(response.into_json())?;
    let members = super::member_health::describe(&status, &response, &arbiters, own, console.style)
        + &super::space::describe(&spaces, status.groups.is_some(), console.style);
    let endpoint = remote.client.endpoint().to_string();
    let seal = if console.json { None } else { Box::pin(super::seal::describe_status(&remote, status.replica)).await };
    let more = seal.map(|seal| ("keys", seal)).into_iter().chain(takeover).collect();
    let mut text = describe(&status, &members, &regions, &endpoint, more, args.verbose, console.style);
    if status.groups.is_some() && !console.json {
        // Only the root knows of moves, whichever group and node the command is about.
        let root = Remote::open(&RemoteArgs { group: None, ..args.remote.clone() }, environment)?;
        text += &Box::pin(super::moves::describe_status(&root, console.style)).await;
    }
    let exit = match cluster_health(&status).map(|health| &health.state) {
        _ if !status.ready => Exit::Unavailable,
        _ if !args.check => Exit::Done,
        Some(HealthState::Healthy) => Exit::Done,
        Some(HealthState::Degraded) => Exit::Failed,
        _ => Exit::Unavailable,
    };
    let has_gateways = status.mesh.as_ref().and_then(|mesh| mesh.gateways.as_ref()).is_some_and(|all| !all.is_empty());
    let checks_backup = status.ready && cluster_health(&status).is_some_and(|health| health.last_backup_ms.is_some());
    let mut report = Report { exit, json: json!({ "endpoint": endpoint, "status": response.into_json() }), text };
    if has_gateways {
        Box::pin(super::gateway_status::add_to_status(&remote, &mut report)).await;
    }
    if checks_backup {
        let root = remote.for_group(types::GroupId::ROOT.0)?;
        Box::pin(super::backup_key::add_to_status(&root, &mut report, console.style)).await;
    }
    Ok(report)
}

/// Releases before 0.4.0 compute none.
fn cluster_health(status: &Status) -> Option<&ClusterHealth> {
    status.health.as_ref()?.cluster.as_ref()
}

fn describe(
    status: &Status,
    members: &str,
    regions: &[RegionLoss],
    endpoint: &str,
    more: Vec<(&'static str, String)>,
    verbose: bool,
    style: Style,
) -> String {
    let state = if status.ready {
        style.good("ready")
    } else {
        style.bad(&format!("not ready: {}", escaped(status.reason.as_deref().unwrap_or("?"))))
    };
    let health = match cluster_health(status).filter(|health| health.state != HealthState::Unknown) {
        Some(health) => super::health::summary(&health.state, health.tolerates, style),
        None => style.bad("health unknown"),
    };
    let head = format!("{} {health}\nEntangle {} {state}\n\n", style.bold("Cluster"), escaped(&status.version));
    let quarantine = status.quarantined.map(|_| format!("{}\n\n", style.bad(super::release::QUARANTINED)));
    let head = head + &quarantine.unwrap_or_default();
    let Status { replica, group, epoch, incarnation, ledger, journal, space, .. } = status;
    let mut rows = vec![
        ("node", node_name(status)),
        ("endpoint", endpoint.to_owned()),
        ("cluster", escaped(&status.cluster)),
        ("replica", format!("{replica} of group {group}, epoch {epoch}, incarnation {incarnation}")),
        ("region", escaped(&status.region)),
        ("up", up(status.started_ms)),
        ("data", escaped(&status.data)),
        ("ledger", format!("{} entries, origin {}", count(ledger.size), escaped(&ledger.origin))),
        ("root", escaped(&ledger.root)),
        (
            "journal",
            format!(
                "{} records in {} flushes since the start, {}",
                count(journal.records),
                count(journal.flushes),
                bytes(journal.bytes)
            ),
        ),
        (
            "disk",
            format!(
                "{} free, {} kept in reserve, state {}",
                bytes(space.disk_free),
                bytes(space.disk_reserve),
                bytes(space.state_len)
            ),
        ),
    ];
    rows.extend(more);
    rows.retain(|(label, _)| verbose || !matches!(*label, "root" | "journal"));
    let mesh: &[PeerLink] = status.mesh.as_ref().map_or(&[], |mesh| &mesh.peers);
    let shows_links = verbose || mesh.iter().any(|link| needs_attention(link, &status.peers));
    let disks = status.health.as_ref().and_then(|health| health.disks.as_deref());
    let regions = if regions.len() > 1 { super::health::region_losses(regions, style) } else { String::new() };
    head + &columns(style, &rows)
        + &super::groups::describe_status(status.groups.as_ref(), style)
        + &super::disks::describe(disks.unwrap_or_default(), style)
        + members
        + &super::storage::describe_health(status.health.as_ref(), style)
        + &regions
        + &super::targets::describe(status.targets.as_deref().unwrap_or_default(), style)
        + &super::autopilot::node_summary(status, style)
        + &witnesses(&status.witnesses, ledger.witnessed_size, style)
        + &links(if shows_links { mesh } else { &[] }, &status.peers, style)
}

fn describe_takeover(takeover: &Takeover) -> (&'static str, String) {
    let (label, source) = match (&takeover.backup, takeover.survivor) {
        (Some(id), _) => ("restored", format!("backup {}", escaped(id))),
        (None, Some(replica)) => ("rescued", format!("replica {replica}")),
        (None, None) => ("restored", "a backup file".to_owned()),
    };
    let [at, last] = [takeover.at_ms, takeover.last_entry_ms].map(crate::when::format);
    (label, format!("at {at} from {source}, with the writes up to {last}"))
}

/// Whether a link is down or lossy, its peer is suspected, or the peer's certificate expires soon.
fn needs_attention(link: &PeerLink, peers: &[Peer]) -> bool {
    !link.up
        || link.loss.is_some_and(|loss| loss >= 0.01)
        || link.certificate_days_left.is_some_and(|days| days < 14)
        || peers.iter().any(|peer| peer.replica == link.replica && peer.suspected)
}

/// What witnesses outside the cluster have cosigned; empty without witnesses.
fn witnesses(witnesses: &[Witness], witnessed_size: u64, style: Style) -> String {
    if witnesses.is_empty() {
        return String::new();
    }
    let mut text = format!("\n  enough witnesses have cosigned {} entries\n", count(witnessed_size));
    for witness in witnesses {
        let name = escaped(&witness.name);
        let line = match witness.trouble.as_deref().map(escaped) {
            Some(trouble) if witness.contradicted => format!("{} {name}: {trouble}", style.bad("CONTRADICTED BY")),
            Some(trouble) => format!("{} {name}: {trouble}", style.bad("not cosigned by")),
            None => format!("cosigned by {name}: {} entries", count(witness.size)),
        };
        text.push_str(&format!("  {line}\n"));
    }
    text
}

/// A table of the links to other nodes, with the failure detector's view below it; empty without links.
fn links(links: &[PeerLink], peers: &[Peer], style: Style) -> String {
    if links.is_empty() {
        return String::new();
    }
    let (mut rows, mut notes) = (Vec::new(), String::new());
    for link in links {
        let name = format!("{} (r{})", escaped(link.name.as_deref().unwrap_or("?")), link.replica);
        let peer = peers.iter().find(|peer| peer.replica == link.replica);
        if !link.up {
            let trouble = escaped(link.trouble.as_deref().unwrap_or("no contact yet"));
            notes.push_str(&format!("  {} {name}: {trouble}\n", style.bad("no link to")));
        } else if peer.is_some_and(|peer| peer.suspected) {
            notes.push_str(&format!("  {} {name}: it has not started, or is not responding\n", style.bad("suspected")));
        }
        if let Some(Peer { false_suspicions: times @ 1.., suspected_after_ms: after, .. }) = peer {
            notes
                .push_str(&format!("  {name}: suspected {times} times and recovered; the timeout is now {after} ms\n"));
        }
        let delay = |quantile: fn(&RoundTrip) -> u64| {
            link.round_trip_us.as_ref().map(quantile).map(|us| format!("{}.{} ms", us / 1000, us % 1000 / 100))
        };
        let cells = [
            Some(name),
            delay(|trip| trip.p50),
            delay(|trip| trip.p90),
            delay(|trip| trip.p99),
            link.loss.map(|loss| format!("{:.1} %", loss * 100.0)),
            link.bandwidth_bytes_per_s.map(|rate| bytes(rate) + "/s"),
            link.bytes_sent.map(bytes),
            link.bytes_received.map(bytes),
            link.bytes_retransmitted.map(bytes),
            link.certificate_days_left.map(|days| format!("{days} days")),
        ];
        rows.push(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
    }
    let header =
        ["link to", "p50", "p90", "p99", "loss", "bandwidth", "sent", "received", "retransmitted", "certificate"];
    let mut text = format!("\n{}", table(style, Align::Right, header, rows));
    let exchanges: BTreeSet<String> =
        links.iter().filter_map(|link| link.key_exchange.as_deref().map(escaped)).collect();
    if !exchanges.is_empty() {
        text.push_str(&style.dim(&format!("  key exchange {}\n", Vec::from_iter(exchanges).join(", "))));
    }
    text + &notes
}

/// How long ago that was, by this machine's clock.
fn up(started_ms: u64) -> String {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let seconds = now.as_secs().saturating_sub(started_ms / 1000);
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, _) => format!("{minutes} min {} s", seconds % 60),
        (0, ..) => format!("{hours} h {minutes} min"),
        _ => format!("{days} d {hours} h"),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn witnesses_are_shown_with_their_trouble() {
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
            witnesses(&all, 1200, Style::default()),
            "
  enough witnesses have cosigned 1,200 entries
  cosigned by a: 1,200 entries
  not cosigned by b: no answer
  CONTRADICTED BY c: another history
"
        );
        assert_eq!(witnesses(&[], 0, Style::default()), "");
    }

    #[test]
    fn only_an_unhealthy_link_needs_attention() {
        let peer = json!({ "replica": 3, "suspected": true, "suspected_after_ms": 150, "false_suspicions": 0 });
        let peers: [Peer; 1] = [serde_json::from_value(peer).unwrap()];
        for (link, expected) in [
            (json!({ "replica": 2, "up": true, "loss": 0.001, "certificate_days_left": 60 }), false),
            (json!({ "replica": 2, "up": false }), true),
            (json!({ "replica": 2, "up": true, "loss": 0.05 }), true),
            (json!({ "replica": 2, "up": true, "certificate_days_left": 3 }), true),
            (json!({ "replica": 3, "up": true }), true),
        ] {
            let link: PeerLink = serde_json::from_value(link).unwrap();
            assert_eq!(needs_attention(&link, &peers), expected, "{link:?}");
        }
    }

    #[test]
    fn links_are_a_table_and_what_is_wrong_stands_below() {
        let mesh = json!([
            {
                "replica": 2, "name": "b", "up": true, "loss": 0.015, "suspicion": 9.0,
                "round_trip_us": { "min": 70_000, "p50": 75_640, "p90": 80_000, "p99": 99_950 }, "key_exchange": "X25519MLKEM768",
                "bandwidth_bytes_per_s": 3 << 20,
                "certificate_days_left": 89, "bytes_sent": 2048, "bytes_received": 10, "bytes_retransmitted": 0,
            },
            { "replica": 13, "name": "c", "up": false, "trouble": "no answer" },
        ]);
        let accounts = json!([
            { "replica": 2, "suspected": true, "suspected_after_ms": 161, "false_suspicions": 3 },
            { "replica": 13, "suspected": true, "suspected_after_ms": 150, "false_suspicions": 0 },
        ]);
        let mesh: Vec<PeerLink> = serde_json::from_value(mesh).unwrap();
        let accounts: Vec<Peer> = serde_json::from_value(accounts).unwrap();
        assert_eq!(
            links(&mesh, &accounts, Style::default()),
            "
  link to      p50      p90      p99   loss  bandwidth     sent  received  retransmitted  certificate
  b (r2)   75.6 ms  80.0 ms  99.9 ms  1.5 %  3.0 MiB/s  2.0 KiB      10 B            0 B      89 days
  c (r13)        -        -        -      -          -        -         -              -            -
  key exchange X25519MLKEM768
  suspected b (r2): it has not started, or is not responding
  b (r2): suspected 3 times and recovered; the timeout is now 161 ms
  no link to c (r13): no answer
"
        );
        assert_eq!(links(&[], &[], Style::default()), "");
    }
}

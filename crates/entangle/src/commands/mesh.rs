//! `entangle mesh status` and `entangle mesh explain`: the link matrix of a cluster, as one of its nodes sees it.

use api::mesh::{
    AnnouncedLink, PeerLink, Relay, RouteReason, TcpFallback, Topology, TopologyNode, Transport, UdpFault,
};
use api::status::Status;
use client::Parsed;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cli::{MeshExplainArgs, NodeViewArgs};
use crate::console::{Align, Console, Report, Style, bytes, count, escaped, table, wrap};
use crate::exit::{Exit, Failure};
use crate::remote::{Remote, node_name};
use crate::settings::Environment;

pub(super) async fn run_status(
    args: &NodeViewArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    /// The parts of the status that `--json` prints, as the node sent them.
    #[derive(Deserialize, Serialize)]
    struct Printed {
        topology: Value,
        peers: Value,
        relay: Value,
        #[serde(skip_serializing_if = "Option::is_none")]
        tcp: Option<Value>,
    }
    #[derive(Deserialize)]
    struct Envelope {
        mesh: Printed,
    }

    let node = fetch(&Remote::open(&args.remote, environment)?.at_node(&args.node).await?).await?;
    let text = format!("As seen by node {}\n\n{}", node_name(&node), status(Matrix::of(&node)?, console.style));
    let Envelope { mesh } = serde_json::from_value(node.into_json())?;
    Ok(Report::done(json!(mesh), text))
}

pub(super) async fn run_explain(
    args: &MeshExplainArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let node = fetch(&Remote::open(&args.remote, environment)?).await?;
    Ok(explain(Matrix::of(&node)?, &args.from, &args.to, console.style)?)
}

async fn fetch(remote: &Remote) -> Result<Parsed<Status>, Failure> {
    remote.request(|api| api.status()).await
}

/// The mesh of a node whose release has routing.
#[derive(Clone, Copy)]
pub(super) struct Matrix<'a> {
    topology: &'a Topology,
    peers: &'a [PeerLink],
    relay: &'a Relay,
    tcp: Option<&'a TcpFallback>,
}

impl<'a> Matrix<'a> {
    pub(super) fn of(status: &'a Status) -> Result<Self, Failure> {
        let mesh = status.mesh.as_ref().ok_or_else(|| {
            Failure::failed("this node has no mesh: it is not part of a cluster; see `entangle cluster init`")
        })?;
        let (topology, relay) = mesh.topology.as_ref().zip(mesh.relay.as_ref()).ok_or_else(|| {
            Failure::failed("this node runs a release without mesh routing; upgrade it, or use `entangle status`")
        })?;
        Ok(Self { topology, peers: &mesh.peers, relay, tcp: mesh.tcp.as_ref() })
    }

    pub(super) fn nodes(self) -> impl Iterator<Item = &'a TopologyNode> {
        self.topology.nodes.iter()
    }

    /// A node's name if it is unique, and otherwise its number.
    pub(super) fn name(self, replica: u32) -> String {
        let name = self.nodes().find(|node| node.replica == replica).map(|node| node.name.as_str());
        let is_unique = |name: &&str| self.nodes().filter(|node| node.name == *name).count() == 1;
        name.filter(is_unique).map_or_else(|| format!("r{replica}"), escaped)
    }

    /// The node with this name, or with this number as `3` or `r3`.
    pub(super) fn find(self, text: &str) -> Result<&'a TopologyNode, Failure> {
        let number = text.strip_prefix('r').unwrap_or(text).parse::<u32>().ok();
        let named = self.nodes().find(|node| self.name(node.replica) == text);
        named.or_else(|| self.nodes().find(|node| Some(node.replica) == number)).ok_or_else(|| {
            let names: Vec<String> = self.nodes().map(|node| self.name(node.replica)).collect();
            Failure::new(Exit::NotFound, format!("there is no node {text:?}; the nodes are {}", names.join(", ")))
        })
    }

    fn path(self, via: Option<u32>) -> String {
        via.map_or_else(|| "direct".to_owned(), |via| format!("via {}", self.name(via)))
    }

    /// The path that a connected link uses, with its transport if that is not UDP.
    fn route(self, link: &AnnouncedLink) -> String {
        let is_tcp = link.via.is_none() && link.transport == Some(Transport::Tcp);
        self.path(link.via) + if is_tcp { " (TCP)" } else { "" }
    }
}

/// What `from` has announced about `to`.
pub(super) fn link<'a>(from: &'a TopologyNode, to: &TopologyNode) -> Option<&'a AnnouncedLink> {
    from.links.iter().flatten().find(|link| link.replica == to.replica)
}

fn status(matrix: Matrix<'_>, style: Style) -> String {
    let (mut rows, mut notes) = (Vec::new(), String::new());
    for node in matrix.nodes() {
        let from = matrix.name(node.replica);
        if node.links.is_none() {
            notes.push_str(&format!(
                "  {from} reports no links: it is unreachable from here, or runs an older release\n"
            ));
        }
        for link in node.links.iter().flatten() {
            let direct = link.direct.as_ref();
            let qkd = match &link.qkd_fault {
                _ if !link.connected => "-".to_owned(),
                Some(fault) => format!("{} ({})", link.qkd, escaped(fault).replace('_', " ")),
                None => link.qkd.to_string(),
            };
            if let Some(fault) = &link.udp_fault {
                let ends = style.bad(&format!("{from} to {}:", matrix.name(link.replica)));
                notes.push_str(&format!("  {ends} {}\n", udp_problem(fault)));
            }
            rows.push([
                from.clone(),
                matrix.name(link.replica),
                if link.connected { matrix.route(link) } else { "no link".to_owned() },
                milliseconds(link.round_trip_us),
                direct.map_or_else(|| "down".to_owned(), |path| milliseconds(Some(path.round_trip_us))),
                percent(direct.map(|path| path.loss)),
                escaped(link.key_exchange.as_deref().unwrap_or("-")),
                qkd,
            ]);
        }
    }
    let own = matrix.name(matrix.topology.replica);
    for peer in matrix.peers {
        if let Some(problem) = peer.qkd.as_ref().and_then(|keys| keys.error.as_ref()).or(peer.trouble.as_ref()) {
            let ends = style.bad(&format!("{own} to {}:", matrix.name(peer.replica)));
            notes.push_str(&format!("  {ends} {}\n", escaped(problem)));
        }
    }
    if let Some(error) = matrix.tcp.and_then(|tcp| tcp.error.as_ref()) {
        notes.push_str(&format!("  {} {}\n", style.bad(&format!("{own} cannot listen on TCP:")), escaped(error)));
    }
    let dropped = matrix.relay.dropped.iter().filter(|(_, number)| **number != 0);
    let dropped: Vec<String> =
        dropped.map(|(why, number)| format!("{} {}", count(*number), escaped(why).replace('_', " "))).collect();
    let header = ["from", "to", "path", "round trip", "direct path", "loss", "key exchange", "QKD"];
    format!(
        "{} as {own} sees it\n\n{}\n{notes}  {own} has relayed {} for other nodes; packets dropped: {}\n",
        style.bold("The mesh"),
        table(style, Align::Left, header, rows),
        bytes(matrix.relay.forwarded_bytes),
        if dropped.is_empty() { "none".to_owned() } else { dropped.join(", ") },
    )
}

fn udp_problem(fault: &UdpFault) -> &'static str {
    match fault {
        UdpFault::Blocked => "UDP is blocked",
        UdpFault::SmallMtu => "the path's MTU is too small for UDP datagrams of 1,200 bytes",
        UdpFault::Other(_) => "UDP does not work",
    }
}

/// What is wrong with UDP on a link, what the link does about it, and what the operator can do.
fn explain_udp(link: &AnnouncedLink, fault: &UdpFault) -> String {
    let effect = if link.transport == Some(Transport::Tcp) {
        "The link uses TCP, and returns to UDP by itself."
    } else {
        "TCP is turned off or does not pass either."
    };
    let advice = match fault {
        UdpFault::SmallMtu => "Raise the MTU of the path to at least 1,280 bytes.",
        _ => "Open the mesh port for UDP in both directions.",
    };
    format!("Between these nodes, {}. {effect} {advice}", udp_problem(fault))
}

/// One possible path between two nodes.
#[derive(Serialize)]
struct Candidate {
    via: Option<u32>,
    #[serde(flatten)]
    usability: Usability,
}

/// The sums over a path's hops, or why the path cannot be used.
#[derive(Serialize)]
#[serde(untagged)]
enum Usability {
    Usable { round_trip_us: u64, loss: f64, cost_us: u64 },
    Unusable { unusable: String },
}

fn usability(matrix: Matrix<'_>, from: &TopologyNode, relay: Option<&TopologyNode>, to: &TopologyNode) -> Usability {
    let name = |node: &TopologyNode| matrix.name(node.replica);
    let unusable = |unusable| Usability::Unusable { unusable };
    let (hops, mut cost_us) = match relay {
        None => (vec![(from, to)], 0),
        Some(relay) if relay.links.is_none() => return unusable(format!("{} reports no links", name(relay))),
        Some(relay) if relay.relays != Some(true) => return unusable(format!("{} does not relay", name(relay))),
        Some(relay) => (vec![(from, relay), (relay, to)], matrix.topology.relay_cost_us),
    };
    let (mut round_trip_us, mut delivered) = (0_u64, 1.0);
    for (one, other) in hops {
        let Some(path) = link(one, other).and_then(|link| link.direct.as_ref()) else {
            return unusable(format!("{} to {} is down", name(one), name(other)));
        };
        round_trip_us = round_trip_us.saturating_add(path.round_trip_us);
        cost_us = cost_us.saturating_add(path.cost_us);
        delivered *= 1.0 - path.loss;
    }
    match relay.filter(|relay| !link(relay, to).is_some_and(|link| link.forwards)) {
        Some(relay) => unusable(format!("{} cannot forward to {}", name(relay), name(to))),
        None => Usability::Usable { round_trip_us, loss: 1.0 - delivered, cost_us },
    }
}

fn explain(matrix: Matrix<'_>, from: &str, to: &str, style: Style) -> Result<Report, Failure> {
    let (from, to) = (matrix.find(from)?, matrix.find(to)?);
    let (from_name, to_name) = (matrix.name(from.replica), matrix.name(to.replica));
    if from == to {
        return Err(Failure::usage("name two different nodes"));
    }
    let Some(chosen) = link(from, to) else {
        let advice = "it is unreachable from this node or runs an older release; ask it directly with --endpoint";
        return Err(Failure::new(Exit::Unavailable, format!("{from_name} reports no route to {to_name}: {advice}")));
    };
    let relays = matrix.nodes().filter(|node| *node != from && *node != to).map(Some);
    let candidate = |relay: Option<&TopologyNode>| Candidate {
        via: relay.map(|relay| relay.replica),
        usability: usability(matrix, from, relay, to),
    };
    let mut paths: Vec<Candidate> = [None].into_iter().chain(relays).map(candidate).collect();
    paths.sort_by_key(|path| match path.usability {
        Usability::Usable { cost_us, .. } => cost_us,
        Usability::Unusable { .. } => u64::MAX,
    });
    let is_used = chosen.connected && chosen.reason != RouteReason::NoPath;
    let why = match chosen.reason {
        RouteReason::NoPath => {
            "The direct path is down, and no relay is available; a node with `--mesh-relay false` uses none."
        }
        _ if !is_used => "A relayed path works, but the two nodes have not connected yet.",
        RouteReason::DirectWorks => {
            "The direct path works. A relay replaces it only if it costs at least 10 % and 5 ms less."
        }
        RouteReason::DirectDown => {
            "The direct path is down. The link returns to it after it has worked for 3 s, or for 30 s if it has failed repeatedly."
        }
        RouteReason::RelayBetter => {
            "The relay costs clearly less than the direct path, and is kept while it costs at least 3 % and 2.5 ms less."
        }
        RouteReason::Damped => {
            "Another path is preferable, but a working route changes at most once in 30 s, and only to a path that has been stable."
        }
        RouteReason::Other(_) => "This version does not know the reason that the node gives.",
    };
    // Only an end that knows the other's address can tell a small MTU from a block.
    let faults = [Some(chosen), link(to, from)].into_iter().flatten().filter_map(|link| link.udp_fault.as_ref());
    let udp_fault = faults.max_by_key(|fault| **fault == UdpFault::SmallMtu);
    let why = udp_fault.map_or_else(|| why.to_owned(), |fault| format!("{} {why}", explain_udp(chosen, fault)));
    let row = |path: &Candidate| match &path.usability {
        &Usability::Usable { round_trip_us, loss, cost_us } => {
            let note = if is_used && path.via == chosen.via { "in use" } else { "" };
            let [round_trip, cost] = [round_trip_us, cost_us].map(|us| milliseconds(Some(us)));
            [matrix.path(path.via), round_trip, percent(Some(loss)), cost, note.to_owned()]
        }
        Usability::Unusable { unusable } => {
            [matrix.path(path.via).as_str(), "-", "-", "-", unusable].map(str::to_owned)
        }
    };
    let rows = table(style, Align::Left, ["path", "round trip", "loss", "cost", ""], paths.iter().map(row).collect());
    let route = if is_used { matrix.route(chosen) } else { "no link".to_owned() };
    let head = style.bold(&format!("{from_name} to {to_name}: {route}"));
    let document = json!({
        "from": from.replica, "to": to.replica, "connected": chosen.connected, "via": chosen.via,
        "reason": chosen.reason, "explanation": why, "paths": paths,
        "transport": chosen.transport, "udp_fault": udp_fault,
    });
    Ok(Report::done(document, format!("{head}\n\n  {}\n\n{rows}", wrap(&why, 104, "  "))))
}

fn milliseconds(us: Option<u64>) -> String {
    us.map_or_else(|| "-".to_owned(), |us| format!("{:.1} ms", us as f64 / 1000.0))
}

fn percent(share: Option<f64>) -> String {
    share.map_or_else(|| "-".to_owned(), |share| format!("{:.1} %", share * 100.0))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// The path between `a` and `b` is cut, and `old` announces nothing.
    fn mesh() -> (Topology, Vec<PeerLink>, Relay) {
        let direct = |to: u32, ms: u32| {
            json!({
                "replica": to, "connected": true, "reason": "direct_works", "round_trip_us": ms * 1000, "forwards": true,
                "direct": { "round_trip_us": ms * 1000, "loss": 0.01, "cost_us": ms * 1100, "bandwidth_bytes_per_s": 0 },
                "key_exchange": "X25519MLKEM768", "qkd": "active",
            })
        };
        let relayed = json!({
            "replica": 2, "connected": true, "via": 3, "reason": "direct_down", "round_trip_us": 51_000, "forwards": true,
            "key_exchange": "X25519MLKEM768", "qkd": "fallback", "qkd_fault": "server_empty",
        });
        let down = json!({ "replica": 4, "connected": false, "reason": "no_path", "forwards": false, "qkd": "off" });
        let topology = json!({ "replica": 1, "relay_cost_us": 500, "nodes": [
            { "replica": 1, "name": "a", "region": "", "relays": true, "links": [relayed, direct(3, 20), down] },
            { "replica": 2, "name": "b", "region": "", "relays": true, "links": [] },
            { "replica": 3, "name": "c", "region": "", "relays": true, "links": [direct(2, 30)] },
            { "replica": 4, "name": "old", "region": "" },
        ]});
        let keys =
            json!({ "policy": "prefer", "state": "fallback", "error": "no key available", "keys": 0, "failures": 1 });
        let peers = json!([{ "replica": 2, "up": true, "qkd": keys }]);
        let relay =
            json!({ "forwarded_packets": 2, "forwarded_bytes": 2048, "dropped": { "malformed": 0, "over_limit": 7 } });
        serde_json::from_value(json!([topology, peers, relay])).unwrap()
    }

    #[test]
    fn the_status_has_a_row_for_each_direction_and_names_problems() {
        let (topology, peers, relay) = &mesh();
        assert_eq!(
            status(Matrix { topology, peers, relay, tcp: None }, Style::default()),
            "The mesh as a sees it

  from  to   path     round trip  direct path  loss   key exchange    QKD
  a     b    via c    51.0 ms     down         -      X25519MLKEM768  fallback (server empty)
  a     c    direct   20.0 ms     20.0 ms      1.0 %  X25519MLKEM768  active
  a     old  no link  -           down         -      -               -
  c     b    direct   30.0 ms     30.0 ms      1.0 %  X25519MLKEM768  active

  old reports no links: it is unreachable from here, or runs an older release
  a to b: no key available
  a has relayed 2.0 KiB for other nodes; packets dropped: 7 over limit
"
        );
    }

    #[test]
    fn a_blocked_protocol_a_small_mtu_and_a_taken_port_are_named() {
        for (fault, words) in [(UdpFault::Blocked, "UDP is blocked"), (UdpFault::SmallMtu, "MTU is too small")] {
            let (mut topology, peers, relay) = mesh();
            let link = &mut topology.nodes[0].links.as_mut().unwrap()[1];
            (link.transport, link.udp_fault) = (Some(Transport::Tcp), Some(fault));
            let tcp = TcpFallback { error: Some("in use".to_owned()), ..TcpFallback::default() };
            let matrix = Matrix { topology: &topology, peers: &peers, relay: &relay, tcp: Some(&tcp) };
            let text = explain(matrix, "a", "c", Style::default()).unwrap().text;
            assert!(text.starts_with("a to c: direct (TCP)") && text.contains(words), "{text}");
            let text = status(matrix, Style::default());
            assert!(text.contains(words) && text.contains("a cannot listen on TCP: in use"), "{text}");
        }
    }

    #[test]
    fn an_explanation_lists_every_path_with_its_cost_or_its_obstacle() {
        let (topology, peers, relay) = &mesh();
        let explain = |from, to| explain(Matrix { topology, peers, relay, tcp: None }, from, to, Style::default());
        let text = explain("a", "r2").unwrap().text;
        assert!(text.starts_with("a to b: via c\n\n  The direct path is down."), "{text}");
        let paths = "
  path     round trip  loss   cost
  via c    50.0 ms     2.0 %  55.5 ms  in use
  direct   -           -      -        a to b is down
  via old  -           -      -        old reports no links
";
        assert!(text.ends_with(paths), "{text}");
        assert!(explain("1", "old").unwrap().text.starts_with("a to old: no link"));
        let paths =
            json!([{ "via": null, "unusable": "a to b is down" }, { "via": 4, "unusable": "old reports no links" }]);
        let printed = explain("a", "b").unwrap().json;
        assert_eq!(printed["paths"].as_array().unwrap()[1..], paths.as_array().unwrap()[..]);
        assert_eq!((&printed["paths"][0]["cost_us"], &printed["reason"]), (&json!(55_500), &json!("direct_down")));
        let exits = [("a", "x"), ("a", "1"), ("old", "a")].map(|(from, to)| explain(from, to).unwrap_err().exit);
        assert_eq!(exits, [Exit::NotFound, Exit::Usage, Exit::Unavailable]);
    }
}

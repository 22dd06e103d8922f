//! `entangle mesh status` and `entangle mesh explain`: the link matrix of a cluster, as one of its nodes sees it.

use serde_json::{Value, json};

use crate::cli::{MeshExplainArgs, MeshStatusArgs, RemoteArgs};
use crate::console::{Console, Report, Style, bytes, count, wrap};
use crate::exit::{Exit, Failure};
use crate::remote::Remote;
use crate::settings::Environment;

pub(super) async fn run_status(
    args: &MeshStatusArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let mesh = fetch(&args.remote, environment).await?;
    let document = json!({ "topology": mesh["topology"], "peers": mesh["peers"], "relay": mesh["relay"] });
    Ok(Report::done(document, status(&mesh, console.style)))
}

pub(super) async fn run_explain(
    args: &MeshExplainArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let mesh = fetch(&args.remote, environment).await?;
    Ok(explain(Matrix(&mesh["topology"]), &args.from, &args.to, console.style)?)
}

/// The `mesh` part of a node's status.
pub(super) async fn fetch(args: &RemoteArgs, environment: &Environment) -> Result<Value, Failure> {
    let remote = Remote::open(args, environment)?;
    let status = remote.client.status().await.map_err(|error| remote.failure(&error))?;
    match &status["mesh"] {
        Value::Null => {
            Err(Failure::failed("this node has no mesh: it is not part of a cluster; see `entangle cluster init`"))
        }
        mesh if mesh["topology"].is_null() => {
            Err(Failure::failed("this node runs a release without mesh routing; upgrade it, or use `entangle status`"))
        }
        mesh => Ok(mesh.clone()),
    }
}

/// The `topology` document.
#[derive(Clone, Copy)]
pub(super) struct Matrix<'a>(pub(super) &'a Value);

impl<'a> Matrix<'a> {
    pub(super) fn nodes(self) -> impl Iterator<Item = &'a Value> {
        items(&self.0["nodes"])
    }

    pub(super) fn name(self, replica: &Value) -> String {
        let name = self.nodes().find(|node| node["replica"] == *replica).and_then(|node| node["name"].as_str());
        let is_unique = |name: &&str| self.nodes().filter(|node| node["name"] == *name).count() == 1;
        name.filter(is_unique).map_or_else(|| format!("r{replica}"), str::to_owned)
    }

    /// The node with this name, or with this number as `3` or `r3`.
    pub(super) fn find(self, text: &str) -> Result<&'a Value, Failure> {
        let number = text.strip_prefix('r').unwrap_or(text).parse::<u64>().ok();
        let named = self.nodes().find(|node| self.name(&node["replica"]) == text);
        named.or_else(|| self.nodes().find(|node| number.is_some() && node["replica"].as_u64() == number)).ok_or_else(
            || {
                let names: Vec<String> = self.nodes().map(|node| self.name(&node["replica"])).collect();
                Failure::new(Exit::NotFound, format!("there is no node {text:?}; the nodes are {}", names.join(", ")))
            },
        )
    }

    fn path(self, via: &Value) -> String {
        if via.is_null() { "direct".to_owned() } else { format!("via {}", self.name(via)) }
    }
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// What `from` has announced about `to`; null if nothing.
fn link<'a>(from: &'a Value, to: &Value) -> &'a Value {
    items(&from["links"]).find(|link| link["replica"] == to["replica"]).unwrap_or(&Value::Null)
}

fn status(mesh: &Value, style: Style) -> String {
    let matrix = Matrix(&mesh["topology"]);
    let head = ["from", "to", "path", "round trip", "direct path", "loss", "key exchange", "QKD"];
    let (mut rows, mut notes) = (vec![head.map(str::to_owned)], String::new());
    for node in matrix.nodes() {
        let from = matrix.name(&node["replica"]);
        if node["links"].is_null() {
            notes.push_str(&format!(
                "  {from} reports no links: it is unreachable from here, or runs an older release\n"
            ));
        }
        for link in items(&node["links"]) {
            let (direct, is_connected) = (&link["direct"], link["connected"] == true);
            let qkd = match (link["qkd"].as_str().unwrap_or("?"), link["qkd_fault"].as_str()) {
                _ if !is_connected => "-".to_owned(),
                (state, Some(fault)) => format!("{state} ({})", fault.replace('_', " ")),
                (state, None) => state.to_owned(),
            };
            rows.push([
                from.clone(),
                matrix.name(&link["replica"]),
                if is_connected { matrix.path(&link["via"]) } else { "no link".to_owned() },
                milliseconds(link["round_trip_us"].as_u64()),
                if direct.is_null() { "down".to_owned() } else { milliseconds(direct["round_trip_us"].as_u64()) },
                percent(direct["loss"].as_f64()),
                link["key_exchange"].as_str().unwrap_or("-").to_owned(),
                qkd,
            ]);
        }
    }
    let own = matrix.name(&matrix.0["replica"]);
    for peer in items(&mesh["peers"]) {
        if let Some(problem) = peer["qkd"]["error"].as_str().or(peer["trouble"].as_str()) {
            notes.push_str(&format!(
                "  {} {problem}\n",
                style.bad(&format!("{own} to {}:", matrix.name(&peer["replica"])))
            ));
        }
    }
    let relay = &mesh["relay"];
    let dropped = relay["dropped"].as_object().into_iter().flatten().filter(|(_, number)| **number != 0);
    let dropped: Vec<String> = dropped
        .map(|(why, number)| format!("{} {}", count(number.as_u64().unwrap_or(0)), why.replace('_', " ")))
        .collect();
    format!(
        "{} as {own} sees it\n\n{}\n{notes}  {own} has relayed {} for other nodes; packets dropped: {}\n",
        style.bold("The mesh"),
        table(style, &rows),
        bytes(relay["forwarded_bytes"].as_u64().unwrap_or(0)),
        if dropped.is_empty() { "none".to_owned() } else { dropped.join(", ") },
    )
}

/// One possible path, as a JSON document: the sums over its hops, or why it cannot be used.
fn candidate(matrix: Matrix<'_>, from: &Value, relay: Option<&Value>, to: &Value) -> Value {
    let via = relay.map_or(&Value::Null, |relay| &relay["replica"]);
    let hops = relay.map_or_else(|| vec![(from, to)], |relay| vec![(from, relay), (relay, to)]);
    let name = |node: &Value| matrix.name(&node["replica"]);
    let down = hops.iter().find(|(one, other)| link(one, other)["direct"].is_null());
    let unusable = match (relay, down) {
        (Some(relay), _) if relay["links"].is_null() => Some(format!("{} reports no links", name(relay))),
        (Some(relay), _) if relay["relays"] != true => Some(format!("{} does not relay", name(relay))),
        (_, Some((one, other))) => Some(format!("{} to {} is down", name(one), name(other))),
        (Some(relay), None) if link(relay, to)["forwards"] != true => {
            Some(format!("{} cannot forward to {}", name(relay), name(to)))
        }
        _ => None,
    };
    if unusable.is_some() {
        return json!({ "via": via, "unusable": unusable });
    }
    let paths = || hops.iter().map(|(one, other)| &link(one, other)["direct"]);
    let sum = |field: &str| paths().filter_map(|path| path[field].as_u64()).fold(0, u64::saturating_add);
    let delivered: f64 = paths().map(|path| 1.0 - path["loss"].as_f64().unwrap_or(0.0)).product();
    let relay_cost_us = relay.and(matrix.0["relay_cost_us"].as_u64()).unwrap_or(0);
    json!({
        "via": via,
        "round_trip_us": sum("round_trip_us"),
        "loss": 1.0 - delivered,
        "cost_us": sum("cost_us").saturating_add(relay_cost_us),
    })
}

fn explain(matrix: Matrix<'_>, from: &str, to: &str, style: Style) -> Result<Report, Failure> {
    let (from, to) = (matrix.find(from)?, matrix.find(to)?);
    let (from_name, to_name) = (matrix.name(&from["replica"]), matrix.name(&to["replica"]));
    if from == to {
        return Err(Failure::usage("name two different nodes"));
    }
    let chosen = link(from, to);
    if chosen.is_null() {
        let advice = "it is unreachable from this node or runs an older release; ask it directly with --endpoint";
        return Err(Failure::new(Exit::Unavailable, format!("{from_name} reports no route to {to_name}: {advice}")));
    }
    let relays = matrix.nodes().filter(|node| *node != from && *node != to).map(Some);
    let mut paths: Vec<Value> =
        [None].into_iter().chain(relays).map(|relay| candidate(matrix, from, relay, to)).collect();
    paths.sort_by_key(|path| path["cost_us"].as_u64().unwrap_or(u64::MAX));
    let is_used = chosen["connected"] == true && chosen["reason"] != "no_path";
    let why = match chosen["reason"].as_str().unwrap_or("") {
        "no_path" => "The direct path is down, and no relay is available; a node with `--mesh-relay false` uses none.",
        _ if !is_used => "A relayed path works, but the two nodes have not connected yet.",
        "direct_works" => "The direct path works. A relay replaces it only if it costs at least 10 % and 5 ms less.",
        "direct_down" => {
            "The direct path is down. The link returns to it after it has worked for 3 s, or for 30 s if it has failed repeatedly."
        }
        "relay_better" => {
            "The relay costs clearly less than the direct path, and is kept while it costs at least 3 % and 2.5 ms less."
        }
        "damped" => {
            "Another path is preferable, but a working route changes at most once in 30 s, and only to a path that has been stable."
        }
        _ => "This version does not know the reason that the node gives.",
    };
    let mut rows = vec![["path", "round trip", "loss", "cost", ""].map(str::to_owned)];
    rows.extend(paths.iter().map(|path| {
        let note =
            path["unusable"].as_str().unwrap_or(if is_used && path["via"] == chosen["via"] { "in use" } else { "" });
        let [round_trip, cost] = ["round_trip_us", "cost_us"].map(|field| milliseconds(path[field].as_u64()));
        [matrix.path(&path["via"]), round_trip, percent(path["loss"].as_f64()), cost, note.to_owned()]
    }));
    let route = if is_used { matrix.path(&chosen["via"]) } else { "no link".to_owned() };
    let head = style.bold(&format!("{from_name} to {to_name}: {route}"));
    let document = json!({
        "from": from["replica"], "to": to["replica"], "connected": chosen["connected"], "via": chosen["via"],
        "reason": chosen["reason"], "explanation": why, "paths": paths,
    });
    Ok(Report::done(document, format!("{head}\n\n  {}\n\n{}", wrap(why, 104, "  "), table(style, &rows))))
}

fn milliseconds(us: Option<u64>) -> String {
    us.map_or_else(|| "-".to_owned(), |us| format!("{:.1} ms", us as f64 / 1000.0))
}

fn percent(share: Option<f64>) -> String {
    share.map_or_else(|| "-".to_owned(), |share| format!("{:.1} %", share * 100.0))
}

/// Left-aligned columns; the first row is the head.
fn table<const N: usize>(style: Style, rows: &[[String; N]]) -> String {
    let widths: [usize; N] =
        std::array::from_fn(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0));
    let line = |(number, row): (usize, &[String; N])| {
        let cells: String = row.iter().zip(widths).map(|(cell, width)| format!("  {cell:<width$}")).collect();
        (if number == 0 { style.dim(cells.trim_end()) } else { cells.trim_end().to_owned() }) + "\n"
    };
    rows.iter().enumerate().map(line).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// The path between `a` and `b` is cut, and `old` announces nothing.
    fn mesh() -> Value {
        let direct = |to: u32, ms: u32| {
            json!({
                "replica": to, "connected": true, "reason": "direct_works", "round_trip_us": ms * 1000, "forwards": true,
                "direct": { "round_trip_us": ms * 1000, "loss": 0.01, "cost_us": ms * 1100 },
                "key_exchange": "X25519MLKEM768", "qkd": "active",
            })
        };
        let relayed = json!({
            "replica": 2, "connected": true, "via": 3, "reason": "direct_down", "round_trip_us": 51_000,
            "key_exchange": "X25519MLKEM768", "qkd": "fallback", "qkd_fault": "server_empty",
        });
        json!({
            "topology": { "replica": 1, "relay_cost_us": 500, "nodes": [
                { "replica": 1, "name": "a", "relays": true, "links": [relayed, direct(3, 20), { "replica": 4, "reason": "no_path" }] },
                { "replica": 2, "name": "b", "relays": true, "links": [] },
                { "replica": 3, "name": "c", "relays": true, "links": [direct(2, 30)] },
                { "replica": 4, "name": "old" },
            ]},
            "peers": [{ "replica": 2, "qkd": { "error": "no key available" } }],
            "relay": { "forwarded_bytes": 2048, "dropped": { "malformed": 0, "over_limit": 7 } },
        })
    }

    #[test]
    fn the_status_has_a_row_for_each_direction_and_names_problems() {
        assert_eq!(
            status(&mesh(), Style::default()),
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
    fn an_explanation_lists_every_path_with_its_cost_or_its_obstacle() {
        let mesh = mesh();
        let explain = |from, to| explain(Matrix(&mesh["topology"]), from, to, Style::default());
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
        let exits = [("a", "x"), ("a", "1"), ("old", "a")].map(|(from, to)| explain(from, to).unwrap_err().exit);
        assert_eq!(exits, [Exit::NotFound, Exit::Usage, Exit::Unavailable]);
    }
}

//! The links of a node in `entangle status`: warnings, and the table of `--verbose`.

use std::collections::BTreeSet;

use api::mesh::{PeerLink, RoundTrip};
use api::status::Peer;

use crate::console::{Align, Style, bytes, escaped, table};

/// One sentence for each link that is down or lossy, whose peer is suspected, or whose peer's certificate expires soon.
pub(super) fn warnings(links: &[PeerLink], peers: &[Peer]) -> Vec<String> {
    let mut warnings = Vec::new();
    for link in links {
        let name = name(link);
        if !link.up {
            let trouble = escaped(link.trouble.as_deref().unwrap_or("no contact yet"));
            warnings.push(format!("no link to {name}: {trouble}"));
        } else if peers.iter().any(|peer| peer.replica == link.replica && peer.suspected) {
            warnings.push(format!("suspected {name}: it has not started, or is not responding"));
        } else if let Some(loss) = link.loss.filter(|loss| *loss >= 0.01) {
            let percent = loss * 100.0;
            warnings
                .push(format!("the link to {name} loses {percent:.1} % of its packets; see `entangle mesh status`"));
        }
        if let Some(days) = link.certificate_days_left.filter(|days| *days < 14) {
            warnings.push(format!("the mesh certificate of {name} has {days} days left; see that node's log"));
        }
    }
    warnings
}

/// A table of the links, with the failure detector's view below it; empty without links.
pub(super) fn describe(links: &[PeerLink], peers: &[Peer], style: Style) -> String {
    if links.is_empty() {
        return String::new();
    }
    let (mut rows, mut notes) = (Vec::new(), String::new());
    for link in links {
        let name = name(link);
        let peer = peers.iter().find(|peer| peer.replica == link.replica);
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

fn name(link: &PeerLink) -> String {
    format!("{} (r{})", escaped(link.name.as_deref().unwrap_or("?")), link.replica)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_unhealthy_link_has_a_warning() {
        let peer = json!({ "replica": 3, "suspected": true, "suspected_after_ms": 150, "false_suspicions": 0 });
        let peers: [Peer; 1] = [serde_json::from_value(peer).unwrap()];
        for (link, expected) in [
            (json!({ "replica": 2, "up": true, "loss": 0.001, "certificate_days_left": 60 }), ""),
            (json!({ "replica": 2, "name": "b", "up": false, "trouble": "refused" }), "no link to b (r2): refused"),
            (json!({ "replica": 2, "up": true, "loss": 0.05 }), "loses 5.0 %"),
            (json!({ "replica": 2, "up": true, "certificate_days_left": 3 }), "has 3 days left"),
            (json!({ "replica": 3, "up": true }), "suspected ? (r3)"),
        ] {
            let text = warnings(&[serde_json::from_value(link).unwrap()], &peers).concat();
            assert!(text.contains(expected) && text.is_empty() == expected.is_empty(), "{text}");
        }
    }

    #[test]
    fn links_are_a_table() {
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
            describe(&mesh, &accounts, Style::default()),
            "
  link to      p50      p90      p99   loss  bandwidth     sent  received  retransmitted  certificate
  b (r2)   75.6 ms  80.0 ms  99.9 ms  1.5 %  3.0 MiB/s  2.0 KiB      10 B            0 B      89 days
  c (r13)        -        -        -      -          -        -         -              -            -
  key exchange X25519MLKEM768
  b (r2): suspected 3 times and recovered; the timeout is now 161 ms
"
        );
        assert_eq!(describe(&[], &[], Style::default()), "");
    }
}

//! The checks of the cluster's layout: health, addresses and regions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use api::health::HealthState;
use api::mesh::{Mesh, RouteReason, UdpFault};
use types::GroupId;

use crate::commands::absent_members;
use crate::commands::doctor::facts::{Facts, MemberStatus, Placed};
use crate::commands::doctor::findings::Findings;
use crate::commands::doctor::findings::Level::{Problem, Unknown, Warning};
use crate::commands::serve::quoted;

const STATES: &str = "docs/health.md#states";
const CONTRADICTION: &str = "docs/troubleshooting.md#entanglewitnesscontradiction";
const NOT_COSIGNING: &str = "docs/troubleshooting.md#entanglewitnessnotcosigning";
const MACHINES: &str = "docs/cluster.md#on-separate-machines";
const FIREWALLS: &str = "docs/install.md#firewalls-and-nat";
const REGION_LOSS: &str = "docs/health.md#the-loss-of-a-region";

/// Repeats the problems of `status`, so that a degraded cluster never passes.
pub(super) fn health(facts: &Facts, found: &mut Findings) {
    for group in &facts.groups {
        let verdict = facts.health.iter().flat_map(|health| &health.groups).find(|verdict| verdict.id == group.id);
        let Some(verdict) = verdict else {
            found.unchecked(group.label(), "the node does not know the group's health", "entangle status");
            continue;
        };
        let level = match verdict.state {
            HealthState::Healthy => continue,
            HealthState::Degraded | HealthState::Unavailable => Problem,
            HealthState::Unknown | HealthState::Other(_) => Unknown,
        };
        let state = &verdict.state;
        if verdict.problems.is_empty() {
            found.add(level, group.label(), format!("Health is {state}."), "entangle status", STATES);
        }
        for problem in &verdict.problems {
            found.add(level, group.label(), format!("Health is {state}: {problem}"), "entangle status", STATES);
        }
    }
    for (placed, status) in found.reporting(facts) {
        beyond_state(placed, status, found);
    }
    let root = facts.groups.iter().find(|group| group.id == GroupId::ROOT.0);
    if let Some((file, listing)) = facts.file.as_ref().zip(root.and_then(|root| root.listing.as_ref().ok())) {
        let members: Vec<&str> = listing.members.iter().map(|member| member.name.as_str()).collect();
        for name in absent_members::names(file, &members) {
            let message = "The cluster file names this member, but it has not joined. Run its line on its host.";
            found.add(Problem, Some(name), message, "entangle up", "docs/cluster.md#start-the-members");
        }
    }
    for placed in facts.members().filter(|placed| placed.listing.maintenance == Some(placed.member.replica)) {
        let message = "The member holds the maintenance permit, which never expires. Return it once the work is done.";
        let command = placed.command("cluster maintenance end");
        found.add(Warning, placed.label(), message, command, "docs/cluster.md#take-a-member-down");
    }
}

pub(super) fn addresses(facts: &Facts, found: &mut Findings) {
    let addresses: Vec<&str> = facts.members().filter_map(address).collect();
    let has_remote = addresses.iter().any(|address| !address.is_empty() && !is_local(address));
    // Nobody dials a single node.
    for placed in facts.members().filter(|placed| placed.listing.members.len() > 1 || placed.group.name.is_some()) {
        let (level, fault) = match address(placed) {
            None => {
                found.unchecked(
                    placed.label(),
                    "its address is not recorded yet",
                    placed.group.command("cluster nodes"),
                );
                continue;
            }
            Some("") => (Warning, "The member has no mesh address, so no other node can dial it".to_owned()),
            Some(own) if is_local(own) => {
                let fault = "The mesh address is a loopback or wildcard address, which no other machine can dial";
                (if has_remote { Problem } else { Warning }, fault.to_owned())
            }
            Some(own) if addresses.iter().filter(|other| other.eq_ignore_ascii_case(own)).count() > 1 => {
                (Problem, format!("Several members have the mesh address {own}"))
            }
            Some(_) => continue,
        };
        let message = format!("{fault}. Set mesh.advertise to the host's own HOST:PORT, and restart the member.");
        found.add(level, placed.label(), message, placed.restart(), MACHINES);
    }
    for (placed, status) in found.reporting(facts) {
        if let Some(mesh) = &status.mesh {
            links(placed, mesh, found);
        }
    }
}

pub(super) fn regions(facts: &Facts, found: &mut Findings) {
    found.expect_listings(facts);
    // The losses also name the regions of vaults, and those of groups outside `--group`.
    let recorded = facts.members().filter_map(|placed| placed.member.record.as_ref()).map(|record| &record.region);
    let mut spellings: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for region in recorded.chain(facts.regions.iter().map(|loss| &loss.region)) {
        spellings.entry(region.to_lowercase()).or_default().insert(region);
    }
    for names in spellings.into_values().filter(|names| names.len() > 1) {
        let message = format!(
            "The regions {} differ only in case. If they are one site, all copies of an object can be there. Join a \
             node with the usual spelling for each member that has another.",
            Vec::from_iter(names).join(" and ")
        );
        found.add(Problem, None, message, "entangle cluster replace OLD NEW --force", MACHINES);
    }
    if facts.regions.is_empty() {
        found.unchecked(None, "the node has not reported what the loss of a region would cost", "entangle status");
    }
    for loss in &facts.regions {
        let (level, effect, command) = match (loss.serves, loss.keeps_writes) {
            (Some(true), Some(true)) => continue,
            (_, Some(false)) => (Warning, "would lose acknowledged writes", "entangle cluster plan"),
            (Some(false), _) => (Warning, "would cause an outage", "entangle cluster plan"),
            _ => (Unknown, "has an unknown cost", "entangle status"),
        };
        let message = format!("The loss of the region {} {effect} ({}).", loss.region, loss.reasons.join("; "));
        found.add(level, None, message, command, REGION_LOSS);
    }
}

/// The faults of a member that do not change the state of its group.
fn beyond_state(placed: Placed<'_>, status: &MemberStatus, found: &mut Findings) {
    let inspect = placed.command("status --node");
    if status.is_quarantined {
        let message = "This is a restored copy in quarantine. Release it only if it replaces its source for good.";
        found.add(Warning, placed.label(), message, &inspect, "docs/backup.md#a-restored-copy-is-quarantined");
    }
    for witness in &status.witnesses {
        let (level, fault, see) = match &witness.trouble {
            _ if witness.contradicted => {
                (Problem, "reports that the ledger contradicts what it has cosigned".to_owned(), CONTRADICTION)
            }
            Some(trouble) => (Warning, format!("does not cosign: {trouble}"), NOT_COSIGNING),
            None => continue,
        };
        found.add(level, placed.label(), format!("The witness {} {fault}.", witness.name), &inspect, see);
    }
}

/// The links of one member to the others of its group. A peer that has not reported has a finding of its own.
fn links(placed: Placed<'_>, mesh: &Mesh, found: &mut Findings) {
    let own = placed.member;
    let nodes = mesh.topology.iter().flat_map(|topology| &topology.nodes);
    let routes: Vec<_> =
        nodes.filter(|node| node.replica == own.replica).flat_map(|node| node.links.iter().flatten()).collect();
    for peer in placed.listing.members.iter().filter(|peer| peer.replica != own.replica && peer.status.is_ok()) {
        let link = mesh.peers.iter().find(|link| link.replica == peer.replica).filter(|link| link.up);
        let is_detour =
            routes.iter().any(|route| route.replica == peer.replica && route.reason == RouteReason::DirectDown);
        let (name, open) = (&peer.name, "Check its mesh address, and open that port for UDP and TCP.");
        let (level, message) = match link.map(|link| &link.udp_fault) {
            None => (Problem, format!("There is no link to {name}. {open}")),
            Some(_) if is_detour => (Problem, format!("The link to {name} depends on a relay. {open}")),
            Some(Some(UdpFault::SmallMtu)) => {
                (Warning, format!("The link to {name} has fallen back to TCP. Raise the path's MTU to 1,280 bytes."))
            }
            Some(Some(_)) => {
                (Warning, format!("The link to {name} has fallen back to TCP. Open the mesh port for UDP, both ways."))
            }
            Some(None) => continue,
        };
        let command = placed.group.command(&format!("mesh explain {} {}", quoted(&own.name), quoted(name)));
        found.add(level, placed.label(), message, command, FIREWALLS);
    }
    if let Some(error) = mesh.tcp.as_ref().and_then(|tcp| tcp.error.as_ref()) {
        let message =
            format!("The mesh cannot listen for TCP, which it needs where UDP fails ({error}). Free the port.");
        found.add(Warning, placed.label(), message, placed.command("mesh status --node"), FIREWALLS);
    }
}

fn address(placed: Placed<'_>) -> Option<&str> {
    placed.member.record.as_ref().map(|record| record.address.as_str())
}

/// Whether `HOST:PORT` leads every machine to itself.
fn is_local(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let is_own = |ip: IpAddr| ip.to_canonical().is_loopback() || ip.is_unspecified();
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_own)
}

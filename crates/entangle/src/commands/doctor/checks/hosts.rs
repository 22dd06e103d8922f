//! The checks of each member's installation: clocks, certificates, keys and leases.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use api::host::Port;

use super::DAY_S;
use crate::commands::doctor::facts::{Facts, Placed};
use crate::commands::doctor::findings::Level::{Problem, Unknown, Warning};
use crate::commands::doctor::findings::{Findings, Level};
use crate::commands::serve::quoted;
use crate::when;

const CLOCK_OFFSET_MS_MAX: u64 = 300;
const CLUSTER_TIME_OFFSET_MS_MAX: u64 = 60_000;
/// This machine may be a laptop, whose clock is kept less well than a server's.
const LOCAL_OFFSET_MS_MAX: u64 = 5_000;
const CERTIFICATE_LEFT_S_MIN: u64 = 14 * DAY_S;

const CLOCKS: &str = "docs/health.md#clocks";
const EXPIRING: &str = "docs/troubleshooting.md#entanglecertificateexpiring";
const SEAL: &str = "docs/encryption.md#seal-the-keys";
const LEASES: &str = "docs/tuning.md#leases-and-frozen-virtual-machines";
const START_NTP: &str = "timedatectl set-ntp true";

pub(super) fn clocks(facts: &Facts, found: &mut Findings) {
    for (placed, status) in found.reporting(facts) {
        let (Some(clock), Some(host)) = (&status.clock, &status.host) else {
            found.too_old(placed);
            continue;
        };
        // Members agree with each other when all their clocks are wrong, and a single node has nobody to compare with.
        let (began_ms, ended_ms) = status.asked_ms;
        let local_ms = host.now_ms.saturating_sub(ended_ms).max(began_ms.saturating_sub(host.now_ms));
        let (level, fault) = match clock.offset_ms.map(i64::unsigned_abs) {
            _ if clock.wrong => (Problem, "The clock is so wrong that the member is not ready".to_owned()),
            Some(ms) if ms > CLOCK_OFFSET_MS_MAX => {
                let offset = if ms < 2000 { format!("{ms} ms") } else { when::span(ms / 1000) };
                (Warning, format!("The clock differs from those of the other members by {offset}"))
            }
            _ if local_ms > LOCAL_OFFSET_MS_MAX => {
                let offset = when::span(local_ms / 1000);
                (Warning, format!("The clock differs by {offset} from that of the machine that runs this command"))
            }
            _ if clock.cluster_time_offset_ms.unsigned_abs() > CLUSTER_TIME_OFFSET_MS_MAX => {
                let offset = when::span(clock.cluster_time_offset_ms.unsigned_abs() / 1000);
                let message = format!("The cluster time is {offset} from the clock. Read the page before any restart.");
                let see = "docs/troubleshooting.md#entangleclustertimeoffset";
                found.add(Warning, placed.label(), message, placed.command("status --node"), see);
                continue;
            }
            None if placed.listing.members.len() > 1 => {
                let reason = "the member knows the clock of no other member";
                found.unchecked(placed.label(), reason, placed.command("mesh status --node"));
                continue;
            }
            _ => continue,
        };
        found.add(level, placed.label(), format!("{fault}. Turn on NTP where the time is wrong."), START_NTP, CLOCKS);
    }
}

pub(super) fn certificates(facts: &Facts, found: &mut Findings) {
    endpoint_certificate(facts, found);
    private_cas(facts, found);
    for (placed, status) in found.reporting(facts) {
        let mesh_expires_s = status.mesh.as_ref().and_then(|mesh| mesh.certificate_expires_s);
        if let Some((level, expiry)) = mesh_expires_s.and_then(|expires_s| expiry(expires_s, facts.now_ms)) {
            let message = format!(
                "The mesh certificate {expiry}, so the member has failed to renew it. Copy authority.key and \
                 authority.crt from another member's keys directory, and restart it."
            );
            found.add(level, placed.label(), message, placed.restart(), EXPIRING);
        }
        match &status.host {
            Some(host) => host.ports.iter().for_each(|port| port_certificate(placed, port, facts.now_ms, found)),
            None => found.too_old(placed),
        }
    }
}

pub(super) fn keys(facts: &Facts, found: &mut Findings) {
    let reporting = found.reporting(facts);
    let seals: Vec<_> = reporting.iter().filter_map(|(_, status)| status.seal.as_ref().ok()).collect();
    let is_seal_used = seals.iter().any(|seal| seal.sealed);
    for &(placed, status) in &reporting {
        let (label, inspect) = (placed.label(), placed.command("seal status --node"));
        match (&status.seal, status.host.as_ref().map(|host| host.keys_on_data_volume)) {
            (Err(reason), _) => found.unchecked(label, reason, inspect),
            (Ok(seal), _) if seal.state == "sealed" && seal.problem.is_none() => {}
            (Ok(seal), _) if seal.sealed || seal.problem.is_some() => {
                let cause = seal.problem.as_deref().unwrap_or("the member gives no reason");
                let message = format!("The seal of the keys is in the state {}: {cause}", seal.state);
                found.add(Problem, label, message, inspect, "docs/encryption.md#states-of-a-seal");
            }
            (Ok(_), _) if is_seal_used => {
                let message = "The keys are in plain files, which exposes those of the sealed members too.";
                found.add(Problem, label, message, "entangle seal on --key KEY --recovery RECOVERY-KEY", SEAL);
            }
            (Ok(_), Some(Some(true))) => {
                let message = "The keys are in plain files on the volume of the data, so a stolen disk or a snapshot \
                               opens every object and secret. Move the keys directory to a volume of its own, or \
                               configure a key service and seal the keys.";
                let command = "entangle seal on --key KEY --recovery \"$(entangle seal recovery-key recovery.key)\"";
                found.add(Warning, label, message, command, SEAL);
            }
            (Ok(_), Some(Some(false))) => {}
            (Ok(_), Some(None)) => found.unchecked(label, "the member cannot tell which volume has its keys", inspect),
            (Ok(_), None) => found.too_old(placed),
        }
    }
    for group in &facts.groups {
        for (replica, name) in group.listing.iter().flat_map(|listing| &listing.candidates) {
            if !seals.iter().any(|seal| seal.locked_out.contains(replica)) {
                let message = "The node has received the cluster's keys and is no member, so nothing checks them. Add \
                               it, or remove it and delete its directories.";
                let command = group.command(&format!("cluster add {}", quoted(name)));
                found.add(Warning, Some(group.label_of(name)), message, command, SEAL);
            }
        }
    }
}

pub(super) fn leases(facts: &Facts, found: &mut Findings) {
    for (placed, status) in found.reporting(facts) {
        // No other member can write while a single node is frozen.
        if placed.listing.members.len() == 1 || placed.member.is_arbiter || status.may_hold_leases == Some(false) {
            continue;
        }
        let (level, machine) = match status.host.as_ref().map(|host| host.virtual_machine) {
            Some(Some(false)) => continue,
            Some(Some(true)) => (Warning, "runs on a virtual machine"),
            Some(None) => (Unknown, "cannot tell whether its machine is virtual"),
            None => {
                found.too_old(placed);
                continue;
            }
        };
        let message = format!(
            "The member may hold read leases, and {machine}. If the machine is frozen and resumed, it can serve stale \
             reads. Set leases.hold = false, and restart the member."
        );
        found.add(level, placed.label(), message, placed.restart(), LEASES);
    }
}

fn endpoint_certificate(facts: &Facts, found: &mut Findings) {
    let endpoint = &facts.endpoint;
    let (label, inspect) =
        (Some(endpoint.to_string()), format!("curl --verbose --head {}", quoted(&endpoint.to_string())));
    match &facts.endpoint_expires_s {
        None if endpoint.is_loopback() => {}
        None => {
            let message = "The endpoint does not use HTTPS, so others on the network can read objects and new secrets.";
            found.add(Warning, label, message, "entangle login https://HOST", "docs/https.md#proxies");
        }
        Some(Err(reason)) => found.unchecked(label, reason, inspect),
        Some(Ok(expires_s)) => {
            if let Some((level, expiry)) = expiry(*expires_s, facts.now_ms) {
                let message = format!(
                    "The certificate that clients see {expiry}. Replace it at the load balancer, gateway or member \
                     that serves this endpoint."
                );
                found.add(level, label, message, inspect, EXPIRING);
            }
        }
    }
}

/// A client that has pinned one CA cannot reach a member that uses another.
fn private_cas(facts: &Facts, found: &mut Findings) {
    let hosts = facts.members().filter_map(|placed| placed.member.status.as_ref().ok()?.host.as_ref());
    let certificates = hosts.flat_map(|host| &host.ports).filter_map(|port| port.certificate.as_ref());
    let fingerprints: BTreeSet<&str> = certificates.filter_map(|issued| issued.ca_fingerprint.as_deref()).collect();
    if fingerprints.len() > 1 {
        let message = format!(
            "The members use different private CAs ({}), so a client may reach only some of them. Give all members the \
             same private_ca.fingerprint, and restart those that change.",
            Vec::from_iter(fingerprints).join(", ")
        );
        found.add(Problem, None, message, "entangle ca --endpoint URL", "docs/https.md#replace-the-ca");
    }
}

fn port_certificate(placed: Placed<'_>, port: &Port, now_ms: u64, found: &mut Findings) {
    let name = &port.name;
    let Some(certificate) = &port.certificate else {
        // Websites are public, and the console refuses a sign-in from another machine without HTTPS.
        if name == "s3" && !port.listen.parse().is_ok_and(|listen: SocketAddr| listen.ip().is_loopback()) {
            let message = "The S3 port serves other machines without HTTPS, so others on the network can read objects \
                           and new secrets. Set tls = \"private-ca\" in the cluster file, or s3.tls_cert and \
                           s3.tls_key, and restart the member.";
            found.add(Warning, placed.label(), message, placed.restart(), "docs/https.md");
        }
        return;
    };
    let (file, key_file) = (quoted(&certificate.file), quoted(&certificate.key_file));
    match certificate.expires_s.map(|expires_s| expiry(expires_s, now_ms)) {
        Some(None) => {}
        Some(Some((level, expiry))) if certificate.ca_fingerprint.is_some() => {
            let message = format!(
                "The certificate of the {name} port {expiry}, so the member has failed to renew it. Check its clock and \
                 its log, and restart it."
            );
            found.add(level, placed.label(), message, placed.restart(), EXPIRING);
        }
        Some(Some((level, expiry))) => {
            let message = format!(
                "The certificate of the {name} port {expiry}. Replace its files on the host; no restart is needed."
            );
            found.add(level, placed.label(), message, format!("cp NEW-CERT {file} && cp NEW-KEY {key_file}"), EXPIRING);
        }
        None => {
            let reason = format!("the member cannot read the dates of the certificate of its {name} port");
            found.unchecked(placed.label(), &reason, format!("openssl x509 -noout -dates -in {file}"));
        }
    }
}

/// The level and the words for a certificate that has expired or soon will.
fn expiry(expires_s: u64, now_ms: u64) -> Option<(Level, String)> {
    let at = when::format(expires_s.saturating_mul(1000));
    match expires_s.checked_sub(now_ms / 1000) {
        None => Some((Problem, format!("expired at {at}"))),
        Some(left_s) => (left_s < CERTIFICATE_LEFT_S_MIN).then(|| (Warning, format!("expires at {at}"))),
    }
}

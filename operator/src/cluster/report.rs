//! The status of an EntangleCluster.

use std::collections::BTreeMap;

use api::health::{ClusterHealth, HealthState};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::runtime::events::EventType;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;

use super::observe::Observation;
use super::site::Site;
use super::{backup, perform};
use crate::crd::ClusterStatus;
use crate::error::Error;
use crate::kubernetes::{condition, secret_text};
use crate::plan::{self, FLOOR, FULL_FLOOR, Step};
use crate::pods;

const BACKUP: &str = "BackupSucceeded";
const SPREAD: &str = "SpreadAcrossNodes";
const CERTIFICATE: &str = "CertificateCoversNames";

/// Writes everything but the condition `Stalled`.
pub async fn update(site: &Site<'_>, found: &Observation, step: Step, status: &mut ClusterStatus) -> Result<(), Error> {
    status.ready_members = found.pods.iter().filter(|pod| pods::is_ready(pod)).count() as u32;
    status.arbiters = found.seen.store.as_ref().map_or(status.arbiters, |store| store.arbiter_count as u32);
    let mut verdicts = vec![match &found.members {
        Ok(members) => {
            (status.members, status.faults, status.cluster_version) =
                (members.members.len() as u32, members.faults, members.logic);
            ("Available", true, "Quorum", "The store accepts reads and writes".to_owned())
        }
        Err(error) => ("Available", false, "NoResponse", error.to_string()),
    }];
    let health = found.members.as_ref().ok().and_then(|members| members.health.as_ref()?.cluster.as_ref());
    verdicts.push(health_verdict(health));
    let (reason, message) = perform::describe(site, step);
    verdicts.push(("Progressing", step != Step::Settled, reason, message));
    verdicts.push(match found.seen.store.as_ref().map(|store| plan::target(&found.seen, store)) {
        Some(target) if target > found.seen.desired => {
            let message = format!(
                "Keeping {target} members here: with fewer than {FLOOR} in all, or {FULL_FLOOR} full members, the store tolerates no failure"
            );
            ("ScalingLimited", true, "QuorumFloor", message)
        }
        _ => ("ScalingLimited", false, "WithinLimits", String::new()),
    });
    let previous = status.conditions.iter().find(|old| old.type_ == BACKUP);
    if let Some((is_healthy, reason, message)) = backup::health(site, previous).await? {
        verdicts.push((BACKUP, is_healthy, reason, message));
    }
    // A failure is returned only at the end, so that the other conditions are current.
    let mut outcome = Ok(());
    if let Some(secret) = &site.cluster.spec.tls_secret {
        verdicts.push(match missing_name(site, secret).await {
            Ok(None) => (CERTIFICATE, true, "Covered", String::new()),
            Ok(Some(advice)) => (CERTIFICATE, false, "NameMissing", advice),
            Err(error) => {
                let message = error.to_string();
                outcome = Err(error);
                (CERTIFICATE, false, "SecretUnreadable", message)
            }
        });
    }
    if step == Step::Settled {
        status.image = Some(site.image().to_owned());
        verdicts.push(match crowded_node(&found.pods, status.faults) {
            None => (SPREAD, true, "Spread", String::new()),
            Some((node, count)) => {
                let advice = format!("Add nodes, and then move members of {} there", site.cluster.name_any());
                (
                    SPREAD,
                    false,
                    "QuorumOnOneNode",
                    format!("{count} members run on the node {node}, so its failure stops the store. {advice}"),
                )
            }
        });
    }
    let before = std::mem::take(&mut status.conditions);
    for (type_, holds, reason, message) in verdicts {
        let is_news = !before.iter().any(|old| old.type_ == type_ && old.reason == reason);
        if !holds && is_news && [SPREAD, CERTIFICATE].contains(&type_) {
            site.context.event(site.cluster, EventType::Warning, reason, &message).await;
        }
        status.conditions.push(condition(site.cluster, &before, type_, holds, (reason, &message)));
    }
    // While pods come and go, the last verdict stands.
    status.conditions.extend(before.into_iter().filter(|old| old.type_ == SPREAD && step != Step::Settled));
    outcome
}

/// The condition `Healthy`, which covers all groups of the store.
fn health_verdict(health: Option<&ClusterHealth>) -> (&'static str, bool, &'static str, String) {
    let Some(health) = health else {
        return ("Healthy", false, "Unknown", "The store does not report its health".to_owned());
    };
    let reason = match health.state {
        HealthState::Healthy => "Healthy",
        HealthState::Degraded => "Degraded",
        HealthState::Unavailable => "Unavailable",
        HealthState::Unknown | HealthState::Other(_) => "Unknown",
    };
    let problems =
        health.groups.iter().filter_map(|group| Some(format!("{}: {}", group.name, group.problems.first()?)));
    ("Healthy", health.state == HealthState::Healthy, reason, problems.take(10).collect::<Vec<_>>().join("; "))
}

/// What to do, if the certificate in `secret` lacks a name.
async fn missing_name(site: &Site<'_>, secret: &str) -> Result<Option<String>, Error> {
    let chain = secret_text(&site.namespace.secret(secret).await?, "tls.crt")?;
    let (service, members) = (site.service_host(), site.member_host("*"));
    let name = uncovered(&chain, [service.clone(), site.member_host(&site.member(1))]);
    Ok(name.map(|name| {
        format!("The certificate in {secret} is not valid for {name}; issue it for {service} and {members}")
    }))
}

/// A node that runs more members than may fail, and their number. A store that tolerates no failure has none.
fn crowded_node(members: &[Pod], faults: u32) -> Option<(&str, u32)> {
    let mut counts = BTreeMap::new();
    for node in members.iter().filter_map(|pod| pod.spec.as_ref()?.node_name.as_deref()) {
        *counts.entry(node).or_insert(0) += 1;
    }
    counts.into_iter().find(|(_, count)| faults > 0 && *count > faults)
}

/// The first of `names` for which the first certificate of `chain` is not valid.
fn uncovered(chain: &str, names: [String; 2]) -> Option<String> {
    let leaf = CertificateDer::from_pem_slice(chain.as_bytes()).ok();
    let leaf = leaf.as_ref().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
    names.into_iter().find(|name| match (&leaf, ServerName::try_from(name.as_str())) {
        (Some(leaf), Ok(name)) => rustls::client::verify_server_name(leaf, &name).is_err(),
        _ => true,
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_node_is_crowded_if_its_failure_stops_the_store() {
        let on = |node| from_value::<Pod>(json!({ "spec": { "containers": [], "nodeName": node } })).unwrap();
        assert_eq!(crowded_node(&["a", "b", "c"].map(on), 1), None);
        assert_eq!(crowded_node(&["a", "b", "b"].map(on), 1), Some(("b", 2)));
        assert_eq!(crowded_node(&["a", "a", "b", "b", "c"].map(on), 2), None);
        assert_eq!(crowded_node(&["a"].map(on), 0), None);
    }
}

//! The part of `entangle scrub` that has every member check and repair its state, inline bodies and ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use types::ReplicaId;

use super::reach::Reach;
use super::{Affected, Condition, Findings, NAMED_MAX, peers};
use crate::config::Engine;
use crate::group::handle::Group;
use crate::net::repair::{Checking, MetadataReport};
use crate::net::requests::{AskError, Request};

const POLL_EVERY: Duration = Duration::from_millis(100);

/// What the members have found in their states and ledgers.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct MetadataTotals {
    /// Members that have checked theirs.
    pub members: u32,
    /// Bytes that they read.
    pub bytes: u64,
    /// Damaged files, inline bodies and ledger tiles.
    pub damaged: u64,
    /// Those that were repaired.
    pub repaired: u64,
}

/// Adds the members' results to `findings`. With a `scope`, damaged objects outside it are not reported.
pub(crate) async fn check(group: &Group, scope: Option<&(String, String)>, findings: &Mutex<Findings>) {
    if group.host.config.engine != Engine::Dace {
        return;
    }
    let members = group.members.current().members.clone();
    let checks: Vec<_> = members.iter().map(|member| check_member(group, *member)).collect();
    let reports = join_all(checks).await;
    // If the sources of a fork cannot be read, everything is reported.
    let reach = scope.and_then(|scope| group.state.read(|rows| Reach::of(rows, scope)).ok());
    let is_inside = |bucket: &str, key: &str| reach.as_ref().is_none_or(|reach| reach.may_cover(bucket, key));
    let (mut findings, mut totals) = (findings.lock(), MetadataTotals::default());
    let lost = reports.iter().map(|report| {
        report.as_ref().ok().map(|report| report.lost_entries.iter().flatten().copied().collect::<BTreeSet<u64>>())
    });
    findings.lost_entries = lost.reduce(|all, one| Some(&all? & &one?)).flatten();
    findings.lost_bodies = reports
        .iter()
        .map(|report| {
            report.as_ref().ok()?.lost_bodies.as_ref().map(|lost| lost.iter().copied().collect::<BTreeSet<_>>())
        })
        .collect();
    findings.member_reports = reports.iter().flatten().cloned().collect();
    let identify = |object: &Affected| (object.bucket.clone(), object.key.clone(), object.version.clone());
    let mut named: BTreeSet<_> = findings.objects.iter().map(identify).collect();
    let (damaged_at, mut accepted) = (count_members(&findings.member_reports), Vec::new());
    for (member, report) in members.iter().zip(reports) {
        let report = match report {
            Ok(report) => report,
            Err(error) => {
                findings.problem(&format_args!("member {member} has not checked its state and ledger: {error}"));
                continue;
            }
        };
        totals.members += 1;
        totals.bytes += report.bytes;
        totals.damaged += report.damaged;
        totals.repaired += report.repaired;
        report.problems.iter().for_each(|problem| findings.problem(&format_args!("member {member}: {problem}")));
        accepted.extend(report.accepted.unwrap_or_default());
        for place in report.unrepaired {
            // Another member may have a good copy that could not be fetched.
            let is_everywhere = damaged_at.get(&place) == Some(&members.len());
            let (bucket, key, version, upload) = place;
            let is_lost = is_everywhere && (members.len() == 1 || !bucket.is_empty());
            let condition = if is_lost { Condition::Lost } else { Condition::Unavailable };
            let key = if bucket.is_empty() { format!("{key} of member {member}") } else { key };
            let object = Affected { bucket, key, version, upload, condition };
            let is_outside = !is_inside(&object.bucket, &object.key);
            if (is_outside && !object.bucket.is_empty()) || !named.insert(identify(&object)) {
                continue;
            }
            *if is_lost { &mut findings.report.lost } else { &mut findings.report.unavailable } += 1;
            if findings.objects.len() < NAMED_MAX {
                findings.objects.push(object);
            }
        }
    }
    for (bucket, key, version) in accepted {
        let is_inside = is_inside(&bucket, &key);
        let object = Affected { bucket, key, version, upload: false, condition: Condition::Lost };
        if is_inside && findings.objects.len() < NAMED_MAX && named.insert(identify(&object)) {
            findings.objects.push(object);
        }
    }
    findings.metadata = Some(totals);
}

/// How many members have read each unrepaired place and found it damaged.
fn count_members(reports: &[MetadataReport]) -> BTreeMap<(String, String, String, bool), usize> {
    let mut counts = BTreeMap::new();
    for report in reports {
        let unreadable = report.unreadable.as_deref().unwrap_or_default();
        let damaged = (0..).zip(&report.unrepaired).filter(|(position, _)| unreadable.binary_search(position).is_err());
        for place in damaged.map(|(_, place)| place.clone()).collect::<BTreeSet<_>>() {
            *counts.entry(place).or_default() += 1;
        }
    }
    counts
}

async fn check_member(group: &Group, member: ReplicaId) -> Result<MetadataReport, AskError> {
    let mut ticket = None;
    loop {
        match peers::ask(group, member, &Request::check_metadata(ticket)).await? {
            Checking { report: Some(report), .. } => return Ok(report),
            Checking { ticket: issued, .. } => ticket = Some(issued),
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

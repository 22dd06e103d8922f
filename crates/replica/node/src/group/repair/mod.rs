//! Repair passes. A pass joins the catalog with the contents of all members and vaults, writes what is missing, and removes
//! what is surplus. Background repair, `entangle scrub`, membership changes and vault removal all run one.
//!
//! Passes may run concurrently on any members: writing a copy is idempotent, and `blobs::surplus` and `retire` explain
//! why removals are safe.

pub(crate) mod census;
mod inventory;
mod mend;
pub(crate) mod metadata;
mod moved;
pub(crate) mod peers;
mod pieces;
pub(crate) mod pulse;
pub(crate) mod reports;
mod retire;
mod shards;
mod spool;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bodies::chunk::WireChunk;
use catalog::query::{self, BodyOwner};
use dace::Membership;
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use types::object::PlacementId;
use types::state::ReadError;
use types::{OrderKey, ReplicaId};

use crate::error::WriteError;
use crate::group::handle::Group;
use crate::host::lifetime::Stopping;
use crate::host::pacing::RateLimit;
use crate::host::{Host, clock, progress};
use crate::net::repair::{MetadataReport, Report};
use crate::net::requests::{Ask, Request};
use census::Tally;
use inventory::{Inventory, Tracked};
use mend::Mender;
pub use metadata::MetadataTotals;
use reports::Reports;

/// Chunks that are checked or copied at once.
const CHUNKS_AT_ONCE: usize = 8;
/// Chunks between two rounds of removals.
const BATCH_CHUNKS: usize = 256;
/// Objects that a pass names; it counts the others.
const NAMED_MAX: usize = 10_000;
/// Beyond this many, an object with several bad parts is counted once for each.
const DISTINCT_MAX: usize = 1_000_000;

/// What a pass is for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// Background repair: rate-limited, and it waits for members that have only just become unreachable.
    Repair,
    /// Reads the pieces in external vaults of the bodies whose ID begins with this byte.
    VerifyVaults(u8),
    /// Reads every copy under a bucket and key prefix, or everywhere, and repairs at once.
    Scrub(Option<(String, String)>),
    /// Gives these full members the copies that a fault tolerance of `f` needs. Removes nothing. The copies of
    /// the second list of members do not count.
    Members(Vec<ReplicaId>, u32, Vec<ReplicaId>),
    /// Moves bodies off this vault, and counts the objects that still depend on it. Removes nothing.
    Without(String),
    /// Lists the members, to learn which of them are needed to read all objects. Writes and removes nothing.
    /// The copies of this member do not count.
    Assess(Option<ReplicaId>),
    /// Fetches from the repository of a restore the bodies whose IDs begin with these bytes, at full speed. Removes nothing.
    Fill(u8, u8),
}

/// How an object stands, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// It is where its placement says.
    Healthy,
    /// It has enough redundancy elsewhere.
    Moving,
    /// It is readable, with too little redundancy.
    UnderReplicated,
    /// It is read from the repository from which the cluster was restored.
    Restoring,
    /// No good copy is on the members and vaults that could be reached.
    Unavailable,
    /// No good copy is anywhere.
    Lost,
}

/// An object that a pass could not repair.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize)]
pub struct Affected {
    /// Its bucket.
    pub bucket: String,
    /// Its key.
    pub key: String,
    /// Its version ID, or the upload ID.
    pub version: String,
    /// It is a multipart upload in progress.
    pub upload: bool,
    /// What is wrong.
    pub condition: Condition,
}

/// What a pass has found so far.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub struct Findings {
    /// The totals.
    #[serde(flatten)]
    pub report: Report,
    /// Lost and unavailable objects, and for a change also the others in its way; at most 10,000.
    pub objects: Vec<Affected>,
    /// Why members or vaults could not be listed or written; at most 20.
    pub problems: BTreeSet<String>,
    /// What a scrub has found in the members' states and ledgers, once it has come to them.
    pub metadata: Option<MetadataTotals>,
    /// The chunks without a good copy, which a backup may have; at most 10,000.
    #[serde(skip)]
    pub(crate) lost_chunks: Vec<WireChunk>,
    /// The chunks whose loss was accepted before the pass, and those of them that still have no good copy.
    #[serde(skip)]
    pub(crate) accepted_before: BTreeSet<(PlacementId, u32)>,
    #[serde(skip)]
    pub(crate) accepted_chunks: BTreeSet<(PlacementId, u32)>,
    /// The ledger entries that are damaged at every member; `None` unless every member has checked its files.
    #[serde(skip)]
    pub(crate) lost_entries: Option<BTreeSet<u64>>,
    /// The inline bodies of which each member has no good copy; `None` unless every member has checked its own.
    #[serde(skip)]
    pub(crate) lost_bodies: Option<Vec<BTreeSet<(PlacementId, u32)>>>,
    /// What each member has reported of its own files.
    #[serde(skip)]
    pub(crate) member_reports: Vec<MetadataReport>,
    /// A member, a disk or a vault could not be listed, or a copy could not be read.
    #[serde(skip)]
    pub(crate) is_partial: bool,
    /// Ends the pass between two batches. Dropping the pass instead could release a fence while a copy is being removed.
    #[serde(skip)]
    pub(crate) is_cancelled: bool,
    #[serde(skip)]
    counted: HashSet<(OrderKey, Condition)>,
    #[serde(skip)]
    named: HashSet<(OrderKey, Condition)>,
}

impl Findings {
    /// The first few objects and the reasons, for an error message.
    pub(crate) fn summary(&self) -> String {
        let report = &self.report;
        let count = report.lost + report.unavailable + report.under_replicated + report.moving;
        let name = |object: &Affected| {
            let condition = match object.condition {
                Condition::Lost => "lost",
                Condition::Unavailable => "no good copy can be reached",
                _ => "could not be copied",
            };
            if object.bucket.is_empty() {
                return format!("{} ({condition})", object.key);
            }
            format!("s3://{}/{} (version {}, {condition})", object.bucket, object.key.escape_debug(), object.version)
        };
        let mut parts: Vec<String> = self.objects.iter().take(10).map(name).collect();
        if count > parts.len() as u64 {
            parts.push(format!("{} more, see `entangle scrub`", count - parts.len() as u64));
        }
        [parts.join(", ")].into_iter().chain(self.problems.iter().take(3).cloned()).collect::<Vec<_>>().join("; ")
    }

    fn problem(&mut self, problem: &dyn std::fmt::Display) {
        if self.problems.len() < 20 {
            self.problems.insert(problem.to_string());
        }
    }

    fn add(&mut self, owner: &BodyOwner, condition: Condition, names_all: bool) {
        if condition == Condition::Healthy || self.counted.contains(&(owner.order, condition)) {
            return;
        }
        if self.counted.len() < DISTINCT_MAX {
            self.counted.insert((owner.order, condition));
        }
        *match condition {
            Condition::Healthy | Condition::Moving => &mut self.report.moving,
            Condition::UnderReplicated => &mut self.report.under_replicated,
            Condition::Restoring => self.report.restoring.get_or_insert_default(),
            Condition::Unavailable => &mut self.report.unavailable,
            Condition::Lost => &mut self.report.lost,
        } += 1;
        if owner.bucket.is_empty() {
            let segments = self.report.segments.get_or_insert_default();
            match condition {
                Condition::Lost => segments.lost += 1,
                Condition::Unavailable => segments.unavailable += 1,
                Condition::UnderReplicated => segments.under_replicated += 1,
                Condition::Restoring => segments.restoring += 1,
                Condition::Healthy | Condition::Moving => {}
            }
        }
        if names_all || condition >= Condition::Unavailable {
            self.name(owner, condition);
        }
    }

    fn name(&mut self, owner: &BodyOwner, condition: Condition) {
        if self.objects.len() < NAMED_MAX && self.named.insert((owner.order, condition)) {
            let (bucket, key, version) = (owner.bucket.clone(), owner.key.clone(), owner.version());
            self.objects.push(Affected { bucket, key, version, upload: owner.is_upload, condition });
        }
    }
}

/// Why a pass did not end.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PassError {
    #[error(transparent)]
    Node(#[from] WriteError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("member {0} cannot list its vault; repair needs this build on all members")]
    Outdated(ReplicaId),
    #[error("it was cancelled")]
    Cancelled,
}

impl From<Stopping> for PassError {
    fn from(_: Stopping) -> Self {
        Self::Node(WriteError::Stopping)
    }
}

/// Limits the bytes per second that background work has each member move.
pub(crate) struct Pacer {
    rate: u64,
    limits: Mutex<BTreeMap<ReplicaId, Arc<RateLimit>>>,
}

impl Pacer {
    pub(crate) fn new(rate: u64) -> Self {
        Self { rate, limits: Mutex::default() }
    }

    pub(crate) async fn admit(&self, member: ReplicaId, len: u64) {
        let new = || Arc::new(RateLimit::new(Some(self.rate)));
        let limit = self.limits.lock().entry(member).or_insert_with(new).clone();
        limit.admit(len).await;
    }
}

/// Runs `work` unless the node stops first.
pub(crate) async fn while_running<T>(host: &Host, work: impl Future<Output = T>) -> Result<T, WriteError> {
    host.lifetime.unless_stopped(work).await.map_err(|_| host.stop_error())
}

/// Runs a pass, and keeps `findings` current meanwhile.
pub(crate) fn run<'a>(
    group: &'a Group,
    purpose: &'a Purpose,
    findings: &'a Mutex<Findings>,
) -> futures::future::BoxFuture<'a, Result<(), PassError>> {
    Box::pin(async move { while_running(&group.host, Box::pin(pass(group, purpose, findings))).await? })
}

async fn pass(group: &Group, purpose: &Purpose, findings: &Mutex<Findings>) -> Result<(), PassError> {
    let pacer = matches!(purpose, Purpose::Repair | Purpose::VerifyVaults(_))
        .then(|| Pacer::new(group.host.config.storage.rate));
    let (mut first, last) = match *purpose {
        Purpose::VerifyVaults(prefix) => (prefix, prefix),
        Purpose::Fill(first, last) => (first, last),
        _ => (0, u8::MAX),
    };
    findings.lock().report.running_percent = Some(0);
    let reports = match purpose {
        _ if group.blobs.vaults()?.handles.is_empty() => Reports::default(),
        Purpose::Repair => Reports::update_survey(group).await?,
        Purpose::VerifyVaults(_) | Purpose::Scrub(_) => Reports::gather(group, true).await,
        Purpose::Members(..) | Purpose::Without(_) | Purpose::Assess(_) | Purpose::Fill(..) => Reports::default(),
    };
    let mut tally = match purpose {
        Purpose::Repair | Purpose::Scrub(None) | Purpose::Assess(_) => Some(Tally::begin(group).await),
        _ => None,
    };
    let mut scan = None;
    loop {
        let is_first = scan.is_none();
        let inventory = Inventory::take(group, purpose, first..=last, &mut scan, findings).await?;
        findings.lock().is_partial |= !inventory.is_complete();
        if is_first {
            findings.lock().accepted_before = group.state.read(|rows| query::accepted_losses(rows))?;
        }
        tally.iter_mut().for_each(|tally| tally.note_listings(&inventory));
        let mender = Mender::new(group, purpose, &inventory, &reports, pacer.as_ref(), findings);
        let mut bodies = inventory.bodies.values();
        loop {
            if findings.lock().is_cancelled {
                return Err(PassError::Cancelled);
            }
            let mut batch: Vec<(&Tracked, u32)> = Vec::new();
            while batch.len() < BATCH_CHUNKS
                && let Some(body) = bodies.next()
            {
                batch.extend((0..).take(body.found.len()).map(|index| (body, index)));
            }
            let Some(&(end, _)) = batch.last() else { break };
            let work: Vec<_> = batch.iter().map(|(body, index)| mender.mend(body, *index)).collect();
            let conditions: Vec<Condition> =
                stream::iter(work).buffered(CHUNKS_AT_ONCE).inspect(|_| progress::advance()).collect().await;
            // Outdated metadata refers to bodies that are rightly gone.
            if conditions.contains(&Condition::Unavailable) {
                group.readiness.check_soon().await?;
            }
            let (outcomes, repaired) = (mender.take_outcomes(), findings.lock().report.repaired);
            if let Some(tally) = &mut tally {
                tally.add(outcomes, repaired).await;
            }
            mender.retire().await;
            progress::reach_prefix(end.placement.id.0[0]);
            record(&mut findings.lock(), purpose, &batch, &conditions, inventory.vaults.backup.is_some());
            findings.lock().report.running_percent = u8::try_from(u32::from(end.placement.id.0[0]) * 100 / 256).ok();
        }
        let unsettled = mender.take_unsettled();
        if *purpose == Purpose::Repair {
            group.blobs.health.survey.lock().unsettled.merge(unsettled);
        } else if !unsettled.bodies.is_empty() {
            let prefixes: BTreeSet<u8> =
                unsettled.bodies.iter().map(|body| body.0[0]).chain(unsettled.prefixes).collect();
            reports::relist(group, prefixes.into_iter().collect()).await;
        }
        // These passes call a chunk healthy without replacing all of its bad copies.
        let keeps_suspects = matches!(purpose, Purpose::Assess(_) | Purpose::Fill(..) | Purpose::Members(..));
        let cleared = if keeps_suspects { Vec::new() } else { mender.cleared() };
        for batch in cleared.chunks(1000) {
            tell(group, &inventory.membership, &Request::clear(batch.to_vec())).await;
        }
        if inventory.last == last {
            break;
        }
        first = inventory.last + 1;
    }
    let report = &mut findings.lock().report;
    for (name, load) in report.vault_loads.iter_mut().flatten() {
        let own = group.identity.replica;
        let (reader, is_remote) = reports.reader(name, own).unwrap_or((own, true));
        (load.reader, load.is_remote) = (reader.0, is_remote);
    }
    report.census = tally.map(Tally::finish);
    (report.checked_ms, report.running_percent) = (clock::now().wall_ns / 1_000_000, None);
    Ok(())
}

fn record(
    findings: &mut Findings,
    purpose: &Purpose,
    batch: &[(&Tracked, u32)],
    conditions: &[Condition],
    is_restoring: bool,
) {
    let mut worst: BTreeMap<PlacementId, (&Tracked, Condition)> = BTreeMap::new();
    for ((body, index), condition) in batch.iter().zip(conditions) {
        if let Some(chunk) = body.chunk(*index) {
            if *condition == Condition::Lost && findings.lost_chunks.len() < NAMED_MAX {
                findings.lost_chunks.push(chunk);
            }
            if *condition >= Condition::Unavailable && findings.accepted_before.contains(&(chunk.placement, *index)) {
                findings.accepted_chunks.insert((chunk.placement, *index));
                if matches!(purpose, Purpose::Scrub(_)) {
                    body.owners.iter().for_each(|owner| findings.name(owner, Condition::Lost));
                }
                continue;
            }
            // What the repository of a restore lacks has not been fetched either.
            if *condition == Condition::Restoring || (is_restoring && *condition == Condition::Lost) {
                *findings.report.restoring_bytes.get_or_insert_default() += u64::from(chunk.chunk.len);
            }
        }
        let known = worst.entry(body.placement.id).or_insert((body, *condition));
        known.1 = known.1.max(*condition);
    }
    for (body, condition) in worst.into_values() {
        findings.report.bodies += 1;
        findings.report.bytes += body.placement.len();
        for owner in &body.owners {
            findings.add(owner, condition, matches!(purpose, Purpose::Members(..) | Purpose::Without(_)));
        }
    }
}

/// Sends a request to all members, this one included, and ignores the responses.
pub(crate) async fn tell(group: &Group, membership: &Arc<Membership>, request: &Ask<bool>) {
    let asked: Vec<_> = membership.members.iter().map(|member| peers::ask(group, *member, request)).collect();
    let _ = tokio::time::timeout(Duration::from_secs(5), futures::future::join_all(asked)).await;
}

/// Shares a report with all members.
pub(crate) async fn publish(group: &Group, report: Report) {
    tell(group, &group.members.current(), &Request::publish(Box::new(report))).await;
}

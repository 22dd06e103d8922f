//! What a pass has found so far, for those who wait for it.

use std::collections::{BTreeSet, HashSet};

use bodies::chunk::WireChunk;
use catalog::query::BodyOwner;
use placement::repair::Condition;
use types::OrderKey;
use types::object::PlacementId;

use super::metadata::MetadataTotals;
use crate::net::repair::{MetadataReport, Report};

/// Objects that a pass names; it counts the others.
pub(super) const NAMED_MAX: usize = 10_000;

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
    #[serde(serialize_with = "name_of")]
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
    /// The first byte of the IDs with which the pass begins. A pass that begins after 0 makes no census.
    #[serde(skip)]
    pub(crate) first_prefix: u8,
    /// The pass has finished all lower first bytes.
    #[serde(skip)]
    pub(crate) next_prefix: u16,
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

    pub(super) fn problem(&mut self, problem: &dyn std::fmt::Display) {
        if self.problems.len() < 20 {
            self.problems.insert(problem.to_string());
        }
    }

    pub(super) fn name(&mut self, owner: &BodyOwner, condition: Condition) {
        if self.objects.len() < NAMED_MAX && self.named.insert((owner.order, condition)) {
            let (bucket, key, version) = (owner.bucket.clone(), owner.key.clone(), owner.version());
            self.objects.push(Affected { bucket, key, version, upload: owner.is_upload, condition });
        }
    }
}

fn name_of<S: serde::Serializer>(condition: &Condition, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(match condition {
        Condition::Healthy => "healthy",
        Condition::Moving => "moving",
        Condition::UnderReplicated => "under_replicated",
        Condition::Restoring => "restoring",
        Condition::Unavailable => "unavailable",
        Condition::Lost => "lost",
    })
}

//! What steps leave for later ones, outside the model.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use client::{MultipartUpload, Part, Request};
use serde_json::Value as Json;
use testkit::issuer::Issuer;

use super::deployment::Deployment;
use super::deployment::s3::Reply;
use super::model::Model;
use super::model::object::Version;
use super::relay::Relay;

#[derive(Default)]
pub(super) struct Memory {
    pub(super) uploads: VecDeque<Upload>,
    /// The latest acknowledged writes, which a client may still retry.
    pub(super) writes: VecDeque<Sent>,
    /// The buckets whose events are replayed.
    pub(super) subscribed: BTreeSet<String>,
    pub(super) erasures: Vec<Erasure>,
    /// The kept backups, oldest first.
    pub(super) backups: Vec<Backup>,
    /// The stores to import from.
    pub(super) sources: BTreeMap<usize, Deployment>,
    /// The sizes that each source has had under each key.
    pub(super) offered: BTreeMap<(usize, String), Vec<u64>>,
    /// The sizes that a source has stored with SSE-KMS.
    pub(super) offered_with_kms: BTreeSet<u64>,
    /// What each group tolerated before the present faults.
    pub(super) tolerances: BTreeMap<String, Json>,
    /// A bucket has been given a placement without a code.
    pub(super) has_plain_placement: bool,
    /// A bucket has been given a code that needs more disks than one node has.
    pub(super) has_wide_code: bool,
    /// A code on the members may be in use.
    pub(super) has_member_code: bool,
    /// A placement may be in use that leaves a single node degraded: a number of copies, or the code for two centres.
    pub(super) needs_several_members: bool,
    /// Small bodies may have been stored like large ones.
    pub(super) has_lowered_inline_limit: bool,
    /// For the number of each node that was made an arbiter, the placement IDs of its group's bodies at that time.
    pub(super) bodies_at_demotion: BTreeMap<u32, BTreeSet<String>>,
    /// The text of the first cluster key.
    pub(super) cluster_key: String,
    pub(super) forks: usize,
    /// The groups that have taken part in a move. Their ledgers have the receipts of objects that are now elsewhere.
    pub(super) movers: BTreeSet<String>,
    /// The OpenID provider of the consoles.
    pub(super) issuer: Option<Issuer>,
    /// Present in a plan with the feature `replication`.
    pub(super) target: Option<Target>,
}

/// The store that has the copies of buckets.
pub(super) struct Target {
    pub(super) store: Deployment,
    /// The cluster reaches the store only through this.
    pub(super) relay: Relay,
    /// Whether the rules select SSE-KMS objects.
    pub(super) has_kms: bool,
}

pub(super) struct Erasure {
    pub(super) bucket: String,
    pub(super) key: String,
    /// One for each group in which it runs.
    pub(super) ids: Vec<String>,
}

pub(super) struct Upload {
    pub(super) upload: MultipartUpload,
    pub(super) parts: Vec<Part>,
    pub(super) version: Version,
}

#[derive(Clone)]
pub(super) struct Sent {
    pub(super) actor: &'static str,
    pub(super) bucket: String,
    pub(super) key: String,
    pub(super) request: Request,
    pub(super) reply: Reply,
}

#[derive(Clone)]
pub(super) struct Backup {
    pub(super) id: String,
    pub(super) groups: Vec<String>,
    /// Every state from its start to its end.
    pub(super) states: Vec<Model>,
    /// Whether a bucket was moving, so that the states do not know its location.
    pub(super) is_of_move: bool,
}

//! What a group tells the root before a move is planned (`docs/internals/formats/moves.md`).

use std::collections::BTreeMap;

use catalog::usage::keys::{Need, ServiceKey};
use minicbor::{Decode, Encode};
use types::storage::Rule;

use super::health::GroupVerdict;

/// The state of a group that is to give or to take buckets.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Survey {
    /// Its health, apart from KMS keys.
    #[n(0)]
    pub health: GroupVerdict,
    /// The bytes that moves may still store on all its full members together.
    #[n(1)]
    pub free_len: u64,
    /// Whether it can acknowledge witnessed writes.
    #[n(2)]
    pub has_witnesses: bool,
    /// One entry for each bucket in the call.
    #[n(3)]
    pub buckets: Vec<BucketSurvey>,
    /// An estimate of the bytes of its ledger, with those that it has inherited.
    #[n(4)]
    pub ledger_len: u64,
    /// The KMS keys that a member cannot use, each with `true` if no member can. Absent before release 0.5.0.
    #[n(5)]
    pub unusable_keys: Option<BTreeMap<String, bool>>,
    /// The KMS keys that the buckets in the call need. Absent while the node counts, and before release 0.6.0.
    #[n(6)]
    pub needed_keys: Option<Vec<(ServiceKey, Need)>>,
}

/// What the members of a group have made of some data keys.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct KeyTrial {
    /// Members that have unwrapped all.
    #[n(0)]
    pub opened: u32,
    /// Members that could not.
    #[n(1)]
    pub failed: u32,
    /// Members without a response.
    #[n(2)]
    pub unasked: u32,
}

/// How a group stores a bucket, or would store it.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct BucketSurvey {
    /// The bytes that it has of the bucket, with those of its history; `None` while it counts.
    #[n(0)]
    pub len: Option<u64>,
    /// The bucket's own placement there.
    #[n(1)]
    pub rule: Option<Rule>,
    /// What the bucket survives there.
    #[n(2)]
    pub redundancy: Redundancy,
    /// The bytes on the members for each byte of a large body.
    #[n(3)]
    pub overhead: f64,
    /// Why the group can neither give nor take the bucket.
    #[n(4)]
    pub obstacle: Option<String>,
}

/// The failures that a bucket survives while its group is intact.
#[derive(Clone, Copy, Debug, Default, Encode, Decode)]
pub struct Redundancy {
    /// Members.
    #[n(0)]
    pub members: u32,
    /// Regions of members.
    #[n(1)]
    pub regions: u32,
    /// Copies or shards of a large body.
    #[n(2)]
    pub pieces: u32,
    /// Whether large bodies survive the loss of a region.
    #[n(3)]
    pub bodies_survive_region: bool,
}

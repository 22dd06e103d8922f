//! Commands that make, remove and version buckets. What else is set of a bucket is in [`crate::attributes`].

use minicbor::{Decode, Encode};

use crate::GroupId;
use crate::attributes::{CannedAcl, Ownership, is_default};

/// See [`Op::CreateBucket`](super::Op::CreateBucket).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct CreateBucket {
    /// Its name; the gateway has checked the naming rules.
    #[n(0)]
    pub bucket: String,
    /// Its `LocationConstraint`. Informational until the cluster has a [location](crate::groups::Location).
    #[n(1)]
    pub region: Option<String>,
    /// Whether its objects can be locked; versioning is on then. From version 3 of the logic on.
    #[cbor(n(2), skip_if = "is_default")]
    pub lock: bool,
    /// Who may list it or write to it. From version 3 of the logic on.
    #[cbor(n(3), skip_if = "is_default")]
    pub acl: CannedAcl,
    /// Whether ACLs count in it. From version 3 of the logic on.
    #[cbor(n(4), skip_if = "is_default")]
    pub ownership: Ownership,
    /// Groups that have just failed to respond, and must not get the bucket. From cluster version 7.
    #[cbor(n(5), skip_if = "is_default")]
    pub unreachable: Vec<GroupId>,
}

/// See [`Op::DeleteBucket`](super::Op::DeleteBucket).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct DeleteBucket {
    /// Its name.
    #[n(0)]
    pub bucket: String,
}

/// Versioning of a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum Versioning {
    /// Never turned on: an overwrite replaces.
    #[default]
    #[n(0)]
    Off,
    /// Every write makes a version.
    #[n(1)]
    Enabled,
    /// Writes replace the version `null`.
    #[n(2)]
    Suspended,
}

/// See [`Op::SetVersioning`](super::Op::SetVersioning).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct SetVersioning {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// `Enabled` or `Suspended`; `Off` is refused.
    #[n(1)]
    pub versioning: Versioning,
}

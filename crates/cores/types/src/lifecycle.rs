//! The lifecycle of a bucket: rules by which objects, versions and uploads go by themselves. From version 3 of the logic on.
//!
//! Gateways make them of S3's document and back; what they mean is in `catalog::lifecycle`.

use minicbor::{Decode, Encode};

use crate::OrderKey;

/// The rules of a bucket.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct Lifecycle {
    /// At least one, as the client listed them.
    #[n(0)]
    pub rules: Vec<LifecycleRule>,
}

/// One rule. It does at least one thing.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct LifecycleRule {
    /// Its name in the bucket.
    #[n(0)]
    pub id: String,
    /// Whether it counts.
    #[n(1)]
    pub enabled: bool,
    /// What it is about.
    #[n(2)]
    pub filter: Filter,
    /// When current versions go.
    #[n(3)]
    pub expiration: Option<Expiration>,
    /// When noncurrent versions go.
    #[n(4)]
    pub noncurrent: Option<NoncurrentExpiration>,
    /// How many days after its start an upload that is not completed is dropped.
    #[n(5)]
    pub abort_days: Option<u32>,
}

/// What a rule is about: all that is given must hold.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct Filter {
    /// How the client wrote it.
    #[n(0)]
    pub form: FilterForm,
    /// How the key starts.
    #[n(1)]
    pub prefix: Option<String>,
    /// Tags that the version has, among others; keys strictly rising.
    #[n(2)]
    pub tags: Vec<(String, String)>,
    /// It has more bytes than this.
    #[n(3)]
    pub longer_than: Option<u64>,
    /// It has fewer bytes than this.
    #[n(4)]
    pub shorter_than: Option<u64>,
}

/// How S3's document says what a rule is about. It says no more than the other fields: the client is shown the same again.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum FilterForm {
    /// `Filter`, with one criterion at most.
    #[default]
    #[n(0)]
    Plain,
    /// `Filter` with `And`.
    #[n(1)]
    And,
    /// `Prefix` in the rule itself.
    #[n(2)]
    Prefix,
}

/// When a current version goes: in a bucket with versioning a delete marker is laid over it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub enum Expiration {
    /// So many days after it was written. A delete marker that has nothing below it goes after as many.
    #[n(0)]
    Days(#[n(0)] u32),
    /// From this day on (its beginning, in unix milliseconds).
    #[n(1)]
    Date(#[n(0)] u64),
    /// Only delete markers that have nothing below them go, at once.
    #[n(2)]
    LoneMarkers,
}

/// When a noncurrent version goes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct NoncurrentExpiration {
    /// So many days after it was replaced.
    #[n(0)]
    pub days: u32,
    /// Only if there are so many newer noncurrent ones.
    #[n(1)]
    pub keep: Option<u32>,
}

/// Marks a deletion that the rules of the bucket ask for, not a client: it takes place only if they do so when it is executed.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct Expired {
    /// For a noncurrent version: newer versions of its key, strictly falling. It was replaced when the last of them was written, at
    /// the latest; those before it are there to be counted.
    #[n(0)]
    pub newer: Vec<OrderKey>,
}

//! Bucket notifications: targets, the rules of buckets, and how far delivery has come. From cluster version 6 on.

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::object::cbor_bytes;
use crate::replication::{Replicate, Store};
use crate::{Slot, SlotSet, Timestamp};

/// Targets of a cluster.
pub const TARGETS_MAX: usize = 32;
/// Bytes of a target's name.
pub const TARGET_NAME_LEN_MAX: usize = 64;
/// Buckets that a target can be limited to.
pub const TARGET_BUCKETS_MAX: usize = 100;
/// Bytes of a target's sealed settings.
pub const TARGET_SEALED_LEN_MAX: usize = 48 * 1024;
/// Notification rules of a bucket.
pub const RULES_MAX: usize = 100;
/// Event names in one rule.
pub const RULE_EVENTS_MAX: usize = 32;
/// Bytes of all texts in the rules of a bucket.
pub const RULES_LEN_MAX: usize = 32 * 1024;
/// Rule sets of a bucket, counting those that were replaced while their events are still undelivered.
pub const RULE_SETS_MAX: usize = 256;
/// Bytes of all texts in those rule sets.
pub const RULE_SETS_LEN_MAX: usize = 1024 * 1024;
/// Bytes of a target's address, and of the reason why delivery fails.
pub const NOTE_LEN_MAX: usize = 512;

/// See [`Op::Notify`](crate::Op::Notify).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Notify {
    /// `*` Defines a target.
    #[n(0)]
    PutTarget {
        /// The target.
        #[n(0)]
        target: Target,
        /// Where delivery to a new target starts. A replaced target keeps its cursor.
        #[n(1)]
        start: Cursor,
        /// Whether an existing target of this name may be replaced.
        #[n(2)]
        replaces: bool,
    },
    /// `*` Removes the target with this name.
    #[n(1)]
    DeleteTarget(#[n(0)] String),
    /// Records how far delivery to the target with this name has come. `delivered` is added to the stored count.
    #[n(2)]
    Advance(#[n(0)] String, #[n(1)] Progress),
    /// `*` Forgets the replaced rules of this bucket whose events are all delivered.
    #[n(3)]
    Prune(#[n(0)] String),
    /// Changes the progress of a bucket's copy in a store. From cluster version 9 on.
    #[n(4)]
    Replicate(#[n(0)] Replicate),
}

impl Notify {
    /// The key whose slot orders [`Notify::Advance`] and [`Notify::Replicate`]. Its bucket is empty, so no object has it.
    pub const KEY: &'static str = "notifications";

    /// Progress is recorded often, so it touches one slot and delays neither other writes nor leased reads.
    #[must_use]
    pub fn slots(&self) -> SlotSet {
        if self.is_shared() { SlotSet::All } else { SlotSet::of(vec![Slot::of("", Self::KEY)]) }
    }

    /// Whether the command touches every slot.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        !matches!(self, Self::Advance(..) | Self::Replicate(_))
    }

    /// Whether it defines a store, or is about a copy in one.
    #[must_use]
    pub fn concerns_store(&self) -> bool {
        matches!(self, Self::Replicate(_) | Self::PutTarget { target: Target { store: Some(_), .. }, .. })
    }
}

/// A receiver of events or of copies, which an administrator has defined.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Target {
    /// The name that rules use.
    #[n(0)]
    pub name: String,
    /// The scheme, host and port, for display.
    #[n(1)]
    pub address: String,
    /// The buckets that may use it; empty for all.
    #[n(2)]
    pub buckets: Vec<String>,
    /// Its URL and credentials, sealed with the cluster key.
    #[cbor(n(3), with = "cbor_bytes")]
    pub sealed: Bytes,
    /// Present if it is an S3 store, which gets objects and no events. From cluster version 9 on.
    #[n(4)]
    pub store: Option<Box<Store>>,
}

impl Target {
    /// Whether a bucket may send events to this target.
    #[must_use]
    pub fn accepts(&self, bucket: &str) -> bool {
        self.buckets.is_empty() || self.buckets.iter().any(|accepted| accepted == bucket)
    }

    /// For a store: the name of the bucket there that holds the copy of `bucket`.
    #[must_use]
    pub fn bucket_for<'a>(&'a self, bucket: &'a str) -> &'a str {
        self.store.as_ref().and_then(|store| store.bucket.as_deref()).unwrap_or(bucket)
    }

    /// The URL of that bucket.
    #[must_use]
    pub fn destination(&self, bucket: &str) -> String {
        format!("{}/{}", self.address, self.bucket_for(bucket))
    }

    /// Refuses a store that is not known to be in one of the regions of a strict location.
    pub fn expect_inside(&self, location: &str, regions: &[String]) -> Result<(), String> {
        if self.store.as_ref().and_then(|store| store.region.as_ref()).is_some_and(|region| regions.contains(region)) {
            return Ok(());
        }
        Err(format!(
            "the bucket is in the strict location {location}, and the target {} is not in one of its regions; an \
             administrator states the region with --store-region",
            self.name
        ))
    }
}

/// A position between two ledger entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Cursor {
    /// The number of entries before it.
    #[n(0)]
    pub index: u64,
    /// The timestamp of the last of them.
    #[n(1)]
    pub timestamp: Timestamp,
}

/// The state of delivery to one target.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Progress {
    /// The target has confirmed every event before this position.
    #[n(0)]
    pub cursor: Cursor,
    /// Events that the target has confirmed.
    #[n(1)]
    pub delivered: u64,
    /// The time of the oldest event that waits.
    #[n(2)]
    pub waiting_since: Option<Timestamp>,
    /// Why the last attempt failed.
    #[n(3)]
    pub trouble: Option<String>,
}

/// Selects events of a bucket for a target.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Rule {
    /// Its ID, which events carry as `configurationId`.
    #[n(0)]
    pub id: String,
    /// The name of the target.
    #[n(1)]
    pub target: String,
    /// Event names, such as `s3:ObjectCreated:*`.
    #[n(2)]
    pub events: Vec<String>,
    /// What keys begin with.
    #[n(3)]
    pub prefix: String,
    /// What keys end with.
    #[n(4)]
    pub suffix: String,
    /// The ARN by which the client named the target. It is only read back.
    #[n(5)]
    pub arn: String,
    /// The XML element that held the rule. It is only read back.
    #[n(6)]
    pub element: RuleElement,
}

impl Rule {
    /// Bytes of its texts.
    #[must_use]
    pub fn text_len(&self) -> usize {
        let texts = [&self.id, &self.target, &self.prefix, &self.suffix, &self.arn];
        texts.into_iter().chain(&self.events).map(String::len).sum()
    }
}

/// The kinds of destinations that S3 distinguishes. Each can name any target.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum RuleElement {
    /// `QueueConfiguration`.
    #[default]
    #[n(0)]
    Queue,
    /// `TopicConfiguration`.
    #[n(1)]
    Topic,
    /// `CloudFunctionConfiguration`.
    #[n(2)]
    Function,
}

/// Whether a target may have this name: ASCII letters, digits, `-` and `_`.
#[must_use]
pub fn is_target_name(name: &str) -> bool {
    (1..=TARGET_NAME_LEN_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

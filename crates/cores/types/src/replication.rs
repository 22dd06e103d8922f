//! Copies of buckets in other stores: the rules, and how far the copying has come. From cluster version 9 on
//! (`docs/internals/formats/replication.md`).

use minicbor::{Decode, Encode};

use crate::attributes::Attributes;
use crate::groups::Shard;
use crate::notify::Cursor;
use crate::{OrderKey, Timestamp};

/// Replication rules of a bucket.
pub const RULES_MAX: usize = 100;
/// Bytes of a bucket's encoded configuration.
pub const CONFIGURATION_LEN_MAX: usize = 16 * 1024;
/// Refused and held keys that the progress names.
pub const PROBLEMS_MAX: usize = 256;
/// Bytes of those keys and their reasons.
pub const PROBLEMS_LEN_MAX: usize = 48 * 1024;

/// The request header with which a sender writes copies. Its value is `CLUSTER/BUCKET` of the source.
pub const SOURCE_HEADER: &str = "x-entangle-copy-of";
/// The error code with which a bucket refuses such a write, because it would send it on.
pub const CYCLE_CODE: &str = "ReplicationCycle";

/// What makes a [target](crate::notify::Target) an S3 store.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Store {
    /// The bucket there. Without it, each copy has the name of its source.
    #[n(0)]
    pub bucket: Option<String>,
    /// The region that it is in, for strict locations.
    #[n(1)]
    pub region: Option<String>,
    /// Whether permanent deletions are passed on.
    #[n(2)]
    pub deletions: bool,
}

/// The replication rules of a bucket.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Configuration {
    /// It is only read back.
    #[n(0)]
    pub role: String,
    /// At least one.
    #[n(1)]
    pub rules: Vec<Rule>,
}

impl Configuration {
    /// The targets that the enabled rules name, in order.
    #[must_use]
    pub fn targets(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.rules.iter().filter(|rule| rule.is_enabled).map(|rule| &*rule.target).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// The enabled rules for a target whose prefix covers a key.
    pub fn covering(&self, target: &str, key: &str) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(move |rule| rule.is_enabled && rule.target == target && key.starts_with(&rule.prefix))
    }

    /// The rule that decides about a key with these tags.
    #[must_use]
    pub fn rule_for(&self, target: &str, key: &str, tags: &[(String, String)]) -> Option<&Rule> {
        let matching = self.covering(target, key).filter(|rule| rule.tags.iter().all(|tag| tags.contains(tag)));
        matching.max_by_key(|rule| rule.priority)
    }

    /// The rule by which an object is copied to a target, if it is.
    #[must_use]
    pub fn selecting(&self, target: &str, key: &str, attributes: &Attributes) -> Option<&Rule> {
        let may_leave = |rule: &&Rule| attributes.customer_key.is_none() && (rule.kms || attributes.kms.is_none());
        self.rule_for(target, key, &attributes.tags).filter(may_leave)
    }
}

/// Selects objects of a bucket for a target.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Rule {
    /// Its ID.
    #[n(0)]
    pub id: String,
    /// The name of the target.
    #[n(1)]
    pub target: String,
    /// A disabled rule is only read back.
    #[n(2)]
    pub is_enabled: bool,
    /// Among the matching rules for one target, the highest decides.
    #[n(3)]
    pub priority: Option<i32>,
    /// What keys begin with.
    #[n(4)]
    pub prefix: String,
    /// Tags that an object must all have.
    #[n(5)]
    pub tags: Vec<(String, String)>,
    /// Whether a delete marker deletes the key in the copy.
    #[n(6)]
    pub delete_markers: bool,
    /// Whether objects with SSE-KMS are copied.
    #[n(7)]
    pub kms: bool,
    /// Whether it has S3's first form, with `Prefix` instead of `Filter`. It is only read back.
    #[n(8)]
    pub is_first_form: bool,
    /// Whether it has `ExistingObjectReplication`. It is only read back.
    #[n(9)]
    pub names_existing: bool,
    /// Whether its filter has a `Prefix` that is empty. It is only read back.
    #[cbor(n(10), skip_if = "crate::attributes::is_default")]
    pub names_empty_prefix: bool,
}

/// The state of one group's copying of one bucket to one target.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Progress {
    /// Identifies the one sender that may record progress.
    #[n(0)]
    pub token: u64,
    /// What the other fields assume.
    #[n(1)]
    pub basis: Basis,
    /// Where a new sender continues to read the ledger; `None` for its end.
    #[n(2)]
    pub cursor: Option<Cursor>,
    /// Every change up to this one is copied, or is a problem.
    #[n(3)]
    pub copied: OrderKey,
    /// The time of the oldest change in the ledger that waits.
    #[n(4)]
    pub waiting_since: Option<Timestamp>,
    /// The comparison that is not finished.
    #[n(5)]
    pub comparison: Option<Comparison>,
    /// The last comparison that has begun covers the versions up to this time.
    #[n(6)]
    pub compared: Timestamp,
    /// Refused and held keys.
    #[n(7)]
    pub problems: Vec<Problem>,
    /// Those for which the list had no space.
    #[n(8)]
    pub unlisted: Option<Unlisted>,
    /// Why nothing is copied at present.
    #[n(9)]
    pub trouble: Option<String>,
    /// Objects that were sent.
    #[n(10)]
    pub objects: u64,
    /// Their bytes.
    #[n(11)]
    pub bytes: u64,
}

impl Progress {
    /// What a comparison may do that nobody has asked for. It must not destroy what an earlier one has held, or has yet to find.
    #[must_use]
    pub fn authority(&self) -> Authority {
        let listed = self.problems.iter().map(Problem::authority_for_others);
        let running = self.comparison.as_ref().map(|comparison| comparison.authority);
        listed.chain(running).chain(self.unlisted.map(|it| it.authority)).fold(Authority::Normal, Ord::min)
    }

    /// Asks for a comparison from the first key on. It replaces an unfinished one, and finds the unlisted problems again.
    pub fn compare(&mut self, authority: Authority, now: Timestamp) {
        let earlier = self.comparison.take().map(|comparison| comparison.waiting_since);
        let unlisted = self.unlisted.take().and_then(|unlisted| unlisted.refused_since);
        let waiting_since = earlier.into_iter().chain(unlisted).fold(now, Ord::min);
        self.comparison = Some(Comparison { authority, waiting_since, position: None });
    }

    /// The time of the oldest change that is not copied. Held keys do not count.
    #[must_use]
    pub fn behind_since(&self) -> Option<Timestamp> {
        let refused = self.problems.iter().filter(|problem| !problem.is_held).map(|problem| problem.since);
        refused
            .chain(self.unlisted.and_then(|unlisted| unlisted.refused_since))
            .chain(self.comparison.as_ref().map(|comparison| comparison.waiting_since))
            .chain(self.waiting_since)
            .min()
    }
}

/// If one of these changes, the ledger alone no longer says what the copy lacks.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Basis {
    /// The command that set the bucket's rules.
    #[n(0)]
    pub rules: OrderKey,
    /// The URL of the bucket with the copy.
    #[n(1)]
    pub destination: String,
    /// See [`Store::deletions`].
    #[n(2)]
    pub deletions: bool,
    /// When the group was last restored or rescued.
    #[n(3)]
    pub takeover: Option<Timestamp>,
    /// The bucket's route.
    #[n(4)]
    pub shards: Vec<Shard>,
}

/// What may be done to an object of the copy that differs from its source.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum Authority {
    /// It may be the only copy of a write. It is replaced only by a newer version, and never deleted.
    #[n(0)]
    Careful,
    /// It is replaced or deleted, unless the source's version was imported from there.
    #[n(1)]
    Normal,
    /// It is replaced or deleted.
    #[n(2)]
    Forced,
}

/// A walk over the keys of the source, and then over those of the copy.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Comparison {
    /// What it may do.
    #[n(0)]
    pub authority: Authority,
    /// Since when the copy may lack something.
    #[n(1)]
    pub waiting_since: Timestamp,
    /// How far it has come; `None` until a sender begins it.
    #[n(2)]
    pub position: Option<Position>,
}

/// A position in a [`Comparison`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Position {
    /// Whether the keys of the source are done.
    #[n(0)]
    pub is_in_copy: bool,
    /// The last key that is done; empty at the start of a side.
    #[n(1)]
    pub after: String,
    /// The keys that are done, of both sides.
    #[n(2)]
    pub count: u64,
}

/// A key that is not copied.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Problem {
    /// The key.
    #[n(0)]
    pub key: String,
    /// Why.
    #[n(1)]
    pub reason: String,
    /// Whether `authority` forbids the change. Otherwise the attempt has failed.
    #[n(2)]
    pub is_held: bool,
    /// That of the attempt, and of its repetitions.
    #[n(3)]
    pub authority: Authority,
    /// The time of the oldest change that waits.
    #[n(4)]
    pub since: Timestamp,
}

impl Problem {
    /// The most that a comparison may do without harm to this key.
    #[must_use]
    pub fn authority_for_others(&self) -> Authority {
        if self.is_held { Authority::Careful } else { self.authority }
    }

    /// Its share of [`PROBLEMS_LEN_MAX`].
    #[must_use]
    pub fn text_len(&self) -> usize {
        self.key.len() + self.reason.len()
    }
}

/// Problems whose keys are not recorded. Only a comparison finds them again. A key counts each time that it fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Unlisted {
    /// How many were refused.
    #[n(0)]
    pub refused: u64,
    /// How many are held.
    #[n(1)]
    pub held: u64,
    /// The lowest [`Problem::authority_for_others`] among them.
    #[n(2)]
    pub authority: Authority,
    /// When the last one was found. Later versions are not among them.
    #[n(3)]
    pub until: Timestamp,
    /// The earliest [`Problem::since`] of those that were refused.
    #[n(4)]
    pub refused_since: Option<Timestamp>,
}

/// See [`Notify::Replicate`](crate::notify::Notify::Replicate).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Replicate {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// The name of the target.
    #[n(1)]
    pub target: String,
    /// What to do.
    #[n(2)]
    pub step: Step,
}

/// A change of a [`Progress`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Step {
    /// Replaces it, if its token is this one, or 0 and there is none. A new token displaces the former sender.
    #[n(0)]
    Record(#[n(0)] u64, #[n(1)] Box<Progress>),
    /// Asks for a comparison, and displaces the sender.
    #[n(1)]
    Compare(#[n(0)] Authority),
}

//! The rows of a bucket and its settings.

use minicbor::{Decode, Encode};
use types::attributes::{CannedAcl, Document, DocumentKind, LockRule, Ownership, Quota};
use types::command::Versioning;
use types::groups::{GroupRefusal, Plan, Route};
use types::history::HistoryRefusal;
use types::lifecycle::Lifecycle;
use types::{OrderKey, Refusal};

use super::codec::{Row, is_default};
use super::groups::{Hosting, ShardState, Task};
use super::history::{Base, History};
use super::moves::Gate;
use super::replication::Replication;

/// A bucket (`b`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct BucketRow {
    /// The command that made it.
    #[n(0)]
    pub created: OrderKey,
    /// The access key id that made it.
    #[n(1)]
    pub owner: String,
    /// The region it was asked for in; informational.
    #[n(2)]
    pub region: Option<String>,
    /// Its versioning.
    #[n(3)]
    pub versioning: Versioning,
    /// Object lock, if it has that.
    #[n(4)]
    pub lock: Option<LockRule>,
    /// Whether what is written has to be encrypted.
    #[cbor(n(5), skip_if = "is_default")]
    pub encrypted: bool,
    /// Who may list it or write to it.
    #[cbor(n(6), skip_if = "is_default")]
    pub acl: CannedAcl,
    /// Whether ACLs count.
    #[cbor(n(7), skip_if = "is_default")]
    pub ownership: Ownership,
    /// The last command that changed who may do what with it; `None`: the one that made it.
    #[n(8)]
    pub access_changed: Option<OrderKey>,
    /// Its quota.
    #[cbor(n(9), skip_if = "is_default")]
    pub quota: Quota,
    /// The bits of the settings without effect that are on.
    #[cbor(n(10), skip_if = "is_default")]
    pub inert: u8,
    /// Present while it has snapshots, a window, a schedule, a base or history rows.
    #[n(11)]
    pub history: Option<Box<History>>,
    /// Its inline limit in bytes, if one was set.
    #[n(12)]
    pub inline_limit: Option<u32>,
    /// Present if it has a location.
    #[n(13)]
    pub hosting: Option<Box<Hosting>>,
    /// Whether S3 requests for `/key` address `key`, if that was ever set. Nodes apply it before they propose.
    #[n(14)]
    pub ignores_leading_slash: Option<bool>,
    /// The default KMS key of new objects. Nodes apply it before they propose, so a change of it also sets `access_changed`.
    #[n(15)]
    pub kms_key: Option<String>,
    /// Its rules for copies in other stores.
    #[n(16)]
    pub replication: Option<Box<Replication>>,
}

impl BucketRow {
    /// Whether a setting without effect is on.
    #[must_use]
    pub fn has(&self, setting: types::attributes::InertSetting) -> bool {
        self.inert & setting.bit() != 0
    }

    /// When it was made, in unix milliseconds.
    #[must_use]
    pub fn created_ms(&self) -> u64 {
        self.created.timestamp.unix_ms()
    }

    /// What names its rules of access: it differs whenever they may ([`types::command::AccessVersion`]).
    #[must_use]
    pub fn access(&self) -> OrderKey {
        self.access_changed.unwrap_or(self.created)
    }

    /// Its route; `None` for a bucket of the root without a location.
    #[must_use]
    pub fn route(&self) -> Option<&Route> {
        self.hosting.as_ref().map(|hosting| &hosting.route)
    }

    /// Its move in progress.
    #[must_use]
    pub fn plan(&self) -> Option<&Plan> {
        self.hosting.as_ref()?.plan.as_ref()
    }

    /// What moves mean for the group that stores this row.
    #[must_use]
    pub fn gate(&self) -> Option<&Gate> {
        self.hosting.as_ref()?.gate.as_ref()
    }

    /// Whether the group may have rows of keys that it does not serve.
    #[must_use]
    pub fn hides_rows(&self) -> bool {
        self.gate().is_some_and(|gate| gate.hides)
    }

    /// Whether the route gives a key to another group than the one that stores this row.
    #[must_use]
    pub fn is_elsewhere(&self, key: &str) -> bool {
        self.hosting.as_ref().is_some_and(|hosting| hosting.route.owner(key) != hosting.here)
    }

    /// Refuses while a move is planned, runs in this group, or has left rows here.
    pub fn ensure_settled(&self) -> Result<(), Refusal> {
        let is_busy = self.plan().is_some() || self.gate().is_some_and(|gate| gate.is_busy);
        if is_busy { Err(GroupRefusal::Busy.into()) } else { Ok(()) }
    }

    /// Whether the group that stores this row serves a key of the bucket, or with `None` any part of the bucket.
    #[inline]
    pub fn admits(&self, key: Option<&str>) -> Result<(), Refusal> {
        self.hosting.as_ref().map_or(Ok(()), |hosting| hosting.admits(key))
    }

    /// Whether that group serves the snapshots and the history of the bucket.
    pub fn admits_history(&self) -> Result<(), Refusal> {
        self.ensure_unsharded()?;
        self.admits(None)
    }

    pub(crate) fn ensure_unsharded(&self) -> Result<(), Refusal> {
        if self.route().is_some_and(Route::is_sharded) { Err(GroupRefusal::Sharded.into()) } else { Ok(()) }
    }

    pub(crate) fn task(&self) -> Option<&Task> {
        self.hosting.as_ref()?.task.as_ref()
    }

    pub(crate) fn shard_state(&self) -> ShardState {
        self.hosting.as_ref().map_or(ShardState::Open, |hosting| hosting.state)
    }

    /// Its base, if it is a fork or is being rolled back.
    #[must_use]
    pub fn base(&self) -> Option<&Base> {
        self.history.as_ref()?.base.as_ref()
    }

    /// Refuses a command that needs the stored rows of a bucket to be its contents.
    pub(crate) fn ensure_no_base(&self, bucket: &str) -> Result<(), HistoryRefusal> {
        match self.base() {
            None => Ok(()),
            Some(base) if base.source == bucket => Err(HistoryRefusal::RollingBack),
            Some(_) => Err(HistoryRefusal::IsFork),
        }
    }
}

/// A document of a bucket's configuration (`f`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct DocumentRow {
    /// The command that wrote it.
    #[n(0)]
    pub order: OrderKey,
    /// What it says.
    #[n(1)]
    pub document: Document,
}

/// The lifecycle of a bucket (`l`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct LifecycleRow {
    /// The command that wrote it.
    #[n(0)]
    pub order: OrderKey,
    /// Its rules.
    #[n(1)]
    pub lifecycle: Lifecycle,
}

/// The quota of a deleted bucket (`Q`), which the next bucket of its name gets.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RetainedQuotaRow {
    /// The quota.
    #[n(0)]
    pub quota: Quota,
}

/// The settings that the owner of a bucket can change, as they were at a snapshot (`G`). There is no row for the defaults.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct SettingsRow {
    /// The documents, in the order of their kinds.
    #[n(0)]
    pub documents: Vec<(DocumentKind, DocumentRow)>,
    /// The lifecycle rules.
    #[n(1)]
    pub lifecycle: Option<LifecycleRow>,
    /// See [`BucketRow::acl`].
    #[n(2)]
    pub acl: CannedAcl,
    /// See [`BucketRow::ownership`].
    #[n(3)]
    pub ownership: Ownership,
    /// See [`BucketRow::encrypted`].
    #[n(4)]
    pub encrypted: bool,
    /// See [`BucketRow::versioning`].
    #[n(5)]
    pub versioning: Versioning,
    /// See [`BucketRow::lock`].
    #[n(6)]
    pub lock: Option<LockRule>,
    /// See [`BucketRow::inert`].
    #[n(7)]
    pub inert: u8,
    /// See [`BucketRow::kms_key`].
    #[n(8)]
    pub kms_key: Option<String>,
}

row!(SettingsRow, "snapshot settings");

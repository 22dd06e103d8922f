//! What is kept with an object beside its bytes and headers, and can be changed without writing it anew: tags, locks, and who may
//! read it. And what a bucket says of such things. All of it from version 3 of the logic on.

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::command::VersionSelector;
use crate::import::{ImportChange, Imported};
use crate::kms::{Envelope, Scope};
use crate::lifecycle::Lifecycle;
use crate::object::{Checksum, Salt, cbor_bytes};
use crate::{notify, replication};

/// Whether a field says nothing: then it is left out at the end of a record.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The attributes of an object version.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct Attributes {
    /// Its tags, keys strictly rising.
    #[n(0)]
    pub tags: Vec<(String, String)>,
    /// Until when it cannot be removed.
    #[n(1)]
    pub retention: Option<Retention>,
    /// Whether it is kept until somebody takes that back; `None`: nobody ever said either.
    #[n(2)]
    pub legal_hold: Option<bool>,
    /// Who may do what with it, beside those with an access key.
    #[cbor(n(3), skip_if = "is_default")]
    pub acl: CannedAcl,
    /// Its storage class. From cluster version 5 on.
    #[cbor(n(4), skip_if = "is_default")]
    pub storage_class: StorageClass,
    /// Present if its bytes are encrypted with a customer's key (SSE-C). From cluster version 5 on.
    #[n(5)]
    pub customer_key: Option<Box<KeyCheck>>,
    /// Present if it was imported from another store. From cluster version 6 on.
    #[n(6)]
    pub imported: Option<Box<Imported>>,
    /// Present if its body keys need a KMS key (SSE-KMS). From cluster version 8 on.
    #[n(7)]
    pub kms: Option<Box<Envelope>>,
}

impl Attributes {
    /// Two versions can share a body only if they agree in this.
    #[must_use]
    pub fn kms_scope(&self) -> Option<&Scope> {
        self.kms.as_ref().map(|envelope| &envelope.scope)
    }
}

/// The storage class that a client asked for. It is a label: all objects are stored alike.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum StorageClass {
    /// `STANDARD`.
    #[default]
    #[n(0)]
    Standard,
    /// `REDUCED_REDUNDANCY`.
    #[n(1)]
    ReducedRedundancy,
    /// `STANDARD_IA`.
    #[n(2)]
    StandardIa,
    /// `ONEZONE_IA`.
    #[n(3)]
    OnezoneIa,
    /// `INTELLIGENT_TIERING`.
    #[n(4)]
    IntelligentTiering,
    /// `GLACIER_IR`.
    #[n(5)]
    GlacierIr,
}

/// Lets a gateway recognize a customer's key without storing it (`docs/internals/formats/keys.md`).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct KeyCheck {
    /// The salt of `check`, and of the body if the object has no parts.
    #[n(0)]
    pub salt: Salt,
    /// Derived from the key and the salt.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub check: [u8; 32],
    /// The checksum of the plain bytes, encrypted; only for an object without parts.
    #[n(2)]
    pub checksum: Option<Checksum>,
}

/// Until when a version cannot be removed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct Retention {
    /// Whether anyone may take it back.
    #[n(0)]
    pub mode: RetentionMode,
    /// The end, in unix milliseconds.
    #[n(1)]
    pub until_ms: u64,
}

/// Whether a retention can be taken back before its end.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum RetentionMode {
    /// By whoever says that it is meant (`x-amz-bypass-governance-retention`).
    #[n(0)]
    Governance,
    /// By nobody.
    #[n(1)]
    Compliance,
}

/// Who may do what with an object or a bucket, beside those with an access key. Grants to single accounts do not exist.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum CannedAcl {
    /// Nobody.
    #[default]
    #[n(0)]
    Private,
    /// Everyone may read the object, or list the bucket.
    #[n(1)]
    PublicRead,
    /// Everyone may also write to the bucket; for an object the same as [`CannedAcl::PublicRead`].
    #[n(2)]
    PublicReadWrite,
    /// Grants nothing beyond [`CannedAcl::Private`], since every access key may read anyway. From cluster version 5 on.
    #[n(3)]
    AuthenticatedRead,
    /// `public-read-write` on an object. It grants the same as [`CannedAcl::PublicRead`]. From cluster version 5 on.
    #[n(4)]
    ObjectPublicReadWrite,
}

impl CannedAcl {
    /// Whether anonymous clients may read the object, or list the bucket.
    #[must_use]
    pub fn is_readable_by_anyone(self) -> bool {
        !matches!(self, Self::Private | Self::AuthenticatedRead)
    }
}

/// What was said of the ownership of a bucket's objects. All of them belong to the cluster, whoever wrote them; what differs is
/// whether ACLs count.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum Ownership {
    /// Nothing: ACLs count.
    #[default]
    #[n(0)]
    Unsaid,
    /// `BucketOwnerEnforced`: ACLs do not count, and none can be set.
    #[n(1)]
    Enforced,
    /// `BucketOwnerPreferred`: ACLs count.
    #[n(2)]
    Preferred,
    /// `ObjectWriter`: ACLs count.
    #[n(3)]
    Writer,
}

/// Changes attributes of one version of an object; nothing else of it changes, neither its ETag nor its time.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ChangeObject {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// The key.
    #[n(1)]
    pub key: String,
    /// The version; `None`: the current one.
    #[n(2)]
    pub version: Option<VersionSelector>,
    /// What to change.
    #[n(3)]
    pub change: ObjectChange,
}

/// See [`ChangeObject`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum ObjectChange {
    /// Replaces all tags.
    #[n(0)]
    Tags(#[n(0)] Vec<(String, String)>),
    /// Sets the retention, or takes it back.
    #[n(1)]
    Retention {
        /// The new one.
        #[n(0)]
        retention: Option<Retention>,
        /// The client says that a governance retention may be shortened.
        #[n(1)]
        bypass: bool,
    },
    /// Sets the legal hold, or takes it back.
    #[n(2)]
    LegalHold(#[n(0)] bool),
    /// Says who may read it.
    #[n(3)]
    Acl(#[n(0)] CannedAcl),
    /// A step of an import, which names its version itself. From cluster version 6 on.
    #[n(160)]
    Import(#[n(0)] Box<ImportChange>),
}

/// `*` Changes one part of a bucket's configuration.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ConfigureBucket {
    /// The bucket.
    #[n(0)]
    pub bucket: String,
    /// What to change.
    #[n(1)]
    pub change: BucketChange,
}

/// See [`ConfigureBucket`]. What execution goes by is typed; the rest are documents that only gateways read.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum BucketChange {
    /// Sets a document, or removes it.
    #[n(0)]
    Document(#[n(0)] DocumentKind, #[n(1)] Option<Document>),
    /// Whether objects must be encrypted (SSE-S3) that are written from now on.
    #[n(1)]
    Encrypted(#[n(0)] bool),
    /// Turns object lock on, for good, and sets or removes the default retention.
    #[n(2)]
    Lock(#[n(0)] LockRule),
    /// Says who may list the bucket, or write to it.
    #[n(3)]
    Acl(#[n(0)] CannedAcl),
    /// Says whether ACLs count.
    #[n(4)]
    Ownership(#[n(0)] Ownership),
    /// Sets the rules by which objects go by themselves, or removes them.
    #[n(5)]
    Lifecycle(#[n(0)] Option<Lifecycle>),
    /// Sets or removes the quota. From cluster version 5 on.
    #[n(130)]
    Quota(#[n(0)] Quota),
    /// Turns a setting on or off that is only read back. From cluster version 6 on.
    #[n(140)]
    Inert(#[n(0)] InertSetting, #[n(1)] bool),
    /// Replaces the notification rules. From cluster version 6 on.
    #[n(150)]
    Notifications(#[n(0)] Vec<notify::Rule>),
    /// Sets the bytes up to which a new body travels in its command, or returns to the default. From cluster version 6 on.
    #[n(190)]
    InlineLimit(#[n(0)] Option<u32>),
    /// Whether S3 requests for `/key` address `key`, as in MinIO. From cluster version 7 on.
    #[n(200)]
    IgnoreLeadingSlash(#[n(0)] bool),
    /// As `Encrypted(true)`, and new objects get this KMS key unless their request says otherwise. From cluster version 8 on.
    #[n(210)]
    KmsKey(#[n(0)] String),
    /// Sets the rules for copies in other stores, or removes them. From cluster version 9 on.
    #[n(220)]
    Replication(#[n(0)] Option<replication::Configuration>),
}

/// A bucket setting that has no effect here. It is stored because tools such as Terraform compare what they read with what they wrote.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
#[cbor(index_only)]
#[repr(u8)]
pub enum InertSetting {
    /// `BucketKeyEnabled` in the encryption rule.
    #[n(0)]
    BucketKey = 0,
    /// The lifecycle's minimum size for transitions is `varies_by_storage_class`.
    #[n(1)]
    TransitionSizeVaries = 1,
    /// Transfer acceleration is `Suspended`, as opposed to never configured.
    #[n(2)]
    AccelerationSuspended = 2,
    /// MFA delete is `Disabled`, as opposed to never configured.
    #[n(3)]
    MfaDeleteDisabled = 3,
}

impl InertSetting {
    /// Its bit in the row of a bucket.
    #[must_use]
    pub fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// Limits on what a bucket stores, which gateways enforce. The default is no limit.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct Quota {
    /// Bytes of all object versions.
    #[n(0)]
    pub bytes: Option<u64>,
    /// Object versions.
    #[n(1)]
    pub objects: Option<u64>,
}

impl BucketChange {
    /// Whether it can change who may do what with the bucket and its objects.
    #[must_use]
    pub fn is_about_access(&self) -> bool {
        match self {
            Self::Document(kind, _) => matches!(kind, DocumentKind::Policy | DocumentKind::PublicAccessBlock),
            Self::Acl(_) | Self::Ownership(_) | Self::Quota(_) => true,
            Self::InlineLimit(_) | Self::IgnoreLeadingSlash(_) | Self::KmsKey(_) | Self::Replication(_) => false,
            Self::Encrypted(_) | Self::Lock(_) | Self::Lifecycle(_) | Self::Inert(..) | Self::Notifications(_) => false,
        }
    }
}

/// A document of a bucket's configuration, as S3 has it: at most [`crate::limits::BUCKET_DOCUMENT_LEN_MAX`] bytes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
#[cbor(transparent)]
pub struct Document(#[cbor(n(0), with = "cbor_bytes")] pub Bytes);

/// Which document. The number stands in the key of its row.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Encode, Decode)]
#[cbor(index_only)]
#[repr(u8)]
pub enum DocumentKind {
    /// `CORSConfiguration` (XML).
    #[n(0)]
    Cors = 0,
    /// The bucket policy (JSON), as it was put.
    #[n(1)]
    Policy = 1,
    /// `PublicAccessBlockConfiguration` (XML).
    #[n(2)]
    PublicAccessBlock = 2,
    /// `Tagging` of the bucket itself (XML).
    #[n(3)]
    Tagging = 3,
    /// `WebsiteConfiguration` (XML). From cluster version 6 on.
    #[n(4)]
    Website = 4,
}

impl DocumentKind {
    /// All there are.
    pub const ALL: [Self; 5] = [Self::Cors, Self::Policy, Self::PublicAccessBlock, Self::Tagging, Self::Website];
}

/// Object lock of a bucket that has it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct LockRule {
    /// What new versions get that bring no retention of their own.
    #[n(0)]
    pub default: Option<DefaultRetention>,
}

/// The retention that a bucket gives to new versions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct DefaultRetention {
    /// Whether it can be taken back.
    #[n(0)]
    pub mode: RetentionMode,
    /// How long, from the write on.
    #[n(1)]
    pub period: RetentionPeriod,
}

/// A period as the client said it: it is told the same.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub enum RetentionPeriod {
    /// So many days.
    #[n(0)]
    Days(#[n(0)] u32),
    /// So many times 365 days.
    #[n(1)]
    Years(#[n(0)] u32),
}

impl RetentionPeriod {
    /// Its length in days.
    #[must_use]
    pub fn days(self) -> u64 {
        match self {
            Self::Days(days) => u64::from(days),
            Self::Years(years) => u64::from(years) * 365,
        }
    }
}

//! Commands: what clients ask the replicated state machine to do. Encoded as CBOR with numbered fields.

mod autopilot;
mod batch;
mod buckets;
mod cluster;
mod erasure;
mod in_flight;
mod objects;
mod operate;
mod seen_tags;
mod uploads;

use bytes::Bytes;
use minicbor::{Decode, Encode};

pub use self::AccessVersion as Judged;
pub use autopilot::{Autopilot, AutopilotMode, Decision, DecisionReason};
pub use batch::Batch;
pub use buckets::{CreateBucket, DeleteBucket, SetVersioning, Versioning};
pub use cluster::{AdmitNode, BeginEpoch, DeleteAccessKey, Genesis, Holders, Member, PutAccessKey, PutNode, PutZone};
pub use erasure::{Erase, Told};
pub use in_flight::BodyInFlight;
pub use objects::{
    Condition, CopyObject, DeleteItem, DeleteObjects, EtagMatch, PutObject, Source, SourceRead, VersionSelector,
};
pub use operate::{Operate, QKD_RULES_MAX, QkdPolicy, QkdScope, REVOKED_TOKENS_MAX};
pub use seen_tags::SeenTags;
pub use uploads::{AbortUpload, CompleteUpload, CompletedPart, CreateUpload, UploadPart};

use crate::attributes::{ChangeObject, ConfigureBucket, is_default};
use crate::groups::GroupOp;
use crate::history::HistoryOp;
use crate::identity::IdentityChange;
use crate::limits::COMMAND_LEN_MAX;
use crate::notify::Notify;
use crate::storage::ConfigureStorage;
use crate::transaction::{Operation, Transact};
use crate::{OrderKey, Slot, SlotSet, Timestamp};

/// A command as consensus orders it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Command {
    /// Fresh and random: salts the commitments of its ledger entries.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub salt: [u8; 32],
    /// The access key ID, or `role/NAME/SUBJECT`, that asked; empty for the node itself.
    #[n(1)]
    pub principal: String,
    /// What makes a retry recognisable, if the client sent it.
    #[n(2)]
    pub request: Option<RequestToken>,
    /// What to do.
    #[n(3)]
    pub op: Op,
    /// The version of the logic that the group went by when this was proposed, from 3 on; 0: an older one. Execution may go by it.
    #[cbor(n(4), skip_if = "is_default")]
    pub logic: u32,
    /// The versions of the access rules that allowed the request. From cluster version 3 on.
    #[cbor(n(5), skip_if = "is_default")]
    pub judged: Vec<AccessVersion>,
    /// Present if a member forwarded the command to its home, and may propose it a second time. From cluster version 6 on.
    #[n(6)]
    pub forwarded: Option<ForwardId>,
    /// The command is refused if it is ordered after this time, so that it cannot replace much later writes. From cluster version 8 on.
    #[n(7)]
    pub deadline: Option<Timestamp>,
    /// Present if the command was proposed before its body had all its copies. From cluster version 8 on.
    #[n(8)]
    pub in_flight: Option<Box<BodyInFlight>>,
    /// When a member accepted the client's request. Every copy and repetition of the command has the same time. A command that is
    /// ordered much later does not replace a newer write ([`crate::Refusal::Overtaken`]). From cluster version 9 on.
    #[n(9)]
    pub accepted: Option<Timestamp>,
}

/// Identifies the copies of a forwarded command. Only the first one that is executed takes effect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct ForwardId {
    /// When the command was forwarded. A copy that is ordered far from this time is refused.
    #[n(0)]
    pub sent: Timestamp,
    /// Fresh and random.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub nonce: [u8; 16],
}

/// The version of a bucket's access rules, a key or a role that a request was checked against. If it has changed when the
/// command is executed, the command is refused ([`crate::Refusal::AccessChanged`]) and the request is checked again.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct AccessVersion {
    /// The bucket. From cluster version 5 on also `key:ID` or `role:NAME`: the identity that signed the request.
    #[n(0)]
    pub bucket: String,
    /// The order key of the command that created it or last changed its access rules.
    #[n(1)]
    pub access: OrderKey,
    /// The tags in this bucket on which the decision depended. From cluster version 8 on.
    #[cbor(n(2), skip_if = "is_default")]
    pub tags: Vec<SeenTags>,
}

impl AccessVersion {
    /// The version of a bucket's rules, for a decision that depended on no tags.
    #[must_use]
    pub fn new(bucket: String, access: OrderKey) -> Self {
        Self { bucket, access, tags: Vec::new() }
    }

    /// The version of an access key.
    #[must_use]
    pub fn key(id: &str, order: OrderKey) -> Self {
        Self::new(["key:", id].concat(), order)
    }

    /// The version of a role.
    #[must_use]
    pub fn role(name: &str, order: OrderKey) -> Self {
        Self::new(["role:", name].concat(), order)
    }

    /// The access key ID, if this is the version of an access key.
    #[must_use]
    pub fn as_key(&self) -> Option<&str> {
        self.bucket.strip_prefix("key:")
    }

    /// The name of the role, if this is the version of a role.
    #[must_use]
    pub fn as_role(&self) -> Option<&str> {
        self.bucket.strip_prefix("role:")
    }

    /// Whether this is the version of an access key or a role.
    #[must_use]
    pub fn is_identity(&self) -> bool {
        self.as_key().or_else(|| self.as_role()).is_some()
    }
}

/// Identifies one logical call of a client over its retries (`s3.md`, Beyond S3).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct RequestToken {
    /// The client's id of the call, at most [`crate::limits::REQUEST_ID_LEN_MAX`] bytes.
    #[n(0)]
    pub id: String,
    /// SHA-256 over what the call asks for: decoded payload and condition.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub digest: [u8; 32],
}

/// What a command does. `*` marks those that touch every slot.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Op {
    /// `*` The first command of a group: entry 0 of its ledger.
    #[n(0)]
    Genesis(#[n(0)] Genesis),
    /// `*` Makes a bucket.
    #[n(1)]
    CreateBucket(#[n(0)] CreateBucket),
    /// `*` Removes an empty bucket.
    #[n(2)]
    DeleteBucket(#[n(0)] DeleteBucket),
    /// `*` Turns versioning on or suspends it.
    #[n(3)]
    SetVersioning(#[n(0)] SetVersioning),
    /// Writes an object.
    #[n(4)]
    PutObject(#[n(0)] PutObject),
    /// Deletes one or more objects or versions of one bucket.
    #[n(5)]
    DeleteObjects(#[n(0)] DeleteObjects),
    /// Writes an object from another one, sharing its body.
    #[n(6)]
    CopyObject(#[n(0)] CopyObject),
    /// Starts a multipart upload.
    #[n(7)]
    CreateUpload(#[n(0)] CreateUpload),
    /// Adds or replaces a part.
    #[n(8)]
    UploadPart(#[n(0)] UploadPart),
    /// Makes an object of the parts.
    #[n(9)]
    CompleteUpload(#[n(0)] CompleteUpload),
    /// Drops an upload and its parts.
    #[n(10)]
    AbortUpload(#[n(0)] AbortUpload),
    /// `*` Adds or replaces an access key.
    #[n(11)]
    PutAccessKey(#[n(0)] PutAccessKey),
    /// `*` Removes an access key.
    #[n(12)]
    DeleteAccessKey(#[n(0)] DeleteAccessKey),
    /// `*` Adds a node to the directory of the cluster, or replaces what stands there of it.
    #[n(13)]
    PutNode(#[n(0)] PutNode),
    /// `*` What a Reconfig does to the state: the next epoch stands in it. Never proposed as such: every member makes it
    /// of the Reconfig that was decided.
    #[n(14)]
    BeginEpoch(#[n(0)] BeginEpoch),
    /// `*` Says who is to hold the read lease of a zone, and whether one member coordinates its writes. From version 2 of
    /// the logic on.
    #[n(15)]
    PutZone(#[n(0)] PutZone),
    /// Sets the autopilot's mode or records its decisions. From cluster version 5 on.
    #[n(46)]
    Autopilot(#[n(0)] Autopilot),
    /// `*` Takes a node into the directory, for a join token that is good once. It gets the next replica
    /// number. From version 2 of the logic on.
    #[n(16)]
    AdmitNode(#[n(0)] AdmitNode),
    /// `*` Changes nothing: where it is executed, the state is that of one instant. What a listing becomes that finds no
    /// quiet one. From version 2 of the logic on.
    #[n(17)]
    Barrier,
    /// `*` Changes a part of a bucket's configuration. From version 3 of the logic on.
    #[n(18)]
    ConfigureBucket(#[n(0)] ConfigureBucket),
    /// Changes attributes of an object. From version 3 of the logic on.
    #[n(19)]
    ChangeObject(#[n(0)] ChangeObject),
    /// Writes and deletes objects of several keys, if all that is compared holds: all of it or nothing. From version 3 of the
    /// logic on.
    #[n(20)]
    Transact(#[n(0)] Transact),
    /// Erases an object, and what is readable of it in the ledger. From version 4 of the logic on.
    #[n(21)]
    Erase(#[n(0)] Erase),
    /// `*` Changes the maintenance permit or a QKD policy, or revokes a gateway token. From cluster version 5 on.
    #[n(50)]
    Operate(#[n(0)] Operate),
    /// `*` Changes an access key or a role, or advances a key rotation. From cluster version 5 on.
    #[n(34)]
    ChangeIdentity(#[n(0)] Box<IdentityChange>),
    /// `*` Changes the external vaults or a placement rule. From cluster version 5 on.
    #[n(22)]
    ConfigureStorage(#[n(0)] ConfigureStorage),
    /// Changes or uses the history of a bucket; most changes are `*`. From cluster version 6 on.
    #[n(77)]
    History(#[n(0)] Box<HistoryOp>),
    /// Small writes that share a proposal. From cluster version 5 on.
    #[n(23)]
    Batch(#[n(0)] Batch),
    /// Changes a notification target (`*`), or records its progress. From cluster version 6 on.
    #[n(61)]
    Notify(#[n(0)] Box<Notify>),
    /// `*` Changes the groups or locations, or is a step of the exchange between a group and the root. From cluster version 6 on.
    #[n(100)]
    Group(#[n(0)] Box<GroupOp>),
}

/// Why bytes are not a command.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// More than [`COMMAND_LEN_MAX`] bytes.
    #[error("command of {0} bytes is over the limit of {COMMAND_LEN_MAX}")]
    TooLong(usize),
    /// Not the CBOR of a command that this build knows.
    #[error("malformed command: {0}")]
    Malformed(#[from] minicbor::decode::Error),
    /// Bytes are left after the command.
    #[error("{0} bytes are left over after the command")]
    Trailing(usize),
}

impl Op {
    /// The items of a multi-delete and the deletions of a transaction, each with its bucket.
    pub fn deletions(&self) -> impl Iterator<Item = (&str, &DeleteItem)> {
        let delete = if let Self::DeleteObjects(delete) = self { Some(delete) } else { None };
        let operations = if let Self::Transact(transact) = self { &transact.operations[..] } else { &[] };
        let items = delete.into_iter().flat_map(|delete| delete.items.iter().map(|item| (&*delete.bucket, item)));
        items.chain(operations.iter().filter_map(|operation| match operation {
            Operation::Delete { bucket, item } => Some((bucket.as_str(), item)),
            _ => None,
        }))
    }

    /// The bucket and the first key that it writes; `None` where it writes what keys share.
    #[must_use]
    pub fn first_key(&self) -> Option<(&str, &str)> {
        match self {
            Self::PutObject(put) => Some((&put.bucket, &put.key)),
            Self::DeleteObjects(delete) => {
                Some((&delete.bucket, delete.items.first().map_or("", |item| item.key.as_str())))
            }
            Self::CopyObject(copy) => Some((&copy.bucket, &copy.key)),
            Self::CreateUpload(upload) => Some((&upload.bucket, &upload.key)),
            Self::UploadPart(part) => Some((&part.bucket, &part.key)),
            Self::CompleteUpload(complete) => Some((&complete.bucket, &complete.key)),
            Self::AbortUpload(abort) => Some((&abort.bucket, &abort.key)),
            Self::Autopilot(_) | Self::Notify(_) => None,
            Self::ChangeObject(change) => Some((&change.bucket, &change.key)),
            Self::Erase(erase) => Some((&erase.bucket, &erase.key)),
            Self::History(history) => history.first_key(),
            Self::Batch(batch) => batch.commands().first()?.op.first_key(),
            Self::Transact(transact) => transact.operations.first().map(Operation::key),
            Self::Genesis(_)
            | Self::CreateBucket(_)
            | Self::DeleteBucket(_)
            | Self::SetVersioning(_)
            | Self::PutAccessKey(_)
            | Self::DeleteAccessKey(_)
            | Self::ChangeIdentity(_)
            | Self::PutNode(_)
            | Self::Operate(_)
            | Self::AdmitNode(_)
            | Self::Barrier
            | Self::BeginEpoch(_)
            | Self::PutZone(_)
            | Self::ConfigureStorage(_)
            | Self::Group(_)
            | Self::ConfigureBucket(_) => None,
        }
    }
}

impl Command {
    /// Lets the command, or each command of a batch, take effect at any timestamp.
    pub fn clear_deadline(&mut self) {
        self.deadline = None;
        if let Op::Batch(batch) = &mut self.op {
            batch.0.iter_mut().for_each(Self::clear_deadline);
        }
    }

    /// The encoded command, or the error that it is over [`COMMAND_LEN_MAX`].
    pub fn to_bytes(&self) -> Result<Vec<u8>, CodecError> {
        // Room for a small object: growing to that in steps costs as much as the encoding.
        let mut bytes = Vec::with_capacity(2048);
        self.append_to(&mut bytes)?;
        Ok(bytes)
    }

    /// Appends what [`Command::to_bytes`] returns.
    pub fn append_to(&self, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
        let start = bytes.len();
        minicbor::encode(self, &mut *bytes).expect("encoding into a vector cannot fail");
        let len = bytes.len() - start;
        if len > COMMAND_LEN_MAX { Err(CodecError::TooLong(len)) } else { Ok(()) }
    }

    /// The length of the encoded command, without encoding it.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        struct Counter(usize);
        impl minicbor::encode::Write for Counter {
            type Error = core::convert::Infallible;
            fn write_all(&mut self, bytes: &[u8]) -> Result<(), Self::Error> {
                self.0 += bytes.len();
                Ok(())
            }
        }
        let mut counter = Counter(0);
        minicbor::encode(self, &mut counter).expect("counting cannot fail");
        counter.0
    }

    /// The inverse of [`Command::to_bytes`]. Never panics, whatever the bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        if bytes.len() > COMMAND_LEN_MAX {
            return Err(CodecError::TooLong(bytes.len()));
        }
        let mut decoder = minicbor::Decoder::new(bytes);
        let command = decoder.decode()?;
        match bytes.len() - decoder.position() {
            0 => Ok(command),
            left => Err(CodecError::Trailing(left)),
        }
    }

    /// Like [`Command::from_bytes`], but inline bodies are slices of `bytes`. Each keeps that whole buffer allocated.
    pub fn from_shared(bytes: &Bytes) -> Result<Self, CodecError> {
        crate::shared_bytes::slicing(bytes, || Self::from_bytes(bytes))
    }

    /// The commands of a batch, or the command itself.
    #[must_use]
    pub fn parts(&self) -> &[Self] {
        match &self.op {
            Op::Batch(batch) => batch.commands(),
            _ => core::slice::from_ref(self),
        }
    }

    /// The slots that the command touches: those of its keys, or all for a `*` command.
    #[must_use]
    pub fn slots(&self) -> SlotSet {
        let one = |bucket: &str, key: &str| SlotSet::of(vec![Slot::of(bucket, key)]);
        let with_sources = |mut slots: Vec<Slot>| {
            let deletions = self.parts().iter().flat_map(|part| part.op.deletions());
            slots.extend(deletions.filter_map(|(_, item)| Some(Slot::of(item.source.as_ref()?, &item.key))));
            SlotSet::of(slots)
        };
        match &self.op {
            Op::Genesis(_)
            | Op::CreateBucket(_)
            | Op::DeleteBucket(_)
            | Op::SetVersioning(_)
            | Op::PutAccessKey(_)
            | Op::DeleteAccessKey(_)
            | Op::ChangeIdentity(_)
            | Op::PutNode(_)
            | Op::Operate(_)
            | Op::AdmitNode(_)
            | Op::Barrier
            | Op::BeginEpoch(_)
            | Op::PutZone(_)
            | Op::ConfigureStorage(_)
            | Op::Group(_)
            | Op::ConfigureBucket(_) => SlotSet::All,
            Op::PutObject(put) => one(&put.bucket, &put.key),
            Op::DeleteObjects(delete) if delete.items.is_empty() => one(&delete.bucket, ""),
            Op::DeleteObjects(delete) => {
                with_sources(delete.items.iter().map(|item| Slot::of(&delete.bucket, &item.key)).collect())
            }
            Op::CopyObject(copy) => {
                SlotSet::of(vec![Slot::of(&copy.source.bucket, &copy.source.key), Slot::of(&copy.bucket, &copy.key)])
            }
            Op::CreateUpload(upload) => one(&upload.bucket, &upload.key),
            Op::UploadPart(part) => one(&part.bucket, &part.key),
            Op::CompleteUpload(complete) => one(&complete.bucket, &complete.key),
            Op::AbortUpload(abort) => one(&abort.bucket, &abort.key),
            Op::Autopilot(_) => SlotSet::of(vec![Autopilot::slot()]),
            Op::Notify(notify) => notify.slots(),
            Op::ChangeObject(change) => one(&change.bucket, &change.key),
            Op::Erase(erase) if erase.spans_forks => SlotSet::All,
            Op::Erase(erase) => one(&erase.bucket, &erase.key),
            Op::History(history) => history.slots(),
            Op::Batch(batch) => with_sources(batch.keys().map(|(bucket, key)| Slot::of(bucket, key)).collect()),
            Op::Transact(transact) if transact.operations.is_empty() && transact.compares.is_empty() => one("", ""),
            Op::Transact(transact) => {
                with_sources(transact.keys().map(|(bucket, key)| Slot::of(bucket, key)).collect())
            }
        }
    }
}

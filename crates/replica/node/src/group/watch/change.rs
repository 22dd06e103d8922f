//! A change to an object, decoded from a ledger entry and its side record. It is identical at every member.

use ledger::side::{OpenError, Readable, SideRecord, opens};
use ledger::{Entry, Position};
use types::attributes::ObjectChange;
use types::command::VersionSelector;
use types::fact::{Effect, FactKind};
use types::{Command, Op, OrderKey};

/// What a change did to an object.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ChangeKind {
    /// It was written, and there was none.
    Create,
    /// It was written in place of another one, or over it where versions are kept.
    Overwrite,
    /// It was deleted for good: its bucket keeps no versions.
    Delete,
    /// A delete marker was laid over it, or over nothing.
    DeleteMarker,
    /// A version of it was removed for good, by its name.
    Remove,
    /// Attributes of a version were changed: tags, locks, who may read it.
    Attributes,
}

/// A change of an object that took place.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The index of its entry in the log.
    pub index: u64,
    /// Its order key: what its writer was told.
    pub order: OrderKey,
    /// What it did.
    pub kind: ChangeKind,
    /// The operation that made it.
    pub operation: FactKind,
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// The version that was written, changed or removed. Like the next field not known of what a group did before it went by version 3 of
    /// the logic.
    pub version: Option<VersionSelector>,
    /// For a removal: the version that is current then, if that is no delete marker.
    pub left: Option<Option<VersionSelector>>,
    /// For a removal: what was removed is a delete marker.
    pub was_marker: bool,
    /// A lifecycle rule made the change.
    pub is_expiry: bool,
    /// An import or `bucket restore` made the change.
    pub is_import: bool,
    /// For an attribute: which one.
    pub attribute: Option<&'static str>,
    /// For a change of tags: none are left.
    pub removes_tags: bool,
    /// The ETag of what was written, without quotes.
    pub etag: Option<String>,
    /// Its length in bytes.
    pub len: Option<u64>,
    /// The access key id that asked; empty for the node itself.
    pub principal: String,
    /// For a deletion by `mc mirror`: its name in its user agent, such as `mc-mirror:ALIAS`.
    pub mirror: Option<Box<str>>,
    /// The write that had made the current version before; `None`: the key had none.
    pub predecessor: Option<OrderKey>,
}

impl Change {
    /// The start of the entity tag that names a mirror in the condition of its deletion. No ETag has a space, so none matches it.
    pub const MIRROR_TAG: &str = "sent by ";

    /// What an entry tells of an object; `None`: it speaks of none, or its side record was erased.
    pub(crate) fn of(index: u64, entry: &Entry, side: &[u8]) -> Result<Option<Self>, OpenError> {
        let opened = opens(entry, &SideRecord::from_bytes(side)?)?;
        let Some(Readable { bucket, key, detail, .. }) = opened.readable else { return Ok(None) };
        let (effect, predecessor) = (detail.effect, opened.predecessor.flatten());
        let Some(kind) = kind_of(entry.kind, detail.marker, effect, predecessor, detail.version) else {
            return Ok(None);
        };
        let named = match kind {
            ChangeKind::Create | ChangeKind::Overwrite | ChangeKind::DeleteMarker => Some(entry.order),
            ChangeKind::Delete | ChangeKind::Remove | ChangeKind::Attributes => detail.version,
        };
        let selector = |null: bool, order| if null { VersionSelector::Null } else { VersionSelector::Id(order) };
        let (is_removal, is_expiry) = (kind == ChangeKind::Remove, detail.is_expiry());
        let changed = detail.configuration.filter(|_| kind == ChangeKind::Attributes).and_then(|bytes| changed(&bytes));
        Ok(Some(Self {
            index,
            order: entry.order,
            kind,
            operation: entry.kind,
            bucket,
            key,
            version: effect.zip(named).map(|(effect, order)| selector(effect.null, order)),
            left: effect.filter(|_| is_removal).map(|effect| effect.left.map(|left| selector(left.null, left.order))),
            was_marker: effect.is_some_and(|effect| effect.was_marker),
            is_expiry,
            is_import: detail.import.is_some(),
            attribute: changed.as_ref().map(attribute),
            removes_tags: matches!(&changed, Some(ObjectChange::Tags(tags)) if tags.is_empty()),
            mirror: detail.condition.as_deref().filter(|_| entry.kind == FactKind::Delete).and_then(mirror),
            etag: detail.etag,
            len: detail.len,
            principal: detail.principal,
            predecessor,
        }))
    }

    /// The position behind it.
    pub(crate) fn end(&self) -> Position {
        Position { index: self.index + 1, timestamp: self.order.timestamp }
    }

    /// Bytes in memory, about.
    pub(crate) fn memory_len(&self) -> usize {
        let texts =
            self.bucket.len() + self.key.len() + self.principal.len() + self.etag.as_ref().map_or(0, String::len);
        size_of::<Self>() + texts + self.mirror.as_deref().map_or(0, str::len) + 64
    }
}

fn kind_of(
    kind: FactKind,
    is_marker: bool,
    effect: Option<Effect>,
    predecessor: Option<OrderKey>,
    version: Option<OrderKey>,
) -> Option<ChangeKind> {
    match kind {
        FactKind::Put | FactKind::Copy | FactKind::Complete => {
            let had_object = effect.map_or(predecessor.is_some(), |effect| effect.had_object);
            Some(if had_object { ChangeKind::Overwrite } else { ChangeKind::Create })
        }
        FactKind::Delete if is_marker => Some(ChangeKind::DeleteMarker),
        FactKind::Delete => {
            // Deleting what is not there succeeds, and changes nothing.
            version?;
            let is_named = effect.map_or(version != predecessor, |effect| effect.is_named);
            Some(if is_named { ChangeKind::Remove } else { ChangeKind::Delete })
        }
        FactKind::ObjectChange => Some(ChangeKind::Attributes),
        FactKind::Genesis
        | FactKind::UploadCreate
        | FactKind::UploadPart
        | FactKind::UploadAbort
        | FactKind::BucketCreate
        | FactKind::BucketDelete
        | FactKind::BucketConfigure
        | FactKind::KeyPut
        | FactKind::KeyDelete
        | FactKind::Block
        | FactKind::NodePut
        | FactKind::EpochBegin
        | FactKind::ZonePut
        | FactKind::Barrier
        | FactKind::Erase
        | FactKind::Transact => None,
    }
}

fn mirror(condition: &str) -> Option<Box<str>> {
    condition.strip_prefix("if-none-match: \"")?.strip_prefix(Change::MIRROR_TAG)?.strip_suffix('"').map(Box::from)
}

/// Which attribute a command changes. Of a very long one only a hash is kept, which tells nothing.
fn changed(command: &[u8]) -> Option<ObjectChange> {
    let Op::ChangeObject(change) = Command::from_bytes(command).ok()?.op else { return None };
    Some(change.change)
}

fn attribute(change: &ObjectChange) -> &'static str {
    match change {
        ObjectChange::Tags(_) => "tags",
        ObjectChange::Retention { .. } => "retention",
        ObjectChange::LegalHold(_) => "legal-hold",
        ObjectChange::Acl(_) => "acl",
        ObjectChange::Import(_) => "import",
    }
}

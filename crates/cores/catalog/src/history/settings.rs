//! Reads and compares the settings of a bucket and those that its snapshots keep.

use types::OrderKey;
use types::attributes::{Document, DocumentKind};
use types::command::Versioning;
use types::history::{Origin, Point};
use types::lifecycle::Lifecycle;
use types::state::{ReadError, StateRead};

use super::points;
use crate::query;
use crate::rows::{DocumentRow, LifecycleRow, SettingsRow, key};

pub(crate) const NO_SETTINGS_AT_A_TIME: &str = "settings can be restored only from a snapshot, not from a time";

const DOCUMENTS: [(DocumentKind, &str); 5] = [
    (DocumentKind::Policy, "policy"),
    (DocumentKind::PublicAccessBlock, "public access block"),
    (DocumentKind::Cors, "CORS rules"),
    (DocumentKind::Website, "website configuration"),
    (DocumentKind::Tagging, "tags"),
];

/// The settings of a bucket now.
pub fn current_settings(state: &dyn StateRead, bucket: &str) -> Result<SettingsRow, ReadError> {
    let row = query::bucket(state, bucket)?.unwrap_or_default();
    let mut documents = Vec::new();
    for kind in DocumentKind::ALL {
        documents.extend(query::document(state, bucket, kind)?.map(|document| (kind, document)));
    }
    Ok(SettingsRow {
        documents,
        lifecycle: query::lifecycle(state, bucket)?,
        acl: row.acl,
        ownership: row.ownership,
        encrypted: row.encrypted,
        versioning: row.versioning,
        lock: row.lock,
        inert: row.inert,
        kms_key: row.kms_key,
    })
}

/// The settings of a bucket at a snapshot. `None` if there is no such snapshot, or if it pins a time.
pub fn snapshot_settings(state: &dyn StateRead, bucket: &str, name: &str) -> Result<Option<SettingsRow>, ReadError> {
    if points::snapshot(state, bucket, name)?.is_none_or(|row| row.origin == Origin::Pinned) {
        return Ok(None);
    }
    Ok(Some(query::row::<SettingsRow>(state, &key::history::settings(bucket, name))?.unwrap_or_default()))
}

/// The lifecycle rules that a rollback to an undo snapshot brings back. `None` unless the rollback that it undoes changed the
/// rules, and nobody has changed them since.
pub(crate) fn lifecycle_to_undo(
    state: &dyn StateRead,
    bucket: &str,
    at: &Point,
) -> Result<Option<LifecycleRow>, ReadError> {
    let Point::Snapshot(name) = at else { return Ok(None) };
    let Some(left) = points::snapshot(state, bucket, name)?.and_then(|row| row.lifecycle_left) else { return Ok(None) };
    if query::lifecycle(state, bucket)?.is_none_or(|row| row.order != left) {
        return Ok(None);
    }
    Ok(snapshot_settings(state, bucket, name)?.and_then(|saved| saved.lifecycle))
}

impl SettingsRow {
    /// The names of the settings that differ.
    #[must_use]
    pub fn differences(&self, other: &Self) -> Vec<&'static str> {
        let documents = DOCUMENTS.map(|(kind, name)| (self.text(kind) != other.text(kind), name));
        let others = [
            (self.rules() != other.rules(), "lifecycle rules"),
            (self.acl != other.acl, "ACL"),
            (self.ownership != other.ownership, "object ownership"),
            (self.encrypted != other.encrypted || self.kms_key != other.kms_key, "default encryption"),
            (self.versioning != other.versioning, "versioning"),
            (self.lock != other.lock, "Object Lock"),
        ];
        documents.into_iter().chain(others).filter_map(|(differs, name)| differs.then_some(name)).collect()
    }

    /// The names of the settings that were put after a position. Only documents and lifecycle rules record when they were put.
    #[must_use]
    pub fn put_after(&self, position: OrderKey) -> Vec<&'static str> {
        let documents = DOCUMENTS.map(|(kind, name)| (self.document(kind).map(|row| row.order), name));
        let lifecycle = (self.lifecycle.as_ref().map(|row| row.order), "lifecycle rules");
        let all = documents.into_iter().chain([lifecycle]);
        all.filter_map(|(order, name)| (order > Some(position)).then_some(name)).collect()
    }

    /// The versioning that a bucket with the settings `now` gets when these are restored. Versions and locks may exist by now, so
    /// versioning is never turned off, and only an undo suspends it.
    pub(crate) fn restored_versioning(&self, now: &Self, is_undo: bool) -> Versioning {
        match self.versioning {
            Versioning::Enabled => Versioning::Enabled,
            Versioning::Suspended if is_undo && now.lock.is_none() => Versioning::Suspended,
            _ => now.versioning,
        }
    }

    pub(crate) fn document(&self, kind: DocumentKind) -> Option<&DocumentRow> {
        self.documents.iter().find(|(found, _)| *found == kind).map(|(_, row)| row)
    }

    fn text(&self, kind: DocumentKind) -> Option<&Document> {
        self.document(kind).map(|row| &row.document)
    }

    pub(super) fn rules(&self) -> Option<&Lifecycle> {
        self.lifecycle.as_ref().map(|row| &row.lifecycle)
    }
}

impl LifecycleRow {
    /// Disables the rules that expire objects or versions, if the rules were put after a position. Returns their IDs.
    pub fn disable_if_after(&mut self, position: OrderKey) -> Vec<String> {
        let mut disabled = Vec::new();
        for rule in &mut self.lifecycle.rules {
            if self.order > position && rule.enabled && (rule.expiration.is_some() || rule.noncurrent.is_some()) {
                rule.enabled = false;
                disabled.push(rule.id.clone());
            }
        }
        disabled
    }
}

//! What a rollback, a restore or a fork makes of one key. The command that rewrites the key and the reads that precede it share
//! these rules, so that they cannot disagree.

use types::attributes::CannedAcl;
use types::command::Versioning;

use super::past::inherited;
use crate::rows::{self, Base, ObjectRow, Rollback};

/// The rules by which the keys of a bucket are rewritten.
#[derive(Clone, Copy)]
pub(crate) struct Rewrite {
    /// New versions and delete markers are written as under this versioning.
    pub(crate) versioning: Versioning,
    is_fork: bool,
    narrows_acls: bool,
}

impl Rewrite {
    /// For a point of the bucket itself. Without `terms`, the rules are those of cluster version 6.
    pub(crate) fn new(versioning: Versioning, terms: Option<&Rollback>) -> Self {
        // A new version `null` would destroy a noncurrent one, which no undo snapshot holds.
        let keeps_null = terms.is_some() && versioning == Versioning::Suspended;
        Self {
            versioning: if keeps_null { Versioning::Enabled } else { versioning },
            is_fork: false,
            narrows_acls: terms.is_some_and(|terms| !terms.restores_acls),
        }
    }

    pub(crate) fn of_base(bucket: &str, versioning: Versioning, base: &Base) -> Self {
        Self { is_fork: base.source != bucket, ..Self::new(versioning, base.rollback.as_ref()) }
    }

    /// The object that a key gets, given the object that it has now and the one that it had at the point.
    pub(crate) fn target(self, present: Option<&ObjectRow>, old: ObjectRow) -> ObjectRow {
        let mut target = inherited(old, self.is_fork);
        if let Some(present) = present.filter(|_| self.narrows_acls)
            && audience(present.attributes.acl) < audience(target.attributes.acl)
        {
            target.attributes.acl = present.attributes.acl;
        }
        target
    }

    /// The current row that an unsettled key shows. A key that needs no change shows its stored row, with its ID and locks.
    pub(crate) fn preview(self, base: &Base, stored: Option<ObjectRow>, old: Option<ObjectRow>) -> Option<ObjectRow> {
        let present = stored.as_ref().filter(|row| !row.marker);
        let target = old.filter(|row| !row.marker).map(|old| self.target(present, old));
        if is_same(present, target.as_ref()) {
            return stored;
        }
        let row = target.or_else(|| (self.versioning != Versioning::Off).then(|| rows::marker(base.id)))?;
        Some(ObjectRow { null: self.versioning != Versioning::Enabled, ..row })
    }
}

/// Whether two objects are both absent, or differ only in version ID, date and locks.
pub(crate) fn is_same(a: Option<&ObjectRow>, b: Option<&ObjectRow>) -> bool {
    let (Some(a), Some(b)) = (a, b) else { return a.is_none() && b.is_none() };
    let (x, y) = (&a.attributes, &b.attributes);
    (a.len, a.digest, a.md5, a.parts, a.encrypted) == (b.len, b.digest, b.md5, b.parts, b.encrypted)
        && (&a.checksum, &a.metadata, &a.sealed_key) == (&b.checksum, &b.metadata, &b.sealed_key)
        && (&x.tags, x.acl, x.storage_class, &x.customer_key) == (&y.tags, y.acl, y.storage_class, &y.customer_key)
        && x.kms == y.kms
        && kept_etag(a) == kept_etag(b)
}

/// The ETag of an imported version, if its bytes give another.
fn kept_etag(row: &ObjectRow) -> Option<&str> {
    row.attributes.imported.as_ref()?.etag.as_deref()
}

/// Ranks the ACLs of objects by who may read.
fn audience(acl: CannedAcl) -> u8 {
    match acl {
        CannedAcl::Private => 0,
        CannedAcl::AuthenticatedRead => 1,
        CannedAcl::PublicRead | CannedAcl::PublicReadWrite | CannedAcl::ObjectPublicReadWrite => 2,
    }
}

//! The names of events, and the patterns that select them.

use node::watch::{Change, ChangeKind};
use types::fact::FactKind;

/// Whose event names and JSON a receiver expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Amazon S3.
    S3,
    /// MinIO.
    Minio,
}

/// What an event reports: its name in S3 and in MinIO, without `s3:`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kind(&'static str, &'static str);

/// Whether a pattern selects anything here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// It selects events that occur.
    Occurs,
    /// S3 or MinIO has such events, and Entangle does not.
    Never,
    /// It is no event name.
    Unknown,
}

const PUT: Kind = Kind("ObjectCreated:Put", "ObjectCreated:Put");
const COPY: Kind = Kind("ObjectCreated:Copy", "ObjectCreated:Copy");
const COMPLETE: Kind = Kind("ObjectCreated:CompleteMultipartUpload", "ObjectCreated:CompleteMultipartUpload");
const DELETE: Kind = Kind("ObjectRemoved:Delete", "ObjectRemoved:Delete");
const MARKER: Kind = Kind("ObjectRemoved:DeleteMarkerCreated", "ObjectRemoved:DeleteMarkerCreated");
const EXPIRE: Kind = Kind("LifecycleExpiration:Delete", DELETE.1);
const EXPIRE_MARKER: Kind = Kind("LifecycleExpiration:DeleteMarkerCreated", MARKER.1);
const TAG: Kind = Kind("ObjectTagging:Put", "ObjectCreated:PutTagging");
const UNTAG: Kind = Kind("ObjectTagging:Delete", "ObjectCreated:DeleteTagging");
// Only one of the two has each of these.
const ACL: Kind = Kind("ObjectAcl:Put", "");
const RETENTION: Kind = Kind("", "ObjectCreated:PutRetention");
const LEGAL_HOLD: Kind = Kind("", "ObjectCreated:PutLegalHold");

const KINDS: [Kind; 12] =
    [PUT, COPY, COMPLETE, DELETE, MARKER, EXPIRE, EXPIRE_MARKER, TAG, UNTAG, ACL, RETENTION, LEGAL_HOLD];

/// The families of events for features that Entangle does not have, and for reads, which the ledger does not record.
const NEVER: [&str; 11] = [
    "BucketCreated",
    "BucketRemoved",
    "IntelligentTiering",
    "LifecycleDelMarkerExpiration",
    "LifecycleTransition",
    "ObjectAccessed",
    "ObjectRestore",
    "ObjectTransition",
    "ReducedRedundancyLostObject",
    "Replication",
    "Scanner",
];

/// Classifies an event name or a wildcard, such as `s3:ObjectCreated:*`.
#[must_use]
pub fn support(pattern: &str) -> Support {
    if KINDS.iter().any(|kind| matches(pattern, kind.0) || matches(pattern, kind.1)) {
        return Support::Occurs;
    }
    let family = pattern.strip_prefix("s3:").and_then(|name| name.split(':').next());
    if family.is_some_and(|family| NEVER.contains(&family)) { Support::Never } else { Support::Unknown }
}

impl Kind {
    /// The event for a change.
    #[must_use]
    pub fn of(change: &Change) -> Self {
        match change.kind {
            ChangeKind::Create | ChangeKind::Overwrite => match change.operation {
                FactKind::Copy => COPY,
                FactKind::Complete => COMPLETE,
                _ => PUT,
            },
            ChangeKind::Delete | ChangeKind::Remove if change.is_expiry => EXPIRE,
            ChangeKind::Delete | ChangeKind::Remove => DELETE,
            ChangeKind::DeleteMarker if change.is_expiry => EXPIRE_MARKER,
            ChangeKind::DeleteMarker => MARKER,
            // The ledger keeps only a hash of a long command, and only tags can be that long.
            ChangeKind::Attributes => match change.attribute.unwrap_or("tags") {
                "tags" if change.removes_tags => UNTAG,
                // An import replaces the tags and locks together.
                "tags" | "import" => TAG,
                "retention" => RETENTION,
                "legal-hold" => LEGAL_HOLD,
                _ => ACL,
            },
        }
    }

    /// The name without `s3:`. An event that the dialect lacks has its name in the other one.
    #[must_use]
    pub fn name(self, dialect: Dialect) -> &'static str {
        match self.own_first(dialect) {
            ("", other) => other,
            (own, _) => own,
        }
    }

    /// Whether a pattern selects this event. A pattern means what it means in `dialect`, or else what it means in the other one.
    #[must_use]
    pub fn is_selected_by(self, pattern: &str, dialect: Dialect) -> bool {
        let (own, other) = self.own_first(dialect);
        let is_own = || KINDS.iter().any(|kind| matches(pattern, kind.own_first(dialect).0));
        matches(pattern, own) || (matches(pattern, other) && !is_own())
    }

    fn own_first(self, dialect: Dialect) -> (&'static str, &'static str) {
        match dialect {
            Dialect::S3 => (self.0, self.1),
            Dialect::Minio => (self.1, self.0),
        }
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix("s3:") {
        None | Some("") => false,
        // The ledger records a form upload as a put.
        Some("ObjectCreated:Post") => name == PUT.0,
        Some(pattern) => match pattern.strip_suffix(":*") {
            Some(family) => name.split_once(':').is_some_and(|(own, _)| own == family),
            None => pattern == name,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(pattern: &str, dialect: Dialect) -> Vec<Kind> {
        KINDS.into_iter().filter(|kind| kind.is_selected_by(pattern, dialect)).collect()
    }

    #[test]
    fn a_wildcard_selects_what_it_does_in_its_dialect() {
        assert_eq!(selected("s3:ObjectCreated:*", Dialect::S3), [PUT, COPY, COMPLETE]);
        let created = [PUT, COPY, COMPLETE, TAG, UNTAG, RETENTION, LEGAL_HOLD];
        assert_eq!(selected("s3:ObjectCreated:*", Dialect::Minio), created);
        assert_eq!(selected("s3:ObjectRemoved:*", Dialect::S3), [DELETE, MARKER]);
        assert_eq!(selected("s3:ObjectRemoved:Delete", Dialect::Minio), [DELETE, EXPIRE]);
    }

    #[test]
    fn a_name_of_the_other_dialect_is_not_ignored() {
        assert_eq!(selected("s3:ObjectCreated:PutRetention", Dialect::S3), [RETENTION]);
        assert_eq!(selected("s3:ObjectTagging:*", Dialect::Minio), [TAG, UNTAG]);
        assert_eq!((RETENTION.name(Dialect::S3), ACL.name(Dialect::Minio)), (RETENTION.1, ACL.0));
    }

    #[test]
    fn a_typing_error_differs_from_an_event_that_never_occurs() {
        assert_eq!(support("s3:ObjectCreated:Post"), Support::Occurs);
        assert_eq!(support("s3:ObjectAccessed:Get"), Support::Never);
        for pattern in ["", "s3:", "s3:*", "s3::*", "ObjectCreated:*", "s3:ObjectCreated:Pot", "s3:Object:*"] {
            assert_eq!(support(pattern), Support::Unknown, "{pattern}");
        }
    }
}

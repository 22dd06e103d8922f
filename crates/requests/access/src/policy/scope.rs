//! Which condition keys apply to which actions.
//!
//! One table serves three purposes. A header that an operation ignores cannot satisfy a condition, `keys check` ignores the same
//! values, and a statement gets a warning if its key applies to none of its actions.

use super::ConditionValues;
use super::key::Key;
use crate::action::{Action, Actions, Target};

impl Key {
    /// Whether a request whose main action is `action` can have a value for the key.
    pub(super) fn applies_to(&self, action: Action) -> bool {
        match self {
            Self::Named(name, _) => named_applies_to(name, action),
            Self::Prefix | Self::Delimiter => action.is_listing(),
            Self::ExistingTag(_) => matches!(action.target(), Target::Object | Target::Keyed),
            Self::RequestTag(_) | Self::RequestTagKeys => writes_tags(action),
            _ => true,
        }
    }

    /// Whether the key can have a value while one of `actions` is evaluated. An action that a request needs besides its main one
    /// sees the same values. `sees_creation`: the policy also applies to the creation of buckets.
    pub(super) fn applies_to_any(&self, actions: Actions, sees_creation: bool) -> bool {
        use Action::*;
        let is_copy_source = matches!(self, Self::Named("x-amz-copy-source", _));
        actions.iter().any(|action| {
            let main: &[Action] = match action {
                PutObjectAcl | PutObjectTagging | PutObjectRetention | PutObjectLegalHold => &[PutObject],
                BypassGovernanceRetention => &[DeleteObjectVersion],
                GetObject | GetObjectVersion | GetObjectTagging | GetObjectVersionTagging if is_copy_source => {
                    &[PutObject]
                }
                PutBucketAcl
                | PutBucketOwnershipControls
                | PutBucketObjectLockConfiguration
                | PutBucketVersioning
                | TagResource
                    if sees_creation =>
                {
                    &[CreateBucket]
                }
                _ => &[],
            };
            main.iter().chain([&action]).any(|action| self.applies_to(*action))
        })
    }
}

impl ConditionValues {
    /// Removes the values that a request with this main action ignores.
    pub fn keep_for(&mut self, action: Action) {
        self.values.retain(|(name, _)| named_applies_to(name, action));
        if action == Action::PutObject && self.value("x-amz-copy-source").is_none() {
            self.set_constant("x-amz-metadata-directive", None);
        }
    }
}

/// For a key of [`ConditionValues::values`].
fn named_applies_to(name: &str, action: Action) -> bool {
    use Action::*;
    match name {
        "x-amz-content-sha256" => true,
        "if-match" => matches!(action, PutObject | GetObject | GetObjectVersion | DeleteObject | DeleteObjectVersion),
        "if-none-match" => matches!(action, PutObject | GetObject | GetObjectVersion),
        "max-keys" => action.is_listing(),
        "versionId" => matches!(
            action,
            DeleteObjectVersion
                | DeleteObjectVersionTagging
                | GetObjectLegalHold
                | GetObjectRetention
                | GetObjectVersion
                | GetObjectVersionAcl
                | GetObjectVersionAttributes
                | GetObjectVersionTagging
                | PutObjectLegalHold
                | PutObjectRetention
                | PutObjectVersionAcl
                | PutObjectVersionTagging
        ),
        "x-amz-object-ownership" => action == CreateBucket,
        "x-amz-server-side-encryption-customer-algorithm" => matches!(
            action,
            PutObject
                | GetObject
                | GetObjectVersion
                | GetObjectAttributes
                | GetObjectVersionAttributes
                | ListMultipartUploadParts
        ),
        _ if name == "x-amz-acl" || name.starts_with("x-amz-grant-") => {
            matches!(action, PutObject | PutObjectAcl | PutObjectVersionAcl | PutBucketAcl | CreateBucket)
        }
        _ => action == PutObject,
    }
}

fn writes_tags(action: Action) -> bool {
    matches!(action, Action::PutObject | Action::PutObjectTagging | Action::PutObjectVersionTagging)
}

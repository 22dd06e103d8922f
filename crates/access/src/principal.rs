//! Principals: callers with their rights, in the form in which they are evaluated.

use std::sync::Arc;

use types::identity::{ClusterRight, Grant, Level, Rights};

use crate::action::{Action, Target};
use crate::policy::{Policy, PolicyQuery};

/// Marks HeadBucket in [`ConditionValues::values`](crate::ConditionValues::values). Policies see that operation as a listing.
pub(crate) const HEAD_BUCKET: &str = "head-bucket";

/// A caller with its current rights. The default is an anonymous client.
#[derive(Clone, Debug, Default)]
pub struct Principal {
    /// The access key or the role; `None` for an anonymous client.
    pub identity: Option<Arc<Identity>>,
    /// Narrows the rights of a role for one session.
    pub(crate) session_policy: Option<Arc<Policy>>,
}

/// An access key or a role.
#[derive(Debug)]
pub struct Identity {
    /// What bucket policies call it: the access key ID, or `role/NAME`.
    pub name: String,
    pub(crate) cluster: ClusterRight,
    pub(crate) grants: Vec<Grant>,
    pub(crate) policy: Option<Policy>,
}

impl Principal {
    /// No policy can name the cluster, so a session policy leaves no right to it.
    pub fn cluster_right(&self) -> ClusterRight {
        let identity = self.identity.as_ref().filter(|_| self.session_policy.is_none());
        identity.map_or(ClusterRight::None, |identity| identity.cluster)
    }

    /// Whether the principal may administer the cluster.
    pub fn is_administrator(&self) -> bool {
        self.cluster_right() == ClusterRight::Administer
    }

    /// Whether a verdict can depend on the tags of an object.
    pub(crate) fn reads_object_tags(&self) -> bool {
        let own = self.identity.as_ref().and_then(|identity| identity.policy.as_ref());
        own.into_iter().chain(self.session_policy.as_deref()).any(Policy::reads_object_tags)
    }
}

impl Identity {
    /// A policy that this build cannot read denies everything: it may come from a newer build.
    pub fn new(name: String, rights: Rights) -> Self {
        let policy = rights.policy.map(|text| {
            Policy::read_identity(&text).unwrap_or_else(|error| {
                tracing::error!(identity = name, %error, "the policy of an identity cannot be read, and denies everything");
                Policy::closed()
            })
        });
        Self { name, cluster: rights.cluster, grants: rights.grants, policy }
    }

    /// Its right to the cluster and its grants.
    pub fn rights_without_policy(&self) -> Rights {
        Rights { cluster: self.cluster, grants: self.grants.clone(), policy: None }
    }

    /// Whether a grant allows an action that is part of `operation`.
    pub(crate) fn grants_allow(&self, query: &PolicyQuery<'_>, operation: Action) -> bool {
        let Some(needed) = level_needed(query, operation) else { return false };
        let covers = |prefix: &str| match query.action.target() {
            Target::Object | Target::Keyed => query.object.is_some_and(|key| key.starts_with(prefix)),
            // Clients look up the bucket before they use it.
            Target::Bucket
                if query.action == Action::GetBucketLocation || query.condition_values.value(HEAD_BUCKET).is_some() =>
            {
                true
            }
            Target::Bucket => query.condition_values.prefix.as_deref().unwrap_or_default().starts_with(prefix),
            // The owner of a prefix could otherwise give itself the rest of the bucket.
            Target::Configuration | Target::Account | Target::Cluster => prefix.is_empty(),
        };
        self.grants.iter().any(|grant| grant.level >= needed && grant.bucket == query.bucket && covers(&grant.prefix))
    }
}

/// The lowest level that includes an action.
fn level_needed(query: &PolicyQuery<'_>, operation: Action) -> Option<Level> {
    use Action::*;
    // Many clients send a private ACL with every upload.
    let is_private = || {
        matches!(
            query.condition_values.value("x-amz-acl"),
            Some("private" | "bucket-owner-full-control" | "bucket-owner-read")
        )
    };
    Some(match query.action {
        Monitor | Administer => return None,
        GetBucketLocation
        | ListBucket
        | ListBucketVersions
        | GetObject
        | GetObjectVersion
        | GetObjectAcl
        | GetObjectVersionAcl
        | GetObjectAttributes
        | GetObjectVersionAttributes
        | GetObjectTagging
        | GetObjectVersionTagging
        | GetObjectLegalHold
        | GetObjectRetention => Level::Read,
        PutObject
        | DeleteObject
        | DeleteObjectVersion
        | PutObjectTagging
        | PutObjectVersionTagging
        | DeleteObjectTagging
        | DeleteObjectVersionTagging
        | AbortMultipartUpload
        | ListMultipartUploadParts
        | ListBucketMultipartUploads => Level::Write,
        PutObjectAcl if operation == PutObject && is_private() => Level::Write,
        _ => Level::Owner,
    })
}

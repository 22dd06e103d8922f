//! Principals: callers with their rights, in the form in which they are evaluated.

use std::sync::Arc;

use node::Node;
use s3wire::request::dates;
use types::OrderKey;
use types::identity::{ClusterRight, Grant, Level, ROLE_PREFIX, Rights};

use crate::action::{Action, Target};
use crate::policy::{CallerFacts, ConditionValues, Effect, Observed, Policy, PolicyQuery};

/// Marks HeadBucket in [`ConditionValues::values`]. Policies see that operation as a listing.
pub(crate) const HEAD_BUCKET: &str = "head-bucket";

/// A caller with its current rights. The default is an anonymous client.
#[derive(Clone, Debug, Default)]
pub struct Principal {
    /// The access key or the role; `None` for an anonymous client. A session without a role has the identity of its access key.
    pub identity: Option<Arc<Identity>>,
    session: Option<Arc<SessionFacts>>,
}

/// What the evaluation of policies knows of a session.
#[derive(Debug, Default)]
pub struct SessionFacts {
    /// The `RoleSessionName`, which the client chose.
    pub name: String,
    /// The subject of the OIDC token that opened the session.
    pub subject: Option<String>,
    /// Narrows the rights of the role or the key for this session.
    pub policy: Option<Arc<Policy>>,
}

/// An access key or a role.
#[derive(Debug)]
pub struct Identity {
    /// What bucket policies call it: the access key ID, or `role/NAME`.
    pub name: String,
    pub(crate) cluster: ClusterRight,
    pub(crate) grants: Vec<Grant>,
    pub(crate) policy: Option<Policy>,
    /// The command that added it.
    pub(crate) created: OrderKey,
}

/// The account ID of the cluster: up to twelve digits, derived from the cluster ID.
pub fn account(node: &Node) -> u64 {
    (u128::from_be_bytes(node.cluster().0) % 1_000_000_000_000) as u64
}

/// The canonical ID of the cluster, which owns all buckets and objects.
#[must_use]
pub fn owner_id(node: &Node) -> String {
    hex::encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, node.cluster().to_string().as_bytes()))
}

impl Principal {
    /// An access key that signs with its own secret.
    pub fn of(identity: Arc<Identity>) -> Self {
        Self { identity: Some(identity), session: None }
    }

    /// A session of a role, or of an access key.
    pub fn in_session(identity: Arc<Identity>, session: Arc<SessionFacts>) -> Self {
        Self { identity: Some(identity), session: Some(session) }
    }

    /// No policy can name the cluster, so a session policy leaves no right to it. A session without a role cannot administer.
    pub fn cluster_right(&self) -> ClusterRight {
        match (&self.identity, &self.session) {
            (Some(identity), None) => identity.cluster,
            (Some(identity), Some(session)) if session.policy.is_none() => {
                let is_role = identity.name.starts_with(ROLE_PREFIX);
                if is_role { identity.cluster } else { identity.cluster.min(ClusterRight::Monitor) }
            }
            _ => ClusterRight::None,
        }
    }

    /// Whether the principal may administer the cluster.
    pub fn is_administrator(&self) -> bool {
        self.cluster_right() == ClusterRight::Administer
    }

    /// Whether its new buckets and objects are private whatever ACL it asks for, and it cannot set a public ACL later. That is how
    /// MinIO treats ACLs, and an imported application must neither fail nor publish data.
    pub fn voids_public_acls(&self) -> bool {
        self.own_policy().is_some_and(Policy::voids_public_acls)
    }

    /// Whether only a bucket policy can deny the principal something.
    pub fn is_unrestricted(&self) -> bool {
        self.is_administrator() && self.own_policy().is_none()
    }

    /// Whether the key's policy denies `sts:AssumeRole` in a request with these values. `role` is `None` for a session without a role.
    pub fn denies_assume_role(&self, role: Option<&str>, values: &ConditionValues, account: u64) -> bool {
        self.own_policy().is_some_and(|policy| {
            let observed = Observed { now_secs: dates::now_secs(), account, ..Observed::default() };
            let query = self.query(Action::AssumeRole, (role.unwrap_or_default(), None), values, observed);
            policy.evaluate(&query) == Some(Effect::Deny)
        })
    }

    /// Whether the key's policy denies `sts:AssumeRole` in every request. Such a denial also ends the sessions that exist.
    pub fn always_denies_assume_role(&self, role: Option<&str>) -> bool {
        self.own_policy().is_some_and(|policy| {
            let (values, observed) = (ConditionValues::default(), Observed::default());
            policy.always_denies(&self.query(Action::AssumeRole, (role.unwrap_or_default(), None), &values, observed))
        })
    }

    /// The question whether this principal may perform an action on a bucket or an object.
    pub(crate) fn query<'a>(
        &'a self,
        action: Action,
        (bucket, object): (&'a str, Option<&'a str>),
        condition_values: &'a ConditionValues,
        observed: Observed<'a>,
    ) -> PolicyQuery<'a> {
        let (identity, session) = (self.identity.as_deref(), self.session.as_deref());
        let caller = CallerFacts {
            session: session.map(|session| session.name.as_str()),
            subject: session.and_then(|session| session.subject.as_deref()),
            created: identity.map(|identity| &identity.created),
        };
        let key = identity.map(|identity| identity.name.as_str());
        PolicyQuery { key, caller, action, bucket, object, condition_values, observed }
    }

    /// The policy of the access key or the role.
    pub(crate) fn own_policy(&self) -> Option<&Policy> {
        self.identity.as_ref()?.policy.as_ref()
    }

    /// Whether its own policy or that of its session has the element `Strict`.
    pub(crate) fn is_strict(&self) -> bool {
        [self.own_policy(), self.session_policy()].into_iter().flatten().any(Policy::is_strict)
    }

    pub(crate) fn session_policy(&self) -> Option<&Policy> {
        self.session.as_ref()?.policy.as_deref()
    }

    /// Whether a verdict can depend on the tags of an object.
    pub(crate) fn reads_object_tags(&self) -> bool {
        self.own_policy().into_iter().chain(self.session_policy()).any(Policy::reads_object_tags)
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
        Self { name, cluster: rights.cluster, grants: rights.grants, policy, created: OrderKey::default() }
    }

    /// The identity as the command `order` added it. Bucket policies from before that command allow it nothing by name.
    #[must_use]
    pub fn created_by(self, order: OrderKey) -> Self {
        Self { created: order, ..self }
    }

    /// Its right to the cluster and its grants.
    pub fn rights_without_policy(&self) -> Rights {
        Rights { cluster: self.cluster, grants: self.grants.clone(), policy: None }
    }

    /// The index of a grant that allows an action that is part of `operation`.
    pub(crate) fn grant_for(&self, query: &PolicyQuery<'_>, operation: Action) -> Option<usize> {
        let needed = level_needed(query, operation)?;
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
            Target::Configuration | Target::Account | Target::Role | Target::Cluster => prefix.is_empty(),
        };
        self.grants
            .iter()
            .position(|grant| grant.level >= needed && grant.bucket == query.bucket && covers(&grant.prefix))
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
        Monitor | Administer | AssumeRole => return None,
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

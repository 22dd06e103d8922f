//! The permission that a request needs: which actions, on which bucket and object.

use std::borrow::Cow;
use std::sync::Arc;

use http::{HeaderMap, HeaderValue, Method, Uri, header};
use node::CachedObject;
use s3s::dto::CopySource;
use s3wire::alias::Alias;
use s3wire::request::{RemovedHeaders, header_text};
use s3wire::signature::Signer;
use smallvec::SmallVec;
use types::command::VersionSelector;
use types::history::Point;

use crate::action::{Action, Target};
use crate::auth::Caller;
use crate::authorize::{Context, Resource, authorize};
use crate::decision::{Decision, Verdict};
use crate::operation::Operation;
use crate::policy::{ConditionValues, HEADER_KEYS, Observed};
use crate::principal::{HEAD_BUCKET, Principal};
use crate::rules::Rules;

/// The normalized head of an S3 request, with the operation and the resource that it names.
#[derive(Clone, Copy, Debug)]
pub struct RoutedHead<'a> {
    /// The name of the operation.
    pub operation: &'a str,
    /// The HTTP method.
    pub method: &'a Method,
    /// The bucket, if the request names one.
    pub bucket: Option<&'a str>,
    /// The object key, if the request names one.
    pub key: Option<&'a str>,
    /// The path and the query.
    pub uri: &'a Uri,
    /// The headers.
    pub headers: &'a HeaderMap,
}

/// The actions that a caller needs on one bucket or object. All of them must be granted.
#[derive(Clone, Debug, Default)]
pub struct Permission {
    /// Who needs the permission.
    pub caller: Caller,
    /// Empty if no bucket is involved.
    pub bucket: String,
    /// The object key, or `None` for the bucket itself.
    pub object: Option<String>,
    /// The version of the object; `None`: the current one.
    pub version: Option<VersionSelector>,
    /// The snapshot or the time that a read addresses; `None`: the live bucket.
    pub point: Option<Point>,
    /// The request's main action, then those that its headers imply.
    pub actions: SmallVec<Action, 8>,
    /// The values for policy conditions.
    pub condition_values: ConditionValues,
    /// An S3 read: its response is checked again before it is released, so the ACL of the object can grant it.
    pub reads: bool,
    /// Which tags conditions see as those of the existing object.
    pub object_tags: ObjectTags,
}

/// Where the tags for `s3:ExistingObjectTag` come from.
#[derive(Clone, Debug, Default)]
pub enum ObjectTags {
    /// From the version that the permission names, when the permission is checked.
    #[default]
    Stored,
    /// From this version, which the response describes.
    Of(Arc<CachedObject>),
    /// These tags, such as those that an earlier operation of the same transaction leaves.
    Given(Vec<(String, String)>),
    /// The version is no longer stored, or not known yet. A denial that depends on its tags applies, and an allowance does not.
    Lost,
}

/// Write conditions that reveal more about an object than its existence.
const REVEALING_CONDITIONS: [&str; 4] =
    ["if-match", "if-none-match", "x-amz-if-match-last-modified-time", "x-amz-if-match-size"];

impl Permission {
    /// The permission that an S3 request needs, from its head. `None` if the caller is anonymous and the request always needs
    /// credentials.
    pub fn of(request: &RoutedHead<'_>, caller: Caller, condition_values: ConditionValues) -> Option<Self> {
        let operation = Operation::named(request.operation);
        if caller.is_anonymous() && !operation.as_ref().is_some_and(|operation| operation.open) {
            return None;
        }
        let method = request.method;
        let mut permission = Self { caller, condition_values, reads: method.is_safe(), ..Self::default() };
        let Some(operation) = operation else { return Some(permission) };
        permission.bucket = request.bucket.unwrap_or_default().to_owned();
        permission.object = request.key.map(str::to_owned);
        // A parameter that the operation ignores must not satisfy a condition.
        let is_listing = operation.action.is_listing();
        let takes_version = permission.object.is_some()
            && !matches!(
                operation.action,
                Action::PutObject | Action::AbortMultipartUpload | Action::ListMultipartUploadParts
            );
        let mut versioned = false;
        for (name, value) in form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes()) {
            match &*name {
                "versionId" if takes_version => {
                    versioned = true;
                    permission.condition_values.set("versionId", Some(value));
                }
                "max-keys" if is_listing => permission.condition_values.set("max-keys", Some(value)),
                "prefix" if is_listing => permission.condition_values.prefix = Some(value.into_owned()),
                "delimiter" if is_listing => permission.condition_values.delimiter = Some(value.into_owned()),
                _ => {}
            }
        }
        let action = if versioned { operation.versioned } else { operation.action };
        // Nor must such a header. The source of a copy in another group sees the values of the copy, as a local one does.
        if !permission.condition_values.is_relayed {
            if matches!(request.operation, "CreateMultipartUpload" | "CompleteMultipartUpload") {
                permission.condition_values.set_constant("x-amz-copy-source", None);
            }
            permission.condition_values.keep_for(action);
        }
        if request.operation == "HeadBucket" {
            permission.condition_values.set(HEAD_BUCKET, Some(""));
        }
        permission.actions.push(action);
        permission.add_implied(action, request.headers);
        (!permission.caller.is_anonymous() || !permission.actions.iter().any(|action| action.needs_credentials()))
            .then_some(permission)
    }

    /// Adds the actions that the operation or its headers imply.
    pub(crate) fn add_implied(&mut self, action: Action, headers: &HeaderMap) {
        let mut add = |asked: bool, action| self.actions.extend(asked.then_some(action));
        // A request has few headers, so comparing their names is faster than hashing each name that is looked up.
        let has = |name: &str| headers.keys().any(|sent| sent.as_str() == name);
        match action {
            Action::GetObjectAttributes => add(true, Action::GetObject),
            Action::GetObjectVersionAttributes => add(true, Action::GetObjectVersion),
            Action::CreateBucket => {
                add(headers.get("x-amz-acl").is_some_and(|acl| acl != "private"), Action::PutBucketAcl);
                add(has("x-amz-object-ownership"), Action::PutBucketOwnershipControls);
                let lock = headers.get("x-amz-bucket-object-lock-enabled");
                let locks = lock.is_some_and(|value| !value.as_bytes().eq_ignore_ascii_case(b"false"));
                add(locks, Action::PutBucketObjectLockConfiguration);
                add(locks, Action::PutBucketVersioning);
            }
            Action::PutObject => {
                add(has("x-amz-acl"), Action::PutObjectAcl);
                add(has("x-amz-tagging"), Action::PutObjectTagging);
                let retains = has("x-amz-object-lock-mode") || has("x-amz-object-lock-retain-until-date");
                add(retains, Action::PutObjectRetention);
                add(has("x-amz-object-lock-legal-hold"), Action::PutObjectLegalHold);
            }
            Action::DeleteObject | Action::DeleteObjectVersion | Action::PutObjectRetention => {
                let bypass = headers.get("x-amz-bypass-governance-retention");
                add(
                    bypass.is_some_and(|value| !value.as_bytes().eq_ignore_ascii_case(b"false")),
                    Action::BypassGovernanceRetention,
                );
            }
            _ => {}
        }
        let asks = |name: &&str| has(name) && headers.get_all(*name).iter().any(|value| value != "*");
        if matches!(action, Action::PutObject | Action::DeleteObject | Action::DeleteObjectVersion)
            && REVEALING_CONDITIONS.iter().any(asks)
        {
            self.add_reading();
        }
    }

    /// Adds the read action. As in AWS, a condition on an object's content needs it, because repeated guesses would reveal the ETag or
    /// size.
    pub fn add_reading(&mut self) {
        let is_version = self.actions.contains(&Action::DeleteObjectVersion);
        self.actions.push(if is_version { Action::GetObjectVersion } else { Action::GetObject });
    }

    /// The same caller's permission for an action on a bucket.
    pub fn to_bucket(&self, action: Action, bucket: &str) -> Self {
        Self { object: None, ..self.to(action, bucket, "") }
    }

    /// Whether the bucket's rules apply. They do not apply to creating and listing buckets.
    pub fn is_in_bucket(&self) -> bool {
        self.actions.first().is_some_and(|action| action.target() != Target::Account)
    }

    /// The same caller's permission for an action on an object.
    pub fn to(&self, action: Action, bucket: &str, object: &str) -> Self {
        let mut condition_values = self.condition_values.clone();
        condition_values.set("versionId", None::<String>);
        condition_values.set_constant("creates-object", (action == Action::PutObject).then_some("true"));
        Self {
            caller: self.caller.clone(),
            bucket: bucket.to_owned(),
            object: Some(object.to_owned()),
            version: None,
            point: None,
            actions: SmallVec::from([action]),
            condition_values,
            reads: self.reads,
            object_tags: ObjectTags::Stored,
        }
    }

    /// The same permission for one version of its object.
    pub fn of_version(mut self, version: Option<VersionSelector>) -> Self {
        let text = version.map(|version| match version {
            VersionSelector::Null => "null".to_owned(),
            VersionSelector::Id(order) => order.to_hex(),
        });
        self.condition_values.set("versionId", text);
        Self { version, ..self }
    }

    /// The same permission at a point in the bucket's history, or for the live bucket.
    pub fn at(self, point: Option<Point>) -> Self {
        Self { point, ..self }
    }

    /// Decides about one action. History holds what the live bucket no longer shows, so a read of it also needs the action for
    /// versions, and no ACL can grant it.
    pub(crate) fn decide(
        &self,
        principal: &Principal,
        action: Action,
        resource: Resource<'_>,
        context: Context<'_>,
    ) -> Verdict {
        // For a strict policy this action decides which buckets are listed, and not whether the request succeeds.
        if action == Action::ListAllMyBuckets && principal.is_strict() {
            return Verdict::Granted;
        }
        if self.point.is_none() {
            return authorize(principal, action, resource, context).verdict();
        }
        let context = Context { observed: Observed { reads_history: true, ..context.observed }, ..context };
        let is_granted = [action].into_iter().chain(action.on_versions()).all(|action| {
            let decision = authorize(principal, action, resource, context);
            decision != Decision::BucketAcl && decision.verdict() == Verdict::Granted
        });
        if is_granted { Verdict::Granted } else { Verdict::Refused }
    }

    /// Whether all its actions are authorized. `rules` is `None` if the bucket does not exist.
    pub fn evaluate(&self, principal: &Principal, rules: Option<&Rules>, observed: Observed<'_>) -> Verdict {
        let resource = Resource::S3 { bucket: &self.bucket, object: self.object.as_deref(), rules };
        let mut verdict = Verdict::Granted;
        for &action in &self.actions {
            let context = Context { operation: self.actions[0], condition_values: &self.condition_values, observed };
            match self.decide(principal, action, resource, context) {
                Verdict::Refused => return Verdict::Refused,
                Verdict::IfPublic if self.reads => verdict = Verdict::IfPublic,
                // An object's ACL is checked when a read is released. A write has no such step, so it is refused.
                Verdict::IfPublic => return Verdict::Refused,
                Verdict::Granted => {}
            }
        }
        verdict
    }

    /// Whether the caller may learn that a key does not exist. As in AWS, that needs the permission to list the bucket.
    pub(crate) fn may_learn_absence(&self, principal: &Principal, rules: &Rules, observed: Observed<'_>) -> bool {
        let condition_values = ConditionValues { prefix: self.object.clone(), ..self.condition_values.clone() };
        let resource = Resource::S3 { bucket: &self.bucket, object: None, rules: Some(rules) };
        let context = Context { operation: Action::ListBucket, condition_values: &condition_values, observed };
        self.decide(principal, Action::ListBucket, resource, context) == Verdict::Granted
    }
}

/// Whether an S3 operation maps to a policy action.
pub fn has_policy_action(operation: &str) -> bool {
    Operation::named(operation).is_some()
}

/// The values for policy conditions that come from a request head.
pub fn head_condition_values(
    headers: &HeaderMap,
    removed_headers: &RemovedHeaders,
    signer: Option<&Signer>,
) -> ConditionValues {
    let stored = removed_headers.stored.iter().chain(&removed_headers.grants).map(|header| (&header.0, &header.1));
    let sent = headers.iter().chain(stored).chain(&removed_headers.customer_keys);
    let known = |name: &str| HEADER_KEYS.into_iter().find(|known| *known == name);
    let mut condition_values = ConditionValues {
        referer: headers.get(header::REFERER).map(|value| header_text(value).into_owned()),
        user_agent: headers.get(header::USER_AGENT).map(|value| Arc::from(&*header_text(value))),
        values: sent.filter_map(|(name, value)| Some((known(name.as_str())?, condition_value(value)))).collect(),
        ..ConditionValues::of_signer(signer)
    };
    canonicalize(&mut condition_values);
    condition_values
}

/// Brings values that come from headers into the form that conditions see.
pub(crate) fn canonicalize(condition_values: &mut ConditionValues) {
    // A presigned URL has no such header. As in AWS, a policy that forbids unsigned payloads forbids these URLs too.
    if condition_values.auth_type == Some("REST-QUERY-STRING")
        && condition_values.signature_version == Some("AWS4-HMAC-SHA256")
    {
        condition_values.set_constant("x-amz-content-sha256", Some("UNSIGNED-PAYLOAD"));
    }
    // Only `*` prevents an overwrite. With an entity tag, a write would pass a policy that demands the header, and replace the object.
    if let Some(value) = condition_values.value("if-none-match") {
        let is_wildcard = matches!(value, "*" | "\"*\"");
        condition_values.set("if-none-match", is_wildcard.then_some("*"));
    }
    // Conditions see `bucket/key`, decoded: another spelling of the same source must not get around a denial.
    if let Some(Ok(CopySource::Bucket { bucket, key, .. })) =
        condition_values.value("x-amz-copy-source").map(CopySource::parse)
    {
        let bucket = Alias::parse(&bucket).map_or_else(|| bucket.into_string(), |alias| alias.bucket);
        condition_values.set("x-amz-copy-source", Some(format!("{bucket}/{key}")));
    }
}

/// The text of a header for conditions. The values of `x-amz-content-sha256` that most requests have are not copied.
fn condition_value(value: &HeaderValue) -> Cow<'static, str> {
    const USUAL: [&str; 4] = [
        "UNSIGNED-PAYLOAD",
        "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
    ];
    match USUAL.into_iter().find(|usual| usual.as_bytes() == value.as_bytes()) {
        Some(usual) => Cow::Borrowed(usual),
        None => Cow::Owned(header_text(value).into_owned()),
    }
}

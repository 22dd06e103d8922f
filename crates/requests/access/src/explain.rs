//! Explains the decision about a request that is only described: which statement, grant or ACL allows or denies it, or why none does.

use http::{HeaderMap, HeaderName, HeaderValue};
use s3s::{S3Result, s3_error};
use s3wire::request::{grants_to_canned, header_text};
use types::command::VersionSelector;

use crate::action::{Action, Actions, Target};
use crate::authorize::{Context, Resource, authorize};
use crate::authorizer::Authorizer;
use crate::decision::{Decision, PolicySource, Verdict};
use crate::operation::{Operation, action_of};
use crate::permission::{Permission, canonicalize};
use crate::policy::{ConditionValues, Effect, Observed, Policy, PolicyQuery};
use crate::principal::{HEAD_BUCKET, Principal, owner_id};
use crate::rules::{Rules, acl_lets_read};

/// A request to explain.
#[derive(Clone, Debug)]
pub struct Question<'a> {
    /// A policy action or an S3 operation, with or without `s3:`.
    pub action: &'a str,
    /// Empty for the list of buckets.
    pub bucket: &'a str,
    /// The object key, or the prefix of a listing.
    pub key: &'a str,
    /// The version of the object; `None`: the current one.
    pub version: Option<VersionSelector>,
    /// The values of condition keys that `context` does not set.
    pub defaults: ConditionValues,
    /// Condition keys and their values.
    pub context: Vec<(&'a str, &'a str)>,
}

/// Why a request is allowed or denied.
#[derive(Clone, Debug)]
pub struct Explanation {
    /// One for each action that the request needs.
    pub findings: Vec<Finding>,
    /// The parts of the policies involved that have no effect, and other facts that bear on the request.
    pub warnings: Vec<String>,
}

/// The decision about one action.
#[derive(Clone, Debug)]
pub struct Finding {
    /// The action.
    pub action: Action,
    /// The ARN of the bucket or the object.
    pub resource: String,
    /// Whether the action is allowed.
    pub is_allowed: bool,
    /// What decided.
    pub reason: Reason,
    /// The reason as a sentence.
    pub message: String,
    /// The conditions of the deciding statement, or why statements that allow the action do not apply.
    pub details: Vec<String>,
}

/// What decided about an action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A statement allows or denies it.
    Statement {
        /// Whose policy has the statement.
        policy: PolicySource,
        /// The position of the statement, from 0.
        index: usize,
        /// Its `Sid`.
        sid: Option<String>,
    },
    /// The grant with this index allows it.
    Grant(usize),
    /// The caller is an administrator.
    Administrator,
    /// The ACL of the bucket or the object allows it.
    Acl,
    /// It needs no allowance, and nothing denies it.
    NotDenied,
    /// Nothing allows it.
    NotAllowed,
}

impl Authorizer {
    /// Evaluates a request as the operation would, against the current rules.
    pub async fn explain(&self, principal: &Principal, question: Question<'_>) -> S3Result<Explanation> {
        let mut warnings = Vec::new();
        let (permission, is_open) = permission_of(question, &owner_id(self.node()), &mut warnings)?;
        let (bucket, key) = (permission.bucket.as_str(), permission.object.as_deref());
        let (mut rules, mut object) = (None, None);
        if permission.is_in_bucket() {
            self.catch_up(&permission).await?;
            rules = self.rules(bucket)?;
            object = key.map(|key| self.object(bucket, key, permission.version)).transpose()?.flatten();
            warnings.extend(rules.is_none().then(|| format!("The bucket {bucket} does not exist.")));
        }
        let subject = Subject { principal, rules: rules.as_deref() };
        for source in [PolicySource::Identity, PolicySource::Session, PolicySource::Bucket] {
            let of_policy = subject.policy(source).into_iter().flat_map(Policy::warnings);
            warnings.extend(of_policy.map(|warning| format!("In {}, {warning}", name(source))));
        }
        let attributes = object.as_ref().map(|object| &object.row.attributes);
        let is_signed = principal.identity.is_some();
        let is_public = attributes.is_some_and(|attributes| acl_lets_read(attributes.acl, is_signed));
        let tags_in_source = &self.tags_in_source(&permission, subject.rules)?;
        let observed = Observed { tags_in_source, ..self.observed_of(object.as_ref().map(|object| &object.row)) };
        let context =
            Context { operation: permission.actions[0], condition_values: &permission.condition_values, observed };
        let find = |&action: &Action| {
            let resource = Resource::S3 { bucket, object: key, rules: subject.rules };
            let query = principal.query(action, (bucket, key), context.condition_values, observed);
            if !is_signed && (!is_open || action.needs_credentials()) {
                let message = "The request needs an access key, whatever a policy allows.".to_owned();
                return Finding { message, details: Vec::new(), ..subject.finding(Decision::NotAllowed, &query) };
            }
            match authorize(principal, action, resource, context) {
                Decision::UpToObjectAcl if !(is_public && permission.reads) => {
                    subject.finding(Decision::NotAllowed, &query)
                }
                decision => subject.finding(decision, &query),
            }
        };
        Ok(Explanation { findings: permission.actions.iter().map(find).collect(), warnings })
    }
}

/// The permission that the described request needs, and whether anonymous clients can make such a request.
fn permission_of(question: Question<'_>, owner: &str, warnings: &mut Vec<String>) -> S3Result<(Permission, bool)> {
    let Question { action: text, bucket, key, version, defaults, context } = question;
    let name =
        text.split_once(':').filter(|(service, _)| service.eq_ignore_ascii_case("s3")).map_or(text, |split| split.1);
    let named = || Actions::of_identities().iter().find(|action| action.name().eq_ignore_ascii_case(name));
    let action = action_of(name).or_else(named).filter(|action| action.target() != Target::Role);
    let action = action
        .ok_or_else(|| s3_error!(InvalidArgument, "{text:?} is not an S3 action or operation that Entangle has."))?;
    let operation = Operation::named(name).or_else(|| Operation::named(action.name()));
    let is_open = name != "DeleteObjects" && operation.as_ref().is_none_or(|operation| operation.open);
    let action = operation.filter(|_| version.is_some()).map_or(action, |operation| operation.versioned);
    let is_listing = action.is_listing();
    let is_of_object = matches!(action.target(), Target::Object | Target::Keyed);
    if bucket.is_empty() != (action == Action::ListAllMyBuckets) {
        let needs = if bucket.is_empty() { "needs a bucket" } else { "takes no bucket" };
        return Err(s3_error!(InvalidArgument, "{action} {needs}."));
    }
    if key.is_empty() == is_of_object && !is_listing {
        let needs = if is_of_object { "needs an object key" } else { "takes no object key" };
        return Err(s3_error!(InvalidArgument, "{action} {needs}."));
    }
    let base = Permission { condition_values: defaults, ..Permission::default() };
    let mut permission =
        if is_of_object { base.to(action, bucket, key).of_version(version) } else { base.to_bucket(action, bucket) };
    permission.reads = matches!(action, Action::GetObject | Action::GetObjectVersion);
    let values = &mut permission.condition_values;
    values.prefix = (is_listing && !key.is_empty()).then(|| key.to_owned());
    if matches!(name, "CreateMultipartUpload" | "UploadPart" | "UploadPartCopy") {
        values.set("creates-object", Some("false"));
    }
    for (name, value) in context {
        let applies = values.assume(name, value, action);
        if !applies.map_err(|reason| s3_error!(InvalidArgument, "Cannot set {name:?}: {reason}."))? {
            warnings.push(format!("The condition key {name:?} does not apply to {action}, so its value is ignored."));
        }
    }
    let mut headers = headers_of(values);
    // Parts and completions have the tags of their upload, and set none.
    if matches!(name, "UploadPart" | "UploadPartCopy" | "CompleteMultipartUpload") {
        headers.remove("x-amz-tagging");
    }
    if !grants_to_canned(&mut headers, owner).is_empty() {
        values.set("x-amz-acl", headers.get("x-amz-acl").map(header_text));
    }
    canonicalize(values);
    if action == Action::PutObject {
        values.keep_for(action);
    }
    values.set(HEAD_BUCKET, (name == "HeadBucket").then_some(""));
    permission.add_implied(action, &headers);
    Ok((permission, is_open))
}

/// The headers of a request with these values.
fn headers_of(values: &ConditionValues) -> HeaderMap {
    let tagging = (!values.request_tags.is_empty()).then_some(("x-amz-tagging", ""));
    let sent = values.values.iter().map(|(name, value)| (*name, &**value)).chain(tagging);
    let header = |(name, value): (&str, &str)| HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
    sent.filter_map(header).collect()
}

/// The caller and the bucket that an explanation is about.
struct Subject<'a> {
    principal: &'a Principal,
    rules: Option<&'a Rules>,
}

impl Subject<'_> {
    fn policy(&self, source: PolicySource) -> Option<&Policy> {
        match source {
            PolicySource::Identity => self.principal.own_policy(),
            PolicySource::Session => self.principal.session_policy(),
            PolicySource::Bucket => self.rules?.policy.as_ref(),
        }
    }

    fn sid(&self, source: PolicySource, index: usize) -> Option<&str> {
        self.policy(source)?.sid(index)
    }

    fn statement(&self, source: PolicySource, index: usize) -> String {
        let sid = self.sid(source, index).map(|sid| format!(" ({sid})")).unwrap_or_default();
        format!("Statement[{index}]{sid} of {}", name(source))
    }

    /// `Decision::UpToObjectAcl` means here that the object's ACL does allow the action.
    fn finding(&self, decision: Decision, query: &PolicyQuery<'_>) -> Finding {
        let is_allowed = decision.verdict() != Verdict::Refused;
        let mut details = Vec::new();
        let (reason, message) = match decision {
            Decision::AllowedBy(policy, index) | Decision::DeniedBy(policy, index) => {
                details.extend(self.policy(policy).into_iter().flat_map(|policy| policy.conditions_met(index, query)));
                let sid = self.sid(policy, index).map(str::to_owned);
                let verb = if is_allowed { "allows" } else { "denies" };
                (Reason::Statement { policy, index, sid }, format!("{} {verb} it.", self.statement(policy, index)))
            }
            Decision::Grant(index) => (Reason::Grant(index), "A grant allows it.".to_owned()),
            Decision::ClusterRight => (Reason::Administrator, "The caller is an administrator.".to_owned()),
            Decision::NotDenied => (Reason::NotDenied, "It needs no allowance, and no policy denies it.".to_owned()),
            Decision::BucketAcl => (Reason::Acl, "The bucket's ACL allows it.".to_owned()),
            Decision::UpToObjectAcl => (Reason::Acl, "The object's ACL allows it.".to_owned()),
            Decision::DeniedBySource => {
                (Reason::NotAllowed, "The bucket is a fork, and the policy of its source denies it.".to_owned())
            }
            Decision::OutsideSessionPolicy => (Reason::NotAllowed, "The session policy does not allow it.".to_owned()),
            Decision::NotAllowed => {
                details = self.near_misses(query);
                (Reason::NotAllowed, "No grant, statement or ACL allows it.".to_owned())
            }
        };
        let resource = format!("arn:aws:s3:::{}", if query.bucket.is_empty() { "*".into() } else { query.resource() });
        Finding { action: query.action, resource, is_allowed, reason, message, details }
    }

    fn near_misses(&self, query: &PolicyQuery<'_>) -> Vec<String> {
        let mut details = Vec::new();
        for source in [PolicySource::Identity, PolicySource::Bucket] {
            let misses = self.policy(source).into_iter().flat_map(|policy| policy.near_misses(query));
            details.extend(misses.map(|(index, reason)| format!("{} {reason}", self.statement(source, index))));
        }
        if let Some((Effect::Allow, index)) = self.policy(PolicySource::Bucket).and_then(|policy| policy.decide(query))
        {
            let obstacle = if self.rules.is_some_and(Rules::is_restricted) {
                "the public access block has RestrictPublicBuckets"
            } else {
                "that never includes the bucket's configuration"
            };
            details
                .push(format!("{} allows it to everyone, but {obstacle}", self.statement(PolicySource::Bucket, index)));
        }
        details
    }
}

fn name(source: PolicySource) -> &'static str {
    match source {
        PolicySource::Identity => "the caller's policy",
        PolicySource::Session => "the session policy",
        PolicySource::Bucket => "the bucket policy",
    }
}

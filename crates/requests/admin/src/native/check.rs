//! The access check: whether a key, a role or an anonymous client may make a request, and why.

use std::sync::Arc;

use access::{
    ConditionValues, Finding, Identity, PolicySource, Principal, Question, Reason, RequestContext, SessionFacts,
    old_versions,
};
use api::check::{self as wire, AccessCheck, AccessResult, PolicyKind};
use http::StatusCode;
use s3s::{Body, S3Response, S3Result, s3_error};
use s3wire::error;
use s3wire::names::is_bucket_name;
use s3wire::outcome::version_selector;
use s3wire::request::dates;
use types::Refusal;
use types::identity::ROLE_PREFIX;
use types::limits::KEY_LEN_MAX;

use super::rights::describe_rights;
use super::{NativeRoutes, document, json};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    /// The route's own authorization has caught up with the keys and roles.
    pub(super) async fn check_request(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let check: AccessCheck = document(context, ("access check", SMALL_DOCUMENT_LEN_MAX))?;
        if !check.bucket.is_empty() && !is_bucket_name(&check.bucket) {
            return Err(s3_error!(InvalidBucketName));
        }
        if check.key.len() > KEY_LEN_MAX {
            return Err(s3_error!(KeyTooLongError));
        }
        let version = version_selector(check.version_id.as_deref())?;
        let version = old_versions::resolve(&self.node, (&check.bucket, &check.key), None, version).await?;
        let subject = check.context.get(SUBJECT).cloned();
        let (principal, refusal) = self.principal_named(&check.principal, subject)?;
        let is_signed = principal.identity.is_some();
        let defaults = ConditionValues {
            source: context.condition_values.source,
            secure: context.condition_values.secure,
            signature_version: is_signed.then_some("AWS4-HMAC-SHA256"),
            auth_type: is_signed.then_some("REST-HEADER"),
            ..ConditionValues::default()
        };
        let values = check.context.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let question = Question {
            action: &check.action,
            bucket: &check.bucket,
            key: &check.key,
            version,
            defaults,
            context: values.filter(|(name, _)| *name != SUBJECT).collect(),
        };
        let explanation = self.authorizer.explain(&principal, question).await?;
        let rights = principal.identity.map(|identity| describe_rights(identity.rights_without_policy()));
        let grants = rights.map(|rights| rights.allow).unwrap_or_default();
        let decisions: Vec<_> = explanation.findings.into_iter().map(|finding| decision(finding, &grants)).collect();
        let result = AccessResult {
            allowed: refusal.is_none() && decisions.iter().all(|decision| decision.allowed),
            credentials_refused: refusal.map(str::to_owned),
            decisions,
            warnings: explanation.warnings,
        };
        json(StatusCode::OK, &result)
    }

    /// The principal of a name, and why its credentials are refused, if they are.
    fn principal_named(&self, name: &str, subject: Option<String>) -> S3Result<(Principal, Option<&'static str>)> {
        if let Some(rest) = name.strip_prefix(ROLE_PREFIX) {
            let (role, session) = rest.split_once('/').unwrap_or((rest, ""));
            let row = self.node.role(role).map_err(|error| error::read(&error))?;
            let row = row.ok_or_else(|| error::refusal(&Refusal::NoSuchRole))?;
            let identity = Identity::new(format!("{ROLE_PREFIX}{role}"), row.role.rights).created_by(row.created);
            let session = SessionFacts { name: session.to_owned(), subject, policy: None };
            return Ok((Principal::in_session(Arc::new(identity), Arc::new(session)), None));
        }
        if subject.is_some() {
            return Err(s3_error!(InvalidArgument, "Only the session of a role has a value for {SUBJECT}."));
        }
        if name == "*" {
            return Ok((Principal::default(), None));
        }
        let row = self.node.access_key(name).map_err(|error| error::read(&error))?;
        let row = row.ok_or_else(|| error::refusal(&Refusal::NoSuchAccessKey))?;
        let refusal = row.expires_ms.is_some_and(|ms| ms <= dates::now_ms()).then_some("The access key has expired.");
        let refusal = row.disabled.then_some("The access key is disabled.").or(refusal);
        let identity = Identity::new(name.to_owned(), row.rights()).created_by(row.created());
        Ok((Principal::of(Arc::new(identity)), refusal))
    }
}

/// The one condition key that describes the caller and can be chosen in a check.
const SUBJECT: &str = "jwt:sub";

fn decision(finding: Finding, grants: &[String]) -> wire::Decision {
    let Finding { action, resource, is_allowed, reason, mut message, details } = finding;
    let (mut statement, mut grant) = (None, None);
    let reason = match reason {
        Reason::Statement { policy, index, sid } => {
            let policy = match policy {
                PolicySource::Identity => PolicyKind::Identity,
                PolicySource::Session => PolicyKind::Session,
                PolicySource::Bucket => PolicyKind::Bucket,
            };
            statement = Some(wire::Statement { policy, index, sid });
            wire::Reason::Statement
        }
        Reason::Grant(index) => {
            grant = grants.get(index).cloned();
            message = grant.as_ref().map_or(message, |grant| format!("The grant {grant} allows it."));
            wire::Reason::Grant
        }
        Reason::Administrator => wire::Reason::Administrator,
        Reason::Acl => wire::Reason::Acl,
        Reason::NotDenied => wire::Reason::NotDenied,
        Reason::NotAllowed => wire::Reason::NotAllowed,
    };
    wire::Decision {
        action: action.to_string(),
        resource,
        allowed: is_allowed,
        reason,
        statement,
        grant,
        message,
        details,
    }
}

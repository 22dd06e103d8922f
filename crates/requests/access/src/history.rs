//! Decides who may read all of a bucket, as a fork or a manifest does.
//!
//! A read of one object in a snapshot is an ordinary [`Permission`](crate::Permission) with a `point`.

use s3s::{S3Result, s3_error};
use types::command::AccessVersion;
use types::identity::ClusterRight;

use crate::action::{Action, Target};
use crate::authorize::Context;
use crate::authorizer::Authorizer;
use crate::context::RequestContext;
use crate::principal::Principal;
use crate::reads;
use crate::rules::Rules;

/// What a fork or a manifest reveals of a bucket.
const READS: [Action; 6] = [
    Action::ListBucket,
    Action::ListBucketVersions,
    Action::GetObject,
    Action::GetObjectVersion,
    Action::GetObjectTagging,
    Action::GetObjectVersionTagging,
];

impl Authorizer {
    /// Authorizes reading every object of a bucket and of its history. A grant for a prefix is not enough, and neither are rights from
    /// which a policy makes an exception. Returns the version of the bucket's rules.
    pub async fn authorize_whole_bucket(&self, context: &RequestContext, bucket: &str) -> S3Result<AccessVersion> {
        reads::catch_up_shared(self.node()).await?;
        let principal = self.identities.principal(&context.caller)?;
        let rules = self.rules(bucket)?.ok_or_else(|| s3_error!(NoSuchBucket))?;
        let condition_values = &context.native_permission().condition_values;
        let context = Context { operation: Action::GetObject, condition_values, observed: self.observed(&[]) };
        // An administrator can replace the bucket policy anyway.
        if principal.is_unrestricted() || reads_everything(&principal, (bucket, &rules), context) {
            return Ok(AccessVersion::new(bucket.to_owned(), rules.access));
        }
        Err(s3_error!(
            AccessDenied,
            "Access Denied: this needs the right to list and read all objects of {bucket} and their versions, without exceptions"
        ))
    }
}

fn reads_everything(principal: &Principal, (bucket, rules): (&str, &Rules), context: Context<'_>) -> bool {
    let Some(identity) = &principal.identity else { return false };
    READS.into_iter().all(|action| {
        let object = (action.target() == Target::Object).then_some("");
        let query = |bucket| principal.query(action, (bucket, object), context.condition_values, context.observed);
        let (own, session, of_bucket) = (principal.own_policy(), principal.session_policy(), rules.policy.as_ref());
        let is_denied =
            [own, session, of_bucket].into_iter().flatten().any(|policy| policy.denies_somewhere(&query(bucket)))
                || rules.source.as_ref().is_some_and(|source| source.policy.denies_somewhere(&query(&source.bucket)));
        let query = query(bucket);
        let is_allowed = identity.cluster == ClusterRight::Administer
            || identity.grant_for(&query, action).is_some()
            || own.is_some_and(|policy| policy.allows_everywhere(&query))
            || (!rules.is_restricted() && of_bucket.is_some_and(|policy| policy.allows_everywhere(&query)));
        is_allowed && !is_denied && session.is_none_or(|policy| policy.allows_everywhere(&query))
    })
}

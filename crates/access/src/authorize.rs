//! The one authorization decision: may this principal perform this action on this resource?
//!
//! Policies combine as within one AWS account. An explicit denial in any policy wins. Otherwise the identity's rights, the bucket policy
//! or an ACL must allow the action, and so must the session policy if there is one.

use types::identity::ClusterRight;

use crate::action::{Action, Target};
use crate::policy::{ConditionValues, Effect, Observed, Policy, PolicyQuery};
use crate::principal::Principal;
use crate::rules::{Rules, Verdict};

/// What an action is performed on.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Resource<'a> {
    /// The cluster itself.
    Cluster,
    /// A bucket or one of its objects. `rules` is `None` if the bucket does not exist.
    S3 { bucket: &'a str, object: Option<&'a str>, rules: Option<&'a Rules> },
}

/// What conditions see of the request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Context<'a> {
    /// The main action of the request, of which the one in question may be a part.
    pub(crate) operation: Action,
    pub(crate) condition_values: &'a ConditionValues,
    pub(crate) observed: Observed<'a>,
}

pub(crate) fn authorize(
    principal: &Principal,
    action: Action,
    resource: Resource<'_>,
    context: Context<'_>,
) -> Verdict {
    let verdict = |is_granted| if is_granted { Verdict::Granted } else { Verdict::Refused };
    let Resource::S3 { bucket, object, rules } = resource else {
        let needed = if action == Action::Monitor { ClusterRight::Monitor } else { ClusterRight::Administer };
        return verdict(principal.cluster_right() >= needed);
    };
    let Context { operation, condition_values, observed } = context;
    let rules = rules.filter(|_| operation.target() != Target::Account);
    let key = principal.identity.as_ref().map(|identity| identity.name.as_str());
    let query = PolicyQuery { key, action, bucket, object, condition_values, observed };
    let Some(identity) = &principal.identity else {
        return rules.map_or(Verdict::Refused, |rules| rules.evaluate_admin_or_anonymous(&query, operation));
    };
    let own = identity.policy.as_ref().and_then(|policy| policy.evaluate(&query));
    let session = principal.session_policy.as_ref().map_or(Some(Effect::Allow), |policy| policy.evaluate(&query));
    if own == Some(Effect::Deny) || session == Some(Effect::Deny) {
        Verdict::Refused
    } else if action == Action::ListAllMyBuckets {
        // The list has only the buckets that pass `may_use`.
        Verdict::Granted
    } else if session.is_none() {
        Verdict::Refused
    } else if identity.cluster == ClusterRight::Administer {
        rules.map_or(Verdict::Granted, |rules| rules.evaluate_admin_or_anonymous(&query, operation))
    } else {
        let is_allowed = own.is_some() || identity.grants_allow(&query, operation);
        rules.map_or(verdict(is_allowed), |rules| rules.evaluate_limited(&query, operation, is_allowed))
    }
}

/// Whether a list of buckets shows this one: the principal's rights or the bucket's policy give it some access, and no policy denies it
/// everything. A bucket that is merely public is not shown.
pub(crate) fn may_use(principal: &Principal, bucket: &str, rules: Option<&Rules>, context: Context<'_>) -> bool {
    let Some(identity) = &principal.identity else { return false };
    let bucket_policy = rules.and_then(|rules| rules.policy.as_ref());
    let is_named = identity.cluster == ClusterRight::Administer
        || identity.grants.iter().any(|grant| grant.bucket == bucket)
        || identity.policy.as_ref().is_some_and(|policy| policy.reaches(bucket))
        || bucket_policy.is_some_and(|policy| policy.allows_something_to(&identity.name));
    let policies = [identity.policy.as_ref(), principal.session_policy.as_deref(), bucket_policy];
    let is_denied = |(action, object)| {
        let query = PolicyQuery {
            key: Some(&identity.name),
            action,
            bucket,
            object,
            condition_values: context.condition_values,
            observed: context.observed,
        };
        policies.into_iter().flatten().any(|policy: &Policy| policy.evaluate(&query) == Some(Effect::Deny))
    };
    let basics = [(Action::ListBucket, None), (Action::GetObject, Some("")), (Action::PutObject, Some(""))];
    is_named
        && principal.session_policy.as_ref().is_none_or(|policy| policy.reaches(bucket))
        && !basics.into_iter().all(is_denied)
}

//! The one authorization decision: may this principal perform this action on this resource?
//!
//! Policies combine as within one AWS account. An explicit denial in any policy wins. Otherwise the identity's rights, the bucket policy
//! or an ACL must allow the action, and so must the session policy if there is one.

use types::identity::ClusterRight;

use crate::action::{Action, Target};
use crate::decision::{Decision, PolicySource, Verdict};
use crate::policy::{ConditionValues, Effect, Observed, Policy};
use crate::principal::Principal;
use crate::rules::Rules;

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
) -> Decision {
    let Resource::S3 { bucket, object, rules } = resource else {
        let needed = if action == Action::Monitor { ClusterRight::Monitor } else { ClusterRight::Administer };
        return if principal.cluster_right() >= needed { Decision::ClusterRight } else { Decision::NotAllowed };
    };
    let Context { operation, condition_values, observed } = context;
    if let Some(source) = rules.and_then(|rules| rules.source.as_ref()).filter(|_| action.reads_objects()) {
        let denies = |observed| {
            let query = principal.query(action, (&source.bucket, object), condition_values, observed);
            source.policy.evaluate(&query) == Some(Effect::Deny)
        };
        if denies(observed)
            || observed.tags_in_source.iter().any(|tags| denies(Observed { object_tags: tags, ..observed }))
        {
            return Decision::DeniedBySource;
        }
    }
    // An administrator can always read, replace and delete a policy. Otherwise a bucket that was closed by mistake could never be
    // reopened.
    let is_rescue = || matches!(action, Action::GetBucketPolicy | Action::PutBucketPolicy | Action::DeleteBucketPolicy);
    if principal.is_unrestricted() && (rules.is_none_or(|rules| rules.policy.is_none()) || is_rescue()) {
        return Decision::ClusterRight;
    }
    let query = principal.query(action, (bucket, object), condition_values, observed);
    let own = principal.own_policy().and_then(|policy| policy.decide(&query));
    let session = principal.session_policy().map(|policy| policy.decide(&query));
    match (own, session) {
        (Some((Effect::Deny, index)), _) => return Decision::DeniedBy(PolicySource::Identity, index),
        (_, Some(Some((Effect::Deny, index)))) => return Decision::DeniedBy(PolicySource::Session, index),
        _ => {}
    }
    // The list of buckets has only those that pass `may_use`. The attributes of an object need the right to read the object, and
    // a listener needs the rights to list and read.
    let needs_no_allowance = matches!(
        action,
        Action::ListAllMyBuckets
            | Action::GetObjectAttributes
            | Action::GetObjectVersionAttributes
            | Action::ListenBucketNotification
    );
    let is_strict = || match principal.identity {
        Some(_) => principal.is_strict(),
        None => rules.and_then(|rules| rules.policy.as_ref()).is_some_and(Policy::is_strict),
    };
    let allowance = match (&principal.identity, own) {
        (None, _) if action == Action::ListAllMyBuckets => None,
        _ if needs_no_allowance && !is_strict() => Some(Decision::NotDenied),
        _ if session == Some(None) => return Decision::OutsideSessionPolicy,
        (None, _) => None,
        (Some(identity), _) if identity.cluster == ClusterRight::Administer => Some(Decision::ClusterRight),
        (Some(_), Some((_, index))) => Some(Decision::AllowedBy(PolicySource::Identity, index)),
        (Some(identity), None) => identity.grant_for(&query, operation).map(Decision::Grant),
    };
    match rules.filter(|_| operation.target() != Target::Account) {
        Some(rules) => rules.decide(&query, operation, allowance),
        None => allowance.unwrap_or(Decision::NotAllowed),
    }
}

/// Whether a list of buckets shows this one: the principal's rights or the bucket's policy give it some access, and no policy denies it
/// everything. A bucket that is merely public is not shown.
pub(crate) fn may_use(principal: &Principal, bucket: &str, rules: Option<&Rules>, context: Context<'_>) -> bool {
    let Some(identity) = &principal.identity else { return false };
    let bucket_policy = rules.and_then(|rules| rules.policy.as_ref());
    let query = |action, object| principal.query(action, (bucket, object), context.condition_values, context.observed);
    let listing = query(Action::ListBucket, None);
    let is_named = identity.cluster == ClusterRight::Administer
        || identity.grants.iter().any(|grant| grant.bucket == bucket)
        || identity.policy.as_ref().is_some_and(|policy| policy.reaches(&listing))
        || bucket_policy.is_some_and(|policy| policy.allows_something_to(&listing));
    let policies = [identity.policy.as_ref(), principal.session_policy(), bucket_policy];
    let is_denied = |(action, object)| {
        let query = query(action, object);
        policies.into_iter().flatten().any(|policy: &Policy| policy.evaluate(&query) == Some(Effect::Deny))
    };
    let basics = [(Action::ListBucket, None), (Action::GetObject, Some("")), (Action::PutObject, Some(""))];
    is_named
        && principal.session_policy().is_none_or(|policy| policy.reaches(&listing))
        && !basics.into_iter().all(is_denied)
}

/// [`may_use`] under a strict policy: the principal may list all buckets, or list or locate this one.
pub(crate) fn may_see(principal: &Principal, bucket: &str, rules: Option<&Rules>, context: Context<'_>) -> bool {
    let (prefix, delimiter) = (Some(String::new()), Some("/".to_owned()));
    let top_level = ConditionValues { prefix, delimiter, ..context.condition_values.clone() };
    let is_granted = |action, bucket, condition_values| {
        let context = Context { operation: action, condition_values, observed: context.observed };
        authorize(principal, action, Resource::S3 { bucket, object: None, rules }, context).verdict()
            == Verdict::Granted
    };
    is_granted(Action::ListAllMyBuckets, "", context.condition_values)
        || is_granted(Action::ListBucket, bucket, &top_level)
        || is_granted(Action::GetBucketLocation, bucket, &top_level)
}

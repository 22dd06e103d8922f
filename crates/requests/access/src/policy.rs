//! The policies of buckets, identities and sessions, and their evaluation. `policy/text.rs` parses them.
//!
//! A statement allows or denies a `Principal` an `Action` on a `Resource`, under a `Condition`. A denial overrides every allowance.
//! Evaluation reads no clock, state or request.

#[cfg(test)]
mod caller_tests;
mod condition;
mod document;
mod json;
mod key;
mod principals;
mod public;
mod resources;
mod scope;
mod template;
#[cfg(test)]
mod tests;
mod text;
mod unimplemented;
mod whole;

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use s3wire::signature::{Location, Signer, Version};
use smallvec::SmallVec;
use types::OrderKey;

use self::key::Key;
use crate::action::{Action, Actions};
use condition::Condition;
use document::Notes;
pub use document::PolicyError;
pub(crate) use key::HEADER_KEYS;
use principals::Principals;
use resources::Resources;

/// Why a name in a policy does nothing for the caller that has it.
const NAMES_PREDECESSOR: &str =
    "names an earlier key or role of the same name; put the policy again to include this one";

/// One question to a policy: may this caller perform this action on this resource?
#[derive(Clone, Copy, Debug)]
pub struct PolicyQuery<'a> {
    /// The access key ID, or `role/NAME`; `None` for an anonymous client.
    pub key: Option<&'a str>,
    /// What else is known of the caller.
    pub caller: CallerFacts<'a>,
    /// The action to evaluate.
    pub action: Action,
    /// The bucket name. For `sts:AssumeRole`, the name of the role.
    pub bucket: &'a str,
    /// The object key, for an action on an object.
    pub object: Option<&'a str>,
    /// The values of condition keys that come from the request.
    pub condition_values: &'a ConditionValues,
    /// The values of condition keys that come from the node.
    pub observed: Observed<'a>,
}

/// What policies see of a caller besides its name.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallerFacts<'a> {
    /// The name of the session, if the credentials are temporary.
    pub session: Option<&'a str>,
    /// The subject of the OIDC token that opened the session.
    pub subject: Option<&'a str>,
    /// The command that added the access key or the role.
    pub created: Option<&'a OrderKey>,
}

/// The values of condition keys that come from the node and not from the request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observed<'a> {
    /// The current time, in Unix seconds.
    pub now_secs: i64,
    /// The tags of the object version that the request addresses.
    pub object_tags: &'a [(String, String)],
    /// The version is no longer stored. A denial that depends on its tags then applies, and an allowance does not.
    pub lacks_object_tags: bool,
    /// In a fork: the sets of tags that the key has in the source, at the fork's snapshot and now.
    pub tags_in_source: &'a [Vec<(String, String)>],
    /// The ID that the version had before it was imported. Conditions on `s3:VersionId` match it too.
    pub source_version: Option<&'a str>,
    /// The request reads a snapshot or a time.
    pub reads_history: bool,
    /// The cluster's account ID.
    pub account: u64,
}

/// The values of condition keys that come from the request. An absent value is `None`. Every permission has a copy, so the usual
/// values are cloned without an allocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConditionValues {
    /// The client's IP address.
    pub source: Option<IpAddr>,
    /// Whether the client uses TLS.
    pub secure: bool,
    /// The `Referer` header.
    pub referer: Option<String>,
    /// The `User-Agent` header.
    pub user_agent: Option<Arc<str>>,
    /// The `prefix` of a listing.
    pub prefix: Option<String>,
    /// The `delimiter` of a listing.
    pub delimiter: Option<String>,
    /// `s3:signatureversion`.
    pub signature_version: Option<&'static str>,
    /// `s3:authType`.
    pub auth_type: Option<&'static str>,
    /// Other headers and parameters, by name.
    pub values: SmallVec<(&'static str, Cow<'static, str>), 2>,
    /// The tags that the request gives to an object.
    pub request_tags: Vec<(String, String)>,
    /// The values are those of a client's request, on whose behalf another node has made this one.
    pub is_relayed: bool,
}

impl ConditionValues {
    /// The values that describe a signature.
    pub(crate) fn of_signer(signer: Option<&Signer>) -> Self {
        let version = |signer: &Signer| if signer.version == Version::V2 { "AWS" } else { "AWS4-HMAC-SHA256" };
        let auth_type = signer.map(|signer| match signer.location {
            Location::Header => "REST-HEADER",
            Location::Query => "REST-QUERY-STRING",
            Location::Form => "POST",
        });
        Self { signature_version: signer.map(version), auth_type, ..Self::default() }
    }

    /// Looks up one of `values`.
    pub fn value(&self, name: &str) -> Option<&str> {
        self.values.iter().find(|(found, _)| *found == name).map(|(_, value)| &**value)
    }

    /// Sets or removes one of [`ConditionValues::values`].
    pub fn set(&mut self, name: &'static str, value: Option<impl Into<String>>) {
        self.replace(name, value.map(|value| Cow::Owned(value.into())));
    }

    /// As [`ConditionValues::set`], without a copy of the value.
    pub fn set_constant(&mut self, name: &'static str, value: Option<&'static str>) {
        self.replace(name, value.map(Cow::Borrowed));
    }

    fn replace(&mut self, name: &'static str, value: Option<Cow<'static, str>>) {
        self.values.retain(|(found, _)| *found != name);
        self.values.extend(value.map(|value| (name, value)));
    }
}

/// The effect of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A statement allows the action, and none denies it.
    Allow,
    /// A statement denies the action.
    Deny,
}

/// A policy. That of an identity or a session has no principals, and applies to its holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    statements: Vec<Statement>,
    notes: Notes,
    /// The element `Strict`.
    is_strict: bool,
    /// The command that stored a bucket policy.
    written: Option<OrderKey>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Statement {
    sid: Option<String>,
    effect: Effect,
    principals: Principals,
    /// One of the conditions holds only for callers that it lists.
    names_callers: bool,
    actions: Actions,
    resources: Resources,
    /// All must hold.
    conditions: Vec<Condition>,
}

impl Policy {
    /// The `Sid` that marks the strict policy of an imported user. See [`crate::Principal::voids_public_acls`].
    pub const NO_PUBLIC_ACLS: &str = "NoPublicAcls";

    /// A policy that denies everything. It replaces a policy that cannot be parsed.
    pub fn closed() -> Self {
        let statement = Statement {
            sid: None,
            effect: Effect::Deny,
            principals: Principals::Everyone,
            names_callers: false,
            actions: Actions::of_identities(),
            resources: Resources::all(),
            conditions: Vec::new(),
        };
        let mut notes = Notes::default();
        notes.warn("Policy", "this build cannot read it, so it denies everything");
        Self { statements: vec![statement], notes, is_strict: false, written: None }
    }

    /// The policy as the command `order` stored it. It gives nothing to a key or a role that takes a listed name later.
    pub(crate) fn written_at(self, order: OrderKey) -> Self {
        Self { written: Some(order), ..self }
    }

    /// The effect on a request; `None` if no statement applies.
    pub fn evaluate(&self, query: &PolicyQuery<'_>) -> Option<Effect> {
        self.decide(query).map(|(effect, _)| effect)
    }

    /// The effect on a request, and the index of the first statement that has this effect.
    pub(crate) fn decide(&self, query: &PolicyQuery<'_>) -> Option<(Effect, usize)> {
        self.decide_among(query, |_| true)
    }

    /// The index of a statement that allows the request and names the caller.
    pub(crate) fn allows_by_name(&self, query: &PolicyQuery<'_>) -> Option<usize> {
        let decided = self.decide_among(query, |statement| !statement.is_for_everyone());
        decided.filter(|(effect, _)| *effect == Effect::Allow).map(|(_, index)| index)
    }

    /// Whether a statement without conditions denies the request.
    pub(crate) fn always_denies(&self, query: &PolicyQuery<'_>) -> bool {
        let is_absolute = |statement: &Statement| statement.effect == Effect::Deny && statement.conditions.is_empty();
        self.decide_among(query, is_absolute).is_some()
    }

    /// Whether a statement allows anything to the query's caller by name.
    pub(crate) fn allows_something_to(&self, query: &PolicyQuery<'_>) -> bool {
        self.statements.iter().any(|statement| {
            let mut naming = statement.conditions.iter().filter(|condition| condition.names_callers());
            statement.effect == Effect::Allow
                && !statement.is_for_everyone()
                && self.is_meant(statement, query)
                && naming
                    .all(|condition| !self.lists_predecessor(statement, condition, query) && condition.holds(query))
        })
    }

    /// Whether a statement allows the use of the query's bucket or of objects in it, under whatever conditions.
    pub(crate) fn reaches(&self, query: &PolicyQuery<'_>) -> bool {
        // Clients need these two for every bucket, so policies commonly allow them on `*`.
        let lookups = Actions::of([Action::ListAllMyBuckets, Action::GetBucketLocation]);
        self.statements.iter().any(|Statement { effect, actions, resources, .. }| {
            *effect == Effect::Allow && !actions.without(lookups).is_empty() && resources.touch_bucket(query)
        })
    }

    /// The statements that allow the action but do not apply to the request, each with its index and the reason.
    pub(crate) fn near_misses(&self, query: &PolicyQuery<'_>) -> Vec<(usize, String)> {
        let resource = query.resource();
        let reason = |statement: &Statement| {
            if statement.effect != Effect::Allow || !statement.actions.has(query.action) {
                None
            } else if !self.is_meant(statement, query) {
                statement.principals.lists(query).then(|| NAMES_PREDECESSOR.to_owned())
            } else if statement.conditions.iter().any(|condition| self.lists_predecessor(statement, condition, query)) {
                Some(NAMES_PREDECESSOR.to_owned())
            } else if !statement.resources.have(&resource, query) {
                Some("allows the action only on other resources".to_owned())
            } else {
                let failed = statement.conditions.iter().find(|condition| !condition.holds(query))?;
                Some(format!("has the condition {}, which does not hold for {}", failed.label, failed.seen(query)))
            }
        };
        self.statements.iter().enumerate().filter_map(|(index, statement)| Some((index, reason(statement)?))).collect()
    }

    /// The `Sid` of a statement.
    pub(crate) fn sid(&self, index: usize) -> Option<&str> {
        self.statements.get(index)?.sid.as_deref().filter(|sid| !sid.is_empty())
    }

    /// The conditions of a statement that applies, each with what it sees of the request.
    pub(crate) fn conditions_met(&self, index: usize, query: &PolicyQuery<'_>) -> Vec<String> {
        let Some(statement) = self.statements.get(index) else { return Vec::new() };
        let describe = |condition: &Condition| {
            if self.lists_predecessor(statement, condition, query) {
                format!("{} {NAMES_PREDECESSOR}", condition.label)
            } else {
                format!("{} holds for {}", condition.label, condition.seen(query))
            }
        };
        statement.conditions.iter().map(describe).collect()
    }

    fn decide_among(&self, query: &PolicyQuery<'_>, counts: impl Fn(&Statement) -> bool) -> Option<(Effect, usize)> {
        let resource = query.resource();
        let mut allowed = None;
        let can_allow = !(self.is_strict && query.observed.reads_history);
        for (index, statement) in self.statements.iter().enumerate() {
            let can_decide = statement.effect == Effect::Deny || (can_allow && allowed.is_none());
            if can_decide
                && statement.actions.has(query.action)
                && counts(statement)
                && self.is_meant(statement, query)
                && statement.covers(&resource, query, |condition| self.lists_predecessor(statement, condition, query))
            {
                match statement.effect {
                    Effect::Deny => return Some((Effect::Deny, index)),
                    Effect::Allow => allowed = Some((Effect::Allow, index)),
                }
            }
        }
        allowed
    }

    /// Whether a statement is about the caller. A name binds whoever has it, but benefits only the key or role that had it when the
    /// policy was stored.
    fn is_meant(&self, statement: &Statement, query: &PolicyQuery<'_>) -> bool {
        let existed = || self.is_after_caller(query);
        let principals = &statement.principals;
        match principals {
            Principals::Everyone => true,
            Principals::Account => query.key.is_some(),
            Principals::Only(_) => principals.lists(query) && (statement.effect == Effect::Deny || existed()),
            Principals::AllBut(_) => !(principals.lists(query) && existed()),
        }
    }

    /// Whether the caller existed when the policy was stored. Only bucket policies know when that was.
    fn is_after_caller(&self, query: &PolicyQuery<'_>) -> bool {
        self.written.as_ref().zip(query.caller.created).is_none_or(|(written, created)| created < written)
    }

    /// Whether a condition favours the `aws:userid` of an earlier key or role with the caller's name. AWS never reuses such an ID, and
    /// policies rely on that.
    fn lists_predecessor(&self, statement: &Statement, condition: &Condition, query: &PolicyQuery<'_>) -> bool {
        !self.is_after_caller(query) && condition.favours_user_id(statement.effect, query)
    }

    /// Whether AWS would call it public: it allows something to everyone, and not only from some networks or to some callers.
    pub fn is_public(&self) -> bool {
        self.statements.iter().any(Statement::is_public)
    }

    /// Whether it implies nothing: its allowances exclude history, and its holder needs one for every action.
    pub(crate) fn is_strict(&self) -> bool {
        self.is_strict
    }

    /// Whether it stands for the rights of a MinIO user, whose ACLs had no effect.
    pub(crate) fn voids_public_acls(&self) -> bool {
        self.is_strict && self.statements.iter().any(|statement| statement.sid.as_deref() == Some(Self::NO_PUBLIC_ACLS))
    }

    /// Whether evaluating it needs the tags of the object.
    pub(crate) fn reads_object_tags(&self) -> bool {
        self.uses(Key::is_object_tag)
    }

    /// Whether evaluating it needs the tags that a request writes.
    pub(crate) fn reads_request_tags(&self) -> bool {
        self.uses(|key| matches!(key, Key::RequestTag(_) | Key::RequestTagKeys))
    }

    fn uses(&self, is_meant: fn(&Key) -> bool) -> bool {
        self.statements.iter().any(|statement| {
            statement.resources.uses(is_meant) || statement.conditions.iter().any(|condition| condition.uses(is_meant))
        })
    }

    pub(crate) fn reads_version_id(&self) -> bool {
        self.statements.iter().flat_map(|statement| &statement.conditions).any(Condition::reads_version_id)
    }

    /// The lowest cluster version whose members all evaluate it as this build does; 0 if every build that knows policies does.
    pub fn cluster_version(&self) -> u32 {
        self.notes.cluster_version
    }

    /// The parts of the policy that have no effect, each with its location and the reason.
    pub fn warnings(&self) -> &[String] {
        &self.notes.warnings
    }

    /// The access keys and roles that `Principal` and `NotPrincipal` name.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.statements.iter().flat_map(|statement| statement.principals.names()).map(|name| name.identity.as_str())
    }
}

impl Statement {
    /// Whether neither its principals nor its conditions name the callers that it is for.
    fn is_for_everyone(&self) -> bool {
        self.principals == Principals::Everyone && !self.names_callers
    }

    fn is_public(&self) -> bool {
        self.effect == Effect::Allow && self.is_for_everyone() && !self.conditions.iter().any(Condition::is_narrow)
    }

    /// Whether its resources and conditions include the request. A condition that `is_outdated` counts against the caller.
    fn covers(&self, resource: &str, query: &PolicyQuery<'_>, is_outdated: impl Fn(&Condition) -> bool) -> bool {
        let (lacks_tags, is_denial) = (query.observed.lacks_object_tags, self.effect == Effect::Deny);
        let has_resource = if lacks_tags && self.resources.uses(Key::is_object_tag) {
            is_denial
        } else {
            self.resources.have(resource, query)
        };
        let holds = |condition: &Condition| {
            if (lacks_tags && condition.uses(Key::is_object_tag)) || is_outdated(condition) {
                is_denial
            } else {
                condition.holds(query)
            }
        };
        has_resource && self.conditions.iter().all(holds)
    }
}

impl PolicyQuery<'_> {
    /// The bucket, or `bucket/key`.
    pub(crate) fn resource(&self) -> Cow<'_, str> {
        self.object.map_or(Cow::Borrowed(self.bucket), |key| format!("{}/{key}", self.bucket).into())
    }
}

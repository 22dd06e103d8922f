//! The policies of buckets, identities and sessions, and their evaluation. `policy/text.rs` parses them.
//!
//! A statement allows or denies a `Principal` an `Action` on a `Resource`, under a `Condition`. A denial overrides every allowance.
//! Evaluation reads no clock, state or request.

mod condition;
mod json;
#[cfg(test)]
mod tests;
mod text;

use std::net::IpAddr;

use crate::action::{Action, Actions};
use crate::pattern::Pattern;
pub(crate) use condition::HEADER_KEYS;
use condition::{Condition, Key};
pub use text::PolicyError;

/// One question to a policy: may this caller perform this action on this resource?
#[derive(Clone, Copy, Debug)]
pub struct PolicyQuery<'a> {
    /// The access key ID, or `role/NAME`; `None` for an anonymous client.
    pub key: Option<&'a str>,
    /// The action to evaluate.
    pub action: Action,
    /// The bucket name.
    pub bucket: &'a str,
    /// The object key, for an action on an object.
    pub object: Option<&'a str>,
    /// The values of condition keys that come from the request.
    pub condition_values: &'a ConditionValues,
    /// The values of condition keys that come from the node.
    pub observed: Observed<'a>,
}

/// The values of condition keys that come from the node and not from the request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observed<'a> {
    /// The current time, in Unix seconds.
    pub now_secs: i64,
    /// The tags of the object version that the request addresses.
    pub object_tags: &'a [(String, String)],
}

/// The values of condition keys that come from the request. An absent value is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConditionValues {
    /// The client's IP address.
    pub source: Option<IpAddr>,
    /// Whether the client uses TLS.
    pub secure: bool,
    /// The `Referer` header.
    pub referer: Option<String>,
    /// The `User-Agent` header.
    pub user_agent: Option<String>,
    /// The `prefix` of a listing.
    pub prefix: Option<String>,
    /// The `delimiter` of a listing.
    pub delimiter: Option<String>,
    /// `s3:signatureversion`.
    pub signature_version: Option<&'static str>,
    /// `s3:authType`.
    pub auth_type: Option<&'static str>,
    /// Other headers and parameters, by name.
    pub values: Vec<(&'static str, String)>,
    /// The tags that the request gives to an object.
    pub request_tags: Vec<(String, String)>,
}

impl ConditionValues {
    /// Looks up one of `values`.
    pub fn value(&self, name: &str) -> Option<&str> {
        self.values.iter().find(|(found, _)| *found == name).map(|(_, value)| value.as_str())
    }

    /// Sets or removes one of [`ConditionValues::values`].
    pub fn set(&mut self, name: &'static str, value: Option<impl Into<String>>) {
        self.values.retain(|(found, _)| *found != name);
        self.values.extend(value.map(|value| (name, value.into())));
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
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Statement {
    effect: Effect,
    principal: Principal,
    actions: Actions,
    resources: Resources,
    /// All must hold.
    conditions: Vec<Condition>,
    /// It uses something that was added with cluster version 5.
    is_extended: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Principal {
    /// With an access key or without.
    Everyone,
    /// These access keys, and the sessions of these roles (`role/NAME`).
    Keys(Vec<String>),
}

/// `bucket`, or `bucket/key`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Resources {
    patterns: Vec<Pattern>,
    /// `NotResource`: matches every other resource.
    inverted: bool,
}

impl Policy {
    /// A policy that denies everything. It replaces a policy that cannot be parsed.
    pub fn closed() -> Self {
        let resources = Resources { patterns: Vec::new(), inverted: true };
        let actions = Actions::of_identities();
        let principal = Principal::Everyone;
        let statement = Statement {
            effect: Effect::Deny,
            principal,
            actions,
            resources,
            conditions: Vec::new(),
            is_extended: false,
        };
        Self { statements: vec![statement] }
    }

    /// The effect on a request; `None` if no statement applies.
    pub fn evaluate(&self, query: &PolicyQuery<'_>) -> Option<Effect> {
        self.evaluate_statements(query, |_| true)
    }

    /// Whether a statement that names the principal allows the request.
    pub(crate) fn allows_by_name(&self, query: &PolicyQuery<'_>) -> bool {
        self.evaluate_statements(query, |statement| statement.principal != Principal::Everyone) == Some(Effect::Allow)
    }

    /// Whether a statement allows anything to this principal by name.
    pub(crate) fn allows_something_to(&self, name: &str) -> bool {
        let names =
            |principal: &Principal| matches!(principal, Principal::Keys(keys) if keys.iter().any(|key| key == name));
        self.statements.iter().any(|statement| statement.effect == Effect::Allow && names(&statement.principal))
    }

    /// Whether a statement allows the use of a bucket or of objects in it, under whatever conditions.
    pub(crate) fn reaches(&self, bucket: &str) -> bool {
        // Clients need these two for every bucket, so policies commonly allow them on `*`.
        let lookups = Actions::of([Action::ListAllMyBuckets, Action::GetBucketLocation]);
        let objects = format!("{bucket}/");
        self.statements.iter().any(|Statement { effect, actions, resources, .. }| {
            let has_objects =
                || !resources.inverted && resources.patterns.iter().any(|pattern| pattern.matches_beyond(&objects));
            *effect == Effect::Allow
                && actions.without(lookups) != Actions::default()
                && (resources.have(bucket) || has_objects())
        })
    }

    fn evaluate_statements(&self, query: &PolicyQuery<'_>, counts: impl Fn(&Statement) -> bool) -> Option<Effect> {
        let named;
        let resource = match query.object {
            None => query.bucket,
            Some(key) => {
                named = format!("{}/{key}", query.bucket);
                named.as_str()
            }
        };
        let mut effect = None;
        for statement in
            self.statements.iter().filter(|statement| counts(statement) && statement.applies(query, resource))
        {
            match statement.effect {
                Effect::Deny => return Some(Effect::Deny),
                Effect::Allow => effect = Some(Effect::Allow),
            }
        }
        effect
    }

    /// Whether AWS would call it public: it allows something to everyone, and not only from some networks.
    pub fn is_public(&self) -> bool {
        self.statements.iter().any(|statement| {
            statement.effect == Effect::Allow
                && statement.principal == Principal::Everyone
                && !statement.conditions.iter().any(Condition::is_narrow)
        })
    }

    /// Whether evaluating it needs the tags of the object.
    pub(crate) fn reads_object_tags(&self) -> bool {
        let mut conditions = self.statements.iter().flat_map(|statement| &statement.conditions);
        conditions.any(|condition| matches!(condition.key, Key::ExistingTag(_)))
    }

    /// Whether builds before cluster version 5 cannot read it. Such a member would deny every request for the bucket.
    pub fn is_extended(&self) -> bool {
        self.statements.iter().any(|statement| statement.is_extended)
    }

    /// The access keys and roles that it names.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.statements
            .iter()
            .flat_map(|statement| match &statement.principal {
                Principal::Everyone => &[][..],
                Principal::Keys(keys) => keys.as_slice(),
            })
            .map(String::as_str)
    }
}

impl Statement {
    fn applies(&self, query: &PolicyQuery<'_>, resource: &str) -> bool {
        let is_meant = match &self.principal {
            Principal::Everyone => true,
            Principal::Keys(keys) => query.key.is_some_and(|asks| keys.iter().any(|key| key == asks)),
        };
        is_meant
            && self.actions.has(query.action)
            && self.resources.have(resource)
            && self.conditions.iter().all(|condition| condition.holds(query))
    }
}

impl Resources {
    fn have(&self, resource: &str) -> bool {
        self.patterns.iter().any(|pattern| pattern.matches(resource)) != self.inverted
    }
}

//! Translates MinIO's policies. They look like those of AWS but mean something else, so copying one could grant more than MinIO did.
//! Where no exact translation exists, the result grants less.

mod actions;
mod resources;
mod statement;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize as _;
use serde_json::{Value, json};
use types::limits::IDENTITY_DOCUMENT_LEN_MAX;

use actions::{Actions, Level};
use resources::Resources;
use statement::Statement;

const ARN: &str = "arn:aws:s3:::";
/// Rules of one translation. More would not fit in a policy.
const RULES_MAX: usize = 1000;

/// Why a policy has no safe translation.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Untranslatable(String);

/// What one or more policies allow and deny, in Entangle's terms.
#[derive(Clone, Debug, Default)]
pub(crate) struct Translation {
    rules: Vec<Rule>,
    /// The policies also allow the use of MinIO's admin API, which is left out.
    pub(crate) administers: bool,
    /// Some of the rights to buckets and objects are left out.
    pub(crate) is_narrowed: bool,
}

/// The part of a statement that is about buckets, or the part that is about objects.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    is_denial: bool,
    level: Level,
    actions: Actions,
    resources: Resources,
    conditions: Conditions,
}

/// Values by operator and key.
type Conditions = BTreeMap<(String, String), BTreeSet<String>>;

impl Untranslatable {
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }

    fn too_long() -> Self {
        Self(format!("the translation is longer than {IDENTITY_DOCUMENT_LEN_MAX} bytes"))
    }
}

impl Translation {
    /// The rights of MinIO's root user.
    pub(crate) fn of_root() -> Self {
        let rule = |level| Rule {
            is_denial: false,
            level,
            actions: actions::select(level, &[], true, false),
            resources: Resources::all(),
            conditions: Conditions::new(),
        };
        Self { rules: vec![rule(Level::Bucket), rule(Level::Object)], administers: true, is_narrowed: false }
    }

    /// Adds a policy of `user`, or of one of its groups.
    pub(crate) fn add(&mut self, policy: &Value, user: &str) -> Result<(), Untranslatable> {
        for statement in statements(policy)? {
            self.administers |= statement.administers();
            statement.rules(Some(user))?.into_iter().try_for_each(|rule| self.push(rule))?;
        }
        Ok(())
    }

    /// What both allow and neither denies: the rights of a service account that has a policy of its own.
    pub(crate) fn intersect(&self, other: &Self) -> Result<Self, Untranslatable> {
        let mut both = Self { administers: self.administers && other.administers, ..Self::default() };
        for left in self.rules.iter().filter(|rule| !rule.is_denial) {
            for right in other.rules.iter().filter(|rule| !rule.is_denial) {
                if let Some(rule) = left.intersect(right, &mut both.is_narrowed) {
                    both.push(rule)?;
                }
            }
        }
        let mut denials = self.rules.iter().chain(&other.rules).filter(|rule| rule.is_denial);
        denials.try_for_each(|rule| both.push(rule.clone()))?;
        Ok(both)
    }

    /// The policy for an access key; `None` if it would have no statement.
    pub(crate) fn identity_policy(&self) -> Result<Option<String>, Untranslatable> {
        document(&self.statements("*"))
    }

    /// Translates a bucket policy. Also returns whether rights are left out.
    pub(crate) fn bucket_policy(policy: &Value, bucket: &str) -> Result<(Option<String>, bool), Untranslatable> {
        let mut translation = Self::default();
        for statement in statements(policy)?.iter().filter(|statement| statement.is_for_anonymous()) {
            for mut rule in statement.rules(None)? {
                let count = rule.actions.len();
                rule.actions.retain(|name| rule.level == Level::Object || actions::OPEN_ON_BUCKET.contains(name));
                translation.is_narrowed |= !rule.is_denial && rule.actions.len() < count;
                if !rule.actions.is_empty() {
                    translation.push(rule)?;
                }
            }
        }
        let mut statements = translation.statements(&format!("{bucket}/*"));
        // Entangle applies a bucket policy to access keys too, so a denial would lock out users whom MinIO let in.
        let has_denial = statements.iter().any(|statement| statement["Effect"] == "Deny");
        for statement in &mut statements {
            statement["Principal"] = json!("*");
            if has_denial {
                statement["Condition"]["StringEquals"]["aws:PrincipalType"] = json!("Anonymous");
            }
        }
        Ok((document(&statements)?, translation.is_narrowed))
    }

    fn push(&mut self, rule: Rule) -> Result<(), Untranslatable> {
        if self.rules.len() == RULES_MAX {
            return Err(Untranslatable::too_long());
        }
        if !self.rules.contains(&rule) {
            self.rules.push(rule);
        }
        Ok(())
    }

    /// `objects` is the pattern of all objects that the policy can be about.
    fn statements(&self, objects: &str) -> Vec<Value> {
        let mut statements = Vec::new();
        let mut rules = self.rules.iter().peekable();
        while let Some(rule) = rules.next() {
            if let Some(resources) = rules.peek().and_then(|next| rule.join(next)) {
                rules.next();
                statements.push(rule.statement(["*"], &resources));
                continue;
            }
            statements.push(rule.statement(rule.actions.iter().copied(), &rule.resources));
            // In MinIO, an upload with tags needs no right to tags. Only uploads have this condition key.
            if rule.allows("PutObject") && !rule.allows("PutObjectTagging") {
                let mut tagging = rule.statement(["PutObjectTagging"], &rule.resources);
                tagging["Condition"]["Null"]["s3:ObjectCreationOperation"] = json!("false");
                statements.push(tagging);
            }
        }
        // MinIO ignores ACLs, so a user who could upload there could not publish.
        if self.rules.iter().any(|rule| rule.allows("PutObjectAcl")) {
            statements.push(json!({
                "Sid": "NoPublicAcls",
                "Effect": "Deny",
                "Action": ["s3:PutObjectAcl", "s3:PutObjectVersionAcl"],
                "Resource": [format!("{ARN}{objects}")],
                "Condition": { "StringNotEquals": { "s3:x-amz-acl": ["private", "bucket-owner-full-control"] } },
            }));
        }
        statements
    }
}

impl Rule {
    fn allows(&self, action: &str) -> bool {
        !self.is_denial && self.actions.contains(action)
    }

    fn intersect(&self, other: &Self, is_narrowed: &mut bool) -> Option<Self> {
        let actions = &self.actions & &other.actions;
        if actions.is_empty() {
            return None;
        }
        let resources = self.resources.intersect(&other.resources, is_narrowed)?;
        let mut conditions = self.conditions.clone();
        for (test, values) in &other.conditions {
            // A statement cannot have the same operator and key twice.
            if conditions.insert(test.clone(), values.clone()).is_some_and(|own| own != *values) {
                *is_narrowed = true;
                return None;
            }
        }
        Some(Self { is_denial: false, level: self.level, actions, resources, conditions })
    }

    /// The resources of a statement with `s3:*` that equals this rule and the next. It saves listing every action.
    fn join(&self, next: &Self) -> Option<Resources> {
        let is_pair = actions::is_complete(Level::Bucket, &self.actions)
            && actions::is_complete(Level::Object, &next.actions)
            && (self.is_denial, &self.conditions) == (next.is_denial, &next.conditions);
        self.resources.join(&next.resources).filter(|_| is_pair)
    }

    fn statement<'a>(&self, actions: impl IntoIterator<Item = &'a str>, resources: &Resources) -> Value {
        let actions: Vec<_> = actions.into_iter().map(|name| format!("s3:{name}")).collect();
        let mut statement = json!({ "Effect": if self.is_denial { "Deny" } else { "Allow" }, "Action": actions });
        statement[if resources.inverted { "NotResource" } else { "Resource" }] =
            resources.patterns.iter().map(|pattern| format!("{ARN}{pattern}")).collect();
        for ((operator, key), values) in &self.conditions {
            statement["Condition"][operator][key] = json!(values);
        }
        statement
    }
}

fn statements(policy: &Value) -> Result<Vec<Statement>, Untranslatable> {
    let listed = match policy.get("Statement") {
        Some(Value::Array(listed)) => listed.as_slice(),
        Some(Value::Null) => &[],
        Some(single) => std::slice::from_ref(single),
        None => return Err(Untranslatable::new("it has no Statement")),
    };
    let read =
        |value| Statement::deserialize(value).map_err(|error: serde_json::Error| Untranslatable(error.to_string()));
    listed.iter().map(read).collect()
}

fn document(statements: &[Value]) -> Result<Option<String>, Untranslatable> {
    if statements.is_empty() {
        return Ok(None);
    }
    let text = json!({ "Version": "2012-10-17", "Statement": statements }).to_string();
    if text.len() > IDENTITY_DOCUMENT_LEN_MAX { Err(Untranslatable::too_long()) } else { Ok(Some(text)) }
}

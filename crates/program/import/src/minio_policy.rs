//! Translates MinIO's policies. They look like those of AWS but mean something else, so copying one could grant more than MinIO did.
//! Where no exact translation exists, the result grants less.

mod actions;
mod conditions;
mod document;
mod resources;
mod statement;
#[cfg(test)]
mod tests;

use access::Policy;
use serde::Deserialize as _;
use serde_json::{Value, json};
use types::limits::IDENTITY_DOCUMENT_LEN_MAX;

use actions::{Actions, LEVELS, Level, PART_OF_UPLOAD};
use conditions::Conditions;
pub(crate) use document::{excluded_buckets, is_translation};
use resources::Resources;
use statement::Statement;

const ARN: &str = "arn:aws:s3:::";
/// Resource patterns of one translation. More would not fit in a policy.
const PATTERNS_MAX: usize = 1200;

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

/// The part of a statement that is about one kind of resource.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    is_denial: bool,
    level: Level,
    actions: Actions,
    resources: Resources,
    conditions: Conditions,
}

/// Whom a policy applies to.
#[derive(Clone, Copy)]
enum Subject<'a> {
    /// The value of `aws:username`, which for a service account is the name of its parent.
    User(&'a str),
    Anonymous {
        bucket: &'a str,
    },
}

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
        Self { rules: LEVELS.map(rule).into(), administers: true, is_narrowed: false }
    }

    /// Adds a policy of `user`, or of one of its groups.
    pub(crate) fn add(&mut self, policy: &Value, user: &str) -> Result<(), Untranslatable> {
        for statement in statements(policy)? {
            self.administers |= statement.administers();
            statement.rules(Subject::User(user))?.into_iter().try_for_each(|rule| self.push(rule))?;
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

    /// The policy for an access key, which may not use the `excluded` buckets; `None` if it would allow nothing.
    pub(crate) fn identity_policy(
        &self,
        excluded: &[String],
        has_sessions: bool,
    ) -> Result<Option<String>, Untranslatable> {
        let mut statements = self.statements("*");
        let allowances = || self.rules.iter().filter(|rule| !rule.is_denial && rule.level != Level::Account);
        let excluded: Vec<_> =
            excluded.iter().filter(|name| allowances().any(|rule| rule.resources.touch(name))).collect();
        if !excluded.is_empty() {
            statements.push(document::exclusion(&excluded));
        }
        if !has_sessions {
            statements
                .push(json!({ "Sid": "NoSessions", "Effect": "Deny", "Action": "sts:AssumeRole", "Resource": "*" }));
        }
        let text = document::write(&statements)?;
        text.as_deref().map(Policy::read_identity).transpose().map_err(|error| Untranslatable(error.to_string()))?;
        Ok(text)
    }

    /// What a bucket policy allows to anonymous clients.
    pub(crate) fn of_bucket(policy: &Value, bucket: &str) -> Result<Self, Untranslatable> {
        let mut translation = Self::default();
        for statement in statements(policy)?.iter().filter(|statement| statement.is_for_anonymous()) {
            for mut rule in statement.rules(Subject::Anonymous { bucket })? {
                let count = rule.actions.len();
                rule.actions.retain(|name| rule.level == Level::Object || actions::OPEN_ON_BUCKET.contains(name));
                translation.is_narrowed |= !rule.is_denial && rule.level == Level::Bucket && rule.actions.len() < count;
                if rule.level == Level::Bucket {
                    rule.resources.patterns = [bucket.to_owned()].into();
                }
                if !rule.actions.is_empty() {
                    translation.push(rule)?;
                }
            }
        }
        Ok(translation)
    }

    /// The policy for a bucket; `None` if it would allow nothing.
    pub(crate) fn bucket_policy(&self, bucket: &str) -> Result<Option<String>, Untranslatable> {
        let mut statements = self.statements(&format!("{bucket}/*"));
        // Entangle applies a bucket policy to access keys too, and MinIO does not.
        for statement in &mut statements {
            statement["Principal"] = json!("*");
            statement["Condition"]["StringEquals"]["aws:PrincipalType"] = json!("Anonymous");
        }
        document::write(&statements)
    }

    /// Whether an action is allowed on some resource.
    pub(crate) fn allows(&self, action: &str) -> bool {
        self.rules.iter().any(|rule| !rule.is_denial && rule.actions.contains(action))
    }

    /// Rules that differ only in their resources become one, which keeps a policy for many buckets short.
    fn push(&mut self, rule: Rule) -> Result<(), Untranslatable> {
        let is_alike = |other: &&mut Rule| {
            (other.is_denial, &other.actions, &other.conditions) == (rule.is_denial, &rule.actions, &rule.conditions)
                && (other.resources == rule.resources || !(other.resources.inverted || rule.resources.inverted))
        };
        match self.rules.iter_mut().find(is_alike) {
            Some(other) => other.resources.patterns.extend(rule.resources.patterns),
            None => self.rules.push(rule),
        }
        let patterns: usize = self.rules.iter().map(|rule| rule.resources.patterns.len()).sum();
        if patterns > PATTERNS_MAX { Err(Untranslatable::too_long()) } else { Ok(()) }
    }

    /// `objects` is the pattern of all objects that the policy can be about.
    fn statements(&self, objects: &str) -> Vec<Value> {
        let mut statements = Vec::new();
        for rule in &self.rules {
            let mut statement = rule.statement();
            // A denial of tagging or of ACLs must not stop uploads. Only uploads have this condition key.
            if rule.is_denial && !rule.actions.contains("PutObject") {
                let (spared, others) =
                    rule.actions.iter().copied().partition::<Actions, _>(|it| PART_OF_UPLOAD.contains(it));
                if !spared.is_empty() {
                    statements
                        .extend((!others.is_empty()).then(|| Rule { actions: others, ..rule.clone() }.statement()));
                    statement = Rule { actions: spared, ..rule.clone() }.statement();
                    statement["Condition"]["Null"]["s3:ObjectCreationOperation"] = json!("true");
                }
            }
            statements.push(statement);
        }
        if self.allows("PutObject") {
            statements.push(json!({
                "Sid": "HeadersOfUploads",
                "Effect": "Allow",
                "Action": PART_OF_UPLOAD.map(|name| format!("s3:{name}")),
                "Resource": [format!("{ARN}{objects}")],
                "Condition": { "Null": { "s3:ObjectCreationOperation": "false" } },
            }));
        }
        // MinIO ignores ACLs, so a user who could upload there could not publish.
        if self.allows("PutObject") || self.allows("PutObjectAcl") {
            statements.push(json!({
                "Sid": Policy::NO_PUBLIC_ACLS,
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

    fn statement(&self) -> Value {
        let resources = &self.resources;
        let actions: Vec<_> = self.actions.iter().map(|name| format!("s3:{name}")).collect();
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

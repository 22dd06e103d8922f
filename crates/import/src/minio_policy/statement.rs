//! Reads one statement of a MinIO policy. Anything that Entangle would evaluate differently is an error.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::actions::{self, Level};
use super::resources::{Resources, covers};
use super::{ARN, Conditions, Rule, Untranslatable};

/// The condition keys that mean the same in both stores, in lower case. Tags have their key after a slash.
const CONDITION_KEYS: [&str; 21] = [
    "aws:currenttime",
    "aws:epochtime",
    "aws:referer",
    "aws:securetransport",
    "aws:sourceip",
    "aws:useragent",
    "s3:authtype",
    "s3:delimiter",
    "s3:existingobjecttag",
    "s3:max-keys",
    "s3:prefix",
    "s3:requestobjecttag",
    "s3:requestobjecttagkeys",
    "s3:signatureversion",
    "s3:x-amz-content-sha256",
    "s3:x-amz-copy-source",
    "s3:x-amz-metadata-directive",
    "s3:x-amz-server-side-encryption",
    "s3:x-amz-server-side-encryption-aws-kms-key-id",
    "s3:x-amz-server-side-encryption-customer-algorithm",
    "s3:x-amz-storage-class",
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(super) struct Statement {
    #[serde(rename = "Sid")]
    _sid: Option<String>,
    effect: Effect,
    principal: Option<Value>,
    action: Option<Value>,
    not_action: Option<Value>,
    resource: Option<Value>,
    not_resource: Option<Value>,
    condition: Option<BTreeMap<String, BTreeMap<String, Value>>>,
}

#[derive(Deserialize, PartialEq)]
enum Effect {
    Allow,
    Deny,
}

impl Statement {
    /// Its rules. `user` is the value of `aws:username`, which for a service account is the name of its parent.
    pub(super) fn rules(&self, user: Option<&str>) -> Result<Vec<Rule>, Untranslatable> {
        let is_denial = self.effect == Effect::Deny;
        let (names, is_not_action) = either(self.action.as_ref(), self.not_action.as_ref())?;
        if names.is_empty() {
            return Err(Untranslatable::new("a statement has no action"));
        }
        let selected = [Level::Bucket, Level::Object]
            .map(|level| (level, actions::select(level, &names, is_not_action, is_denial)));
        if selected.iter().all(|(_, actions)| actions.is_empty()) {
            return Ok(Vec::new());
        }
        let Some(conditions) = self.conditions(user)? else { return Ok(Vec::new()) };
        let (arns, is_not_resource) = either(self.resource.as_ref(), self.not_resource.as_ref())?;
        let pattern = |arn: &String| match arn.strip_prefix(ARN) {
            Some(pattern) => substitute(pattern, user),
            None if arn == "*" => Ok(arn.clone()),
            None => Err(Untranslatable::new(format!("the resource {arn} is not a bucket or an object"))),
        };
        let mut patterns = arns.iter().map(pattern).collect::<Result<Vec<_>, _>>()?;
        // MinIO ignores the resources of a statement that also has actions of another service.
        let is_mixed = !is_not_action && names.iter().any(|name| name.contains(':') && !name.starts_with("s3:"));
        let is_global = is_denial && (patterns.is_empty() || is_mixed);
        if is_global {
            patterns = vec!["*".to_owned()];
        }
        let rule = |(level, actions)| {
            let resources = Resources::translate(level, &patterns, is_not_resource && !is_global, is_denial)?;
            Some(Rule { is_denial, level, actions, resources, conditions: conditions.clone() })
        };
        Ok(selected.into_iter().filter(|(_, actions)| !actions.is_empty()).filter_map(rule).collect())
    }

    /// Whether it allows the use of MinIO's admin API or of its KMS.
    pub(super) fn administers(&self) -> bool {
        let is_admin = |name: &String| name.starts_with("admin:") || name.starts_with("kms:");
        self.effect == Effect::Allow && texts(self.action.as_ref()).is_ok_and(|names| names.iter().any(is_admin))
    }

    /// Whether its principals include anonymous clients, the only callers to whom MinIO applies a bucket policy.
    pub(super) fn is_for_anonymous(&self) -> bool {
        let listed = self.principal.as_ref().map(|principal| principal.get("AWS").unwrap_or(principal));
        texts(listed).is_ok_and(|names| names.iter().any(|name| covers(name, "")))
    }

    /// `None` if a condition on the user's name does not hold.
    fn conditions(&self, user: Option<&str>) -> Result<Option<Conditions>, Untranslatable> {
        let (mut conditions, mut holds) = (Conditions::new(), true);
        for (operator, keys) in self.condition.iter().flatten() {
            for (key, values) in keys {
                let unsupported = || Untranslatable::new(format!("the condition {operator} {key} is not supported"));
                let values = texts(Some(values))?;
                let values = values.iter().map(|value| substitute(value, user)).collect::<Result<Vec<_>, _>>()?;
                let name = key.split('/').next().unwrap_or_default().to_ascii_lowercase();
                let is_negated = operator.contains("Not");
                if let ("aws:username" | "aws:userid", Some(user)) = (name.as_str(), user) {
                    let is_listed = match operator.as_str() {
                        "StringEquals" | "StringNotEquals" => values.iter().any(|value| value == user),
                        "StringLike" | "StringNotLike" => values.iter().any(|value| covers(value, user)),
                        _ => return Err(unsupported()),
                    };
                    holds &= is_listed != is_negated;
                // MinIO negates the result of `ForAllValues:` and `ForAnyValue:`, and AWS negates the test of each value.
                } else if !CONDITION_KEYS.contains(&name.as_str())
                    || operator.starts_with("Binary")
                    || (is_negated && operator.contains(':'))
                {
                    return Err(unsupported());
                } else {
                    conditions.insert((operator.clone(), key.clone()), values.into_iter().collect());
                }
            }
        }
        Ok(holds.then_some(conditions))
    }
}

/// The values of an element or of its `Not` form, and whether it is the latter.
fn either(plain: Option<&Value>, inverse: Option<&Value>) -> Result<(Vec<String>, bool), Untranslatable> {
    match (texts(plain)?, texts(inverse)?) {
        (plain, inverse) if inverse.is_empty() => Ok((plain, false)),
        (plain, inverse) if plain.is_empty() => Ok((inverse, true)),
        _ => Err(Untranslatable::new("a statement has an element and its opposite")),
    }
}

fn texts(value: Option<&Value>) -> Result<Vec<String>, Untranslatable> {
    let text = |value: &Value| match value {
        Value::String(text) => Ok(text.clone()),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
        _ => Err(Untranslatable::new("a value is not text")),
    };
    match value {
        None => Ok(Vec::new()),
        Some(Value::Array(values)) => values.iter().map(text).collect(),
        Some(value) => Ok(vec![text(value)?]),
    }
}

fn substitute(text: &str, user: Option<&str>) -> Result<String, Untranslatable> {
    let text = match user.filter(|user| !user.contains(['*', '?', '$'])) {
        Some(user) => text.replace("${aws:username}", user).replace("${aws:userid}", user),
        None => text.to_owned(),
    };
    if text.contains("${") {
        Err(Untranslatable::new(format!("the variable in {text} is not supported")))
    } else {
        Ok(text)
    }
}

//! Reads one statement of a MinIO policy. Anything that Entangle would evaluate differently is an error.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::actions::{self, Actions, LEVELS};
use super::conditions::{self, Condition, Tags};
use super::resources::{Resources, covers};
use super::{ARN, Rule, Subject, Untranslatable};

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
    /// Its rules.
    pub(super) fn rules(&self, subject: Subject<'_>) -> Result<Vec<Rule>, Untranslatable> {
        let user = if let Subject::User(name) = subject { name } else { "" };
        let is_denial = self.effect == Effect::Deny;
        let (names, is_not_action) = either(self.action.as_ref(), self.not_action.as_ref())?;
        if names.is_empty() {
            return Err(Untranslatable::new("a statement has no action"));
        }
        let selected = LEVELS.map(|level| (level, actions::select(level, &names, is_not_action, is_denial)));
        if selected.iter().all(|(_, actions)| actions.is_empty()) {
            return Ok(Vec::new());
        }
        let given = self.conditions(user)?;
        let (arns, is_not_resource) = either(self.resource.as_ref(), self.not_resource.as_ref())?;
        let pattern = |arn: &String| match arn.strip_prefix(ARN) {
            Some(pattern) => substitute(pattern, user),
            None if matches!(arn.as_str(), "*" | "**") => Ok("*".to_owned()),
            None => Err(Untranslatable::new(format!("the resource {arn} is not a bucket or an object"))),
        };
        let mut patterns = arns.iter().map(pattern).collect::<Result<Vec<_>, _>>()?;
        // MinIO ignores the resources of a statement that also has actions of another service.
        let is_mixed = !is_not_action && names.iter().any(|name| name.contains(':') && !name.starts_with("s3:"));
        let is_global = is_denial && (patterns.is_empty() || is_mixed);
        if is_global {
            patterns = vec!["*".to_owned()];
        }
        let (inverted, mut rules) = (is_not_resource && !is_global, Vec::<Rule>::new());
        for (level, actions) in selected {
            let Some(resources) = Resources::translate(level, subject, &patterns, inverted, is_denial) else {
                continue;
            };
            for tags in [Tags::OfObject, Tags::OfRequest, Tags::None] {
                let actions: Actions = actions.iter().copied().filter(|action| Tags::of(action) == tags).collect();
                if actions.is_empty() {
                    continue;
                }
                let Some(conditions) = conditions::translate(&given, user, tags)? else { continue };
                match rules.last_mut().filter(|last| last.level == level && last.conditions == conditions) {
                    Some(last) => last.actions.extend(actions),
                    None => rules.push(Rule { is_denial, level, actions, resources: resources.clone(), conditions }),
                }
            }
        }
        Ok(rules)
    }

    /// Whether it allows the use of MinIO's admin API or of its KMS.
    pub(super) fn administers(&self) -> bool {
        let is_admin = |name: &String| name == "*" || name.starts_with("admin:") || name.starts_with("kms:");
        self.effect == Effect::Allow && texts(self.action.as_ref()).is_ok_and(|names| names.iter().any(is_admin))
    }

    /// Whether its principals include anonymous clients, the only callers to whom MinIO applies a bucket policy.
    pub(super) fn is_for_anonymous(&self) -> bool {
        let listed = self.principal.as_ref().map(|principal| principal.get("AWS").unwrap_or(principal));
        texts(listed).is_ok_and(|names| names.iter().any(|name| covers(name, "")))
    }

    fn conditions(&self, user: &str) -> Result<Vec<Condition<'_>>, Untranslatable> {
        let mut conditions = Vec::new();
        for (operator, keys) in self.condition.iter().flatten() {
            for (key, values) in keys {
                let values =
                    texts(Some(values))?.iter().map(|value| substitute(value, user)).collect::<Result<_, _>>()?;
                conditions.push(Condition { operator, key, values });
            }
        }
        Ok(conditions)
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

fn substitute(text: &str, user: &str) -> Result<String, Untranslatable> {
    let text = match Some(user).filter(|user| !user.is_empty() && !user.contains(['*', '?', '$'])) {
        Some(user) => text.replace("${aws:username}", user).replace("${aws:userid}", user),
        None => text.to_owned(),
    };
    if text.contains("${") {
        Err(Untranslatable::new(format!("the variable in {text} is not supported")))
    } else {
        Ok(text)
    }
}

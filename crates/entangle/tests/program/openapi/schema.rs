//! Validates JSON against the keywords of JSON Schema that the description uses, and panics at any other.
//!
//! It is stricter than the standard in one respect: a field that no schema names is a violation. The description cannot say that
//! of responses, because clients must accept the fields of later releases.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::description::{Description, items};

/// Each violation begins with `at` and the path of the field.
pub(super) fn violations(description: &Description, schema: &Value, value: &Value, at: &str) -> Vec<String> {
    let Findings { mut violations, named } = apply(description, schema, value, at);
    let unknown = fields(value).filter(|(name, _)| !named.contains(*name));
    violations.extend(unknown.map(|(name, _)| format!("{at}/{name} is not described")));
    violations
}

#[derive(Default)]
struct Findings {
    violations: Vec<String>,
    /// The fields of the value that a schema has named.
    named: BTreeSet<String>,
}

impl Findings {
    fn add(&mut self, other: Self) {
        self.violations.extend(other.violations);
        self.named.extend(other.named);
    }
}

fn apply(description: &Description, schema: &Value, value: &Value, at: &str) -> Findings {
    let mut found = Findings::default();
    let apply_here = |schema: &Value| apply(description, schema, value, at);
    for (keyword, rule) in schema.as_object().unwrap_or_else(|| panic!("{at} has no schema")) {
        match keyword.as_str() {
            "$ref" => found.add(apply_here(description.resolve(schema))),
            "allOf" => items(rule).iter().for_each(|part| found.add(apply_here(part))),
            "anyOf" | "oneOf" => {
                let (valid, invalid): (Vec<_>, Vec<_>) =
                    items(rule).iter().map(apply_here).partition(|option| option.violations.is_empty());
                if keyword == "oneOf" && valid.len() > 1 {
                    found.violations.push(format!("{at} matches several alternatives"));
                }
                let relevant = if valid.is_empty() { invalid } else { valid };
                relevant.into_iter().for_each(|option| found.add(option));
            }
            "properties" | "additionalProperties" => {
                for (name, field) in fields(value) {
                    let rule = match (keyword.as_str(), schema["properties"].get(name)) {
                        ("properties", Some(own)) => own,
                        ("additionalProperties", None) => rule,
                        _ => continue,
                    };
                    found.named.insert(name.clone());
                    match rule {
                        Value::Bool(true) => {}
                        Value::Bool(false) => found.violations.push(format!("{at}/{name} is not allowed")),
                        _ => found.violations.extend(violations(description, rule, field, &format!("{at}/{name}"))),
                    }
                }
            }
            "items" => {
                for (index, item) in items(value).iter().enumerate() {
                    found.violations.extend(violations(description, rule, item, &format!("{at}/{index}")));
                }
            }
            "required" => {
                let names = items(rule).iter().map(|name| name.as_str().unwrap());
                let missing = names.filter(|name| value.is_object() && value.get(name).is_none());
                found.violations.extend(missing.map(|name| format!("{at}/{name} is missing")));
            }
            _ if holds(keyword, rule, value) => {}
            _ => found.violations.push(format!("{at} is {value}, but its {keyword} is {rule}")),
        }
    }
    found
}

/// Evaluates a keyword that contains no schema.
fn holds(keyword: &str, rule: &Value, value: &Value) -> bool {
    let measure = match keyword {
        "description" | "format" | "contentEncoding" | "default" | "xml" => return true,
        "type" => return has_type(rule, value) || items(rule).iter().any(|name| has_type(name, value)),
        "enum" => return items(rule).contains(value),
        "minimum" | "maximum" => value.as_f64(),
        "minItems" | "maxItems" => value.as_array().map(|list| list.len() as f64),
        "minProperties" | "maxProperties" => value.as_object().map(|object| object.len() as f64),
        _ => panic!("this validator lacks the keyword {keyword}"),
    };
    let bound = rule.as_f64().unwrap();
    measure.is_none_or(|measure| if keyword.starts_with("min") { measure >= bound } else { measure <= bound })
}

fn has_type(name: &Value, value: &Value) -> bool {
    match value {
        Value::Null => name == "null",
        Value::Bool(_) => name == "boolean",
        Value::Number(number) => name == "number" || (name == "integer" && !number.is_f64()),
        Value::String(_) => name == "string",
        Value::Array(_) => name == "array",
        Value::Object(_) => name == "object",
    }
}

fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

#[test]
fn each_kind_of_difference_is_a_violation() {
    let base = json!({ "type": "object", "required": ["id"], "properties": { "id": { "type": "integer" } } });
    let description = Description { document: json!({ "Base": base }) };
    let schema = json!({
        "allOf": [{ "$ref": "#/Base" }],
        "properties": {
            "parent": { "anyOf": [{ "$ref": "#/Base" }, { "type": "null" }] },
            "states": { "type": "array", "maxItems": 1, "items": { "enum": ["up"] } },
            "sizes": { "type": "object", "additionalProperties": { "type": ["integer", "null"] } },
        },
    });
    let check = |value: Value| violations(&description, &schema, &value, "");
    assert!(check(json!({ "id": 1, "parent": null, "states": ["up"], "sizes": { "a": 1, "b": null } })).is_empty());
    for (value, violation) in [
        (json!({}), "/id is missing"),
        (json!({ "id": 1.5 }), r#"/id is 1.5, but its type is "integer""#),
        (json!({ "id": null }), r#"/id is null, but its type is "integer""#),
        (json!({ "id": 1, "new": 1 }), "/new is not described"),
        (json!({ "id": 1, "parent": { "id": 2, "new": 1 } }), "/parent/new is not described"),
        (json!({ "id": 1, "states": ["down"] }), r#"/states/0 is "down", but its enum is ["up"]"#),
        (json!({ "id": 1, "states": ["up", "up"] }), r#"/states is ["up","up"], but its maxItems is 1"#),
        (json!({ "id": 1, "sizes": { "a": "1" } }), r#"/sizes/a is "1", but its type is ["integer","null"]"#),
    ] {
        assert_eq!(check(value), [violation]);
    }
}

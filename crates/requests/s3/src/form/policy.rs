//! The policy of a form upload: a signed JSON document that limits what the form may contain.

use std::ops::RangeInclusive;

use s3wire::request::dates;
use serde_json::Value;
use types::limits::PUT_LEN_MAX;

/// Fields that no condition has to mention.
const EXEMPT: [&str; 4] = ["awsaccesskeyid", "policy", "signature", "x-amz-signature"];

/// Why a document is not a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidPolicy {
    #[error("Invalid Policy: it is not a JSON object in Base64.")]
    Json,
    #[error("Invalid Policy: it must have exactly the members 'expiration' and 'conditions'.")]
    Members,
    #[error("Invalid Policy: 'expiration' must be a time in ISO 8601.")]
    Expiration,
    #[error("Invalid Policy: condition {0} is not a valid eq, starts-with or content-length-range condition.")]
    Condition(usize),
}

/// Why a policy refuses a form. Messages name fields but never their values, which can be encryption keys.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Violation {
    #[error("Invalid according to Policy: Policy expired.")]
    Expired,
    #[error("Invalid according to Policy: Policy Condition failed for the field {0}.")]
    Condition(String),
    #[error("Invalid according to Policy: Extra input fields: {0}")]
    Extra(String),
}

#[derive(Debug)]
pub(crate) struct FormPolicy {
    expires_secs: i64,
    conditions: Vec<Condition>,
    /// The allowed sizes of the file.
    pub(crate) length: RangeInclusive<u64>,
}

#[derive(Debug)]
struct Condition {
    /// In lower case.
    field: String,
    value: String,
    is_prefix: bool,
}

impl FormPolicy {
    pub(crate) fn parse(text: &[u8]) -> Result<Self, InvalidPolicy> {
        let Ok(Value::Object(members)) = serde_json::from_slice(&strict_json(text)) else {
            return Err(InvalidPolicy::Json);
        };
        let (Some(expiration), Some(Value::Array(conditions)), 2) =
            (members.get("expiration"), members.get("conditions"), members.len())
        else {
            return Err(InvalidPolicy::Members);
        };
        let expires_secs = expiration.as_str().and_then(dates::parse_iso).ok_or(InvalidPolicy::Expiration)?;
        let mut policy = Self { expires_secs, conditions: Vec::new(), length: 0..=PUT_LEN_MAX };
        for (index, condition) in conditions.iter().enumerate() {
            policy.add(condition).ok_or(InvalidPolicy::Condition(index))?;
        }
        Ok(policy)
    }

    /// Checks the fields of a form, among them `bucket`. Every condition must hold, and every field needs a condition.
    pub(crate) fn check(&self, fields: &[(String, String)], now_secs: i64) -> Result<(), Violation> {
        if now_secs >= self.expires_secs {
            return Err(Violation::Expired);
        }
        for condition in &self.conditions {
            let value = fields.iter().find(|(name, _)| *name == condition.field).map_or("", |(_, value)| value);
            if !condition.holds(value) {
                return Err(Violation::Condition(condition.field.clone()));
            }
        }
        let is_covered = |name: &str| {
            EXEMPT.contains(&name)
                || name.starts_with("x-ignore-")
                || self.conditions.iter().any(|condition| condition.field == name)
        };
        fields
            .iter()
            .find(|(name, _)| !is_covered(name))
            .map_or(Ok(()), |(name, _)| Err(Violation::Extra(name.clone())))
    }

    fn add(&mut self, condition: &Value) -> Option<()> {
        let (field, value, is_prefix) = match condition {
            Value::Object(pair) if pair.len() == 1 => {
                pair.iter().next().map(|(field, value)| (&**field, value, false))?
            }
            Value::Array(words) => {
                let [operator, first, second] = words.as_slice() else { return None };
                let field = || first.as_str()?.strip_prefix('$');
                match operator.as_str()?.to_ascii_lowercase().as_str() {
                    "eq" => (field()?, second, false),
                    "starts-with" => (field()?, second, true),
                    "content-length-range" => {
                        let size = |value: &Value| value.as_u64().or_else(|| value.as_str()?.parse().ok());
                        self.length = size(first)?.max(*self.length.start())..=size(second)?.min(*self.length.end());
                        return Some(());
                    }
                    _ => return None,
                }
            }
            _ => return None,
        };
        let value = match value {
            Value::String(text) => text.clone(),
            Value::Number(_) | Value::Bool(_) => value.to_string(),
            _ => return None,
        };
        self.conditions.push(Condition { field: field.to_ascii_lowercase(), value, is_prefix });
        Some(())
    }
}

impl Condition {
    fn holds(&self, value: &str) -> bool {
        match (self.is_prefix, self.field.as_str()) {
            (false, _) => value == self.value,
            // Browsers use the last type of a list: `image/png, text/html` must not pass for `image/`.
            (true, "content-type") => value.split(',').all(|kind| kind.trim_start().starts_with(&self.value)),
            (true, _) => value.starts_with(&self.value),
        }
    }
}

/// Removes what AWS accepts beyond JSON: the escapes `\$` and `\v`, and a comma before a closing bracket.
fn strict_json(text: &[u8]) -> Vec<u8> {
    let mut rest = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    let (mut strict, mut in_string) = (Vec::with_capacity(rest.len()), false);
    while let [byte, after @ ..] = rest {
        rest = after;
        match (byte, after) {
            (b'\\', [escaped, after @ ..]) if in_string => {
                rest = after;
                match escaped {
                    b'$' => strict.push(b'$'),
                    b'v' => strict.extend_from_slice(b"\\u000b"),
                    _ => strict.extend([b'\\', *escaped]),
                }
            }
            (b',', _) if !in_string && matches!(after.trim_ascii_start().first(), Some(b']' | b'}')) => {}
            _ => {
                in_string ^= *byte == b'"';
                strict.push(*byte);
            }
        }
    }
    strict
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn policy(conditions: &str) -> Result<FormPolicy, InvalidPolicy> {
        FormPolicy::parse(
            format!(r#"{{"expiration":"1970-01-01T00:01:40.000Z","conditions":[{conditions}]}}"#).as_bytes(),
        )
    }

    #[test]
    fn conditions_hold_and_cover_every_field() {
        let policy =
            policy(r#"{"Key":"\$a,]"},["Starts-With","$Content-Type","image/"],["starts-with","$acl",""],"#).unwrap();
        let check = |content_type: &str, extra: &str, now| {
            let fields = [("key", "$a,]"), ("content-type", content_type), (extra, "x")];
            policy.check(&fields.map(|(name, value)| (name.to_owned(), value.to_owned())), now)
        };
        assert_eq!(check("image/png", "x-ignore-me", 99), Ok(()));
        assert_eq!(check("image/png", "policy", 100), Err(Violation::Expired));
        assert_eq!(check("image/png, text/html", "acl", 0), Err(Violation::Condition("content-type".to_owned())));
        assert_eq!(check("image/png", "tagging", 0), Err(Violation::Extra("tagging".to_owned())));
    }

    #[test]
    fn size_ranges_intersect() {
        let policy = policy(r#"["content-length-range",1,"100"],["content-length-range",5,200]"#).unwrap();
        assert_eq!(policy.length, 5..=100);
    }

    #[test]
    fn unknown_conditions_are_refused() {
        for condition in
            ["{}", "[]", r#"["ends-with","$key","a"]"#, r#"["eq","key","a"]"#, r#"["content-length-range",-1,0]"#]
        {
            assert_eq!(policy(condition).unwrap_err(), InvalidPolicy::Condition(0), "{condition}");
        }
        assert_eq!(FormPolicy::parse(br#"{"conditions":[]}"#).unwrap_err(), InvalidPolicy::Members);
    }
}

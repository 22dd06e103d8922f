//! Policy conditions: the keys that they can name, the operators, and when a condition holds.

use std::borrow::Cow;
use std::cmp::Ordering;

use s3wire::request::dates;

use super::PolicyQuery;
use crate::network::Network;
use crate::pattern::Pattern;

/// Condition keys whose value is the request header of the same name, after `s3:`.
pub(crate) const HEADER_KEYS: [&str; 17] = [
    "if-match",
    "if-none-match",
    "x-amz-acl",
    "x-amz-content-sha256",
    "x-amz-copy-source",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
    "x-amz-metadata-directive",
    "x-amz-object-ownership",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
];

/// One operator applied to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Condition {
    pub(super) key: Key,
    pub(super) test: Test,
    /// A request value passes if it matches none of the policy's values, instead of one.
    pub(super) negated: bool,
    /// `...IfExists`: the condition holds if the request has no value for the key.
    pub(super) if_exists: bool,
    pub(super) quantifier: Option<Quantifier>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quantifier {
    ForAllValues,
    ForAnyValue,
}

/// An operator with the values that the policy gives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Test {
    Null(Vec<bool>),
    Bool(Vec<bool>),
    Address(Vec<Network>),
    Equals(Vec<String>),
    /// The values are in lower case.
    EqualsIgnoreCase(Vec<String>),
    Like(Vec<Pattern>),
    /// Numbers, or times in Unix seconds: the request's value must compare to one of them in one of these ways.
    Compare(&'static [Ordering], Vec<i64>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Key {
    SourceIp,
    SecureTransport,
    Time,
    Referer,
    UserAgent,
    Prefix,
    Delimiter,
    SignatureVersion,
    AuthType,
    /// A value in [`ConditionValues::values`](super::ConditionValues::values).
    Named(&'static str, Kind),
    ExistingTag(String),
    RequestTag(String),
    RequestTagKeys,
}

/// The type of a key's values; it decides which operators apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Address,
    Bool,
    Number,
    Time,
    Text,
}

impl Key {
    /// Names are case-insensitive, except for the key of a tag.
    pub(super) fn named(name: &str) -> Option<Self> {
        let (name, tag) = name.split_once('/').map_or((name, None), |(name, tag)| (name, Some(tag.to_owned())));
        Some(match (name.to_ascii_lowercase().as_str(), tag) {
            ("s3:existingobjecttag", Some(tag)) => Self::ExistingTag(tag),
            ("s3:requestobjecttag", Some(tag)) => Self::RequestTag(tag),
            (_, Some(_)) => return None,
            ("aws:sourceip", _) => Self::SourceIp,
            ("aws:securetransport", _) => Self::SecureTransport,
            ("aws:currenttime" | "aws:epochtime", _) => Self::Time,
            ("aws:referer", _) => Self::Referer,
            ("aws:useragent", _) => Self::UserAgent,
            ("s3:prefix", _) => Self::Prefix,
            ("s3:delimiter", _) => Self::Delimiter,
            ("s3:signatureversion", _) => Self::SignatureVersion,
            ("s3:authtype", _) => Self::AuthType,
            ("s3:requestobjecttagkeys", _) => Self::RequestTagKeys,
            ("s3:max-keys", _) => Self::Named("max-keys", Kind::Number),
            ("s3:versionid", _) => Self::Named("versionId", Kind::Text),
            ("s3:objectcreationoperation", _) => Self::Named("creates-object", Kind::Bool),
            (name, _) => {
                Self::Named(HEADER_KEYS.into_iter().find(|known| name.strip_prefix("s3:") == Some(known))?, Kind::Text)
            }
        })
    }

    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::SourceIp => Kind::Address,
            Self::SecureTransport => Kind::Bool,
            Self::Time => Kind::Time,
            Self::Named(_, kind) => *kind,
            _ => Kind::Text,
        }
    }

    fn values<'a>(&self, query: &PolicyQuery<'a>) -> Vec<Cow<'a, str>> {
        let condition_values = query.condition_values;
        let tag = |tags: &'a [(String, String)], key: &str| tags.iter().find(|tag| tag.0 == key).map(|tag| &*tag.1);
        let text = match self {
            Self::SourceIp => {
                return condition_values.source.iter().map(|address| address.to_string().into()).collect();
            }
            Self::Time => return vec![query.observed.now_secs.to_string().into()],
            Self::RequestTagKeys => return condition_values.request_tags.iter().map(|(key, _)| key.into()).collect(),
            Self::SecureTransport => Some(if condition_values.secure { "true" } else { "false" }),
            Self::Referer => condition_values.referer.as_deref(),
            Self::UserAgent => condition_values.user_agent.as_deref(),
            Self::Prefix => condition_values.prefix.as_deref(),
            Self::Delimiter => condition_values.delimiter.as_deref(),
            Self::SignatureVersion => condition_values.signature_version,
            Self::AuthType => condition_values.auth_type,
            Self::Named(name, _) => condition_values.value(name),
            Self::ExistingTag(key) => tag(query.observed.object_tags, key),
            Self::RequestTag(key) => tag(&condition_values.request_tags, key),
        };
        text.into_iter().map(Cow::from).collect()
    }
}

impl Condition {
    pub(super) fn holds(&self, query: &PolicyQuery<'_>) -> bool {
        let values = self.key.values(query);
        if let Test::Null(wanted) = &self.test {
            return wanted.contains(&values.is_empty());
        }
        // Policies name a copy source with or without a leading slash.
        let is_source = matches!(self.key, Key::Named("x-amz-copy-source", _));
        let matches = |value: &str| self.test.matches(value) || is_source && self.test.matches(&format!("/{value}"));
        let passes = |value: &Cow<'_, str>| matches(value) != self.negated;
        match self.quantifier {
            _ if values.is_empty() && self.if_exists => true,
            Some(Quantifier::ForAllValues) => values.iter().all(passes),
            None if self.negated => values.iter().all(passes),
            Some(Quantifier::ForAnyValue) | None => values.iter().any(passes),
        }
    }

    /// Whether it holds for some networks only.
    pub(super) fn is_narrow(&self) -> bool {
        let Test::Address(networks) = &self.test else { return false };
        !self.negated && !networks.iter().any(Network::is_broad)
    }
}

impl Test {
    fn matches(&self, value: &str) -> bool {
        match self {
            Self::Null(_) => false,
            Self::Bool(wanted) => wanted.contains(&(value == "true")),
            Self::Address(networks) => {
                value.parse().is_ok_and(|address| networks.iter().any(|network| network.contains(address)))
            }
            Self::Equals(wanted) => wanted.iter().any(|text| text == value),
            Self::EqualsIgnoreCase(wanted) => wanted.contains(&value.to_lowercase()),
            Self::Like(patterns) => patterns.iter().any(|pattern| pattern.matches(value)),
            Self::Compare(orderings, bounds) => {
                number(value).is_some_and(|value| bounds.iter().any(|bound| orderings.contains(&value.cmp(bound))))
            }
        }
    }
}

/// An integer, or a time in ISO 8601 (a date alone is its midnight in UTC) as Unix seconds.
pub(super) fn number(text: &str) -> Option<i64> {
    text.parse().ok().or_else(|| dates::parse_iso(text)).or_else(|| dates::parse_iso(&format!("{text}T00:00:00Z")))
}

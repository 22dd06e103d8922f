//! Condition keys: their names, their types, and their values in a request.

use std::borrow::Cow;

use types::identity::ROLE_PREFIX;

use super::{ConditionValues, PolicyQuery};
use crate::action::Action;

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

/// The user ID and the account of a client without credentials (AWS).
pub(super) const ANONYMOUS: &str = "anonymous";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Key {
    SourceIp,
    SecureTransport,
    /// Only the oldest version that the ports accept is known: a gateway or a proxy may have ended the connection.
    TlsVersion,
    Time,
    Referer,
    UserAgent,
    Prefix,
    Delimiter,
    SignatureVersion,
    AuthType,
    /// A value in [`ConditionValues::values`].
    Named(&'static str, Kind),
    ExistingTag(String),
    RequestTag(String),
    RequestTagKeys,
    ResourceAccount,
    Caller(CallerKey),
}

/// The keys that describe the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallerKey {
    Username,
    UserId,
    Arn,
    Account,
    Type,
    /// `jwt:sub`: the subject of the OIDC token that opened the session.
    Subject,
    /// Whether an AWS service makes the request, which is never the case.
    IsService,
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
    pub(super) fn is_object_tag(&self) -> bool {
        matches!(self, Self::ExistingTag(_))
    }

    /// Names are case-insensitive. As in IAM, so is the name of a tag: see [`Key::tag_values`].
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
            ("aws:username", _) => Self::Caller(CallerKey::Username),
            ("aws:userid", _) => Self::Caller(CallerKey::UserId),
            ("aws:principalarn", _) => Self::Caller(CallerKey::Arn),
            ("aws:principalaccount", _) => Self::Caller(CallerKey::Account),
            ("aws:principaltype", _) => Self::Caller(CallerKey::Type),
            ("aws:principalisawsservice" | "aws:viaawsservice", _) => Self::Caller(CallerKey::IsService),
            ("jwt:sub", _) => Self::Caller(CallerKey::Subject),
            ("aws:resourceaccount" | "s3:resourceaccount", _) => Self::ResourceAccount,
            ("s3:tlsversion", _) => Self::TlsVersion,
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
            Self::SecureTransport | Self::Caller(CallerKey::IsService) => Kind::Bool,
            Self::TlsVersion => Kind::Number,
            Self::Time => Kind::Time,
            Self::Named(_, kind) => *kind,
            _ => Kind::Text,
        }
    }

    /// The key's values. Only `s3:RequestObjectTagKeys` can have more than one.
    pub(super) fn values<'a>(&self, query: &PolicyQuery<'a>) -> Vec<Cow<'a, str>> {
        match self {
            Self::RequestTagKeys => query.condition_values.request_tags.iter().map(|(key, _)| key.into()).collect(),
            _ => self.value(query).into_iter().collect(),
        }
    }

    /// For the key of a tag: the values of all tags with that name. An object can have `Scan` beside `scan`.
    pub(super) fn tag_values<'a>(&self, query: &PolicyQuery<'a>) -> Vec<&'a str> {
        let (tags, name) = match self {
            Self::ExistingTag(name) => (query.observed.object_tags, name),
            Self::RequestTag(name) => (&query.condition_values.request_tags[..], name),
            _ => return Vec::new(),
        };
        tags.iter().filter(|tag| is_same_name(&tag.0, name)).map(|tag| &*tag.1).collect()
    }

    /// For the key of a grant header: each grantee of its value, with and without quotes.
    pub(super) fn grantees(&self, value: &str) -> Vec<String> {
        if !matches!(self, Self::Named(name, _) if name.starts_with("x-amz-grant-")) {
            return Vec::new();
        }
        let pairs = value.split(',').filter_map(|grantee| grantee.trim().split_once('='));
        let pairs = pairs.map(|(kind, name)| (kind, name.trim_matches('"')));
        pairs.flat_map(|(kind, name)| [format!("{kind}={name}"), format!("{kind}=\"{name}\"")]).collect()
    }

    /// The value of a key that has at most one.
    pub(super) fn value<'a>(&self, query: &PolicyQuery<'a>) -> Option<Cow<'a, str>> {
        let condition_values = query.condition_values;
        // A variable can have only one value, and prefers the policy's own spelling.
        let tag = |tags: &'a [(String, String)], key: &str| {
            let exact = tags.iter().find(|tag| tag.0 == key);
            exact.or_else(|| tags.iter().find(|tag| is_same_name(&tag.0, key))).map(|tag| &*tag.1)
        };
        let text = match self {
            Self::SourceIp => return condition_values.source.map(|address| address.to_string().into()),
            Self::Time => return Some(query.observed.now_secs.to_string().into()),
            Self::ResourceAccount => return Some(account(query).into()),
            Self::Caller(key) => return key.value(query),
            Self::RequestTagKeys => None,
            Self::SecureTransport => Some(if condition_values.secure { "true" } else { "false" }),
            Self::TlsVersion => condition_values.secure.then_some("1.2"),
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
        text.map(Cow::from)
    }

    /// Another way in which policies write the same value.
    pub(super) fn other_spelling(&self, value: &str, query: &PolicyQuery<'_>) -> Option<String> {
        match self {
            Self::Named("x-amz-copy-source", _) => Some(format!("/{value}")),
            Self::Named("versionId", _) => query.observed.source_version.map(str::to_owned),
            Self::Caller(CallerKey::Arn) => query.key.map(|name| arn("", name)),
            _ => None,
        }
    }
}

impl CallerKey {
    /// An access key is an IAM user whose name and ID are the access key ID. The ID of a role is its name.
    fn value<'a>(self, query: &PolicyQuery<'a>) -> Option<Cow<'a, str>> {
        let Some(name) = query.key else {
            return match self {
                Self::UserId | Self::Account => Some(ANONYMOUS.into()),
                Self::Type => Some("Anonymous".into()),
                _ => None,
            };
        };
        Some(match (self, name.strip_prefix(ROLE_PREFIX)) {
            (Self::Username | Self::UserId, None) => name.into(),
            (Self::Username, Some(_)) => return None,
            (Self::UserId, Some(role)) => format!("{role}:{}", query.caller.session.unwrap_or_default()).into(),
            (Self::Arn, _) => arn(&account(query), name).into(),
            (Self::Account, _) => account(query).into(),
            (Self::Type, None) => "User".into(),
            (Self::Type, Some(_)) => "AssumedRole".into(),
            (Self::Subject, _) => query.caller.subject?.into(),
            (Self::IsService, _) => "false".into(),
        })
    }
}

fn is_same_name(one: &str, other: &str) -> bool {
    one.chars().flat_map(char::to_lowercase).eq(other.chars().flat_map(char::to_lowercase))
}

fn account(query: &PolicyQuery<'_>) -> String {
    format!("{:012}", query.observed.account)
}

/// The ARN of an access key, or of `role/NAME`.
fn arn(account: &str, name: &str) -> String {
    format!("arn:aws:iam::{account}:{}{name}", if name.starts_with(ROLE_PREFIX) { "" } else { "user/" })
}

impl ConditionValues {
    /// Gives a condition key a value, for a request that is only described. Returns whether the key applies to `action`, the
    /// request's main one, or the reason why it cannot be set.
    pub(crate) fn assume(&mut self, name: &str, value: &str, action: Action) -> Result<bool, &'static str> {
        let one_of = |known: &[&'static str]| {
            known.iter().copied().find(|known| *known == value).ok_or("no request has this value")
        };
        let text = Some(value.to_owned());
        let key = Key::named(name).ok_or("there is no such condition key")?;
        // The source of a copy is checked as a read, which sees where the copy comes from.
        let is_source = matches!(key, Key::Named("x-amz-copy-source", _)) && action.reads_objects();
        if !key.applies_to(action) && !is_source {
            return Ok(false);
        }
        match key {
            Key::SourceIp => self.source = Some(value.parse().map_err(|_| "the value is not an IP address")?),
            Key::SecureTransport => self.secure = value.parse().map_err(|_| "the value is neither true nor false")?,
            Key::Referer => self.referer = text,
            Key::UserAgent => self.user_agent = Some(value.into()),
            Key::Prefix => self.prefix = text,
            Key::Delimiter => self.delimiter = text,
            Key::SignatureVersion => self.signature_version = Some(one_of(&["AWS", "AWS4-HMAC-SHA256"])?),
            Key::AuthType => self.auth_type = Some(one_of(&["REST-HEADER", "REST-QUERY-STRING", "POST"])?),
            Key::Named(name, _) => self.set(name, text),
            Key::RequestTag(key) => self.request_tags.push((key, value.to_owned())),
            _ => return Err("its value follows from the caller, the object, the time or other keys"),
        }
        Ok(true)
    }
}

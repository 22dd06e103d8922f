//! Translates conditions. MinIO differs from AWS in the tags that a condition sees, and in the result for a missing value.

use std::collections::{BTreeMap, BTreeSet};

use super::Untranslatable;
use super::resources::covers;

/// Values by operator and key.
pub(super) type Conditions = BTreeMap<(String, String), BTreeSet<String>>;

/// One condition of a MinIO statement.
pub(super) struct Condition<'a> {
    pub(super) operator: &'a str,
    pub(super) key: &'a str,
    pub(super) values: BTreeSet<String>,
}

/// The tags that MinIO shows to `s3:ExistingObjectTag` and `s3:RequestObjectTag` alike.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tags {
    OfObject,
    OfRequest,
    None,
}

/// Keys whose value is the same text in both stores, in lower case.
const TEXT_KEYS: [&str; 13] = [
    "aws:securetransport",
    "s3:authtype",
    "s3:delimiter",
    "s3:max-keys",
    "s3:prefix",
    "s3:signatureversion",
    "s3:x-amz-content-sha256",
    "s3:x-amz-copy-source",
    "s3:x-amz-metadata-directive",
    "s3:x-amz-server-side-encryption",
    "s3:x-amz-server-side-encryption-aws-kms-key-id",
    "s3:x-amz-server-side-encryption-customer-algorithm",
    "s3:x-amz-storage-class",
];

enum Translated {
    Constant(bool),
    /// The operator and the key.
    Test(String, String),
}

/// `None` if the conditions never hold. `user` is empty for anonymous clients.
pub(super) fn translate(given: &[Condition<'_>], user: &str, tags: Tags) -> Result<Option<Conditions>, Untranslatable> {
    let (mut conditions, mut holds) = (Conditions::new(), true);
    for condition in given {
        let Condition { operator, key, values } = condition;
        let unsupported = || Untranslatable::new(format!("the condition {operator} {key} is not supported"));
        match condition.translate(user, tags).ok_or_else(unsupported)? {
            Translated::Constant(result) => holds &= result,
            Translated::Test(operator, key) => {
                if conditions.insert((operator, key), values.clone()).is_some_and(|other| other != *values) {
                    return Err(unsupported());
                }
            }
        }
    }
    Ok(holds.then_some(conditions))
}

impl Tags {
    /// For an action of Entangle.
    pub(super) fn of(action: &str) -> Self {
        match action.replace("Version", "").as_str() {
            "GetObject" | "GetObjectTagging" | "DeleteObjectTagging" => Self::OfObject,
            "PutObject" | "PutObjectTagging" => Self::OfRequest,
            _ => Self::None,
        }
    }
}

impl Condition<'_> {
    fn translate(&self, user: &str, tags: Tags) -> Option<Translated> {
        let (name, tag) = self.key.split_once('/').unwrap_or((self.key, ""));
        let base = self.base();
        let unchanged =
            |is_same: bool| is_same.then(|| Translated::Test(self.operator.to_owned(), self.key.to_owned()));
        let constant = |value| self.holds_for(value).map(Translated::Constant);
        match (name.to_ascii_lowercase().as_str(), tags) {
            ("aws:username" | "aws:userid", _) => constant(Some(user)),
            ("s3:authtype" | "s3:signatureversion", _) if user.is_empty() => constant(Some("")),
            // MinIO gives these an empty value if the header is missing.
            ("aws:referer" | "aws:useragent", _) if base == "Null" => constant(Some("")),
            ("aws:referer" | "aws:useragent", _) => self.on_one_value(self.key.to_owned(), Some("")),
            ("aws:currenttime", _) => unchanged(base.starts_with("Date")),
            ("aws:epochtime", _) => unchanged(base.starts_with("Numeric")),
            ("aws:sourceip", _) => unchanged(base.ends_with("IpAddress")),
            ("aws:securetransport", _) if base == "Bool" => unchanged(true),
            ("s3:existingobjecttag" | "s3:requestobjecttag" | "s3:requestobjecttagkeys", Tags::None) => constant(None),
            ("s3:existingobjecttag" | "s3:requestobjecttag", _) => {
                let whose = if tags == Tags::OfObject { "Existing" } else { "Request" };
                self.on_one_value(format!("s3:{whose}ObjectTag/{tag}"), None)
            }
            // MinIO negates the result of `ForAllValues:` and `ForAnyValue:`, and AWS negates the test of each value.
            ("s3:requestobjecttagkeys", Tags::OfRequest) if base.starts_with("StringNot") => {
                let quantifier = if self.is_for_all() { "ForAnyValue" } else { "ForAllValues" };
                Some(Translated::Test(format!("{quantifier}:{base}"), self.key.to_owned()))
            }
            ("s3:requestobjecttagkeys", Tags::OfRequest) => unchanged(base.starts_with("String") || base == "Null"),
            // MinIO compares the header as it was sent, and Entangle the decoded source without its version.
            ("s3:x-amz-copy-source", _)
                if self.values.iter().any(|it| it.contains('%') || it.contains("versionId")) =>
            {
                None
            }
            (name, _) if TEXT_KEYS.contains(&name) => self.on_one_value(self.key.to_owned(), None),
            _ => None,
        }
    }

    /// The test of a key with at most one value. `missing` is the value that MinIO sees when Entangle sees none.
    fn on_one_value(&self, key: String, missing: Option<&str>) -> Option<Translated> {
        let base = self.base();
        let operator = match (self.holds_for(missing)?, base.contains("Not")) {
            (true, false) if base != "Null" => format!("{base}IfExists"),
            (false, true) => format!("ForAnyValue:{base}"),
            _ => base.to_owned(),
        };
        Some(Translated::Test(operator, key))
    }

    /// MinIO's result for a value that is known in advance; `None` for an unsupported operator.
    fn holds_for(&self, value: Option<&str>) -> Option<bool> {
        let base = self.base();
        if base == "Null" {
            return Some(self.values.first()?.parse::<bool>().ok()? == value.is_none());
        }
        if value.is_none() && self.operator.ends_with("IfExists") {
            return Some(true);
        }
        let matches: fn(&str, &str) -> bool = match base {
            "StringEquals" | "StringNotEquals" => |listed, value| listed == value,
            "StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase" => {
                |listed, value| listed.to_lowercase() == value.to_lowercase()
            }
            "StringLike" | "StringNotLike" => covers,
            _ => return (base.starts_with("Numeric") && value.is_none()).then_some(false),
        };
        let is_listed =
            value.map_or(self.is_for_all(), |value| self.values.iter().any(|listed| matches(listed, value)));
        Some(is_listed != base.contains("Not"))
    }

    /// The operator without its quantifier and `IfExists`.
    fn base(&self) -> &str {
        self.operator.rsplit(':').next().unwrap_or_default().trim_end_matches("IfExists")
    }

    fn is_for_all(&self) -> bool {
        self.operator.starts_with("ForAllValues:")
    }
}

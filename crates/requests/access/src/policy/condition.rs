//! Policy conditions: their operators, how they are read, and when they hold.

use std::borrow::Cow;
use std::cmp::Ordering::{self, Equal, Greater, Less};

use s3wire::request::dates;

use super::document::{Node, Notes, Read};
use super::json::Json;
use super::key::{ANONYMOUS, CallerKey, Key, Kind};
use super::template::{Comparison, Template};
use super::{Effect, PolicyQuery};
use crate::action::Actions;
use crate::network::Network;

/// One operator applied to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Condition {
    /// The operator and the key, as the policy writes them.
    pub(super) label: String,
    key: Key,
    /// The effect of the statement. Where a request can be read in several ways, the reading that allows less counts.
    effect: Effect,
    test: Test,
    /// A request value passes if it matches none of the policy's values, instead of one.
    negated: bool,
    /// `...IfExists`: the condition holds if the request has no value for the key.
    if_exists: bool,
    quantifier: Option<Quantifier>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quantifier {
    ForAllValues,
    ForAnyValue,
}

/// An operator with the values that the policy gives it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Test {
    Null(Vec<bool>),
    Bool(Vec<bool>),
    Address(Vec<Network>),
    Text(Comparison, Vec<Template>),
    /// Numbers, or times in Unix seconds: the request's value must compare to one of them in one of these ways.
    Compare(&'static [Ordering], Vec<i64>),
    /// The result is the same for every value that a request can have.
    Constant(bool),
}

impl Condition {
    pub(super) fn holds(&self, query: &PolicyQuery<'_>) -> bool {
        let spellings = self.key.tag_values(query);
        if spellings.len() < 2 {
            return self.holds_for(&self.key.values(query), query);
        }
        // A second tag of the same name must neither lift a denial nor earn an allowance.
        let holds = |value: &str| self.holds_for(&[value.into()], query);
        if self.effect == Effect::Deny { spellings.into_iter().any(holds) } else { spellings.into_iter().all(holds) }
    }

    fn holds_for(&self, values: &[Cow<'_, str>], query: &PolicyQuery<'_>) -> bool {
        if let Test::Null(wanted) = &self.test {
            return wanted.contains(&values.is_empty());
        }
        // A grantee that a policy excludes must not get in beside another one, or without its quotes.
        let excludes = (self.effect == Effect::Deny) != self.negated;
        let matches = |value: &str| {
            self.test.matches(value, query)
                || self.key.other_spelling(value, query).is_some_and(|other| self.test.matches(&other, query))
                || (excludes && self.key.grantees(value).iter().any(|grantee| self.test.matches(grantee, query)))
        };
        let passes = |value: &Cow<'_, str>| matches(value) != self.negated;
        match self.quantifier {
            _ if values.is_empty() && self.if_exists => true,
            Some(Quantifier::ForAllValues) => values.iter().all(passes),
            None if self.negated => values.iter().all(passes),
            Some(Quantifier::ForAnyValue) | None => values.iter().any(passes),
        }
    }

    /// The values that the condition sees in a request, for an explanation.
    pub(super) fn seen(&self, query: &PolicyQuery<'_>) -> String {
        let values = self.key.values(query);
        match &self.key {
            // The reader of an explanation need not be allowed to read the object.
            Key::ExistingTag(_) => "the object's tags".to_owned(),
            _ if values.is_empty() => "a request without a value for it".to_owned(),
            _ => format!("{:?}", values.join(", ")),
        }
    }

    /// Whether it holds for some networks or some callers only.
    pub(super) fn is_narrow(&self) -> bool {
        let Test::Address(networks) = &self.test else { return self.names_callers() };
        !self.negated && !networks.iter().any(Network::is_broad)
    }

    /// Whether it holds only for callers that it lists. As in AWS, a wildcard may only stand for the sessions of one role.
    pub(super) fn names_callers(&self) -> bool {
        let (Key::Caller(key), Test::Text(_, templates)) = (&self.key, &self.test) else { return false };
        let is_name = |template: &Template| is_caller_name(*key, template);
        let needs_value = !self.negated && !self.if_exists && self.quantifier != Some(Quantifier::ForAllValues);
        needs_value && !matches!(key, CallerKey::Type | CallerKey::IsService) && templates.iter().all(is_name)
    }

    /// Whether it lists the caller's `aws:userid`, and that includes the caller in an allowance or exempts it from a denial.
    pub(super) fn favours_user_id(&self, effect: Effect, query: &PolicyQuery<'_>) -> bool {
        let (Key::Caller(CallerKey::UserId), Test::Text(comparison, templates)) = (&self.key, &self.test) else {
            return false;
        };
        let Some(id) = self.key.value(query).filter(|_| self.negated == (effect == Effect::Deny)) else { return false };
        let id = if *comparison == Comparison::EqualsIgnoreCase { id.to_lowercase() } else { id.into_owned() };
        let mut matching = templates.iter().filter(|template| template.matches(&id, query)).peekable();
        matching.peek().is_some() && matching.all(|template| is_caller_name(CallerKey::UserId, template))
    }

    /// Whether it can hold for one object, version or listing of a caller, and not for another.
    pub(super) fn varies_by_object(&self) -> bool {
        let has_variable = |template: &Template| matches!(template, Template::Varying(..));
        matches!(self.key, Key::ExistingTag(_) | Key::Prefix | Key::Delimiter | Key::Named("versionId" | "max-keys", _))
            || matches!(&self.test, Test::Text(_, templates) if templates.iter().any(has_variable))
    }

    pub(super) fn reads_version_id(&self) -> bool {
        matches!(self.key, Key::Named("versionId", _))
    }

    pub(super) fn uses(&self, is_meant: fn(&Key) -> bool) -> bool {
        is_meant(&self.key)
            || matches!(&self.test, Test::Text(_, templates) if templates.iter().any(|template| template.uses(is_meant)))
    }
}

impl Test {
    fn matches(&self, value: &str, query: &PolicyQuery<'_>) -> bool {
        match self {
            Self::Null(_) => false,
            Self::Constant(result) => *result,
            Self::Bool(wanted) => wanted.contains(&(value == "true")),
            Self::Address(networks) => {
                value.parse().is_ok_and(|address| networks.iter().any(|network| network.contains(address)))
            }
            Self::Text(comparison, templates) => {
                let lower = comparison.ignores_case().then(|| value.to_lowercase());
                templates.iter().any(|template| template.matches(lower.as_deref().unwrap_or(value), query))
            }
            Self::Compare(orderings, bounds) => {
                number(value).is_some_and(|value| bounds.iter().any(|bound| orderings.contains(&value.cmp(bound))))
            }
        }
    }
}

/// Whether a value for `key` stands for one access key, or for sessions of one role.
fn is_caller_name(key: CallerKey, template: &Template) -> bool {
    let (start, has_wildcard) = template.widest().fixed_start();
    start != ANONYMOUS && (!has_wildcard || (key == CallerKey::UserId && start.contains(':')))
}

/// What conditions need to know of their statement.
#[derive(Clone, Copy)]
pub(super) struct Setting {
    pub(super) effect: Effect,
    pub(super) actions: Actions,
    pub(super) is_in_bucket_policy: bool,
}

/// Reads the element `Condition`.
pub(super) fn read(node: Node<'_, '_>, setting: Setting, notes: &mut Notes) -> Read<Vec<Condition>> {
    let mut conditions = Vec::new();
    for (operator, place, value) in node.fields()? {
        for (key, place, value) in (Node { value, place: &place }).fields()? {
            let node = Node { value, place: &place };
            let condition = read_one((operator, key), setting.effect, node, notes)?;
            if matches!(&condition.key, Key::ExistingTag(name) | Key::RequestTag(name) if name.is_empty()) {
                notes.warn(&place, "this key never has a value: it lacks the name of a tag");
            } else if !setting.actions.is_empty()
                && !condition.key.applies_to_any(setting.actions, !setting.is_in_bucket_policy)
            {
                notes.warn(&place, "this key does not apply to any action of the statement, so it has no value");
            }
            notes.needs_version(cluster_version(operator, &condition.key, node));
            conditions.push(condition);
        }
    }
    Ok(conditions)
}

/// The lowest cluster version whose builds read a condition, leaving its variables aside.
fn cluster_version(operator: &str, key: &Key, values: Node<'_, '_>) -> u32 {
    let is_basic = match operator {
        _ if operator.contains("Arn") || matches!(key, Key::Caller(_) | Key::ResourceAccount | Key::TlsVersion) => {
            return 6;
        }
        "IpAddress" | "NotIpAddress" => true,
        "Bool" => *key == Key::SecureTransport,
        "StringEquals" | "StringNotEquals" | "StringLike" | "StringNotLike" => {
            matches!(key, Key::Referer | Key::UserAgent | Key::Prefix | Key::Delimiter | Key::Named("x-amz-acl", _))
                && values.texts().is_ok()
        }
        _ => false,
    };
    if is_basic { 0 } else { 5 }
}

fn read_one((operator, name): (&str, &str), effect: Effect, node: Node<'_, '_>, notes: &mut Notes) -> Read<Condition> {
    let label = format!("{operator} {name}");
    let key = Key::named(name).ok_or_else(|| node.wrong("this condition key is not supported"))?;
    let (quantifier, operator) = match operator.split_once(':') {
        Some(("ForAllValues", rest)) => (Some(Quantifier::ForAllValues), rest),
        Some(("ForAnyValue", rest)) => (Some(Quantifier::ForAnyValue), rest),
        _ => (None, operator),
    };
    let (operator, if_exists) = operator.strip_suffix("IfExists").map_or((operator, false), |rest| (rest, true));
    let unsupported = || node.wrong("this operator is not supported, or does not apply to this key");
    let orderings: Option<&'static [_]> = match operator.strip_prefix("Numeric").or(operator.strip_prefix("Date")) {
        Some("Equals" | "NotEquals") => Some(&[Equal]),
        Some("LessThan") => Some(&[Less]),
        Some("LessThanEquals") => Some(&[Less, Equal]),
        Some("GreaterThan") => Some(&[Greater]),
        Some("GreaterThanEquals") => Some(&[Greater, Equal]),
        _ => None,
    };
    let negated = operator.contains("Not");
    // Conditions on a tag find it in any case, so a policy that forbids a name must forbid every spelling of it.
    let (equals, like) = if key == Key::RequestTagKeys && (effect == Effect::Deny) != negated {
        (Comparison::EqualsIgnoreCase, Comparison::LikeIgnoreCase)
    } else {
        (Comparison::Equals, Comparison::Like)
    };
    let test = match (operator, key.kind(), orderings) {
        ("Null", ..) if quantifier.is_none() && !if_exists => Test::Null(booleans(node)?),
        (.., orderings) if key == Key::TlsVersion => tls_version(node, orderings.ok_or_else(unsupported)?)?,
        ("Bool", Kind::Bool, _) => Test::Bool(booleans(node)?),
        ("IpAddress" | "NotIpAddress", Kind::Address, _) => Test::Address(networks(node)?),
        (_, Kind::Number | Kind::Text | Kind::Time, Some(orderings)) => {
            let bounds = scalars(node)?.iter().map(|(_, text)| number(text)).collect::<Option<_>>();
            let invalid = || node.wrong("it is neither an integer nor a time in ISO 8601");
            Test::Compare(orderings, bounds.ok_or_else(invalid)?)
        }
        (_, Kind::Address | Kind::Time, _) => return Err(unsupported()),
        ("StringEquals" | "StringNotEquals", ..) => texts(node, &key, equals, notes)?,
        ("StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase", ..) => {
            texts(node, &key, Comparison::EqualsIgnoreCase, notes)?
        }
        ("StringLike" | "StringNotLike", ..)
        | ("ArnEquals" | "ArnNotEquals" | "ArnLike" | "ArnNotLike", Kind::Text, _) => texts(node, &key, like, notes)?,
        _ => return Err(unsupported()),
    };
    Ok(Condition { label, key, effect, test, negated, if_exists, quantifier })
}

fn texts(node: Node<'_, '_>, key: &Key, comparison: Comparison, notes: &mut Notes) -> Read<Test> {
    let mut templates = Vec::new();
    for (place, mut text) in scalars(node)? {
        if *key == Key::Caller(CallerKey::Arn) {
            if text.starts_with("arn:aws:sts:") || text.ends_with(":root") {
                notes.warn(&place, "this matches no caller: aws:PrincipalArn is the ARN of a user or a role");
            }
            text = without_account(&text).unwrap_or(text);
            if text.matches('/').count() > 1 && !text.contains('$') {
                notes.warn(&place, "this matches no caller: users and roles have no path");
            }
        }
        // Earlier releases stored any `${...}` here, and compared it as text.
        templates.push(Template::read(&text, comparison, &place, notes).unwrap_or_else(|error| {
            notes.tolerate(error);
            Template::fixed(&text, comparison)
        }));
    }
    Ok(Test::Text(comparison, templates))
}

/// There is one account, whatever an ARN says, and users and roles have no path. Otherwise a denial that was written for AWS would
/// match nobody.
fn without_account(arn: &str) -> Option<String> {
    let (account, resource) = arn.strip_prefix("arn:aws:iam::")?.split_once(':')?;
    let account = if account.bytes().all(|byte| byte.is_ascii_digit()) { "" } else { account };
    Some(match resource.split_once('/').zip(resource.rsplit_once('/')) {
        // Without its path, `role/team/*` would match every role.
        Some(((kind, _), (_, name))) if !resource.contains(['*', '?', '$']) => {
            format!("arn:aws:iam::{account}:{kind}/{name}")
        }
        _ => format!("arn:aws:iam::{account}:{resource}"),
    })
}

/// A connection uses TLS 1.2 or 1.3, and which of them is not known here. A comparison must not depend on it.
fn tls_version(node: Node<'_, '_>, orderings: &[Ordering]) -> Read<Test> {
    let bounds: Option<Vec<f64>> = scalars(node)?.iter().map(|(_, text)| text.parse().ok()).collect();
    let bounds = bounds.ok_or_else(|| node.wrong("it is not a number"))?;
    let [older, newer] =
        [1.2_f64, 1.3].map(|version| bounds.iter().any(|bound| orderings.contains(&version.total_cmp(bound))));
    if older == newer { Ok(Test::Constant(older)) } else { Err(node.wrong("TLS 1.2 and 1.3 cannot be told apart")) }
}

/// One or more strings, numbers or booleans as text, each with its location.
fn scalars(node: Node<'_, '_>) -> Read<Vec<(String, String)>> {
    let read = |(place, value): (String, &Json)| match value {
        Json::Text(text) | Json::Number(text) => Ok((place, text.clone())),
        Json::Bool(value) => Ok((place, value.to_string())),
        _ => Err(Node::wrong_at(&place, "it is not a string, a number or a boolean")),
    };
    let values: Vec<_> = node.items().into_iter().map(read).collect::<Read<_>>()?;
    if values.is_empty() { Err(node.wrong("it is empty")) } else { Ok(values) }
}

fn networks(node: Node<'_, '_>) -> Read<Vec<Network>> {
    let read = |(place, text): (String, &str)| {
        let reason =
            || format!("{text} is not a CIDR range that begins with its network address, such as 192.0.2.0/24");
        Network::parse(text).ok_or_else(|| Node::wrong_at(&place, reason()))
    };
    node.texts()?.into_iter().map(read).collect()
}

fn booleans(node: Node<'_, '_>) -> Read<Vec<bool>> {
    let read = |(place, value): (String, &Json)| match value {
        Json::Bool(value) => Ok(*value),
        Json::Text(text) if text.eq_ignore_ascii_case("true") => Ok(true),
        Json::Text(text) if text.eq_ignore_ascii_case("false") => Ok(false),
        _ => Err(Node::wrong_at(&place, "it is neither true nor false")),
    };
    let values: Vec<bool> = node.items().into_iter().map(read).collect::<Read<_>>()?;
    if values.is_empty() { Err(node.wrong("it is empty")) } else { Ok(values) }
}

/// An integer, or a time in ISO 8601 (a date alone is its midnight in UTC) as Unix seconds.
fn number(text: &str) -> Option<i64> {
    text.parse().ok().or_else(|| dates::parse_iso(text)).or_else(|| dates::parse_iso(&format!("{text}T00:00:00Z")))
}

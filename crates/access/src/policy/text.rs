//! Parses policies. Anything that is not understood is refused with its location and the reason, because ignoring a restriction would
//! grant too much.

use std::cmp::Ordering::{Equal, Greater, Less};

use super::condition::{Condition, Key, Kind, Quantifier, Test, number};
use super::json::Json;
use super::{Effect, Policy, Principal, Resources, Statement};
use crate::action::{Action, Actions, Target, names_unimplemented};
use crate::network::Network;
use crate::pattern::Pattern;

/// The prefix of every S3 resource.
const ARN: &str = "arn:aws:s3:::";

/// Why a policy is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {reason}")]
pub struct PolicyError {
    /// Where, as in `Statement[0].Action`.
    place: String,
    reason: String,
}

type Read<T> = Result<T, PolicyError>;

/// A JSON value and its location in the document.
#[derive(Clone, Copy)]
struct Node<'j, 'p> {
    value: &'j Json,
    place: &'p str,
}

impl Policy {
    /// Reads the policy of a bucket.
    pub fn read(text: &str, bucket: &str) -> Read<Self> {
        Self::parse(text, Some(bucket))
    }

    /// Reads the policy of an access key, a role or a session. It names no principal, and any buckets.
    pub fn read_identity(text: &str) -> Read<Self> {
        Self::parse(text.trim_start_matches('\u{feff}'), None)
    }

    fn parse(text: &str, bucket: Option<&str>) -> Read<Self> {
        let value: Json = serde_json::from_str(text).map_err(|error| PolicyError {
            place: "Policy".to_owned(),
            reason: format!("it is not valid JSON: {error}"),
        })?;
        let root = Node { value: &value, place: "Policy" };
        let mut statements = Vec::new();
        for (name, place, value) in root.fields()? {
            let node = Node { value, place: &place };
            match name {
                "Version" if !matches!(node.text()?, "2012-10-17" | "2008-10-17") => {
                    return Err(node.wrong("it is neither 2012-10-17 nor 2008-10-17"));
                }
                "Version" => {}
                "Id" => {
                    node.text()?;
                }
                "Statement" => {
                    for (place, value) in node.items() {
                        statements.push(statement(Node { value, place: &place }, bucket)?);
                    }
                }
                _ => return Err(node.wrong("there is no such field")),
            }
        }
        if statements.is_empty() {
            return Err(root.wrong("it has no Statement"));
        }
        Ok(Self { statements })
    }
}

impl<'j> Node<'j, '_> {
    fn wrong(self, reason: impl Into<String>) -> PolicyError {
        PolicyError { place: self.place.to_owned(), reason: reason.into() }
    }

    /// An error in a child of this value.
    fn wrong_at(place: &str, reason: impl Into<String>) -> PolicyError {
        PolicyError { place: place.to_owned(), reason: reason.into() }
    }

    fn text(self) -> Read<&'j str> {
        match self.value {
            Json::Text(text) => Ok(text),
            _ => Err(self.wrong("it is not a string")),
        }
    }

    /// The fields of an object, each with its name, location and value.
    fn fields(self) -> Read<Vec<(&'j str, String, &'j Json)>> {
        let Json::Record(fields) = self.value else { return Err(self.wrong("it is not a JSON object")) };
        let below = |name: &str| match self.place {
            "Policy" => name.to_owned(),
            place => format!("{place}.{name}"),
        };
        Ok(fields.iter().map(|(name, value)| (name.as_str(), below(name), value)).collect())
    }

    /// The items of a list. A single value counts as a list of one.
    fn items(self) -> Vec<(String, &'j Json)> {
        match self.value {
            Json::List(items) => {
                items.iter().enumerate().map(|(n, item)| (format!("{}[{n}]", self.place), item)).collect()
            }
            one => vec![(self.place.to_owned(), one)],
        }
    }

    /// One or more strings.
    fn texts(self) -> Read<Vec<(String, &'j str)>> {
        let mut texts = Vec::new();
        for (place, value) in self.items() {
            let text = Node { value, place: &place }.text()?;
            texts.push((place, text));
        }
        if texts.is_empty() { Err(self.wrong("it is empty")) } else { Ok(texts) }
    }
}

fn statement(node: Node<'_, '_>, bucket: Option<&str>) -> Read<Statement> {
    let (mut effect, mut principal, mut actions, mut resources, mut conditions) = (None, None, None, None, Vec::new());
    let mut is_extended = false;
    for (name, place, value) in node.fields()? {
        let field = Node { value, place: &place };
        let again = match name {
            "Sid" => field.text().map(|_| false)?,
            "Effect" => effect.replace(read_effect(field)?).is_some(),
            "Principal" | "NotPrincipal" if bucket.is_none() => {
                return Err(field.wrong("only a bucket policy names principals"));
            }
            "Principal" => principal.replace(read_principal(field, &mut is_extended)?).is_some(),
            "Action" => actions.replace((field.texts()?, false)).is_some(),
            "NotAction" => actions.replace((field.texts()?, true)).is_some(),
            "Resource" => resources.replace(read_resources(field, bucket, false)?).is_some(),
            "NotResource" => resources.replace(read_resources(field, bucket, true)?).is_some(),
            "Condition" => {
                conditions = read_conditions(field, &mut is_extended)?;
                false
            }
            "NotPrincipal" => return Err(field.wrong("it is not supported: deny with Principal and a Condition")),
            _ => return Err(field.wrong("there is no such field")),
        };
        if again {
            return Err(field.wrong("the statement has its opposite as well"));
        }
    }
    let missing = |what: &str| node.wrong(format!("it has no {what}"));
    let effect = effect.ok_or_else(|| missing("Effect"))?;
    let principal =
        principal.or(bucket.is_none().then_some(Principal::Everyone)).ok_or_else(|| missing("Principal"))?;
    let (texts, inverted) = actions.ok_or_else(|| missing("Action"))?;
    let resources = resources.ok_or_else(|| missing("Resource"))?;
    // Computed once for all actions, because a statement may have many actions and many patterns.
    let reach = bucket.map(|bucket| (Reach::of(&resources, bucket), bucket));
    let all = if bucket.is_some() { Actions::of_buckets() } else { Actions::of_identities() };
    let mut named = Actions::default();
    for (place, text) in texts {
        let found = all.matching(text);
        let is_open = effect == Effect::Allow && principal == Principal::Everyone && !inverted;
        is_extended |= found == Actions::default() || (is_open && found.iter().all(Action::needs_credentials));
        let useless = if found == Actions::default() {
            (!names_unimplemented(text)).then(|| format!("{text} is not an S3 action"))
        } else if inverted {
            None
        } else {
            reach.and_then(|(reach, bucket)| useless(text, found, (effect, &principal), reach, bucket))
        };
        if let Some(reason) = useless {
            return Err(Node::wrong_at(&place, reason));
        }
        named = named.and(found);
    }
    let actions = if inverted { all.without(named) } else { named };
    Ok(Statement { effect, principal, actions, resources, conditions, is_extended })
}

/// The kinds of resource that a statement can match.
#[derive(Clone, Copy)]
struct Reach {
    bucket: bool,
    objects: bool,
}

impl Reach {
    fn of(resources: &Resources, bucket: &str) -> Self {
        let objects = format!("{bucket}/");
        let some = || resources.patterns.iter().any(|pattern| pattern.matches_beyond(&objects));
        Self { bucket: resources.have(bucket), objects: resources.inverted || some() }
    }
}

/// Why an action can never apply to the statement's resources. Such a mistake would otherwise go unnoticed.
fn useless(
    text: &str,
    found: Actions,
    (effect, principal): (Effect, &Principal),
    reach: Reach,
    bucket: &str,
) -> Option<String> {
    // Multipart uploads and locks take an access key in AWS too, and the policies of `mc anonymous set` name them.
    let is_configuration = |action: Action| action.target() == Target::Configuration;
    if effect == Effect::Allow && *principal == Principal::Everyone && found.iter().all(is_configuration) {
        return Some(format!("{text} cannot be allowed to everyone: it requires an access key"));
    }
    let applies = |action: Action| match action.target() {
        Target::Configuration | Target::Bucket => reach.bucket,
        Target::Object | Target::Keyed => reach.objects,
        Target::Account | Target::Cluster => false,
    };
    if found.iter().any(applies) {
        return None;
    }
    let hint = format!("{ARN}{bucket} is the bucket, and {ARN}{bucket}/* are its objects");
    Some(format!("{text} does not apply to any resource of the statement: {hint}"))
}

fn read_effect(node: Node<'_, '_>) -> Read<Effect> {
    match node.text()? {
        "Allow" => Ok(Effect::Allow),
        "Deny" => Ok(Effect::Deny),
        _ => Err(node.wrong("it is neither Allow nor Deny")),
    }
}

/// `"*"`, or `{"AWS": …}` with `*` or access key ids, or the ARNs of users and roles.
fn read_principal(node: Node<'_, '_>, is_extended: &mut bool) -> Read<Principal> {
    if let Json::Text(text) = node.value {
        let wrong = || node.wrong("it is neither \"*\" nor {\"AWS\": …}");
        return (text == "*").then_some(Principal::Everyone).ok_or_else(wrong);
    }
    let mut keys = Vec::new();
    let mut everyone = false;
    for (name, place, value) in node.fields()? {
        let field = Node { value, place: &place };
        if name != "AWS" {
            return Err(field.wrong("only AWS is supported here, with \"*\" or access key ids of this cluster"));
        }
        for (place, text) in field.texts()? {
            let is_key =
                !text.is_empty() && text.bytes().all(|b| b.is_ascii_graphic() && !matches!(b, b':' | b'/' | b'*'));
            match text {
                "*" => everyone = true,
                _ if is_key => keys.push(text.to_owned()),
                _ => {
                    let reason = || format!("{text} is not *, an access key ID, or the ARN of a user or a role");
                    keys.push(name_in_arn(text).ok_or_else(|| Node::wrong_at(&place, reason()))?.to_owned());
                    *is_extended = true;
                }
            }
        }
    }
    match (everyone, keys.is_empty()) {
        (true, _) => Ok(Principal::Everyone),
        (false, false) => Ok(Principal::Keys(keys)),
        (false, true) => Err(node.wrong("it names no principal")),
    }
}

/// The access key ID in the ARN of a user, or `role/NAME` in that of a role. There is one account, whatever the ARN says.
fn name_in_arn(arn: &str) -> Option<&str> {
    let (_, resource) = arn.strip_prefix("arn:aws:iam::")?.split_once(':')?;
    let (kind, name) = resource.split_once('/').filter(|(_, name)| !name.is_empty() && !name.contains(['/', '*']))?;
    match kind {
        "user" => Some(name),
        "role" => Some(resource),
        _ => None,
    }
}

fn read_resources(node: Node<'_, '_>, bucket: Option<&str>, inverted: bool) -> Read<Resources> {
    let mut patterns = Vec::new();
    for (place, text) in node.texts()? {
        let wrong = |reason: String| Node::wrong_at(&place, reason);
        if text.contains("${") {
            return Err(wrong("variables are not supported".to_owned()));
        }
        let named = if text == "*" { Some("*") } else { text.strip_prefix(ARN) };
        let pattern = Pattern::new(named.ok_or_else(|| wrong(format!("{text} does not begin with {ARN}")))?);
        if let Some(bucket) = bucket
            && !pattern.matches(bucket)
            && !pattern.matches_beyond(&format!("{bucket}/"))
        {
            return Err(wrong(format!("{text} is not in the bucket {bucket}")));
        }
        patterns.push(pattern);
    }
    Ok(Resources { patterns, inverted })
}

fn read_conditions(node: Node<'_, '_>, is_extended: &mut bool) -> Read<Vec<Condition>> {
    let mut conditions = Vec::new();
    for (operator, place, value) in node.fields()? {
        for (key, place, value) in (Node { value, place: &place }).fields()? {
            let node = Node { value, place: &place };
            let condition = condition(operator, key, node)?;
            *is_extended |= !is_basic(operator, &condition.key, node);
            conditions.push(condition);
        }
    }
    Ok(conditions)
}

/// Whether builds before cluster version 5 read this condition.
fn is_basic(operator: &str, key: &Key, values: Node<'_, '_>) -> bool {
    match operator {
        "IpAddress" | "NotIpAddress" => true,
        "Bool" => *key == Key::SecureTransport,
        "StringEquals" | "StringNotEquals" | "StringLike" | "StringNotLike" => {
            matches!(key, Key::Referer | Key::UserAgent | Key::Prefix | Key::Delimiter | Key::Named("x-amz-acl", _))
                && values.texts().is_ok()
        }
        _ => false,
    }
}

fn condition(operator: &str, key: &str, node: Node<'_, '_>) -> Read<Condition> {
    let key = Key::named(key).ok_or_else(|| node.wrong("this condition key is not supported"))?;
    let (quantifier, operator) = match operator.split_once(':') {
        Some(("ForAllValues", rest)) => (Some(Quantifier::ForAllValues), rest),
        Some(("ForAnyValue", rest)) => (Some(Quantifier::ForAnyValue), rest),
        _ => (None, operator),
    };
    let (operator, if_exists) = operator.strip_suffix("IfExists").map_or((operator, false), |rest| (rest, true));
    let unsupported = || node.wrong("this operator is not supported, or does not apply to this key");
    let test = match (operator, key.kind()) {
        ("Null", _) if quantifier.is_none() && !if_exists => Test::Null(booleans(node)?),
        ("Bool", Kind::Bool) => Test::Bool(booleans(node)?),
        ("IpAddress" | "NotIpAddress", Kind::Address) => Test::Address(networks(node)?),
        (_, Kind::Address) => return Err(unsupported()),
        (_, Kind::Number | Kind::Text | Kind::Time) if !operator.starts_with("String") => {
            let orderings: &[_] = match operator.strip_prefix("Numeric").or_else(|| operator.strip_prefix("Date")) {
                Some("Equals" | "NotEquals") => &[Equal],
                Some("LessThan") => &[Less],
                Some("LessThanEquals") => &[Less, Equal],
                Some("GreaterThan") => &[Greater],
                Some("GreaterThanEquals") => &[Greater, Equal],
                _ => return Err(unsupported()),
            };
            let bounds = scalars(node, number)?.into_iter().collect::<Option<_>>();
            Test::Compare(
                orderings,
                bounds.ok_or_else(|| node.wrong("it is neither an integer nor a time in ISO 8601"))?,
            )
        }
        (_, Kind::Time) => return Err(unsupported()),
        ("StringEquals" | "StringNotEquals", _) => Test::Equals(scalars(node, str::to_owned)?),
        ("StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase", _) => {
            Test::EqualsIgnoreCase(scalars(node, str::to_lowercase)?)
        }
        ("StringLike" | "StringNotLike", _) => Test::Like(scalars(node, |text| Pattern::new(text))?),
        _ => return Err(unsupported()),
    };
    Ok(Condition { key, test, negated: operator.contains("Not"), if_exists, quantifier })
}

/// One or more strings, numbers or booleans, each converted from its text.
fn scalars<T>(node: Node<'_, '_>, convert: impl Fn(&str) -> T) -> Read<Vec<T>> {
    let read = |(place, value): (String, &Json)| match value {
        Json::Text(text) | Json::Number(text) => Ok(convert(text)),
        Json::Bool(value) => Ok(convert(&value.to_string())),
        _ => Err(Node::wrong_at(&place, "it is not a string, a number or a boolean")),
    };
    let values: Vec<T> = node.items().into_iter().map(read).collect::<Read<_>>()?;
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

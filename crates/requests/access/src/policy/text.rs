//! Parses policies. Anything that is not understood is refused with its location and the reason, because ignoring a restriction would
//! grant too much. A part that is understood but cannot have an effect here gets a warning.

use node::{Node as ClusterNode, WriteError};
use s3s::{S3Result, s3_error};
use s3wire::error;

use super::condition::{self, Condition, Setting};
use super::document::{Node, Notes, Read};
use super::json::Json;
use super::principals::Principals;
use super::resources::{ARN, Reach, Resources};
use super::{Effect, Policy, Statement, unimplemented};
use crate::action::{Action, Actions, Target};
use crate::limits::POLICY_LEN_MAX;
use crate::operation::action_of;

impl Policy {
    /// Checks a new policy for a bucket.
    pub fn accept(text: &str, bucket: &str, node: &ClusterNode) -> S3Result<Self> {
        Self::accept_with(text, node, |text| Self::read(text, bucket))
    }

    /// Checks a new policy for an access key, a role or a session.
    pub fn accept_identity(text: &str, node: &ClusterNode) -> S3Result<Self> {
        Self::accept_with(text, node, Self::read_identity)
    }

    /// Reads the stored policy of a bucket.
    pub fn read(text: &str, bucket: &str) -> Read<Self> {
        Self::parse(text, Some(bucket))
    }

    /// Reads the stored policy of an access key, a role or a session. It names no principal, and any buckets.
    pub fn read_identity(text: &str) -> Read<Self> {
        Self::parse(text, None)
    }

    fn accept_with(text: &str, node: &ClusterNode, read: impl FnOnce(&str) -> Read<Self>) -> S3Result<Self> {
        if text.len() > POLICY_LEN_MAX {
            return Err(s3_error!(MalformedPolicy, "The policy is longer than {POLICY_LEN_MAX} bytes"));
        }
        let policy =
            read(text).and_then(Self::without_defect).map_err(|error| s3_error!(MalformedPolicy, "{error}"))?;
        // An older member would ignore a variable in a denial, and deny everything for an element that it cannot read.
        let (has, needed) = (node.cluster_version(), policy.cluster_version());
        if has < needed {
            return Err(error::write(&WriteError::Outdated { has, needed }));
        }
        Ok(policy)
    }

    /// Fails if the policy has a mistake that is tolerated only in stored policies.
    pub(super) fn without_defect(self) -> Read<Self> {
        self.notes.defect.clone().map_or(Ok(self), Err)
    }

    fn parse(text: &str, bucket: Option<&str>) -> Read<Self> {
        let mut notes = Notes::default();
        if bucket.is_some() && text.starts_with('\u{feff}') {
            notes.needs_version(6);
        }
        let value: Json = serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|error| Node::wrong_at("Policy", format!("it is not valid JSON: {error}")))?;
        let root = Node { value: &value, place: "Policy" };
        let (mut items, mut is_strict) = (Vec::new(), false);
        for (name, place, value) in root.fields()? {
            let node = Node { value, place: &place };
            match name {
                "Version" => match node.text()? {
                    "2012-10-17" => notes.allows_variables = true,
                    "2008-10-17" => {}
                    _ => return Err(node.wrong("it is neither 2012-10-17 nor 2008-10-17")),
                },
                "Id" => {
                    node.text()?;
                }
                "Strict" => {
                    let Json::Bool(value) = value else { return Err(node.wrong("it is neither true nor false")) };
                    is_strict = *value;
                    notes.needs_version(7);
                }
                "Statement" => items = node.items(),
                _ => return Err(node.wrong("there is no such field")),
            }
        }
        if items.is_empty() {
            return Err(root.wrong("it has no Statement"));
        }
        let read = |(place, value): (String, &Json)| statement(Node { value, place: &place }, bucket, &mut notes);
        let statements = items.into_iter().map(read).collect::<Read<_>>()?;
        Ok(Self { statements, notes, is_strict, written: None })
    }
}

/// The fields of a statement.
struct Elements<'j, 'p> {
    statement: Node<'j, 'p>,
    fields: Vec<(&'j str, String, &'j Json)>,
}

impl<'j, 'p> Elements<'j, 'p> {
    fn of(statement: Node<'j, 'p>) -> Read<Self> {
        let fields = statement.fields()?;
        let is_known = |name: &str| {
            matches!(name, "Sid" | "Effect" | "Condition")
                || matches!(name.strip_prefix("Not").unwrap_or(name), "Principal" | "Action" | "Resource")
        };
        if let Some((_, place, _)) = fields.iter().find(|(name, ..)| !is_known(name)) {
            return Err(Node::wrong_at(place, "there is no such field"));
        }
        Ok(Self { statement, fields })
    }

    fn get(&self, wanted: &str) -> Option<Node<'j, '_>> {
        self.fields.iter().find(|(name, ..)| *name == wanted).map(|(_, place, value)| Node { value, place })
    }

    /// An element or its `Not` form, and whether it is the latter.
    fn either(&self, name: &str) -> Read<(Node<'j, '_>, bool)> {
        match (self.get(name), self.get(&format!("Not{name}"))) {
            (Some(node), None) => Ok((node, false)),
            (None, Some(node)) => Ok((node, true)),
            (Some(_), Some(node)) => Err(node.wrong("the statement has its opposite as well")),
            (None, None) => Err(self.statement.wrong(format!("it has no {name}"))),
        }
    }
}

/// One string of `Action` or `NotAction`, and the actions that it matches.
struct NamedActions<'j> {
    place: String,
    text: &'j str,
    found: Actions,
}

fn statement(node: Node<'_, '_>, bucket: Option<&str>, notes: &mut Notes) -> Read<Statement> {
    let elements = Elements::of(node)?;
    let sid = elements.get("Sid").map(Node::text).transpose()?.map(str::to_owned);
    let effect = read_effect(elements.either("Effect")?.0)?;
    let principals = if bucket.is_some() {
        let (node, inverted) = elements.either("Principal")?;
        Principals::read(node, inverted, effect, notes)?
    } else if let Some(node) = elements.get("Principal").or_else(|| elements.get("NotPrincipal")) {
        return Err(node.wrong("only a bucket policy names principals"));
    } else {
        Principals::Everyone
    };
    let mut all = if bucket.is_some() { Actions::of_buckets() } else { Actions::of_identities() };
    if effect == Effect::Allow {
        // Only the role decides who may assume it.
        all = all.without(Actions::of([Action::AssumeRole]));
    }
    let (action_node, inverted) = elements.either("Action")?;
    let texts = action_node.texts()?.into_iter();
    let named: Vec<_> = texts.map(|(place, text)| NamedActions { place, text, found: all.matching(text) }).collect();
    let listed = named.iter().fold(Actions::default(), |listed, named| listed.and(named.found));
    let actions = if inverted { all.without(listed) } else { listed };
    let (resource_node, is_not_resource) = elements.either("Resource")?;
    let names_only_buckets = resource_node.texts()?.iter().all(|(_, text)| text.starts_with(ARN));
    let is_about_s3 = bucket.is_some() || (listed.is_empty() && names_only_buckets && !is_not_resource);
    for named in &named {
        check_name(named, effect == Effect::Allow && !inverted, is_about_s3, notes)?;
    }
    let read_scope = |notes: &mut Notes| -> Read<_> {
        let resources = Resources::read(resource_node, is_not_resource, bucket, notes)?;
        let setting = Setting { effect, actions, is_in_bucket_policy: bucket.is_some() };
        let conditions = elements.get("Condition").map(|node| condition::read(node, setting, notes)).transpose()?;
        Ok((resources, conditions.unwrap_or_default()))
    };
    let (resources, conditions) = if actions.is_empty() {
        // A statement for other services has their resources and condition keys. It applies to no request, whatever they are.
        let mut unreported = Notes { allows_variables: notes.allows_variables, ..Notes::default() };
        let is_read = read_scope(&mut unreported).is_ok();
        notes.needs_version(if is_read { unreported.cluster_version } else { 6 });
        (Resources::default(), Vec::new())
    } else {
        read_scope(notes)?
    };
    let names_callers = conditions.iter().any(Condition::names_callers);
    let statement = Statement { sid, effect, principals, names_callers, actions, resources, conditions };
    if !inverted {
        // Computed once for all actions, because a statement may have many actions and many patterns.
        let reach = statement.resources.reach(bucket);
        for named in named.iter().filter(|named| !named.found.is_empty()) {
            check_use(named, &statement, reach, bucket, notes)?;
        }
    }
    Ok(statement)
}

fn read_effect(node: Node<'_, '_>) -> Read<Effect> {
    match node.text()? {
        "Allow" => Ok(Effect::Allow),
        "Deny" => Ok(Effect::Deny),
        _ => Err(node.wrong("it is neither Allow nor Deny")),
    }
}

/// Refuses a mistyped action, and warns of one that does not exist here. `only_grants`: a mistake cannot weaken a restriction.
/// `is_about_s3`: the statement cannot be meant for another service.
fn check_name(named: &NamedActions<'_>, only_grants: bool, is_about_s3: bool, notes: &mut Notes) -> Read<()> {
    let NamedActions { place, text, found } = named;
    if !found.without(Actions::added_in_version_6()).is_empty() {
        return Ok(());
    }
    let unimplemented = unimplemented::cluster_version(text);
    notes.needs_version(unimplemented.unwrap_or(6));
    if !found.is_empty() {
        return Ok(());
    }
    let is_word =
        |word: &str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_*?".contains(&b));
    let service =
        text.split_once(':').filter(|(service, name)| is_word(service) && is_word(name)).map(|(service, _)| service);
    let reason = if !Actions::of_identities().matching(text).is_empty() {
        let is_of_roles = service.is_some_and(|service| service.eq_ignore_ascii_case("sts"));
        if is_of_roles {
            "a role lists the keys that may assume it"
        } else {
            "only the policy of a key or a role can name it"
        }
        .to_owned()
    } else if unimplemented.is_some() {
        "Entangle has no operation that needs it".to_owned()
    } else if service.is_some_and(|service| !service.eq_ignore_ascii_case("s3")) && (only_grants || !is_about_s3) {
        "it belongs to another service".to_owned()
    } else {
        // IAM accepts any name, so manuals list operations among the actions.
        match service.and_then(|_| action_of(text)) {
            Some(action) if only_grants => format!("it is an operation, which needs the action {action}"),
            Some(action) => {
                return Err(Node::wrong_at(place, format!("{text} is an operation; its action is {action}")));
            }
            None => return Err(Node::wrong_at(place, format!("{text} is not an S3 action"))),
        }
    };
    notes.warn(place, &format!("{text} has no effect: {reason}"));
    Ok(())
}

/// Finds an action that can never apply to the statement's callers or resources. As in AWS, that makes a bucket policy invalid.
fn check_use(
    named: &NamedActions<'_>,
    statement: &Statement,
    reach: Reach,
    bucket: Option<&str>,
    notes: &mut Notes,
) -> Read<()> {
    let NamedActions { place, text, found } = named;
    let is_open = bucket.is_some() && statement.effect == Effect::Allow && statement.is_for_everyone();
    // Multipart uploads and locks take an access key in AWS too, and the policies of `mc anonymous set` name them.
    if is_open && found.iter().all(Action::needs_credentials) {
        notes.needs_version(5);
    }
    let reason = if is_open && found.iter().all(|action| action.target() == Target::Configuration) {
        format!("{text} cannot be allowed to everyone: it requires an access key")
    } else if found.iter().any(|action| reach.serves(action)) || found.has(Action::AssumeRole) {
        return Ok(());
    } else {
        let bucket = bucket.unwrap_or("BUCKET");
        let hint = format!("{ARN}{bucket} is the bucket, and {ARN}{bucket}/* are its objects");
        format!("{text} does not apply to any resource of the statement: {hint}")
    };
    let is_invalid = match bucket {
        // Stored policies may have the newer actions in any statement.
        Some(_) => !found.without(Actions::added_in_version_6()).is_empty(),
        // The service in the ARN is probably mistyped.
        None => statement.effect == Effect::Deny && statement.resources.are_outside_s3(),
    };
    if is_invalid {
        return Err(Node::wrong_at(place, reason));
    }
    notes.warn(place, &reason);
    Ok(())
}

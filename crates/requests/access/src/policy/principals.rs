//! The elements `Principal` and `NotPrincipal`.

use types::identity::ROLE_PREFIX;

use super::document::{Node, Notes, Read};
use super::json::Json;
use super::{Effect, PolicyQuery};

/// The callers that a statement applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Principals {
    /// With an access key or without.
    Everyone,
    /// Every caller that has credentials: a denial for the account's ARN.
    Account,
    Only(Vec<Name>),
    /// `NotPrincipal`: everyone else, including anonymous clients.
    AllBut(Vec<Name>),
}

/// An access key with its sessions, the sessions of a role, or those of a role that have one session name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Name {
    /// The access key ID, or `role/NAME`.
    pub(super) identity: String,
    session: Option<String>,
}

impl Principals {
    /// The names that the statement lists.
    pub(super) fn names(&self) -> &[Name] {
        match self {
            Self::Everyone | Self::Account => &[],
            Self::Only(names) | Self::AllBut(names) => names,
        }
    }

    /// Whether one of the names is that of the caller.
    pub(super) fn lists(&self, query: &PolicyQuery<'_>) -> bool {
        self.names().iter().any(|Name { identity, session }| {
            query.key == Some(identity.as_str()) && (session.is_none() || session.as_deref() == query.caller.session)
        })
    }

    /// Reads `"*"`, or `{"AWS": …}` with `*`, access key IDs and ARNs. `inverted`: the element is `NotPrincipal`.
    pub(super) fn read(node: Node<'_, '_>, inverted: bool, effect: Effect, notes: &mut Notes) -> Read<Self> {
        if inverted && effect == Effect::Allow {
            return Err(node.wrong("it can only be used with Deny: with Allow it would admit anonymous clients"));
        }
        let (mut names, mut has_everyone, mut has_account) = (Vec::new(), false, false);
        for (place, text) in texts(node)? {
            let is_key =
                !text.is_empty() && text.bytes().all(|b| b.is_ascii_graphic() && !matches!(b, b':' | b'/' | b'*'));
            if text == "*" {
                has_everyone = true;
            } else if is_key {
                names.push(Name { identity: text.to_owned(), session: None });
            } else if text.starts_with("arn:aws:iam::") && text.ends_with(":root") {
                has_account = true;
                notes.needs_version(6);
                if effect == Effect::Allow {
                    notes.warn(
                        &place,
                        "the account's ARN allows nothing by itself: keys and roles need their own rights",
                    );
                }
            } else {
                let reason = || format!("{text} is not *, an access key ID, or the ARN of a user, a role or a session");
                names.push(Name::in_arn(text).ok_or_else(|| Node::wrong_at(&place, reason()))?);
                notes.needs_version(if text.matches('/').count() == 1 { 5 } else { 6 });
            }
        }
        if !inverted {
            return Ok(match (has_everyone, has_account && effect == Effect::Deny) {
                (true, _) => Self::Everyone,
                (false, true) => Self::Account,
                (false, false) => Self::Only(names),
            });
        }
        if has_everyone {
            return Err(node.wrong("it exempts everyone, so the statement would have no effect"));
        }
        if names.is_empty() {
            notes.warn(node.place, "the account's ARN exempts nobody: list the access keys and roles");
        }
        notes.needs_version(6);
        // To exempt one session, AWS has policies list its role and its account too. That must not exempt the role's other sessions.
        let narrowed: Vec<_> =
            names.iter().filter(|name| name.session.is_some()).map(|name| name.identity.clone()).collect();
        names.retain(|name| name.session.is_some() || !narrowed.contains(&name.identity));
        Ok(Self::AllBut(names))
    }
}

/// The strings that name principals, each with its location.
fn texts<'j>(node: Node<'j, '_>) -> Read<Vec<(String, &'j str)>> {
    if let Json::Text(text) = node.value {
        let wrong = || node.wrong("it is neither \"*\" nor {\"AWS\": …}");
        return (text == "*").then(|| vec![(node.place.to_owned(), "*")]).ok_or_else(wrong);
    }
    let mut texts = Vec::new();
    for (name, place, value) in node.fields()? {
        let field = Node { value, place: &place };
        if name != "AWS" {
            return Err(field.wrong("only AWS is supported here, with \"*\" or access key ids of this cluster"));
        }
        texts.extend(field.texts()?);
    }
    if texts.is_empty() { Err(node.wrong("it names no principal")) } else { Ok(texts) }
}

impl Name {
    /// There is one account, whatever the ARN says, and the path of a user or a role is ignored.
    fn in_arn(arn: &str) -> Option<Self> {
        let (service, rest) = arn.strip_prefix("arn:aws:")?.split_once("::")?;
        let (kind, path) = rest.split_once(':')?.1.split_once('/').filter(|(_, path)| !path.contains('*'))?;
        let last = path.rsplit('/').next().filter(|last| !last.is_empty())?;
        let (identity, session) = match (service, kind) {
            ("iam", "user") => (last.to_owned(), None),
            ("iam", "role") => (format!("{ROLE_PREFIX}{last}"), None),
            ("sts", "assumed-role") => (format!("{ROLE_PREFIX}{}", path.split_once('/')?.0), Some(last.to_owned())),
            _ => return None,
        };
        Some(Self { identity, session })
    }
}

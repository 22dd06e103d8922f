//! The claims of a verified OIDC token, and those that its provider adds.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

/// The claims that people can often edit themselves. `NAME_verified` tells whether the provider has checked the value.
pub(crate) const ADDRESS_CLAIMS: [&str; 2] = ["email", "phone_number"];
/// The claim for the client that a token was issued to: in OpenID Connect, in RFC 9068, at Okta, and at Entra ID.
const CLIENT_CLAIMS: [&str; 4] = ["azp", "client_id", "cid", "appid"];
/// The texts that one message quotes, and the bytes of each.
const QUOTED_MAX: usize = 24;
const QUOTED_LEN_MAX: usize = 160;

pub(crate) struct Claims {
    pub(crate) subject: String,
    token: Map<String, Value>,
    /// What the provider's UserInfo endpoint adds.
    user_info: Map<String, Value>,
}

impl Claims {
    pub(crate) fn new(subject: String, token: Map<String, Value>) -> Self {
        Self { subject, token, user_info: Map::new() }
    }

    /// Adds claims. Those of the token take precedence, except for the verification of an address that the token lacks.
    pub(crate) fn add_user_info(&mut self, mut user_info: Map<String, Value>) {
        // The verification of another address says nothing about the one in the token.
        for name in ADDRESS_CLAIMS {
            let flag = format!("{name}_verified");
            if self.token.get(name).zip(user_info.get(name)).is_some_and(|(own, other)| own != other) {
                user_info.insert(flag, Value::Bool(false));
            } else if !self.token.contains_key(name) && user_info.contains_key(&flag) {
                self.token.remove(&flag);
            }
        }
        self.user_info = user_info;
    }

    /// The claim of this name, or else the one at this path, such as `realm_access.roles`.
    pub(crate) fn get(&self, name: &str) -> Option<&Value> {
        find(&self.token, name).or_else(|| find(&self.user_info, name))
    }

    /// Whether a claim is missing, or may hold an address whose verification is unknown.
    pub(crate) fn lacks(&self, name: &str) -> bool {
        let is_unknown = |address: &str| match self.get(address) {
            Some(_) => self.holds(name, address) && self.get(&format!("{address}_verified")).is_none(),
            // The claim may repeat an address that only the UserInfo endpoint has.
            None => name != "sub" && self.values(name).any(|value| looks_like(address, &value)),
        };
        self.get(name).is_none() || ADDRESS_CLAIMS.into_iter().any(is_unknown)
    }

    /// If a claim holds an address that the provider has not verified, the name of the flag that says so.
    pub(crate) fn unverified_by(&self, name: &str) -> Option<String> {
        // Some providers send the flag as text.
        let is_true = |flag: &Value| flag.as_bool() == Some(true) || flag.as_str() == Some("true");
        let addresses = ADDRESS_CLAIMS.into_iter().filter(|address| self.holds(name, address));
        addresses
            .map(|address| format!("{address}_verified"))
            .find(|flag| self.get(flag).is_some_and(|sent| !is_true(sent)))
    }

    /// Whether a claim is this address or repeats it, as `preferred_username` can. Only `sub` is the provider's own choice.
    fn holds(&self, name: &str, address: &str) -> bool {
        let is_repeated = |other: String| self.values(name).any(|own| own.eq_ignore_ascii_case(&other));
        name == address || (name != "sub" && self.values(address).any(is_repeated))
    }

    /// Whether an ID token was issued to another client, which has only named this one among its audiences.
    pub(crate) fn is_of_other_client(&self, client_id: &str) -> bool {
        self.token.get("azp").is_some_and(|party| party.as_str() != Some(client_id))
    }

    /// The claims that name the token's client, with the standard one first.
    pub(super) fn clients(&self) -> impl Iterator<Item = (&'static str, &Value)> {
        CLIENT_CLAIMS.into_iter().filter_map(|name| Some((name, self.token.get(name)?)))
    }

    pub(super) fn names(&self) -> BTreeSet<&String> {
        self.token.keys().chain(self.user_info.keys()).collect()
    }

    /// A claim, or each of its elements, as text.
    pub(super) fn values(&self, name: &str) -> impl Iterator<Item = String> {
        let values = match self.get(name) {
            Some(Value::Array(elements)) => elements.as_slice(),
            single => single.map(std::slice::from_ref).unwrap_or_default(),
        };
        values.iter().filter_map(|value| match value {
            Value::String(text) => Some(text.clone()),
            Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
            _ => None,
        })
    }
}

/// Whether a role accepts more tokens by naming this claim: those of another client, or those with an unverified address.
pub(super) fn widens_trust(name: &str) -> bool {
    CLIENT_CLAIMS.contains(&name) || name.strip_suffix("_verified").is_some_and(|name| ADDRESS_CLAIMS.contains(&name))
}

/// A provider's texts for a message: bounded, and without control characters.
pub(crate) fn quoted(texts: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let quote = |text: &str| {
        let (start, rest) = text.split_at(text.floor_char_boundary(QUOTED_LEN_MAX));
        format!("'{}{}'", start.escape_debug(), if rest.is_empty() { "" } else { "..." })
    };
    let mut texts = texts.into_iter();
    let shown = texts.by_ref().take(QUOTED_MAX).map(|text| quote(text.as_ref())).collect::<Vec<_>>().join(", ");
    match texts.count() {
        0 if shown.is_empty() => "no value".to_owned(),
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Whether a text has the form of this one of the [`ADDRESS_CLAIMS`].
fn looks_like(address: &str, text: &str) -> bool {
    if address == "email" { text.contains('@') } else { text.starts_with('+') }
}

/// A dot may separate two names, or be part of one, as in `kubernetes.io.namespace`.
fn find<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let nested = |(at, _): (usize, &str)| find(claims.get(&path[..at])?.as_object()?, &path[at + 1..]);
    claims.get(path).or_else(|| path.match_indices('.').find_map(nested))
}

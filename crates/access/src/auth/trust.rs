//! Which people and workloads of an OIDC issuer a role trusts: when a session starts, and again at each of its requests.

use serde_json::{Map, Value};
use types::identity::WebIdentity;
use types::limits::TEXT_LEN_MAX;

use super::session::{Session, provider_fingerprint};
use crate::pattern::Pattern;

/// The claims of a verified token.
pub(crate) struct Claims {
    pub(crate) subject: String,
    pub(crate) token: Map<String, Value>,
    /// What the provider's UserInfo endpoint adds.
    pub(crate) user_info: Map<String, Value>,
}

impl Claims {
    /// The claim of this name, or else the one at this path, such as `realm_access.roles`.
    pub(crate) fn get(&self, name: &str) -> Option<&Value> {
        [&self.token, &self.user_info].into_iter().find_map(|claims| {
            claims.get(name).or_else(|| {
                let mut steps = name.split('.');
                let first = claims.get(steps.next()?)?;
                steps.try_fold(first, |value, step| value.get(step))
            })
        })
    }

    /// Whether the token was issued to another client, which has only named this one among its audiences.
    pub(crate) fn is_of_other_client(&self, client_id: &str) -> bool {
        self.token.get("azp").is_some_and(|party| party.as_str() != Some(client_id))
    }

    /// A claim, or each of its elements, as text.
    fn values(&self, name: &str) -> impl Iterator<Item = String> {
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

/// A [`WebIdentity`] with its patterns parsed.
pub(crate) struct Trust {
    provider: Vec<u8>,
    audience: String,
    subjects: Vec<Pattern>,
    claims: Vec<(String, Vec<Pattern>)>,
}

impl Trust {
    pub(crate) fn new(trust: &WebIdentity) -> Self {
        let parse = |texts: &[String]| texts.iter().map(|text| Pattern::new(text)).collect::<Vec<_>>();
        Self {
            provider: provider_fingerprint(trust),
            audience: trust.audience.clone(),
            subjects: parse(&trust.subjects),
            claims: trust.claims.iter().flatten().map(|claim| (claim.name.clone(), parse(&claim.values))).collect(),
        }
    }

    /// Records in a new session its provider, and the values of the token that the role requires. Returns `None` if the role does not
    /// trust the token.
    pub(crate) fn admit(&self, token: &Claims, session: Session) -> Option<Session> {
        // Providers put a person's groups into the tokens of other applications too.
        let names_client = self.claims.iter().any(|(name, _)| name == "azp");
        if !self.claims.is_empty() && !names_client && token.is_of_other_client(&self.audience) {
            return None;
        }
        let accepted = |(name, patterns): &(String, Vec<Pattern>)| {
            let value = token.values(name).find(|value| value.len() <= TEXT_LEN_MAX && matches_any(patterns, value))?;
            Some((name.clone(), value))
        };
        let claims = Some(self.claims.iter().filter_map(accepted).collect::<Vec<_>>());
        let (provider, claims) = (Some(self.provider.clone()), claims.filter(|claims| !claims.is_empty()));
        Some(Session { provider, claims, ..session }).filter(|session| self.covers(session))
    }

    /// Whether the role still trusts the token with which a session started.
    pub(super) fn covers(&self, session: &Session) -> bool {
        if session.provider.as_ref().is_some_and(|named| *named != self.provider) {
            return false;
        }
        if self.claims.is_empty() {
            return matches_any(&self.subjects, &session.subject);
        }
        self.claims.iter().all(|(required, patterns)| {
            session.claims.iter().flatten().any(|(name, value)| name == required && matches_any(patterns, value))
        })
    }
}

fn matches_any(patterns: &[Pattern], text: &str) -> bool {
    patterns.iter().any(|pattern| pattern.matches(text))
}

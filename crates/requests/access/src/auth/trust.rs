//! Which people and workloads of an OIDC issuer a role trusts: when a session starts, and again at each of its requests.

use types::identity::WebIdentity;
use types::limits::TEXT_LEN_MAX;

use super::claims::{Claims, quoted, widens_trust};
use super::session::{Session, provider_fingerprint};
use crate::pattern::Pattern;

/// Why a role does not trust a valid token. The token's holder sees this, so it never tells which values the role accepts.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Distrust {
    #[error("the claim {name} is missing (the provider sent {sent})")]
    Missing { name: String, sent: String },
    #[error("the provider left out the claim {0} and sent only a reference, as Entra ID does above 200 groups")]
    Referenced(String),
    #[error("the claim {name} has no accepted value (the provider sent {sent})")]
    Mismatch { name: String, sent: String },
    #[error("the claim {name} is not verified ({flag} is not true)")]
    Unverified { name: String, flag: String },
    #[error("the claim {name} names another client ({client}), and the role does not list {name} among its claims")]
    OtherClient { name: &'static str, client: String },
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

    /// Records in a new session its provider, and the values of the token that the role requires.
    pub(crate) fn admit(&self, token: &Claims, session: Session) -> Result<Session, Distrust> {
        let session = Session { provider: Some(self.provider.clone()), ..session };
        if self.claims.is_empty() {
            return if self.covers(&session) { Ok(session) } else { Err(mismatch(token, "sub")) };
        }
        // Providers put a person's groups into the tokens of other applications too.
        if let Some((name, client)) = token.clients().next()
            && client.as_str() != Some(&self.audience)
            && !token.clients().any(|(name, value)| value == client && self.names(name))
        {
            return Err(Distrust::OtherClient { name, client: quoted(token.values(name)) });
        }
        let accepted =
            self.claims.iter().map(|(name, patterns)| Ok((name.clone(), self.accept(token, name, patterns)?)));
        Ok(Session { claims: Some(accepted.collect::<Result<_, Distrust>>()?), ..session })
    }

    /// The first value of a claim that matches.
    fn accept(&self, token: &Claims, name: &str, patterns: &[Pattern]) -> Result<String, Distrust> {
        if let Some(flag) = token.unverified_by(name).filter(|flag| !self.names(flag)) {
            return Err(Distrust::Unverified { name: name.to_owned(), flag });
        }
        let value = token.values(name).find(|value| value.len() <= TEXT_LEN_MAX && matches_any(patterns, value));
        value.ok_or_else(|| mismatch(token, name))
    }

    fn names(&self, claim: &str) -> bool {
        self.claims.iter().any(|(name, _)| name == claim)
    }

    /// Whether the role still trusts the token with which a session started.
    pub(super) fn covers(&self, session: &Session) -> bool {
        if session.provider.as_ref().is_some_and(|named| *named != self.provider) {
            return false;
        }
        if self.claims.is_empty() {
            return matches_any(&self.subjects, &session.subject);
        }
        // The token may have passed the checks of `admit` only because the role named such a claim.
        if session.claims.iter().flatten().any(|(name, _)| widens_trust(name) && !self.names(name)) {
            return false;
        }
        self.claims.iter().all(|(required, patterns)| {
            session.claims.iter().flatten().any(|(name, value)| name == required && matches_any(patterns, value))
        })
    }
}

fn mismatch(token: &Claims, claim: &str) -> Distrust {
    let name = claim.to_owned();
    if token.get(claim).is_some() {
        Distrust::Mismatch { name, sent: quoted(token.values(claim)) }
    } else if token.get(&format!("_claim_names.{claim}")).is_some() {
        Distrust::Referenced(name)
    } else {
        Distrust::Missing { name, sent: quoted(token.names()) }
    }
}

fn matches_any(patterns: &[Pattern], text: &str) -> bool {
    patterns.iter().any(|pattern| pattern.matches(text))
}

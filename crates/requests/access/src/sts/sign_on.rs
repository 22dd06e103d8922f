//! Single sign-on for the console: the authorization code flow of OpenID Connect, with PKCE.
//!
//! The node stores nothing between the two steps, so anonymous clients cannot fill a table. It gives the page a random *ticket*, and
//! derives the state, the nonce and the code verifier from that ticket and the redirect URI, under a key of this process. Only the
//! browser tab that began a sign-in has the ticket, so only that tab can finish it.

use std::collections::BTreeMap;
use std::fmt::Display;

use async_recursion::async_recursion as boxed;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use catalog::rows::RoleRow;
use http::{StatusCode, header};
use node::{Node, Secret};
use reqwest::RequestBuilder;
use s3s::{S3Error, S3Result};
use s3wire::error;
use s3wire::request::dates;
use serde::Deserialize;
use serde_json::{Map, Value};
use types::identity::{ClusterRight, WebIdentity};
use types::limits::TEXT_LEN_MAX;

use super::error::StsError;
use super::issuers::{FetchError, Issuers, Provider, check_issuer, send};
use super::request::SessionRequest;
use super::web_identity;
use crate::auth::{Claims, Login, Trust, quoted};
use crate::limits::{SIGN_ON_REASONS_MAX, SIGN_ON_ROLES_MAX, SIGN_ON_TIMEOUT};
use crate::reads;

/// The console as a client of an OpenID provider.
#[derive(Clone, Debug)]
pub struct SignOnConfig {
    /// The provider's URL, as roles name it.
    pub issuer: String,
    /// The client ID, which roles name as their audience.
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<Secret>,
    /// The scopes to request besides `openid`.
    pub scopes: Vec<String>,
    /// PEM certificates that the provider is verified with, instead of those of the system.
    pub ca: Option<String>,
}

impl SignOnConfig {
    /// Checks the URL and the certificates, without contacting the provider.
    pub fn check(&self) -> Result<(), FetchError> {
        check_issuer(&self.trust())
    }

    /// The tokens that the console accepts. Roles decide what their holders may do.
    fn trust(&self) -> WebIdentity {
        let (issuer, audience) = (self.issuer.clone(), self.client_id.clone());
        WebIdentity { issuer, audience, subjects: Vec::new(), ca: self.ca.clone(), claims: None }
    }
}

/// The first step of a sign-in.
pub struct Redirect {
    /// The provider's page.
    pub url: String,
    /// What the page keeps until the provider sends the browser back.
    pub ticket: String,
}

/// The ticket, and the parameters with which the provider sent the browser back.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Callback {
    ticket: String,
    state: String,
    code: String,
    iss: Option<String>,
}

/// A person whom the provider has authenticated.
#[derive(Clone)]
pub struct Person {
    /// The name to show. The subject, not this name, identifies the person.
    pub name: String,
    /// The roles that trust the person, each with the credentials of a session. There is at least one, and administrators come last.
    pub roles: Vec<(String, Login)>,
}

/// Signs people in through one OpenID provider.
pub struct SignOn {
    node: Node,
    config: SignOnConfig,
    issuers: Issuers,
    key: hmac::Key,
}

/// The values that belong to one sign-in.
struct Attempt {
    state: String,
    nonce: String,
    verifier: String,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

impl SignOn {
    /// Does not contact the provider yet.
    pub fn new(node: Node, config: SignOnConfig) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &node::keys::random::<32>());
        Self { node, config, issuers: Issuers::default(), key }
    }

    /// Returns where to send the browser.
    #[boxed]
    pub async fn begin(&self, redirect_uri: &str) -> S3Result<Redirect> {
        let provider = self.issuers.provider(&self.config.trust()).await.map_err(provider_failed)?;
        let mut url =
            provider.endpoint(provider.discovery.authorization_endpoint.as_deref()).map_err(provider_failed)?;
        let more = self.config.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
        let scope = ["openid"].into_iter().chain(more).collect::<Vec<_>>().join(" ");
        let ticket = format!("{}.{}", dates::now_ms(), hex::encode(node::keys::random::<16>()));
        let attempt = self.attempt(&ticket, redirect_uri);
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.config.client_id),
            ("redirect_uri", redirect_uri),
            ("scope", &scope),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &BASE64.encode(digest::digest(&digest::SHA256, attempt.verifier.as_bytes()))),
            ("code_challenge_method", "S256"),
        ]);
        Ok(Redirect { url: url.into(), ticket })
    }

    /// Exchanges the code for an ID token, and starts a session of each role that trusts it.
    #[boxed]
    pub async fn finish(&self, callback: &Callback, redirect_uri: &str) -> S3Result<Person> {
        let attempt = self.attempt(&callback.ticket, redirect_uri);
        if verify_slices_are_equal(callback.state.as_bytes(), attempt.state.as_bytes()).is_err() {
            return Err(refused("The sign-in has the wrong state: it began in another tab, or at another node."));
        }
        if has_expired(&callback.ticket, dates::now_ms()) {
            return Err(refused("The sign-in took more than ten minutes. Try again."));
        }
        if callback.iss.as_ref().is_some_and(|issuer| *issuer != self.config.issuer) {
            return Err(refused("The sign-in came back from another issuer."));
        }
        let trust = self.config.trust();
        let provider = self.issuers.provider(&trust).await.map_err(provider_failed)?;
        let request = self.token_request(&provider, &callback.code, &attempt, redirect_uri)?;
        let tokens: Tokens = send(request).await.map_err(provider_failed)?;
        let mut claims = web_identity::verify(&self.issuers, &trust, &tokens.id_token).await.map_err(of_token)?;
        if claims.get("nonce").and_then(Value::as_str) != Some(attempt.nonce.as_str()) {
            return Err(refused("The ID token has the wrong nonce."));
        }
        if claims.is_of_other_client(&self.config.client_id) {
            return Err(refused("The ID token was issued to another client, according to its claim azp."));
        }
        let mut roles = self.roles().await?;
        let needs_user_info = roles.iter().any(|row| lacks_claims(&claims, row));
        if let Some(access_token) = tokens.access_token.as_ref().filter(|_| needs_user_info) {
            match user_info(&provider, access_token, &claims.subject).await {
                Ok(more) => claims.add_user_info(more),
                // The ID token alone may be enough for some of the person's roles.
                Err(error) => {
                    tracing::warn!(
                        reason = error.message(),
                        "a person's UserInfo claims are unknown, so roles may be missing"
                    );
                    // The missing response may have said that an address is not verified.
                    roles.retain(|row| !lacks_claims(&claims, row));
                    return self.person(&claims, &roles).map_err(|_| error);
                }
            }
        }
        self.person(&claims, &roles)
    }

    fn attempt(&self, ticket: &str, redirect_uri: &str) -> Attempt {
        // A URI cannot hold a line break, so the text has one reading.
        let derive =
            |label: &str| BASE64.encode(hmac::sign(&self.key, format!("{label}\n{redirect_uri}\n{ticket}").as_bytes()));
        Attempt { state: derive("state"), nonce: derive("nonce"), verifier: derive("verifier") }
    }

    /// The roles that trust the console's tokens, with administrators last.
    async fn roles(&self) -> S3Result<Vec<RoleRow>> {
        let SignOnConfig { issuer, client_id, .. } = &self.config;
        reads::catch_up_shared(&self.node).await.map_err(|mut error| {
            let cause = error.message().unwrap_or("The cluster is unavailable").trim_end_matches('.');
            let message = format!("{cause}. Single sign-on needs a quorum. Without one, sign in with an access key.");
            error.set_message(message);
            error
        })?;
        let mut roles = self.node.roles().map_err(|error| error::read(&error))?;
        roles.retain(|row| {
            row.role.web_identity.as_ref().is_some_and(|web| web.issuer == *issuer && web.audience == *client_id)
        });
        roles.sort_by_key(|row| row.role.rights.cluster == ClusterRight::Administer);
        if roles.is_empty() {
            return Err(refused(format!("No role has the issuer {issuer} and the audience {client_id}.")));
        }
        Ok(roles)
    }

    fn token_request(
        &self,
        provider: &Provider,
        code: &str,
        attempt: &Attempt,
        redirect_uri: &str,
    ) -> S3Result<RequestBuilder> {
        let (discovery, id) = (&provider.discovery, self.config.client_id.as_str());
        let url = provider.endpoint(discovery.token_endpoint.as_deref()).map_err(provider_failed)?;
        let mut request = provider.client.post(url).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs([
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", &attempt.verifier),
        ]);
        let methods = discovery.token_endpoint_auth_methods_supported.as_ref();
        let takes_basic = methods.is_none_or(|all| all.iter().any(|method| method == "client_secret_basic"));
        match self.config.client_secret.as_ref().map(Secret::expose) {
            Some(secret) if takes_basic => {
                // RFC 6749, section 2.3.1, encodes both before they are joined.
                let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
                request = request.basic_auth(encode(id), Some(encode(secret)));
            }
            secret => {
                form.append_pair("client_id", id).extend_pairs(secret.map(|secret| ("client_secret", secret)));
            }
        }
        Ok(request.body(form.finish()))
    }

    fn person(&self, claims: &Claims, roles: &[RoleRow]) -> S3Result<Person> {
        let names =
            ["email", "preferred_username", "name"].into_iter().filter(|name| claims.unverified_by(name).is_none());
        let names = names.filter_map(|name| claims.get(name)?.as_str());
        let mut names = names.filter(|name| (1..=TEXT_LEN_MAX).contains(&name.len()));
        let name = names.next().unwrap_or(&claims.subject).to_owned();
        // The names of the roles that refuse the person, by reason.
        let (mut trusting, mut refusing) = (Vec::new(), BTreeMap::<String, Vec<&str>>::new());
        for row in roles {
            let Some(trust) = row.role.web_identity.as_ref().filter(|_| trusting.len() < SIGN_ON_ROLES_MAX) else {
                break;
            };
            let session =
                SessionRequest::of_console(row).session(Some(row), claims.subject.clone()).map_err(of_token)?;
            match Trust::new(trust).admit(claims, session) {
                Ok(session) => trusting.push((row.role.name.clone(), Login::of_session(&session, &self.node))),
                Err(reason) => refusing.entry(reason.to_string()).or_default().push(&row.role.name),
            }
        }
        // Only the node sees the token, so the log must also explain a role that is missing beside others.
        let subject = claims.subject.as_str();
        for (reason, names) in refusing.iter().take(SIGN_ON_REASONS_MAX) {
            tracing::info!(roles = quoted(names), subject, %reason, "a role does not trust an OIDC token");
        }
        if trusting.is_empty() {
            let reasons = refusing.into_keys().take(SIGN_ON_REASONS_MAX).collect::<Vec<_>>().join("; ");
            return Err(refused(format!(
                "No role trusts {name} (subject {subject}): {reasons}. Ask an administrator."
            )));
        }
        Ok(Person { name, roles: trusting })
    }
}

fn lacks_claims(claims: &Claims, row: &RoleRow) -> bool {
    let trusts = row.role.web_identity.iter();
    trusts.flat_map(|trust| trust.claims.iter().flatten()).any(|required| claims.lacks(&required.name))
}

/// Many providers leave claims such as `groups` out of the ID token, and serve them at the UserInfo endpoint.
async fn user_info(provider: &Provider, access_token: &str, subject: &str) -> S3Result<Map<String, Value>> {
    let Some(endpoint) = provider.discovery.userinfo_endpoint.as_deref() else { return Ok(Map::new()) };
    let request = provider.client.get(provider.endpoint(Some(endpoint)).map_err(provider_failed)?);
    let claims: Map<String, Value> = send(request.bearer_auth(access_token)).await.map_err(provider_failed)?;
    if claims.get("sub").and_then(Value::as_str) != Some(subject) {
        return Err(refused("The provider's user information is about another subject."));
    }
    Ok(claims)
}

fn has_expired(ticket: &str, now_ms: u64) -> bool {
    let began_ms = ticket.split_once('.').and_then(|(time, _)| time.parse::<u64>().ok());
    began_ms.is_none_or(|began_ms| u128::from(now_ms.abs_diff(began_ms)) > SIGN_ON_TIMEOUT.as_millis())
}

fn refused(message: impl Into<String>) -> S3Error {
    error::custom("SignInFailed", StatusCode::FORBIDDEN, message)
}

fn provider_failed(reason: impl Display) -> S3Error {
    error::custom("IDPCommunicationError", StatusCode::BAD_GATEWAY, format!("Single sign-on failed: {reason}."))
}

fn of_token(error: StsError) -> S3Error {
    match error {
        StsError::Issuer(reason) => provider_failed(reason),
        other => refused(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_lasts_ten_minutes() {
        assert!(!has_expired("1000.ab", 601_000));
        assert!(has_expired("1000.ab", 601_001));
        assert!(has_expired("ab", 0));
    }
}

//! The web console at `/console` on the admin port. Its pages are in `crates/requests/admin/console`.
//!
//! The console has no rights of its own. It keeps the credentials of a signed-in key or role, and passes each request to the pipeline of
//! the S3 port with those credentials.
//!
//! | route under `/console` | purpose | file |
//! | --- | --- | --- |
//! | `GET /`, `/assets/…` | the embedded pages | `assets.rs` |
//! | `GET /docs/…` | the embedded runbooks | `manual.rs` |
//! | `GET`, `POST`, `DELETE /session` | who is signed in; sign in; sign out | `sessions.rs`, `throttle.rs` |
//! | `POST /sign-on/begin`, `/sign-on/finish` | sign in through an OpenID provider | [`SignOn`] |
//! | `POST /session/role` | switch to another role of the person | `sessions.rs` |
//! | `/api?TARGET` | an S3 or native request; the query is its path and query | `relay.rs` |
//! | `GET /download/TICKET?TARGET` | the same for a download, which cannot send a header | `relay.rs` |
//! | `POST /share`, `/verify` | presigns a URL; verifies a receipt | `tools.rs` |
//!
//! Cookies ignore ports, and the S3 port can serve anyone's HTML. The cookie alone therefore grants nothing: every request also needs
//! the session's CSRF token, which only the console's origin stores, and every change must name that origin (`guard.rs`).

mod assets;
mod guard;
mod manual;
mod relay;
mod sessions;
mod throttle;
mod tools;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Instant;

use access::auth::{Authenticator, Caller, Identities, Login, SignedIn};
use access::sts::{Callback, Person, SignOn};
use futures::future::BoxFuture;
use http::header::{RETRY_AFTER, SET_COOKIE};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use node::Node;
use parking_lot::Mutex;
use s3s::{Body, S3Error, S3Result, s3_error};
use s3wire::{error, response};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use serving::Peer;
use serving::limits::BODY_IDLE_TIMEOUT;
use types::identity::ClusterRight;

use crate::limits::{CONSOLE_REQUEST_LEN_MAX, SIGN_IN_LEN_MAX};
use guard::Proof;
pub use relay::Relay;
use sessions::Sessions;
use throttle::Throttle;

/// The path of the console.
pub(crate) const ROOT: &str = "/console";

/// What the console needs of the node's S3 port.
pub struct S3Port {
    /// Serves a request as the port does.
    pub service: Arc<Relay>,
    /// Verifies the credentials of a sign-in.
    pub authenticator: Authenticator,
    /// The access keys and roles.
    pub identities: Identities,
    /// The region for presigned URLs.
    pub region: String,
    /// The URL at which clients reach the cluster, if the node knows it.
    pub endpoint: Option<String>,
    /// The port number.
    pub port: u16,
    /// Whether the port has TLS.
    pub has_tls: bool,
}

/// The web console of a node, with its sessions.
pub struct Console {
    node: Node,
    s3: S3Port,
    /// Whether the admin port has TLS.
    has_tls: bool,
    sign_on: Option<SignOn>,
    sessions: Mutex<Sessions>,
    throttle: Mutex<Throttle>,
    /// Separate, so that an outage of the provider does not lock out access keys.
    sign_on_throttle: Mutex<Throttle>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleChoice {
    role: String,
}

impl Console {
    /// `has_tls` tells whether the admin port has TLS.
    pub fn new(node: Node, s3: S3Port, has_tls: bool, sign_on: Option<SignOn>) -> Self {
        Self {
            node,
            s3,
            has_tls,
            sign_on,
            sessions: Mutex::default(),
            throttle: Mutex::default(),
            sign_on_throttle: Mutex::default(),
        }
    }

    pub(crate) fn serves(path: &str) -> bool {
        path.strip_prefix(ROOT).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    pub(crate) async fn respond(&self, request: Request<Incoming>) -> Response<Body> {
        let (head, body) = request.into_parts();
        if let Some(asset) = assets::respond(&head).or_else(|| manual::respond(&head)) {
            return asset;
        }
        let mut response = self.route(head, body).await.unwrap_or_else(response::of_error);
        guard::make_inert(response.headers_mut());
        response
    }

    async fn route(&self, head: Parts, body: Incoming) -> S3Result<Response<Body>> {
        guard::check_origin(&head, self.has_tls)?;
        let path = head.uri.path().strip_prefix(ROOT).unwrap_or_default().to_owned();
        if let Some(ticket) = path.strip_prefix("/download/").filter(|_| head.method == Method::GET) {
            let signed_in = self.signed_in(&head, Proof::Ticket(ticket, relay::target(&head))).await?;
            return relay::download(&*self.s3.service, Request::from_parts(head, body), signed_in, self.has_tls).await;
        }
        match (&head.method, path.as_str()) {
            (&Method::GET, "/session") => match self.signed_in(&head, Proof::of(&head)).await {
                Ok(signed_in) => {
                    let (id, _) = self.session(&head, Proof::of(&head))?;
                    Ok(json_response(&self.describe(&signed_in.caller, self.person(id).as_ref())?))
                }
                Err(error) if error.status_code() == Some(StatusCode::UNAUTHORIZED) => Ok(json_response(&json!({
                    "principal": null,
                    "may_sign_in": is_private(&head, self.has_tls),
                    "single_sign_on": self.sign_on.is_some(),
                }))),
                Err(error) => Err(error),
            },
            (&Method::POST, "/session") => {
                let login = read_json(body, SIGN_IN_LEN_MAX).await?;
                self.throttled(&self.throttle, &head, Box::pin(self.sign_in(&head, login))).await
            }
            (&Method::POST, "/sign-on/begin") => self.begin_sign_on(&head).await,
            (&Method::POST, "/sign-on/finish") => {
                let callback = read_json(body, SIGN_IN_LEN_MAX).await?;
                self.throttled(&self.sign_on_throttle, &head, Box::pin(self.finish_sign_on(&head, &callback))).await
            }
            (&Method::POST, "/session/role") => self.switch_role(&head, body).await,
            (&Method::DELETE, "/session") => {
                let (id, _) = self.session(&head, Proof::of(&head))?;
                self.sessions.lock().remove(id);
                with_cookie(json_response(&json!({})), &guard::cookie(&head, None))
            }
            (_, "/api") => {
                let signed_in = self.signed_in(&head, Proof::of(&head)).await?;
                relay::call(&*self.s3.service, Request::from_parts(head, body), signed_in, self.has_tls).await
            }
            (&Method::POST, "/share") => {
                self.signed_in(&head, Proof::of(&head)).await?;
                let (_, login) = self.session(&head, Proof::of(&head))?;
                let wanted = read_json(body, CONSOLE_REQUEST_LEN_MAX).await?;
                Ok(json_response(&tools::share(&wanted, &login, &self.s3.region)?))
            }
            (&Method::POST, "/verify") => {
                self.signed_in(&head, Proof::of(&head)).await?;
                let (wanted, own) = (read_json(body, CONSOLE_REQUEST_LEN_MAX).await?, self.node.policy());
                let verdict = tokio::task::spawn_blocking(move || tools::verify(&wanted, &own)).await;
                Ok(json_response(&verdict.map_err(S3Error::internal_error)??))
            }
            _ => Err(error::custom("NoSuchRoute", StatusCode::NOT_FOUND, "The console is at /console.")),
        }
    }

    /// Runs an attempt to sign in, if the connection is private and its source has not failed too often.
    async fn throttled(
        &self,
        throttle: &Mutex<Throttle>,
        head: &Parts,
        step: BoxFuture<'_, S3Result<Response<Body>>>,
    ) -> S3Result<Response<Body>> {
        if !is_private(head, self.has_tls) {
            let message = "Signing in from another machine needs HTTPS. Start the node with --admin-tls-cert and --admin-tls-key.";
            return Err(error::custom("TlsRequired", StatusCode::FORBIDDEN, message));
        }
        // Counted in advance, so that parallel attempts cannot exceed the limit.
        let admitted = throttle.lock().admit(source(head), Instant::now());
        if let Err(wait) = admitted {
            let seconds = wait.as_secs() + 1;
            let message = format!("Too many failed sign-ins. Try again in {seconds} seconds.");
            let mut refusal = response::of_error(error::custom("SlowDown", StatusCode::TOO_MANY_REQUESTS, message));
            refusal.headers_mut().insert(RETRY_AFTER, seconds.into());
            return Ok(refusal);
        }
        step.await.inspect(|_| throttle.lock().refund(source(head)))
    }

    async fn sign_in(&self, head: &Parts, login: Login) -> S3Result<Response<Body>> {
        match self.s3.authenticator.verify_login(&login).await {
            Ok(signed_in) => self.open_session(head, &signed_in.caller, login, None),
            Err(error) if is_server_error(&error) => Err(error),
            Err(_) => {
                // The ID is not logged: people paste secrets into the wrong field.
                tracing::warn!(source = %source(head), "a sign-in to the console failed");
                let message = "The access key or the secret is wrong, or the key has expired.";
                Err(error::custom("SignInFailed", StatusCode::FORBIDDEN, message))
            }
        }
    }

    async fn begin_sign_on(&self, head: &Parts) -> S3Result<Response<Body>> {
        let redirect = self.sign_on()?.begin(&guard::console_url(head)).await?;
        Ok(json_response(&json!({ "url": redirect.url, "ticket": redirect.ticket })))
    }

    async fn finish_sign_on(&self, head: &Parts, callback: &Callback) -> S3Result<Response<Body>> {
        let person = self.sign_on()?.finish(callback, &guard::console_url(head)).await.inspect_err(|error| {
            tracing::warn!(source = %source(head), reason = error.message(), "a sign-in to the console failed");
        })?;
        let (_, login) = person.roles.first().cloned().ok_or_else(signed_out)?;
        let signed_in = self.s3.authenticator.verify_login(&login).await?;
        self.open_session(head, &signed_in.caller, login, Some(person))
    }

    fn sign_on(&self) -> S3Result<&SignOn> {
        let message = "Single sign-on is off. Start the node with --admin-oidc-issuer and --admin-oidc-client-id.";
        self.sign_on.as_ref().ok_or_else(|| error::custom("NoSuchRoute", StatusCode::NOT_FOUND, message))
    }

    fn open_session(
        &self,
        head: &Parts,
        caller: &Caller,
        login: Login,
        person: Option<Person>,
    ) -> S3Result<Response<Body>> {
        let mut description = self.describe(caller, person.as_ref())?;
        let name = person.as_ref().map(|person| person.name.clone());
        let lifetime = self.s3.identities.own_lifetime(caller)?;
        let (id, token) = self.sessions.lock().open(caller.name(), login, lifetime, person, Instant::now())?;
        tracing::info!(source = %source(head), principal = caller.name(), person = name, "signed in to the console");
        description["csrf_token"] = token.into();
        with_cookie(json_response(&description), &guard::cookie(head, Some(&id)))
    }

    async fn switch_role(&self, head: &Parts, body: Incoming) -> S3Result<Response<Body>> {
        self.signed_in(head, Proof::of(head)).await?;
        let (id, _) = self.session(head, Proof::of(head))?;
        let (RoleChoice { role }, person) = (read_json(body, SIGN_IN_LEN_MAX).await?, self.person(id));
        let denied = || s3_error!(AccessDenied, "The role does not trust you, or its session has expired.");
        let roles = person.as_ref().map_or(&[][..], |person| &person.roles);
        let login = roles.iter().find(|(name, _)| *name == role).ok_or_else(denied)?.1.clone();
        let verified = self.s3.authenticator.verify_login(&login).await;
        let signed_in = verified.map_err(|error| if is_server_error(&error) { error } else { denied() })?;
        self.sessions.lock().remove(id);
        self.open_session(head, &signed_in.caller, login, person)
    }

    fn person(&self, id: &str) -> Option<Person> {
        self.sessions.lock().get(id, Instant::now())?.person.clone()
    }

    /// The ID and the credentials of the session that the cookie names and the proof confirms.
    fn session<'a>(&self, head: &'a Parts, proof: Proof<'_>) -> S3Result<(&'a str, Login)> {
        let (sessions, now) = (self.sessions.lock(), Instant::now());
        // Another port of this host can set a cookie of the same name.
        let mut found = guard::cookies(head).filter_map(|id| Some((id, sessions.get(id, now)?)));
        let found = found.find(|(_, session)| proof.confirms(&session.token));
        found.map(|(id, session)| (id, session.login.clone())).ok_or_else(signed_out)
    }

    /// Checks the credentials anew, so that a session ends when its key expires or gets a new secret. It also ends when the key is
    /// disabled or removed, even if the same secret works again before the session's next request.
    async fn signed_in(&self, head: &Parts, proof: Proof<'_>) -> S3Result<SignedIn> {
        let (id, login) = self.session(head, proof)?;
        let lifetime = self.sessions.lock().get(id, Instant::now()).ok_or_else(signed_out)?.lifetime;
        let verified = self.s3.authenticator.verify_login(&login).await.and_then(|signed_in| {
            let is_same_period = self.s3.identities.own_lifetime(&signed_in.caller)? == lifetime;
            if is_same_period { Ok(signed_in) } else { Err(signed_out()) }
        });
        verified.map_err(|error| {
            if is_server_error(&error) {
                return error;
            }
            self.sessions.lock().remove(id);
            signed_out()
        })
    }

    fn describe(&self, caller: &Caller, person: Option<&Person>) -> S3Result<Value> {
        let principal = self.s3.identities.principal(caller)?;
        let person = person.map(|person| {
            let roles: Vec<_> = person.roles.iter().map(|(name, _)| name).collect();
            json!({ "name": person.name, "roles": roles })
        });
        Ok(json!({
            "principal": caller.name(),
            "person": person,
            "monitor": principal.cluster_right() >= ClusterRight::Monitor,
            "admin": principal.is_administrator(),
            "rights": principal.identity.map(|identity| crate::native::describe_rights(identity.rights_without_policy())),
            "s3_endpoint": self.s3.endpoint,
            "s3_port": self.s3.port,
            "s3_tls": self.s3.has_tls,
        }))
    }
}

/// Whether a secret in this request is safe from the network.
fn is_private(head: &Parts, has_tls: bool) -> bool {
    has_tls || source(head).is_loopback()
}

fn source(head: &Parts) -> IpAddr {
    head.extensions.get::<Peer>().map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.0.to_canonical())
}

fn is_server_error(error: &S3Error) -> bool {
    error.status_code().is_none_or(|status| status.is_server_error())
}

fn signed_out() -> S3Error {
    error::custom("SignedOut", StatusCode::UNAUTHORIZED, "Your session has ended. Sign in again.")
}

async fn read_json<T: DeserializeOwned>(body: Incoming, len_max: usize) -> S3Result<T> {
    let collected: std::pin::Pin<Box<dyn Future<Output = _> + Send>> = Box::pin(Limited::new(body, len_max).collect());
    let collected = tokio::time::timeout(BODY_IDLE_TIMEOUT, collected).await.map_err(|_| s3_error!(RequestTimeout))?;
    let bytes = collected.map_err(|_| s3_error!(InvalidArgument, "The body is incomplete or over {len_max} bytes."))?;
    // The parser's message could quote a secret.
    serde_json::from_slice(&bytes.to_bytes())
        .map_err(|_| s3_error!(InvalidArgument, "The body is not the expected JSON."))
}

fn json_response(document: &Value) -> Response<Body> {
    Response::new(Body::from(document.to_string()))
}

fn with_cookie(mut response: Response<Body>, cookie: &str) -> S3Result<Response<Body>> {
    response.headers_mut().insert(SET_COOKIE, HeaderValue::from_str(cookie).map_err(S3Error::internal_error)?);
    Ok(response)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_may_sign_in_without_tls() {
        for (peer, is_local) in [("127.0.0.1", true), ("::1", true), ("::ffff:127.0.0.1", true), ("192.0.2.1", false)] {
            let head = Request::builder().extension(Peer(peer.parse().unwrap())).body(()).unwrap().into_parts().0;
            assert_eq!((is_private(&head, false), is_private(&head, true)), (is_local, true), "{peer}");
        }
    }
}

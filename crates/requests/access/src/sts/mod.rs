//! The Security Token Service on the S3 port: `AssumeRole`, `AssumeRoleWithWebIdentity` and `GetCallerIdentity`, in AWS's query protocol.
//! [`SignOn`] starts the same sessions for people who sign in to the console.

mod error;
pub mod fuzz;
mod issuers;
mod request;
mod sign_on;
mod web_identity;

use async_recursion::async_recursion as boxed;
use catalog::rows::RoleRow;
use http::request::Parts;
use http::{HeaderValue, Method, Response, header};
use node::Node;
use quick_xml::escape::escape;
use s3s::Body;
use s3wire::forwarded::DataOnlyToken;
use s3wire::request::{Address, Query, Resource, dates};
use types::identity::{ClusterRight, ROLE_PREFIX, WebIdentity};

use crate::auth::{ADDRESS_CLAIMS, Authenticator, Caller, Identities, Session, SourceKey, Trust};
use crate::context::RequestContext;
use crate::principal::{self, Principal};
use error::StsError;
use issuers::Issuers;
pub use issuers::{FetchError, check_issuer};
pub use request::SESSION_S_DEFAULT;
use request::{Parameters, SessionRequest, missing, required};
pub use sign_on::{Callback, Person, Redirect, SignOn, SignOnConfig};

const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";

/// Serves STS requests, and caches the keys of OIDC issuers.
pub struct Sts {
    node: Node,
    identities: Identities,
    issuers: Issuers,
}

/// Whether a request is for STS. S3 has no POST and no `Action` on the root path.
pub fn is_addressed(head: &Parts, address: &Address, query: &Query) -> bool {
    address.resource == Resource::Service && (head.method == Method::POST || query.get("Action").is_some())
}

/// The ARN of a role.
pub fn role_arn(node: &Node, name: &str) -> String {
    format!("arn:aws:iam::{}:{ROLE_PREFIX}{name}", account(node))
}

/// Warns of addresses that a role accepts from a provider which does not say whether it has verified them.
pub fn trust_warnings(trust: &WebIdentity) -> Vec<String> {
    let names = |name: &str| trust.claims.iter().flatten().any(|claim| claim.name == name);
    let warning = |name: &str| {
        format!(
            "a token without {name}_verified is accepted, although its holder may have chosen the {name}; \
             add the claim {name}_verified=true, or trust a group instead"
        )
    };
    ADDRESS_CLAIMS.into_iter().filter(|name| names(name) && !names(&format!("{name}_verified"))).map(warning).collect()
}

/// Twelve digits derived from the cluster ID. The account in an ARN that a client sends is ignored.
fn account(node: &Node) -> String {
    format!("{:012}", principal::account(node))
}

impl Sts {
    /// Starts with no issuer keys; they are fetched when a token needs them.
    pub fn new(node: Node, identities: Identities) -> Self {
        Self { node, identities, issuers: Issuers::default() }
    }

    /// Responds to a request whose body is the document of `context`.
    #[boxed]
    pub async fn respond(
        &self,
        (head, query): (&Parts, &Query),
        authenticator: &Authenticator,
        context: &mut RequestContext,
    ) -> Response<Body> {
        let result = self.call((head, query), authenticator, context).await;
        let (id, action) = (context.id.as_str(), context.operation());
        let mut response = match result {
            Ok(result) => Response::new(Body::from(format!(
                "<{action}Response xmlns=\"{NAMESPACE}\"><{action}Result>{result}</{action}Result>\
                 <ResponseMetadata><RequestId>{id}</RequestId></ResponseMetadata></{action}Response>"
            ))),
            Err(error) => error.response(context),
        };
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/xml"));
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
            .headers_mut()
            .extend(HeaderValue::from_str(id).ok().map(|id| (header::HeaderName::from_static("x-amzn-requestid"), id)));
        response
    }

    async fn call(
        &self,
        (head, query): (&Parts, &Query),
        authenticator: &Authenticator,
        context: &mut RequestContext,
    ) -> Result<String, StsError> {
        let body = context.document();
        let in_query = query.pairs().map(|(name, value)| (name.to_owned(), value.to_owned()));
        let parameters: Parameters = in_query.chain(form_urlencoded::parse(&body).into_owned()).collect();
        let action = parameters.get("Action").map_or("", String::as_str);
        let known = ["AssumeRole", "AssumeRoleWithWebIdentity", "GetCallerIdentity"];
        let action = known.into_iter().find(|known| *known == action).ok_or(StsError::InvalidAction)?;
        context.set_operation(action);
        if action == "AssumeRoleWithWebIdentity" {
            return self.assume_with_token(head, &parameters).await;
        }
        context.caller = authenticator.verify_sts(head, query, &body).await?.ok_or(StsError::Unsigned)?;
        self.catch_up().await?;
        let principal = self.identities.principal(&context.caller)?;
        match action {
            "AssumeRole" => self.assume_with_key(head, &parameters, context, &principal),
            _ => Ok(self.caller_identity(&context.caller)),
        }
    }

    fn caller_identity(&self, caller: &Caller) -> String {
        let (arn, user) = match caller.session() {
            Some(session) => self.session_identity(session),
            None => self.key_identity(caller.name()),
        };
        elements(&[("Arn", &arn), ("UserId", &user), ("Account", &account(&self.node))])
    }

    fn assume_with_key(
        &self,
        head: &Parts,
        parameters: &Parameters,
        context: &RequestContext,
        principal: &Principal,
    ) -> Result<String, StsError> {
        let (request, caller) = (SessionRequest::of(parameters, &self.node)?, &context.caller);
        // A session could otherwise extend itself for ever.
        let key = caller.credentials().zip(self.identities.own_lifetime(caller)?);
        let (credentials, lifetime) = key.ok_or(StsError::Forbidden("a session cannot start another session"))?;
        if principal.denies_assume_role(request.role, &context.condition_values, principal::account(&self.node)) {
            return Err(StsError::Forbidden("the policy of the access key denies it"));
        }
        let role = match request.role {
            Some(name) => {
                let is_trusted =
                    |row: &RoleRow| principal.is_administrator() || row.trusts(caller.name(), lifetime.created);
                Some(self.role(name)?.filter(is_trusted).ok_or(StsError::Denied("sts:AssumeRole"))?)
            }
            None => {
                self.node.expect_key_sessions().map_err(|error| s3wire::error::write(&error))?;
                None
            }
        };
        refuse_disclosure(head, role.as_ref())?;
        let mut session = request.session(role.as_ref(), format!("{}/{}", caller.name(), request.name))?;
        session.source = Some(SourceKey::new(&session.access_key, credentials, lifetime));
        Ok(self.issue(&session))
    }

    async fn assume_with_token(&self, head: &Parts, parameters: &Parameters) -> Result<String, StsError> {
        let (request, token) = (SessionRequest::of(parameters, &self.node)?, required(parameters, "WebIdentityToken")?);
        let name = request.role.ok_or_else(|| missing("RoleArn"))?;
        self.catch_up().await?;
        let denied = || StsError::Denied("sts:AssumeRoleWithWebIdentity");
        let role = self.role(name)?.ok_or_else(denied)?;
        let trust = role.role.web_identity.as_ref().ok_or_else(denied)?;
        // Token files often end with a line break.
        let claims = web_identity::verify(&self.issuers, trust, token.trim()).await?;
        let session = request.session(Some(&role), claims.subject.clone())?;
        let session = Trust::new(trust).admit(&claims, session).map_err(|reason| {
            tracing::info!(role = name, subject = claims.subject, %reason, "a role does not trust an OIDC token");
            StsError::Distrusted(reason)
        })?;
        refuse_disclosure(head, Some(&role))?;
        let token_fields = [
            ("SubjectFromWebIdentityToken", &*session.subject),
            ("Audience", &trust.audience),
            ("Provider", &trust.issuer),
        ];
        Ok(elements(&token_fields) + &self.issue(&session))
    }

    fn issue(&self, session: &Session) -> String {
        let (token, secret) = session.issue(&self.node);
        let (arn, id) = self.session_identity(session);
        let credentials = elements(&[
            ("AccessKeyId", &session.access_key),
            ("SecretAccessKey", secret.expose()),
            ("SessionToken", &token),
            ("Expiration", &dates::format_iso(session.expires_ms)),
        ]);
        let user = elements(&[("Arn", &arn), ("AssumedRoleId", &id)]);
        format!("<Credentials>{credentials}</Credentials><AssumedRoleUser>{user}</AssumedRoleUser>")
    }

    /// The ARN and the ID of a session. Without a role they are those of its key, as policies see them.
    fn session_identity(&self, session: &Session) -> (String, String) {
        if let (None, Some(source)) = (session.role(), &session.source) {
            return self.key_identity(&source.access_key);
        }
        let Session { role, name, .. } = session;
        (format!("arn:aws:sts::{}:assumed-role/{role}/{name}", account(&self.node)), format!("{role}:{name}"))
    }

    fn key_identity(&self, access_key: &str) -> (String, String) {
        (format!("arn:aws:iam::{}:user/{access_key}", account(&self.node)), access_key.to_owned())
    }

    fn role(&self, name: &str) -> Result<Option<RoleRow>, StsError> {
        Ok(self.node.role(name).map_err(|error| s3wire::error::read(&error))?)
    }

    async fn catch_up(&self) -> Result<(), StsError> {
        Ok(self.node.catch_up_shared().await.map_err(|error| s3wire::error::write(&error))?)
    }
}

/// A gateway reads the credentials that it passes on, and could administer with them at a member.
fn refuse_disclosure(head: &Parts, role: Option<&RoleRow>) -> Result<(), StsError> {
    let administers = role.is_some_and(|row| row.role.rights.cluster == ClusterRight::Administer);
    if administers && head.extensions.get::<DataOnlyToken>().is_some() {
        Err(StsError::DataOnlyGateway)
    } else {
        Ok(())
    }
}

fn elements(pairs: &[(&str, &str)]) -> String {
    pairs.iter().map(|(name, text)| format!("<{name}>{}</{name}>", escape(*text))).collect()
}

//! The Security Token Service on the S3 port: `AssumeRole`, `AssumeRoleWithWebIdentity` and `GetCallerIdentity`, in AWS's query protocol.

mod error;
mod issuers;
mod web_identity;

use std::collections::BTreeMap;

use catalog::rows::RoleRow;
use http::request::Parts;
use http::{HeaderValue, Method, Response, header};
use node::Node;
use quick_xml::escape::escape;
use s3s::Body;
use s3wire::request::{Address, Query, Resource, dates};
use types::identity::ROLE_PREFIX;
use types::limits::SESSION_S_MIN;

use crate::auth::{Authenticator, Caller, Identities, Session, SourceKey};
use crate::context::RequestContext;
use crate::limits::SESSION_POLICY_LEN_MAX;
use crate::policy::Policy;
use error::StsError;
use issuers::Issuers;
pub use issuers::check_issuer;

const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";
/// The length of a session for which the client names none, in seconds (AWS).
pub const SESSION_S_DEFAULT: u32 = 3600;
/// The parameters of both ways to assume a role. Others are refused: ignoring `PolicyArns` would give more rights than were asked for.
const PARAMETERS: [&str; 8] =
    ["Action", "Version", "RoleArn", "RoleSessionName", "DurationSeconds", "Policy", "ExternalId", "WebIdentityToken"];

type Parameters = BTreeMap<String, String>;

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

/// Twelve digits derived from the cluster ID. The account in an ARN that a client sends is ignored.
fn account(node: &Node) -> String {
    format!("{:012}", u128::from_be_bytes(node.cluster().0) % 1_000_000_000_000)
}

impl Sts {
    /// Starts with no issuer keys; they are fetched when a token needs them.
    pub fn new(node: Node, identities: Identities) -> Self {
        Self { node, identities, issuers: Issuers::default() }
    }

    /// Responds to a request whose body is the document of `context`.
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
            return self.assume_with_token(&parameters).await;
        }
        context.caller = authenticator.verify_sts(head, query, &body).await?.ok_or(StsError::Unsigned)?;
        self.catch_up().await?;
        let is_administrator = self.identities.principal(&context.caller)?.is_administrator();
        match action {
            "AssumeRole" => self.assume_with_key(&parameters, &context.caller, is_administrator),
            _ => Ok(self.caller_identity(&context.caller)),
        }
    }

    fn caller_identity(&self, caller: &Caller) -> String {
        let account = account(&self.node);
        let (arn, user) = match caller.session() {
            Some(session) => self.assumed_role(session),
            None => (format!("arn:aws:iam::{account}:user/{}", caller.name()), caller.name().to_owned()),
        };
        elements(&[("Arn", &arn), ("UserId", &user), ("Account", &account)])
    }

    /// A session cannot assume a role, or it could extend itself for ever.
    fn assume_with_key(
        &self,
        parameters: &Parameters,
        caller: &Caller,
        is_administrator: bool,
    ) -> Result<String, StsError> {
        let request = SessionRequest::of(parameters)?;
        let is_trusted = |row: &RoleRow| is_administrator || row.role.trusted_keys.iter().any(|id| id == caller.name());
        let role = self.role(request.role)?.filter(|row| is_trusted(row) && caller.session().is_none());
        let role = role.ok_or(StsError::Denied("sts:AssumeRole"))?;
        let mut session = request.session(&role, format!("{}/{}", caller.name(), request.name))?;
        session.source = caller.credentials().map(|source| SourceKey::new(&session.access_key, source));
        Ok(self.issue(&session))
    }

    async fn assume_with_token(&self, parameters: &Parameters) -> Result<String, StsError> {
        let (request, token) = (SessionRequest::of(parameters)?, required(parameters, "WebIdentityToken")?);
        self.catch_up().await?;
        let denied = || StsError::Denied("sts:AssumeRoleWithWebIdentity");
        let role = self.role(request.role)?.ok_or_else(denied)?;
        let trust = role.role.web_identity.as_ref().ok_or_else(denied)?;
        // Token files often end with a line break.
        let subject = web_identity::verify(&self.issuers, trust, token.trim()).await?.ok_or_else(denied)?;
        let token_fields =
            [("SubjectFromWebIdentityToken", &*subject), ("Audience", &trust.audience), ("Provider", &trust.issuer)];
        Ok(elements(&token_fields) + &self.issue(&request.session(&role, subject.clone())?))
    }

    fn issue(&self, session: &Session) -> String {
        let (token, secret) = session.issue(&self.node);
        let (arn, id) = self.assumed_role(session);
        let credentials = elements(&[
            ("AccessKeyId", &session.access_key),
            ("SecretAccessKey", secret.expose()),
            ("SessionToken", &token),
            ("Expiration", &dates::format_iso(session.expires_ms)),
        ]);
        let user = elements(&[("Arn", &arn), ("AssumedRoleId", &id)]);
        format!("<Credentials>{credentials}</Credentials><AssumedRoleUser>{user}</AssumedRoleUser>")
    }

    /// The ARN and the ID of a session.
    fn assumed_role(&self, Session { role, name, .. }: &Session) -> (String, String) {
        (format!("arn:aws:sts::{}:assumed-role/{role}/{name}", account(&self.node)), format!("{role}:{name}"))
    }

    fn role(&self, name: &str) -> Result<Option<RoleRow>, StsError> {
        Ok(self.node.role(name).map_err(|error| s3wire::error::read(&error))?)
    }

    async fn catch_up(&self) -> Result<(), StsError> {
        Ok(self.node.catch_up_shared().await.map_err(|error| s3wire::error::write(&error))?)
    }
}

/// The session that a client asks for.
struct SessionRequest<'a> {
    role: &'a str,
    name: &'a str,
    duration_s: Option<u32>,
    policy: Option<&'a str>,
}

impl<'a> SessionRequest<'a> {
    fn of(parameters: &'a Parameters) -> Result<Self, StsError> {
        if let Some(name) = parameters.keys().find(|name| !PARAMETERS.contains(&name.as_str())) {
            return Err(StsError::Validation(format!("The parameter {name:?} is not supported.")));
        }
        let arn = required(parameters, "RoleArn")?;
        let role = match arn.strip_prefix("arn:") {
            None => Some(arn),
            Some(rest) => rest.split_once(":role/").and_then(|(_, path)| path.rsplit('/').next()),
        };
        let role = role.ok_or_else(|| StsError::Validation("RoleArn is not the ARN of a role.".to_owned()))?;
        let name = required(parameters, "RoleSessionName")?;
        if !(2..=64).contains(&name.len())
            || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b"+=,.@_-".contains(&b))
        {
            let rule = "RoleSessionName must have 2 to 64 letters, digits and characters of +=,.@_-";
            return Err(StsError::Validation(rule.to_owned()));
        }
        let too_short =
            || StsError::Validation(format!("DurationSeconds must be a number of at least {SESSION_S_MIN}."));
        let duration = |text: &String| text.parse().ok().filter(|s| *s >= SESSION_S_MIN).ok_or_else(too_short);
        let duration_s = parameters.get("DurationSeconds").map(duration).transpose()?;
        let policy = parameters.get("Policy").map(String::as_str);
        if let Some(text) = policy {
            if text.len() > SESSION_POLICY_LEN_MAX {
                return Err(StsError::PolicyTooLarge);
            }
            Policy::read_identity(text)?;
        }
        Ok(Self { role, name, duration_s, policy })
    }

    fn session(&self, row: &RoleRow, subject: String) -> Result<Session, StsError> {
        let longest_s = row.role.session_s_max;
        let duration_s = self.duration_s.unwrap_or(SESSION_S_DEFAULT.min(longest_s));
        if duration_s > longest_s {
            let rule =
                format!("The requested DurationSeconds exceeds the MaxSessionDuration set for this role, {longest_s}.");
            return Err(StsError::Validation(rule));
        }
        Ok(Session {
            access_key: format!("ASIA{}", hex::encode_upper(node::keys::random::<8>())),
            role: row.role.name.clone(),
            role_created: row.created,
            name: self.name.to_owned(),
            subject,
            expires_ms: dates::now_ms() + u64::from(duration_s) * 1000,
            policy: self.policy.map(str::to_owned),
            source: None,
        })
    }
}

fn required<'a>(parameters: &'a Parameters, name: &str) -> Result<&'a str, StsError> {
    let value = parameters.get(name).map(String::as_str).filter(|value| !value.is_empty());
    value.ok_or_else(|| StsError::Validation(format!("The parameter {name} is required.")))
}

fn elements(pairs: &[(&str, &str)]) -> String {
    pairs.iter().map(|(name, text)| format!("<{name}>{}</{name}>", escape(*text))).collect()
}

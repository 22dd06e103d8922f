//! The parameters of `AssumeRole` and `AssumeRoleWithWebIdentity`, and the session that they ask for.

use std::collections::BTreeMap;

use catalog::rows::RoleRow;
use node::Node;
use s3wire::request::dates;
use types::limits::SESSION_S_MIN;

use super::error::StsError;
use crate::auth::Session;
use crate::limits::{KEY_SESSION_S_MAX, SESSION_POLICY_LEN_MAX};
use crate::policy::Policy;

/// The length of a session for which the client names none, in seconds (AWS).
pub const SESSION_S_DEFAULT: u32 = 3600;
/// The parameters of both ways to assume a role. Others are refused: ignoring `PolicyArns` would give more rights than were asked for.
const PARAMETERS: [&str; 8] =
    ["Action", "Version", "RoleArn", "RoleSessionName", "DurationSeconds", "Policy", "ExternalId", "WebIdentityToken"];
/// AWS's SDKs refuse to send a request without a `RoleArn`. MinIO's manual gives them this one.
const NO_ROLE_ARN: &str = "arn:xxx:xxx:xxx:xxxx";
/// The name of a session without a role, if the client gives none.
const DEFAULT_NAME: &str = "default";

pub(super) type Parameters = BTreeMap<String, String>;

/// The session that a client asks for.
pub(super) struct SessionRequest<'a> {
    /// `None` asks for the rights of the caller's key.
    pub(super) role: Option<&'a str>,
    pub(super) name: &'a str,
    duration_s: Option<u32>,
    policy: Option<&'a str>,
}

impl<'a> SessionRequest<'a> {
    pub(super) fn of(parameters: &'a Parameters, node: &Node) -> Result<Self, StsError> {
        if let Some(name) = parameters.keys().find(|name| !PARAMETERS.contains(&name.as_str())) {
            return Err(StsError::Validation(format!("The parameter {name:?} is not supported.")));
        }
        // An empty ARN is an error: it is more likely an unset variable than a wish for the key's own rights.
        let role = parameters.get("RoleArn").filter(|arn| *arn != NO_ROLE_ARN).map(|arn| role_name(arn)).transpose()?;
        let name = match required(parameters, "RoleSessionName") {
            Err(_) if role.is_none() => DEFAULT_NAME,
            name => name?,
        };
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
            Policy::accept_identity(text, node)?;
        }
        Ok(Self { role, name, duration_s, policy })
    }

    /// A session of the console, which lasts as long as the role allows.
    pub(super) fn of_console(role: &'a RoleRow) -> Self {
        Self { role: Some(&role.role.name), name: "console", duration_s: Some(role.role.session_s_max), policy: None }
    }

    /// The session, without the key or the provider that it depends on.
    pub(super) fn session(&self, role: Option<&RoleRow>, subject: String) -> Result<Session, StsError> {
        let longest_s = role.map_or(KEY_SESSION_S_MAX, |row| row.role.session_s_max);
        let duration_s = self.duration_s.unwrap_or(SESSION_S_DEFAULT.min(longest_s));
        if duration_s > longest_s {
            let limit = if role.is_some() { "set for this role" } else { "of a session without a role" };
            let rule = format!("The requested DurationSeconds exceeds the MaxSessionDuration {limit}, {longest_s}.");
            return Err(StsError::Validation(rule));
        }
        Ok(Session {
            access_key: format!("ASIA{}", hex::encode_upper(node::keys::random::<8>())),
            role: role.map(|row| row.role.name.clone()).unwrap_or_default(),
            role_created: role.map(|row| row.created).unwrap_or_default(),
            name: self.name.to_owned(),
            subject,
            expires_ms: dates::now_ms() + u64::from(duration_s) * 1000,
            policy: self.policy.map(str::to_owned),
            source: None,
            provider: None,
            claims: None,
        })
    }
}

pub(super) fn required<'a>(parameters: &'a Parameters, name: &str) -> Result<&'a str, StsError> {
    parameters.get(name).map(String::as_str).filter(|value| !value.is_empty()).ok_or_else(|| missing(name))
}

pub(super) fn missing(name: &str) -> StsError {
    StsError::Validation(format!("The parameter {name} is required."))
}

fn role_name(arn: &str) -> Result<&str, StsError> {
    let name = match arn.strip_prefix("arn:") {
        None => Some(arn),
        Some(rest) => rest.split_once(":role/").and_then(|(_, path)| path.rsplit('/').next()),
    };
    let name = name.filter(|name| !name.is_empty());
    name.ok_or_else(|| StsError::Validation("RoleArn is not the ARN of a role.".to_owned()))
}

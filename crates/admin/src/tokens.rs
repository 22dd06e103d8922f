//! Requests for join and gateway tokens. The server issues the tokens, because it holds the cluster's CA.

use std::fmt;
use std::sync::Arc;

use serde_json::Value;

/// Issues join and gateway tokens, which needs the cluster's CA. Returns the response document, or the reason for a refusal.
#[derive(Clone)]
pub struct TokenIssuer(pub Arc<IssueToken>);

type IssueToken = dyn Fn(&TokenRequest) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> + Send + Sync;

impl fmt::Debug for TokenIssuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenIssuer(..)")
    }
}

/// The body of `POST /_entangle/v1/tokens`.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TokenRequest {
    /// What the token is for.
    pub role: TokenRole,
    /// Days until it expires.
    pub days: Option<std::num::NonZeroU16>,
    /// The `host:port` that its holder contacts.
    pub address: Option<String>,
}

/// What a token is for.
#[derive(Clone, Copy, Debug, Default, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenRole {
    /// One node joins, and waits to be added.
    #[default]
    Node,
    /// One node joins and becomes a member.
    Member,
    /// Any number of gateways connect.
    Gateway,
}

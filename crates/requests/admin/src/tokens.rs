//! Requests for join and gateway tokens. The server issues the tokens, because it holds the cluster's CA.

use std::fmt;
use std::sync::Arc;

use api::tokens::{IssuedToken, NewToken};

/// Issues join and gateway tokens, which needs the cluster's CA. Returns the response document, or the reason for a refusal.
#[derive(Clone)]
pub struct TokenIssuer(pub Arc<IssueToken>);

type IssueToken = dyn Fn(&NewToken) -> Result<IssuedToken, Box<dyn std::error::Error + Send + Sync>> + Send + Sync;

impl fmt::Debug for TokenIssuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenIssuer(..)")
    }
}

//! The routes for operators: tokens, the maintenance permit and QKD policies.

use http::Method;
use serde_json::Value;

use crate::{Client, Error, Request};

impl Client {
    /// Issues a token. `request` may have `role` (`node`, `member` or `gateway`), `days` and `address`.
    pub async fn issue_token(&self, request: &Value) -> Result<Value, Error> {
        self.json(Request::new(Method::POST, "/_entangle/v1/tokens").body(request.to_string())).await
    }

    /// Revokes the gateway token with this ID.
    pub async fn revoke_token(&self, id: &str) -> Result<(), Error> {
        self.json(Request::new(Method::DELETE, format!("/_entangle/v1/tokens/{id}"))).await.map(drop)
    }

    /// The cluster's QKD policies.
    pub async fn qkd_policies(&self) -> Result<Value, Error> {
        self.json(Request::new(Method::GET, "/_entangle/v1/qkd")).await
    }

    /// Sets the QKD policy `{"policy": NAME}` for all links, or with `"link": [NODE, NODE]` for one. Returns the policies.
    pub async fn set_qkd_policy(&self, request: &Value) -> Result<Value, Error> {
        self.json(Request::new(Method::POST, "/_entangle/v1/qkd").body(request.to_string())).await
    }

    /// Like [`Client::members`], but linearizable, so it needs a quorum.
    pub async fn current_members(&self) -> Result<Value, Error> {
        self.json(Request::new(Method::GET, "/_entangle/v1/maintenance")).await
    }

    /// Takes the maintenance permit with `{"begin": NODE}`, or returns it with `{"end": NODE}`. Returns the members.
    pub async fn maintain(&self, request: &Value) -> Result<Value, Error> {
        self.json(Request::new(Method::POST, "/_entangle/v1/maintenance").body(request.to_string())).await
    }
}

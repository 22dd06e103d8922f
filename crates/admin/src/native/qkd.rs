//! The route of the cluster's QKD policies.

use access::RequestContext;
use http::StatusCode;
use s3s::{Body, S3Response, S3Result, s3_error};
use s3wire::error;
use serde::Deserialize;
use serde_json::{Value, json};
use types::command::QkdPolicy;

use super::operate::refused;
use super::{NativeRoutes, document, json};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

/// The body of `POST /_entangle/v1/qkd`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Change {
    policy: String,
    /// Two nodes by name or number. Without them, the policy is for all links.
    link: Option<(String, String)>,
}

impl NativeRoutes {
    pub(super) async fn qkd_policies(&self) -> S3Result<S3Response<Body>> {
        self.node.catch_up_shared().await.map_err(|error| error::write(&error))?;
        self.list_qkd_policies()
    }

    fn list_qkd_policies(&self) -> S3Result<S3Response<Body>> {
        let node = &self.node;
        let rules = node.qkd_policies().map_err(|error| error::read(&error))?.into_iter().flat_map(|row| row.rules);
        let policies: Vec<Value> = rules
            .map(|(scope, policy)| json!({ "link": scope.map(|(low, high)| [low.0, high.0]), "policy": policy.name() }))
            .collect();
        json(StatusCode::OK, &json!({ "policies": policies }))
    }

    pub(super) async fn set_qkd_policy(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let change: Change = document(context, ("QKD policy", SMALL_DOCUMENT_LEN_MAX))?;
        let policy = QkdPolicy::named(&change.policy);
        if policy.is_none() && change.policy != "default" {
            return Err(s3_error!(InvalidArgument, "A QKD policy is off, prefer, require or default."));
        }
        let scope = match &change.link {
            Some((a, b)) => Some((self.node_named(a)?, self.node_named(b)?)).map(|(a, b)| (a.min(b), a.max(b))),
            None => None,
        };
        self.node.set_qkd_policy(context.caller.name(), scope, policy).await.map_err(|error| refused(&error))?;
        self.list_qkd_policies()
    }
}

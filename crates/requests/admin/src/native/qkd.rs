//! The route of the cluster's QKD policies.

use access::RequestContext;
use api::mesh::{QkdPolicies, QkdRule, SetQkdPolicy};
use http::StatusCode;
use s3s::{Body, S3Response, S3Result, s3_error};
use s3wire::error;
use types::command::QkdPolicy;

use super::operate::refused;
use super::{NativeRoutes, document, json};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    pub(super) async fn qkd_policies(&self) -> S3Result<S3Response<Body>> {
        self.node.catch_up_shared().await.map_err(|error| error::write(&error))?;
        self.list_qkd_policies()
    }

    fn list_qkd_policies(&self) -> S3Result<S3Response<Body>> {
        let node = &self.node;
        let rules = node.qkd_policies().map_err(|error| error::read(&error))?.into_iter().flat_map(|row| row.rules);
        let policies = rules.map(|(scope, policy)| QkdRule {
            link: scope.map(|(low, high)| [low.0, high.0]),
            policy: policy.name().into(),
        });
        json(StatusCode::OK, &QkdPolicies { policies: policies.collect() })
    }

    pub(super) async fn set_qkd_policy(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let change: SetQkdPolicy = document(context, ("QKD policy", SMALL_DOCUMENT_LEN_MAX))?;
        let policy = QkdPolicy::named(change.policy.as_str());
        if policy.is_none() && change.policy != api::mesh::QkdPolicy::Default {
            return Err(s3_error!(InvalidArgument, "A QKD policy is off, prefer, require or default."));
        }
        let scope = match &change.link {
            Some([a, b]) => Some((self.node_named(a)?, self.node_named(b)?)).map(|(a, b)| (a.min(b), a.max(b))),
            None => None,
        };
        self.node.set_qkd_policy(context.caller.name(), scope, policy).await.map_err(|error| refused(&error))?;
        self.list_qkd_policies()
    }
}

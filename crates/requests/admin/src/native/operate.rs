//! Routes for operators and their automation: tokens, the maintenance permit, and the record of the last backup.

use access::RequestContext;
use api::cluster::{Maintenance, RevokedToken};
use api::health::CompletedBackup;
use api::tokens::NewToken;
use http::StatusCode;
use node::OperateError;
use s3s::{Body, S3Error, S3Response, S3Result, s3_error};
use s3wire::error;
use types::groups::GroupOp;

use super::keys::accept;
use super::{NativeRoutes, document, json};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    pub(super) async fn issue_token(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let request: Option<NewToken> = document(context, ("token request", SMALL_DOCUMENT_LEN_MAX))?;
        let request = request.unwrap_or_default();
        let needed = catalog::LOGIC_WITH_RESTRICTED_TOKENS;
        if (request.data_only || request.fingerprint.is_some()) && self.node.cluster_version() < needed {
            let reason = format!("such a token needs cluster version {needed}; run `entangle cluster upgrade`");
            return Err(refused(&OperateError::Refused(reason)));
        }
        let issuer = self.tokens.clone();
        let issuer = issuer.ok_or_else(|| s3_error!(InvalidRequest, "This node belongs to no cluster."))?;
        let issued = tokio::task::spawn_blocking(move || (issuer.0)(&request)).await;
        match issued.map_err(S3Error::internal_error)? {
            Ok(token) => json(StatusCode::OK, &token),
            Err(reason) => Err(s3_error!(InvalidRequest, "No token was issued: {reason}.")),
        }
    }

    pub(super) async fn revoke_token(&self, context: &RequestContext, id: &str) -> S3Result<S3Response<Body>> {
        let number = u64::from_str_radix(id, 16).ok().filter(|_| id.len() == 16 && !id.starts_with('+'));
        let number = number.ok_or_else(|| s3_error!(InvalidArgument, "A token ID has 16 hexadecimal digits."))?;
        self.node.revoke_gateway_token(context.caller.name(), number).await.map_err(|error| refused(&error))?;
        json(StatusCode::OK, &RevokedToken { revoked: format!("{number:016x}") })
    }

    pub(super) async fn maintain(&self, context: &RequestContext, force: bool) -> S3Result<S3Response<Body>> {
        let (node, principal) = (&self.node, context.caller.name());
        let done = match document(context, ("maintenance request", SMALL_DOCUMENT_LEN_MAX))? {
            Maintenance::Begin(member) => node.begin_maintenance(principal, self.node_named(&member)?, force).await,
            Maintenance::End(member) => node.end_maintenance(principal, self.node_named(&member)?).await,
        };
        done.map_err(|error| refused(&error))?;
        self.list_members()
    }

    pub(super) async fn record_backup(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let CompletedBackup { created_ms } = document(context, ("completed backup", SMALL_DOCUMENT_LEN_MAX))?;
        if self.node.cluster_version() >= catalog::LOGIC_WITH_BACKUP_RECORDS {
            let secret = crate::backup_key::sealed_secret(&self.node, context);
            let op = GroupOp::CompleteBackup(created_ms, secret);
            if context.caller.is_scheduled_backup() {
                let recorded = self.node.change_groups(context.caller.name(), Vec::new(), op).await;
                accept(&recorded.map_err(|error| error::write(&error))?)?;
            } else {
                self.change_groups(context, op).await?;
            }
        }
        self.node.record_backup(created_ms).await.map_err(S3Error::internal_error)?;
        json(StatusCode::OK, &crate::documents::cluster_health(self.node.health().cluster))
    }

    pub(super) fn backup_key(&self) -> S3Result<S3Response<Body>> {
        json(StatusCode::OK, &crate::backup_key::check(&self.node).map_err(|error| error::read(&error))?)
    }

    /// The members with every change that was acknowledged before the request.
    pub(super) async fn current_members(&self) -> S3Result<S3Response<Body>> {
        self.node.catch_up_shared().await.map_err(|error| error::write(&error))?;
        self.list_members()
    }
}

pub(super) fn refused(reason: &OperateError) -> S3Error {
    match reason {
        OperateError::Write(reason) => error::write(reason),
        OperateError::Read(reason) => error::read(reason),
        other => error::custom("OperationRefused", StatusCode::CONFLICT, format!("Refused: {other}.")),
    }
}

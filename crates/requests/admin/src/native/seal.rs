//! The seal of this node's keys directory. A request names only keys: the service comes from the node's settings.

use access::RequestContext;
use api::seal::{Seal, SealKeys};
use http::StatusCode;
use node::kms::ErrorKind;
use node::kms::seal::{Mode, Policy, SealError, identify_key};
use node::{SealChangeError, SealState, SealStatus};
use s3s::{Body, S3Error, S3Response, S3Result, s3_error};
use s3wire::error;
use types::kms::is_same_key;

use super::{NativeRoutes, document, json};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    pub(super) async fn key_seal(&self, query: Option<&str>) -> S3Result<S3Response<Body>> {
        let checks = query.is_some_and(|query| query.split('&').any(|pair| pair == "check=true"));
        self.describe_seal(if checks { self.node.check_key_seal().await } else { self.node.key_seal() })
    }

    pub(super) async fn change_key_seal(&self, context: &RequestContext, seals: bool) -> S3Result<S3Response<Body>> {
        let policy =
            if seals { Some(self.seal_policy(document(context, ("seal", SMALL_DOCUMENT_LEN_MAX))?)?) } else { None };
        if let Some(policy) = &policy {
            Box::pin(self.refuse_key_of_objects(&policy.key)).await?;
        }
        let changed = self.node.change_key_seal(context.caller.name(), policy).await;
        self.describe_seal(changed.map_err(|error| refused(&error))?)
    }

    fn seal_policy(&self, asked: SealKeys) -> S3Result<Policy> {
        let known = match &self.node.config().seal.mode {
            Mode::On(policy) => Some(policy.clone()),
            Mode::Keep | Mode::Off => self.node.key_seal().policy,
        };
        let (key, recovery) = known.map(|known| (known.key, known.recovery.to_string())).unzip();
        let Some((key, recovery)) = asked.key.or(key).zip(asked.recovery.or(recovery)) else {
            return Err(s3_error!(InvalidArgument, "This node has no seal to renew. Give both --key and --recovery."));
        };
        Policy::parse(&key, &recovery)
            .map_err(|wrong| s3_error!(InvalidArgument, "{}", error::sentence(&wrong.message)))
    }

    /// Disabling such a key to revoke objects would also keep the node from starting.
    async fn refuse_key_of_objects(&self, name: &str) -> S3Result<()> {
        let Some(service) = &self.node.config().kms else { return Ok(()) };
        let unusable = |cause| refused(&SealError::Service(name.to_owned(), cause).into());
        let key = identify_key(service, name).await.map_err(unusable)?;
        let registered = self.node.kms_keys().map_err(|error| error::read(&error))?;
        if registered.iter().any(|registered| is_same_key(&registered.service_key, &key)) {
            return Err(s3_error!(InvalidArgument, "That key is registered for SSE-KMS. Seal with another key."));
        }
        if self.node.needed_kms_keys().iter().flatten().any(|needed| is_same_key(&needed.key.service_key, &key)) {
            return Err(s3_error!(InvalidArgument, "Stored SSE-KMS versions need that key. Seal with another key."));
        }
        Ok(())
    }

    fn describe_seal(&self, status: SealStatus) -> S3Result<S3Response<Body>> {
        let mut seal = Seal::default();
        (seal.replica, seal.sealed) = (self.node.replica().0, status.state != SealState::Plain);
        (seal.state, seal.plain_files, seal.problem) = (status.state.name().into(), status.plain_files, status.problem);
        (seal.key, seal.recovery) = status.policy.map(|policy| (policy.key, policy.recovery.to_string())).unzip();
        seal.service = self.node.config().kms.as_ref().map(|service| service.kind().to_owned());
        // Without this list, callers assume that every node has the current keys.
        seal.locked_out = self.node.locked_out_nodes().unwrap_or_default().iter().map(|node| node.0).collect();
        json(StatusCode::OK, &seal)
    }
}

fn refused(reason: &SealChangeError) -> S3Error {
    let custom = |code, status| error::custom(code, status, error::sentence(&reason.to_string()));
    match reason {
        SealChangeError::Write(reason) => error::write(reason),
        SealChangeError::Seal(SealError::Service(_, cause)) if cause.kind == ErrorKind::Unavailable => {
            custom("ServiceUnavailable", StatusCode::SERVICE_UNAVAILABLE)
        }
        SealChangeError::Seal(_) => custom("SealFailed", StatusCode::CONFLICT),
    }
}

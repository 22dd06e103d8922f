//! The write path that all operations share: authorize, check the quota, propose, and turn a refusal into an error.

use access::limits::AUTHORIZATION_ATTEMPTS_MAX;
use access::reads;
use http::HeaderMap;
use node::WriteRequest;
use s3s::{S3Error, S3Result, s3_error};
use s3wire::error;
use s3wire::error_fields::ErrorFields as _;
use s3wire::outcome::receipt_headers;
use types::attributes::CannedAcl;
use types::command::AccessVersion;
use types::{Op, Outcome, Refusal};

use crate::call::Call;
use crate::retries::token;
use crate::state::S3Api;
use crate::{conditions, headers, unimplemented};

/// A write that was not applied, because the rules that authorized it changed before it executed. It must be authorized again.
pub(crate) struct RulesChanged(pub(crate) Box<Op>);

impl S3Api {
    /// Authorizes and commits `op`. A refusal becomes an error. Both results carry the receipt and the order key as headers.
    pub(crate) fn write(&self, call: &Call, op: Op) -> impl Future<Output = S3Result<(Outcome, HeaderMap)>> {
        self.write_boxed(call, Box::new(op))
    }

    /// An operation is large, and each future in the call chain would hold two copies of it.
    pub(crate) async fn write_boxed(&self, call: &Call, mut op: Box<Op>) -> S3Result<(Outcome, HeaderMap)> {
        if call.acl.is_some_and(|acl| acl != CannedAcl::Private) {
            return Err(unimplemented::header("x-amz-acl"));
        }
        for _ in 0..AUTHORIZATION_ATTEMPTS_MAX {
            let versions = self.authorize_write(call).await?;
            self.check_quota(&op)?;
            match self.propose(call, op, versions).await? {
                Ok((outcome, mut headers)) => {
                    self.add_expiration_header(call, &outcome, &mut headers);
                    return Ok((outcome, headers));
                }
                Err(RulesChanged(refused)) => op = refused,
            }
        }
        Err(rules_keep_changing())
    }

    /// Proposes a write that was authorized under the rules with these `versions`.
    pub(crate) async fn propose(
        &self,
        call: &Call,
        op: Box<Op>,
        versions: Vec<AccessVersion>,
    ) -> S3Result<Result<(Outcome, HeaderMap), RulesChanged>> {
        let invocation = call.context.summary.invocation.as_ref().filter(|_| !call.is_follow_up);
        let request = match call.token.as_deref() {
            Some(token) => Some(token.clone()),
            None => invocation.map(|id| token(id, &op, call.fingerprint)).transpose()?,
        };
        let wait = headers::wait(&call.headers)?;
        let is_change = matches!(*op, Op::ChangeObject(_));
        let request = WriteRequest { principal: call.principal.clone(), request, op: *op, wait, judged: versions };
        let written = self.node.write(request).await.map_err(|error| error::write(&error))?;
        if let Some(refused) = written.refused {
            // Another member may have coordinated the write, and executed the change before this node.
            Box::pin(reads::catch_up_shared(&self.node)).await?;
            return Ok(Err(RulesChanged(refused)));
        }
        let headers = receipt_headers(written.order, written.receipt.as_deref());
        match written.outcome {
            Outcome::Refused(refusal) => {
                let error = match refusal {
                    Refusal::DeleteMarker if is_change => s3_error!(MethodNotAllowed),
                    refusal => conditions::refusal(&refusal, &call.headers),
                };
                Err(error.headers_too(headers))
            }
            outcome => Ok(Ok((outcome, headers))),
        }
    }
}

/// The error after the rules changed during every attempt.
pub(crate) fn rules_keep_changing() -> S3Error {
    s3_error!(ServiceUnavailable, "The bucket's access settings keep changing; try again.")
}

/// The error for an outcome that the operation cannot have, which is a bug.
pub(crate) fn unexpected(outcome: &Outcome) -> S3Error {
    tracing::error!(?outcome, "an operation had an unexpected outcome");
    s3_error!(InternalError)
}

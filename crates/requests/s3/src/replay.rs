//! Gives a retry its first outcome when the present state refuses the write before it is proposed: a KMS key was disabled, the
//! source of a copy was replaced, or the quota is used up. Such a write is never proposed, because its command may lack its key.

use access::{RequestContext, reads};
use async_recursion::async_recursion as boxed;
use catalog::query::StoredOutcome;
use node::Wait;
use s3s::{S3Error, S3Result};
use s3wire::error;
use s3wire::error_fields::ErrorFields as _;
use s3wire::outcome::receipt_headers;
use s3wire::summary::Invocation;
use types::error::WriteError;
use types::{Op, Outcome};

use crate::call::Call;
use crate::state::S3Api;
use crate::write::Committed;
use crate::{conditions, headers};

impl S3Api {
    /// Returns the result of a step that prepares a write to `target`. If the step failed and the request may be a retry, the
    /// preparation continues with a default value: only the whole command shows whether it is the same request.
    pub(crate) async fn defer_refusal<T: Default>(
        &self,
        call: &mut Call,
        target: (&str, &str),
        result: S3Result<T>,
    ) -> S3Result<T> {
        let refusal = match result {
            Ok(value) => return Ok(value),
            Err(refusal) => refusal,
        };
        if call.refusal.is_none() {
            if self.earlier_attempts(&call.context, target.0, target.1).await?.is_empty() {
                return Err(refusal);
            }
            call.refusal = Some(refusal);
        }
        Ok(T::default())
    }

    /// The stored outcome of `op`, or `refusal` if there is none.
    #[boxed]
    pub(crate) async fn replay(&self, call: &Call, op: &mut Op, refusal: S3Error) -> S3Result<Committed> {
        let token = call.retry_token(op)?;
        let Some((token, (bucket, key))) = token.zip(op.first_key()) else { return Err(refusal) };
        let attempts = self.earlier_attempts(&call.context, bucket, key).await?;
        let Some(StoredOutcome { order, outcome, .. }) = attempts.into_iter().find(|stored| stored.token == token)
        else {
            return Err(refusal);
        };
        // The node has caught up, and a caller that has lost its right gets no earlier outcome.
        self.authorize_write(call, op).await?;
        let receipt = self.node.receipt(order).await;
        match outcome {
            Outcome::Refused(first) => {
                Err(conditions::refusal(&first, &call.headers).headers_too(receipt_headers(order, receipt.as_deref())))
            }
            Outcome::Aborted(_) => Ok(Committed { outcome, order, receipt }),
            _ if headers::wait(&call.headers)? != Wait::Commit => Err(error::write(&WriteError::Unproved)),
            _ => Ok(Committed { outcome, order, receipt }),
        }
    }

    /// The outcomes that a key has under the caller's request ID; linearizable.
    #[boxed]
    pub(crate) async fn earlier_attempts(
        &self,
        context: &RequestContext,
        bucket: &str,
        key: &str,
    ) -> S3Result<Vec<StoredOutcome>> {
        let Some(invocation) = &context.summary.invocation else { return Ok(Vec::new()) };
        reads::catch_up(&self.node, bucket, key).await?;
        let mut found =
            self.node.stored_outcomes(bucket, key, context.caller.name()).map_err(|error| error::read(&error))?;
        found.retain(|stored| match invocation {
            Invocation::Request(id) => stored.token.id == *id,
            Invocation::Call(id) => stored.token.id.strip_prefix(id.as_str()).is_some_and(|rest| rest.starts_with('/')),
        });
        Ok(found)
    }
}

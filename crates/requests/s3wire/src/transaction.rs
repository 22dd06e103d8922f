//! The interface through which the native API runs transactions, and the errors of aborted ones.

use http::{HeaderMap, HeaderName, HeaderValue};
use s3s::{Body, S3Error, S3Request, S3Result, s3_error};
use types::Refusal;
use types::outcome::{Aborted, Changed, Part};
use types::transaction::Transact;

use crate::error;

/// Names the part that aborted a transaction: `compare 0`, `operation 3`.
const FAILED_HEADER: HeaderName = HeaderName::from_static("x-entangle-failed");

/// Runs transactions on the write path of S3. The crates `s3` and `admin` meet only here, so that they compile side by side.
#[async_trait::async_trait]
pub trait Transactions: Send + Sync {
    /// Authorizes and commits `op`, whose bodies are inline and unencrypted. Returns each operation's result and the response headers.
    async fn transact(&self, request: S3Request<Body>, op: Transact) -> S3Result<(Vec<Changed>, HeaderMap)>;
}

/// The error for an aborted transaction. A failed compare is `PreconditionFailed`, even if its key does not exist.
pub fn abort_error(aborted: &Aborted) -> S3Error {
    match (aborted.part, &aborted.refusal) {
        (Part::Compare(_), Refusal::NoSuchKey | Refusal::PreconditionFailed) => {
            error::precondition(part_text(aborted.part))
        }
        // Not `SlowDown`: a retry would fail in the same way.
        (_, Refusal::TooManyRows) => {
            s3_error!(InvalidRequest, "The transaction changes too much at once; split it into several.")
        }
        (_, refusal) => error::refusal(refusal),
    }
}

/// The header that names the part that aborted a transaction.
pub fn failed_header(part: Part) -> Option<(HeaderName, HeaderValue)> {
    Some((FAILED_HEADER, HeaderValue::try_from(part_text(part)).ok()?))
}

fn part_text(part: Part) -> String {
    match part {
        Part::Compare(index) => format!("compare {index}"),
        Part::Operation(index) => format!("operation {index}"),
    }
}

//! Looks up the outcome of a write by its request ID, for a client that lost the response.

use access::{Action, RequestContext, reads};
use api::objects::{RequestOutcome, RequestState};
use api::transaction::OperationResult;
use catalog::groups::{self, TaskStatus};
use catalog::query::Recollection;
use http::{HeaderMap, StatusCode};
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error};
use s3wire::error::{self, default_message};
use s3wire::outcome::receipt_headers;
use s3wire::transaction::{abort_error, failed_header};
use types::limits::REQUEST_ID_LEN_MAX;
use types::outcome::{Changed, DeleteResult};
use types::{OrderKey, Outcome};

use super::transaction::operation_result;
use super::{NativeRoutes, json, keys};

impl NativeRoutes {
    pub(super) async fn outcome(
        &self,
        context: &RequestContext,
        request: &S3Request<Body>,
    ) -> S3Result<S3Response<Body>> {
        let (mut bucket, mut key, mut id) = (String::new(), String::new(), String::new());
        for (name, value) in form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes()) {
            match &*name {
                "bucket" => bucket = value.into_owned(),
                "key" => key = value.into_owned(),
                "id" => id = value.into_owned(),
                _ => {}
            }
        }
        if bucket.is_empty() || !(1..=REQUEST_ID_LEN_MAX).contains(&id.len()) {
            return Err(s3_error!(
                InvalidArgument,
                "Name the object that was written, and the request id (at most {REQUEST_ID_LEN_MAX} bytes): \
                 ?bucket=NAME&key=KEY&id=ID."
            ));
        }
        let principal = keys::principal(request);
        let permission = context.native_permission();
        let permission = if key.is_empty() {
            permission.to_bucket(Action::ListBucket, &bucket)
        } else {
            permission.to(Action::GetObject, &bucket, &key)
        };
        reads::catch_up(&self.node, &bucket, &key).await?;
        self.authorizer.authorize(&permission).await?;
        let node = &self.node;
        let found = node.recollect(&bucket, &key, principal, &id).map_err(|error| error::read(&error))?;
        let (found_outcome, headers) = match found {
            Recollection::Executed { order, outcome, .. } => {
                let outcome = self.final_outcome(outcome)?;
                let mut headers = receipt_headers(order, node.receipt(order).await.as_deref());
                if let Outcome::Aborted(aborted) = &outcome {
                    headers.extend(failed_header(aborted.part));
                }
                (executed(order, outcome), headers)
            }
            Recollection::NotSince(since) => {
                let since_ms = Some(since.unix_ms());
                (RequestOutcome { since_ms, ..without_details(RequestState::Unknown) }, HeaderMap::new())
            }
        };
        let mut response = json(StatusCode::OK, &found_outcome)?;
        response.headers.extend(headers);
        Ok(response)
    }

    /// For a bucket outside the root, the retry window has only the task that the request began.
    fn final_outcome(&self, outcome: Outcome) -> S3Result<Outcome> {
        let Outcome::Pending(task) = outcome else { return Ok(outcome) };
        match groups::task(&self.node.read(), task).map_err(|error| error::read(&error))? {
            TaskStatus::Finished(outcome) => Ok(outcome),
            TaskStatus::Waiting(_) | TaskStatus::Cancelled => {
                Err(s3_error!(ServiceUnavailable, "The bucket's groups have not confirmed the request. Send it again."))
            }
        }
    }
}

fn without_details(state: RequestState) -> RequestOutcome {
    RequestOutcome {
        state,
        since_ms: None,
        status: None,
        code: None,
        message: None,
        order: None,
        etag: None,
        version_id: None,
    }
}

fn executed(order: OrderKey, outcome: Outcome) -> RequestOutcome {
    let done = |status: Option<StatusCode>| RequestOutcome {
        status: status.map(|status| status.as_u16()),
        order: Some(order.to_hex()),
        ..without_details(RequestState::Done)
    };
    let refused = |error: S3Error| {
        let code = error.code().as_str().to_owned();
        let message = error.message().unwrap_or_else(|| default_message(&code)).to_owned();
        RequestOutcome { code: Some(code), message: Some(message), ..done(error.status_code()) }
    };
    let (change, status) = match outcome {
        Outcome::Refused(refusal) => return refused(error::refusal(&refusal)),
        Outcome::Aborted(aborted) => return refused(abort_error(&aborted)),
        Outcome::Written(written) => (Changed::Written(written), StatusCode::OK),
        Outcome::Deleted(mut results) if results.len() == 1 => match results.remove(0) {
            DeleteResult { refused: Some(refusal), .. } => return refused(error::refusal(&refusal)),
            result => (Changed::Deleted(result), StatusCode::NO_CONTENT),
        },
        // The caller was authorized for one key only, so a write to several keys shows no details. Retrying the write returns them.
        _ => return done(Some(StatusCode::OK)),
    };
    let OperationResult { etag, version_id, .. } = operation_result(change);
    RequestOutcome { etag, version_id, ..done(Some(status)) }
}

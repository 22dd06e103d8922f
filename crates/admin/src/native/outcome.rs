//! Looks up the outcome of a write by its request ID, for a client that lost the response.

use access::{Action, RequestContext};
use catalog::query::Recollection;
use http::{HeaderMap, StatusCode};
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error};
use s3wire::error::{self, default_message};
use s3wire::outcome::receipt_headers;
use s3wire::reads;
use s3wire::transaction::{abort_error, failed_header};
use serde::Serialize;
use types::limits::REQUEST_ID_LEN_MAX;
use types::outcome::{Changed, DeleteResult};
use types::{OrderKey, Outcome};

use super::transaction::Change;
use super::{NativeRoutes, json, keys};

/// What the retry window holds for a request ID.
#[derive(Default, Serialize)]
struct RequestOutcome {
    /// `done`, or `unknown` if no write with this ID was executed since `since_ms`. Older writes are forgotten.
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    since_ms: Option<u64>,
    /// The status of the lost response. `code` and `message` are set if it was an error.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    order: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    etag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version_id: Option<String>,
}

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
                let mut headers = receipt_headers(order, node.receipt(order).await.as_deref());
                if let Outcome::Aborted(aborted) = &outcome {
                    headers.extend(failed_header(aborted.part));
                }
                (RequestOutcome::done(order, outcome), headers)
            }
            Recollection::NotSince(since) => {
                let since_ms = Some(since.unix_ms());
                (RequestOutcome { state: "unknown", since_ms, ..RequestOutcome::default() }, HeaderMap::new())
            }
        };
        let mut response = json(StatusCode::OK, &found_outcome)?;
        response.headers.extend(headers);
        Ok(response)
    }
}

impl RequestOutcome {
    fn done(order: OrderKey, outcome: Outcome) -> Self {
        let order = Some(order.to_hex());
        let done = |status: StatusCode| Self { state: "done", status: Some(status.as_u16()), order, ..Self::default() };
        let change = match outcome {
            Outcome::Refused(refusal) => return done(StatusCode::OK).refused(&error::refusal(&refusal)),
            Outcome::Aborted(aborted) => return done(StatusCode::OK).refused(&abort_error(&aborted)),
            Outcome::Written(written) => Changed::Written(written),
            Outcome::Deleted(mut results) if results.len() == 1 => match results.remove(0) {
                DeleteResult { refused: Some(refusal), .. } => {
                    return done(StatusCode::OK).refused(&error::refusal(&refusal));
                }
                result => Changed::Deleted(result),
            },
            // The caller was authorized for one key only, so a write to several keys shows no details. Retrying the write returns them.
            _ => return done(StatusCode::OK),
        };
        let is_deletion = matches!(change, Changed::Deleted(_));
        let Change { etag, version_id, .. } = change.into();
        Self { etag, version_id, ..done(if is_deletion { StatusCode::NO_CONTENT } else { StatusCode::OK }) }
    }

    fn refused(self, error: &S3Error) -> Self {
        let code = error.code().as_str().to_owned();
        let message = error.message().unwrap_or_else(|| default_message(&code)).to_owned();
        let status = error.status_code().map(|status| status.as_u16());
        Self { status, code: Some(code), message: Some(message), ..self }
    }
}

//! What became of a request whose answer was lost: asked of the retry window by its request id.

use catalog::query::Recollection;
use http::{HeaderMap, StatusCode};
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error};
use serde::Serialize;
use types::limits::REQUEST_ID_LEN_MAX;
use types::outcome::{Changed, DeleteResult};
use types::{OrderKey, Outcome};

use super::transaction::Change;
use super::{NativeRoutes, json, keys};
use crate::access::{Action, Claim};
use crate::context::RequestContext;
use crate::error::{self, default_message};
use crate::s3::{abortion, evidence, failed_header};

/// What is known of a request.
#[derive(Default, Serialize)]
struct Account {
    /// `done`, or `unknown`: nothing was executed under this id since `since_ms`, and what was before is forgotten.
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    since_ms: Option<u64>,
    /// Status, and code and message of an error, of the answer that was lost.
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
        let claim = Claim::native(context);
        let claim = if key.is_empty() {
            claim.to_bucket(Action::ListBucket, &bucket)
        } else {
            claim.to(Action::GetObject, &bucket, &key)
        };
        self.frontend.catch_up(&bucket, &key).await?;
        self.frontend.admit(&claim).await?;
        let node = &self.frontend.node;
        let found = node.recollect(&bucket, &key, principal, &id).map_err(|error| error::read(&error))?;
        let (account, headers) = match found {
            Recollection::Executed { order, outcome, .. } => {
                let mut headers = evidence(order, node.receipt(order).await.as_deref());
                if let Outcome::Aborted(aborted) = &outcome {
                    headers.extend(failed_header(aborted.part));
                }
                (Account::done(order, outcome), headers)
            }
            Recollection::NotSince(since) => {
                let since_ms = Some(since.unix_ms());
                (Account { state: "unknown", since_ms, ..Account::default() }, HeaderMap::new())
            }
        };
        let mut answer = json(StatusCode::OK, &account)?;
        answer.headers.extend(headers);
        Ok(answer)
    }
}

impl Account {
    fn done(order: OrderKey, outcome: Outcome) -> Self {
        let order = Some(order.to_hex());
        let done = |status: StatusCode| Self { state: "done", status: Some(status.as_u16()), order, ..Self::default() };
        let change = match outcome {
            Outcome::Refused(refusal) => return done(StatusCode::OK).refused(&error::refusal(&refusal)),
            Outcome::Aborted(aborted) => return done(StatusCode::OK).refused(&abortion(&aborted)),
            Outcome::Written(written) => Changed::Written(written),
            Outcome::Deleted(mut results) if results.len() == 1 => match results.remove(0) {
                DeleteResult { refused: Some(refusal), .. } => {
                    return done(StatusCode::OK).refused(&error::refusal(&refusal));
                }
                result => Changed::Deleted(result),
            },
            // Of several keys no more is told: whoever asks may read this one. The request itself, sent again, is answered as it was.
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

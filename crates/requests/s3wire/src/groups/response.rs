//! Reads the response of another group to a request that this node has made itself.

use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use s3s::{Body, S3Error, S3ErrorCode, S3Result, s3_error};
use tokio::time::timeout;

use crate::error::OUTCOME_HEADER;
use crate::error_fields::FIELD;
use crate::limits::{GROUP_RESPONSE_LEN_MAX, GROUP_RESPONSE_TIMEOUT};

/// Reads a whole response. One with an error status becomes that error.
pub async fn read_response(response: Response<Body>) -> S3Result<Response<Bytes>> {
    let (head, body) = expect_success(response).await?.into_parts();
    Ok(Response::from_parts(head, collect(body).await?))
}

/// Turns a response with an error status into that error.
pub async fn expect_success(response: Response<Body>) -> S3Result<Response<Body>> {
    if response.status().is_success() {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    Err(to_error(head.status, &head.headers, &String::from_utf8_lossy(&collect(body).await?)))
}

/// Reads a response whose body is CBOR.
pub async fn decode_response<T: for<'a> minicbor::Decode<'a, ()>>(response: Response<Body>) -> S3Result<Response<T>> {
    let (head, body) = read_response(response).await?.into_parts();
    Ok(Response::from_parts(head, decode(&body)?))
}

/// Decodes the CBOR of another group.
pub fn decode<T: for<'a> minicbor::Decode<'a, ()>>(bytes: &[u8]) -> S3Result<T> {
    minicbor::decode(bytes).map_err(|error| {
        tracing::error!(%error, "a message from another group cannot be read");
        s3_error!(InternalError)
    })
}

/// The error for a response that ends early.
pub fn interrupted() -> S3Error {
    s3_error!(ServiceUnavailable, "The response of another group was interrupted. Please try again.")
}

async fn collect(body: Body) -> S3Result<Bytes> {
    let collected = timeout(GROUP_RESPONSE_TIMEOUT, Limited::new(body, GROUP_RESPONSE_LEN_MAX).collect()).await;
    collected.ok().and_then(Result::ok).map(http_body_util::Collected::to_bytes).ok_or_else(interrupted)
}

/// The headers of an error that describe a refused write or a delete marker.
const RESULT_HEADERS: [&str; 5] =
    ["allow", "x-amz-delete-marker", "x-amz-version-id", "x-entangle-order", "x-entangle-receipt"];

fn to_error(status: StatusCode, headers: &HeaderMap, document: &str) -> S3Error {
    let element = |name: &str| {
        let (text, _) = document.split_once(&format!("<{name}>"))?.1.split_once('<')?;
        Some(quick_xml::escape::unescape(text).ok()?.into_owned())
    };
    let code = element("Code").and_then(|code| S3ErrorCode::from_bytes(code.as_bytes()));
    let mut error = S3Error::new(code.unwrap_or(S3ErrorCode::InternalError));
    error.set_status_code(status);
    if let Some(message) = element("Message") {
        error.set_message(message);
    }
    let kept = headers
        .iter()
        .filter(|(name, _)| **name == FIELD || **name == OUTCOME_HEADER || RESULT_HEADERS.contains(&name.as_str()));
    error.set_headers(kept.map(|(name, value)| (name.clone(), value.clone())).collect());
    error
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::error;
    use crate::error_fields::{ErrorFields as _, number};
    use crate::response::of_error;

    #[tokio::test]
    async fn an_error_keeps_its_code_status_message_and_fields() {
        let sent = error::custom("QuotaExceeded", StatusCode::FORBIDDEN, "a < b & c").field("PartNumber", 7);
        let received = read_response(of_error(sent)).await.unwrap_err();
        assert_eq!((received.code().as_str(), received.message()), ("QuotaExceeded", Some("a < b & c")));
        assert_eq!((received.status_code(), number(&received, "PartNumber")), (Some(StatusCode::FORBIDDEN), Some(7)));
    }
}

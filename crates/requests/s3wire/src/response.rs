//! Error responses, and the headers that every response carries.

use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use s3s::{Body, S3Error};

use crate::error::default_message;
use crate::error_fields;
use crate::request::RequestId;

const REQUEST_ID_HEADER: HeaderName = HeaderName::from_static("x-amz-request-id");
/// An upper bound on the staleness of a read that was not linearizable, in milliseconds.
pub const AGE_HEADER: HeaderName = HeaderName::from_static("x-entangle-age-ms");
const SERVER_NAME: HeaderValue = HeaderValue::from_static("Entangle");

/// The end of every error document from s3s.
const ERROR_END: &str = "</Error>";

/// Converts an error into a response.
pub fn of_error(error: S3Error) -> Response<Body> {
    let status = error.status_code().unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    match printable(error).to_http_response() {
        Ok(response) => response,
        Err(_) => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = status;
            response
        }
    }
}

/// Replaces the control characters in a message that quotes a client. s3s would return an internal error instead.
pub fn printable(mut error: S3Error) -> S3Error {
    let is_forbidden = |character: char| character < ' ' && !matches!(character, '\t' | '\n' | '\r');
    if let Some(message) = error.message().filter(|message| message.contains(is_forbidden)) {
        error.set_message(message.replace(is_forbidden, "\u{fffd}"));
    }
    error
}

/// Adds the request ID and the server name.
pub fn identify(headers: &mut HeaderMap, id: RequestId) {
    if let Ok(id) = HeaderValue::from_str(id.as_str()) {
        headers.insert(REQUEST_ID_HEADER, id);
    }
    headers.insert(header::SERVER, SERVER_NAME);
}

/// A complete error response, for a request that reached no operation.
#[must_use]
pub fn refuse(error: S3Error, method: &Method, path: &str, id: RequestId) -> Response<Body> {
    let mut response = of_error(error);
    complete_error(&mut response, method, path, id);
    identify(response.headers_mut(), id);
    response
}

/// The code in an error document from s3s.
pub fn error_code(response: &Response<Body>) -> Option<String> {
    let body = response.body().bytes()?;
    let text = core::str::from_utf8(&body).ok()?.strip_suffix(ERROR_END)?;
    Some(code_of(text).to_owned())
}

/// Adds the message, the error's own fields, the resource and the request ID to an error document from s3s, and returns its error
/// code. Removes the body where HTTP allows none: for HEAD, and with status 304.
pub fn complete_error(response: &mut Response<Body>, method: &Method, path: &str, id: RequestId) -> Option<String> {
    let fields = error_fields::take(response.headers_mut());
    if response.status() == StatusCode::NOT_MODIFIED {
        *response.body_mut() = Body::empty();
        response.headers_mut().remove(header::CONTENT_TYPE);
        return None;
    }
    let body = response.body().bytes().unwrap_or_default();
    let text = core::str::from_utf8(&body).ok()?.strip_suffix(ERROR_END)?;
    let code = code_of(text);

    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    if *method == Method::HEAD {
        *response.body_mut() = Body::empty();
        return Some(code.to_owned());
    }
    let mut document = text.to_owned();
    if code == "PreconditionFailed" {
        // s3fs reads `<Condition>` to distinguish a file that exists from one that has changed.
        document = document.replace("Message>", "Condition>");
    }
    if !document.contains("<Message>") {
        document.push_str("<Message>");
        document.push_str(&escape(default_message(code)));
        document.push_str("</Message>");
    }
    document.push_str("<Resource>");
    document.push_str(&escape(path));
    document.push_str("</Resource>");
    document.push_str(&fields);
    // AWS has a second, longer ID for its support staff. Some clients expect the element.
    document.push_str("<HostId>");
    document.push_str(id.as_str());
    document.push_str("</HostId><RequestId>");
    document.push_str(id.as_str());
    document.push_str("</RequestId>");
    document.push_str(ERROR_END);
    *response.body_mut() = Body::from(document);
    response.headers_mut().remove(header::CONTENT_LENGTH);
    Some(code.to_owned())
}

fn code_of(document: &str) -> &str {
    document.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>")).map_or("", |(code, _)| code)
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('\'', "&apos;").replace('"', "&quot;")
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::error;
    use crate::request::RequestIds;
    use s3s::{S3ErrorCode, s3_error};

    fn id() -> RequestId {
        RequestIds::new(1).draw()
    }

    fn document(response: &Response<Body>) -> String {
        String::from_utf8(response.body().bytes().unwrap().to_vec()).unwrap()
    }

    #[test]
    fn errors_name_resource_request_and_reason() {
        let response = refuse(s3_error!(NoSuchKey), &Method::GET, "/b/a&b", id());
        assert_eq!(response.status(), 404);
        let text = document(&response);
        for part in [
            "<Code>NoSuchKey</Code>",
            "<Message>The specified key does not exist.</Message>",
            "<Resource>/b/a&amp;b</Resource>",
            &format!("<RequestId>{}</RequestId></Error>", id().as_str()),
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert_eq!(response.headers()["x-amz-request-id"], id().as_str());
        assert_eq!(response.headers()["content-type"], "application/xml");
    }

    #[test]
    fn a_failed_condition_is_named() {
        let response = refuse(error::precondition("If-None-Match"), &Method::PUT, "/b/k", id());
        let text = document(&response);
        assert_eq!(response.status(), 412);
        let wanted = "<Code>PreconditionFailed</Code><Condition>If-None-Match</Condition><Message>At least one of the \
                      pre-conditions you specified did not hold</Message><Resource>";
        assert!(text.contains(wanted), "{text}");
    }

    #[test]
    fn heads_and_304_have_no_body() {
        let response = refuse(s3_error!(NoSuchKey), &Method::HEAD, "/b/k", id());
        assert_eq!(document(&response), "");
        let response = refuse(S3Error::new(S3ErrorCode::NotModified), &Method::GET, "/b/k", id());
        assert_eq!((response.status().as_u16(), document(&response).as_str()), (304, ""));
        assert!(!response.headers().contains_key("content-type"));
    }
}

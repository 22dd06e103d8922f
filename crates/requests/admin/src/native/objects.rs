//! The native route for objects. It rewrites the URL and runs the S3 operation, so access checks, headers and responses are those of
//! S3.

use access::RequestContext;
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{Method, Uri};
use percent_encoding::{percent_decode_str, utf8_percent_encode};
use s3s::{S3Result, s3_error};
use s3wire::names::is_readable_name;
use s3wire::request::PATH_ESCAPES;

const PREFIX: &str = "/_entangle/v1/o/";

/// The S3 parameters that the route accepts. Any other would select a different S3 operation.
const PARAMETERS: [&str; 2] = ["versionId", "partNumber"];

/// Rewrites a request for the native object route into the S3 request that it stands for. Leaves any other request unchanged.
pub fn rewrite_object_request(head: &mut Parts, context: &RequestContext) -> S3Result<()> {
    let Some(object) = head.uri.path().strip_prefix(PREFIX) else { return Ok(()) };
    // The S3 operation replaces this name, if the request gets that far.
    context.set_operation("NativeObject");
    if context.caller.is_anonymous() {
        return Err(s3_error!(AccessDenied));
    }
    if !matches!(head.method, Method::GET | Method::HEAD | Method::PUT | Method::DELETE) {
        return Err(s3_error!(MethodNotAllowed));
    }
    head.uri = match (head.uri.query(), object.split_once('/')) {
        // The usual case needs no decoding: the rest of the path is already the S3 path.
        (None, Some((bucket, key))) if is_readable_name(bucket) && !key.is_empty() => {
            PathAndQuery::try_from(&head.uri.path()[PREFIX.len() - 1..]).map_err(|_| s3_error!(InvalidURI))?.into()
        }
        (query, _) => address(object, query.unwrap_or_default())?,
    };
    Ok(())
}

/// The S3 URL of the object. The key may also be passed as `?key=`.
fn address(object: &str, query: &str) -> S3Result<Uri> {
    let (bucket, key) = object.split_once('/').unwrap_or((object, ""));
    let mut key = percent_decode_str(key).decode_utf8().map_err(|_| s3_error!(InvalidURI))?.into_owned();
    let mut parameters = form_urlencoded::Serializer::new(String::new());
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        if name == "key" && key.is_empty() {
            key = value.into_owned();
        } else if PARAMETERS.contains(&&*name) {
            parameters.append_pair(&name, &value);
        } else if !name.to_ascii_lowercase().starts_with("x-amz-") {
            return Err(s3_error!(
                InvalidArgument,
                "There is no parameter {name} on this route; the S3 API supports more parameters."
            ));
        }
    }
    if !is_readable_name(bucket) {
        return Err(s3_error!(InvalidBucketName));
    }
    if key.is_empty() {
        return Err(s3_error!(InvalidURI, "The path must be /_entangle/v1/o/, a bucket, a slash, and a key."));
    }
    let target = format!("/{bucket}/{}?{}", utf8_percent_encode(&key, PATH_ESCAPES), parameters.finish());
    target.parse().map_err(|_| s3_error!(InvalidURI))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn an_address_names_an_object_and_nothing_else() {
        let of = |object: &str, query: &str| {
            address(object, query).map(|uri| uri.to_string()).map_err(|error| error.code().as_str().to_owned())
        };
        assert_eq!(of("bkt/a%20b/c+d", ""), Ok("/bkt/a%20b/c%2Bd?".to_owned()));
        assert_eq!(of("bkt//a/../b/", "versionId=x%26acl"), Ok("/bkt//a/../b/?versionId=x%26acl".to_owned()));
        assert_eq!(of("bkt", "key=a%3Facl%26b"), Ok("/bkt/a%3Facl%26b?".to_owned()));
        assert_eq!(of("bkt/k", "X-Amz-Signature=0&partNumber=1"), Ok("/bkt/k?partNumber=1".to_owned()));
        for (object, query, code) in [
            ("bkt", "", "InvalidURI"),
            ("bkt/", "", "InvalidURI"),
            ("", "key=k", "InvalidBucketName"),
            ("/bkt/k", "", "InvalidBucketName"),
            ("b%6Bt/k", "", "InvalidBucketName"),
            ("_entangle/v1/o/bkt/k", "", "InvalidBucketName"),
            ("bkt/%FF", "", "InvalidURI"),
            ("bkt/k", "acl", "InvalidArgument"),
            ("bkt/k", "tagging=", "InvalidArgument"),
            ("bkt/k", "uploadId=1&partNumber=1", "InvalidArgument"),
            ("bkt/k", "key=other", "InvalidArgument"),
        ] {
            assert_eq!(of(object, query), Err(code.to_owned()), "{object}?{query}");
        }
    }
}

//! Objects by their native route: what S3 does to one object, under a path that names nothing else. Once the signature is checked, the
//! request goes to the operation of S3 as if it had come there, so that the rules, the headers and the answers are the same.

use std::sync::Arc;

use http::{Method, Request, Uri, header};
use percent_encoding::{percent_decode_str, utf8_percent_encode};
use s3s::dto::PutObjectInput;
use s3s::header::{
    X_AMZ_CHECKSUM_CRC64NVME, X_AMZ_CHECKSUM_TYPE, X_AMZ_OBJECT_SIZE, X_AMZ_SERVER_SIDE_ENCRYPTION, X_AMZ_VERSION_ID,
};
use s3s::{Body, S3, S3Error, S3Request, S3Response, S3Result, s3_error};
use types::limits::KEY_LEN_MAX;

use super::NativeRoutes;
use crate::access::{Action, Claim};
use crate::context::RequestContext;
use crate::names::is_bucket_name;
use crate::request::PATH_ESCAPES;

/// The parameters that there are, beside `key` and those of a presigned URL. Others turn a request into another operation.
const PARAMETERS: [&str; 2] = ["versionId", "partNumber"];
/// Headers that ask for no right, and that `PutObject` does not take from what s3s has read.
const PLAIN_HEADERS: [&str; 8] = [
    "accept",
    "accept-encoding",
    "connection",
    "content-length",
    "host",
    "user-agent",
    "x-amz-content-sha256",
    "x-amz-date",
];

impl NativeRoutes {
    /// `object` is `bucket/key` as it stands in the path.
    pub(super) async fn object(
        &self,
        context: &Arc<RequestContext>,
        request: S3Request<Body>,
        object: &str,
    ) -> S3Result<S3Response<Body>> {
        if !matches!(request.method, Method::GET | Method::HEAD | Method::PUT | Method::DELETE) {
            return Err(s3_error!(MethodNotAllowed));
        }
        if let Some((bucket, key)) = plain_put(&request, object).filter(|_| context.aside.is_plain()) {
            return self.put(context, request, bucket, key).await;
        }
        let uri = address(object, request.uri.query().unwrap_or_default())?;
        if request.credentials.is_none() {
            return Err(s3_error!(AccessDenied));
        }
        Box::pin(self.pass_on(context, request, uri)).await
    }

    /// A [`plain_put`] is the same operation, but has nothing that s3s would have to read a second time.
    async fn put(
        &self,
        context: &RequestContext,
        request: S3Request<Body>,
        bucket: &str,
        key: String,
    ) -> S3Result<S3Response<Body>> {
        let asker = Claim::native(context);
        let claim = asker.to(Action::PutObject, bucket, &key);
        context.set_target(bucket, Some(&key));
        self.frontend.admit(&claim).await?;
        context.set_claim(claim);
        let input = |_| PutObjectInput { bucket: bucket.to_owned(), key, ..PutObjectInput::default() };
        let S3Response { output, mut headers, .. } = S3::put_object(&self.frontend, request.map_input(input)).await?;
        let (etag, size) =
            (output.e_tag.map(|tag| format!("\"{}\"", tag.value())), output.size.map(|len| len.to_string()));
        for (name, value) in [
            (header::ETAG, etag.as_deref()),
            (X_AMZ_OBJECT_SIZE, size.as_deref()),
            (X_AMZ_VERSION_ID, output.version_id.as_deref()),
            (X_AMZ_CHECKSUM_CRC64NVME, output.checksum_crc64nvme.as_deref()),
            (X_AMZ_CHECKSUM_TYPE, output.checksum_type.as_ref().map(|kind| kind.as_str())),
            (X_AMZ_SERVER_SIDE_ENCRYPTION, output.server_side_encryption.as_ref().map(|kind| kind.as_str())),
        ] {
            if let Some(value) = value {
                headers.insert(name, value.parse().map_err(S3Error::internal_error)?);
            }
        }
        Ok(S3Response::with_headers(Body::empty(), headers))
    }

    /// Hands a request to S3's own operations under another address.
    async fn pass_on(
        &self,
        context: &Arc<RequestContext>,
        request: S3Request<Body>,
        uri: Uri,
    ) -> S3Result<S3Response<Body>> {
        let mut inner = Request::new(request.input);
        *inner.method_mut() = request.method;
        *inner.uri_mut() = uri;
        *inner.headers_mut() = request.headers;
        inner.extensions_mut().insert(Arc::clone(context));
        let answer = self.objects.call(inner).await.map_err(crate::edge::unserved)?;
        let (head, body) = answer.into_parts();
        Ok(S3Response { output: body, status: Some(head.status), headers: head.headers, extensions: head.extensions })
    }
}

/// Bucket and key, if an access key puts an object and asks for nothing else: no condition, no metadata, no checksum of its own.
fn plain_put<'a>(request: &S3Request<Body>, object: &'a str) -> Option<(&'a str, String)> {
    let is_plain = |name: &str| PLAIN_HEADERS.contains(&name) || name.starts_with("x-entangle-");
    let is_put = request.method == Method::PUT && request.credentials.is_some() && request.uri.query().is_none();
    if !is_put || !request.headers.keys().all(|name| is_plain(name.as_str())) {
        return None;
    }
    let (bucket, key) = object.split_once('/')?;
    let key = percent_decode_str(key).decode_utf8().ok()?;
    (is_bucket_name(bucket) && (1..=KEY_LEN_MAX).contains(&key.len())).then(|| (bucket, key.into_owned()))
}

/// Where S3 has the object. A key that makes the path longer than S3's limit for keys can be given as `?key=` instead.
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
    if !is_bucket_name(bucket) {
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

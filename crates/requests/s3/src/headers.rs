//! Request headers: the metadata that is stored with an object, and the options of a write.

use http::{HeaderMap, HeaderName, HeaderValue, header};
use node::Wait;
use s3s::dto::ObjectOwnership;
use s3s::{S3Result, s3_error};
use s3wire::error_fields::ErrorFields as _;
use s3wire::request::{find, header_text};
use types::attributes::{CannedAcl, Ownership};
use types::limits::{SYSTEM_METADATA_LEN_MAX, USER_METADATA_LEN_MAX};
use types::object::Metadata;

use crate::unimplemented;

/// Refuses encryption and public ACLs. The operations that apply them have removed their headers before this check.
pub(crate) fn refuse_unapplied(headers: &HeaderMap) -> S3Result<()> {
    for (name, value) in headers {
        match name.as_str() {
            name @ "x-amz-server-side-encryption" => {
                return Err(s3_error!(InvalidArgument, "{name} header is not supported for this operation.")
                    .argument(name, header_text(value)));
            }
            name @ ("x-amz-server-side-encryption-aws-kms-key-id" | "x-amz-server-side-encryption-context")
                if !value.is_empty() =>
            {
                let error = s3_error!(
                    InvalidArgument,
                    "{name} needs x-amz-server-side-encryption: aws:kms, on a request that writes an object."
                );
                return Err(error.argument(name, header_text(value)));
            }
            name @ "x-amz-acl" if !matches!(value.as_bytes(), b"private" | b"bucket-owner-full-control") => {
                return Err(unimplemented::header(name).field("Header", name));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Whether one of MinIO's SDKs or `mc` has sent the request. Where MinIO and AWS contradict each other, they get MinIO's behaviour.
pub(crate) fn is_from_minio_sdk(headers: &HeaderMap) -> bool {
    find(headers, "user-agent").is_some_and(|agent| agent.as_bytes().starts_with(b"MinIO ("))
}

/// The stage that a write must reach before the response is sent: `x-entangle-wait`.
pub(crate) fn wait(headers: &HeaderMap) -> S3Result<Wait> {
    match find(headers, "x-entangle-wait").map(HeaderValue::as_bytes) {
        None | Some(b"commit") => Ok(Wait::Commit),
        Some(b"included") => Ok(Wait::Included),
        Some(b"witnessed") => Ok(Wait::Witnessed),
        Some(_) => Err(s3_error!(InvalidArgument, "x-entangle-wait must be commit, included or witnessed")),
    }
}

/// The metadata to store with an object. `user` is the user metadata as s3s decoded it.
pub(crate) fn metadata(headers: &HeaderMap, user: Option<s3s::dto::Metadata>) -> S3Result<Metadata> {
    let text = |name: HeaderName| headers.get(name).map(|value| header_text(value).into_owned());
    let mut user: Vec<(String, String)> = user.into_iter().flatten().collect();
    user.sort_unstable();
    let user_len: usize = user.iter().map(|(name, value)| name.len() + value.len()).sum();
    if user_len > USER_METADATA_LEN_MAX {
        return Err(too_large(user_len, USER_METADATA_LEN_MAX));
    }
    let metadata = Metadata {
        content_type: text(header::CONTENT_TYPE).filter(|value| !value.is_empty()),
        content_encoding: headers
            .get(header::CONTENT_ENCODING)
            .and_then(|value| without_aws_chunked(&header_text(value))),
        content_disposition: text(header::CONTENT_DISPOSITION),
        content_language: text(header::CONTENT_LANGUAGE),
        cache_control: text(header::CACHE_CONTROL),
        expires: text(header::EXPIRES),
        website_redirect: text(s3s::header::X_AMZ_WEBSITE_REDIRECT_LOCATION),
        user,
    };
    let system_len: usize = metadata.system().map(String::len).sum();
    if system_len > SYSTEM_METADATA_LEN_MAX {
        return Err(too_large(system_len, SYSTEM_METADATA_LEN_MAX));
    }
    if let Some(redirect) = &metadata.website_redirect
        && !["/", "http://", "https://"].iter().any(|start| redirect.starts_with(start))
    {
        return Err(s3_error!(
            InvalidArgument,
            "The website redirect location must have a prefix of 'http://' or 'https://' or '/'."
        ));
    }
    Ok(metadata)
}

fn too_large(len: usize, len_max: usize) -> s3s::S3Error {
    s3_error!(MetadataTooLarge).field("Size", len).field("MaxSizeAllowed", len_max)
}

/// `aws-chunked` describes the transfer, not the stored object.
fn without_aws_chunked(value: &str) -> Option<String> {
    if value == "aws-chunked" {
        return None;
    }
    if !value.to_ascii_lowercase().contains("aws-chunked") {
        return Some(value.to_owned()).filter(|value| !value.is_empty());
    }
    let left: Vec<&str> =
        value.split(',').map(str::trim).filter(|coding| !coding.eq_ignore_ascii_case("aws-chunked")).collect();
    Some(left.join(",")).filter(|value| !value.is_empty())
}

/// Parses the value of `ObjectOwnership` or `x-amz-object-ownership`.
pub(crate) fn ownership(text: &str) -> Option<Ownership> {
    match text {
        ObjectOwnership::BUCKET_OWNER_ENFORCED => Some(Ownership::Enforced),
        ObjectOwnership::BUCKET_OWNER_PREFERRED => Some(Ownership::Preferred),
        ObjectOwnership::OBJECT_WRITER => Some(Ownership::Writer),
        _ => None,
    }
}

/// The ACL that a header names.
pub(crate) fn canned_acl(header: &HeaderValue) -> S3Result<CannedAcl> {
    match header.as_bytes() {
        // The bucket owner always owns the objects, and the AWS services behind the last two names do not exist here.
        b"private" | b"bucket-owner-full-control" | b"bucket-owner-read" | b"aws-exec-read" | b"log-delivery-write" => {
            Ok(CannedAcl::Private)
        }
        b"public-read" => Ok(CannedAcl::PublicRead),
        b"public-read-write" => Ok(CannedAcl::PublicReadWrite),
        b"authenticated-read" => Ok(CannedAcl::AuthenticatedRead),
        other => Err(s3_error!(InvalidArgument, "x-amz-acl is not a canned ACL")
            .argument("x-amz-acl", String::from_utf8_lossy(other))),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    #[test]
    fn aws_chunked_is_not_kept() {
        for (given, kept) in [
            ("aws-chunked", None),
            ("aws-chunked,gzip", Some("gzip")),
            ("gzip, aws-chunked", Some("gzip")),
            ("gzip", Some("gzip")),
            ("gzip, br", Some("gzip, br")),
        ] {
            let kept_now = metadata(&headers(&[("content-encoding", given)]), None).unwrap().content_encoding;
            assert_eq!(kept_now.as_deref(), kept, "{given}");
        }
    }

    #[test]
    fn metadata_is_sorted_and_bounded() {
        let user = |len: usize| {
            Some([("b".to_owned(), "x".repeat(len)), ("a".to_owned(), "y".to_owned())].into_iter().collect())
        };
        let kept = metadata(&HeaderMap::new(), user(2)).unwrap();
        assert_eq!(kept.user[0].0, "a");
        assert!(metadata(&HeaderMap::new(), user(USER_METADATA_LEN_MAX - 3)).is_ok());
        let error = metadata(&HeaderMap::new(), user(USER_METADATA_LEN_MAX - 2)).unwrap_err();
        assert_eq!(error.code().as_str(), "MetadataTooLarge");
        let long = headers(&[("cache-control", &"x".repeat(SYSTEM_METADATA_LEN_MAX + 1))]);
        assert!(metadata(&long, None).is_err());
        assert!(metadata(&headers(&[("x-amz-website-redirect-location", "javascript:x")]), None).is_err());
    }

    #[test]
    fn waits() {
        assert_eq!(wait(&HeaderMap::new()).unwrap(), Wait::Commit);
        assert_eq!(wait(&headers(&[("x-entangle-wait", "included")])).unwrap(), Wait::Included);
        assert_eq!(wait(&headers(&[("x-entangle-wait", "witnessed")])).unwrap(), Wait::Witnessed);
        assert_eq!(wait(&headers(&[("x-entangle-wait", "x")])).unwrap_err().code().as_str(), "InvalidArgument");
    }
}

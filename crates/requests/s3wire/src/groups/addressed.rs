//! The bucket and the key of a request, read from its head before anything has verified or normalized it.

use http::request::Parts;
use percent_encoding::percent_decode_str;

use crate::host::Domains;
use crate::names::{is_bucket_name, split_alias};
use crate::request::{Query, host};

const NATIVE_OBJECTS: &str = "/_entangle/v1/o/";

/// What an S3 request or a request for the native object route addresses.
#[derive(Debug, PartialEq, Eq)]
pub struct Addressed {
    /// The bucket itself, also if the request has an alias of it.
    pub bucket: String,
    /// Empty in a request for the bucket.
    pub key: String,
    /// The request names a snapshot or a time in place of the bucket.
    pub is_alias: bool,
}

impl Addressed {
    /// `None` if the request names no valid bucket.
    pub fn of(head: &Parts, domains: &Domains) -> Option<Self> {
        Self::of_path(head, head.uri.path(), domains)
    }

    /// The same with `path` in place of the request's own.
    pub fn of_path(head: &Parts, path: &str, domains: &Domains) -> Option<Self> {
        let host_bucket = host(head).and_then(|host| domains.bucket(host));
        let native = path.strip_prefix(NATIVE_OBJECTS).filter(|_| host_bucket.is_none());
        let path = percent_decode_str(native.or_else(|| path.strip_prefix('/'))?).decode_utf8().ok()?;
        let (name, key) = match &host_bucket {
            Some(bucket) => (bucket.as_str(), &*path),
            None => path.split_once('/').unwrap_or((&path, "")),
        };
        let key = match key {
            "" if native.is_some() => Query::of(&head.uri).get("key").unwrap_or_default().to_owned(),
            key => key.to_owned(),
        };
        let aliased = split_alias(name).map(|(bucket, _)| bucket);
        let bucket = Some(aliased.unwrap_or(name)).filter(|bucket| is_bucket_name(bucket))?;
        Some(Self { bucket: bucket.to_owned(), key, is_alias: aliased.is_some() })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_an_object_has_one_address() {
        let domains = Domains::new(&["s3.test".to_owned()]).unwrap();
        let of = |host: &str, target: &str| {
            let head = http::Request::get(target).header("host", host).body(()).unwrap().into_parts().0;
            Addressed::of(&head, &domains).map(|found| format!("{} {}", found.bucket, found.key))
        };
        for (host, target) in [
            ("s3.test", "/photos/a%20b/c"),
            ("photos.s3.test:9000", "/a%20b%2Fc?versionId=null"),
            ("photos--v1-s3alias.s3.test", "/a%20b/c"),
            ("localhost", "/_entangle/v1/o/photos/a%20b/c"),
            ("localhost", "/_entangle/v1/o/photos?key=a+b/c"),
        ] {
            assert_eq!(of(host, target).unwrap(), "photos a b/c", "{host} {target}");
        }
        assert_eq!(of("localhost", "/photos/").unwrap(), "photos ");
        for target in ["/", "/_entangle/v1/status", "/Photos/a", "/photos/%FF"] {
            assert_eq!(of("localhost", target), None, "{target}");
        }
    }
}

//! Requests between authentication and s3s: what they address, and their normal form.
//!
//! Clients send S3 in many spellings. [`normalize`] rewrites the head and [`xml::normalize`] the document into the one spelling
//! that s3s and the operations read, so that no operation has to know the others.

pub mod dates;
mod grants;
mod id;
mod normalize;
pub mod xml;

use std::borrow::Cow;

use http::header::HOST;
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str};
use smallvec::SmallVec;

use crate::host::Domains;
use crate::names::NATIVE_SEGMENT;
pub use grants::{ALL_USERS, grants_to_canned};
pub use id::{RequestId, RequestIds};
pub use normalize::{RemovedHeaders, normalize};

/// What AWS escapes in the name or value of a query parameter.
pub const QUERY_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// What AWS escapes in a path.
pub const PATH_ESCAPES: &AsciiSet = &QUERY_ESCAPES.remove(b'/');

/// The decoded query parameters, in the order of the URL.
#[derive(Debug, Default)]
pub struct Query {
    /// All names and values, one after the other.
    text: String,
    /// For each parameter: where its name starts, where its value starts, and where its value ends.
    bounds: SmallVec<[usize; 3], 2>,
}

impl Query {
    /// Decodes the query of `uri`.
    pub fn of(uri: &Uri) -> Self {
        let sent = uri.query().unwrap_or_default();
        let mut query = Self { text: String::with_capacity(sent.len()), bounds: SmallVec::new() };
        for (name, value) in form_urlencoded::parse(sent.as_bytes()) {
            let start = query.text.len();
            query.text.push_str(&name);
            query.text.push_str(&value);
            query.bounds.push([start, start + name.len(), query.text.len()]);
        }
        query
    }

    /// The first value of a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.pairs().find(|(found, _)| *found == name).map(|(_, value)| value)
    }

    /// All names and values.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.bounds.iter().map(move |&[name, value, end]| (&self.text[name..value], &self.text[value..end]))
    }
}

/// What the host and the path of a request name.
#[derive(Debug)]
pub struct Address {
    /// The bucket in the host, with virtual-hosted addressing.
    pub host_bucket: Option<String>,
    /// What the path names.
    pub resource: Resource,
}

/// The kind of resource that a request addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// The root path.
    Service,
    /// A bucket.
    Bucket,
    /// An object.
    Object,
    /// `/_entangle/v1/o/...`
    NativeObject,
    /// Any other native route.
    Native,
}

impl Address {
    /// Classifies a request. A host under one of `domains` names a bucket.
    pub fn of(head: &Parts, domains: &Domains) -> Self {
        let host_bucket = host(head).and_then(|host| domains.bucket(host));
        let path = percent_decode_str(head.uri.path()).decode_utf8_lossy();
        let path = path.strip_prefix('/').unwrap_or(&path);
        let resource = match (&host_bucket, path.split_once('/').unwrap_or((path, ""))) {
            (Some(_), _) if path.is_empty() => Resource::Bucket,
            (Some(_), _) => Resource::Object,
            (None, (NATIVE_SEGMENT, route)) if route.starts_with("v1/o/") => Resource::NativeObject,
            (None, (NATIVE_SEGMENT, _)) => Resource::Native,
            (None, ("", "")) => Resource::Service,
            (None, (_, "")) => Resource::Bucket,
            (None, _) => Resource::Object,
        };
        Self { host_bucket, resource }
    }

    /// Whether the path is under `/_entangle`.
    pub fn is_native(&self) -> bool {
        matches!(self.resource, Resource::Native | Resource::NativeObject)
    }

    /// Whether the body is a document (XML or JSON) that is read whole. Other bodies are object data, which is streamed, or are ignored.
    pub fn takes_document(&self, method: &Method, query: &Query) -> bool {
        let is_subresource =
            || ["acl", "legal-hold", "retention", "tagging"].iter().any(|name| query.get(name).is_some());
        match (method, self.resource) {
            (_, Resource::NativeObject | Resource::Service) => false,
            (&Method::PUT, Resource::Object) => is_subresource(),
            (&Method::PUT | &Method::POST, _) => true,
            _ => false,
        }
    }
}

/// The first value of a header whose `name` is in lower case. A request has few headers, so comparing their names is faster than
/// `HeaderMap::get`, which parses and hashes `name`.
pub fn find<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a HeaderValue> {
    // Most headers that are looked up are absent, and iterating over the names alone is cheaper.
    headers.get(headers.keys().find(|sent| sent.as_str() == name)?)
}

/// Whether CloudFront adds this header on the way to its origin, after the client has signed. Nothing evaluates such a header. The
/// headers of other CDNs do not start with `x-amz-`, and so need no signature anyway.
pub fn is_added_by_cdn(name: &str) -> bool {
    name.starts_with("x-amz-cf-")
}

/// A header value as text. Invalid UTF-8 is replaced.
pub fn header_text(value: &HeaderValue) -> Cow<'_, str> {
    // `from_utf8` checks ASCII a word at a time, and `from_utf8_lossy` a byte at a time.
    let bytes = value.as_bytes();
    core::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

/// The host of a request: the header, or the authority in HTTP/2.
pub fn host(head: &Parts) -> Option<&str> {
    let header = head.headers.get(HOST).and_then(|host| host.to_str().ok());
    header.or_else(|| head.uri.authority().map(Authority::as_str))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded_and_keep_their_order() {
        let query = Query::of(&Uri::from_static("/b?acl&%C3%BC=a+b&=%FF&acl=2"));
        assert_eq!(query.pairs().collect::<Vec<_>>(), [("acl", ""), ("ü", "a b"), ("", "\u{fffd}"), ("acl", "2")]);
        assert_eq!((query.get("acl"), query.get("a")), (Some(""), None));
        assert_eq!(Query::of(&Uri::from_static("/b")).pairs().count(), 0);
    }

    #[test]
    fn the_first_value_of_a_header_is_found() {
        let mut headers = HeaderMap::new();
        headers.append("x-amz-meta-a", HeaderValue::from_bytes(b"a\xff").unwrap());
        headers.append("x-amz-meta-a", HeaderValue::from_static("second"));
        assert_eq!(header_text(find(&headers, "x-amz-meta-a").unwrap()), "a\u{fffd}");
        assert!(find(&headers, "x-amz-meta").is_none());
    }
}

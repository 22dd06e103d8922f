//! The requests to the other store. Each waits for its turn at the [`gate`], and for the source's confirmation.

mod gate;
mod keys;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::replication::StoreSettings;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use client::xml::Element;
use client::{Client, Credentials, Endpoint, List, Options, Payload, Request};
use http::header::RANGE;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use md5::{Digest as _, Md5};
use node::Node;
use node::pacing::RateLimit;
use time::OffsetDateTime;
use time::format_description::well_known::{Rfc2822, Rfc3339};
use tokio::sync::OnceCell;
use types::notify::Target;
use types::replication::SOURCE_HEADER;

use crate::failure::{Failure, Kind};
use crate::headers;
use crate::source::Source;
use gate::{Gate, Place};

const PARALLEL_DEFAULT: u32 = 64;
const PARALLEL_MAX: u32 = 256;
/// A lower rate would leave a connection idle until the store closes it.
const RATE_MIN: u64 = 64 * 1024;
/// For the head of a response, and for each piece of a body in either direction.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A page of a listing with the longest keys, percent-encoded.
const DOCUMENT_LEN_MAX: usize = 8 << 20;

/// The connections to one target, which all its buckets share.
pub(crate) struct Store {
    pub(crate) client: Client,
    pub(crate) rate: RateLimit,
    pub(crate) has_tags: bool,
    pub(crate) parallel: u32,
    gate: Gate,
    /// Its `Server` header.
    server: OnceCell<String>,
    /// When its buckets were created, in Unix milliseconds; empty if the key may not list them.
    created: OnceCell<HashMap<String, u64>>,
}

impl Store {
    /// Checks the settings. It does not connect. No error quotes a secret.
    pub(crate) fn new(endpoint: Endpoint, settings: &StoreSettings) -> Result<Arc<Self>, String> {
        let parallel = settings.parallel.unwrap_or(PARALLEL_DEFAULT);
        let region = settings.signing_region.as_deref().or_else(|| amazon_region(&endpoint)).unwrap_or("us-east-1");
        let is_word = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/');
        let checks = [
            ((1..=PARALLEL_MAX).contains(&parallel), "the requests in flight are 1 to 256"),
            (settings.rate.is_none_or(|rate| rate >= RATE_MIN), "the rate is at least 64 KiB a second"),
            (is_word(&settings.access_key) && !settings.secret_key.0.is_empty(), "the access key is not valid"),
            (is_word(region), "the signing region is not valid"),
            (settings.ca.is_none() || endpoint.is_https(), "a CA needs a URL with https://"),
        ];
        if let Some((_, reason)) = checks.into_iter().find(|(holds, _)| !holds) {
            return Err(reason.to_owned());
        }
        let credentials = Some(Credentials::new(&settings.access_key, &settings.secret_key.0));
        let options = Options { credentials, region: region.to_owned(), timeout: TIMEOUT, ..Options::new(endpoint) };
        let client = match &settings.ca {
            Some(pem) => Client::with_certificates(options, pem),
            None => Client::new(options),
        };
        Ok(Arc::new(Self {
            client: client.map_err(|error| error.to_string())?,
            rate: RateLimit::new(settings.rate),
            has_tags: !settings.no_tags,
            parallel,
            gate: Gate::new(parallel),
            server: OnceCell::new(),
            created: OnceCell::new(),
        }))
    }

    /// Decrypts the settings of a target.
    pub(crate) fn open(node: &Node, target: &Target) -> Result<Arc<Self>, String> {
        let text = node.open_secret(&sealed_as(&target.name), &target.sealed).map_err(|error| error.to_string())?;
        // The parser's message could quote a secret.
        let settings = serde_json::from_str(text.expose())
            .map_err(|_| "this member's build cannot read the settings of the target".to_owned())?;
        Self::new(target.address.parse().map_err(|error: client::EndpointError| error.to_string())?, &settings)
    }
}

/// No access key ID has a slash, so the settings of a target cannot be opened as the secret of a key.
pub(crate) fn sealed_as(name: &str) -> String {
    format!("target/{name}")
}

/// The bucket that holds a copy.
pub(crate) struct Remote {
    pub(crate) store: Arc<Store>,
    pub(crate) bucket: String,
    /// The value of [`SOURCE_HEADER`].
    mark: String,
    /// `None` for the test of a target, which sends no object.
    source: Option<Arc<Source>>,
}

/// What a HEAD says of an object in the copy.
pub(crate) struct Head {
    pub(crate) headers: HeaderMap,
    pub(crate) len: Option<u64>,
    /// Without quotes.
    pub(crate) etag: String,
    /// Rounded down to seconds.
    pub(crate) modified_ms: Option<u64>,
}

/// The right to send one request.
pub(crate) struct Pass<'a> {
    remote: &'a Remote,
    place: Place<'a>,
}

impl Remote {
    pub(crate) fn of(store: Arc<Store>, source: &Arc<Source>) -> Self {
        let remote = Self::for_test(store, &source.node, &source.pair.target, &source.pair.bucket);
        Self { source: Some(Arc::clone(source)), ..remote }
    }

    pub(crate) fn for_test(store: Arc<Store>, node: &Node, target: &Target, bucket: &str) -> Self {
        let mark = format!("{}/{bucket}", node.cluster());
        Self { store, bucket: target.bucket_for(bucket).to_owned(), mark, source: None }
    }

    pub(crate) async fn enter(&self) -> Pass<'_> {
        Pass { remote: self, place: self.store.gate.enter().await }
    }

    pub(crate) async fn call(&self, request: Request) -> Result<(HeaderMap, Bytes), Failure> {
        self.enter().await.call(request).await
    }

    pub(crate) fn request(&self, method: Method, key: &str) -> Request {
        Request::new(method, format!("/{}/{key}", self.bucket))
    }

    /// `None` if the copy has no such object, or a proxy finds no store. Use it only where a write follows.
    pub(crate) async fn head(&self, key: &str) -> Result<Option<Head>, Failure> {
        self.look_up(key, false).await
    }

    /// `None` only if the store itself says so.
    pub(crate) async fn head_surely(&self, key: &str) -> Result<Option<Head>, Failure> {
        self.look_up(key, true).await
    }

    /// `None` if the store has no such version, or does not say.
    pub(crate) async fn etag_of_version(&self, key: &str, version: &str) -> Result<Option<String>, Failure> {
        match self.call(self.request(Method::HEAD, key).query("versionId", version)).await {
            Ok((headers, _)) => Ok(Some(Head::of(headers).etag)),
            Err(failure) if failure.kind == Kind::Refused || failure.status() == Some(404) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    async fn look_up(&self, key: &str, needs_proof: bool) -> Result<Option<Head>, Failure> {
        let failure = match self.call(self.request(Method::HEAD, key)).await {
            Ok((headers, _)) => return Ok(Some(Head::of(headers))),
            Err(failure) if failure.status() == Some(404) && !needs_proof => return Ok(None),
            Err(failure) if failure.status() == Some(404) || failure.kind == Kind::Refused => failure,
            Err(failure) => return Err(failure),
        };
        // The response to a HEAD has no error code, which says whether the key or the target is at fault.
        match self.call(self.request(Method::GET, key).header(RANGE, HeaderValue::from_static("bytes=0-0"))).await {
            Err(explained) if explained.is_absent() => Ok(None),
            Err(explained) if explained.status() == failure.status() => Err(explained),
            Err(other) if other.kind != Kind::Refused => Err(other),
            _ => Err(Failure::new(Kind::Passing, failure.to_string())),
        }
    }

    /// The tags of an object, in the order of their keys.
    pub(crate) async fn tags(&self, key: &str) -> Result<Vec<(String, String)>, Failure> {
        let body = match self.call(self.request(Method::GET, key).query("tagging", "")).await {
            Err(failure) if failure.status() == Some(501) || failure.is_absent() => return Ok(Vec::new()),
            response => response?.1,
        };
        let pair = |tag: &Element| ["Key", "Value"].map(|name| tag.value(name).unwrap_or_default().to_owned()).into();
        let mut tags: Vec<(String, String)> = Element::parse(&body)?.items("TagSet").iter().map(pair).collect();
        tags.sort_unstable();
        Ok(tags)
    }

    pub(crate) async fn put_tags(&self, key: &str, tags: &[(String, String)]) -> Result<(), Failure> {
        let request = if tags.is_empty() {
            self.request(Method::DELETE, key)
        } else {
            let body = headers::tagging_document(tags);
            with_md5(self.request(Method::PUT, key), Md5::digest(&body).into()).body(body)
        };
        self.call(request.query("tagging", "")).await.and_then(|(headers, body)| expect_no_page(&headers, &body))
    }

    pub(crate) async fn delete(&self, key: &str) -> Result<(), Failure> {
        match self.call(self.request(Method::DELETE, key)).await {
            // Google Cloud Storage says so where S3 returns 204.
            Err(failure) if failure.is_absent() => Ok(()),
            response => response.and_then(|(headers, body)| expect_no_page(&headers, &body)),
        }
    }

    /// Up to `len` keys after a key, which may be empty, and whether there are more.
    pub(crate) async fn list(&self, prefix: &str, after: &str, len: usize) -> Result<(Vec<String>, bool), Failure> {
        let mut list = List::objects(&self.bucket).prefix(prefix).page_len(len);
        if !after.is_empty() {
            list = list.query("start-after", after);
        }
        loop {
            let (headers, body) = self.call(list.request()).await?;
            let page = list.parse(&body)?;
            let _ = self.store.server.set(text(&headers, "server").to_owned());
            match page.next {
                Some(next) if page.entries.is_empty() => list = list.after(next),
                next => return Ok((page.entries.into_iter().map(|entry| entry.key).collect(), next.is_some())),
            }
        }
    }

    /// Whether the store would use this very key. `prefix` is one that may be listed.
    pub(crate) async fn keeps_key(&self, key: &str, is_empty: bool, prefix: &str) -> Result<bool, Failure> {
        if keys::is_plain(key, is_empty) {
            return Ok(true);
        }
        if !self.store.server.initialized() {
            self.list(prefix, "", 1).await?;
        }
        Ok(self.store.server.get().is_some_and(|server| keys::is_kept_by(server, key)))
    }

    /// Whether this is the store with a name that an import has recorded: an address, and for MinIO `@` and the time at which
    /// the bucket was created. That time identifies the bucket behind any proxy.
    pub(crate) async fn is_named(&self, name: &str) -> Result<bool, Failure> {
        let (address, created) = name.split_once('@').unwrap_or((name, ""));
        if let Ok(created_ms) = created.parse::<u64>()
            && let Some(own) = self.store.created.get_or_try_init(|| self.list_buckets()).await?.get(&self.bucket)
        {
            return Ok(*own == created_ms);
        }
        let endpoint = self.store.client.endpoint();
        // An import gives all regional endpoints of Amazon S3 one address.
        let is_amazon = address.strip_prefix("s3").is_some_and(|domain| {
            domain.starts_with(".amazonaws.com")
                && endpoint.host().starts_with("s3")
                && endpoint.host().ends_with(domain)
        });
        Ok(is_amazon || address == endpoint.authority())
    }

    async fn list_buckets(&self) -> Result<HashMap<String, u64>, Failure> {
        let body = match self.call(Request::new(Method::GET, "/")).await {
            Err(failure) if failure.kind == Kind::Refused => return Ok(HashMap::new()),
            response => response?.1,
        };
        let created = |bucket: &Element| {
            let time = OffsetDateTime::parse(bucket.value("CreationDate")?, &Rfc3339).ok()?;
            Some((bucket.value("Name")?.to_owned(), unix_ms(time)?))
        };
        Ok(Element::parse(&body)?.items("Buckets").iter().filter_map(created).collect())
    }
}

impl Pass<'_> {
    /// Sends a request, and reads the whole response.
    pub(crate) async fn call(&self, request: Request) -> Result<(HeaderMap, Bytes), Failure> {
        let subresource = request.query.iter().find(|(name, _)| matches!(&**name, "tagging" | "uploads" | "list-type"));
        let name =
            format!("{}{}", request.method, subresource.map(|(name, _)| format!(" ?{name}")).unwrap_or_default());
        let sent = self.remote.store.client.send_ok(self.prepare(request).await?).await;
        let mut response = self.note(sent).map_err(|failure| failure.of_request(&name))?;
        let headers = std::mem::take(&mut response.headers);
        Ok((headers, response.bytes(DOCUMENT_LEN_MAX).await?))
    }

    /// The request as it must be sent, if it may be sent now.
    pub(crate) async fn prepare(&self, request: Request) -> Result<Request, Failure> {
        self.confirm().await?;
        let mark =
            HeaderValue::from_str(&self.remote.mark).map_err(|error| client::Error::Malformed(error.to_string()));
        Ok(request.header(HeaderName::from_static(SOURCE_HEADER), mark?))
    }

    pub(crate) async fn confirm(&self) -> Result<(), Failure> {
        match &self.remote.source {
            Some(source) => source.confirm().await,
            None => Ok(()),
        }
    }

    /// Adjusts the number of requests in flight to a result.
    pub(crate) fn note<T>(&self, result: Result<T, client::Error>) -> Result<T, Failure> {
        let result = result.map_err(Failure::from);
        // A store that responds with an error for one key has capacity for the others.
        let is_served = |failure: &Failure| failure.status().is_some_and(|status| status < 502 && status != 429);
        self.place.note(result.as_ref().err().is_none_or(is_served));
        result
    }
}

impl Head {
    fn of(headers: HeaderMap) -> Self {
        // Google Cloud Storage may describe a compressed object as it would serve it, without a length and with a weak ETag.
        let lengths = ["x-goog-stored-content-length", "content-length"];
        let len = lengths.into_iter().find_map(|name| text(&headers, name).parse().ok());
        let etag = text(&headers, "etag").trim_start_matches("W/").trim_matches('"').to_owned();
        let modified_ms = OffsetDateTime::parse(text(&headers, "last-modified"), &Rfc2822).ok().and_then(unix_ms);
        Self { headers, len, etag, modified_ms }
    }
}

/// The signature covers this header, so the store verifies the body without a second hash.
pub(crate) fn with_md5(mut request: Request, md5: [u8; 16]) -> Request {
    let value = HeaderValue::try_from(BASE64.encode(md5)).expect("Base64 is a valid header value");
    request.payload = Payload::Unsigned;
    request.header(HeaderName::from_static("content-md5"), value)
}

pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// The status 200 alone may be that of a proxy's maintenance page. Google Cloud Storage gives empty bodies the same type.
fn expect_no_page(headers: &HeaderMap, body: &[u8]) -> Result<(), Failure> {
    if !body.is_empty() && text(headers, "content-type").starts_with("text/html") {
        return Err(Failure::new(Kind::Unavailable, "the response to a write is not that of an S3 store"));
    }
    Ok(())
}

fn unix_ms(time: OffsetDateTime) -> Option<u64> {
    u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()
}

/// The region in a name such as `s3.eu-west-1.amazonaws.com`.
fn amazon_region(endpoint: &Endpoint) -> Option<&str> {
    let host = endpoint.host();
    let service = host.strip_suffix(".amazonaws.com").or_else(|| host.strip_suffix(".amazonaws.com.cn"))?;
    service.rsplit_once('.').map(|(_, region)| region).filter(|region| region.contains('-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_web_page_confirms_no_deletion() {
        let headers = HeaderMap::from_iter([(http::header::CONTENT_TYPE, HeaderValue::from_static("text/html"))]);
        assert!(expect_no_page(&headers, b"<html>Back soon</html>").is_err());
        assert!(expect_no_page(&headers, b"").is_ok());
    }
}

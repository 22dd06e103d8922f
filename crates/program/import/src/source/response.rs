//! The source's responses and errors, in the terms of S3 and of the crate `client`.

use std::error::Error as StdError;
use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use client::xml::Element;
use client::{Endpoint, Error, Refused, Request};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};

use crate::details::{USER_METADATA, text};

const REFUSAL_LEN_MAX: usize = 64 << 10;
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);
/// The pause of a throttled request whose response names none.
const SLOW_DOWN_PAUSE: Duration = Duration::from_millis(200);
/// Every response of Google Cloud Storage has this header.
pub(crate) const GOOGLE_HEADER: &str = "x-guploader-uploadid";
/// Subresources of S3 that Google Cloud Storage may refuse as invalid, because it lacks the feature.
const NOT_IN_GOOGLE: [&str; 13] = [
    "accelerate",
    "analytics",
    "intelligent-tiering",
    "inventory",
    "metrics",
    "notification",
    "object-lock",
    "ownershipControls",
    "policy",
    "publicAccessBlock",
    "replication",
    "requestPayment",
    "tagging",
];

/// A response whose body is read on demand.
pub(crate) struct Response {
    pub(super) status: StatusCode,
    pub(crate) headers: HeaderMap,
    body: Body,
}

enum Body {
    Pooled(reqwest::Response),
    Direct(client::Response),
}

/// A response with a status of 300 or above.
pub(super) struct Refusal {
    /// Without an error document, the code is `Http` and the status. It then never equals a code of S3.
    pub(super) refused: Refused,
    /// The bucket's region, if the request may have gone to another one.
    pub(super) region: Option<String>,
    /// How long to wait, if the source asks for that.
    pub(super) pause: Option<Duration>,
}

impl Refusal {
    /// Whether the bucket is in another region that the response does not name. Amazon S3 always names it for HeadBucket.
    pub(super) fn lacks_region(&self) -> bool {
        const CODES: [&str; 3] = ["PermanentRedirect", "TemporaryRedirect", "IllegalLocationConstraintException"];
        self.region.is_none() && CODES.contains(&self.refused.code.as_str())
    }
}

impl Response {
    pub(super) fn new(mut response: reqwest::Response) -> Self {
        let headers = with_s3_names(std::mem::take(response.headers_mut()));
        Self { status: response.status(), headers, body: Body::Pooled(response) }
    }

    pub(super) fn direct(mut response: client::Response) -> Self {
        let headers = with_s3_names(std::mem::take(&mut response.headers));
        Self { status: response.status, headers, body: Body::Direct(response) }
    }

    /// The next piece of the body; `None` at its end.
    pub(crate) async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        match &mut self.body {
            Body::Pooled(response) => response.chunk().await.map_err(|error| broken(&error)),
            Body::Direct(response) => response.chunk().await,
        }
    }

    /// The whole body, if it is not longer than `limit`.
    pub(crate) async fn bytes(mut self, limit: usize) -> Result<Bytes, Error> {
        let mut all = BytesMut::new();
        while let Some(piece) = self.chunk().await? {
            if all.len() + piece.len() > limit {
                return Err(Error::TooLong { limit });
            }
            all.extend_from_slice(&piece);
        }
        Ok(all.freeze())
    }

    pub(super) async fn into_refusal(mut self, request: &Request) -> Result<Refusal, Error> {
        let (status, headers) = (self.status, std::mem::take(&mut self.headers));
        let body = match self.bytes(REFUSAL_LEN_MAX).await {
            Err(Error::TooLong { .. }) => Bytes::new(),
            body => body?,
        };
        let xml = Element::parse(&body).ok().filter(|root| root.name == "Error").unwrap_or_default();
        // MinIO's admin API has the same fields in JSON.
        let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let field = |name: &str| xml.value(name).or_else(|| json[name].as_str()).map(str::to_owned);
        let mut refused = Refused {
            status: status.as_u16(),
            code: field("Code").unwrap_or_else(|| format!("Http{}", status.as_u16())),
            message: field("Message").unwrap_or_else(|| format!("the server or a proxy returned {status}")),
            request_id: text(&headers, "x-amz-request-id").unwrap_or_default().to_owned(),
        };
        let is_s3_only = request.query.iter().any(|(name, _)| NOT_IN_GOOGLE.contains(&name.as_str()));
        if headers.contains_key(GOOGLE_HEADER) && refused.code == "InvalidArgument" && is_s3_only {
            (refused.status, refused.code) = (501, "NotImplemented".to_owned());
        }
        let region = region(&headers).or_else(|| field("Region"));
        let region = region.filter(|_| matches!(refused.status, 301 | 302 | 307 | 400));
        if let Some(region) = region.as_ref().filter(|_| status.is_redirection()) {
            refused.message = format!("the bucket is in the region {region}; name the endpoint of that region");
        }
        let asked = text(&headers, "retry-after").and_then(|seconds| seconds.parse().ok()).map(Duration::from_secs);
        let pause = asked.or((refused.status == 429 || refused.code == "SlowDown").then_some(SLOW_DOWN_PAUSE));
        Ok(Refusal { refused, region, pause: pause.map(|pause| pause.min(RETRY_AFTER_MAX)) })
    }
}

pub(super) fn region(headers: &HeaderMap) -> Option<String> {
    text(headers, "x-amz-bucket-region").map(str::to_owned)
}

/// A certificate that is not trusted is final, but a handshake that breaks off is retried like any failed connection.
pub(super) fn transport_error(endpoint: &Endpoint, error: &reqwest::Error) -> Error {
    let is_tls = causes(error)
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| cause.kind() == io::ErrorKind::InvalidData);
    let (endpoint, source) = (endpoint.clone(), io::Error::other(reason(error)));
    match error.is_connect() {
        true if is_tls => Error::Tls { endpoint, source },
        true => Error::Connect { endpoint, source },
        false if error.is_builder() => Error::Malformed(reason(error)),
        false => broken(error),
    }
}

/// A response that is cut short or times out is as transient as a gateway's error.
fn broken(error: &reqwest::Error) -> Error {
    Refused { status: 502, code: "ConnectionBroken".to_owned(), message: reason(error), request_id: String::new() }
        .into()
}

fn reason(error: &reqwest::Error) -> String {
    causes(error).last().map(ToString::to_string).unwrap_or_default()
}

/// `io::Error::source` skips the error that it wraps.
fn causes<'a>(error: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as &(dyn StdError + 'static)),
        None => error.source(),
    })
}

/// Adds the S3 headers for the checksum and the user metadata of Google Cloud Storage.
fn with_s3_names(mut headers: HeaderMap) -> HeaderMap {
    let translate = |(name, value): (&HeaderName, &HeaderValue)| match name.as_str().strip_prefix("x-goog-")? {
        "hash" => {
            let crc = value.to_str().ok()?.split(',').find_map(|hash| hash.trim().strip_prefix("crc32c="))?;
            Some((HeaderName::from_static("x-amz-checksum-crc32c"), HeaderValue::from_str(crc).ok()?))
        }
        name => Some((format!("{USER_METADATA}{}", name.strip_prefix("meta-")?).parse().ok()?, value.clone())),
    };
    let added: Vec<_> = headers.iter().filter_map(translate).collect();
    for (name, value) in added {
        headers.entry(name).or_insert(value);
    }
    headers
}

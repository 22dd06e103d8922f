//! One client's conversation with a server, whatever that speaks.

use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::body::mark_of;
use super::request_ids::{self, RequestIds};
use super::{Api, Options, Place};
use crate::s3::{Client, elements};
use crate::sign::Request;

/// As much of a body is kept: enough for the value that marks an object, and for the code of an error.
const SAID_LEN_MAX: usize = 1024;

/// What a read brought.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Read {
    /// Bytes of the body.
    pub(super) len: usize,
    /// What marks it: its first eight bytes.
    pub(super) mark: u64,
}

/// Why a request failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Fault {
    /// The status; 0: there was no answer.
    pub(super) status: u16,
    /// Status and code, or what happened instead of an answer: few different ones.
    pub(super) name: String,
}

impl Fault {
    pub(super) fn silence(what: impl std::fmt::Display) -> Self {
        Self { status: 0, name: format!("no answer: {what}") }
    }

    /// The answer was not an error, and yet not right.
    pub(super) fn wrong(what: &str) -> Self {
        Self { status: 200, name: format!("wrong answer: {what}") }
    }

    pub(super) fn is_missing(&self) -> bool {
        self.status == 404
    }

    /// The same request may succeed a moment later.
    pub(super) fn may_pass(&self) -> bool {
        matches!(self.status, 0 | 429 | 503)
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Self::silence(error.kind())
    }
}

/// Gives up when there is no answer for so long.
pub(super) async fn within<T>(patience: Duration, answer: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
    let silence = || Fault::silence(format!("for {patience:?}"));
    tokio::time::timeout(patience, answer).await.unwrap_or_else(|_| Err(silence()))
}

/// A conversation. What was given up in the middle of a request leaves it usable.
pub(super) enum Session {
    Http(Box<Http>),
    Etcd(super::etcd::Session),
}

impl Session {
    /// Those of so many clients in one thread. Nothing is sent yet.
    pub(super) fn several(options: &Options, place: &Place, count: usize) -> Vec<Self> {
        match options.api {
            Api::Etcd => {
                super::etcd::Session::several(&place.target.address, count).into_iter().map(Self::Etcd).collect()
            }
            api => (0..count).map(|_| Self::Http(Box::new(Http::new(api, options, place)))).collect(),
        }
    }

    /// Makes what has to be there before objects can be written.
    pub(super) async fn prepare(&mut self) -> io::Result<()> {
        match self {
            Self::Http(http) => http.prepare().await,
            Self::Etcd(etcd) => etcd.connect().await,
        }
    }

    /// etcd ignores `range`.
    pub(super) async fn get(&mut self, name: &str, range: Option<RangeInclusive<usize>>) -> Result<Read, Fault> {
        match self {
            Self::Http(http) => http.get(name, range).await,
            Self::Etcd(etcd) => etcd.get(name).await,
        }
    }

    pub(super) async fn put(&mut self, name: &str, body: &[u8]) -> Result<(), Fault> {
        match self {
            Self::Http(http) => http.put(name, body).await,
            Self::Etcd(etcd) => etcd.put(name, body).await,
        }
    }

    /// How many objects there are whose names begin so.
    pub(super) async fn list(&mut self, start: &str) -> Result<u64, Fault> {
        match self {
            Self::Http(http) => http.list(start).await,
            Self::Etcd(etcd) => etcd.list(start).await,
        }
    }
}

/// S3, or the native routes for objects.
pub(super) struct Http {
    client: Client,
    bucket: String,
    /// The path of an object without its name.
    root: String,
    path: String,
    said: Vec<u8>,
    /// `None` if writes carry no request ID.
    request_ids: Option<RequestIds>,
}

impl Http {
    fn new(api: Api, options: &Options, place: &Place) -> Self {
        let start = if api == Api::Native { "/_entangle/v1/o" } else { "" };
        Self {
            client: Client::new(&place.target),
            bucket: options.bucket.clone(),
            root: format!("{start}/{}/", options.bucket),
            path: String::new(),
            said: Vec::new(),
            request_ids: options.request_ids.then(RequestIds::new),
        }
    }

    /// An access key may write into a bucket, and yet not make one.
    async fn prepare(&mut self) -> io::Result<()> {
        let path = format!("/{}", self.bucket);
        let found =
            self.client.ask(&Request { method: "HEAD", path: &path, query: "", headers: &[], body: b"" }).await?;
        if found.is_success() { Ok(()) } else { self.client.create_bucket(&self.bucket).await }
    }

    async fn get(&mut self, name: &str, range: Option<RangeInclusive<usize>>) -> Result<Read, Fault> {
        let range = range.map(|range| format!("bytes={}-{}", range.start(), range.end()));
        let len = self.ask("GET", name, b"", range.as_deref()).await?;
        Ok(Read { len, mark: mark_of(&self.said) })
    }

    async fn put(&mut self, name: &str, body: &[u8]) -> Result<(), Fault> {
        self.ask("PUT", name, body, None).await.map(drop)
    }

    /// The length of the answer's body, whose beginning is in `said` then.
    async fn ask(&mut self, method: &str, name: &str, body: &[u8], range: Option<&str>) -> Result<usize, Fault> {
        self.path.clear();
        self.path.push_str(&self.root);
        self.path.push_str(name);
        self.said.clear();
        let (mut len, said) = (0, &mut self.said);
        let ids = self.request_ids.as_mut().filter(|_| method == "PUT");
        let header = ids.map(|ids| (request_ids::HEADER, ids.draw())).or(range.map(|range| ("range", range)));
        let request = Request { method, path: &self.path, query: "", headers: header.as_slice(), body };
        let mut take = |piece: &[u8]| {
            len += piece.len();
            said.extend_from_slice(&piece[..piece.len().min(SAID_LEN_MAX - said.len())]);
        };
        let status = self.client.send(&request, &mut take).await?.status;
        if (200..300).contains(&status) { Ok(len) } else { Err(refusal(status, &self.said)) }
    }

    async fn list(&mut self, start: &str) -> Result<u64, Fault> {
        let path = format!("/{}", self.bucket);
        let (mut count, mut from) = (0, String::new());
        loop {
            let query = format!("{from}list-type=2&prefix={}", encoded(start));
            let request = Request { method: "GET", path: &path, query: &query, headers: &[], body: b"" };
            let page = self.client.ask(&request).await?;
            if !page.is_success() {
                return Err(refusal(page.status, &page.body));
            }
            count += elements(&String::from_utf8_lossy(&page.body), "Key").count() as u64;
            match page.element("NextContinuationToken") {
                Some(token) => from = format!("continuation-token={}&", encoded(&token)),
                None => return Ok(count),
            }
        }
    }
}

fn refusal(status: u16, body: &[u8]) -> Fault {
    let code = elements(&String::from_utf8_lossy(body), "Code").next().map(|code| format!(" {code}"));
    Fault { status, name: format!("{status}{}", code.unwrap_or_default()) }
}

/// Percent-encoded, as a signature wants the value of a query.
fn encoded(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let one = |byte: u8| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    text.bytes().map(one).collect()
}

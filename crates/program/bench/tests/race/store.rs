//! The part of S3 that races use, in memory; with a [`Fault`], it errs now and then.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use md5::{Digest as _, Md5};
use parking_lot::Mutex;

/// What a store may do wrong. It does so in one of `EVERY` cases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// Looks whether the condition holds, and writes a moment later.
    LooksThenWrites,
    /// Writes, and answers 412: as to a retry that is judged once more.
    RefusesWhatItDid,
    /// Answers 412, and writes.
    DoesWhatItRefused,
    /// One write makes two versions.
    WritesTwice,
    /// A read gives what stood there before.
    ReadsTheLastButOne,
    /// Answers 404 where 412 is right.
    MissesWhatIsThere,
    /// The answer has the ETag of something else.
    NamesAnother,
}

const EVERY: u64 = 5;

type Response = http::Response<Full<Bytes>>;

#[derive(Clone)]
struct Object {
    body: Bytes,
    etag: String,
}

#[derive(Default)]
struct Content {
    /// Every version of a key; `None`: a delete marker.
    keys: BTreeMap<String, Vec<Option<Object>>>,
    uploads: Vec<Bytes>,
    /// Chances to err so far.
    chances: u64,
}

pub(crate) struct Store {
    fault: Option<Fault>,
    content: Mutex<Content>,
}

impl Store {
    /// Serves a store until the runtime ends. Gives its endpoint.
    pub(crate) async fn serve(fault: Option<Fault>) -> String {
        let store = Arc::new(Self { fault, content: Mutex::default() });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let endpoint = format!("http://{}", listener.local_addr().expect("it is bound"));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let store = store.clone();
                let service = service_fn(move |request| {
                    let store = store.clone();
                    async move { Ok::<_, Infallible>(answer(&store, request).await) }
                });
                // A client that hangs up is no error.
                tokio::spawn(
                    async move { http1::Builder::new().serve_connection(TokioIo::new(stream), service).await },
                );
            }
        });
        endpoint
    }

    fn errs(&self, fault: Fault, content: &mut Content) -> bool {
        content.chances += u64::from(self.fault == Some(fault));
        self.fault == Some(fault) && content.chances.is_multiple_of(EVERY)
    }

    /// Puts `object` there if the condition holds. Somebody else may be quicker, so the answer takes a moment.
    async fn write(&self, key: &str, object: Option<Object>, headers: &HeaderMap) -> Response {
        if !headers.contains_key("if-match") && !headers.contains_key("if-none-match") {
            self.content.lock().keys.entry(key.to_owned()).or_default().push(object);
            return reply(StatusCode::OK, "");
        }
        tokio::time::sleep(Duration::from_micros(300)).await;
        if self.fault == Some(Fault::LooksThenWrites) {
            if let Err(refusal) = permits(self.content.lock().keys.get(key), headers) {
                return refusal;
            }
            tokio::time::sleep(Duration::from_micros(300)).await;
        }
        let mut content = self.content.lock();
        let checked = permits(content.keys.get(key), headers);
        match checked {
            Err(_) if self.fault == Some(Fault::LooksThenWrites) => {}
            Err(refusal) => {
                if self.errs(Fault::DoesWhatItRefused, &mut content) {
                    content.keys.entry(key.to_owned()).or_default().push(object);
                }
                if refusal.status() == StatusCode::PRECONDITION_FAILED
                    && headers.contains_key("if-match")
                    && self.errs(Fault::MissesWhatIsThere, &mut content)
                {
                    return refused(StatusCode::NOT_FOUND, "NoSuchKey");
                }
                return refusal;
            }
            Ok(()) => {}
        }
        let times = 1 + usize::from(self.errs(Fault::WritesTwice, &mut content));
        let refuses = self.errs(Fault::RefusesWhatItDid, &mut content);
        let names_another = self.errs(Fault::NamesAnother, &mut content);
        content.keys.entry(key.to_owned()).or_default().extend(vec![object.clone(); times]);
        match object {
            _ if refuses => refused(StatusCode::PRECONDITION_FAILED, "PreconditionFailed"),
            Some(_) if names_another => found("\"another\"", Bytes::new()),
            Some(object) => found(&object.etag, Bytes::new()),
            None => reply(StatusCode::NO_CONTENT, ""),
        }
    }

    fn read(&self, key: &str) -> Response {
        let mut content = self.content.lock();
        let back = usize::from(self.errs(Fault::ReadsTheLastButOne, &mut content));
        match content.keys.get(key).and_then(|versions| versions.iter().rev().nth(back)) {
            Some(Some(object)) => found(&object.etag, object.body.clone()),
            _ => refused(StatusCode::NOT_FOUND, "NoSuchKey"),
        }
    }
}

/// One refusal wins over another only in its status: a condition on an object that is missing is 404.
fn permits(versions: Option<&Vec<Option<Object>>>, headers: &HeaderMap) -> Result<(), Response> {
    let there = versions.and_then(|versions| versions.last()).and_then(Option::as_ref);
    let wanted = headers.get("if-match").map(|etag| etag.to_str().expect("a tag"));
    match (wanted, there) {
        (Some(_), None) => Err(refused(StatusCode::NOT_FOUND, "NoSuchKey")),
        (Some(wanted), Some(there)) if wanted == there.etag => Ok(()),
        (None, None) => Ok(()),
        (_, Some(_)) => Err(refused(StatusCode::PRECONDITION_FAILED, "PreconditionFailed")),
    }
}

fn refused(status: StatusCode, code: &str) -> Response {
    reply(status, format!("<Error><Code>{code}</Code><Message>no</Message></Error>"))
}

fn reply(status: StatusCode, body: impl Into<Bytes>) -> Response {
    http::Response::builder().status(status).body(Full::new(body.into())).expect("a status alone")
}

fn found(etag: &str, body: Bytes) -> Response {
    http::Response::builder().header("etag", etag).body(Full::new(body)).expect("an ETag is a header")
}

fn etag(body: &[u8]) -> String {
    format!("\"{}\"", hex::encode(Md5::digest(body)))
}

async fn answer(store: &Store, request: http::Request<Incoming>) -> Response {
    let (head, body) = request.into_parts();
    let Ok(body) = body.collect().await else { return reply(StatusCode::BAD_REQUEST, "") };
    let body = body.to_bytes();
    let path = head.uri.path().trim_start_matches('/').to_owned();
    let query = head.uri.query().unwrap_or_default();
    let pair = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    let object = |body: Bytes| Some(Object { etag: etag(&body), body });
    let upload = || pair("uploadId").expect("an upload").parse::<usize>().expect("a number");
    let Some((_, key)) = path.split_once('/') else {
        // Of the bucket.
        let Some(wanted) = pair("prefix") else { return reply(StatusCode::OK, "") };
        let wanted = wanted.replace("%2F", "/");
        let content = store.content.lock();
        let listed = content.keys.iter().filter(|(key, _)| key.starts_with(&wanted));
        let details = "<LastModified>2026-01-01T00:00:00Z</LastModified><Size>0</Size>";
        let row = |key: &str| format!("<Version><Key>{key}</Key>{details}</Version>");
        let rows: String = listed.map(|(key, versions)| row(key).repeat(versions.len())).collect();
        let page = format!("<ListVersionsResult><IsTruncated>false</IsTruncated>{rows}</ListVersionsResult>");
        return reply(StatusCode::OK, page);
    };
    match head.method {
        Method::GET => store.read(key),
        Method::DELETE => store.write(key, None, &head.headers).await,
        Method::PUT if pair("partNumber").is_some() => {
            let answer = found(&etag(&body), Bytes::new());
            store.content.lock().uploads[upload()] = body;
            answer
        }
        Method::PUT => {
            let Some(from) = head.headers.get("x-amz-copy-source") else {
                return store.write(key, object(body), &head.headers).await;
            };
            let (_, from) = from.to_str().expect("a path")[1..].split_once('/').expect("a key");
            let source = store.content.lock().keys[from].last().cloned().flatten();
            store.write(key, source, &head.headers).await
        }
        Method::POST if pair("uploads").is_some() => {
            let mut content = store.content.lock();
            content.uploads.push(Bytes::new());
            let id = format!("<UploadId>{}</UploadId>", content.uploads.len() - 1);
            reply(StatusCode::OK, format!("<InitiateMultipartUploadResult>{id}</InitiateMultipartUploadResult>"))
        }
        Method::POST => {
            let body = store.content.lock().uploads[upload()].clone();
            let etag = format!("\"{}-1\"", hex::encode(Md5::digest(Md5::digest(&body))));
            store.write(key, Some(Object { body, etag }), &head.headers).await
        }
        _ => reply(StatusCode::METHOD_NOT_ALLOWED, ""),
    }
}

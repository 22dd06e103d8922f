//! A small S3 server in memory that is slow, or wrong, on purpose.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bench::s3::Target;
use bench::sign::{Identity, Payload};
use bytes::Bytes;
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;

/// How it errs.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Manner {
    /// Every answer takes this long.
    pub(crate) delay: Duration,
    /// It halts once: so long after the first object was asked for, for so long.
    pub(crate) halt: Option<(Duration, Duration)>,
    /// One request for an object in so many is refused with `SlowDown`.
    pub(crate) refuses: Option<u64>,
    /// One is not answered, and the connection closed.
    pub(crate) hangs_up: Option<u64>,
    /// One is never answered.
    pub(crate) forgets: Option<u64>,
    /// One read in so many shows half of the object.
    pub(crate) halves: Option<u64>,
    /// One read in so many shows what stood there before.
    pub(crate) stale: Option<u64>,
}

/// What was asked of it: reads of what was there, writes over objects, new objects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Asked {
    pub(crate) reads: u64,
    pub(crate) updates: u64,
    pub(crate) creations: u64,
}

#[derive(Default)]
struct Content {
    /// All versions of an object.
    objects: HashMap<String, Vec<Bytes>>,
    asked: Asked,
    /// The method and the `amz-sdk-invocation-id` of each request for an object that had one.
    request_ids: Vec<(Method, String)>,
    first: Option<Instant>,
    count: u64,
}

pub(crate) struct Server {
    manner: Manner,
    content: Mutex<Content>,
}

impl Server {
    /// Serves on a thread of its own, until the process ends.
    pub(crate) fn start(manner: Manner) -> (Arc<Self>, Target) {
        let server = Arc::new(Self { manner, content: Mutex::default() });
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        listener.set_nonblocking(true).expect("a listener");
        let address = listener.local_addr().expect("it is bound").to_string();
        let serving = server.clone();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(serving.serve(listener));
        });
        let identity = Identity::new("key", "secret");
        (server, Target { address, tls: None, identity, payload: Payload::Unsigned })
    }

    pub(crate) fn asked(&self) -> Asked {
        self.content.lock().asked
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.content.lock().objects.keys().cloned().collect()
    }

    pub(crate) fn request_ids(&self) -> Vec<(Method, String)> {
        self.content.lock().request_ids.clone()
    }

    async fn serve(self: Arc<Self>, listener: std::net::TcpListener) {
        let listener = tokio::net::TcpListener::from_std(listener).expect("a listener");
        while let Ok((stream, _)) = listener.accept().await {
            stream.set_nodelay(true).expect("a socket");
            let server = self.clone();
            let service = service_fn(move |request| {
                let server = server.clone();
                async move { server.answer(request).await }
            });
            // A client that hangs up is no error.
            tokio::spawn(async move { http1::Builder::new().serve_connection(TokioIo::new(stream), service).await });
        }
    }

    /// An error closes the connection.
    async fn answer(&self, request: http::Request<Incoming>) -> io::Result<http::Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        tokio::time::sleep(self.manner.delay).await;
        let Some((_, name)) = head.uri.path()[1..].split_once('/') else {
            return Ok(self.list(head.uri.query().unwrap_or_default()));
        };
        let (count, first) = {
            let mut content = self.content.lock();
            content.count += 1;
            if let Some(id) = head.headers.get("amz-sdk-invocation-id") {
                content.request_ids.push((head.method.clone(), id.to_str().expect("an ASCII ID").to_owned()));
            }
            (content.count, *content.first.get_or_insert_with(Instant::now))
        };
        let Manner { halt, refuses, hangs_up, forgets, .. } = self.manner;
        if let Some((from, span)) = halt
            && (from..from + span).contains(&first.elapsed())
        {
            tokio::time::sleep_until((first + from + span).into()).await;
        }
        let is_due = |every: Option<u64>| every.is_some_and(|every| count.is_multiple_of(every));
        if is_due(forgets) {
            std::future::pending::<Infallible>().await;
        }
        if is_due(hangs_up) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        if is_due(refuses) {
            return Ok(reply(StatusCode::SERVICE_UNAVAILABLE, "<Error><Code>SlowDown</Code></Error>"));
        }
        Ok(self.execute(&head.method, name, body, count))
    }

    fn execute(&self, method: &Method, name: &str, body: Bytes, count: u64) -> http::Response<Full<Bytes>> {
        let mut content = self.content.lock();
        let is_there = content.objects.contains_key(name);
        if method == Method::PUT {
            let asked = &mut content.asked;
            *if is_there { &mut asked.updates } else { &mut asked.creations } += 1;
            content.objects.entry(name.to_owned()).or_default().push(body);
            return reply(StatusCode::OK, "");
        }
        if !is_there {
            return reply(StatusCode::NOT_FOUND, "<Error><Code>NoSuchKey</Code></Error>");
        }
        content.asked.reads += 1;
        let is_due = |every: Option<u64>| every.is_some_and(|every| count.is_multiple_of(every));
        let versions = &content.objects[name];
        let back = if is_due(self.manner.stale) && versions.len() > 1 { 2 } else { 1 };
        let body = versions[versions.len() - back].clone();
        let len = if is_due(self.manner.halves) { body.len() / 2 } else { body.len() };
        reply(StatusCode::OK, body.slice(..len))
    }

    fn list(&self, query: &str) -> http::Response<Full<Bytes>> {
        let prefix = query.split('&').find_map(|pair| pair.strip_prefix("prefix=")).unwrap_or_default();
        let prefix = prefix.replace("%2F", "/");
        let content = self.content.lock();
        let names = content.objects.keys().filter(|name| name.starts_with(&prefix));
        reply(StatusCode::OK, names.map(|name| format!("<Key>{name}</Key>")).collect::<String>())
    }
}

fn reply(status: StatusCode, body: impl Into<Bytes>) -> http::Response<Full<Bytes>> {
    http::Response::builder().status(status).body(Full::new(body.into())).expect("a status alone")
}

//! Changes of objects as server-sent events (WHATWG HTML, section 9.2): each with the position to go on from as its id, which browsers
//! and other clients send back as `Last-Event-ID` when they connect again, to whichever node.

use std::fmt::Write as _;

use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt as _};
use http::{HeaderValue, StatusCode, header};
use http_body::Frame;
use http_body_util::StreamBody;
use node::watch::{Change, ChangeKind, Watch, WatchError, WatchFrom};
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, StdError, s3_error};
use serde::Serialize;
use tokio::sync::watch::Receiver;
use types::OrderKey;
use types::command::VersionSelector;

use super::NativeRoutes;
use crate::access::{Action, Claim};
use crate::context::RequestContext;
use crate::error;
use crate::limits::{WATCH_HEARTBEAT, WATCH_RETRY};
use crate::s3::Frontend;

/// A change as clients see it; `docs/native.md` says what each field means.
#[derive(Serialize)]
struct Event<'a> {
    kind: &'static str,
    bucket: &'a str,
    key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    version_id: Option<String>,
    order: String,
    time_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    etag: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    attribute: Option<&'static str>,
    /// `null`: the key has no object then.
    #[serde(skip_serializing_if = "Option::is_none")]
    left: Option<Option<String>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    marker: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    predecessor: Option<String>,
    /// The node itself is none.
    #[serde(skip_serializing_if = "str::is_empty")]
    principal: &'a str,
}

impl<'a> Event<'a> {
    fn of(change: &'a Change) -> Self {
        let name = |version: VersionSelector| match version {
            VersionSelector::Null => "null".to_owned(),
            VersionSelector::Id(order) => order.to_hex(),
        };
        Self {
            kind: match change.kind {
                ChangeKind::Create => "create",
                ChangeKind::Overwrite => "overwrite",
                ChangeKind::Delete => "delete",
                ChangeKind::DeleteMarker => "delete-marker",
                ChangeKind::Remove => "remove",
                ChangeKind::Attributes => "attributes",
            },
            bucket: &change.bucket,
            key: &change.key,
            version_id: change.version.map(name),
            order: change.order.to_hex(),
            time_ms: change.order.timestamp.unix_ms(),
            etag: change.etag.as_deref(),
            length: change.len,
            attribute: change.attribute,
            left: change.left.map(|left| left.map(name)),
            marker: change.was_marker,
            predecessor: change.predecessor.map(OrderKey::to_hex),
            principal: &change.principal,
        }
    }
}

impl NativeRoutes {
    /// The answer begins at once and has no end.
    pub(super) async fn watch(
        &self,
        context: &RequestContext,
        request: &S3Request<Body>,
    ) -> S3Result<S3Response<Body>> {
        let query = request.uri.query().unwrap_or_default();
        let (mut bucket, mut prefix, mut after) = (String::new(), String::new(), String::new());
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            match &*name {
                "bucket" => bucket = value.into_owned(),
                "prefix" => prefix = value.into_owned(),
                "after" => after = value.into_owned(),
                _ => {}
            }
        }
        if bucket.is_empty() {
            return Err(s3_error!(InvalidArgument, "Name the bucket to watch: ?bucket=NAME."));
        }
        // Who connects again sends the address of the first time, and how far it came since.
        if let Some(last) = request.headers.get("last-event-id").filter(|last| !last.is_empty()) {
            after = String::from_utf8_lossy(last.as_bytes()).into_owned();
        }
        let from = match after.as_str() {
            "" => WatchFrom::Now,
            "0" | "beginning" => WatchFrom::Beginning,
            _ => WatchFrom::Position(after),
        };
        // A caller that sees every version of an object must be allowed to list them.
        let mut claim = Claim::native(context).to_bucket(Action::ListBucketVersions, &bucket);
        claim.about.prefix = Some(prefix.clone());
        context.set_target(&bucket, None);
        self.frontend.bound_staleness(context, &bucket, "").await?;
        self.frontend.admit(&claim).await?;
        // Whoever goes on hears of the end of the bucket, too.
        if !matches!(from, WatchFrom::Position(_)) {
            self.frontend.read_bucket(&bucket).await?;
        }
        let watch = self.frontend.node.watch(&bucket, &prefix, from).await.map_err(|error| refused(&error))?;
        let asked = Asked { watch, frontend: self.frontend.clone(), claim };
        let frames = events(asked, self.stopped.clone()).map(|piece| Ok::<_, StdError>(Frame::data(piece)));
        let mut answer = S3Response::new(Body::http_body_unsync(StreamBody::new(frames)));
        for (name, value) in [
            (header::CONTENT_TYPE, "text/event-stream"),
            (header::CACHE_CONTROL, "no-store"),
            // Proxies such as nginx would else keep events until they have many.
            (header::HeaderName::from_static("x-accel-buffering"), "no"),
        ] {
            answer.headers.insert(name, HeaderValue::from_static(value));
        }
        Ok(answer)
    }
}

/// A watch, and by what right.
struct Asked {
    watch: Watch,
    frontend: Frontend,
    claim: Claim,
}

/// The text of the stream. It ends when the gateway stops or the node does, or the right to watch is taken back; then clients connect again.
fn events(asked: Asked, stopped: Receiver<bool>) -> impl Stream<Item = Bytes> + Send {
    let opening = format!("retry: {}\nid: {}\n\n", WATCH_RETRY.as_millis(), asked.watch.position());
    let told = stream::unfold((asked, stopped), async |(mut asked, mut stopped)| {
        let heard = tokio::select! {
            _ = stopped.wait_for(|stopped| *stopped) => return None,
            heard = asked.watch.next(WATCH_HEARTBEAT) => heard,
        };
        let text = match heard {
            // What comes behind the change that took the right back is told nobody whom it was taken from: that is executed here.
            Ok(_) if !asked.frontend.still_grants(&asked.claim) => return None,
            Ok(changes) if changes.is_empty() => heartbeat(&asked.watch),
            Ok(changes) => changes.iter().map(|change| event(&asked.watch, change)).collect(),
            Err(error) => {
                tracing::info!(%error, "a watch ended");
                return None;
            }
        };
        Some((text, (asked, stopped)))
    });
    stream::once(std::future::ready(opening)).chain(told).map(Bytes::from)
}

fn event(watch: &Watch, change: &Change) -> String {
    let data = serde_json::to_string(&Event::of(change)).expect("texts and numbers are always JSON");
    format!("id: {}\ndata: {data}\n\n", watch.position_behind(change))
}

/// A comment, and an id without data: clients take note of it and tell nobody. So who hears of nothing for long goes on from here.
fn heartbeat(watch: &Watch) -> String {
    let mut text = ":".to_owned();
    if let Some(trouble) = watch.trouble() {
        let _ = write!(text, " not ready: {}", trouble.replace(['\r', '\n'], " "));
    }
    let _ = write!(text, "\nid: {}\n\n", watch.position());
    text
}

fn refused(reason: &WatchError) -> S3Error {
    match reason {
        WatchError::TooMany => S3Error::with_message(s3s::S3ErrorCode::SlowDown, error::sentence(&reason.to_string())),
        WatchError::Position(_) => s3_error!(InvalidArgument, "{}", error::sentence(&reason.to_string())),
        WatchError::OtherHistory => {
            error::custom("PositionGone", StatusCode::GONE, error::sentence(&reason.to_string()))
        }
        WatchError::NoLedger => s3_error!(NotImplemented, "{}", error::sentence(&reason.to_string())),
        WatchError::Node(reason) => error::write(reason),
        WatchError::Read(reason) => {
            tracing::error!(%reason, "the ledger could not be read");
            s3_error!(InternalError)
        }
    }
}

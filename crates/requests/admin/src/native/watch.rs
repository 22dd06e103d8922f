//! Streams object changes as server-sent events (WHATWG HTML, section 9.2). An event's ID is the position to resume from. Clients send
//! it back as `Last-Event-ID` when they reconnect, to any node.

mod shards;

use std::fmt::Write as _;

use access::{Action, Authorizer, Permission, RequestContext, WatcherPermit, reads};
use api::objects::{Change as Event, ChangeKind as EventKind};
use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt as _};
use http::{HeaderValue, StatusCode, header};
use http_body::Frame;
use http_body_util::StreamBody;
use node::watch::{Change, ChangeKind, Watch, WatchError, WatchFrom};
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, StdError, s3_error};
use s3wire::error;
use s3wire::groups::GROUP_HEADER;
use tokio::sync::watch::Receiver;
use types::OrderKey;
use types::command::VersionSelector;

use super::NativeRoutes;
use crate::limits::{WATCH_HEARTBEAT, WATCH_RETRY};

impl NativeRoutes {
    /// Responds at once, with a body that stays open.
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
        // A reconnecting client repeats its original URL, so the header takes precedence over `after`.
        if let Some(last) = request.headers.get("last-event-id").filter(|last| !last.is_empty()) {
            after = String::from_utf8_lossy(last.as_bytes()).into_owned();
        }
        let from = match after.as_str() {
            "" => WatchFrom::Now,
            "0" | "beginning" => WatchFrom::Beginning,
            _ => WatchFrom::Position(after),
        };
        // A caller that sees every version of an object must be allowed to list them.
        let mut permission = context.native_permission().to_bucket(Action::ListBucketVersions, &bucket);
        permission.condition_values.prefix = Some(prefix.clone());
        context.set_target(&bucket, None);
        self.authorizer.bound_staleness(context, &bucket, "").await?;
        self.authorizer.authorize(&permission).await?;
        // A client that resumes must still get the last changes of a bucket that has since been deleted.
        if !matches!(from, WatchFrom::Position(_)) {
            reads::read_bucket(&self.node, &bucket).await?;
        }
        let (last_move, resumes) = (self.node.last_move(&bucket), matches!(from, WatchFrom::Position(_)));
        let explain = |error: S3Error| {
            let is_foreign = *error.code() == s3s::S3ErrorCode::InvalidArgument;
            if is_foreign && resumes && last_move.is_some() { moved() } else { error }
        };
        if context.groups.is_some()
            && let Some(row) = self.node.bucket(&bucket).map_err(|error| error::read(&error))?
        {
            row.admits(None).map_err(|refusal| error::refusal(&refusal))?;
            if let Some(route) = row.route().filter(|route| route.is_sharded())
                && !request.headers.contains_key(GROUP_HEADER)
            {
                return Box::pin(shards::events(context, route.groups(), (&bucket, &prefix), &from))
                    .await
                    .map(event_stream)
                    .map_err(explain);
            }
        }
        let permit = self.authorizer.admit_watcher(&context.caller)?;
        let watch = self.node.watch(&bucket, &prefix, from).await.map_err(|error| explain(refused(&error)))?;
        if resumes && last_move.is_some_and(|moved| watch.cursor().timestamp < moved) {
            return Err(moved());
        }
        let node = self.node.clone();
        let has_moved = Box::new(move || node.last_move(&bucket) != last_move);
        let watcher =
            AuthorizedWatch { watch, authorizer: self.authorizer.clone(), permission, has_moved, _permit: permit };
        Ok(event_stream(events(watcher, self.stopped.clone())))
    }
}

fn moved() -> S3Error {
    let message = "The bucket has moved to other groups since this position; list the objects, and watch from now.";
    error::custom("PositionGone", StatusCode::GONE, message)
}

fn event_stream(events: impl Stream<Item = Bytes> + Send + 'static) -> S3Response<Body> {
    let frames = events.map(|piece| Ok::<_, StdError>(Frame::data(piece)));
    let mut response = S3Response::new(Body::http_body_unsync(StreamBody::new(frames)));
    for (name, value) in [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
        // Otherwise proxies such as nginx buffer the events.
        (header::HeaderName::from_static("x-accel-buffering"), "no"),
    ] {
        response.headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// A watch, with the permission that is checked again for each batch of events.
struct AuthorizedWatch {
    watch: Watch,
    authorizer: Authorizer,
    permission: Permission,
    /// Whether changes of the bucket may now be in another group's ledger.
    has_moved: Box<dyn Fn() -> bool + Send + Sync>,
    _permit: WatcherPermit,
}

/// The event stream. It ends when the ports drain, the node stops, or the permission is revoked. Clients then reconnect.
fn events(watcher: AuthorizedWatch, stopped: Receiver<bool>) -> impl Stream<Item = Bytes> + Send {
    let opening = format!("retry: {}\nid: {}\n\n", WATCH_RETRY.as_millis(), watcher.watch.position());
    let events = stream::unfold((watcher, stopped), async |(mut watcher, mut stopped)| {
        let next = tokio::select! {
            _ = stopped.wait_for(|stopped| *stopped) => return None,
            next = watcher.watch.next(WATCH_HEARTBEAT) => next,
        };
        let text = match next {
            // A revocation is executed here before any change that follows it, so the caller sees none of those changes.
            Ok(_) if !watcher.authorizer.still_grants(&watcher.permission) => return None,
            // The client keeps a position before the move, and learns of it when it reconnects.
            Ok(_) if (watcher.has_moved)() => return None,
            Ok(changes) if changes.is_empty() => heartbeat(&watcher.watch),
            Ok(changes) => changes.iter().map(|change| event(&watcher.watch, change)).collect(),
            Err(error) => {
                tracing::info!(%error, "a watch ended");
                return None;
            }
        };
        Some((text, (watcher, stopped)))
    });
    stream::once(std::future::ready(opening)).chain(events).map(Bytes::from)
}

fn event(watch: &Watch, change: &Change) -> String {
    let data = serde_json::to_string(&describe(change)).expect("texts and numbers are always JSON");
    format!("id: {}\ndata: {data}\n\n", watch.position_behind(change))
}

fn describe(change: &Change) -> Event {
    let name = |version: VersionSelector| match version {
        VersionSelector::Null => "null".to_owned(),
        VersionSelector::Id(order) => order.to_hex(),
    };
    Event {
        kind: match change.kind {
            ChangeKind::Create => EventKind::Create,
            ChangeKind::Overwrite => EventKind::Overwrite,
            ChangeKind::Delete => EventKind::Delete,
            ChangeKind::DeleteMarker => EventKind::DeleteMarker,
            ChangeKind::Remove => EventKind::Remove,
            ChangeKind::Attributes => EventKind::Attributes,
        },
        bucket: change.bucket.clone(),
        key: change.key.clone(),
        version_id: change.version.map(name),
        order: change.order.to_hex(),
        time_ms: change.order.timestamp.unix_ms(),
        etag: change.etag.clone(),
        length: change.len,
        attribute: change.attribute.map(str::to_owned),
        left: change.left.map(|left| left.map(name)),
        marker: change.was_marker,
        predecessor: change.predecessor.map(OrderKey::to_hex),
        principal: (!change.principal.is_empty()).then(|| change.principal.clone()),
    }
}

/// A comment and an ID without data. Clients store the ID but raise no event, so an idle watcher resumes from a recent position.
fn heartbeat(watch: &Watch) -> String {
    let mut text = ":".to_owned();
    if let Some(trouble) = watch.trouble() {
        let _ = write!(text, " not ready: {}", trouble.replace(['\r', '\n'], " "));
    }
    let _ = write!(text, "\nid: {}\n\n", watch.position());
    text
}

pub(super) fn refused(reason: &WatchError) -> S3Error {
    match reason {
        WatchError::TooMany => S3Error::with_message(s3s::S3ErrorCode::SlowDown, error::sentence(&reason.to_string())),
        WatchError::Position(_) => s3_error!(InvalidArgument, "{}", error::sentence(&reason.to_string())),
        WatchError::OtherHistory | WatchError::Expired | WatchError::Lost => {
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

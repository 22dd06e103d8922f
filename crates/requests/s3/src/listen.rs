//! MinIO's listening call, `GET /BUCKET?events=…`: a response that stays open and has a line of JSON for each event.

use std::time::Duration;

use access::{
    Action, Authorizer, GroupAccess, ObjectTags, Permission, RequestContext, WatcherPermit, denied, reads,
    reads_object_tags,
};
use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use events::{Dialect, Event, Kind, Source, Support};
use futures::future::try_join_all;
use futures::stream::{self, Stream, StreamExt as _};
use http::{HeaderName, HeaderValue, Request, Response, header};
use http_body::Frame;
use http_body_util::StreamBody;
use node::Node;
use node::watch::{Change, ChangeKind, Watch, WatchError, WatchFrom};
use s3s::{Body, S3Error, S3Result, StdError, s3_error};
use s3wire::request::Query;
use s3wire::{error, groups};
use tokio::sync::watch::Receiver;
use tokio::time::Instant;
use types::GroupId;
use types::groups::{GroupState, Route};

use crate::limits::{LISTEN_EVENTS_MAX, LISTEN_HEARTBEAT};
use crate::mirror;
use crate::shard_pages::sharded;
use crate::state::S3Api;

impl S3Api {
    /// Streams the events of a bucket, or of all buckets, until `stopped` becomes true. The caller gets only the events of objects that
    /// it may list and read. `is_part`: the request has named this group, and gets no events of other groups.
    #[boxed]
    pub async fn listen(
        &self,
        context: &RequestContext,
        bucket: Option<&str>,
        (query, is_part): (&Query, bool),
        stopped: Receiver<bool>,
    ) -> S3Result<Response<Body>> {
        context.set_operation(if bucket.is_some() { "ListenBucketNotification" } else { "ListenNotification" });
        // Anonymous clients could otherwise use up the node's watchers.
        if context.caller.is_anonymous() {
            return Err(denied());
        }
        let selection = Selection::of(query)?;
        let prefix = query.get("prefix").unwrap_or_default();
        let mut base = context.native_permission();
        base.condition_values.prefix = Some(prefix.to_owned());
        let (mut owners, mut last_move) = (None, None);
        if let Some(bucket) = bucket {
            context.set_target(bucket, None);
            let permission = to_listen(&base, bucket);
            // Catches up first, so that a permission that was just revoked opens no stream.
            reads::catch_up(&self.node, bucket, "").await?;
            self.authorizer.authorize(&permission).await?;
            last_move = self.node.last_move(bucket);
            let row = reads::expect_bucket(&self.node, bucket).await?;
            row.admits(None).map_err(|refusal| error::refusal(&refusal))?;
            owners = sharded(&row).map(Route::groups);
            context.set_permission(permission);
        } else if context.groups.is_some() {
            let map = self.node.map();
            let complete = map.groups.iter().filter(|group| group.state == GroupState::Complete);
            let mut all: Vec<GroupId> = complete.map(|group| group.id).collect();
            all.extend((!all.contains(&GroupId::ROOT)).then_some(GroupId::ROOT));
            owners = Some(all);
        }
        if let Some(owners) = owners.filter(|_| !is_part) {
            return Box::pin(listen_in_groups(context, &owners, bucket, query)).await;
        }
        let permit = self.authorizer.admit_watcher(&context.caller)?;
        let watch = self.node.watch(bucket.unwrap_or_default(), prefix, WatchFrom::Now).await;
        let listener = Listener {
            watch: watch.map_err(|error| refused(&error))?,
            node: self.node.clone(),
            source: Source::of(&self.node),
            authorizer: self.authorizer.clone(),
            bucket: bucket.map(str::to_owned),
            groups: context.groups.clone(),
            last_move,
            base,
            selection,
            _permit: permit,
        };
        let pieces = stream::unfold((listener, stopped), async |(mut listener, mut stopped)| {
            let text = tokio::select! {
                _ = stopped.wait_for(|stopped| *stopped) => None,
                text = listener.next() => text,
            };
            Some((text?, (listener, stopped)))
        });
        Ok(event_stream(pieces.map(Bytes::from)))
    }
}

/// Listens in each group, and merges their lines. The stream ends when that of any group does, also when this node drains.
async fn listen_in_groups(
    context: &RequestContext,
    owners: &[GroupId],
    bucket: Option<&str>,
    query: &Query,
) -> S3Result<Response<Body>> {
    let pairs = query.pairs().filter(|(name, _)| ["events", "ping", "prefix", "suffix"].contains(name));
    let pairs = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
    let target = &format!("/{}?{pairs}", bucket.unwrap_or_default());
    let open = |group: GroupId| async move {
        let request = Request::get(target).body(Bytes::new()).map_err(|_| s3_error!(InvalidURI))?;
        groups::expect_success(context.call_group(group, request).await?).await.map(Response::into_body)
    };
    let bodies = try_join_all(owners.iter().copied().map(open)).await?;
    Ok(event_stream(groups::merge(bodies, whole_lines).map(|(_, lines)| lines)))
}

/// A heartbeat may be a space without the end of a line.
fn whole_lines(text: &[u8]) -> usize {
    let lines = memchr::memrchr(b'\n', text).map_or(0, |at| at + 1);
    lines + text[lines..].iter().take_while(|byte| **byte == b' ').count()
}

fn event_stream(pieces: impl Stream<Item = Bytes> + Send + 'static) -> Response<Body> {
    let frames = pieces.map(|piece| Ok::<_, StdError>(Frame::data(piece)));
    let mut response = Response::new(Body::http_body_unsync(StreamBody::new(frames)));
    for (name, value) in [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
        // Otherwise proxies such as nginx buffer the events.
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// What the query asks for, besides the prefix.
struct Selection {
    patterns: Vec<String>,
    suffix: String,
    /// The time between two empty messages. Clients that do not ask for them cannot parse them, and get a space instead.
    ping: Option<Duration>,
    is_mirror: bool,
}

impl Selection {
    fn of(query: &Query) -> S3Result<Self> {
        let mut patterns = Vec::new();
        for (_, pattern) in query.pairs().filter(|(name, _)| *name == "events") {
            match events::support(pattern) {
                Support::Occurs if patterns.len() < LISTEN_EVENTS_MAX => patterns.push(pattern.to_owned()),
                Support::Occurs => return Err(s3_error!(InvalidArgument, "Name at most {LISTEN_EVENTS_MAX} events.")),
                // `mc watch` asks for reads by default.
                Support::Never => {}
                Support::Unknown => return Err(s3_error!(InvalidArgument, "{pattern:?} is not the name of an event.")),
            }
        }
        if patterns.is_empty() {
            return Err(s3_error!(
                NotImplemented,
                "Only changes of objects have events, such as s3:ObjectCreated:*. The access log (--s3-access-log) records reads."
            ));
        }
        let invalid = || s3_error!(InvalidArgument, "ping takes a number of seconds, at least 1.");
        let seconds = query.get("ping").map(|text| text.parse().ok().filter(|secs| *secs > 0).ok_or_else(invalid));
        let ping = seconds.transpose()?.map(|secs| Duration::from_secs(secs).min(LISTEN_HEARTBEAT));
        let suffix = query.get("suffix").unwrap_or_default().to_owned();
        Ok(Self { patterns, suffix, ping, is_mirror: mirror::is_listener(query) })
    }

    fn kind(&self, change: &Change) -> Option<Kind> {
        let is_selected =
            |kind: &Kind| self.patterns.iter().any(|pattern| kind.is_selected_by(pattern, Dialect::Minio));
        Some(Kind::of(change)).filter(|kind| change.key.ends_with(&self.suffix) && is_selected(kind))
    }
}

struct Listener {
    watch: Watch,
    node: Node,
    source: Source,
    authorizer: Authorizer,
    bucket: Option<String>,
    groups: Option<Box<GroupAccess>>,
    /// After another move of the bucket, its events may arise elsewhere.
    last_move: Option<types::Timestamp>,
    /// The caller and the values for conditions, without an action.
    base: Permission,
    selection: Selection,
    _permit: WatcherPermit,
}

impl Listener {
    /// The next events, or a heartbeat. `None` ends the stream; clients then connect again.
    async fn next(&mut self) -> Option<String> {
        let due = Instant::now() + self.selection.ping.unwrap_or(LISTEN_HEARTBEAT);
        loop {
            let changes = self.watch.next(due.saturating_duration_since(Instant::now())).await;
            let changes = changes.inspect_err(|error| tracing::info!(%error, "a listener was disconnected")).ok()?;
            // A revocation is executed here before any change that follows it, so the caller sees none of those changes.
            let may_go_on = match &self.bucket {
                Some(bucket) => self.authorizer.still_grants(&to_listen(&self.base, bucket)),
                None => self.authorizer.identities.principal(&self.base.caller).is_ok(),
            };
            let has_moved = self.bucket.as_ref().is_some_and(|bucket| self.node.last_move(bucket) != self.last_move);
            if !may_go_on || (has_moved && changes.is_empty()) {
                return None;
            }
            let mut lines = String::new();
            for change in &changes {
                let line = self.line(change).inspect_err(|error| tracing::warn!(%error, "a listener was disconnected"));
                lines.extend(line.ok()?);
            }
            if !lines.is_empty() {
                return Some(lines);
            }
            if Instant::now() >= due {
                return Some(if self.selection.ping.is_some() { "{\"Records\":null}\n" } else { " " }.to_owned());
            }
        }
    }

    /// The event for a change, if this listener gets one.
    fn line(&self, change: &Change) -> S3Result<Option<String>> {
        let Some(kind) = self.selection.kind(change).filter(|_| self.may_see(change).unwrap_or(false)) else {
            return Ok(None);
        };
        let event = Event { change, kind, rule: "Config", row: None };
        // A mirror ignores version IDs: it copies or deletes the current object, whichever version an event names.
        let is_mirror = self.selection.is_mirror;
        if matches!(change.kind, ChangeKind::Delete | ChangeKind::DeleteMarker | ChangeKind::Remove) {
            let is_withheld = is_mirror && mirror::keeps_current_object(change);
            return Ok((!is_withheld).then(|| event.line(&self.source, None, is_mirror)));
        }
        let version = change.version.filter(|_| !is_mirror);
        let found = self.node.object_row(&change.bucket, &change.key, version).map_err(|error| error::read(&error))?;
        let row = found
            .as_ref()
            .map(|object| &object.row)
            .filter(|row| row.order <= change.order && change.version.is_none_or(|changed| changed == row.selector()));
        Ok(match row {
            Some(object) => {
                let row = row.filter(|row| is_mirror || events::is_changed_version(change, row));
                Some(Event { row, ..event }.line(&self.source, mirror::source_time(object), is_mirror))
            }
            // A mirror would copy the version's successor, cut to this version's size, and even if a mirror has written it.
            None if is_mirror => None,
            None => Some(event.line(&self.source, None, is_mirror)),
        })
    }

    fn may_see(&self, change: &Change) -> S3Result<bool> {
        let (bucket, key) = (change.bucket.as_str(), change.key.as_str());
        let (principal, rules) =
            (self.authorizer.identities.principal(&self.base.caller)?, self.authorizer.rules(bucket)?);
        let grants = |permission: &Permission| self.authorizer.grants(permission, &principal, rules.as_deref());
        if self.bucket.is_none() && !grants(&to_listen(&self.base, bucket)) {
            return Ok(false);
        }
        if let Some(groups) = self.groups.as_ref().filter(|_| self.bucket.is_none()) {
            // The keys of a strict location stay in its regions. Without the bucket, its location is not known any more.
            let row = self.node.bucket(bucket).map_err(|error| error::read(&error))?;
            if !row.is_some_and(|row| row.route().is_none_or(|route| groups.admits(route))) {
                return Ok(false);
            }
        }
        let mut read = self.base.to(Action::GetObject, bucket, key);
        read.condition_values.prefix = None;
        if reads_object_tags(&principal, rules.as_deref()) {
            // The key may have been written again, and the tags of that object say nothing about this one.
            let is_same =
                |order| order == change.order || (change.kind == ChangeKind::Attributes && order < change.order);
            let found = self.node.object_row(bucket, key, change.version).map_err(|error| error::read(&error))?;
            let found = found.filter(|object| !object.row.marker && is_same(object.row.order));
            read.object_tags = found.map_or(ObjectTags::Lost, ObjectTags::Of);
        }
        Ok(grants(&read))
    }
}

fn to_listen(base: &Permission, bucket: &str) -> Permission {
    let mut permission = base.to_bucket(Action::ListBucket, bucket);
    permission.actions.push(Action::ListenBucketNotification);
    permission
}

fn refused(reason: &WatchError) -> S3Error {
    let sentence = error::sentence(&reason.to_string());
    match reason {
        WatchError::TooMany => s3_error!(SlowDown, "{sentence}"),
        WatchError::NoLedger => s3_error!(NotImplemented, "{sentence}"),
        WatchError::Node(reason) => error::write(reason),
        WatchError::Position(_)
        | WatchError::OtherHistory
        | WatchError::Expired
        | WatchError::Lost
        | WatchError::Read(_) => {
            tracing::error!(%reason, "cannot listen for events");
            s3_error!(InternalError)
        }
    }
}

//! Sends a request to another group, unchanged but for the headers that describe its client.

use std::sync::Arc;

use access::auth::{SignedIn, relay};
use futures::StreamExt as _;
use gateway::{Delivery, Forwarder, Groups};
use http::request::Parts;
use http::{Request, Response, header};
use http_body::{Body as _, Frame};
use http_body_util::StreamBody;
use s3s::{Body, s3_error};
use s3wire::body::{RequestBody, discard};
use s3wire::delegation::Delegate;
use s3wire::forwarded::{FORWARDED, Forwarded};
use s3wire::groups::{CALLER, Origin, with_origin};
use s3wire::limits::UNRESERVED_LEN_MAX;
use serving::Peer;
use tokio::sync::Semaphore;
use tokio::sync::watch::Receiver;
use tokio::time::timeout;
use types::GroupId;

use super::metrics::ForwardedCounts;
use crate::limits::{FORWARDED_HELD_LEN, FORWARDED_MEMORY_TIMEOUT};
use crate::pipeline::Pipeline;

pub(super) struct Relay {
    /// `None` at a node without a mesh.
    forwarder: Option<Forwarder>,
    counts: ForwardedCounts,
    memory: Arc<Semaphore>,
}

impl Relay {
    pub(super) fn new(groups: Option<Arc<dyn Groups>>, counts: ForwardedCounts, memory: Arc<Semaphore>) -> Self {
        Self { forwarder: groups.map(Forwarder::new), counts, memory }
    }

    /// `origin` is the region in which the request has entered the cluster.
    pub(super) async fn send(
        &self,
        pipeline: &Pipeline,
        request: Request<RequestBody>,
        (group, member): (GroupId, Option<u32>),
        origin: &str,
    ) -> Delivery {
        let Some(forwarder) = &self.forwarder else { return Delivery::Unreachable };
        let (mut head, body) = request.into_parts();
        let held_len = body.size_hint().upper().unwrap_or(u64::MAX).min(u64::from(FORWARDED_HELD_LEN));
        let mut _memory = None;
        if held_len > UNRESERVED_LEN_MAX {
            let Ok(Ok(permit)) = timeout(FORWARDED_MEMORY_TIMEOUT, self.memory.acquire_many(held_len as u32)).await
            else {
                discard(body);
                return Delivery::Failed(s3_error!(SlowDown, "Please reduce your request rate."));
            };
            _memory = Some(permit);
        }
        describe_client(pipeline, &mut head, origin);
        let delivery = forwarder.forward(group, member, Request::from_parts(head, body)).await;
        self.counts.add(group, &delivery);
        match delivery {
            Delivery::Served(response) if is_endless(&response) => {
                Delivery::Served(response.map(|body| until_stopped(body, pipeline.stopped.clone())))
            }
            delivery => delivery,
        }
    }
}

fn describe_client(pipeline: &Pipeline, head: &mut Parts, origin: &str) {
    let peer = head.extensions.get::<Peer>().map(|peer| peer.0);
    let forwarded = match head.extensions.get::<Forwarded>() {
        Some(forwarded) => Forwarded { client: peer, offer: None, ..*forwarded },
        None => {
            let (client, is_secure) = pipeline.trusted_proxies.client(peer, pipeline.is_secure, &head.headers);
            Forwarded { client, is_secure, allows_administration: true, offer: None }
        }
    };
    head.headers.insert(FORWARDED, with_origin(forwarded, &Origin::Region(origin)));
    // A gateway that has offered to handle the body finds no job for it, and sends it.
    head.extensions.remove::<Arc<Delegate>>();
    if let Some(SignedIn { signer, caller }) = head.extensions.get::<SignedIn>() {
        head.headers.insert(CALLER, relay(Some(signer), caller, None));
    }
}

/// A stored object may have the content type of a watch too, but it has a length.
fn is_endless(response: &Response<Body>) -> bool {
    let headers = response.headers();
    !headers.contains_key(header::CONTENT_LENGTH)
        && headers.get(header::CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream"))
}

/// A draining node ends a watch, so that its client resumes elsewhere.
fn until_stopped(body: Body, mut stopped: Receiver<bool>) -> Body {
    let stopped = Box::pin(async move { drop(stopped.wait_for(|stopped| *stopped).await) });
    Body::http_body_unsync(StreamBody::new(body.take_until(stopped).map(|piece| piece.map(Frame::data))))
}

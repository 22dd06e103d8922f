//! Begins to read a large body while the read barrier runs, so that the round trips of both overlap.
//!
//! The version comes from the local state. Its bytes are sent only if the barrier confirms that version.

use std::ops::Range;
use std::pin::pin;
use std::task::Poll;

use access::RequestContext;
use futures::future::{BoxFuture, FutureExt as _, MaybeDone, maybe_done};
use http::HeaderMap;
use node::CachedObject;
use s3s::{Body, S3Result, s3_error};
use types::OrderKey;

use crate::get::{Read, selected_bytes};
use crate::state::S3Api;

/// A response body that may turn out to be outdated.
pub(crate) struct Prefetch<'a> {
    version: OrderKey,
    bytes: Range<u64>,
    body: MaybeDone<BoxFuture<'a, S3Result<Body>>>,
}

impl Prefetch<'_> {
    pub(crate) fn is_of(&self, object: &CachedObject, bytes: &Range<u64>) -> bool {
        self.version == object.row.order && self.bytes == *bytes
    }

    pub(crate) async fn into_body(self: Box<Self>) -> S3Result<Body> {
        match self.body {
            MaybeDone::Future(body) => body.await,
            MaybeDone::Done(body) => body,
            MaybeDone::Gone => Err(s3_error!(InternalError)),
        }
    }
}

impl S3Api {
    /// Like [`S3Api::refresh`]. If that has to wait, it also begins to read the body.
    pub(crate) async fn refresh_and_prefetch(
        &self,
        context: &RequestContext,
        headers: &HeaderMap,
        bucket: &str,
        read: &Read<'_>,
    ) -> S3Result<Option<Box<Prefetch<'_>>>> {
        let mut refreshed = pin!(self.refresh(context, headers, bucket, read.key));
        if let Poll::Ready(done) = futures::poll!(&mut refreshed) {
            return done.map(|()| None);
        }
        let Some(mut prefetch) = self.prefetch(context, bucket, read) else { return refreshed.await.map(|()| None) };
        tokio::select! {
            biased;
            done = &mut refreshed => done?,
            () = &mut prefetch.body => refreshed.await?,
        }
        Ok(Some(prefetch))
    }

    /// `None` where the bytes would probably not be used.
    fn prefetch(&self, context: &RequestContext, bucket: &str, read: &Read<'_>) -> Option<Box<Prefetch<'_>>> {
        let (condition, version) = (&read.condition, s3wire::outcome::version_selector(read.version).ok()?);
        let is_revalidation = condition.if_none_match.is_some() || condition.if_modified_since.is_some();
        let object = (!is_revalidation).then(|| self.node.large_object(bucket, read.key, version))??;
        let is_delegated = context.delegate.as_ref().is_some_and(|to| object.row.encrypted || to.offer.has_vaults);
        if is_delegated || object.row.attributes.customer_key.is_some() {
            return None;
        }
        // Nobody polls a prefetch between the barrier and its use. A call to the key service that was left there would block all
        // requests that share it, this one included.
        let object = match &object.row.attributes.kms {
            Some(envelope) => self.node.unlock(&object, &self.node.cached_data_key(envelope)?).ok()?,
            None => object,
        };
        let (version, bytes) = (object.row.order, selected_bytes(&object, read)?);
        let (range, has_key) = (bytes.clone(), context.summary.is_signed_by_key);
        let body = async move { self.body(&object, range, None, has_key).await };
        Some(Box::new(Prefetch { version, bytes, body: maybe_done(body.boxed()) }))
    }
}

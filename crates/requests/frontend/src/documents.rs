//! Request documents (XML and JSON): read whole within a memory budget, verified, and normalized before anything parses them.

use std::sync::Arc;
use std::time::Duration;

use access::{Document, RequestContext};
use bytes::BytesMut;
use http::HeaderMap;
use s3s::{S3Result, s3_error};
use s3wire::body::{BodyFault, Digests, Expected, Hashes};
use s3wire::error;
use s3wire::limits::DOCUMENT_LEN_MAX;
use s3wire::request::xml;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{ANONYMOUS_DOCUMENT_LEN_MAX, ANONYMOUS_DOCUMENTS_LEN_MAX, TAG_HELD_LEN, TAGS_MAX};

/// Reads the documents of all requests.
pub(crate) struct Documents {
    idle: Duration,
    /// One permit for each byte.
    budget: Arc<Semaphore>,
    budget_len: usize,
    /// Documents are read before access is checked, so anonymous requests must not be able to use up the budget of the others.
    anonymous_budget: Arc<Semaphore>,
}

impl Documents {
    pub(crate) fn new(idle: Duration, len_max: usize) -> Self {
        let [budget, anonymous_budget] =
            [len_max, ANONYMOUS_DOCUMENTS_LEN_MAX].map(|len| Arc::new(Semaphore::new(len)));
        Self { idle, budget, budget_len: len_max, anonymous_budget }
    }

    /// `is_completion`: the checksum headers describe the object that the request completes, not the document.
    pub(crate) async fn read(
        &self,
        headers: &HeaderMap,
        context: &RequestContext,
        is_completion: bool,
    ) -> S3Result<Document> {
        let expected = if is_completion {
            Expected::of_completion(headers, &context.summary)?
        } else {
            Expected::of(headers, &context.summary, None)?
        };
        let mut document = self.collect(context, &expected).await.map_err(|fault| match fault {
            BodyFault::AboveMaximum => error::fault(&BodyFault::TooLarge),
            fault => error::fault(&fault),
        })?;
        document.bytes = xml::normalize(&document.bytes).map_err(|reason| s3_error!(MalformedXML, "{reason}"))?;
        Ok(document)
    }

    async fn collect(&self, context: &RequestContext, expected: &Expected) -> Result<Document, BodyFault> {
        let (budget, mut budget_left, len_max) = match context.signer {
            Some(_) => (&self.budget, self.budget_len, DOCUMENT_LEN_MAX.min(self.budget_len) as u64),
            None => (&self.anonymous_budget, ANONYMOUS_DOCUMENTS_LEN_MAX, ANONYMOUS_DOCUMENT_LEN_MAX as u64),
        };
        if context.payload_len().is_some_and(|declared| declared > len_max) {
            return Err(BodyFault::TooLarge);
        }
        let mut payload = context.take_payload(self.idle, len_max);
        let (mut bytes, mut tags_left, mut held) = (BytesMut::new(), TAGS_MAX, None::<OwnedSemaphorePermit>);
        while let Some(piece) = payload.next().await? {
            // Parsed, a short tag becomes a long structure.
            let tags = memchr::memchr_iter(b'<', &piece).count();
            tags_left = tags_left.checked_sub(tags).ok_or(BodyFault::TooLarge)?;
            let cost = piece.len() + tags * TAG_HELD_LEN;
            // Clients retry `SlowDown`, which cannot help a document that exceeds the whole budget.
            budget_left = budget_left.checked_sub(cost).ok_or(BodyFault::TooLarge)?;
            // The budget is charged as bytes arrive: a length that is only declared takes nothing from other requests.
            let cost = u32::try_from(cost).unwrap_or(u32::MAX);
            let more = Arc::clone(budget).try_acquire_many_owned(cost).map_err(|_| BodyFault::NoMemory)?;
            match &mut held {
                Some(held) => held.merge(more),
                None => held = Some(more),
            }
            bytes.extend_from_slice(&piece);
        }
        let mut digests = Digests::default();
        let mut hashes = Hashes::all(expected.wanted());
        hashes.update(&bytes);
        hashes.finish(expected.wanted(), &mut digests);
        expected.check(&digests, payload.trailers())?;
        Ok(Document { bytes: bytes.freeze(), budget: held })
    }
}

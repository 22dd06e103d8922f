//! Decides which bodies are left to the stateless gateway that forwarded a request, and prepares its jobs.

use std::ops::Range;
use std::sync::Arc;

use access::RequestContext;
use node::CachedObject;
use s3s::{Body, S3Result};
use s3wire::body::{Expected, SignatureChain};
use s3wire::delegation::{Delegate, UploadJob};
use s3wire::error;
use s3wire::summary::PayloadHash;
use types::limits::INLINE_BODY_LEN_MAX;

use crate::customer_keys::{CustomerKey, salted_bodies};
use crate::delegated;
use crate::encryption::Encryption;
use crate::sink::Stored;
use crate::state::S3Api;

/// The gateway that is to receive a request's body. Short bodies travel in their command, so the member needs them anyway.
pub(crate) fn receiver(context: &RequestContext) -> Option<&Arc<Delegate>> {
    let is_large = context.payload_len().is_some_and(|len| len > INLINE_BODY_LEN_MAX as u64);
    let is_signed = matches!(&context.summary.payload, PayloadHash::Chunked(chunking) if chunking.signed.is_some());
    let delegate = context.delegate.as_ref().filter(|delegate| !is_signed || delegate.offer.reports_signatures);
    delegate.filter(|_| is_large && context.inbound.expects_continue && !context.has_form_file())
}

impl S3Api {
    pub(crate) async fn delegate_upload(
        &self,
        (context, delegate): (&RequestContext, &Delegate),
        (bucket, principal, len): (&str, &str, u64),
        expected: &Expected,
        encryption: Encryption<'_>,
    ) -> S3Result<Stored> {
        let writer = if encryption.by_node { self.node.place_encrypted() } else { self.node.place() };
        let mut writer = writer.map_err(|error| error::write(&error))?;
        writer.set_bucket(bucket);
        writer.set_principal(principal);
        let chunking = match &context.summary.payload {
            PayloadHash::Chunked(chunking) => Some(chunking.clone()),
            PayloadHash::Unsigned | PayloadHash::Sha256(_) => None,
        };
        let secret = context.signer.as_ref().map_or("", |signer| signer.credentials.secret_key.expose());
        let chain = chunking.as_ref().and_then(|chunking| SignatureChain::new(chunking, secret));
        let job = UploadJob {
            len,
            signing_key: None,
            chunking,
            wanted: expected.wanted(),
            customer_key: encryption.customer_key.map(|key| key.body_key(key.salt())),
            body_key: None,
            idle_ms: u64::try_from(self.body_idle.as_millis()).unwrap_or(u64::MAX),
        };
        delegated::upload(delegate, (&self.node, &context.inbound), writer, job, expected, chain).await
    }

    /// Leaves a long response to the gateway, if that spares this member vault requests or decryption.
    pub(crate) fn delegate_download(
        &self,
        context: &RequestContext,
        object: &CachedObject,
        range: &Range<u64>,
        customer_key: &mut Option<CustomerKey>,
    ) -> Option<Body> {
        let len = range.end - range.start;
        let delegate = context.delegate.as_ref().filter(|_| len > INLINE_BODY_LEN_MAX as u64)?;
        let segments = self.node.segments(object, range);
        let is_encrypted = object.row.encrypted || customer_key.is_some();
        if !(is_encrypted || (delegate.offer.has_vaults && segments.are_in_vaults())) {
            return None;
        }
        let salted = customer_key.take().map(|key| (key, salted_bodies(object)));
        let key_of = move |range| salted.as_ref().map(|(key, bodies)| key.key_of_range(bodies, &range)).transpose();
        Some(delegated::download(delegate, (segments, len), key_of))
    }
}

//! The member's side of delegated uploads and downloads.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures::StreamExt as _;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use node::grant::{KeyBytes, Segments};
use node::{BodyError, BodyWriter, Node};
use s3s::{Body, S3Result};
use s3wire::body::{Expected, Inbound, SignatureChain};
use s3wire::delegation::{
    Broken, Channel, Delegate, Destination, DownloadCall, Failure, Job, Received, Segment, StoredBytes, UploadCall,
    UploadJob,
};
use s3wire::error;
use types::limits::CHUNK_LEN;

use crate::sink::Stored;

/// Chunks of one upload that may be announced and not stored yet.
const PENDING_MAX: usize = 16;

/// Has the gateway receive the request's body, and checks what it reports against `expected` and the `chain` of signed chunks.
#[boxed]
pub(crate) async fn upload(
    delegate: &Delegate,
    (node, inbound): (&Node, &Inbound),
    mut writer: BodyWriter,
    job: UploadJob,
    expected: &Expected,
    chain: Option<SignatureChain>,
) -> S3Result<Stored> {
    let (waiting, mut unsent) = (delegate.channel(), inbound.take_body().ok_or(Broken)?);
    // The first read sends `100 Continue`, upon which the gateway opens the channel instead of sending the body.
    let mut channel = tokio::select! {
        channel = waiting => channel?,
        _ = unsent.frame() => return Err(Broken.into()),
    };
    let len = job.len;
    channel.send(Job::Upload(Box::new(UploadJob { body_key: writer.delegate(), ..job }))).await?;
    let received = follow_upload(delegate, (node, inbound), &mut channel, &mut writer, len, chain).await?;
    expected.check(&received.digests, &received.trailers).map_err(|fault| error::fault(&fault))?;
    let placed = writer.finish().await.map_err(|error| error::write(&error))?;
    Ok(Stored { md5: received.etag, ..Stored::new(placed, received.digests) })
}

async fn follow_upload(
    delegate: &Delegate,
    (node, inbound): (&Node, &Inbound),
    channel: &mut Channel,
    writer: &mut BodyWriter,
    len: u64,
    mut chain: Option<SignatureChain>,
) -> S3Result<Box<Received>> {
    let failed = |error| error::write(&error);
    // The chunks that are announced and not stored, each with whether the gateway may store it.
    let (mut pending, mut left, mut memory) = (VecDeque::new(), len, None);
    loop {
        let mut needs_memory = false;
        match inbound.await_client(channel.receive()).await? {
            UploadCall::Announce(chunk) => {
                if left == 0 || u64::from(chunk.len) != left.min(CHUNK_LEN as u64) || pending.len() >= PENDING_MAX {
                    return Err(Broken.into());
                }
                left -= u64::from(chunk.len);
                inbound.add_received(chunk.len as usize);
                let grant = writer.announce(chunk, pending.len()).await.map_err(failed)?;
                let grant = grant.filter(|_| delegate.offer.has_vaults);
                pending.push_back((chunk, grant.is_some()));
                if grant.is_none() && memory.is_none() {
                    memory = Some(writer.reserve(len).await.map_err(failed)?);
                }
                channel.send(Destination { grant, may_overlap: !writer.is_aging() }).await?;
            }
            UploadCall::Stored => {
                let (chunk, _) = pending.pop_front().filter(|(_, is_granted)| *is_granted).ok_or(Broken)?;
                writer.adopt(chunk).await.map_err(failed)?;
            }
            UploadCall::Store(bytes) => {
                pending.pop_front().filter(|(chunk, _)| chunk.len as usize == bytes.len()).ok_or(Broken)?;
                writer.store_for_gateway(bytes).await.map_err(failed)?;
                needs_memory = memory.is_none();
            }
            UploadCall::Late(vault) => writer.note_late(&vault),
            UploadCall::Probe(vault, token) => channel.send(node.has_probe(&vault, token).await).await?,
            UploadCall::Signatures(signatures) => {
                let chain = chain.as_mut().ok_or(Broken)?;
                signatures
                    .iter()
                    .try_for_each(|claimed| chain.verify(claimed))
                    .map_err(|fault| error::fault(&fault))?;
            }
            UploadCall::Finish(_) if chain.as_ref().is_some_and(|chain| !chain.is_complete()) => {
                return Err(Broken.into());
            }
            UploadCall::Finish(received) if left == 0 && pending.is_empty() => return Ok(received),
            UploadCall::Finish(_) => return Err(Broken.into()),
            UploadCall::Fail(failure) => return Err(failure.into()),
        }
        if needs_memory {
            memory = Some(writer.reserve(len).await.map_err(failed)?);
        }
    }
}

/// A response body without bytes, which serves the gateway's calls until the channel ends. The gateway learns nothing
/// unless this body is sent, so a response that is withheld after the operation discloses no key.
///
/// `customer_key` gives the SSE-C key of a range of the object, and the range's offset in that keystream.
pub(crate) fn download(
    delegate: &Arc<Delegate>,
    (segments, len): (Segments, u64),
    customer_key: impl Fn(Range<u64>) -> Result<Option<(KeyBytes, u64)>, BodyError> + Send + Sync + 'static,
) -> Body {
    let _ = delegate.download_len.set(len);
    let (delegate, waiting) = (Arc::clone(delegate), delegate.channel());
    let serve = async move {
        let describe = |number| {
            let found = segments.describe(number)?;
            delegate.sent_len.fetch_add(found.range.end - found.range.start, Relaxed);
            let source = found.grant.filter(|_| delegate.offer.has_vaults);
            Ok(Segment {
                source: source.map(|(grant, wanted)| (grant, wanted.start, wanted.end)),
                keys: found.key.into_iter().chain(customer_key(found.range)?).collect(),
            })
        };
        let unreadable = |error: BodyError| Failure::from(error::stored_body(&error));
        let mut channel = waiting.await?;
        channel.send(Job::Download(segments.count())).await?;
        while let Ok(call) = channel.receive().await {
            match call {
                DownloadCall::Describe(number) => channel.send(describe(number).map_err(unreadable)).await?,
                DownloadCall::Read(number) => {
                    let memory = segments.reserve(len).await;
                    let read = match &memory {
                        Ok(_) => segments.read(number).await.map(StoredBytes).map_err(unreadable),
                        Err(error) => Err(error::write(error).into()),
                    };
                    channel.send(read).await?;
                }
            }
        }
        Ok::<(), Broken>(())
    };
    let nothing = |_| std::future::ready(None::<Result<Frame<Bytes>, BodyError>>);
    Body::http_body_unsync(StreamBody::new(futures::stream::once(serve).filter_map(nothing)))
}

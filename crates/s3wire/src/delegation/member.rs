//! The member's side of delegated uploads and downloads.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures::StreamExt as _;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use node::grant::{KeyBytes, Segments};
use node::{BodyError, BodyWriter, Node};
use parking_lot::Mutex;
use s3s::{Body, S3Result};
use tokio::sync::oneshot;
use tokio::time::timeout;
use types::limits::CHUNK_LEN;

use super::channel::{
    Broken, Channel, Destination, DownloadCall, Duplex, Failure, Job, Offer, Received, Segment, StoredBytes,
    UploadCall, UploadJob,
};
use crate::body::{Expected, Inbound, Stored};
use crate::error;

/// Time that a gateway may take to open its channel.
const CHANNEL_TIMEOUT: Duration = Duration::from_secs(30);
/// Chunks of one upload that may be announced and not stored yet.
const PENDING_MAX: usize = 16;

/// The requests that wait for their channel, by the ID of their offer.
#[derive(Clone, Default)]
pub struct Rendezvous(Arc<Mutex<HashMap<[u8; 16], oneshot::Sender<Channel>>>>);

impl Rendezvous {
    /// Hands a new channel to its request. If none waits, the channel is closed, and the gateway sends the body itself.
    #[boxed]
    pub async fn connect(&self, stream: Box<dyn Duplex>) {
        if let Ok(Ok((channel, id))) = timeout(CHANNEL_TIMEOUT, Channel::accept(stream)).await
            && let Some(request) = self.0.lock().remove(&id)
        {
            drop(request.send(channel));
        }
    }
}

/// A request's place in the [`Rendezvous`], until it is dropped.
struct Waiting {
    rendezvous: Rendezvous,
    id: [u8; 16],
    channel: oneshot::Receiver<Channel>,
}

impl Waiting {
    async fn channel(mut self) -> Result<Channel, Broken> {
        timeout(CHANNEL_TIMEOUT, &mut self.channel).await.ok().and_then(Result::ok).ok_or(Broken)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.rendezvous.0.lock().remove(&self.id);
    }
}

/// The gateway that has offered to handle a request's body.
pub struct Delegate {
    /// The offer that came with the request.
    pub offer: Offer,
    rendezvous: Rendezvous,
    /// The length of the response's body, once it is left to the gateway.
    pub download_len: OnceLock<u64>,
    /// Bytes of that body that the gateway has asked for.
    pub sent_len: AtomicU64,
}

impl Delegate {
    /// The gateway's channel will arrive at `rendezvous`.
    pub fn new(offer: Offer, rendezvous: Rendezvous) -> Arc<Self> {
        Arc::new(Self { offer, rendezvous, download_len: OnceLock::new(), sent_len: AtomicU64::new(0) })
    }

    /// Has the gateway receive the request's body, and checks what it reports against `expected`.
    #[boxed]
    pub async fn upload(
        &self,
        (node, inbound): (&Node, &Inbound),
        mut writer: BodyWriter,
        job: UploadJob,
        expected: &Expected,
    ) -> S3Result<Stored> {
        let (waiting, mut unsent) = (self.wait(), inbound.take_body().ok_or(Broken)?);
        // The first read sends `100 Continue`, upon which the gateway opens the channel instead of sending the body.
        let mut channel = tokio::select! {
            channel = waiting.channel() => channel?,
            _ = unsent.frame() => return Err(Broken.into()),
        };
        let len = job.len;
        channel.send(Job::Upload(Box::new(UploadJob { body_key: writer.delegate(), ..job }))).await?;
        let received = self.follow_upload((node, inbound), &mut channel, &mut writer, len).await?;
        expected.check(&received.digests, &received.trailers).map_err(|fault| error::fault(&fault))?;
        let placed = writer.finish().await.map_err(|error| error::write(&error))?;
        Ok(Stored { md5: received.etag, ..Stored::new(placed, received.digests) })
    }

    async fn follow_upload(
        &self,
        (node, inbound): (&Node, &Inbound),
        channel: &mut Channel,
        writer: &mut BodyWriter,
        len: u64,
    ) -> S3Result<Box<Received>> {
        let failed = |error| error::write(&error);
        // The chunks that are announced and not stored, each with whether the gateway may store it.
        let (mut pending, mut left, mut memory) = (VecDeque::new(), len, None);
        loop {
            let mut needs_memory = false;
            match channel.receive().await? {
                UploadCall::Announce(chunk) => {
                    if left == 0 || u64::from(chunk.len) != left.min(CHUNK_LEN as u64) || pending.len() >= PENDING_MAX {
                        return Err(Broken.into());
                    }
                    left -= u64::from(chunk.len);
                    inbound.add_received(chunk.len as usize);
                    let grant = writer.announce(chunk, pending.len()).await.map_err(failed)?;
                    let grant = grant.filter(|_| self.offer.has_vaults);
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
                UploadCall::Probe(vault, token) => channel.send(node.has_probe(&vault, token).await).await?,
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
    pub fn download(
        self: &Arc<Self>,
        (segments, len): (Segments, u64),
        customer_key: impl Fn(Range<u64>) -> Result<Option<(KeyBytes, u64)>, BodyError> + Send + Sync + 'static,
    ) -> Body {
        let _ = self.download_len.set(len);
        let (this, waiting) = (Arc::clone(self), self.wait());
        let serve = async move {
            let describe = |number| {
                let found = segments.describe(number)?;
                this.sent_len.fetch_add(found.range.end - found.range.start, Relaxed);
                let source = found.grant.filter(|_| this.offer.has_vaults);
                Ok(Segment {
                    source: source.map(|(grant, wanted)| (grant, wanted.start, wanted.end)),
                    keys: found.key.into_iter().chain(customer_key(found.range)?).collect(),
                })
            };
            let unreadable = |error: BodyError| Failure::from(error::stored_body(&error));
            let mut channel = waiting.channel().await?;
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

    fn wait(&self) -> Waiting {
        let (sender, channel) = oneshot::channel();
        self.rendezvous.0.lock().insert(self.offer.id, sender);
        Waiting { rendezvous: self.rendezvous.clone(), id: self.offer.id, channel }
    }
}

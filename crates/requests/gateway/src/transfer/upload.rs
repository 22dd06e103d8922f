//! The gateway's side of an upload: it decodes, hashes, encrypts and stores the body.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bodies::chunk::describe_chunk;
use bodies::direct::DirectVaults;
use bodies::grant::{ChunkGrant, KeyBytes, LateVault};
use bytes::{Bytes, BytesMut};
use s3s::{S3Error, S3Result};
use s3wire::body::{DigestChoice, Hasher, Inbound, Keystream, Payload};
use s3wire::delegation::{Channel, Destination, Received, UploadCall, UploadJob};
use s3wire::error;
use tokio::task::{JoinHandle, spawn_blocking};
use types::error::WriteError;
use types::limits::CHUNK_LEN;

use super::{WINDOW, Worker};

/// Chunk signatures in one message to the member: 4 MiB of a body with the usual chunks of 64 KiB.
const SIGNATURES_PER_CALL: usize = 64;

impl Worker {
    /// Carries out the job. The member reports the outcome in its response.
    pub(crate) async fn upload(&self, mut channel: Channel, job: &UploadJob, inbound: &Arc<Inbound>) {
        let last = match self.receive(&mut channel, job, inbound).await {
            Ok(received) => UploadCall::Finish(Box::new(received)),
            Err(error) => UploadCall::Fail(error.into()),
        };
        // If the channel is broken, the member fails the request by itself.
        let _ = channel.send(last).await;
    }

    async fn receive(&self, channel: &mut Channel, job: &UploadJob, inbound: &Arc<Inbound>) -> S3Result<Received> {
        let _memory = self.reserve(job.len, WINDOW + 1).await?;
        let chunking = job.chunking.clone().map(|chunking| (chunking, job.signing_key.as_ref().map(|key| &key.0)));
        let mut payload = Payload::delegated(inbound, Duration::from_millis(job.idle_ms), job.len, chunking);
        let mut hasher = Hasher::new(job.wanted);
        let mut customer =
            job.customer_key.as_ref().map(|key| (Keystream::new(&key.0), Hasher::new(DigestChoice::default())));
        let mut chunks = Chunks {
            channel,
            vaults: self.vaults.as_ref(),
            body_key: job.body_key.as_ref(),
            len: job.len,
            offset: 0,
            filling: BytesMut::new(),
            pending: VecDeque::new(),
        };
        let failed = |error| error::write(&error);
        while let Some(mut bytes) = payload.next().await.map_err(|fault| error::fault(&fault))? {
            if let Some(signatures) = payload.take_unverified(SIGNATURES_PER_CALL) {
                chunks.channel.send(UploadCall::Signatures(signatures)).await?;
            }
            hasher.push(bytes.clone()).await.map_err(failed)?;
            if let Some((keystream, etag)) = &mut customer {
                bytes = keystream.apply(chunks.offset + chunks.filling.len() as u64, &bytes);
                etag.push(bytes.clone()).await.map_err(failed)?;
            }
            chunks.push(&bytes).await?;
        }
        chunks.settle(0).await?;
        if let Some(signatures) = payload.take_unverified(1) {
            chunks.channel.send(UploadCall::Signatures(signatures)).await?;
        }
        let digests = hasher.finish().await.map_err(failed)?;
        let etag = match customer {
            Some((_, etag)) => etag.finish().await.map_err(failed)?.md5,
            None => digests.md5,
        };
        Ok(Received { digests, etag, trailers: payload.trailers().to_vec() })
    }
}

type DirectWrite = JoinHandle<Result<(), Option<LateVault>>>;

/// Cuts a body of `len` bytes into chunks, and stores them in order.
struct Chunks<'a> {
    channel: &'a mut Channel,
    vaults: Option<&'a Arc<DirectVaults>>,
    body_key: Option<&'a KeyBytes>,
    len: u64,
    /// Where the chunk that is being filled begins.
    offset: u64,
    filling: BytesMut,
    /// Announced chunks, each with the task that writes it to the vaults, if there is one.
    pending: VecDeque<(Bytes, Option<DirectWrite>)>,
}

impl Chunks<'_> {
    /// The payload yields no more than `len` bytes in all.
    async fn push(&mut self, mut bytes: &[u8]) -> S3Result<()> {
        while !bytes.is_empty() && self.offset < self.len {
            let missing = (self.len - self.offset).min(CHUNK_LEN as u64) as usize - self.filling.len();
            let (piece, rest) = bytes.split_at(missing.min(bytes.len()));
            self.filling.reserve(missing);
            self.filling.extend_from_slice(piece);
            bytes = rest;
            if piece.len() == missing {
                self.launch().await?;
            }
        }
        Ok(())
    }

    async fn launch(&mut self) -> S3Result<()> {
        let (plain, offset, key) = (std::mem::take(&mut self.filling), self.offset, self.body_key.cloned());
        self.offset += plain.len() as u64;
        let prepared = spawn_blocking(move || {
            let bytes = match key {
                Some(key) => Keystream::new(&key.0).apply(offset, &plain),
                None => plain.freeze(),
            };
            (describe_chunk(&bytes), bytes)
        });
        let (chunk, bytes) = prepared.await.map_err(|_| error::write(&WriteError::Stopping))?;
        self.settle(WINDOW - 1).await?;
        let Destination { grant, may_overlap } = self.channel.call(UploadCall::Announce(chunk)).await?;
        let mut task = None;
        if let Some((vaults, grant)) = self.vaults.cloned().zip(grant) {
            self.probe(&vaults, &grant).await?;
            let bytes = bytes.clone();
            task = Some(tokio::spawn(async move { vaults.write(&grant, bytes).await }));
        }
        let may_wait = may_overlap && task.is_some();
        self.pending.push_back((bytes, task));
        if may_wait { Ok(()) } else { self.settle(0).await }
    }

    /// A path or an endpoint may lead to other storage here than at the members, where a body would be lost.
    async fn probe(&mut self, vaults: &DirectVaults, grant: &ChunkGrant) -> Result<(), S3Error> {
        for vault in vaults.unprobed(grant) {
            let Some(token) = vaults.put_probe(&vault).await else { break };
            let is_found = self.channel.call(UploadCall::Probe(vault.name.clone(), token)).await?;
            vaults.note_probe(&vault, is_found);
        }
        Ok(())
    }

    /// Waits until at most `left` chunks are pending. The member stores those that did not reach all their vaults.
    async fn settle(&mut self, left: usize) -> S3Result<()> {
        while self.pending.len() > left
            && let Some((bytes, task)) = self.pending.pop_front()
        {
            let written = match task {
                Some(task) => task.await.unwrap_or(Err(None)),
                None => Err(None),
            };
            let is_stored = written.is_ok();
            if let Err(Some(late)) = written {
                self.channel.send(UploadCall::Late(late)).await?;
            }
            self.channel.send(if is_stored { UploadCall::Stored } else { UploadCall::Store(bytes) }).await?;
        }
        Ok(())
    }
}

//! The gateway's side of a download: it reads, verifies, decodes and decrypts the body.

use std::sync::Arc;

use bodies::chunk::holding;
use bodies::direct::DirectVaults;
use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use http_body::Frame;
use http_body_util::StreamBody;
use s3s::{Body, S3Result};
use s3wire::body::Keystream;
use s3wire::delegation::{Broken, Channel, DownloadCall, Failure, Segment, StoredBytes};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::{WINDOW, Worker};

impl Worker {
    /// The body of `len` bytes in `segments` segments. Returns with the first of them, so that an unreadable object is an
    /// error and not a broken 200. `response` is the member's response, which serves the channel until it is dropped.
    pub(crate) async fn download(
        &self,
        channel: Channel,
        (segments, len): (usize, u64),
        response: impl Send + 'static,
    ) -> S3Result<Body> {
        let memory = Arc::new(self.reserve(len, WINDOW).await?);
        let (channel, vaults) = (Arc::new(Mutex::new(channel)), self.vaults.clone());
        // Tasks, so that a client that stops reading does not run a vault's request into its timeout.
        let start = move |number| tokio::spawn(fetch(Arc::clone(&channel), vaults.clone(), number));
        let fetched = stream::iter(0..segments).map(start).buffered(WINDOW);
        let mut pieces = fetched.map(|joined| joined.unwrap_or_else(|_| Err(Broken.into())));
        let first = pieces.next().await.transpose()?;
        let frames = stream::iter(first.map(Ok)).chain(pieces).map(move |piece| {
            let _serving = &response;
            piece.map(|piece| Frame::data(holding(piece, Arc::clone(&memory))))
        });
        Ok(Body::http_body_unsync(StreamBody::new(frames)))
    }
}

async fn fetch(channel: Arc<Mutex<Channel>>, vaults: Option<Arc<DirectVaults>>, number: usize) -> S3Result<Bytes> {
    let described: Result<Segment, Failure> = channel.lock().await.call(DownloadCall::Describe(number)).await?;
    let Segment { source, keys } = described?;
    let direct = match vaults.zip(source) {
        Some((vaults, (grant, start, end))) => vaults.read(&grant, start..end).await,
        None => None,
    };
    let stored = match direct {
        Some(bytes) => bytes,
        None => {
            let read: Result<StoredBytes, Failure> = channel.lock().await.call(DownloadCall::Read(number)).await?;
            read?.0
        }
    };
    if keys.is_empty() {
        return Ok(stored);
    }
    let decrypt =
        move || keys.iter().fold(stored, |bytes, (key, offset)| Keystream::new(&key.0).apply(*offset, &bytes));
    Ok(spawn_blocking(decrypt).await.map_err(|_| Broken)?)
}

//! Writes one version to the target, in the parts that it had, so that it keeps its ETag.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use catalog::rows::ObjectRow;
use client::{MultipartUpload, Request};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use http::Method;
use node::DataKeys;
use recovery::repository::{BackupBucket, Part, RepositoryError};
use tokio::sync::Semaphore;
use types::kms::{CACHE_S_DEFAULT, KeyError};
use types::object::{Checksum, ChecksumKind};

use super::destination::Destination;
use super::target::{Retries, Target, malformed, with_id};
use super::{headers, listing};
use crate::exit::Failure;
use crate::progress::Progress;

/// A body up to this length is read into memory. A longer one is streamed.
const BUFFERED_LEN_MAX: u64 = 1 << 20;
/// Bodies that are streamed at once. Each holds up to four chunks of 4 MiB.
const STREAMS_MAX: usize = 8;

/// Why a version was not written.
pub(super) enum TransferError {
    Backup(RepositoryError),
    Cluster(client::Error),
    Kms(KeyError),
    Other(Failure),
}

impl From<RepositoryError> for TransferError {
    fn from(error: RepositoryError) -> Self {
        Self::Backup(error)
    }
}

impl From<client::Error> for TransferError {
    fn from(error: client::Error) -> Self {
        Self::Cluster(error)
    }
}

impl From<Failure> for TransferError {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}

pub(super) struct Transfer<'a> {
    source: &'a BackupBucket,
    pub(super) target: &'a Target<'a>,
    destination: &'a Destination,
    data_keys: &'a DataKeys,
    streams: Semaphore,
    pub(super) progress: &'a RefCell<Progress>,
    done_bytes: Cell<u64>,
    total_bytes: u64,
    /// Multipart versions whose checksum could not be kept.
    pub(super) without_checksum: Cell<u64>,
}

impl<'a> Transfer<'a> {
    pub(super) fn new(
        source: &'a BackupBucket,
        target: &'a Target<'a>,
        destination: &'a Destination,
        data_keys: &'a DataKeys,
        (progress, total_bytes): (&'a RefCell<Progress>, u64),
    ) -> Self {
        let streams = Semaphore::new(STREAMS_MAX);
        Self {
            source,
            target,
            destination,
            data_keys,
            streams,
            progress,
            done_bytes: Cell::new(0),
            total_bytes,
            without_checksum: Cell::new(0),
        }
    }

    /// Moves the progress bar.
    pub(super) fn advance(&self, len: u64) {
        self.done_bytes.set(self.total_bytes.min(self.done_bytes.get() + len));
        self.progress.borrow_mut().show("restoring", self.done_bytes.get(), self.total_bytes, true);
    }

    /// Writes a version on top of the one with the ETag `current`. Fails with 412 if someone else has written the key.
    pub(super) async fn version(&self, key: &str, row: &ObjectRow, current: Option<&str>) -> Result<(), TransferError> {
        let mut parts = self.source.parts(key, row).await?;
        if let Some(envelope) = &row.attributes.kms {
            let data_key = self.data_keys.open(envelope, CACHE_S_DEFAULT).await.map_err(TransferError::Kms)?;
            for locked in parts.iter_mut().filter_map(|part| part.row.sealed_key.as_mut()) {
                *locked = data_key.unlock(locked);
            }
        }
        if let [whole @ Part { number: 0, .. }] = parts.as_slice() {
            let mut put = self.target.request(Method::PUT, key);
            put.headers.extend(headers::of_version(row, self.destination.keeps_locks)?);
            put.headers.extend(headers::condition(current)?);
            return self.body(put, whole).await;
        }
        // Only in its own bucket does the restore know that an upload is its own.
        let may_resume = self.destination.is_own && !self.destination.is_new;
        let unfinished = if may_resume { listing::unfinished_upload(self.target, key).await? } else { None };
        let (upload, stored) = match unfinished {
            Some(unfinished) => unfinished,
            None => (self.create_upload(key, row, &parts).await?, HashMap::new()),
        };
        let written = self.parts(&upload, &parts, &stored, current).await;
        let is_final = match &written {
            Ok(()) => return Ok(()),
            Err(TransferError::Backup(error)) => matches!(error, RepositoryError::Damaged(_)),
            Err(TransferError::Cluster(error)) => !error.is_retryable(),
            Err(TransferError::Kms(_) | TransferError::Other(_)) => false,
        };
        if is_final || !self.destination.is_own {
            // The first error is the one to report.
            let _ = self.target.send_once(with_id(upload.abort_request())).await;
        }
        written
    }

    /// Writes a delete marker on top of the version with the ETag `current`. Without one the write is unconditional,
    /// which is safe only in the restore's own bucket.
    pub(super) async fn marker(&self, key: &str, current: Option<&str>) -> Result<(), TransferError> {
        let mut delete = self.target.request(Method::DELETE, key);
        if current.is_some() {
            delete.headers.extend(headers::condition(current)?);
        }
        Ok(self.target.send(delete).await.map(drop)?)
    }

    async fn create_upload(
        &self,
        key: &str,
        row: &ObjectRow,
        parts: &[Part],
    ) -> Result<MultipartUpload, TransferError> {
        let mut create = with_id(MultipartUpload::create_request(self.target.bucket, key));
        create.headers.extend(headers::of_version(row, self.destination.keeps_locks)?);
        match &row.checksum {
            Some(checksum) if follows_from_parts(checksum, parts) => {
                create.headers.extend(headers::of_upload(checksum)?);
            }
            Some(_) => self.without_checksum.set(self.without_checksum.get() + 1),
            None => {}
        }
        let created = self.target.send(create).await?;
        Ok(MultipartUpload::parse_created(self.target.bucket, key, &created).map_err(malformed)?)
    }

    /// Uploads the parts that are not `stored` yet, and completes the upload.
    async fn parts(
        &self,
        upload: &MultipartUpload,
        parts: &[Part],
        stored: &HashMap<u16, String>,
        current: Option<&str>,
    ) -> Result<(), TransferError> {
        let send = async |part: &Part| {
            let Part { number, row, .. } = part;
            if stored.get(number).is_some_and(|etag| etag.trim_matches('"') == row.etag()) {
                self.advance(row.len);
                return Ok(());
            }
            self.body(with_id(upload.part_request(*number)), part).await
        };
        let _: Vec<()> = stream::iter(parts).map(&send).buffer_unordered(STREAMS_MAX).try_collect().await?;
        let parts: Vec<_> = parts.iter().map(|part| client::Part::new(part.number, part.row.etag())).collect();
        let mut complete = with_id(upload.complete_request(&parts));
        complete.headers.extend(headers::condition(current)?);
        MultipartUpload::parse_completed(&self.target.send(complete).await?).map_err(malformed)?;
        Ok(())
    }

    async fn body(&self, mut request: Request, part: &Part) -> Result<(), TransferError> {
        request.headers.extend(headers::of_body(&part.row)?);
        if part.row.len <= BUFFERED_LEN_MAX {
            let pieces: Vec<_> = self.source.read(part).await?.try_collect().await?;
            self.target.send(request.body(pieces.concat())).await?;
            self.advance(part.row.len);
            return Ok(());
        }
        let _permit = self.streams.acquire().await;
        let (mut retries, mut shown) = (Retries::default(), 0);
        loop {
            match Box::pin(self.stream(request.clone(), part, &mut shown)).await {
                Err(TransferError::Cluster(error)) => retries.pause(self.target, error).await?,
                sent => return sent,
            }
        }
    }

    /// One attempt. `shown` counts the bytes that earlier attempts have added to the progress bar.
    async fn stream(&self, request: Request, part: &Part, shown: &mut u64) -> Result<(), TransferError> {
        let mut chunks = self.source.read(part).await?;
        // The node does not wait long for a body, so the request begins with its first chunk at hand.
        let mut next = chunks.try_next().await?;
        let (mut upload, mut sent) = (self.target.remote.client.upload(request, part.row.len).await?, 0);
        while let Some(chunk) = next {
            sent += chunk.len() as u64;
            if !upload.write(chunk).await? {
                break;
            }
            self.advance(sent.saturating_sub(*shown));
            *shown = sent.max(*shown);
            next = chunks.try_next().await?;
        }
        upload.finish().await?;
        Ok(())
    }
}

/// Whether a multipart upload can produce this checksum. A copy may have given the object one that its parts do not have.
fn follows_from_parts(checksum: &Checksum, parts: &[Part]) -> bool {
    let is_combinable = checksum.kind == ChecksumKind::Composite || checksum.algorithm.is_crc();
    let has_it = |part: &Part| part.row.checksum.as_ref().is_some_and(|own| own.algorithm == checksum.algorithm);
    is_combinable && parts.iter().all(has_it)
}

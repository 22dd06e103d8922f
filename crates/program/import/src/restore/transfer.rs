//! Writes one version to the target, in the parts that it had, so that it keeps its checksums and can be read by part number.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use api::import::IMPORT_HEADER;
use api::revivals::{RevivingChange, RevivingVersion, StartedUpload};
use catalog::rows::ObjectRow;
use client::{Cursor, Error, List, MultipartUpload, Refused, Request, Response};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, Method};
use node::DataKeys;
use recovery::repository::{BackupBucket, Part, RepositoryError};
use tokio::sync::Semaphore;
use types::kms::CACHE_S_DEFAULT;
use types::object::{Checksum, ChecksumKind};

use super::destination::Destination;
use super::error::RestoreError;
use super::headers;
use super::target::{DOCUMENT_LEN_MAX, Target, with_id};
use crate::cluster;
use crate::store::Transient;

/// A body up to this length is read into memory. A longer one is streamed.
const BUFFERED_LEN_MAX: u64 = 1 << 20;
/// Bodies that are streamed at once. Each holds up to four chunks of 4 MiB.
const STREAMS_MAX: usize = 8;

pub(super) struct Transfer<'a> {
    source: &'a BackupBucket,
    target: &'a Target<'a>,
    data_keys: &'a DataKeys,
    is_plain: bool,
    streams: Semaphore,
    /// The multipart uploads that earlier runs of this restore have left, and this one has not continued.
    leftovers: RefCell<Vec<StartedUpload>>,
    /// Multipart versions whose checksum could not be kept.
    pub(super) without_checksum: Cell<u64>,
}

impl<'a> Transfer<'a> {
    pub(super) async fn new(
        source: &'a BackupBucket,
        target: &'a Target<'a>,
        data_keys: &'a DataKeys,
        destination: &Destination,
    ) -> Result<Self, RestoreError> {
        let (is_plain, source_name) = (destination.is_plain(), destination.source_name());
        // Nothing tells a plain upload from that of a client.
        let mut leftovers = if is_plain {
            Vec::new()
        } else {
            target.retry(|| cluster::uploads(&target.cluster, target.bucket)).await?
        };
        leftovers.retain(|StartedUpload { upload, version, .. }| {
            let name = version.as_ref().and_then(|requested| requested.version.source.as_deref());
            name == Some(source_name.as_str()) && upload.key.starts_with(source.prefix())
        });
        let (streams, leftovers) = (Semaphore::new(STREAMS_MAX), RefCell::new(leftovers));
        Ok(Self { source, target, data_keys, is_plain, streams, leftovers, without_checksum: Cell::new(0) })
    }

    /// Writes a version, and returns the order key of the write. The response to a slow completion has none.
    /// A plain write takes only the tags and locks from `version`, and expects `current` as the ETag of the key's object.
    pub(super) async fn version(
        &self,
        key: &str,
        row: &ObjectRow,
        version: &RevivingVersion,
        current: Option<&str>,
    ) -> Result<Option<String>, RestoreError> {
        let mut parts = self.source.parts(key, row).await?;
        if let Some(envelope) = &row.attributes.kms {
            let data_key = self.data_keys.open(envelope, CACHE_S_DEFAULT).await.map_err(RestoreError::Kms)?;
            for locked in parts.iter_mut().filter_map(|part| part.row.sealed_key.as_mut()) {
                *locked = data_key.unlock(locked);
            }
        }
        let mut headers = headers::of_version(row)?;
        let condition = if self.is_plain {
            headers.extend(headers::of_attributes(&version.version.attributes)?);
            headers::condition(current)?
        } else {
            headers.insert(IMPORT_HEADER, cluster::import_header(version)?);
            HeaderMap::new()
        };
        if let [whole @ Part { number: 0, .. }] = parts.as_slice() {
            let mut put = self.target.request(Method::PUT, key);
            put.headers.extend(headers);
            put.headers.extend(condition);
            return self.body(put, whole).await;
        }
        let checksum = row.checksum.as_ref().filter(|checksum| follows_from_parts(checksum, &parts));
        let (upload, stored) = match self.take_leftover(key, version) {
            Some(upload) => {
                let stored = self.stored_parts(&upload).await?;
                (upload, stored)
            }
            None => {
                let mut create = with_id(MultipartUpload::create_request(self.target.bucket, key));
                create.headers.extend(headers);
                create.headers.extend(checksum.map(headers::of_upload).transpose()?.unwrap_or_default());
                let created = self.target.send(create).await?;
                (MultipartUpload::parse_created(self.target.bucket, key, &created)?, HashMap::new())
            }
        };
        let written = self.parts(&upload, &parts, &stored, condition).await;
        match &written {
            Ok(_) if row.checksum.is_some() && checksum.is_none() => {
                self.without_checksum.set(self.without_checksum.get() + 1);
            }
            Ok(_) => {}
            // The next run continues the upload of an import.
            Err(error) if !self.is_plain && error.is_transient() => {}
            Err(RestoreError::Backup(error)) if !self.is_plain && !matches!(error, RepositoryError::Damaged(_)) => {}
            // The first error is the one to report. If this fails, the next run aborts the upload of an import.
            Err(_) => drop(self.target.send_once(with_id(upload.abort_request())).await),
        }
        written
    }

    /// Writes a delete marker, and returns the order key of an import. A plain one needs `current`, the ETag of the object that it hides.
    pub(super) async fn marker(
        &self,
        key: &str,
        version: RevivingVersion,
        current: Option<&str>,
    ) -> Result<Option<String>, RestoreError> {
        if self.is_plain {
            let etag = current.ok_or_else(|| Error::Malformed("a delete marker would hide no object".to_owned()))?;
            let mut delete = self.target.request(Method::DELETE, key);
            delete.headers.extend(headers::condition(Some(etag))?);
            self.target.send(delete).await?;
            return Ok(None);
        }
        let (target, change) = (self.target, RevivingChange::Marker { key: key.to_owned(), version });
        Ok(Some(target.retry(|| cluster::apply(&target.cluster, target.bucket, &change)).await?))
    }

    /// Aborts the uploads of earlier runs that this one had no use for.
    pub(super) async fn abort_leftovers(&self) -> Result<(), RestoreError> {
        for StartedUpload { upload, .. } in self.leftovers.take() {
            let upload = MultipartUpload::new(self.target.bucket, &upload.key, &upload.upload_id);
            self.target.retry(|| cluster::abort(&self.target.cluster, &upload)).await?;
        }
        Ok(())
    }

    /// The upload that an earlier run has started for exactly this write.
    fn take_leftover(&self, key: &str, version: &RevivingVersion) -> Option<MultipartUpload> {
        let mut leftovers = self.leftovers.borrow_mut();
        let at = leftovers.iter().position(|left| left.upload.key == key && left.version.as_ref() == Some(version))?;
        Some(MultipartUpload::new(self.target.bucket, key, &leftovers.swap_remove(at).upload.upload_id))
    }

    /// The ETags of an upload's parts, by their numbers.
    async fn stored_parts(&self, upload: &MultipartUpload) -> Result<HashMap<u16, String>, Error> {
        let (mut parts, mut next) = (HashMap::new(), Some(Cursor::default()));
        while let Some(after) = next {
            let list = List::parts(upload).after(after);
            let page = list.parse(&self.target.send(list.request()).await?)?;
            parts.extend(page.entries.into_iter().map(|listed| (listed.part.number, listed.part.etag)));
            next = page.next;
        }
        Ok(parts)
    }

    /// Uploads the parts that are not `stored` yet, and completes the upload.
    async fn parts(
        &self,
        upload: &MultipartUpload,
        parts: &[Part],
        stored: &HashMap<u16, String>,
        condition: HeaderMap,
    ) -> Result<Option<String>, RestoreError> {
        let send = async |part: &Part| {
            let Part { number, row, .. } = part;
            if stored.get(number).is_some_and(|etag| etag.trim_matches('"') == row.etag()) {
                self.target.observer.advance(row.len);
                return Ok(());
            }
            self.body(with_id(upload.part_request(*number)), part).await.map(drop)
        };
        let _: Vec<()> = stream::iter(parts).map(&send).buffer_unordered(STREAMS_MAX).try_collect().await?;
        let parts: Vec<_> = parts.iter().map(|part| client::Part::new(part.number, part.row.etag())).collect();
        let mut request = with_id(upload.complete_request(&parts));
        request.headers.extend(condition);
        Ok(self.target.retry(|| self.complete(request.clone())).await?)
    }

    async fn complete(&self, request: Request) -> Result<Option<String>, Error> {
        let response = self.target.cluster.client().send_ok(request).await?;
        let order = cluster::order_in(&response.headers);
        match MultipartUpload::parse_completed(&response.bytes(DOCUMENT_LEN_MAX).await?) {
            // A slow completion sends status 200 first, and may then fail.
            Err(Error::Refused(late)) => {
                let status = if ["PreconditionFailed", "NoSuchKey", "NoSuchUpload"].contains(&late.code.as_str()) {
                    412
                } else {
                    503
                };
                Err(Refused { status, ..late }.into())
            }
            completed => completed.map(|_| order),
        }
    }

    async fn body(&self, mut request: Request, part: &Part) -> Result<Option<String>, RestoreError> {
        request.headers.extend(headers::of_body(&part.row)?);
        if part.row.len > BUFFERED_LEN_MAX {
            let (_permit, shown) = (self.streams.acquire().await, Cell::new(0));
            return self.target.retry(|| self.stream(request.clone(), part, &shown)).await;
        }
        let pieces: Vec<_> = self.source.read(part).await?.try_collect().await?;
        let (request, client) = (request.body(pieces.concat()), self.target.cluster.client());
        let order = self.target.retry(|| async { order_of(client.send_ok(request.clone()).await?).await }).await?;
        self.target.observer.advance(part.row.len);
        Ok(order)
    }

    /// One attempt. `shown` counts the bytes that earlier attempts have reported.
    async fn stream(&self, request: Request, part: &Part, shown: &Cell<u64>) -> Result<Option<String>, RestoreError> {
        let mut chunks = self.source.read(part).await?;
        // The node does not wait long for a body, so the request begins with its first chunk at hand.
        let mut next = chunks.try_next().await?;
        let (mut upload, mut sent) = (self.target.cluster.client().upload(request, part.row.len).await?, 0);
        while let Some(chunk) = next {
            sent += chunk.len() as u64;
            if !upload.write(chunk).await? {
                break;
            }
            self.target.observer.advance(sent.saturating_sub(shown.get()));
            shown.set(sent.max(shown.get()));
            next = chunks.try_next().await?;
        }
        Ok(order_of(upload.finish().await?).await?)
    }
}

/// The repository repeats its own requests.
impl Transient for RestoreError {
    fn is_transient(&self) -> bool {
        matches!(self, Self::Cluster(error) if error.is_transient())
    }
}

async fn order_of(response: Response) -> Result<Option<String>, Error> {
    let order = cluster::order_in(&response.headers);
    response.bytes(DOCUMENT_LEN_MAX).await.map(|_| order)
}

/// Whether a multipart upload can produce this checksum. A copy may have given the object one that its parts do not have.
fn follows_from_parts(checksum: &Checksum, parts: &[Part]) -> bool {
    let is_combinable = checksum.kind == ChecksumKind::Composite || checksum.algorithm.is_crc();
    let has_it = |part: &Part| part.row.checksum.as_ref().is_some_and(|own| own.algorithm == checksum.algorithm);
    is_combinable && parts.iter().all(has_it)
}

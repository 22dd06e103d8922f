//! CopyObject. The copy normally shares the source's body in the catalog. The body is read only for a different checksum, to encrypt a
//! plain source, for another KMS key, with SSE-C, from a snapshot, or from another group.

use std::sync::Arc;

use access::reads;
use bytes::Bytes;
use futures::StreamExt as _;
use node::memory::Transfer;
use node::{BodyStream, CachedObject, DataKey};
use s3s::dto::{CopyObjectInput, CopyObjectOutput, CopyObjectResult, CopySource, MetadataDirective, TaggingDirective};
use s3s::{S3Error, S3ErrorCode, S3Request, S3Response, S3Result, s3_error};
use s3wire::body::{DigestChoice, Digests, Hashes};
use s3wire::elements::ExtraElements;
use s3wire::error;
use s3wire::outcome::{version_selector, version_text};
use types::command::{Condition, CopyObject, Source};
use types::object::{Checksum, ChecksumAlgorithm, ChecksumKind, EncryptedBody};
use types::{Op, OrderKey, Outcome};

use crate::attributes::{self, lock_headers, named_tags};
use crate::call::Call;
use crate::checksums;
use crate::convert::{etag, selector_text, timestamp};
use crate::copy_source::{about_source, expect_copyable};
use crate::customer_keys::CustomerKey;
use crate::encryption::{self, Encryption};
use crate::put::checksum_of;
use crate::sink::{Sink, Stored};
use crate::state::S3Api;
use crate::write::unexpected;
use crate::{conditions, headers, kms};

/// What a copy computed from the source's bytes. `expect` is the digest that the source must still have when the copy executes.
#[derive(Default)]
pub(crate) struct Derived {
    pub(crate) checksum: Option<Checksum>,
    pub(crate) expect: Option<[u8; 32]>,
    pub(crate) anew: Option<Box<EncryptedBody>>,
}

impl S3Api {
    pub(crate) async fn copy_object(
        &self,
        mut request: S3Request<CopyObjectInput>,
    ) -> S3Result<S3Response<CopyObjectOutput>> {
        let (choice, customer_key) = encryption::take_choice(&mut request)?;
        let mut call = Call::of(&mut request)?;
        let input = request.input;
        let mut source = source(
            &input.copy_source,
            Condition {
                if_match: input.copy_source_if_match.as_ref().map(conditions::etag_match),
                if_none_match: input.copy_source_if_none_match.as_ref().map(conditions::etag_match),
                if_modified_since: input.copy_source_if_modified_since.as_ref().map(conditions::unix_secs),
                if_unmodified_since: input.copy_source_if_unmodified_since.as_ref().map(conditions::unix_secs),
                ..Condition::default()
            },
        )?;
        let place = self.authorize_source(&mut call, &mut source).await?;
        let metadata = match input.metadata_directive.as_ref().map(MetadataDirective::as_str) {
            None | Some(MetadataDirective::COPY) if call.headers.contains_key("x-amz-website-redirect-location") => {
                return Err(s3_error!(
                    NotImplemented,
                    "A copy takes a website redirect only with the metadata directive REPLACE."
                ));
            }
            None | Some(MetadataDirective::COPY) => None,
            Some(MetadataDirective::REPLACE) => Some(headers::metadata(&call.headers, input.metadata)?),
            Some(_) => return Err(s3_error!(InvalidArgument, "Unknown metadata directive.")),
        };
        let replaces_tags = match input.tagging_directive.as_ref().map(TaggingDirective::as_str) {
            None | Some(TaggingDirective::COPY) => false,
            Some(TaggingDirective::REPLACE) => true,
            Some(_) => return Err(s3_error!(InvalidArgument, "Unknown tagging directive.")),
        };
        let given = attributes::of_write(
            // As in AWS, the request's tags apply only with the directive REPLACE.
            named_tags(input.tagging.as_ref().filter(|_| replaces_tags))?,
            &lock_headers!(input),
        )?;
        let mut attributes = self.attributes(&mut call, given)?;
        let requested =
            input.checksum_algorithm.as_ref().map(|name| checksums::named_algorithm(name.as_str())).transpose()?;
        let data_key = self.choose_kms_key(&mut call, &input.bucket, &choice, &mut attributes).await;
        let data_key = self.defer_refusal(&mut call, (&input.bucket, &input.key), data_key).await?;
        let (data_key, envelope) = (data_key.as_ref(), attributes.kms.clone());
        let is_encrypted = choice.is_by_node() || data_key.is_some() || self.demands_encryption(&input.bucket)?;
        let copy = CopyObject {
            source,
            bucket: input.bucket,
            key: input.key,
            metadata,
            condition: conditions::raw_destination(&call.headers)?,
            attributes,
            replaces_tags,
            encrypted: choice.is_by_node(),
            ..CopyObject::default()
        };
        let has_customer_key = CustomerKey::of_source(&call.context)?.is_some() || customer_key.is_some();
        let (written, headers) = if place.point.is_some() || place.is_foreign || has_customer_key {
            let encryption = Encryption { by_node: is_encrypted, customer_key: customer_key.as_ref(), data_key };
            Box::pin(self.copy_bytes(&mut call, (copy, &place), requested, encryption)).await?
        } else {
            let derived = if call.refusal.is_some() {
                Ok(Derived::default())
            } else {
                self.derive(&call, &copy, requested, is_encrypted, data_key).await
            };
            let Derived { checksum, expect, anew } =
                self.defer_refusal(&mut call, (&copy.bucket, &copy.key), derived).await?;
            let source = copy.source.clone();
            let op = Op::CopyObject(CopyObject { checksum, expect, anew, ..copy });
            let (outcome, headers) = match self.write(&call, op).await {
                Ok(written) => written,
                Err(error) => return Err(Box::pin(self.name_source(error, &source)).await),
            };
            let Outcome::Written(written) = outcome else { return Err(unexpected(&outcome)) };
            (written, headers)
        };
        // MinIO's SDK for JavaScript takes the ETag from the header.
        let mut headers = headers;
        headers.extend(
            http::HeaderValue::try_from(format!("\"{}\"", written.etag)).map(|value| (http::header::ETAG, value)),
        );
        kms::confirm(&mut headers, envelope.as_deref());
        let mut result = CopyObjectResult {
            e_tag: Some(etag(written.etag)),
            last_modified: Some(timestamp(written.modified_ms)),
            ..CopyObjectResult::default()
        };
        if let Some(checksum) = &written.checksum {
            result.checksum_type = Some(checksums::kind(checksum.kind));
        }
        let output = CopyObjectOutput {
            copy_object_result: Some(result),
            copy_source_version_id: written.source_version.map(OrderKey::to_hex),
            version_id: version_text(written.version, written.null_version),
            server_side_encryption: encryption::shown(written.encrypted),
            ..CopyObjectOutput::default()
        };
        let checksum = [checksums::element(written.checksum.as_ref(), written.parts)];
        Ok(ExtraElements::default()
            .before("</CopyObjectResult>", checksum)
            .attach(S3Response::with_headers(output, headers)))
    }

    /// Names the source in an error about something missing, if the source is what is missing. A refusal does not say which side it is.
    async fn name_source(&self, error: S3Error, source: &Source) -> S3Error {
        if !matches!(error.code(), S3ErrorCode::NoSuchBucket | S3ErrorCode::NoSuchKey | S3ErrorCode::NoSuchVersion) {
            return error;
        }
        let version = source.version.map(selector_text);
        match self.find(&source.bucket, &source.key, version.as_deref()).await {
            Err(missing) if missing.code() == error.code() => about_source(error, source),
            _ => error,
        }
    }

    /// Computes what a copy needs from the source's bytes. A missing source or a failed condition is left for the command to refuse, so
    /// that the ledger records the refusal.
    pub(crate) async fn derive(
        &self,
        call: &Call,
        copy: &CopyObject,
        requested: Option<ChecksumAlgorithm>,
        is_encrypted: bool,
        data_key: Option<&DataKey>,
    ) -> S3Result<Derived> {
        let CopyObject { source, bucket, key, attributes, .. } = copy;
        if requested.is_none() && data_key.is_none() && self.can_share(source, is_encrypted)? {
            return Ok(Derived::default());
        }
        reads::catch_up(&self.node, &source.bucket, &source.key).await?;
        let found =
            self.node.object(&source.bucket, &source.key, source.version).map_err(|error| error::read(&error))?;
        let found = found.filter(|object| !object.row.marker && catalog::may_copy(&source.condition, &object.row));
        let Some(object) = found else { return Ok(Derived::default()) };
        CustomerKey::verify(None, &object.row.attributes)?;
        expect_copyable(object.row.len)?;
        let object = self.unlock(object).await?;
        // A copy onto itself is how an object gets the current data key, after a rotation in the key service.
        let changes_key = attributes.kms_scope() != object.row.attributes.kms_scope()
            || (data_key.is_some() && (&source.bucket, &source.key) == (bucket, key));
        if changes_key || (is_encrypted && !object.row.encrypted) {
            self.encrypt_stored(call, bucket, &object, requested, data_key).await
        } else {
            self.checksum_stored(&object, requested).await
        }
    }

    /// Whether the local state has a source whose body a copy can share. That needs no round trip: if the source has changed
    /// meanwhile, the command copies the new one or refuses it.
    fn can_share(&self, source: &Source, is_encrypted: bool) -> S3Result<bool> {
        // This reads an inline body too, so that a damaged source fails the request instead of leaving a damaged copy.
        let found =
            self.node.object(&source.bucket, &source.key, source.version).map_err(|error| error::read(&error))?;
        let Some(row) = found.as_ref().map(|object| &object.row) else { return Ok(false) };
        // Only a bucket that requires encryption shows that a newer source is encrypted too.
        let stays_encrypted = row.encrypted && self.demands_encryption(&source.bucket)?;
        let is_plain = !row.marker && row.attributes.customer_key.is_none() && expect_copyable(row.len).is_ok();
        Ok(is_plain && row.attributes.kms.is_none() && (stays_encrypted || !is_encrypted))
    }

    /// Computes the requested checksum, unless the source already has it.
    async fn checksum_stored(
        &self,
        object: &Arc<CachedObject>,
        requested: Option<ChecksumAlgorithm>,
    ) -> S3Result<Derived> {
        let has = |algorithm| {
            object.row.checksum.as_ref().is_some_and(|c| c.algorithm == algorithm && c.kind == ChecksumKind::FullObject)
        };
        let Some(algorithm) = requested.filter(|&algorithm| !has(algorithm)) else { return Ok(Derived::default()) };
        let value = self.hash_stored(object, algorithm).await?;
        let checksum = Checksum { algorithm, kind: ChecksumKind::FullObject, value };
        Ok(Derived { checksum: Some(checksum), expect: Some(object.row.digest), anew: None })
    }

    /// Encrypts the source as a single body. As with any copy in AWS, the ETag and the checksum then cover the whole object.
    async fn encrypt_stored(
        &self,
        call: &Call,
        bucket: &str,
        object: &Arc<CachedObject>,
        requested: Option<ChecksumAlgorithm>,
        data_key: Option<&DataKey>,
    ) -> S3Result<Derived> {
        let present = object.row.checksum.as_ref().map(|checksum| checksum.algorithm);
        let algorithm = requested.or(present).unwrap_or(ChecksumAlgorithm::Crc64Nvme);
        let (pieces, encryption) =
            (self.node.body(object, 0..object.row.len), Encryption { by_node: true, customer_key: None, data_key });
        let stored = self.take_stored(call, bucket, pieces, object.row.len, Some(algorithm), encryption).await?;
        let checksum = checksum_of(&stored);
        let Stored { body, digest, md5, sealed_key, .. } = stored;
        let anew = sealed_key.map(|sealed_key| Box::new(EncryptedBody { body, digest, md5, sealed_key }));
        Ok(Derived { checksum, expect: Some(object.row.digest), anew })
    }

    /// Stores bytes of an existing object again, as a new body.
    pub(crate) async fn take_stored(
        &self,
        call: &Call,
        bucket: &str,
        mut pieces: BodyStream,
        len: u64,
        checksum: Option<ChecksumAlgorithm>,
        encryption: Encryption<'_>,
    ) -> S3Result<Stored> {
        let _memory = self.node.reserve(bucket, Transfer::Copy(len)).await.map_err(|error| error::write(&error))?;
        let wanted = DigestChoice { payload_sha256: false, checksum };
        let keystream = encryption.customer_key.map(CustomerKey::keystream);
        let sink = Sink::for_bucket(&self.node, bucket, len, wanted, encryption.by_node, keystream);
        let mut sink = sink.map_err(|error| error::write(&error))?;
        sink.set_principal(call.principal());
        while let Some(piece) = pieces.next().await {
            let piece = piece.map_err(|error| error::stored_body(&error))?;
            sink.push(piece).await.map_err(|error| error::write(&error))?;
        }
        sink.finish().await.map(|stored| encryption.lock(stored)).map_err(|error| error::write(&error))
    }

    async fn hash_stored(&self, object: &Arc<CachedObject>, algorithm: ChecksumAlgorithm) -> S3Result<Bytes> {
        let wanted = DigestChoice { payload_sha256: false, checksum: Some(algorithm) };
        let reserved = self.node.reserve(&object.bucket, Transfer::Download(object.row.len)).await;
        let _memory = reserved.map_err(|error| error::write(&error))?;
        let mut hashes = Box::new(Hashes::without_md5(wanted));
        let mut pieces = self.node.body(object, 0..object.row.len);
        while let Some(piece) = pieces.next().await {
            let piece = piece.map_err(|error| error::stored_body(&error))?;
            let hashed = tokio::task::spawn_blocking(move || {
                hashes.update(&piece);
                hashes
            });
            hashes = hashed.await.map_err(|_| s3_error!(ServiceUnavailable))?;
        }
        let mut digests = Digests::default();
        hashes.finish(wanted, &mut digests);
        digests.checksum.map(|(_, value)| value.into()).ok_or_else(|| s3_error!(InternalError))
    }
}

/// Converts a copy source for the command.
pub(crate) fn source(source: &CopySource, condition: Condition) -> S3Result<Source> {
    match source {
        CopySource::Bucket { bucket, key, version_id } => Ok(Source {
            bucket: bucket.to_string(),
            key: key.to_string(),
            version: version_selector(version_id.as_deref())?,
            condition,
        }),
        CopySource::AccessPoint { .. } | CopySource::Outpost { .. } => {
            Err(s3_error!(NotImplemented, "Access points are not implemented; name the source as BUCKET/KEY."))
        }
    }
}

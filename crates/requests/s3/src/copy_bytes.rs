//! A CopyObject that reads its source and writes it as a put: from another group, a snapshot or a time, or with SSE-C on either side.
//!
//! The put has the retry token of the copy, and says what the read has found. So the state machine decides the outcome, also of a retry
//! whose source has changed or gone, as it does for a copy that shares the body.

use std::sync::Arc;

use access::{ObjectTags, reads};
use aws_lc_rs::digest;
use futures::stream;
use http::{HeaderMap, StatusCode};
use s3s::{S3Error, S3ErrorCode, S3Result};
use s3wire::{error, groups};
use types::command::{Condition, CopyObject, PutObject, RequestToken, SourceRead, VersionSelector};
use types::object::ChecksumAlgorithm;
use types::outcome::Written;
use types::{Op, Refusal};

use crate::authorization::copied_tag_permissions;
use crate::call::Call;
use crate::copy_source::{Extent, OpenSource, SourcePlace, about_source, expect_copyable};
use crate::customer_keys::CustomerKey;
use crate::encryption::Encryption;
use crate::sink::Stored;
use crate::state::S3Api;
use crate::{conditions, retries};

impl S3Api {
    pub(crate) async fn copy_bytes(
        &self,
        call: &mut Call,
        (copy, place): (CopyObject, &SourcePlace),
        requested: Option<ChecksumAlgorithm>,
        encryption: Encryption<'_>,
    ) -> S3Result<(Written, HeaderMap)> {
        reads::expect_bucket(&self.node, &copy.bucket).await?;
        let has_source_reads = self.expect_cluster_version(catalog::LOGIC_WITH_SOURCE_READS).is_ok();
        let customer_key = encryption.customer_key;
        if has_source_reads {
            call.token = token(call, (&copy, place), customer_key)?.map(Box::new);
        }
        let read = match self.open_if_allowed(call, &copy, place).await {
            // The local state is enough: if it lacks the earlier attempt, the bytes are only transferred in vain.
            Ok(_) if self.was_attempted(call, &copy)? => SourceRead::Skipped,
            Ok(opened) => {
                let is_unconditional = copy.condition == Condition::default();
                let (put, stored) = self.transfer(call, (copy, place), opened, requested, encryption).await?;
                return if has_source_reads {
                    self.write_copy(call, put, stored, customer_key).await
                } else {
                    self.write_as_plain_put(call, (put, is_unconditional), stored, customer_key).await
                };
            }
            Err(error) if has_source_reads => self.failed_read(call, &copy, error).await?,
            Err(error) => return Err(error),
        };
        let CopyObject { source, bucket, key, .. } = copy;
        let plain = Encryption { by_node: false, customer_key: None, data_key: None };
        let empty = self.take_stored(call, &bucket, Box::pin(stream::empty()), 0, None, plain).await?;
        let put = PutObject { bucket, key, source: Some(Box::new(read)), ..PutObject::default() };
        self.write_copy(call, put, empty, customer_key).await.map_err(|error| match (read, error.code()) {
            (SourceRead::NoSuchKey, S3ErrorCode::NoSuchKey)
            | (SourceRead::NoSuchVersion, S3ErrorCode::NoSuchVersion) => about_source(error, &source),
            _ => error,
        })
    }

    /// Opens the source, and checks its conditions and its size.
    async fn open_if_allowed(&self, call: &mut Call, copy: &CopyObject, place: &SourcePlace) -> S3Result<OpenSource> {
        let extent = Extent { range: None, has_tags: !copy.replaces_tags };
        let opened = self.open_source(call, (&copy.source, place), extent).await?;
        if !catalog::may_copy(&copy.source.condition, opened.row()) {
            return Err(conditions::refusal(&Refusal::SourcePreconditionFailed, &call.headers));
        }
        expect_copyable(opened.row().len)?;
        Ok(opened)
    }

    /// What to tell the state machine about a source that could not be opened. Any other error goes to the client.
    async fn failed_read(&self, call: &Call, copy: &CopyObject, error: S3Error) -> S3Result<SourceRead> {
        match error.code() {
            S3ErrorCode::NoSuchKey => Ok(SourceRead::NoSuchKey),
            S3ErrorCode::NoSuchVersion => Ok(SourceRead::NoSuchVersion),
            S3ErrorCode::MethodNotAllowed => Ok(SourceRead::DeleteMarker),
            S3ErrorCode::PreconditionFailed => Ok(SourceRead::PreconditionFailed),
            // A caller that has lost its right gets no earlier outcome.
            _ if call.token.is_none() || error.status_code() == Some(StatusCode::FORBIDDEN) => Err(error),
            _ => {
                reads::catch_up(&self.node, &copy.bucket, &copy.key).await?;
                if self.was_attempted(call, copy)? { Ok(SourceRead::Skipped) } else { Err(error) }
            }
        }
    }

    fn was_attempted(&self, call: &Call, copy: &CopyObject) -> S3Result<bool> {
        let Some(token) = &call.token else { return Ok(false) };
        let found = self.node.recollect(&copy.bucket, &copy.key, call.principal(), &token.id);
        Ok(found.map_err(|error| error::read(&error))?.is_copy())
    }

    /// Stores the bytes of the source, and returns them with the put that is still to be written.
    async fn transfer(
        &self,
        call: &mut Call,
        (copy, place): (CopyObject, &SourcePlace),
        opened: OpenSource,
        requested: Option<ChecksumAlgorithm>,
        mut encryption: Encryption<'_>,
    ) -> S3Result<(PutObject, Stored)> {
        let CopyObject { source, bucket, key, metadata, mut condition, mut attributes, replaces_tags, .. } = copy;
        let (row, point) = (&opened.row().clone(), place.point.as_ref());
        // The copy of an encrypted object is never stored unencrypted.
        encryption.by_node |= opened.is_encrypted() && encryption.customer_key.is_none();
        let present =
            row.checksum.as_ref().or(row.attributes.customer_key.as_ref().and_then(|key| key.checksum.as_ref()));
        let algorithm =
            requested.or(present.map(|checksum| checksum.algorithm)).unwrap_or(ChecksumAlgorithm::Crc64Nvme);
        let local = if let OpenSource::Local(object, _) = &opened { Some(Arc::clone(object)) } else { None };
        let pieces = self.source_body(opened, 0..row.len).await?;
        let stored = self.take_stored(call, &bucket, pieces, row.len, Some(algorithm), encryption).await?;
        if !replaces_tags {
            attributes.tags.clone_from(&row.attributes.tags);
            let needed = copied_tag_permissions(call.context.permission()?, (&source, point), attributes.tags.clone());
            if let Some([mut read, write]) = needed {
                // The group of a foreign source has authorized the read.
                if let Some(object) = local {
                    read.object_tags = ObjectTags::Of(object);
                    call.others.push(read);
                }
                call.others.push(write);
            }
        }
        // A key rotation must not put the old content over a write that arrived meanwhile.
        if point.is_none() && (&source.bucket, &source.key, source.version) == (&bucket, &key, None) {
            condition.if_version = Some(row.order);
        }
        let metadata = metadata.unwrap_or_else(|| row.metadata.clone());
        let source = Some(Box::new(SourceRead::Found(row.version_id())));
        Ok((PutObject { bucket, key, metadata, condition, attributes, source, ..PutObject::default() }, stored))
    }

    async fn write_copy(
        &self,
        call: &mut Call,
        put: PutObject,
        stored: Stored,
        customer_key: Option<&CustomerKey>,
    ) -> S3Result<(Written, HeaderMap)> {
        let (bucket, key) = (put.bucket.clone(), put.key.clone());
        let (mut written, headers) = self.write_object(call, put, stored, customer_key).await?;
        // With SSE-C, the outcome has no checksum, and an earlier attempt may have written other bytes than this one has read.
        if let Some(customer_key) = customer_key.filter(|_| call.token.is_some()) {
            // The copy is committed, so a failure here costs only the checksum.
            let _ = reads::catch_up(&self.node, &bucket, &key).await;
            let found = self.node.object_row(&bucket, &key, written.version.map(VersionSelector::Id));
            let found = found.ok().flatten().filter(|object| object.row.order == written.order);
            written.checksum = found.and_then(|object| customer_key.checksum(&object.row.attributes));
        }
        Ok((written, headers.into_map()))
    }

    /// For a group below [`catalog::LOGIC_WITH_SOURCE_READS`], which recognizes a retry only if its source is unchanged.
    async fn write_as_plain_put(
        &self,
        call: &mut Call,
        (mut put, is_unconditional): (PutObject, bool),
        stored: Stored,
        customer_key: Option<&CustomerKey>,
    ) -> S3Result<(Written, HeaderMap)> {
        let source_version = match put.source.take().as_deref() {
            Some(SourceRead::Found(version)) => *version,
            _ => None,
        };
        match self.write_object(call, put, stored, customer_key).await {
            Ok((written, headers)) => Ok((Written { source_version, ..written }, headers.into_map())),
            Err(error)
                if is_unconditional
                    && matches!(error.code(), S3ErrorCode::PreconditionFailed | S3ErrorCode::NoSuchKey) =>
            {
                Err(error::refusal(&Refusal::SourceChanged))
            }
            Err(error) => Err(error),
        }
    }
}

/// The token that the command CopyObject would have, extended by what that command cannot express.
fn token(
    call: &Call,
    (copy, place): (&CopyObject, &SourcePlace),
    customer_key: Option<&CustomerKey>,
) -> S3Result<Option<RequestToken>> {
    let Some(id) = &call.context.summary.invocation else { return Ok(None) };
    let source_key = CustomerKey::of_source(&call.context)?;
    let keys = [source_key.as_ref(), customer_key].map(|key| key.map(|key| key.fingerprint(&[0; 16])));
    let extension = (place.point.is_some() || keys != [None, None]).then(|| groups::encode(&(&place.point, keys)));
    let fingerprint = extension.and_then(|bytes| digest::digest(&digest::SHA256, &bytes).as_ref().try_into().ok());
    retries::token(id, &mut Op::CopyObject(copy.clone()), fingerprint.or(call.fingerprint)).map(Some)
}

//! PutObject, and what it shares with UploadPart: taking a body in.

use s3s::dto::{PutObjectInput, PutObjectOutput};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use types::attributes::Attributes;
use types::command::PutObject;
use types::limits::{INLINE_BODY_LEN_MAX, PUT_LEN_MAX};
use types::object::{Checksum, ChecksumAlgorithm, ChecksumKind};
use types::{Op, Outcome};

use super::attributes::{self, lock_headers, named_tags};
use super::checksums::{self, set_checksum};
use super::{Call, Frontend, conditions, encryption, etag, headers, len_i64, unexpected, version_text};
use crate::body::{Expected, Payload, Sink, Stored, receive};
use crate::error;

impl Frontend {
    pub(super) async fn put_object(
        &self,
        mut request: S3Request<PutObjectInput>,
    ) -> S3Result<S3Response<PutObjectOutput>> {
        let asked = encryption::take_asked(&mut request.headers)?;
        let mut call = Call::of(&mut request)?;
        let input = request.input;
        if input.key.is_empty() {
            return Err(s3_error!(InvalidArgument, "The key is empty."));
        }
        let metadata = headers::metadata(&call.headers, input.metadata)?;
        let given = attributes::of_write(named_tags(input.tagging.as_ref())?, &lock_headers!(input))?;
        let attributes = Attributes { acl: call.take_acl(), ..given };
        headers::wait(&call.headers)?;
        let bucket = self.expect_bucket(&input.bucket).await?;
        if attributes::locks(&attributes, &bucket) {
            attributes::expect_checksum(&call.headers, "Put Object")?;
        }
        let is_encrypted = bucket.encrypted || asked;
        let secret = call.context.signer(request.credentials.as_ref()).map(|signer| signer.secret_key.expose());
        let (stored, _) = self.take_body(&call, secret, Some(ChecksumAlgorithm::Crc64Nvme), is_encrypted).await?;
        let op = Op::PutObject(PutObject {
            bucket: input.bucket,
            key: input.key,
            checksum: checksum_of(&stored),
            body: stored.body,
            len: stored.len,
            digest: stored.digest,
            md5: stored.digests.md5,
            metadata,
            condition: conditions::destination(input.if_match.as_ref(), input.if_none_match.as_ref()),
            attributes,
            sealed_key: stored.sealed_key,
        });
        let (outcome, headers) = self.write(&call, op).await?;
        let Outcome::Written(written) = outcome else { return Err(unexpected(&outcome)) };
        let mut output = PutObjectOutput {
            version_id: version_text(written.version, written.null_version),
            size: Some(len_i64(written.len)),
            e_tag: Some(etag(written.etag)),
            server_side_encryption: encryption::shown(written.encrypted),
            ..PutObjectOutput::default()
        };
        if let Some(checksum) = &written.checksum {
            set_checksum!(output, checksum.algorithm, checksums::text(checksum, written.parts));
            output.checksum_type = Some(checksums::kind(checksum.kind));
        }
        Ok(S3Response::with_headers(output, headers))
    }

    /// Takes the request's body in: checks its declared length, reads, hashes, checks and stores it, encrypted if it has
    /// to be. Tells also whether the client sent a checksum of its own.
    pub(super) async fn take_body(
        &self,
        call: &Call,
        secret: Option<&str>,
        default: Option<ChecksumAlgorithm>,
        is_encrypted: bool,
    ) -> S3Result<(Stored, bool)> {
        let preflight = &call.context.preflight;
        let len = preflight.payload_len().ok_or_else(|| s3_error!(MissingContentLength))?;
        if len > PUT_LEN_MAX {
            return Err(s3_error!(EntityTooLarge));
        }
        let expected = Expected::of(&call.headers, preflight, default)?;
        let has_key = preflight.is_signed_by_key && secret.is_some();
        let place = (!has_key && len > INLINE_BODY_LEN_MAX as u64).then(|| self.strangers_bodies.try_acquire());
        let _place = place.transpose().map_err(|_| s3_error!(SlowDown, "Please reduce your request rate."))?;
        let sink = Sink::new(&self.node, len, expected.wanted(), is_encrypted).map_err(|error| error::write(&error))?;
        let payload = Payload::new(&call.context, self.body_idle, len, secret);
        let stored = receive(payload, sink, &expected).await.map_err(|error| error::receive(&error))?;
        Ok((stored, expected.is_claimed()))
    }
}

/// The checksum that is kept of a body.
pub(super) fn checksum_of(stored: &Stored) -> Option<Checksum> {
    stored.digests.checksum.as_ref().map(|(algorithm, value)| Checksum {
        algorithm: *algorithm,
        kind: ChecksumKind::FullObject,
        value: value.clone().into(),
    })
}

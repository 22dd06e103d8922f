//! PutObject, and the parts that UploadPart and CopyObject share with it: receiving a body, and writing it as an object.

use std::sync::Arc;

use access::{RequestContext, reads};
use http::HeaderMap;
use node::memory::Transfer;
use s3s::dto::{Metadata, PutObjectInput, PutObjectOutput};
use s3s::header::{X_AMZ_OBJECT_SIZE, X_AMZ_VERSION_ID};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use s3wire::body::{Expected, algorithm_of};
use s3wire::error;
use s3wire::limits::UNRESERVED_LEN_MAX;
use s3wire::summary::PayloadHash;
use types::attributes::Attributes;
use types::command::{Condition, PutObject};
use types::limits::PUT_LEN_MAX;
use types::object::{Checksum, ChecksumAlgorithm, ChecksumKind};
use types::outcome::Written;
use types::{Op, OrderKey, Outcome};

use crate::attributes::{self, lock_headers, named_tags};
use crate::call::Call;
use crate::checksums::ChecksumText;
use crate::customer_keys::CustomerKey;
use crate::encryption::{self, Encryption};
use crate::kms::{self, Requested};
use crate::object_headers::ObjectHeaders;
use crate::sink::{Sink, Stored, receive};
use crate::state::S3Api;
use crate::write::{Committed, unexpected};
use crate::{conditions, delegate, headers};

/// What a parser has read from the head of a PutObject.
pub(crate) struct PutInput {
    bucket: String,
    key: String,
    user_metadata: Option<Metadata>,
    /// The tags and the lock. An error in them is reported after the checks that come first.
    attributes: S3Result<Attributes>,
    condition: Condition,
    checksum: Option<ChecksumAlgorithm>,
}

impl PutInput {
    /// The input of a request without tags, a lock or a condition.
    pub(crate) fn plain(bucket: String, key: String, user_metadata: Option<Metadata>) -> Self {
        let (attributes, condition) = (Ok(Attributes::default()), Condition::default());
        Self { bucket, key, user_metadata, attributes, condition, checksum: None }
    }

    fn of(input: PutObjectInput) -> Self {
        let attributes =
            named_tags(input.tagging.as_ref()).and_then(|tags| attributes::of_write(tags, &lock_headers!(input)));
        let condition = conditions::destination(input.if_match.as_ref(), input.if_none_match.as_ref());
        let checksum = input.checksum_algorithm.and_then(|name| algorithm_of(name.as_str()));
        Self { bucket: input.bucket, key: input.key, user_metadata: input.metadata, attributes, condition, checksum }
    }
}

/// A PutObject request whose head has passed its checks.
struct Put {
    call: Call,
    /// The command, still without its body.
    object: PutObject,
    requested: Requested,
    customer_key: Option<CustomerKey>,
    checksum: ChecksumAlgorithm,
}

impl S3Api {
    /// The head is read outside the future, which would otherwise hold three copies of the input.
    pub(crate) fn put_object(
        &self,
        request: S3Request<PutObjectInput>,
    ) -> impl Future<Output = S3Result<S3Response<PutObjectOutput>>> {
        let context = RequestContext::of(&request);
        let mut put = context.and_then(|context| self.read_put(context, request.headers, PutInput::of(request.input)));
        async move {
            match put {
                Ok(ref mut put) => {
                    let headers = self.write_put(put).await?;
                    Ok(S3Response::with_headers(PutObjectOutput::default(), headers))
                }
                Err(error) => Err(error),
            }
        }
    }

    /// Runs a PutObject, and returns the headers of its response.
    pub(crate) fn put(
        &self,
        context: &Arc<RequestContext>,
        headers: HeaderMap,
        input: PutInput,
    ) -> impl Future<Output = S3Result<HeaderMap>> + use<'_> {
        let mut put = self.read_put(Arc::clone(context), headers, input);
        async move {
            match put {
                Ok(ref mut put) => self.write_put(put).await,
                Err(error) => Err(error),
            }
        }
    }

    fn read_put(&self, context: Arc<RequestContext>, mut headers: HeaderMap, input: PutInput) -> S3Result<Put> {
        let (requested, customer_key) = encryption::take_choice_from(&context, &mut headers)?;
        let mut call = Call::new(context, headers)?;
        let PutInput { bucket, key, user_metadata, attributes, condition, checksum } = input;
        if key.is_empty() {
            return Err(s3_error!(InvalidArgument, "The key is empty."));
        }
        let metadata = headers::metadata(&call.headers, user_metadata)?;
        let attributes = self.attributes(&mut call, attributes?)?;
        headers::wait(&call.headers)?;
        let object = PutObject { bucket, key, metadata, condition, attributes, ..PutObject::default() };
        let checksum = checksum.unwrap_or(ChecksumAlgorithm::Crc64Nvme);
        Ok(Put { call, object, requested, customer_key, checksum })
    }

    /// `put` is borrowed, so that the futures hold it only once.
    async fn write_put(&self, put: &mut Put) -> S3Result<HeaderMap> {
        let bucket = reads::expect_bucket(&self.node, &put.object.bucket).await?;
        if attributes::locks(&put.object.attributes, &bucket) {
            let checked = attributes::expect_checksum(&put.call, "Put Object");
            self.defer_refusal(&mut put.call, (&put.object.bucket, &put.object.key), checked).await?;
        }
        let customer_key = put.customer_key.as_ref();
        let (by_node, mut data_key) = (bucket.encrypted || put.requested.is_by_node(), None);
        if by_node {
            let PutObject { bucket, key, attributes, .. } = &mut put.object;
            let chosen = self.choose_kms_key(&mut put.call, bucket, &put.requested, attributes).await;
            data_key = self.defer_refusal(&mut put.call, (bucket.as_str(), key.as_str()), chosen).await?;
        }
        let encryption = Encryption { by_node, customer_key, data_key: data_key.as_ref() };
        let (stored, _) = self.take_body(&put.call, &put.object.bucket, Some(put.checksum), encryption).await?;
        let object = core::mem::take(&mut put.object);
        let envelope = object.attributes.kms.clone();
        let (written, mut headers) = self.write_object(&mut put.call, object, stored, customer_key).await?;
        headers.etag(&written.etag)?;
        headers.display(X_AMZ_OBJECT_SIZE, written.len)?;
        headers.optional(X_AMZ_VERSION_ID, written.version.map(OrderKey::to_hex).as_deref())?;
        headers.encryption(written.encrypted);
        if let Some(checksum) = &written.checksum {
            headers.checksum(checksum, ChecksumText { checksum, parts: written.parts })?;
        }
        let mut headers = headers.into_map();
        kms::confirm(&mut headers, envelope.as_deref());
        Ok(headers)
    }

    /// Writes `stored` as the body of `put`. With SSE-C, the returned outcome has the plain checksum. After a success `call` has no
    /// headers, because the response reuses their map.
    pub(crate) fn write_object(
        &self,
        call: &mut Call,
        mut put: PutObject,
        stored: Stored,
        customer_key: Option<&CustomerKey>,
    ) -> impl Future<Output = S3Result<(Written, ObjectHeaders)>> {
        let Stored { body, len, digest, md5, sealed_key, digests } = stored;
        call.fingerprint = customer_key.map(|key| key.fingerprint(&digests.md5)).or(call.fingerprint);
        let checksum = digests.checksum.map(full_object_checksum);
        put.attributes.customer_key = customer_key.map(|key| key.key_check(checksum.as_ref()));
        // With SSE-C, the command has the checksum only in encrypted form.
        let (checksum, withheld) = if customer_key.is_some() { (None, checksum) } else { (checksum, None) };
        let mut op = Op::PutObject(PutObject { body, len, digest, md5, checksum, sealed_key, ..put });
        async move {
            let committed = self.commit(call, &mut op).await?;
            let map = core::mem::take(&mut call.headers);
            let mut headers = self.write_headers(call, &committed, map);
            let Committed { outcome, .. } = committed;
            let Outcome::Written(mut written) = outcome else { return Err(unexpected(&outcome)) };
            if customer_key.is_some() {
                (written.checksum, written.encrypted) = (withheld, false);
                headers.extend(CustomerKey::confirmation(customer_key));
            }
            Ok((written, headers))
        }
    }

    /// Receives the request body: checks its declared length, then hashes, verifies, encrypts and stores it. Also returns whether the
    /// client sent a checksum.
    pub(crate) async fn take_body(
        &self,
        call: &Call,
        bucket: &str,
        default: Option<ChecksumAlgorithm>,
        encryption: Encryption<'_>,
    ) -> S3Result<(Stored, bool)> {
        let context = &call.context;
        let expected = Expected::of(&call.headers, &context.summary, default)?;
        let is_delimited = context.inbound.is_delimited && !matches!(context.summary.payload, PayloadHash::Chunked(_));
        let is_additional = expected.wanted().checksum.is_some_and(ChecksumAlgorithm::is_additional);
        if is_additional {
            self.expect_cluster_version(catalog::LOGIC_WITH_MORE_CHECKSUMS)?;
        }
        // The cluster version says nothing about gateways, and an older one cannot compute the additional checksums.
        let delegate = delegate::receiver(context).filter(|_| !is_additional);
        let form_file = context.take_form_file();
        let len = match (&form_file, context.payload_len()) {
            (Some(file), _) => file.len_max(),
            (None, Some(len)) if len > PUT_LEN_MAX => return Err(error::too_large(len, PUT_LEN_MAX)),
            (None, None) if !is_delimited => return Err(s3_error!(MissingContentLength)),
            (None, len) => len.or(context.inbound.declared_len).unwrap_or(u64::MAX).min(PUT_LEN_MAX),
        };
        // Every body that is not inline takes one of the node's slots for streaming bodies.
        let is_limited = !context.summary.is_signed_by_key
            && len > self.node.inline_len_max(bucket).map_err(|error| error::read(&error))? as u64;
        let permits = is_limited.then(|| {
            let memory = self.untrusted_upload_memory.try_acquire_many(Transfer::Upload(len).held_len())?;
            self.untrusted_uploads.try_acquire().map(|slot| (slot, memory))
        });
        let _permits = permits.transpose().map_err(|_| s3_error!(SlowDown, "Please reduce your request rate."))?;
        if let Some(delegate) = delegate {
            let stored = Box::pin(self.delegate_upload(
                (context, delegate),
                (bucket, call.principal(), len),
                &expected,
                encryption,
            ));
            return Ok((encryption.lock(stored.await?), expected.is_claimed()));
        }
        let payload = form_file.unwrap_or_else(|| context.take_payload(self.body_idle, PUT_LEN_MAX));
        if len > UNRESERVED_LEN_MAX {
            let reserved = self.node.reserve(bucket, Transfer::Upload(len)).await;
            context.hold(reserved.map_err(|error| error::write(&error))?);
        }
        let keystream = encryption.customer_key.map(CustomerKey::keystream);
        let sink = Sink::for_bucket(&self.node, bucket, len, expected.wanted(), encryption.by_node, keystream);
        let mut sink = sink.map_err(|error| error::write(&error))?;
        sink.set_principal(call.principal());
        let stored = receive(payload, sink, &expected).await.map_err(|error| error::receive(&error))?;
        Ok((encryption.lock(stored), expected.is_claimed()))
    }
}

/// The checksum to store with a body.
pub(crate) fn checksum_of(stored: &Stored) -> Option<Checksum> {
    stored.digests.checksum.clone().map(full_object_checksum)
}

fn full_object_checksum((algorithm, value): (ChecksumAlgorithm, Vec<u8>)) -> Checksum {
    Checksum { algorithm, kind: ChecksumKind::FullObject, value: value.into() }
}

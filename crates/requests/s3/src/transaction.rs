//! Transactions: their limits, and the preparation of their bodies. Execution checks the rest.

use std::collections::BTreeSet;

use access::old_versions;
use http::HeaderMap;
use s3s::{S3Request, S3Result, s3_error};
use s3wire::body::DigestChoice;
use s3wire::error;
use s3wire::transaction::{Transactions, abort_error, failed_header};
use types::command::{CopyObject, PutObject};
use types::limits::{INLINE_BODY_LEN_MAX, JUDGED_MAX, TRANSACTION_LEN_MAX};
use types::object::{Body, ChecksumAlgorithm};
use types::outcome::Changed;
use types::transaction::{Operation, Transact};
use types::{Op, Outcome};

use crate::attributes;
use crate::call::Call;
use crate::copy::Derived;
use crate::encryption::Encryption;
use crate::kms::Requested;
use crate::put::checksum_of;
use crate::sink::{Sink, Stored};
use crate::state::S3Api;
use crate::stored_names::unreachable_key;
use crate::write::unexpected;

#[async_trait::async_trait]
impl Transactions for S3Api {
    async fn transact(
        &self,
        mut request: S3Request<s3s::Body>,
        mut op: Transact,
    ) -> S3Result<(Vec<Changed>, HeaderMap)> {
        let mut call = Call::of(&mut request)?;
        crate::accepted::headers::check(call.context.operation(), &call.headers, &call.context)?;
        check(&op)?;
        self.resolve_names(&mut op).await?;
        // Authorize first, so that nothing is read or stored for a caller who will be refused.
        Box::pin(self.authorize_transaction(call.context.permission()?, &op, &mut Vec::new())).await?;
        // The outcome is stored with the first key that is written.
        let (bucket, key) = op.operations.first().map(Operation::key).unwrap_or_default();
        let (bucket, key) = (bucket.to_owned(), key.to_owned());
        let first = (bucket.as_str(), key.as_str());
        for index in 0..op.operations.len() {
            let (earlier, rest) = op.operations.split_at_mut(index);
            match &mut rest[0] {
                Operation::Put(put) => self.place(&mut call, first, put).await?,
                Operation::Copy(copy) => {
                    let derived = self.derive_copy(&mut call, earlier, copy).await;
                    let derived = self.defer_refusal(&mut call, first, derived).await?;
                    (copy.checksum, copy.expect, copy.anew) = (derived.checksum, derived.expect, derived.anew);
                }
                Operation::Delete { .. } => {}
            }
        }
        let (outcome, mut headers) = self.write(&call, Op::Transact(op)).await?;
        match outcome {
            Outcome::Transacted(changes) => Ok((changes, headers)),
            Outcome::Aborted(aborted) => {
                headers.extend(failed_header(aborted.part));
                let mut response = abort_error(&aborted);
                response.set_headers(headers);
                Err(response)
            }
            outcome => Err(unexpected(&outcome)),
        }
    }
}

impl S3Api {
    /// Replaces old version IDs, and refuses keys that S3 requests could not reach.
    async fn resolve_names(&self, op: &mut Transact) -> S3Result<()> {
        let slashed: BTreeSet<&str> =
            op.keys().filter(|(_, key)| key.starts_with('/')).map(|(bucket, _)| bucket).collect();
        for bucket in slashed {
            if self.ignores_leading_slash(bucket)? {
                return Err(unreachable_key(bucket));
            }
        }
        for operation in &mut op.operations {
            let (bucket, key, version) = match operation {
                Operation::Put(_) => continue,
                Operation::Delete { bucket, item } => (bucket.as_str(), item.key.as_str(), &mut item.version),
                Operation::Copy(CopyObject { source, .. }) => {
                    (source.bucket.as_str(), source.key.as_str(), &mut source.version)
                }
            };
            *version = old_versions::resolve(&self.node, (bucket, key), None, *version).await?;
        }
        Ok(())
    }

    /// Hashes the body of a put, and encrypts it where its bucket demands that.
    async fn place(&self, call: &mut Call, first: (&str, &str), put: &mut PutObject) -> S3Result<()> {
        let bucket = self.node.bucket(&put.bucket).map_err(|error| error::read(&error))?;
        if bucket.as_ref().is_some_and(|bucket| attributes::locks(&put.attributes, bucket)) {
            let checked = attributes::expect_checksum(call, "transaction");
            self.defer_refusal(call, first, checked).await?;
        }
        let Body::Inline(bytes) = core::mem::take(&mut put.body) else { return Err(s3_error!(InternalError)) };
        let wanted = DigestChoice { payload_sha256: false, checksum: Some(ChecksumAlgorithm::Crc64Nvme) };
        let data_key = self.choose_kms_key(call, &put.bucket, &Requested::Default, &mut put.attributes).await;
        let data_key = self.defer_refusal(call, first, data_key).await?;
        let is_encrypted = data_key.is_some() || bucket.is_some_and(|bucket| bucket.encrypted);
        let failed = |error| error::write(&error);
        let mut sink = Sink::new(&self.node, bytes.len() as u64, wanted, is_encrypted).map_err(failed)?;
        sink.set_bucket(&put.bucket);
        sink.push(bytes).await.map_err(failed)?;
        let encryption = Encryption { by_node: is_encrypted, customer_key: None, data_key: data_key.as_ref() };
        let stored = encryption.lock(sink.finish().await.map_err(failed)?);
        put.checksum = checksum_of(&stored);
        let Stored { body, len, digest, md5, sealed_key, digests: _ } = stored;
        (put.body, put.len, put.digest, put.md5, put.sealed_key) = (body, len, digest, md5, sealed_key);
        Ok(())
    }

    /// A copy needs its source's bytes only if they must be encrypted for the destination.
    async fn derive_copy(&self, call: &mut Call, earlier: &[Operation], copy: &mut CopyObject) -> S3Result<Derived> {
        let data_key = self.choose_kms_key(call, &copy.bucket, &Requested::Default, &mut copy.attributes).await?;
        let is_encrypted = data_key.is_some() || self.demands_encryption(&copy.bucket)?;
        if !is_encrypted && self.node.key_service_kind().is_none() {
            return Ok(Derived::default());
        }
        let (source, index) = ((copy.source.bucket.as_str(), copy.source.key.as_str()), earlier.len());
        // A named version existed before this transaction.
        let written = match earlier.iter().rfind(|before| before.key() == source && copy.source.version.is_none()) {
            None => return self.derive(call, copy, None, is_encrypted, data_key.as_ref()).await,
            Some(Operation::Put(PutObject { attributes, .. }) | Operation::Copy(CopyObject { attributes, .. })) => {
                Some(attributes)
            }
            Some(Operation::Delete { .. }) => None,
        };
        if written.is_some_and(|written| written.kms_scope() != copy.attributes.kms_scope()) {
            return Err(s3_error!(
                InvalidRequest,
                "Operation {index} copies an object that this transaction writes into or out of a bucket with a KMS key; \
                 put the object there instead."
            ));
        }
        // The transaction's own write to the source is already encrypted.
        if !is_encrypted || self.demands_encryption(source.0)? {
            return Ok(Derived::default());
        }
        Err(s3_error!(
            InvalidRequest,
            "Operation {index} copies an object that this transaction changes from a bucket without encryption to \
             one that requires it; put the object there instead."
        ))
    }
}

/// Checks the limits before any work is done.
fn check(op: &Transact) -> S3Result<()> {
    if op.operations.is_empty() {
        return Err(s3_error!(InvalidArgument, "A transaction has at least one operation."));
    }
    if op.keys().map(|(bucket, _)| bucket).collect::<BTreeSet<_>>().len() > JUDGED_MAX {
        return Err(s3_error!(InvalidArgument, "A transaction may use at most {JUDGED_MAX} buckets."));
    }
    let bodies = op.operations.iter().map(|operation| match operation {
        Operation::Put(PutObject { body: Body::Inline(bytes), .. }) => bytes.len(),
        _ => 0,
    });
    if bodies.clone().any(|len| len > INLINE_BODY_LEN_MAX) {
        return Err(s3_error!(
            EntityTooLarge,
            "A body in a transaction has at most {INLINE_BODY_LEN_MAX} bytes. Put a longer one under a key of its own first, and have the transaction copy it."
        ));
    }
    if bodies.sum::<usize>() > TRANSACTION_LEN_MAX {
        return Err(s3_error!(
            EntityTooLarge,
            "The bodies in a transaction have at most {TRANSACTION_LEN_MAX} bytes together."
        ));
    }
    Ok(())
}

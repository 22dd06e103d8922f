//! The token by which the state machine recognizes a retried write.

use std::borrow::Cow;

use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use s3s::{S3Result, s3_error};
use s3wire::summary::Invocation;
use types::Op;
use types::attributes::{Attributes, KeyCheck};
use types::command::{CopyObject, CreateBucket, CreateUpload, PutObject, RequestToken, UploadPart};
use types::kms::Envelope;
use types::limits::REQUEST_ID_LEN_MAX;
use types::object::{Body, SealedKey};
use types::transaction::{Operation, Transact};

/// The token that identifies this write among retries. `op` is unchanged afterwards.
pub(crate) fn token(id: &Invocation, op: &mut Op, fingerprint: Option<[u8; 32]>) -> S3Result<RequestToken> {
    let digest = call_digest(op, fingerprint);
    let id = match id {
        Invocation::Request(id) => id.clone(),
        // One SDK call may send several different requests under one ID, so the digest becomes part of the ID.
        Invocation::Call(id) => {
            let mut text = String::with_capacity(id.len() + "/".len() + 16);
            text.push_str(id);
            text.push('/');
            BASE64.encode_string(&digest[..12], &mut text);
            text
        }
    };
    if id.len() > REQUEST_ID_LEN_MAX {
        return Err(s3_error!(InvalidArgument, "The request id is longer than {REQUEST_ID_LEN_MAX} bytes."));
    }
    Ok(RequestToken { id, digest })
}

/// Hashes an operation without its body's location and encryption key, which differ on a retry. The length, MD5 and checksum of the
/// plain bytes remain. With SSE-C, `fingerprint` replaces them.
fn call_digest(op: &mut Op, fingerprint: Option<[u8; 32]>) -> [u8; 32] {
    /// Enough for a usual put.
    const ENCODED_LEN: usize = 512;
    let mut bytes = Vec::with_capacity(ENCODED_LEN);
    bytes.extend_from_slice(b"entangle/call/v1\n");
    // Puts are frequent, so they are changed in place and restored instead of cloned.
    let taken = if let Op::PutObject(put) = &mut *op { Some(AttemptFields::take(put)) } else { None };
    minicbor::encode(&*bodyless(op), &mut bytes).expect("encoding into a vector cannot fail");
    if let (Some(taken), Op::PutObject(put)) = (taken, op) {
        taken.restore(put);
    }
    bytes.extend(fingerprint.into_iter().flatten());
    let mut hash = [0; 32];
    hash.copy_from_slice(digest::digest(&digest::SHA256, &bytes).as_ref());
    hash
}

/// The fields of a put that may differ between its attempts.
struct AttemptFields {
    body: Body,
    digest: [u8; 32],
    md5: [u8; 16],
    sealed_key: Option<SealedKey>,
    customer_key: Option<Box<KeyCheck>>,
    kms: Option<Box<Envelope>>,
}

impl AttemptFields {
    fn take(put: &mut PutObject) -> Self {
        let customer_key = put.attributes.customer_key.take();
        Self {
            body: core::mem::replace(&mut put.body, Body::Inline(Bytes::new())),
            digest: core::mem::take(&mut put.digest),
            // With SSE-C, this is the MD5 of the encrypted bytes.
            md5: if customer_key.is_some() { core::mem::take(&mut put.md5) } else { put.md5 },
            sealed_key: put.sealed_key.take(),
            kms: put.attributes.kms.take(),
            customer_key,
        }
    }

    fn restore(self, put: &mut PutObject) {
        (put.body, put.digest, put.md5) = (self.body, self.digest, self.md5);
        (put.sealed_key, put.attributes.customer_key) = (self.sealed_key, self.customer_key);
        put.attributes.kms = self.kms;
    }
}

/// An operation without the fields that may differ between its attempts. A put must have lost them already.
fn bodyless(op: &Op) -> Cow<'_, Op> {
    match op {
        Op::UploadPart(part) => {
            let body = Body::Inline(Bytes::new());
            let md5 = if part.salt.is_some() { [0; 16] } else { part.md5 };
            Cow::Owned(Op::UploadPart(UploadPart {
                body,
                digest: [0; 32],
                md5,
                sealed_key: None,
                salt: None,
                ..part.clone()
            }))
        }
        Op::CreateUpload(create) => {
            let attributes = Attributes { customer_key: None, kms: None, ..create.attributes.clone() };
            Cow::Owned(Op::CreateUpload(CreateUpload { attributes, ..create.clone() }))
        }
        Op::CreateBucket(create) => {
            Cow::Owned(Op::CreateBucket(CreateBucket { unreachable: Vec::new(), ..create.clone() }))
        }
        Op::CopyObject(copy) => Cow::Owned(Op::CopyObject(bodyless_copy(copy))),
        Op::Transact(transact) => {
            let bodyless_operation = |operation: &Operation| match operation {
                Operation::Put(put) => Operation::Put(bodyless_put(put)),
                Operation::Copy(copy) => Operation::Copy(bodyless_copy(copy)),
                delete @ Operation::Delete { .. } => delete.clone(),
            };
            let operations = transact.operations.iter().map(bodyless_operation).collect();
            Cow::Owned(Op::Transact(Transact { compares: transact.compares.clone(), operations }))
        }
        other => Cow::Borrowed(other),
    }
}

fn bodyless_put(put: &PutObject) -> PutObject {
    let mut put = put.clone();
    AttemptFields::take(&mut put);
    put
}

/// Drops the values that were derived from the source. The source may change before a retry, for example by a copy onto itself.
fn bodyless_copy(copy: &CopyObject) -> CopyObject {
    let attributes = Attributes { kms: None, ..copy.attributes.clone() };
    CopyObject { checksum: None, expect: None, anew: None, attributes, ..copy.clone() }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use types::object::Salt;

    use super::*;

    /// Tokens are stored, so their digests must be the same in every release.
    #[test]
    fn the_token_of_a_put_ignores_what_differs_between_attempts() {
        let key_check = Box::new(KeyCheck { salt: Salt([1; 16]), check: [2; 32], checksum: None });
        for (customer_key, hashed_md5) in [(None, [3; 16]), (Some(key_check), [0; 16])] {
            let fingerprint = customer_key.is_some().then_some([4; 32]);
            let kept = PutObject { bucket: "photos".to_owned(), key: "cat".to_owned(), len: 4, ..PutObject::default() };
            let sent = Op::PutObject(PutObject {
                body: Body::Inline(Bytes::from_static(b"meow")),
                digest: [5; 32],
                md5: [3; 16],
                sealed_key: Some(SealedKey(Bytes::from_static(b"sealed"))),
                attributes: Attributes { customer_key, ..Attributes::default() },
                ..kept.clone()
            });
            let hashed = Op::PutObject(PutObject { body: Body::Inline(Bytes::new()), md5: hashed_md5, ..kept });
            let mut bytes = b"entangle/call/v1\n".to_vec();
            minicbor::encode(&hashed, &mut bytes).unwrap();
            bytes.extend(fingerprint.into_iter().flatten());
            let expected = digest::digest(&digest::SHA256, &bytes);

            let mut op = sent.clone();
            let found = token(&Invocation::Call("7f".to_owned()), &mut op, fingerprint).unwrap();
            assert_eq!(found.digest.as_slice(), expected.as_ref());
            assert_eq!(found.id, format!("7f/{}", BASE64.encode(&found.digest[..12])));
            assert_eq!(op, sent);
        }
    }
}

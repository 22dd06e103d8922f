//! The token by which the state machine recognizes a retried write.

use std::borrow::Cow;

use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use s3s::{S3Result, s3_error};
use s3wire::summary::Invocation;
use types::Op;
use types::attributes::Attributes;
use types::command::{CopyObject, CreateBucket, CreateUpload, PutObject, RequestToken, UploadPart};
use types::limits::REQUEST_ID_LEN_MAX;
use types::object::Body;
use types::transaction::{Operation, Transact};

/// The token that identifies this write among retries.
pub(crate) fn token(id: &Invocation, op: &Op, fingerprint: Option<[u8; 32]>) -> S3Result<RequestToken> {
    let digest = call_digest(op, fingerprint);
    let id = match id {
        Invocation::Request(id) => id.clone(),
        // One SDK call may send several different requests under one ID, so the digest becomes part of the ID.
        Invocation::Call(id) => format!("{id}/{}", BASE64.encode(&digest[..12])),
    };
    if id.len() > REQUEST_ID_LEN_MAX {
        return Err(s3_error!(InvalidArgument, "The request id is longer than {REQUEST_ID_LEN_MAX} bytes."));
    }
    Ok(RequestToken { id, digest })
}

/// Hashes an operation without its body's location and encryption key, which differ on a retry. The length, MD5 and checksum of the
/// plain bytes remain. With SSE-C, `fingerprint` replaces them.
fn call_digest(op: &Op, fingerprint: Option<[u8; 32]>) -> [u8; 32] {
    let bodyless = match op {
        Op::PutObject(put) => Cow::Owned(Op::PutObject(bodyless_put(put))),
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
            let attributes = Attributes { customer_key: None, ..create.attributes.clone() };
            Cow::Owned(Op::CreateUpload(CreateUpload { attributes, ..create.clone() }))
        }
        Op::CreateBucket(create) => {
            Cow::Owned(Op::CreateBucket(CreateBucket { unreachable: Vec::new(), ..create.clone() }))
        }
        Op::CopyObject(copy) => Cow::Owned(Op::CopyObject(bodyless_copy(copy))),
        Op::Transact(transact) => {
            let bodyless = |operation: &Operation| match operation {
                Operation::Put(put) => Operation::Put(bodyless_put(put)),
                Operation::Copy(copy) => Operation::Copy(bodyless_copy(copy)),
                delete @ Operation::Delete { .. } => delete.clone(),
            };
            let operations = transact.operations.iter().map(bodyless).collect();
            Cow::Owned(Op::Transact(Transact { compares: transact.compares.clone(), operations }))
        }
        other => Cow::Borrowed(other),
    };
    let mut bytes = b"entangle/call/v1\n".to_vec();
    minicbor::encode(&*bodyless, &mut bytes).expect("encoding into a vector cannot fail");
    bytes.extend(fingerprint.into_iter().flatten());
    let mut hash = [0; 32];
    hash.copy_from_slice(digest::digest(&digest::SHA256, &bytes).as_ref());
    hash
}

fn bodyless_put(put: &PutObject) -> PutObject {
    let mut put = PutObject { body: Body::Inline(Bytes::new()), digest: [0; 32], sealed_key: None, ..put.clone() };
    if put.attributes.customer_key.take().is_some() {
        put.md5 = [0; 16];
    }
    put
}

/// Drops the values that were derived from the source. The source may change before a retry, for example by a copy onto itself.
fn bodyless_copy(copy: &CopyObject) -> CopyObject {
    CopyObject { checksum: None, expect: None, anew: None, ..copy.clone() }
}

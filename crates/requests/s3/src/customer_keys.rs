//! Encryption with customer-provided keys (SSE-C). The body is encrypted before it reaches `node`, and the key is dropped with the
//! request. Only a salt and a check value are stored (`docs/internals/formats/keys.md`).

use std::ops::Range;
use std::sync::Arc;

use access::RequestContext;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::StreamExt as _;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use md5::{Digest as _, Md5};
use node::grant::KeyBytes;
use node::{BodyError, BodyStream, CachedObject};
use s3s::{S3Result, s3_error};
use s3wire::body::Keystream;
use s3wire::error::custom;
use types::attributes::{Attributes, KeyCheck};
use types::object::{Checksum, Salt};
use zeroize::Zeroizing;

use crate::state::S3Api;

const OBJECT_PREFIX: &str = "x-amz-server-side-encryption-customer-";
const SOURCE_PREFIX: &str = "x-amz-copy-source-server-side-encryption-customer-";

/// The customer key of a request. It has no `Debug`, so that it cannot reach a log.
pub(crate) struct CustomerKey {
    /// Boxed, because it is over a kilobyte, and the future of every request reserves space for it.
    key: Box<hmac::Key>,
    /// Base64 of the key's MD5, which responses repeat.
    md5: HeaderValue,
    /// Fresh for this request: the salt of the one body that it may write.
    salt: Salt,
}

impl CustomerKey {
    /// The key for the object that the request addresses.
    pub(crate) fn of_object(context: &RequestContext) -> S3Result<Option<Self>> {
        Self::parse(&context.removed_headers.customer_keys, OBJECT_PREFIX)
    }

    /// The key for the source of a copy.
    pub(crate) fn of_source(context: &RequestContext) -> S3Result<Option<Self>> {
        Self::parse(&context.removed_headers.customer_keys, SOURCE_PREFIX)
    }

    fn parse(headers: &HeaderMap, prefix: &str) -> S3Result<Option<Self>> {
        if !headers.keys().any(|name| name.as_str().starts_with(prefix)) {
            return Ok(None);
        }
        let get = |name: &str, what: &str| {
            let mut values = headers.get_all(format!("{prefix}{name}")).into_iter();
            values.next().filter(|_| values.next().is_none()).ok_or_else(|| {
                s3_error!(
                    InvalidArgument,
                    "Requests specifying Server Side Encryption with Customer provided keys must provide {what}."
                )
            })
        };
        if get("algorithm", "a valid encryption algorithm")? != "AES256" {
            let message = "The Encryption request you specified is not valid. Supported value: AES256.";
            return Err(custom("InvalidEncryptionAlgorithmError", StatusCode::BAD_REQUEST, message));
        }
        let bytes = Zeroizing::new(BASE64.decode(get("key", "an appropriate secret key")?).unwrap_or_default());
        if bytes.len() != 32 {
            return Err(s3_error!(InvalidArgument, "The secret key was invalid for the specified algorithm."));
        }
        let md5 = get("key-md5", "the client calculated MD5 of the secret key")?.clone();
        if md5 != BASE64.encode(Md5::digest(&*bytes)) {
            return Err(s3_error!(
                InvalidArgument,
                "The calculated MD5 hash of the key did not match the hash that was provided."
            ));
        }
        let mut salt = Salt([0; 16]);
        aws_lc_rs::rand::fill(&mut salt.0).map_err(|_| s3_error!(InternalError))?;
        Ok(Some(Self { key: Box::new(hmac::Key::new(hmac::HMAC_SHA256, &bytes)), md5, salt }))
    }

    /// Returns the key if the object or upload was written with it. A key for an object without SSE-C is an error.
    pub(crate) fn verify(key: Option<Self>, attributes: &Attributes) -> S3Result<Option<Self>> {
        match (key, &attributes.customer_key) {
            (None, None) => Ok(None),
            (Some(_), None) => {
                Err(s3_error!(InvalidRequest, "The encryption parameters are not applicable to this object."))
            }
            (None, Some(_)) => Err(s3_error!(
                InvalidRequest,
                "The object was stored using a form of Server Side Encryption. The correct parameters must be provided to retrieve the object."
            )),
            (Some(key), Some(stored)) => {
                match verify_slices_are_equal(&*key.derive("check", &stored.salt.0), &stored.check) {
                    Ok(()) => Ok(Some(key)),
                    Err(_) => Err(s3_error!(
                        InvalidRequest,
                        "The provided encryption parameters did not match the ones used originally."
                    )),
                }
            }
        }
    }

    /// The salt of the body that this request writes.
    pub(crate) fn salt(&self) -> Salt {
        self.salt
    }

    /// Encrypts the body that this request writes.
    pub(crate) fn keystream(&self) -> Keystream {
        Keystream::new(&self.body_key(self.salt).0)
    }

    /// The key of the body with this salt.
    pub(crate) fn body_key(&self, salt: Salt) -> KeyBytes {
        KeyBytes(*self.derive("body", &salt.0))
    }

    /// The key of a range of an object, and the range's offset in that keystream. The range lies in one of `bodies`.
    pub(crate) fn key_of_range(&self, bodies: &[SaltedBody], range: &Range<u64>) -> Result<(KeyBytes, u64), BodyError> {
        match bodies.get(bodies.partition_point(|(body, _)| body.end <= range.start)) {
            Some((body, Some(salt))) if range.end <= body.end => Ok((self.body_key(*salt), range.start - body.start)),
            _ => Err(BodyError::Damaged("an encrypted part has no salt".to_owned())),
        }
    }

    /// What is stored with a new object or upload. The `checksum` is that of the plain bytes.
    pub(crate) fn key_check(&self, checksum: Option<&Checksum>) -> Box<KeyCheck> {
        let checksum = checksum.map(|checksum| self.mask(self.salt, checksum));
        Box::new(KeyCheck { salt: self.salt, check: *self.derive("check", &self.salt.0), checksum })
    }

    /// The plain checksum of an object that was written in one piece.
    pub(crate) fn checksum(&self, attributes: &Attributes) -> Option<Checksum> {
        let stored = attributes.customer_key.as_ref()?;
        Some(self.mask(stored.salt, stored.checksum.as_ref()?))
    }

    /// Identifies key and content for the recognition of retries, which are encrypted with another salt.
    pub(crate) fn fingerprint(&self, plain_md5: &[u8; 16]) -> [u8; 32] {
        *self.derive("retry", plain_md5)
    }

    /// The headers by which a response confirms the key.
    pub(crate) fn confirmation(key: Option<&Self>) -> HeaderMap {
        const ALGORITHM: HeaderName = HeaderName::from_static("x-amz-server-side-encryption-customer-algorithm");
        const MD5: HeaderName = HeaderName::from_static("x-amz-server-side-encryption-customer-key-md5");
        key.into_iter()
            .flat_map(|key| [(ALGORITHM, HeaderValue::from_static("AES256")), (MD5, key.md5.clone())])
            .collect()
    }

    /// Encrypts or decrypts a checksum. In the clear, the CRC of a short object would reveal its content.
    fn mask(&self, salt: Salt, checksum: &Checksum) -> Checksum {
        let (first, second) = (self.derive("checksum", &salt.0), self.derive("checksum-2", &salt.0));
        // Only SHA-512 is long enough to reach the second half.
        let pad = first.iter().chain(second.iter());
        Checksum { value: checksum.value.iter().zip(pad).map(|(byte, pad)| byte ^ pad).collect(), ..checksum.clone() }
    }

    fn derive(&self, purpose: &str, input: &[u8; 16]) -> Zeroizing<[u8; 32]> {
        let message = [b"entangle/customer-key/v1\n", purpose.as_bytes(), b"\n", input].concat();
        let mut derived = Zeroizing::new([0; 32]);
        derived.copy_from_slice(hmac::sign(&self.key, &message).as_ref());
        derived
    }
}

impl S3Api {
    /// The plain bytes of an object. `key` has passed [`CustomerKey::verify`].
    pub(crate) fn plain_body(
        &self,
        object: &Arc<CachedObject>,
        range: Range<u64>,
        key: Option<CustomerKey>,
    ) -> BodyStream {
        let mut position = range.start;
        let pieces = self.node.body(object, range);
        let Some(key) = key else { return pieces };
        let bodies = salted_bodies(object);
        Box::pin(pieces.map(move |piece| {
            let piece = piece?;
            let (start, end) = (position, position + piece.len() as u64);
            position = end;
            // The node yields no piece that spans two parts.
            let (key, offset) = key.key_of_range(&bodies, &(start..end))?;
            Ok(Keystream::new(&key.0).apply(offset, &piece))
        }))
    }
}

/// The byte range and the salt of a separately encrypted body of an object.
pub(crate) type SaltedBody = (Range<u64>, Option<Salt>);

pub(crate) fn salted_bodies(object: &CachedObject) -> Vec<SaltedBody> {
    if object.parts.is_empty() {
        return vec![(0..object.row.len, object.row.attributes.customer_key.as_ref().map(|stored| stored.salt))];
    }
    let mut end = 0;
    let place = |part: &catalog::rows::IndexedPart| {
        end += part.len;
        (end - part.len..end, part.salt)
    };
    object.parts.iter().map(place).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// The vectors in the document were computed with OpenSSL.
    #[test]
    fn the_documented_vectors_hold() {
        let bytes: Vec<u8> = (0..32).collect();
        let salt = Salt(core::array::from_fn(|at| 0xa0 + u8::try_from(at).unwrap()));
        let key =
            CustomerKey { key: Box::new(hmac::Key::new(hmac::HMAC_SHA256, &bytes)), md5: HeaderValue::from(0), salt };
        let plain = b"The customer keeps this key.";
        let encrypted = key.keystream().apply(0, plain);
        let document = include_str!("../../../../docs/internals/formats/keys.md");
        assert!(document.contains(&format!("customer-check      {}\n", hex::encode(key.key_check(None).check))));
        assert!(document.contains(&format!("customer-encrypted  {}\n", hex::encode(&encrypted))));
        for start in 0..plain.len() {
            assert_eq!(key.keystream().apply(start as u64, &encrypted[start..]), plain[start..]);
        }
    }
}

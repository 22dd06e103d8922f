//! How the names of buckets and objects are written into row keys, and read back.

use types::OrderKey;
use types::state::ReadError;

/// `tag bucket 00`
pub(super) fn in_bucket(tag: u8, bucket: &str, spare: usize) -> Vec<u8> {
    let mut key = Vec::with_capacity(2 + bucket.len() + spare);
    key.push(tag);
    key.extend_from_slice(bucket.as_bytes());
    key.push(0);
    key
}

/// The longest key that [`StackKey`] holds without an allocation.
const STACK_LEN: usize = 160;

/// The key `tag bucket 00 object`, on the stack if it is short.
pub(crate) enum StackKey {
    Short([u8; STACK_LEN], usize),
    Long(Vec<u8>),
}

impl StackKey {
    pub(super) fn new(tag: u8, bucket: &str, object: &str) -> Self {
        let (start, len) = (2 + bucket.len(), 2 + bucket.len() + object.len());
        if len > STACK_LEN {
            let mut key = in_bucket(tag, bucket, object.len());
            key.extend_from_slice(object.as_bytes());
            return Self::Long(key);
        }
        let mut key = [0; STACK_LEN];
        key[0] = tag;
        key[1..start - 1].copy_from_slice(bucket.as_bytes());
        key[start..len].copy_from_slice(object.as_bytes());
        Self::Short(key, len)
    }
}

impl AsRef<[u8]> for StackKey {
    fn as_ref(&self) -> &[u8] {
        match self {
            Self::Short(key, len) => &key[..*len],
            Self::Long(key) => key,
        }
    }
}

pub(super) fn escape_onto(out: &mut Vec<u8>, text: &str) {
    for &byte in text.as_bytes() {
        out.push(byte);
        if byte == 0 {
            out.push(0xff);
        }
    }
}

/// `tag bucket 00 escaped(key) 00 00`
pub(super) fn escaped(tag: u8, bucket: &str, object: &str) -> Vec<u8> {
    let mut key = in_bucket(tag, bucket, object.len() + 2 + OrderKey::LEN);
    escape_onto(&mut key, object);
    key.extend_from_slice(&[0, 0]);
    key
}

pub(crate) fn foreign(key: &[u8]) -> ReadError {
    ReadError(format!("a catalog row has a key that no row has: {key:02x?}"))
}

pub(super) fn text(bytes: Vec<u8>, key: &[u8]) -> Result<String, ReadError> {
    String::from_utf8(bytes).map_err(|_| foreign(key))
}

/// Bucket and object key in the key of a current row.
pub(crate) fn read_object(key: &[u8]) -> Result<(String, String), ReadError> {
    let (bucket, object) = split_bucket(key)?;
    Ok((text(bucket.to_vec(), key)?, text(object.to_vec(), key)?))
}

/// Bucket, object key and upload in the key of an upload row.
pub(crate) fn read_upload(key: &[u8]) -> Result<(String, String, OrderKey), ReadError> {
    let (bucket, object, order) = read_escaped(key)?;
    Ok((bucket, object, OrderKey::from_bytes(&order)))
}

fn split_bucket(key: &[u8]) -> Result<(&[u8], &[u8]), ReadError> {
    let rest = key.get(1..).ok_or_else(|| foreign(key))?;
    let end = rest.iter().position(|&byte| byte == 0).ok_or_else(|| foreign(key))?;
    Ok((&rest[..end], &rest[end + 1..]))
}

pub(super) fn read_escaped(key: &[u8]) -> Result<(String, String, [u8; OrderKey::LEN]), ReadError> {
    let (bucket, rest) = split_bucket(key)?;
    let cut = rest.len().checked_sub(OrderKey::LEN + 2).ok_or_else(|| foreign(key))?;
    let (escaped, tail) = rest.split_at(cut);
    let (end, order) = tail.split_at(2);
    let mut object = Vec::with_capacity(escaped.len());
    let mut bytes = escaped.iter();
    while let Some(&byte) = bytes.next() {
        if byte == 0 && bytes.next() != Some(&0xff) {
            return Err(foreign(key));
        }
        object.push(byte);
    }
    let order = order.try_into().map_err(|_| foreign(key))?;
    if end != [0, 0] {
        return Err(foreign(key));
    }
    Ok((text(bucket.to_vec(), key)?, text(object, key)?, order))
}

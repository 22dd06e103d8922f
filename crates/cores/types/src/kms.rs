//! SSE-KMS: the keys that an administrator registers, and what an object stores about its key. All of it needs cluster version 8
//! (`docs/internals/formats/keys.md`).

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::object::cbor_bytes;

/// Registered keys of a cluster.
pub const KEYS_MAX: usize = 1000;
/// Bucket patterns of one key.
pub const PATTERNS_MAX: usize = 100;
/// Bytes of a wrapped data key.
pub const WRAPPED_LEN_MAX: usize = 8192;
/// Bytes of a client's encryption context, as JSON.
pub const CONTEXT_LEN_MAX: usize = 2048;
/// How long a member uses a data key without the key service, unless the key's registration says otherwise.
pub const CACHE_S_DEFAULT: u32 = 300;
/// The longest such time.
pub const CACHE_S_MAX: u32 = 3600;
/// The first byte of a sealed body key that also needs the object's data key.
pub const LOCKED_KEY_VERSION: u8 = 2;
/// The key of a request and a bucket that name none. At AWS, it is the key that AWS manages.
pub const DEFAULT_KEY: &str = "alias/aws/s3";
/// The rule of [`is_key_name`], for messages.
pub const KEY_NAME_RULE: &str = "the name of a KMS key has 1 to 512 letters, digits and characters of :/_.-";

/// Whether a key may have this name. Headers and XML contain it without escapes.
#[must_use]
pub fn is_key_name(name: &str) -> bool {
    (1..=512).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":/_.-".contains(&byte))
}

/// Whether two names in the key service are known to mean one key. An ARN ends with the key's ID.
#[must_use]
pub fn is_same_key(a: &str, b: &str) -> bool {
    a.rsplit(":key/").next() == b.rsplit(":key/").next()
}

/// Whether one of `patterns` covers a bucket. A pattern is a name, or a prefix and `*`. An empty list covers all buckets.
#[must_use]
pub fn covers(patterns: &[String], bucket: &str) -> bool {
    let matches =
        |pattern: &String| pattern.strip_suffix('*').map_or(pattern == bucket, |start| bucket.starts_with(start));
    patterns.is_empty() || patterns.iter().any(matches)
}

/// A key of the key service that S3 clients may use.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct KmsKey {
    /// The key ID that S3 clients send.
    #[n(0)]
    pub name: String,
    /// Its name in the key service.
    #[n(1)]
    pub service_key: String,
    /// The buckets whose new objects may use it; see [`covers`].
    #[n(2)]
    pub buckets: Vec<String>,
    /// How long a member uses a data key without the key service, in seconds.
    #[n(3)]
    pub cache_s: u32,
    /// Random bytes that the key has wrapped. A member that can unwrap them has the right service and the right key.
    #[cbor(n(4), with = "cbor_bytes")]
    pub probe: Bytes,
}

impl KmsKey {
    /// The scope of this key's data keys for a bucket. The probe has an empty bucket name.
    #[must_use]
    pub fn scope(&self, bucket: &str, context: Vec<(String, String)>) -> Scope {
        let service_key = (self.service_key != self.name).then(|| self.service_key.clone());
        Scope { name: self.name.clone(), service_key, bucket: bucket.to_owned(), context }
    }
}

/// The key that wraps a data key, and what the key service binds the data key to.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct Scope {
    /// See [`KmsKey::name`].
    #[n(0)]
    pub name: String,
    /// The key's name in the key service, if that is another.
    #[n(1)]
    pub service_key: Option<String>,
    /// The bucket to which the object was written. A fork keeps the name of its source here.
    #[n(2)]
    pub bucket: String,
    /// The client's encryption context, sorted by name.
    #[n(3)]
    pub context: Vec<(String, String)>,
}

impl Scope {
    /// The key's name in the key service.
    #[must_use]
    pub fn service_key(&self) -> &str {
        self.service_key.as_ref().unwrap_or(&self.name)
    }
}

/// The wrapped data key of an object or an upload. It refers to no other row, so it travels wherever the object does.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct Envelope {
    /// What the key service needs besides `wrapped`.
    #[n(0)]
    pub scope: Scope,
    /// The data key, as the key service has wrapped it.
    #[cbor(n(1), with = "cbor_bytes")]
    pub wrapped: Bytes,
    /// `BucketKeyEnabled`, which is only read back.
    #[n(2)]
    pub bucket_key: bool,
}

/// Why a data key could not be made or unwrapped.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the KMS key {key} is {}: {detail}", .fault.name())]
pub struct KeyError {
    /// See [`KmsKey::name`].
    pub key: String,
    /// The kind of error.
    pub fault: KeyFault,
    /// What the key service said. It may name addresses and accounts, so S3 clients do not get it.
    pub detail: String,
}

/// The kind of a [`KeyError`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyFault {
    /// The key service does not respond, or this node has none.
    Unavailable,
    /// The key is disabled, or about to be deleted.
    Disabled,
    /// This node may not use the key.
    Denied,
    /// The key service has no such key.
    Missing,
    /// The key is not the one that wrapped the data key.
    Mismatched,
}

impl KeyFault {
    /// Its name in the API and in messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Unavailable => "unavailable",
            Self::Disabled => "disabled",
            Self::Denied => "denied",
            Self::Missing => "missing",
            Self::Mismatched => "mismatched",
        }
    }
}

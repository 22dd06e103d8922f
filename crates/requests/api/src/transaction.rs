//! The route `txn`: comparisons and operations on several keys, applied together or not at all.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{self, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// The most comparisons in a transaction.
pub const COMPARES_MAX: usize = 128;
/// The most operations in a transaction.
pub const OPERATIONS_MAX: usize = 128;
/// The most bytes of user metadata, and so also the most names.
pub const METADATA_LEN_MAX: usize = 2048;

/// The body of `POST txn`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Transaction {
    /// What must hold.
    #[serde(default, deserialize_with = "bounded_list::<_, _, COMPARES_MAX>")]
    pub compare: Vec<Compare>,
    /// What to do.
    #[serde(deserialize_with = "bounded_list::<_, _, OPERATIONS_MAX>")]
    pub operations: Vec<Operation>,
}

/// Conditions on the current version of a key. All that are set must hold.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Compare {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// Whether the key has an object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
    /// The object's ETag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
    /// The order key of the object's write, in hex.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<String>,
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    /// Writes an object.
    Put(PutObject),
    /// Deletes an object, or one version.
    Delete(ObjectVersion),
    /// Copies an object.
    Copy(CopyObject),
}

/// An object to write. Without `text` and `base64`, it is empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PutObject {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// The body as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The body in Base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// The content type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// User metadata.
    #[serde(default, deserialize_with = "bounded_metadata")]
    pub metadata: BTreeMap<String, String>,
}

/// An object, or one version of it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ObjectVersion {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// The version; by default the current one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_id: Option<String>,
}

/// An object to copy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CopyObject {
    /// The source.
    pub source: ObjectVersion,
    /// The target's bucket.
    pub bucket: String,
    /// The target's key.
    pub key: String,
}

/// The response of `POST txn`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Committed {
    /// One result for each operation.
    pub results: Vec<OperationResult>,
}

/// What an operation did.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OperationResult {
    /// The order key of the change, in hex.
    pub order: String,
    /// The ETag of the version that it wrote.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
    /// The version that it wrote or removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_id: Option<String>,
    /// Whether that version is a delete marker.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delete_marker: bool,
}

/// Stops at the limit while parsing: a long list of short items takes many times its length in memory.
fn bounded_list<'de, D: Deserializer<'de>, T: Deserialize<'de>, const MAX: usize>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    struct List<T, const MAX: usize>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for List<T, MAX> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "a list of at most {MAX}")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Vec<T>, A::Error> {
            let mut items = Vec::new();
            while let Some(item) = sequence.next_element()? {
                if items.len() == MAX {
                    return Err(de::Error::invalid_length(MAX + 1, &self));
                }
                items.push(item);
            }
            Ok(items)
        }
    }

    deserializer.deserialize_seq(List::<T, MAX>(PhantomData))
}

/// Stops at the limit while parsing, like [`bounded_list`].
fn bounded_metadata<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error> {
    struct Metadata;

    impl<'de> Visitor<'de> for Metadata {
        type Value = BTreeMap<String, String>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "a map of names to strings, of at most {METADATA_LEN_MAX} bytes")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
            let mut metadata = BTreeMap::new();
            while let Some((name, value)) = fields.next_entry()? {
                if metadata.len() == METADATA_LEN_MAX {
                    return Err(de::Error::invalid_length(METADATA_LEN_MAX + 1, &self));
                }
                metadata.insert(name, value);
            }
            Ok(metadata)
        }
    }

    deserializer.deserialize_map(Metadata)
}

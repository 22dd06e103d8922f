//! The JSON messages of ETSI GS QKD 014, for both the client and the server.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value, json};
use types::limits::{QKD_ID_LEN_MAX, QKD_KEY_LEN_MAX};
use zeroize::Zeroizing;

/// The extension field that marks what comes from a simulator.
pub(crate) const SIMULATED: &str = "entangle_simulated";

/// A key as a KME delivers it.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    /// The identifier with which the other SAE fetches the same key. It is not secret.
    pub id: String,
    /// The key.
    pub bytes: Zeroizing<Vec<u8>>,
    /// Whether the KME marked the key as simulated.
    pub is_simulated: bool,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({}, {} bits)", self.id, self.bytes.len() * 8)
    }
}

/// What a KME reports about the keys that two SAEs share. Sizes are in bits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The KME that responds.
    #[serde(rename = "source_KME_ID", deserialize_with = "identifier")]
    pub source_kme_id: String,
    /// The KME of the other SAE.
    #[serde(rename = "target_KME_ID", deserialize_with = "identifier")]
    pub target_kme_id: String,
    /// The SAE that asked.
    #[serde(rename = "master_SAE_ID", deserialize_with = "identifier")]
    pub master_sae_id: String,
    /// The other SAE.
    #[serde(rename = "slave_SAE_ID", deserialize_with = "identifier")]
    pub slave_sae_id: String,
    /// The default size of a key.
    pub key_size: usize,
    /// Keys of that size in store.
    pub stored_key_count: usize,
    /// The most that the KME stores.
    pub max_key_count: usize,
    /// The most keys in one response.
    pub max_key_per_request: usize,
    /// The largest key.
    pub max_key_size: usize,
    /// The smallest key.
    pub min_key_size: usize,
    /// How many additional SAEs may share a key.
    #[serde(rename = "max_SAE_ID_count")]
    pub max_sae_id_count: usize,
    /// Vendor extensions.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub status_extension: Value,
}

/// The standard has strings, but some KMEs send numbers.
fn identifier<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::String(text) => Ok(text),
        Value::Number(number) => Ok(number.to_string()),
        _ => Err(serde::de::Error::custom("an identifier is a string")),
    }
}

/// The body of `enc_keys`. Optional extensions are ignored, as the standard allows.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct KeyRequest {
    pub(crate) number: Option<usize>,
    pub(crate) size: Option<usize>,
    #[serde(rename = "additional_slave_SAE_IDs")]
    pub(crate) additional_slaves: Option<Vec<String>>,
    pub(crate) extension_mandatory: Option<Vec<Map<String, Value>>>,
}

/// The body of `dec_keys`.
#[derive(Debug, Deserialize)]
pub(crate) struct KeyIds {
    #[serde(rename = "key_IDs")]
    pub(crate) key_ids: Vec<KeyId>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct KeyId {
    #[serde(rename = "key_ID")]
    pub(crate) id: String,
}

#[derive(Deserialize)]
struct Container {
    /// The standard spells it both ways.
    #[serde(alias = "Keys")]
    keys: Vec<Entry>,
    #[serde(default)]
    key_container_extension: Value,
}

#[derive(Deserialize)]
struct Entry {
    #[serde(rename = "key_ID")]
    id: String,
    key: String,
    #[serde(default)]
    key_extension: Value,
}

/// Whether a key or SAE identifier is safe to log and to pass on.
pub(crate) fn is_identifier(text: &str) -> bool {
    (1..=QKD_ID_LEN_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ')
}

pub(crate) fn encode_keys(keys: &[Key]) -> Value {
    let entry = |key: &Key| json!({ "key_ID": key.id, "key": STANDARD.encode(&*key.bytes), "key_extension": { SIMULATED: key.is_simulated } });
    json!({
        "keys": keys.iter().map(entry).collect::<Vec<_>>(),
        "key_container_extension": { SIMULATED: keys.iter().any(|key| key.is_simulated) },
    })
}

/// Decodes a key container. The error never quotes the input, which holds keys.
pub(crate) fn decode_keys(body: &[u8]) -> Result<Vec<Key>, &'static str> {
    let container: Container = serde_json::from_slice(body).map_err(|_| "it is not a key container")?;
    let all_simulated = container.key_container_extension[SIMULATED] == true;
    let key = |entry: Entry| {
        let text = Zeroizing::new(entry.key);
        let bytes = Zeroizing::new(STANDARD.decode(text.trim()).map_err(|_| "a key is not in base64")?);
        if !is_identifier(&entry.id) {
            return Err("a key ID is empty, too long or not printable");
        }
        if bytes.len() > QKD_KEY_LEN_MAX {
            return Err("a key is too long");
        }
        Ok(Key { id: entry.id, bytes, is_simulated: all_simulated || entry.key_extension[SIMULATED] == true })
    };
    container.keys.into_iter().map(key).collect()
}

/// The `message` of an error body, shortened and without control characters.
pub(crate) fn error_message(body: &[u8]) -> String {
    let document: Value = serde_json::from_slice(body).unwrap_or_default();
    document["message"].as_str().unwrap_or("no message").chars().filter(|c| !c.is_control()).take(200).collect()
}

/// Reads `bytes` as every message that the client or the server receives. Never panics.
pub fn fuzz_messages(bytes: &[u8]) {
    if let Ok(keys) = decode_keys(bytes) {
        let again = decode_keys(encode_keys(&keys).to_string().as_bytes()).expect("encoded keys can be decoded");
        assert!(again.iter().map(|key| (&key.id, &key.bytes)).eq(keys.iter().map(|key| (&key.id, &key.bytes))));
    }
    assert!(error_message(bytes).chars().count() <= 200);
    let _ = serde_json::from_slice::<Status>(bytes);
    let _ = serde_json::from_slice::<KeyRequest>(bytes);
    let _ = serde_json::from_slice::<KeyIds>(bytes);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_round_trip_and_damaged_containers_do_not_panic(
            id in "[!-~]{1,40}", bytes in prop::collection::vec(any::<u8>(), 0..80), is_simulated: bool,
            at in any::<prop::sample::Index>(), byte: u8,
        ) {
            let keys = vec![Key { id, bytes: Zeroizing::new(bytes), is_simulated }];
            let mut encoded = encode_keys(&keys).to_string().into_bytes();
            prop_assert_eq!(decode_keys(&encoded), Ok(keys));
            *at.get_mut(&mut encoded) = byte;
            fuzz_messages(&encoded);
        }
    }
}

//! Parses the version IDs of other stores into placeholders, which `access::old_versions` resolves.

use aws_lc_rs::digest::{SHA256, digest};
use types::OrderKey;
use types::import::SOURCE_VERSION_LEN_MAX;

/// Whether an order key stands for the version ID of another store.
#[must_use]
pub fn is_placeholder(id: OrderKey) -> bool {
    id.timestamp.0 == u64::MAX
}

/// Parses a version ID other than `null`. Stores use long random strings or timestamps, so any other text is a client's mistake.
pub fn parse(text: &str) -> Option<OrderKey> {
    OrderKey::from_hex(text).or_else(|| {
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        let len_min = if is_number { 10 } else { 24 };
        let is_id = (len_min..=SOURCE_VERSION_LEN_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_graphic());
        is_id.then(|| {
            let mut bytes = [0xff; OrderKey::LEN];
            bytes[8..].copy_from_slice(&digest(&SHA256, text.as_bytes()).as_ref()[..OrderKey::LEN - 8]);
            OrderKey::from_bytes(&bytes)
        })
    })
}

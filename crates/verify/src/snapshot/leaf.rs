//! One object of a sealed snapshot: a line of the manifest, and a leaf of the tree.

use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use sha2::{Digest as _, Sha256};

use crate::entry::{OrderKey, array};
use crate::tree::Hash;

/// Bytes of a line. The longest, of 10,000 parts that are encrypted twice, has about 1.1 MB.
pub const LINE_LEN_MAX: usize = 2 * 1024 * 1024;

/// What a seal commits to about one object. It has no `Debug`, because it may hold body keys.
#[derive(Clone, PartialEq, Eq)]
pub struct Leaf {
    /// Keeps the leaf from being guessed from the root; see [`leaf_salt`].
    pub salt: [u8; 16],
    /// The order key of the write.
    pub order: OrderKey,
    /// The content digest, which covers the stored bytes: of an encrypted object, the ciphertext.
    pub digest: Hash,
    /// The parts in order; exactly one unless the object is a multipart upload.
    pub parts: Vec<Part>,
    /// Present if the object is encrypted with a customer's key (SSE-C).
    pub customer: Option<CustomerCheck>,
    /// The object's key.
    pub key: String,
}

/// A part of an object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Part {
    /// Its length in bytes.
    pub len: u64,
    /// The key under which the cluster encrypted it (SSE-S3).
    pub body_key: Option<[u8; 32]>,
    /// The salt of its encryption under a customer's key.
    pub customer_salt: Option<[u8; 16]>,
}

/// Recognizes the customer's key of an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CustomerCheck {
    /// The salt of `check`.
    pub salt: [u8; 16],
    /// Derived from the key and the salt.
    pub check: [u8; 32],
}

/// The salt of the leaf of `key`. It reveals nothing about the seal's salt or the salts of other leaves.
#[must_use]
pub fn leaf_salt(seal_salt: &[u8; 32], key: &str) -> [u8; 16] {
    let hasher = Sha256::new().chain_update(b"entangle/snapshot-leaf-salt/v1\n").chain_update(seal_salt);
    array(&hasher.chain_update(key).finalize()[..16])
}

impl Leaf {
    /// The length of the object in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.parts.iter().fold(0, |size, part| size.saturating_add(part.len))
    }

    /// The line, without a newline.
    #[must_use]
    pub fn to_line(&self) -> String {
        let mut line = String::with_capacity(192 + self.key.len());
        for field in [&self.salt[..], &self.order[..], &self.digest[..]] {
            push_hex(&mut line, field);
            line.push(' ');
        }
        for (index, part) in self.parts.iter().enumerate() {
            line.push_str(if index == 0 { "" } else { "," });
            line.push_str(&part.len.to_string());
            if let Some(key) = &part.body_key {
                line.push_str(":k");
                push_hex(&mut line, key);
            }
            if let Some(salt) = &part.customer_salt {
                line.push_str(":c");
                push_hex(&mut line, salt);
            }
        }
        line.push(' ');
        match &self.customer {
            Some(CustomerCheck { salt, check }) => push_hex(&mut line, &[&salt[..], &check[..]].concat()),
            None => line.push('-'),
        }
        line.push(' ');
        for byte in self.key.bytes() {
            if byte.is_ascii_graphic() && byte != b'%' {
                line.push(char::from(byte));
            } else {
                line.push('%');
                push_hex(&mut line, &[byte]);
            }
        }
        line
    }

    /// The inverse of [`Leaf::to_line`]. Never panics, whatever the bytes.
    #[must_use]
    pub fn parse(line: &[u8]) -> Option<Self> {
        let line = str::from_utf8(line).ok().filter(|line| line.len() <= LINE_LEN_MAX)?;
        let mut fields = line.splitn(6, ' ');
        let leaf = Self {
            salt: unhex(fields.next()?)?,
            order: unhex(fields.next()?)?,
            digest: unhex(fields.next()?)?,
            parts: fields.next()?.split(',').map(parse_part).collect::<Option<_>>()?,
            customer: match fields.next()? {
                "-" => None,
                text => {
                    let (salt, check) = text.split_at_checked(32)?;
                    Some(CustomerCheck { salt: unhex(salt)?, check: unhex(check)? })
                }
            },
            key: parse_key(fields.next()?)?,
        };
        // A leaf has one spelling, so that all verifiers accept the same lines.
        (leaf.to_line() == line).then_some(leaf)
    }
}

fn parse_part(text: &str) -> Option<Part> {
    let mut fields = text.split(':');
    let mut part = Part { len: fields.next()?.parse().ok()?, body_key: None, customer_salt: None };
    for field in fields {
        match field.split_at_checked(1)? {
            ("k", key) => part.body_key = Some(unhex(key)?),
            ("c", salt) => part.customer_salt = Some(unhex(salt)?),
            _ => return None,
        }
    }
    Some(part)
}

fn parse_key(text: &str) -> Option<String> {
    let mut pieces = text.split('%');
    let mut key = Vec::from(pieces.next()?);
    for piece in pieces {
        let (escape, rest) = piece.split_at_checked(2)?;
        key.extend(unhex::<1>(escape)?);
        key.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(key).ok()
}

fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text, &mut bytes).ok().map(|()| bytes)
}

fn push_hex(line: &mut String, bytes: &[u8]) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    for byte in bytes {
        line.push(char::from(DIGITS[usize::from(byte >> 4)]));
        line.push(char::from(DIGITS[usize::from(byte & 15)]));
    }
}

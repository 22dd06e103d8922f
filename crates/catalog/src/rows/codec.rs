//! How a row is encoded: a version byte, then CBOR.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use types::state::ReadError;

/// The first byte of every row value.
pub const ROW_VERSION: u8 = 1;

/// What a row's value can be.
pub(crate) trait Row: Encode<()> + for<'b> Decode<'b, ()> {
    /// What the row is called in an error.
    const NAME: &'static str;

    fn to_value(&self) -> Bytes {
        let mut out = Vec::with_capacity(256);
        out.push(ROW_VERSION);
        minicbor::encode(self, &mut out).expect("encoding into a vector cannot fail");
        out.into()
    }

    fn from_value(value: &[u8]) -> Result<Self, ReadError> {
        let broken = |why: &str| ReadError(format!("a {} row is broken: {why}", Self::NAME));
        let Some((&version, body)) = value.split_first() else { return Err(broken("it is empty")) };
        if version != ROW_VERSION {
            return Err(broken("it has another version"));
        }
        let mut decoder = minicbor::Decoder::new(body);
        let row = decoder.decode().map_err(|error| broken(&error.to_string()))?;
        if decoder.position() != body.len() {
            return Err(broken("bytes are left over"));
        }
        Ok(row)
    }
}

/// Whether a field says nothing: then it is left out at the end of a record.
pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        text.extend([byte >> 4, byte & 15].map(|digit| char::from(DIGITS[usize::from(digit)])));
    }
    text
}

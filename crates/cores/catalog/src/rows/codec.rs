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
        self.append_value(&mut out);
        out.into()
    }

    fn append_value(&self, out: &mut Vec<u8>) {
        out.push(ROW_VERSION);
        minicbor::encode(self, out).expect("encoding into a vector cannot fail");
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
    let mut text = vec![0_u8; 2 * bytes.len()];
    for (pair, byte) in text.as_chunks_mut::<2>().0.iter_mut().zip(bytes) {
        pair[0] = DIGITS[usize::from(byte >> 4)];
        pair[1] = DIGITS[usize::from(byte & 15)];
    }
    String::from_utf8(text).expect("hex digits are ASCII")
}

//! Encodes and decodes requests without copying the chunk or shard that they carry.

use std::convert::Infallible;

use bytes::Bytes;
use driver::PROTOCOL_VERSION;
use minicbor::data::Type;
use minicbor::encode::Write;
use minicbor::{Decoder, Encode};

/// A version byte and CBOR, in consecutive parts. Where the value contains `payload`, that is a part of its own.
pub(super) fn encode_parts<T: Encode<()>>(value: &T, payload: Option<&Bytes>) -> Vec<Bytes> {
    let mut writer = Parts { payload, parts: Vec::new(), rest: vec![PROTOCOL_VERSION] };
    minicbor::encode(value, &mut writer).expect("writing to a vector cannot fail");
    writer.parts.push(writer.rest.into());
    writer.parts
}

/// Where the payload begins in a request that begins with `head`: after the header of the byte string that does not end there.
pub(crate) fn payload_offset(head: &[u8]) -> Option<usize> {
    /// The first byte of a byte string whose length takes four more.
    const LONG_BYTES: u8 = 0x5a;
    let mut decoder = Decoder::new(head);
    decoder.set_position(1);
    while *head.get(decoder.position())? != LONG_BYTES {
        match decoder.datatype().ok()? {
            Type::Array => decoder.array().map(drop).ok()?,
            Type::Map => decoder.map().map(drop).ok()?,
            _ => decoder.skip().ok()?,
        }
    }
    Some(decoder.position() + 5)
}

/// Encodes the two parts of a shard as one byte string.
pub(super) mod cbor_contents {
    use minicbor::encode::{Error, Write};
    use minicbor::{Decoder, Encoder};
    use store::vault::Contents;

    pub(crate) fn encode<C, W: Write>(
        contents: &Contents,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), Error<W::Error>> {
        let writer = encoder.bytes_len(contents.total_len() as u64)?.writer_mut();
        writer.write_all(&contents.bytes).and_then(|()| writer.write_all(&contents.trailer)).map_err(Error::write)
    }

    pub(crate) fn decode<C>(decoder: &mut Decoder<'_>, context: &mut C) -> Result<Contents, minicbor::decode::Error> {
        types::shared_bytes::decode(decoder, context).map(Contents::from)
    }
}

struct Parts<'a> {
    payload: Option<&'a Bytes>,
    parts: Vec<Bytes>,
    rest: Vec<u8>,
}

impl Write for Parts<'_> {
    type Error = Infallible;

    fn write_all(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        match self.payload.filter(|payload| payload.as_ptr_range() == bytes.as_ptr_range()) {
            Some(payload) => self.parts.extend([std::mem::take(&mut self.rest).into(), payload.clone()]),
            None => self.rest.extend_from_slice(bytes),
        }
        Ok(())
    }
}

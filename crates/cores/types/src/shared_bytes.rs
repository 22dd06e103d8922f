//! A CBOR codec for [`Bytes`] that can slice the input instead of copying from it.
//!
//! A decoder sees only a `&[u8]`, so the buffer that owns those bytes is passed in a thread-local variable. A minicbor
//! context would need a trait bound on every type, in every crate, that contains a body.

use core::cell::RefCell;

use bytes::Bytes;
use minicbor::Decoder;
use minicbor::decode::Error;

pub use crate::object::cbor_bytes::encode;

thread_local! {
    /// Empty outside [`slicing`].
    static INPUT: RefCell<Bytes> = const { RefCell::new(Bytes::new()) };
}

/// While `run` runs, [`decode`] returns slices of `input` for byte strings that lie in it.
pub fn slicing<T>(input: &Bytes, run: impl FnOnce() -> T) -> T {
    INPUT.set(input.clone());
    let result = run();
    INPUT.set(Bytes::new());
    result
}

/// Reads a byte string.
pub fn decode<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<Bytes, Error> {
    let bytes = decoder.bytes()?;
    Ok(INPUT.with_borrow(|input| {
        let (outer, inner) = (input.as_ptr_range(), bytes.as_ptr_range());
        let is_inside = outer.start <= inner.start && inner.end <= outer.end;
        if is_inside { input.slice_ref(bytes) } else { Bytes::copy_from_slice(bytes) }
    }))
}

//! What unfinished multipart uploads contribute to the usage of a bucket. The row of a part names its upload, and only the row of
//! the upload names the bucket.

use core::ops::ControlFlow;

use minicbor::Decode;
use types::OrderKey;
use types::state::{ReadError, StateRead, Table};

use crate::query;
use crate::rows::key;

/// The field of a [`PartRow`](crate::rows::PartRow) that counts.
#[derive(Decode)]
struct Part {
    #[n(1)]
    len: u64,
}

/// The bucket and the ID of the upload in a catalog row; `None` for any other row.
#[must_use]
pub fn upload_of_row(place: &[u8]) -> Option<(String, OrderKey)> {
    if !place.starts_with(&key::all_uploads()) {
        return None;
    }
    key::read_upload(place).ok().map(|(bucket, _, upload)| (bucket, upload))
}

/// The holder and the length of the part in a catalog row; `None` for any other row. The holder may be a finished object.
#[must_use]
pub fn part_of_row(place: &[u8], value: &[u8]) -> Option<(OrderKey, u64)> {
    if !place.starts_with(&key::all_parts()) {
        return None;
    }
    let part: Part = minicbor::decode(value.get(1..)?).ok()?;
    Some((key::read_part(place).ok()?.0, part.len))
}

/// The bytes of all parts of an upload.
pub fn parts_len(state: &(impl StateRead + ?Sized), upload: OrderKey) -> Result<u64, ReadError> {
    let (prefix, mut total) = (key::parts(upload), 0_u64);
    state.scan(Table::Catalog, &prefix, &key::successor(&prefix), &mut |place, value| {
        total = total.saturating_add(part_of_row(place, value).map_or(0, |(_, len)| len));
        ControlFlow::Continue(())
    })?;
    Ok(total)
}

/// Visits the bucket, the ID and the bytes of every unfinished upload, until `visit` breaks.
pub fn each(
    state: &dyn StateRead,
    mut visit: impl FnMut(String, OrderKey, u64) -> ControlFlow<()>,
) -> Result<(), ReadError> {
    query::visit_prefix(state, &key::all_uploads(), |place, _| {
        let (bucket, _, upload) = key::read_upload(place)?;
        Ok(visit(bucket, upload, parts_len(state, upload)?))
    })
}

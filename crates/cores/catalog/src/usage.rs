//! What rows contribute to the usage of a bucket. The totals span slots, so they are not part of the state: each node
//! adds them up for itself.

pub mod keys;
pub mod uploads;

use core::ops::ControlFlow;

use minicbor::Decode;
use types::state::{ReadError, StateRead, Table};

use crate::query;
use crate::rows::key;

/// The fields of an [`ObjectRow`](crate::rows::ObjectRow) that count. Skipping the others allocates nothing.
#[derive(Decode)]
struct Size {
    #[n(2)]
    marker: bool,
    #[n(3)]
    len: u64,
}

/// The bucket and the length of the object version in a catalog row; `None` for a delete marker and any other row.
#[must_use]
pub fn of_row<'k>(place: &'k [u8], value: &[u8]) -> Option<(&'k str, u64)> {
    let (tag, rest) = place.split_first_chunk()?;
    if *tag != key::all_objects() && *tag != key::all_versions() {
        return None;
    }
    let bucket = core::str::from_utf8(rest.split(|byte| *byte == 0).next()?).ok()?;
    let size: Size = minicbor::decode(value.get(1..)?).ok()?;
    (!size.marker).then_some((bucket, size.len))
}

/// Visits the bucket and the length of every object version, until `visit` breaks.
pub fn each(state: &dyn StateRead, mut visit: impl FnMut(&str, u64) -> ControlFlow<()>) -> Result<(), ReadError> {
    let mut flow = ControlFlow::Continue(());
    for prefix in [key::all_objects(), key::all_versions()] {
        if flow.is_continue() {
            state.scan(Table::Catalog, &prefix, &key::successor(&prefix), &mut |place, value| {
                flow = of_row(place, value).map_or(ControlFlow::Continue(()), |(bucket, len)| visit(bucket, len));
                flow
            })?;
        }
    }
    Ok(())
}

/// The field of a hold row that counts.
#[derive(Decode)]
struct Hold {
    #[n(1)]
    retired: Option<Size>,
}

/// Like [`of_row`], for a version that only the history of its bucket holds.
#[must_use]
pub fn retained_of_row<'k>(place: &'k [u8], value: &[u8]) -> Option<(&'k str, u64)> {
    let rest = place.strip_prefix(key::history::ALL_HOLDS)?;
    let bucket = core::str::from_utf8(rest.split(|byte| *byte == 0).next()?).ok()?;
    let hold: Hold = minicbor::decode(value.get(1..)?).ok()?;
    Some((bucket, hold.retired?.len))
}

/// Visits the bucket and the length of every version that only history holds, until `visit` breaks.
pub fn each_retained(
    state: &dyn StateRead,
    mut visit: impl FnMut(&str, u64) -> ControlFlow<()>,
) -> Result<(), ReadError> {
    query::visit_prefix(state, key::history::ALL_HOLDS, |place, value| {
        Ok(retained_of_row(place, value).map_or(ControlFlow::Continue(()), |(bucket, len)| visit(bucket, len)))
    })
}

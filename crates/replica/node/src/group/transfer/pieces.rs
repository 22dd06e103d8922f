//! Divides a range of a snapshot's table into numbered pieces, so that a client can ask for several at once without
//! knowing where each begins.

use std::ops::ControlFlow;

use parking_lot::Mutex;
use types::limits::SNAPSHOT_PIECE_LEN_MAX;
use types::state::{ReadError, StateRead, Table};

use super::pipeline::WINDOW_MAX;
use super::serve::{ServeError, behind, row_len};
use crate::net::responses::Rows;

/// The rows of a table after one key, up to and including another.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct RowRange {
    pub(super) table: Table,
    pub(super) after: Option<Vec<u8>>,
    pub(super) until: Option<Vec<u8>>,
}

impl RowRange {
    /// About `len_max` bytes of rows from the beginning of the range.
    pub(super) fn first_piece(self, state: &dyn StateRead, len_max: usize) -> Result<Rows, ReadError> {
        let (mut piece, mut len) = (Rows { rows: Vec::new(), is_last: true }, 0);
        state.scan(self.table, &behind(self.after), &behind(self.until), &mut |key, value| {
            if len >= len_max {
                piece.is_last = false;
                return ControlFlow::Break(());
            }
            len += row_len(key, value);
            piece.rows.push((key.to_vec().into(), value.to_vec().into()));
            ControlFlow::Continue(())
        })?;
        Ok(piece)
    }
}

/// Remembers where the pieces of the range requested last end: one key for each piece.
#[derive(Default)]
pub(super) struct Pieces(Mutex<Boundaries>);

#[derive(Default)]
struct Boundaries {
    range: Option<RowRange>,
    /// The last key of each piece that another one follows.
    ends: Vec<Vec<u8>>,
    is_complete: bool,
}

impl Pieces {
    /// A piece of a range, by its index. Those after the last one are empty.
    pub(super) fn read(&self, state: &dyn StateRead, range: &RowRange, index: usize) -> Result<Rows, ServeError> {
        let mut known = self.0.lock();
        let is_current = known.range.as_ref() == Some(range);
        // A late request for the previous range would otherwise read all of that range again, under the lock.
        if index > WINDOW_MAX + if is_current { known.ends.len() } else { 0 } {
            return Err(ServeError::TooFarAhead);
        }
        if !is_current {
            *known = Boundaries { range: Some(range.clone()), ..Boundaries::default() };
        }
        let following =
            |ends: &[Vec<u8>]| RowRange { after: ends.last().or(range.after.as_ref()).cloned(), ..range.clone() };
        while !known.is_complete && known.ends.len() <= index {
            let is_wanted = known.ends.len() == index;
            let piece = following(&known.ends).first_piece(state, SNAPSHOT_PIECE_LEN_MAX)?;
            match piece.rows.last().filter(|_| !piece.is_last) {
                Some((key, _)) => known.ends.push(key.to_vec()),
                None => known.is_complete = true,
            }
            if is_wanted {
                return Ok(piece);
            }
        }
        // A request for a later piece has overtaken this one, or the range has ended.
        let rest = known.ends.get(..index).map(following);
        drop(known);
        rest.map_or(Ok(Rows { rows: Vec::new(), is_last: true }), |rest| {
            Ok(rest.first_piece(state, SNAPSHOT_PIECE_LEN_MAX)?)
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use store::state::{MemState, State as _, StateBatch};
    use types::state::Write;

    use super::*;

    #[test]
    fn pieces_are_the_same_in_any_order_of_requests() {
        let state = MemState::default();
        let value = bytes::Bytes::from(vec![0; SNAPSHOT_PIECE_LEN_MAX / 2]);
        let row = |key: u8| Write { table: Table::Bodies, key: vec![key].into(), value: Some(value.clone()) };
        state.apply(StateBatch { writes: (0..9).map(row).collect(), applied: Vec::new() }).unwrap();
        let range = RowRange { table: Table::Bodies, after: Some(vec![1]), until: Some(vec![6]) };
        let expected = [(vec![2, 3], false), (vec![4, 5], false), (vec![6], true), (vec![], true)];
        let pieces = Pieces::default();
        for order in [[0, 1, 2, 3], [3, 2, 1, 0], [1, 0, 3, 2], [2, 2, 0, 0]] {
            for index in order {
                let Rows { rows, is_last } = pieces.read(&state, &range, index).unwrap();
                assert_eq!((rows.iter().map(|(key, _)| key[0]).collect(), is_last), expected[index], "{order:?}");
            }
            let other = RowRange { after: None, ..range.clone() };
            assert!(matches!(pieces.read(&state, &other, WINDOW_MAX + 1), Err(ServeError::TooFarAhead)));
            assert!(pieces.read(&state, &other, WINDOW_MAX).unwrap().rows.is_empty());
        }
    }
}

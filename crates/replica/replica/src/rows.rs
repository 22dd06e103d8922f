//! The rows of the table `ledger`, which hold entries until the ledger's files are synced (`docs/internals/formats/state.md`).

use bytes::Bytes;
use ledger::Entry;
use ledger::tree::Hash;
use store::log::LogRow;
use types::state::{Table, Write};

/// A packed row stays below this many bytes, unless one entry is longer. From this size on fjall compresses a value in its
/// log, which gains nothing for hashes.
const PACKED_LEN: usize = 4096;
/// Follows the index in the key of a packed row.
const PACKED: u8 = 1;

/// The key of a row.
#[derive(Clone, Copy)]
pub struct Key {
    /// The index of its first entry.
    pub first: u64,
    is_packed: bool,
}

impl Key {
    /// Decodes the value of a row.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (first, kind) = bytes.split_first_chunk()?;
        matches!(kind, [] | [PACKED]).then(|| Self { first: u64::from_be_bytes(*first), is_packed: !kind.is_empty() })
    }

    /// Encodes the value of a row.
    pub fn to_bytes(self) -> Bytes {
        let kind: &[u8] = if self.is_packed { &[PACKED] } else { &[] };
        [&self.first.to_be_bytes(), kind].concat().into()
    }

    /// The write that removes the row.
    pub fn removal(self) -> Write {
        Write { table: Table::Ledger, key: self.to_bytes(), value: None }
    }
}

/// The lowest key of the rows that begin at this index or above.
pub fn lowest_key(first: u64) -> Bytes {
    Key { first, is_packed: false }.to_bytes()
}

/// A row with one entry, which every release reads.
pub fn single(index: u64, item: &LogRow) -> Write {
    let value = [&item.entry[..], &item.leaf, &item.side].concat();
    Write { table: Table::Ledger, key: Key { first: index, is_packed: false }.to_bytes(), value: Some(value.into()) }
}

/// Rows with several entries each. A row costs the store far more than its bytes do.
pub fn packed(mut first: u64, mut items: &[LogRow]) -> Vec<Write> {
    let mut rows = Vec::new();
    while !items.is_empty() {
        let (mut count, mut len) = (0, 0);
        for item in items {
            let longer = len + size_of::<u32>() + Entry::LEN + item.leaf.len() + item.side.len();
            if count > 0 && longer >= PACKED_LEN {
                break;
            }
            (count, len) = (count + 1, longer);
        }
        let mut value = Vec::with_capacity(len);
        for item in &items[..count] {
            let side_len = u32::try_from(item.side.len()).expect("a side record is bounded");
            for part in [&side_len.to_be_bytes()[..], &item.entry, &item.leaf, &item.side] {
                value.extend_from_slice(part);
            }
        }
        rows.push(Write {
            table: Table::Ledger,
            key: Key { first, is_packed: true }.to_bytes(),
            value: Some(value.into()),
        });
        (first, items) = (first + count as u64, &items[count..]);
    }
    rows
}

/// The index of a row's first entry, and its entries; `None` if the row is malformed.
pub fn decode(key: &[u8], mut value: &[u8]) -> Option<(u64, Vec<LogRow>)> {
    let Key { first, is_packed } = Key::from_bytes(key)?;
    if !is_packed {
        return Some((first, vec![item(value)?]));
    }
    let mut items = Vec::new();
    while items.is_empty() || !value.is_empty() {
        let (side_len, rest) = value.split_first_chunk()?;
        let side_len = usize::try_from(u32::from_be_bytes(*side_len)).ok()?;
        let (one, rest) = rest.split_at_checked(side_len.checked_add(Entry::LEN + size_of::<Hash>())?)?;
        items.push(item(one)?);
        value = rest;
    }
    Some((first, items))
}

fn item(bytes: &[u8]) -> Option<LogRow> {
    let (entry, rest) = bytes.split_first_chunk()?;
    let (leaf, side) = rest.split_first_chunk()?;
    Some(LogRow { entry: *entry, leaf: *leaf, side: Bytes::copy_from_slice(side) })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn entry(fill: u8, side_len: usize) -> LogRow {
        LogRow { entry: [fill; Entry::LEN], leaf: [!fill; 32], side: vec![0x55; side_len].into() }
    }

    fn decoded(row: &Write) -> Option<(u64, Vec<LogRow>)> {
        decode(&row.key, row.value.as_ref().unwrap())
    }

    #[test]
    fn rows_have_the_documented_bytes() {
        let items = [entry(1, 2), entry(2, 0)];
        let [row] = &packed(258, &items)[..] else { panic!("two short entries share a row") };
        assert_eq!(row.key[..], [0, 0, 0, 0, 0, 0, 1, 2, 1]);
        let value = [&[0, 0, 0, 2][..], &[1; 128], &[0xfe; 32], &[0x55; 2], &[0; 4], &[2; 128], &[0xfd; 32]].concat();
        assert_eq!(row.value.as_deref(), Some(&value[..]));

        let row = single(258, &items[0]);
        assert_eq!((&row.key[..], row.value.as_deref()), (&[0, 0, 0, 0, 0, 0, 1, 2][..], Some(&value[4..166])));
        assert_eq!(decoded(&row), Some((258, vec![items[0].clone()])));
    }

    #[test]
    fn packed_rows_are_short_and_hold_every_entry_in_order() {
        let items = [entry(1, 1800), entry(2, 1800), entry(3, 10), entry(4, 9000), entry(5, 0)];
        let rows: Vec<_> = packed(7, &items).iter().map(|row| decoded(row).unwrap()).collect();
        assert_eq!(rows.iter().map(|(first, _)| *first).collect::<Vec<_>>(), [7, 9, 10, 11]);
        assert_eq!(rows.into_iter().flat_map(|(_, items)| items).collect::<Vec<_>>(), items);
    }

    #[test]
    fn a_malformed_row_does_not_decode() {
        let row = packed(7, &[entry(1, 3)]).remove(0);
        let value = row.value.unwrap();
        for len in 0..value.len() {
            assert_eq!(decode(&row.key, &value[..len]), None, "{len} bytes");
        }
        assert_eq!(decode(&[0; 9], &value), None);
        assert_eq!(decode(&[0; 7], &value), None);
    }
}

//! Cuts the sections of a snapshot into segments. A boundary depends only on the row before it, so a change elsewhere does not move it.

use std::ops::ControlFlow;
use std::sync::Arc;

use ledger::Entry;
use ledger::tree::leaf_hash;
use store::log::{LogError, LogFiles};
use types::state::Table;

use super::protocol::Segment;
use super::sessions::ExportError;
use super::snapshot::{Kind, Reference};
use crate::replica::log::check_side;

const SEGMENT_LEN_MEAN: u64 = 256 << 10;
/// A segment ends with the row that reaches this length.
const SEGMENT_LEN_MAX: usize = 2 << 20;
/// One response describes at most this many segments, which bounds the work of a request.
const PAGE_SEGMENTS: usize = 32;
/// The lengths of key and value.
const ROW_HEADER_LEN: usize = 8;
/// Ledger entries that are read at once.
const ENTRIES_AT_ONCE: u64 = 1024;

/// The rows and the ledger at one cut.
pub(super) struct Sections {
    pub(super) state: store::state::Snapshot,
    pub(super) log: Arc<LogFiles>,
    pub(super) size: u64,
}

/// Receives the key and the encoding of a row or ledger entry.
type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

impl Sections {
    /// Describes the next segments after a key. Blocks.
    pub(super) fn segments(&self, kind: Kind, after: Option<&[u8]>) -> Result<Vec<Segment>, ExportError> {
        let (mut page, mut rows, mut last) = (Vec::new(), Vec::new(), Vec::new());
        let mut inline = 0_u64;
        let close = |last: &[u8], rows: &[u8], inline: u64| Segment {
            inline,
            last: last.to_vec().into(),
            reference: Reference::of(kind, rows).to_bytes().into(),
        };
        self.scan(kind, after, &mut |key, row| {
            rows.extend_from_slice(row);
            key.clone_into(&mut last);
            if kind == Kind::Bodies {
                let value = &row[ROW_HEADER_LEN + key.len()..];
                inline = inline.wrapping_add(fingerprint(key, blake3::hash(value).as_bytes()));
            }
            if rows.len() >= SEGMENT_LEN_MAX || is_boundary(key, row.len()) {
                page.push(close(key, &rows, std::mem::take(&mut inline)));
                rows.clear();
            }
            if page.len() < PAGE_SEGMENTS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        page.extend((!rows.is_empty()).then(|| close(&last, &rows, inline)));
        Ok(page)
    }

    /// The bytes of a segment. Blocks.
    pub(super) fn rows(&self, kind: Kind, after: Option<&[u8]>, last: &[u8]) -> Result<Vec<u8>, ExportError> {
        let (mut rows, mut damage) = (Vec::new(), None);
        self.scan(kind, after, &mut |key, row| {
            if kind == Kind::Ledger {
                damage = self.check_entry(key, row).err();
            }
            rows.extend_from_slice(row);
            let is_done = damage.is_some() || key >= last || rows.len() >= SEGMENT_LEN_MAX;
            if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        damage.map_or(Ok(rows), Err)
    }

    /// Damage to the member's ledger files must fail the backup, and not its restore.
    fn check_entry(&self, key: &[u8], row: &[u8]) -> Result<(), ExportError> {
        let index = index_of(key)?;
        let damaged = || ExportError::Damaged(format!("entry {index} of this member's ledger is damaged"));
        let (entry, rest) = row.split_first_chunk::<{ Entry::LEN }>().ok_or_else(damaged)?;
        let is_stored = self.log.hashes(0, index..index + 1).map_err(unreadable)? == leaf_hash(entry);
        if is_stored && check_side(entry, &rest[4..]).is_ok() { Ok(()) } else { Err(damaged()) }
    }

    fn scan(&self, kind: Kind, after: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), ExportError> {
        let table = match kind {
            Kind::Catalog => Table::Catalog,
            Kind::Bodies => Table::Bodies,
            Kind::Retry => Table::Retry,
            Kind::Ledger => return self.scan_ledger(after, visit),
            Kind::Chunk | Kind::Index => return Err(ExportError::Malformed),
        };
        let (start, mut row) = (after.map_or(Vec::new(), |key| [key, &[0]].concat()), Vec::new());
        Ok(self.state.scan(table, &start, b"", &mut |key, value| {
            row.clear();
            put_row(&mut row, key, value);
            visit(key, &row)
        })?)
    }

    fn scan_ledger(&self, after: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), ExportError> {
        let mut first = after.map(index_of).transpose()?.map_or(0, |index| index.saturating_add(1));
        let (mut flow, mut row) = (ControlFlow::Continue(()), Vec::new());
        while first < self.size && flow.is_continue() {
            let end = self.size.min(first + ENTRIES_AT_ONCE);
            let entries = self.log.entries(first..end).map_err(unreadable)?;
            let entries = entries.as_chunks::<{ Entry::LEN }>().0;
            let visited = self.log.visit_sides(first..end, &mut |index, side| {
                row.clear();
                put_entry(&mut row, &entries[(index - first) as usize], side);
                flow = visit(&index.to_be_bytes(), &row);
                flow
            });
            visited.map_err(unreadable)?;
            first = end;
        }
        Ok(())
    }
}

/// Identifies an inline body with its content. Sums of these compare the catalog with the stored bodies, without reading those again.
pub fn fingerprint(key: &[u8], digest: &[u8; 32]) -> u64 {
    let mut start = [0; 8];
    blake3::Hasher::new().update(key).update(digest).finalize_xof().fill(&mut start);
    u64::from_be_bytes(start)
}

/// Adds a row to a payload.
pub fn put_row(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    put_len(out, key.len());
    put_len(out, value.len());
    out.extend_from_slice(key);
    out.extend_from_slice(value);
}

/// Adds an entry to a payload.
pub fn put_entry(out: &mut Vec<u8>, entry: &[u8; Entry::LEN], side: &[u8]) {
    out.extend_from_slice(entry);
    put_len(out, side.len());
    out.extend_from_slice(side);
}

fn put_len(out: &mut Vec<u8>, len: usize) {
    out.extend_from_slice(&u32::try_from(len).expect("rows and side records are bounded far below").to_be_bytes());
}

/// A row is a boundary with a probability in proportion to its length.
fn is_boundary(key: &[u8], len: usize) -> bool {
    let mut start = [0; 8];
    start.copy_from_slice(&blake3::hash(key).as_bytes()[..8]);
    u64::from_be_bytes(start) % SEGMENT_LEN_MEAN < len as u64
}

fn index_of(key: &[u8]) -> Result<u64, ExportError> {
    key.try_into().map(u64::from_be_bytes).map_err(|_| ExportError::Malformed)
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn unreadable(error: LogError) -> ExportError {
    ExportError::Damaged(error.to_string())
}

//! Cuts the sections of a snapshot into segments. A boundary depends only on the row before it, so a change elsewhere does not move it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use catalog::query::{self, InlineBody};
use ledger::Entry;
use parking_lot::Mutex;
use store::log::{LogError, LogFiles, LogRow};
use types::state::{ReadError, Table};

use super::protocol::{Losses, Segment};
use super::sessions::ExportError;
use super::snapshot::{BodyList, Kind, ROW_HEADER_LEN, Reference};
use crate::group::handle::Group;
use crate::net::repair::inline_loss;
use crate::net::spares::Spares;
use crate::replica::check::{damaged_bodies, inline_body};
use crate::replica::log::{Files, check_row, tiles};

const SEGMENT_LEN_MEAN: u64 = 256 << 10;
/// A segment ends with the row that reaches this length.
const SEGMENT_LEN_MAX: usize = 2 << 20;
/// One response describes at most this many segments, which bounds the work of a request.
const PAGE_SEGMENTS: usize = 32;
/// A list of digests reads few bytes, so its response ends with the segment that reaches this many bodies.
const PAGE_BODIES: usize = 2048;
/// Inline bodies after a damaged one that are read by their keys, before the table is scanned again.
const LOOKUPS_MAX: usize = 50_000;

/// The rows and the ledger at one cut. What is damaged here comes from another member, or is left out.
pub(super) struct Sections {
    state: store::state::Snapshot,
    log: Arc<LogFiles>,
    spares: Spares,
    /// The entries that are not archived. The others are in large bodies.
    entries: Range<u64>,
    /// The entries whose side records were left out.
    lost: Mutex<BTreeSet<u64>>,
}

/// Receives the key and the encoding of a row or ledger entry.
type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

impl Sections {
    pub(super) fn new(group: &Group, state: store::state::Snapshot, size: u64) -> Result<Self, ReadError> {
        let (entries, log) = (query::archive(state.as_ref())?.end..size, group.ledger.log.clone());
        Ok(Self { state, log, spares: group.state.spares.clone(), entries, lost: Mutex::default() })
    }

    /// What was left out. With `has_bodies`, reads all inline bodies to name those too. Blocks.
    pub(super) fn losses(&self, has_bodies: bool) -> Result<Losses, ExportError> {
        let names = self.lost.lock().iter().map(|index| format!("the details of ledger entry {index}")).collect();
        let mut losses = Losses { names, inline: 0 };
        let incomplete = catalog::groups::moves::incomplete_buckets(self.state.as_ref())?;
        losses
            .names
            .extend(incomplete.iter().map(|bucket| format!("the objects of {bucket} that had moved to this group")));
        // The routes of a restored root may name groups that no longer have the objects.
        let mut unheard = catalog::groups::moves::unheard_groups(self.state.as_ref())?;
        unheard.extend(catalog::groups::recovery::skipped(self.state.as_ref())?.into_iter().map(|group| group.name));
        losses.names.extend(unheard.iter().map(|name| format!("the report of the group {name} to the restored root")));
        let accepted = query::accepted_losses(self.state.as_ref())?;
        let damaged = if has_bodies { damaged_bodies(self.state.as_ref(), &mut |_| true)? } else { Vec::new() };
        for damaged in
            damaged.into_iter().filter(|damaged| damaged.is_missing || self.spares.inline_body(damaged.body).is_none())
        {
            let (owner, body) = (damaged.owner, damaged.body);
            if !accepted.contains(&inline_loss(&body.key)) {
                losses.names.push(format!("{}/{} (version {})", owner.bucket, owner.key, owner.version()));
            }
            losses.inline = losses.inline.wrapping_add(fingerprint(&body.key, &body.digest));
        }
        Ok(losses)
    }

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
            if kind.has_inline_bodies() {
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

    /// Describes the next segments of inline bodies by their stored digests. Blocks.
    pub(super) fn list_bodies(&self, after: Option<&[u8]>) -> Result<Vec<Segment>, ExportError> {
        let (mut page, mut list, mut last) = (Vec::new(), BodyList::default(), Vec::new());
        let (mut inline, mut bodies) = (0_u64, 0);
        let close = |last: &[u8], list: &BodyList, inline: u64| Segment {
            inline,
            last: last.to_vec().into(),
            reference: list.reference().to_bytes().into(),
        };
        let start = after.map_or(Vec::new(), |key| [key, &[0]].concat());
        let scanned = self.state.scan_digests(&start, b"", &mut |key, body| {
            let row_len = list.add(key, body);
            key.clone_into(&mut last);
            (inline, bodies) = (inline.wrapping_add(fingerprint(key, &body.hash)), bodies + 1);
            if list.segment_len() < SEGMENT_LEN_MAX && !is_boundary(key, row_len) {
                return ControlFlow::Continue(());
            }
            page.push(close(key, &std::mem::take(&mut list), std::mem::take(&mut inline)));
            if bodies < PAGE_BODIES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        if scanned.is_err() {
            // Only the reading of bodies can pass damage in their table.
            return self.segments(Kind::ListedBodies, after);
        }
        page.extend((list.segment_len() > 0).then(|| close(&last, &list, inline)));
        Ok(page)
    }

    /// The bytes of a segment. Blocks.
    pub(super) fn rows(&self, kind: Kind, after: Option<&[u8]>, last: &[u8]) -> Result<Vec<u8>, ExportError> {
        let mut rows = Vec::new();
        self.scan(kind, after, &mut |key, row| {
            rows.extend_from_slice(row);
            if key >= last || rows.len() >= SEGMENT_LEN_MAX {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        Ok(rows)
    }

    fn scan(&self, kind: Kind, after: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), ExportError> {
        let table = match kind {
            Kind::Catalog => Table::Catalog,
            Kind::Bodies | Kind::ListedBodies => Table::Bodies,
            Kind::Retry => Table::Retry,
            Kind::Ledger => return self.scan_ledger(after, visit),
            Kind::Chunk | Kind::Index => return Err(ExportError::Malformed),
        };
        let (mut start, mut row) = (after.map_or(Vec::new(), |key| [key, &[0]].concat()), Vec::new());
        let mut visit = |next: &mut Vec<u8>, key: &[u8], value: &[u8]| {
            next.splice(.., key.iter().copied().chain([0]));
            row.clear();
            put_row(&mut row, key, value);
            visit(key, &row)
        };
        loop {
            match self.state.scan(table, &start.clone(), b"", &mut |key, value| visit(&mut start, key, value)) {
                Err(_) if table == Table::Bodies => {}
                scanned => return Ok(scanned?),
            }
            let bodies = self.bodies_from(&start)?;
            for body in &bodies {
                let own = inline_body(self.state.as_ref(), *body);
                if let Some(bytes) = own.unwrap_or_else(|_| self.spares.inline_body(*body))
                    && visit(&mut start, &body.key, &bytes).is_break()
                {
                    return Ok(());
                }
            }
            let Some(last) = bodies.last().filter(|_| bodies.len() == LOOKUPS_MAX) else { return Ok(()) };
            start = [&last.key[..], &[0]].concat();
        }
    }

    /// The next inline bodies that the catalog names, because a scan of their table cannot pass damage.
    fn bodies_from(&self, start: &[u8]) -> Result<Vec<InlineBody>, ReadError> {
        let mut next = BTreeMap::new();
        query::each_inline_body(self.state.as_ref(), |_, body| {
            if body.key[..] >= *start && next.insert(body.key, body).is_none() && next.len() > LOOKUPS_MAX {
                next.pop_last();
            }
            ControlFlow::Continue(())
        })?;
        Ok(next.into_values().collect())
    }

    fn scan_ledger(&self, after: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), ExportError> {
        let first = after.map(index_of).transpose()?.map_or(0, |index| index.saturating_add(1));
        let mut bytes = Vec::new();
        for range in tiles(first.max(self.entries.start)..self.entries.end) {
            let rows =
                Files(&self.log).rows(range.clone()).or_else(|_| self.salvage(range.clone())).map_err(unreadable)?;
            for (index, row) in range.zip(rows) {
                bytes.clear();
                put_entry(&mut bytes, &row.entry, &row.side);
                if visit(&index.to_be_bytes(), &bytes).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The rows of a range with a damaged side record. A damaged entry fails the backup, which could not be verified without it.
    fn salvage(&self, range: Range<u64>) -> Result<Vec<LogRow>, LogError> {
        let spares = self.spares.ledger_rows(range.clone()).next().unwrap_or_default();
        let row = |(at, index): (usize, u64)| {
            let entry = self.log.entries(index..index + 1)?.try_into().expect("one entry was read");
            let mut sides = self.log.side(index).ok().into_iter().chain(spares.get(at).map(|row| row.side.clone()));
            let side = sides.find(|side| check_row(index, &entry, side).is_ok());
            let is_block = Entry::from_bytes(&entry).is_ok_and(|entry| entry.is_block());
            self.lost.lock().extend((side.is_none() && !is_block).then_some(index));
            Ok(LogRow { entry, leaf: ledger::tree::leaf_hash(&entry), side: side.unwrap_or_default() })
        };
        range.enumerate().map(row).collect()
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
    ExportError::Damaged(format!("{error}; run `entangle scrub`"))
}

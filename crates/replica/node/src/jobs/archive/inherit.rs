//! Copies the ledger of a group that is being removed into the archive of its heir (`docs/internals/formats/archive.md`).
//!
//! The root asks the heir for one step at a time, and the heir fetches tiles from the source. The progress is in the heir's
//! catalog, so any member can take the next step.

use std::ops::Range;
use std::time::{Duration, Instant};

use bodies::chunk::WireChunk;
use bytes::Bytes;
use catalog::query;
use ledger::side::names;
use ledger::tree::{root_at, root_of_hashes};
use ledger::{Entry, Policy, origin};
use minicbor::bytes::{ByteArray, ByteVec};
use store::log::{LogError, LogRow, NameIndex, decode_tile, encode_tile};
use tokio::time::{sleep, timeout};
use types::archive::{ArchivedTile, Closing, LedgerSegment, TILE_ENTRIES, inherited_base};
use types::object::{Body, Placement, PlacementId};
use types::state::{ReadError, StateRead};
use types::storage::ConfigureStorage;
use types::{GroupId, Op, OrderKey, Outcome, Refusal, Timestamp};

use super::write::segment_entries;
use crate::blobs::writer::BodyWriter;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::group::ledger::archive;
use crate::host::keys::random;
use crate::host::lifetime::blocking_here;
use crate::net::groups::{Bequest, Call, Copied, Failure};
use crate::replica::archive::unreadable;
use crate::replica::log::{Files, check_row, forget, tiles};

/// How long a member waits for signatures, or for the search of an erasure.
const WAIT_MAX: Duration = Duration::from_secs(30);
const WAIT_INTERVAL: Duration = Duration::from_millis(100);
/// Longer than that wait and a read from the archive.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(150);
/// A response ends with the tile that exceeds this length.
const PAGE_LEN: usize = 1 << 20;

/// Roots and encoded tiles. A lost tile has no bytes.
type Page = Vec<(ByteArray<32>, ByteVec)>;

/// Why a step of a handover has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InheritError {
    #[error("group {0} runs without a ledger")]
    NoLedger(GroupId),
    #[error(
        "it lacks the ledger of group {0}; give up only that one with `entangle group remove {0} --discard-ledger`"
    )]
    Absent(GroupId),
    #[error("its members or its witnesses have not signed its last checkpoint; see `entangle status`")]
    Unsigned,
    #[error("an erasure is still searching the ledger of group {0}")]
    Erasing(GroupId),
    #[error("the copy does not verify: {0}")]
    Unverified(String),
    #[error("the group does not supply its ledger: {0}")]
    Source(#[from] Failure),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// In the heir: copies one segment, and completes the copy if that was the last.
pub(crate) async fn step(group: &Group, bequest: Bequest) -> Result<Copied, InheritError> {
    let Bequest { ledger, lineage, source, is_abandoned } = bequest;
    catch_up(group).await?;
    if is_abandoned {
        return Box::pin(delete_copy(group, bequest)).await;
    }
    let closing: Option<Closing> = group.cluster.call(source, &Call::Closing(ledger), SOURCE_TIMEOUT).await?;
    // The source was restored from a backup that is older than its inheritance.
    let closing = closing.ok_or(InheritError::Absent(ledger))?;
    let row = group.state.read(|rows| query::inherited_ledger(rows, ledger))?;
    let Some(copied) = row.filter(|row| row.lineage == lineage).map(|row| row.entries) else {
        let begin = ConfigureStorage::InheritLedger { group: ledger, lineage, closing: None };
        return execute(group, begin, Copied::Part).await;
    };
    if copied < closing.size {
        let base = inherited_base(ledger);
        let padded = group.state.read(|rows| query::segment_of(rows, base + copied))?;
        let first = padded.map_or(copied, |row| row.segment.first - base);
        let entries = (first + segment_entries(group)).max(copied.next_multiple_of(TILE_ENTRIES)).min(closing.size);
        let segment = Box::new(Box::pin(copy(group, bequest, first..entries)).await?);
        let result =
            execute(group, ConfigureStorage::InheritSegment { segment, lineage, entries }, Copied::Part).await?;
        if entries < closing.size || matches!(result, Copied::Refused(_)) {
            return Ok(result);
        }
    }
    catch_up(group).await?;
    blocking_here(|| verify(group, ledger, &closing))?;
    let close = ConfigureStorage::InheritLedger { group: ledger, lineage, closing: Some(Box::new(closing)) };
    execute(group, close, Copied::All).await
}

/// In the source: the closing of its own ledger, or of one that it has inherited.
pub(crate) async fn serve_closing(group: &Group, ledger: GroupId) -> Result<Option<Closing>, InheritError> {
    catch_up(group).await?;
    if ledger != group.identity.group {
        return Ok(group.state.read(|rows| query::inherited_ledger(rows, ledger))?.and_then(|row| row.closing));
    }
    // A member that has just started has executed nothing, so it would wait for no checkpoint.
    group.writes.execute("", Op::Barrier).await?;
    timeout(WAIT_MAX, group.ledger.closing()).await.map(Some).map_err(|_| InheritError::Unsigned)
}

/// In the source: the first tiles of a range, without the details that erasures before this call concern.
pub(crate) async fn serve_tiles(group: &Group, ledger: GroupId, range: Range<u64>) -> Result<Page, InheritError> {
    await_searches(group).await?;
    blocking_here(|| {
        let (log, base) =
            group.ledger.log_at(if ledger == group.identity.group { 0 } else { inherited_base(ledger) })?;
        if range.is_empty() || range.end > log.len() || !range.start.is_multiple_of(TILE_ENTRIES) {
            return Err(LogError::Range { end: range.end, len: log.len() }.into());
        }
        let archived = query::archive(group.state.stored_owned().as_ref())?.end;
        let view: &dyn StateRead = &group.state.view();
        let erased = query::forgotten(view, base + range.start..base + range.end, OrderKey::default())?;
        let (mut page, mut len) = (Page::new(), 0);
        for piece in tiles(range) {
            let tile = piece.start / TILE_ENTRIES;
            // The local files may still have details that the archive has lost to the retention.
            let read = if base + piece.start < archived {
                log.archive()?.tile(tile).map(|rows| rows[..piece.clone().count()].to_vec())
            } else {
                Files(&log).rows(piece.clone())
            };
            let (root, bytes) = if let Err(LogError::Lost(_)) = read {
                (log.hashes(1, tile..tile + 1)?.try_into().expect("one hash was read"), Vec::new())
            } else {
                let mut rows = read?;
                forget(view, &erased, base + piece.start, &mut rows)?;
                let padding = LogRow { side: Bytes::new(), ..rows.last().expect("a piece has entries").clone() };
                rows.resize(TILE_ENTRIES as usize, padding);
                (root_of_hashes(rows.iter().map(|row| row.leaf)), encode_tile(&rows))
            };
            len += bytes.len();
            page.push((ByteArray::<32>::from(root), bytes.into()));
            if len >= PAGE_LEN {
                break;
            }
        }
        Ok(page)
    })
}

/// The receipt file of an entry of this group's own ledger, or of one that it has inherited.
pub(crate) async fn receipt_file(
    group: &Group,
    order: OrderKey,
    names: Option<(&str, &str)>,
) -> Result<Option<String>, WriteError> {
    let Some(id) = order.group().filter(|id| *id != group.identity.group) else {
        return group.ledger.receipt_file(order, names).await;
    };
    group.cluster.catch_up().await?;
    match group.ledger.inherited(id).await.map_err(|error| WriteError::NotReady(error.to_string()))? {
        Some(ledger) => ledger.receipt_file(order, names).await,
        None => Ok(None),
    }
}

/// Deletes some segments of an abandoned copy. The new lineage makes the catalog refuse late steps of its handover.
async fn delete_copy(group: &Group, Bequest { ledger, lineage, source, .. }: Bequest) -> Result<Copied, InheritError> {
    let row = group.state.read(|rows| query::inherited_ledger(rows, ledger))?;
    if row.as_ref().is_some_and(|row| row.lineage == lineage) {
        return Ok(Copied::All);
    }
    // A restored root may have forgotten that the handover was completed. This copy is then the only one.
    if row.is_some_and(|row| row.entries > 0) {
        if ledger == source {
            group.cluster.call::<Vec<GroupId>>(source, &Call::Inherited, SOURCE_TIMEOUT).await?;
        } else {
            let closing: Option<Closing> = group.cluster.call(source, &Call::Closing(ledger), SOURCE_TIMEOUT).await?;
            closing.ok_or(InheritError::Absent(ledger))?;
        }
    }
    execute(group, ConfigureStorage::InheritLedger { group: ledger, lineage, closing: None }, Copied::Part).await
}

/// Stores entries of the source as the body of a segment, and reads that back.
async fn copy(group: &Group, bequest: Bequest, entries: Range<u64>) -> Result<LedgerSegment, InheritError> {
    // In this order: an erasure that begins later waits for this body, and makes the catalog refuse the segment.
    let mut body = BodyWriter::internal(group.blobs.clone())?;
    await_searches(group).await?;
    let mut segment = LedgerSegment {
        first: inherited_base(bequest.ledger) + entries.start,
        tiles: Vec::new(),
        placement: Placement {
            id: PlacementId(random()),
            placed_at: group.host.cluster_clock.now(),
            chunks: Vec::new(),
        },
        first_entry: Bytes::new(),
        last: Timestamp::ZERO,
        forgotten: blocking_here(|| query::forgotten(&group.state.view(), 0..0, OrderKey::default()))?.last,
        expiry: None,
        names_len: None,
    };
    let (mut name_index, mut next) = (NameIndex::new(segment.first, &[]), entries.start);
    while next < entries.end {
        let call = Call::Tiles(bequest.ledger, next, entries.end);
        let page: Page = group.cluster.call(bequest.source, &call, SOURCE_TIMEOUT).await?;
        if page.is_empty() {
            return Err(unverified("the source has sent no tile"));
        }
        for (root, bytes) in page {
            blocking_here(|| add_tile(&mut segment, &mut name_index, next, (*root, bytes.as_slice())))?;
            body.write(Vec::<u8>::from(bytes).into()).await?;
            next += TILE_ENTRIES;
        }
    }
    let bytes = name_index.to_bytes();
    segment.names_len = Some(u32::try_from(bytes.len()).map_err(unreadable)?);
    body.write(bytes.into()).await?;
    if segment.tiles.iter().any(|tile| tile.len > 0) {
        let Body::Placed(placement) = body.finish().await?.body else {
            unreachable!("an internal body is never inline")
        };
        for (number, chunk) in (0..).zip(&placement.chunks) {
            let stored = WireChunk::new(placement.id, placement.placed_at, number, *chunk);
            Box::pin(archive::read(&group.blobs, stored, 0..chunk.len as usize)).await.map_err(unverified)?;
        }
        segment.placement = placement;
    }
    Ok(segment)
}

/// Checks a tile's entries against its root, and each side record against its entry.
fn add_tile(
    segment: &mut LedgerSegment,
    name_index: &mut NameIndex,
    first: u64,
    (root, bytes): ([u8; 32], &[u8]),
) -> Result<(), InheritError> {
    let rows = if bytes.is_empty() { Some(Vec::new()) } else { decode_tile(bytes, &root) };
    let rows = rows.ok_or_else(|| unverified(format!("the tile at entry {first} does not match its root")))?;
    for (index, row) in (first..).zip(&rows) {
        check_row(index, &row.entry, &row.side)?;
        if let Some((bucket, key)) = names(&row.side).map_err(unverified)? {
            name_index.insert(bucket, key);
        }
        segment.last = Entry::from_bytes(&row.entry).map_err(unverified)?.order.timestamp;
    }
    if let Some(row) = rows.first().filter(|_| segment.tiles.is_empty()) {
        segment.first_entry = Bytes::copy_from_slice(&row.entry);
    }
    segment.tiles.push(ArchivedTile { root, len: u32::try_from(bytes.len()).map_err(unverified)? });
    Ok(())
}

/// Checks that the trust file accepts the checkpoint, and that the stored tiles lead to its root.
fn verify(group: &Group, ledger: GroupId, closing: &Closing) -> Result<(), InheritError> {
    let policy = Policy::from_bytes(closing.policy.as_bytes()).map_err(unverified)?;
    let signed = policy.check(closing.checkpoint.as_bytes()).map_err(unverified)?.checkpoint;
    if origin::group_of(&signed.origin) != Some(ledger.0) || signed.size != closing.size {
        return Err(unverified("the checkpoint is that of another ledger"));
    }
    let (log, _) = group.ledger.inherited_log(ledger)?;
    // After an earlier heir has accepted the loss of the last tile, only the audit log is left to pass on.
    let has_no_root = matches!(log.entries(signed.size.saturating_sub(1)..signed.size), Err(LogError::Lost(_)));
    if has_no_root || root_at(&Files(&log), signed.size).map_err(unverified)? == signed.root {
        return Ok(());
    }
    Err(unverified("its entries do not lead to the signed root; run `entangle scrub`"))
}

async fn execute(group: &Group, op: ConfigureStorage, done: Copied) -> Result<Copied, InheritError> {
    Ok(match group.writes.execute("", Op::ConfigureStorage(op)).await? {
        Outcome::Done => done,
        Outcome::Refused(Refusal::Invalid(reason)) => Copied::Refused(reason),
        other => Copied::Refused(format!("{other:?}")),
    })
}

/// Waits until the stored state and the ledger have every acknowledged command.
async fn catch_up(group: &Group) -> Result<(), InheritError> {
    if !group.host.config.ledger {
        return Err(InheritError::NoLedger(group.identity.group));
    }
    group.reads.catch_up_everywhere().await?;
    let signed = group.ledger.wait_signed(group.state.overlay.newest_timestamp());
    timeout(WAIT_MAX, signed).await.map(drop).map_err(|_| InheritError::Unsigned)
}

/// Waits until the entries of every acknowledged erasure are known.
async fn await_searches(group: &Group) -> Result<(), InheritError> {
    catch_up(group).await?;
    let began = Instant::now();
    while !group.state.read(|rows| query::erasing(rows, 1))?.is_empty() {
        if began.elapsed() >= WAIT_MAX {
            return Err(InheritError::Erasing(group.identity.group));
        }
        sleep(WAIT_INTERVAL).await;
    }
    Ok(())
}

fn unverified(reason: impl std::fmt::Display) -> InheritError {
    InheritError::Unverified(reason.to_string())
}

//! `entangle scrub --accept-loss`: writes segments without the ledger entries that a scrub has just found no good copy of.
//!
//! A failed read is no evidence. A tile is given up only if the scrub has asked every member and vault for its chunk, or if
//! every member has reported the same entry as damaged. Damaged entries that are not archived yet are archived now, so that
//! the members drop them like any other archived entries.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::query;
use futures::future::try_join_all;
use ledger::tree::root_of_hashes;
use store::log::{LogError, LogRow};
use store::state::Snapshot;
use types::archive::{LedgerSegment, TILE_ENTRIES};
use types::limits::CHUNK_LEN;
use types::object::PlacementId;
use types::storage::ConfigureStorage;
use types::{Op, OrderKey, Outcome};

use super::ArchiveError;
use super::write::{Salvage, Task, segment_entries, store};
use crate::blobs::metadata::Supplied;
use crate::blobs::writer::BodyWriter;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::group::repair::Findings;
use crate::host::lifetime::blocking_here;
use crate::jobs::heal::mend::{Unmended, mend};
use crate::net::repair::MetadataReport;
use crate::replica::archive::unreadable;
use crate::replica::log::{Files, tiles};

/// Commands that fill a tile are proposed so many at a time.
const BARRIERS_AT_ONCE: u64 = 32;
/// How long the witnesses get to cosign, and this member to drop the entries. The command continues without either.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// What a scrub has shown to be lost.
struct Evidence {
    chunks: BTreeSet<(PlacementId, u32)>,
    entries: BTreeSet<u64>,
    members: Vec<MetadataReport>,
}

/// Returns whether there was a loss to accept.
pub(crate) async fn accept(group: &Arc<Group>, principal: &str, findings: &Findings) -> Result<bool, ArchiveError> {
    let chunks = findings.lost_chunks.iter().map(|chunk| (chunk.placement, chunk.index)).collect();
    let evidence = Arc::new(Evidence {
        chunks,
        entries: findings.lost_entries.clone().ok_or(ArchiveError::Unchecked)?,
        members: findings.member_reports.clone(),
    });
    let mut damaged = Vec::new();
    blocking_here(|| {
        query::each_segment(&group.state.view(), 0, |row| {
            let is_damaged = evidence.has_chunk_in(&row.segment, 0..row.segment.placement.len());
            damaged.extend(is_damaged.then_some(row.segment));
            ControlFlow::Continue(())
        })
    })?;
    if damaged.is_empty() && evidence.entries.is_empty() {
        return Ok(false);
    }
    let (has, needed) = (group.cluster.logic(), catalog::LOGIC_WITH_LEDGER_GAPS);
    if has < needed {
        return Err(WriteError::Outdated { has, needed }.into());
    }
    for old in damaged {
        let task = Task { entries: old.entries(), old: Some(old), expires: false };
        Box::pin(write(group, principal, task, &evidence)).await?;
    }
    let Some(end) = evidence.entries.last().map(|last| (last + 1).next_multiple_of(TILE_ENTRIES)) else {
        return Ok(true);
    };
    Box::pin(fill_to(group, end)).await?;
    let archived = || group.state.read(|rows| query::archive(rows)).map(|archive| archive.end);
    loop {
        let first = archived()?;
        if first >= end {
            break;
        }
        let task = Task { entries: first..end.min(first + segment_entries(group)), old: None, expires: false };
        match Box::pin(write(group, principal, task, &evidence)).await {
            // The member on duty has archived the intact entries between two losses.
            Err(ArchiveError::Refused) if archived()? > first => {}
            written => written?,
        }
    }
    // The files keep these entries for as long as later ones are damaged.
    let (log, began) = (&group.ledger.log, Instant::now());
    let is_rest_intact = blocking_here(|| tiles(end..log.len()).all(|tile| log.rows(tile).is_ok()));
    while is_rest_intact && log.floor() < end && began.elapsed() < WAIT_MAX {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(true)
}

/// Only full tiles are archived, so empty commands fill the last one.
async fn fill_to(group: &Group, end: u64) -> Result<(), ArchiveError> {
    let ledger = &group.ledger;
    while ledger.head().size <= end {
        let barriers: Vec<_> = (0..BARRIERS_AT_ONCE).map(|_| Box::pin(group.writes.execute("", Op::Barrier))).collect();
        try_join_all(barriers).await?;
        ledger.wait_signed(group.state.overlay.newest_timestamp()).await;
    }
    let order = OrderKey { timestamp: ledger.head().cut, ..OrderKey::default() };
    ledger.wait_included(order).await;
    // A consistency proof from inside a gap needs leaf hashes, which may be damaged too.
    if !group.host.config.cosigning.witnesses.is_empty() {
        let _ = tokio::time::timeout(WAIT_MAX, ledger.witnesses.wait_witnessed(order)).await;
    }
    // The stored roots of the tiles are all that remains of lost entries.
    let head = ledger.head();
    blocking_here(|| {
        let root = Files(&ledger.log).checked_root(end, &head).map_err(unreadable)?;
        if ledger.log.frontier_at(end)?.root() == root {
            Ok(())
        } else {
            Err(unreadable("the roots of its tiles are damaged too; restore a backup"))
        }
    })?;
    Ok(())
}

async fn write(group: &Arc<Group>, principal: &str, task: Task, evidence: &Arc<Evidence>) -> Result<(), ArchiveError> {
    let body = BodyWriter::internal(group.blobs.clone())?;
    group.reads.catch_up_everywhere().await?;
    let view: Snapshot = Arc::new(group.state.view());
    let (reader, old, evidence) = (group.clone(), task.old.clone(), evidence.clone());
    let replaces = old.as_ref().map(|old| old.placement.id);
    let salvage: Salvage =
        Arc::new(
            move |range, error| {
                if evidence.covers(old.as_ref(), &range) { remains(&reader, &evidence, range) } else { Err(error) }
            },
        );
    let segment = Box::new(store(group, view, task, body, salvage).await?);
    let name = segment.name();
    let op = Op::ConfigureStorage(ConfigureStorage::AcceptLoss { segment, replaces });
    if group.writes.execute(principal, op).await? != Outcome::Done {
        return Err(ArchiveError::Refused);
    }
    tracing::warn!(segment = name, "an operator has accepted a loss in the ledger");
    group.ledger.wait_signed(group.state.overlay.newest_timestamp()).await;
    Ok(())
}

/// What the members' own files still have of a tile. The entries must be complete, and side records may be missing.
fn remains(group: &Group, evidence: &Evidence, range: Range<u64>) -> Result<Vec<LogRow>, LogError> {
    // An inherited ledger was never in those files.
    if types::archive::inherited_from(range.start).is_some() {
        return Err(LogError::Lost(range));
    }
    let (log, tile) = (&group.ledger.log, range.start / TILE_ENTRIES);
    let mut unmended = Unmended::default();
    let rows = if range.start >= log.floor() {
        mend(group, &Supplied::default(), range.clone(), &mut unmended)?
    } else {
        group.state.spares.ledger_rows(range.clone()).next().unwrap_or_default()
    };
    let is_complete =
        !rows.is_empty() && log.hashes(1, tile..tile + 1)? == root_of_hashes(rows.iter().map(|row| row.leaf));
    // A request that failed looks like a member without a copy, so the members' reports must confirm each loss.
    let are_lost = |indexes: &[u64]| indexes.iter().all(|index| evidence.no_member_holds(*index));
    let is_confirmed = if is_complete {
        are_lost(&unmended.sides)
    } else {
        are_lost(&unmended.entries) && range.clone().any(|index| evidence.no_member_holds(index))
    };
    if !is_confirmed {
        return Err(unreadable("a member has a good copy that could not be fetched; run the command again"));
    }
    if is_complete { Ok(rows) } else { Err(LogError::Lost(range)) }
}

impl Evidence {
    /// Whether every member has reported that its files lack an entry, or that the entry is damaged there.
    fn no_member_holds(&self, index: u64) -> bool {
        self.members.iter().all(|report| {
            report.held_entries.is_some_and(|(first, end)| !(first..end).contains(&index))
                || report.lost_entries.as_ref().is_some_and(|lost| lost.binary_search(&index).is_ok())
        })
    }

    /// Whether it explains why a tile cannot be read.
    fn covers(&self, segment: Option<&LedgerSegment>, tile: &Range<u64>) -> bool {
        match segment {
            Some(segment) => segment.tile_of(tile.start).is_some_and(|(_, bytes)| self.has_chunk_in(segment, bytes)),
            None => self.entries.range(tile.clone()).next().is_some(),
        }
    }

    fn has_chunk_in(&self, segment: &LedgerSegment, bytes: Range<u64>) -> bool {
        (bytes.start / CHUNK_LEN as u64..bytes.end.div_ceil(CHUNK_LEN as u64))
            .any(|number| self.chunks.contains(&(segment.placement.id, number as u32)))
    }
}

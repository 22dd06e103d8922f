//! Drops archived entries from this member's files, once it has read them back from the archive.

use std::ops::Range;
use std::sync::Arc;

use catalog::query;
use ledger::side::names;
use store::log::{LogError, LogRow};
use store::state::State as _;
use types::OrderKey;
use types::archive::{LedgerSegment, TILE_ENTRIES};
use types::state::StateRead;

use super::ArchiveError;
use crate::group::handle::Group;
use crate::group::inbox::Event;
use crate::host::lifetime::blocking;
use crate::replica::log::{Files, check_row, forget, tiles, without_readable};

/// Reads one segment back, or drops those below `verified`. Returns whether there is more to do.
pub(super) async fn step(group: &Arc<Group>, verified: &mut u64) -> Result<bool, ArchiveError> {
    let (log, view) = (group.ledger.log.clone(), group.state.stored().snapshot());
    *verified = log.floor().max(*verified);
    // A start compares the files with the last head that was signed, before it can read the archive.
    let is_signed = |segment: &LedgerSegment| segment.entries().end < group.ledger.head().size;
    let next = query::segment_of(view.as_ref(), *verified)?.map(|row| row.segment).filter(is_signed);
    let (dropped, kept) = (*verified - log.floor(), log.len().saturating_sub(*verified));
    // The rest is copied, so a long backlog is dropped in halves.
    if dropped > 0
        && (next.is_none() || dropped >= kept)
        && kept <= dropped.max(group.host.config.storage.segment_entries * 4)
    {
        // After a power failure the state must not be behind the floor.
        if log.durable_len() < *verified {
            group.inbox.tell(Event::Store);
            return Ok(false);
        }
        let (state, ledger, floor) = (group.state.stored_owned(), group.ledger.clone(), *verified);
        let drop_entries = move || {
            state.sync()?;
            ledger.anchors.keep_below(floor, &log);
            let mut read = |range: Range<u64>| match log.sealed_tile(range.clone()) {
                Some(sealed) => Ok(sealed.rows),
                None => log.rows(range),
            };
            Ok::<_, ArchiveError>(log.rewrite(floor..log.len(), &mut read)?)
        };
        match blocking(drop_entries).await? {
            // The damage may be in the next segment, and is then dropped with that one.
            Err(ArchiveError::Log(LogError::Damaged { .. } | LogError::Io { .. })) if next.is_some() => {}
            result => {
                result?;
                tracing::debug!(floor, "dropped archived entries from the ledger's files");
                return Ok(true);
            }
        }
    }
    let Some(segment) = next else { return Ok(false) };
    let (reader, end) = (group.clone(), segment.entries().end);
    blocking(move || compare(&reader, view.as_ref(), &segment)).await??;
    *verified = end;
    Ok(true)
}

/// Checks that a segment has this member's entries, and every detail of them that no erasure or retention has removed.
fn compare(group: &Group, view: &dyn StateRead, segment: &LedgerSegment) -> Result<(), ArchiveError> {
    let (log, erased) = (&group.ledger.log, query::forgotten(view, segment.entries(), OrderKey::default())?);
    let (_, name_index) = log.archive()?.names(segment.first)?;
    // An erasure would miss a name that the index lacks.
    let check_names = |rows: &[LogRow]| {
        let mut named = rows.iter().filter_map(|row| names(&row.side).ok().flatten());
        if name_index.as_ref().is_some_and(|known| named.any(|(bucket, key)| !known.may_hold(bucket, key))) {
            return Err(ArchiveError::Differs(segment.name()));
        }
        Ok(())
    };
    for range in tiles(segment.entries().start.max(log.floor())..segment.entries().end) {
        group.host.advance()?;
        let tile = range.start / TILE_ENTRIES;
        let root = log.hashes(1, tile..tile + 1)?;
        if segment.tile_of(range.start).is_none_or(|(archived, _)| root != archived.root) {
            log.suspect();
            return Err(ArchiveError::Differs(segment.name()));
        }
        // If both copies are exactly what this member has sealed, no entry needs to be hashed again.
        if let Some(sealed) = log.sealed_tile(range.clone())
            && root == sealed.root
            && log.archive()?.holds(tile, &sealed.rows)?
        {
            check_names(&sealed.rows)?;
            continue;
        }
        let archived = match log.archive()?.tile(tile) {
            Err(LogError::Lost(_)) => continue,
            archived => archived?,
        };
        check_names(&archived[..])?;
        // A damaged row has nothing that the archive could lack.
        let own_row = |(index, archived): (u64, &LogRow)| match Files(log).rows(index..index + 1) {
            Ok(mut rows) => Ok(rows.remove(0)),
            Err(_) => check_row(index, &archived.entry, &archived.side).map(|()| archived.clone()),
        };
        let one_by_one = |_| range.clone().zip(archived.iter()).map(own_row).collect::<Result<Vec<_>, _>>();
        let mut own = Files(log).rows(range.clone()).or_else(one_by_one)?;
        forget(view, &erased, range.start, &mut own)?;
        for ((index, archived), own) in range.zip(archived.iter()).zip(own) {
            // An erasure that this member has seen first, or the retention, leaves one of the two with less.
            let may_differ = || segment.expiry.is_some() || without_readable(&own).is_none();
            if archived.entry != own.entry || (archived.side != own.side && !may_differ()) {
                return Err(ArchiveError::Differs(segment.name()));
            }
            if archived.side != own.side {
                check_row(index, &archived.entry, &archived.side)?;
            }
        }
    }
    Ok(())
}

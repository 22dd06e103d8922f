//! Checks the ledger: every entry, side record, stored hash, block and signed head, and the final state.

use std::ops::Range;
use std::path::Path;

use ledger::tree::Frontier;
use ledger::verify::{Defect, Walker};
use ledger::{Entry, Handover};
use node::stopped::{HANDOVERS, handover_files, handover_holds};
use store::log::{LogError, LogFiles};
use types::archive::TILE_ENTRIES;

use super::{Found, Sources, hex};
use crate::progress::{Phase, Report, Unit};

/// Why a walk ended early.
enum Stop {
    Log(LogError),
    Defect(Defect),
}

impl From<LogError> for Stop {
    fn from(error: LogError) -> Self {
        Self::Log(error)
    }
}

/// `state_digest`: SHA-256 of the digest of all rows, if they could be read. Returns whether the archive was read too.
pub(super) fn check(
    sources: &Sources,
    state_digest: Option<[u8; 32]>,
    found: &mut Found,
    progress: Report<'_>,
) -> bool {
    let Some(log) = &sources.log else { return false };
    match &sources.marker {
        Some(marker) => check_marker(log, &marker.frontier, marker.commands, found),
        None if log.is_empty() => return true,
        None => found.finding("state", "it has no seal marker, and there are ledger entries"),
    }
    // A state that cannot be read is a finding of the check of the rows.
    let gaps = catalog::query::ledger_gaps(sources.state.as_ref()).unwrap_or_default();
    for gap in &gaps {
        found.note(
            "ledger",
            format!("entries {} to {} are lost, and an operator has accepted that", gap.start, gap.end - 1),
        );
    }
    let (mut walked, mut has_archive) = (walk(sources, log, 0, &gaps, progress), true);
    // A segment that should be here and is not is a finding of the check of the bodies.
    if let Err(Stop::Log(LogError::Archive(reason))) = &walked {
        let what = format!("the first {} entries are archived, and were not checked here: {reason}", log.floor());
        found.note("ledger", what);
        (walked, has_archive) = (walk(sources, log, log.floor(), &gaps, progress), false);
    }
    match walked {
        Ok((walker, lost)) => conclude(sources, log, (walker, lost), state_digest, found),
        Err(Stop::Log(error)) => found.finding("ledger", error),
        Err(Stop::Defect(defect)) => found.finding(format!("ledger/entries, entry {}", defect.index), defect.kind),
    }
    has_archive
}

/// Also returns how many entries have no side record, because a backup had to leave it out.
fn walk(
    sources: &Sources,
    log: &LogFiles,
    first: u64,
    gaps: &[Range<u64>],
    progress: Report<'_>,
) -> Result<(Walker, u64), Stop> {
    let heads = sources.heads.iter().map(|head| (head.size, head.root)).collect();
    let (mut walker, mut lost) = (Walker::after(log.frontier_at(first)?, heads), 0);
    let mut phase = Phase::new(progress, "ledger", log.len() - first, Unit::Items);
    let (end, mut next) = (log.len()..log.len(), first);
    for gap in gaps.iter().filter(|gap| gap.end > first).chain([&end]) {
        let start = gap.start.max(next);
        log.verify_range(next..start, &mut |_, entry, side| {
            phase.add(1);
            lost += u64::from(side.is_empty() && !Entry::from_bytes(entry).is_ok_and(|entry| entry.is_block()));
            walker.push(entry, Some(side).filter(|side| !side.is_empty()), |_| {}).map_err(Stop::Defect)
        })?;
        for root in log.hashes(1, start / TILE_ENTRIES..gap.end / TILE_ENTRIES)?.as_chunks().0 {
            walker.skip_tile(*root, |_| {}).map_err(Stop::Defect)?;
        }
        next = gap.end;
    }
    Ok((walker, lost))
}

fn conclude(
    sources: &Sources,
    log: &LogFiles,
    (walker, lost): (Walker, u64),
    state_digest: Option<[u8; 32]>,
    found: &mut Found,
) {
    if lost > 0 {
        found.note("ledger", format!("the details of {lost} entries are lost; the entries themselves are intact"));
    }
    // Only entries that reach the marker's size can commit to the rows.
    let at_marker = sources.marker.as_ref().is_some_and(|marker| size_of(&marker.frontier) == Some(log.len()));
    match walker.finish(state_digest.as_ref().filter(|_| at_marker)) {
        Ok(summary) => {
            let report = &mut found.report;
            report.tree_size = log.len();
            report.entries = summary.entries;
            report.root = hex(&summary.root);
            report.blocks = summary.blocks;
            report.side_records = summary.open_sides + summary.erased_sides;
            report.side_records_erased = summary.erased_sides;
        }
        Err(defect) => found.finding(format!("ledger, after {} entries", defect.index), defect.kind),
    }
}

fn size_of(frontier: &[u8]) -> Option<u64> {
    Frontier::from_bytes(frontier).ok().map(|frontier| frontier.size())
}

/// The edge of the tree that the state was sealed with must be that of the files.
fn check_marker(log: &LogFiles, frontier: &[u8], commands: u64, found: &mut Found) {
    let Ok(frontier) = Frontier::from_bytes(frontier) else {
        return found.finding("state", "its seal marker holds no valid tree frontier");
    };
    let size = frontier.size();
    if size == 0 && commands > 0 {
        return found
            .finding("ledger", "this directory was written with the ledger turned off, so it cannot be verified");
    }
    if log.len() < size {
        return found.finding("ledger", format!("it holds {} entries and the state was sealed with {size}", log.len()));
    }
    match ledger::tree::root_at(log, size) {
        Ok(root) if root == frontier.root() => {}
        Ok(_) => found.finding(
            "ledger",
            format!("its first {size} entries do not match the root that the state was sealed with"),
        ),
        Err(error) => found.finding("ledger", error),
    }
}

/// Whether the handovers of a data folder hold, and are of its log.
pub(super) fn check_handovers(data: &Path, sources: &Sources, has_archive: bool, found: &mut Found) {
    // By a damaged log or state a good one would seem bad.
    let Some(log) = sources.log.as_ref().filter(|_| found.report.findings.is_empty()) else { return };
    for (epoch, path) in handover_files(data) {
        let place = format!("{HANDOVERS}/{epoch}");
        let handover = std::fs::read(path).ok().and_then(|text| Handover::from_bytes(&text).ok());
        let head = handover.as_ref().and_then(|handover| handover.checkpoint().ok());
        let size = head.map(|head| head.checkpoint().size);
        if size.is_some_and(|size| size > log.len()) {
            found.note(place, "it is for a longer ledger than is stored here, as after a crash; it was not checked");
        } else if !handover.is_some_and(|it| handover_holds(&it, epoch, sources.state.as_ref(), log)) {
            if !has_archive {
                found.note(place, "it needs archived entries that are not here; it was not checked");
                continue;
            }
            found.finding(
                place,
                "is invalid; move it away, and the node fetches it from another member at its next start",
            );
        }
    }
}

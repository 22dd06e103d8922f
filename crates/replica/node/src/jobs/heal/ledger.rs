//! Repairs the ledger's files. Whatever the source of an entry, it is written only if the sealed root or a stored hash confirms it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use catalog::query;
use ledger::tree::{Frontier, root_of_hashes};
use store::log::{DAMAGED_SIDE, LogError, LogRow};
use store::state::Snapshot;
use types::OrderKey;
use types::archive::TILE_ENTRIES;

use super::mend::{Unmended, mend, unless_damaged};
use super::{Meter, NAMED_MAX, Pass};
use crate::blobs::metadata::Supplied;
use crate::group::handle::Group;
use crate::host::lifetime::{Stopping, blocking};
use crate::replica::archive::{tile_roots, unreadable};
use crate::replica::check::check_ledger;
use crate::replica::log::{Files, forget, tiles};
use crate::replica::seal::SealMarker;

/// Mended tiles that are kept in memory; the others are mended again when they are written.
const KEPT_TILES_MAX: usize = 256;

/// What a check and its repair came to.
#[derive(Default)]
struct Outcome {
    bytes: u64,
    damaged: u64,
    is_repaired: bool,
    /// The entries whose row has no good copy.
    lost: Vec<u64>,
}

pub(super) async fn heal(pass: &mut Pass) -> Result<(), Stopping> {
    let (group, supplied) = (pass.group.clone(), pass.supplied.clone());
    let work = move || {
        let mut outcome = Outcome::default();
        let result = check_and_repair(&group, &supplied, &mut outcome);
        (outcome, result)
    };
    let (Outcome { bytes, damaged, is_repaired, lost }, result) = blocking(work).await?;
    pass.report.held_entries = Some((pass.group.ledger.log.floor(), pass.group.ledger.log.len()));
    pass.report.bytes += bytes;
    pass.report.damaged += damaged;
    let is_unreadable = matches!(result, Err(LogError::Io { .. }));
    if let Err(error) = result {
        pass.report
            .problems
            .push(format!("the ledger was not {}: {error}", if damaged > 0 { "repaired" } else { "checked" }));
    }
    if is_repaired {
        pass.report.repaired += damaged;
    } else if damaged > 0 && lost.is_empty() {
        if is_unreadable {
            pass.next_is_unreadable();
        }
        pass.unrepaired("the ledger".to_owned());
    } else {
        lost.iter().for_each(|index| pass.unrepaired(format!("ledger entry {index}")));
        pass.report.lost_entries = Some(lost.clone());
        pass.needs.entries = lost;
    }
    Ok(())
}

fn check_and_repair(group: &Group, supplied: &Supplied, outcome: &mut Outcome) -> Result<(), LogError> {
    let log = &group.ledger.log;
    let (view, marker) = group.state.stored().frozen_rows().map_err(unreadable)?;
    let Some(marker) = marker else { return Ok(()) };
    let sealed =
        Frontier::from_bytes(&SealMarker::from_bytes(&marker).map_err(unreadable)?.frontier).map_err(unreadable)?;
    // The sealer writes the state first.
    while log.len() < sealed.size() {
        group.host.running().map_err(unreadable)?;
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    let (mut meter, has_its_files) = (Meter::new(group), log.has_its_files());
    let checked = check_ledger(log, sealed.size(), &mut |len| meter.add(len));
    outcome.bytes = meter.bytes;
    match checked {
        Ok(root) if root.is_none_or(|root| root == sealed.root()) => {}
        Ok(_) | Err(LogError::Damaged { .. } | LogError::Io { .. }) => {
            outcome.damaged = 1;
            Repair { group, view, supplied }.run(&sealed, outcome)?;
        }
        Err(error) => return Err(error),
    }
    if !has_its_files && (outcome.damaged == 0 || outcome.is_repaired) {
        (outcome.damaged, outcome.is_repaired) = (outcome.damaged + 1, false);
        log.restore_files()?;
        outcome.is_repaired = true;
    }
    Ok(())
}

struct Repair<'a> {
    group: &'a Group,
    view: Snapshot,
    supplied: &'a Supplied,
}

impl Repair<'_> {
    fn run(&self, sealed: &Frontier, outcome: &mut Outcome) -> Result<(), LogError> {
        let (log, mut frontier) = (&self.group.ledger.log, Frontier::new());
        let range = log.floor()..sealed.size();
        let mut roots = |tile| tile_roots(self.view.as_ref(), tile);
        while frontier.size() < range.start {
            let wanted = ((range.start - frontier.size()) / TILE_ENTRIES) as usize;
            roots(frontier.size() / TILE_ENTRIES)?.into_iter().take(wanted).for_each(|root| frontier.append_tile(root));
        }
        let (mut mended, mut count, mut lost) = (BTreeMap::new(), 0, Unmended::default());
        for tile in tiles(range.clone()) {
            self.group.host.advance().map_err(unreadable)?;
            let rows = Files(log).rows(tile.clone()).or_else(|_| {
                let rows = mend(self.group, self.supplied, tile.clone(), &mut lost)?;
                count += 1;
                mended.extend((mended.len() < KEPT_TILES_MAX).then(|| (tile.start, rows.clone())));
                Ok::<_, LogError>(rows)
            })?;
            rows.iter().for_each(|row| frontier.append(row.leaf));
        }
        outcome.damaged = count.max(1);
        let has_entries = frontier.root() == sealed.root();
        let lost: BTreeSet<u64> = lost.entries.into_iter().filter(|_| !has_entries).chain(lost.sides).collect();
        outcome.lost = self.to_report(&lost);
        // A partial repair is written only for what a backup has supplied, because a peer can be asked again.
        if (!has_entries || !lost.is_empty()) && self.supplied.rows.is_empty() {
            return Ok(());
        }
        if count > 0 {
            log.rewrite(range, &mut |tile| {
                let Err(_) = Files(log).rows(tile.clone()) else { return log.rows(tile) };
                let mut rows = match mended.remove(&tile.start) {
                    Some(rows) => rows,
                    None => mend(self.group, self.supplied, tile.clone(), &mut Unmended::default())?,
                };
                // Another copy may be older than an erasure that this member has carried out.
                let state = self.group.state.view();
                let erased = query::forgotten(&state, tile.clone(), OrderKey::default()).map_err(unreadable)?;
                forget(&state, &erased, tile.start, &mut rows).map_err(unreadable)?;
                if !has_entries {
                    self.keep_unconfirmed(tile.start, &mut rows)?;
                }
                for (index, row) in tile.zip(&mut rows) {
                    // Another backup may have the record. Only `scrub --accept-loss` gives it up.
                    if row.side.is_empty() && lost.contains(&index) {
                        row.side = unless_damaged(log.side(index))?.unwrap_or(Bytes::from_static(DAMAGED_SIDE));
                    }
                }
                Ok(rows)
            })?;
        }
        if has_entries {
            log.rewrite_levels(&mut roots)?;
            outcome.is_repaired = lost.is_empty();
        }
        Ok(())
    }

    /// What a backup has is written even if it lacks other entries, so that only those must be given up. The sealed root
    /// cannot confirm such rows, so each stays as it is stored unless the root of its tile or its leaf hash confirms it.
    fn keep_unconfirmed(&self, first: u64, rows: &mut [LogRow]) -> Result<(), LogError> {
        let (log, tile) = (&self.group.ledger.log, first / TILE_ENTRIES);
        if log.hashes(1, tile..tile + 1).is_ok_and(|root| root == root_of_hashes(rows.iter().map(|row| row.leaf))) {
            return Ok(());
        }
        for (index, row) in (first..).zip(rows) {
            let leaf = log.hashes(0, index..index + 1)?;
            if leaf != row.leaf {
                row.leaf.copy_from_slice(&leaf);
                row.side = unless_damaged(log.side(index))?.unwrap_or(Bytes::from_static(DAMAGED_SIDE));
                if let Some(entry) = unless_damaged(log.stored_entries(index..index + 1))? {
                    row.entry.copy_from_slice(&entry);
                }
            }
        }
        Ok(())
    }

    /// A loss that one report cannot name is repaired or accepted in rounds of whole tiles. Tiles whose loss is accepted
    /// stay in the files until the last round, so they must make way for the others.
    fn to_report(&self, lost: &BTreeSet<u64>) -> Vec<u64> {
        let (lost, mut named) = (Vec::from_iter(lost.iter().copied()), Vec::new());
        if lost.len() <= NAMED_MAX {
            return lost;
        }
        for of_tile in lost.chunk_by(|one, other| one / TILE_ENTRIES == other / TILE_ENTRIES) {
            match self.group.ledger.log.archive().and_then(|archive| archive.tile(of_tile[0] / TILE_ENTRIES)) {
                Ok(_) | Err(LogError::Lost(_)) => {}
                Err(_) if named.len() + of_tile.len() > NAMED_MAX => break,
                Err(_) => named.extend_from_slice(of_tile),
            }
        }
        named
    }
}

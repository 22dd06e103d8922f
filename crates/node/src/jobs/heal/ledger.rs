//! Repairs the ledger's files. Whatever the source of an entry, nothing is written unless all entries give the sealed root.

use std::collections::BTreeMap;
use std::ops::Range;

use catalog::query;
use ledger::Entry;
use ledger::tree::{Frontier, leaf_hash};
use store::log::{LogError, LogRow};
use store::state::Snapshot;
use types::OrderKey;
use types::archive::TILE_ENTRIES;

use super::{Meter, NAMED_MAX, Pass};
use crate::blobs::metadata::Supplied;
use crate::group::handle::Group;
use crate::host::lifetime::{Stopping, blocking};
use crate::replica::archive::{tile_roots, unreadable};
use crate::replica::check::check_ledger;
use crate::replica::log::{Files, check_side, forget, tiles};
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
    pass.report.bytes += bytes;
    pass.report.damaged += damaged;
    if let Err(error) = result {
        pass.report
            .problems
            .push(format!("the ledger was not {}: {error}", if damaged > 0 { "repaired" } else { "checked" }));
    }
    if is_repaired {
        pass.report.repaired += damaged;
    } else if damaged > 0 && lost.is_empty() {
        pass.unrepaired("the ledger".to_owned());
    } else {
        lost.iter().for_each(|index| pass.unrepaired(format!("ledger entry {index}")));
        pass.needs.entries = lost;
    }
    Ok(())
}

fn check_and_repair(group: &Group, supplied: &Supplied, outcome: &mut Outcome) -> Result<(), LogError> {
    let log = &group.ledger.log;
    let (view, marker) = group.state.stored().frozen().map_err(unreadable)?;
    let Some(marker) = marker else { return Ok(()) };
    let sealed =
        Frontier::from_bytes(&SealMarker::from_bytes(&marker).map_err(unreadable)?.frontier).map_err(unreadable)?;
    // The sealer writes the state first.
    while log.len() < sealed.size() {
        group.host.running().map_err(unreadable)?;
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    let mut meter = Meter::new(group);
    let checked = check_ledger(log, sealed.size(), &mut |len| meter.add(len));
    outcome.bytes = meter.bytes;
    match checked {
        Ok(root) if root.is_none_or(|root| root == sealed.root()) => return Ok(()),
        Ok(_) | Err(LogError::Damaged { .. } | LogError::Io { .. }) => outcome.damaged = 1,
        Err(error) => return Err(error),
    }
    Repair { group, view, supplied }.run(&sealed, outcome)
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
        let (mut mended, mut count) = (BTreeMap::new(), 0);
        for tile in tiles(range.clone()) {
            self.group.host.running().map_err(unreadable)?;
            let rows = Files(log).rows(tile.clone()).unwrap_or_else(|_| {
                let rows = self.mend(tile.clone(), &mut outcome.lost);
                count += 1;
                mended.extend((mended.len() < KEPT_TILES_MAX).then(|| (tile.start, rows.clone())));
                rows
            });
            rows.iter().for_each(|row| frontier.append(row.leaf));
        }
        outcome.damaged = count.max(1);
        outcome.lost.truncate(NAMED_MAX);
        // A damaged side record is dropped without a replacement only after an operator has supplied what a backup has.
        if frontier.root() != sealed.root() || (!outcome.lost.is_empty() && self.supplied.rows.is_empty()) {
            return Ok(());
        }
        if count > 0 {
            log.rewrite(range, &mut |tile| {
                let Err(_) = Files(log).rows(tile.clone()) else { return log.rows(tile) };
                let mut rows = mended.remove(&tile.start).unwrap_or_else(|| self.mend(tile.clone(), &mut Vec::new()));
                // Another copy may be older than an erasure that this member has carried out.
                let state = self.group.state.view();
                let erased = query::forgotten(&state, tile.clone(), OrderKey::default()).map_err(unreadable)?;
                forget(&state, &erased, tile.start, &mut rows).map_err(unreadable)?;
                Ok(rows)
            })?;
        }
        log.rewrite_levels(&mut roots)?;
        outcome.is_repaired = outcome.lost.is_empty();
        Ok(())
    }

    /// The best rows of a range in one tile, from the local files, the archive, another member and a backup. A side record
    /// without a good copy is empty.
    fn mend(&self, range: Range<u64>, lost: &mut Vec<u64>) -> Vec<LogRow> {
        let log = &self.group.ledger.log;
        let archived = || {
            log.archive().and_then(|archive| archive.tile(range.start / TILE_ENTRIES)).ok().map(|rows| rows.to_vec())
        };
        let spares = self.group.state.spares.ledger_rows(range.clone()).next().or_else(archived).unwrap_or_default();
        let row = |index: u64| {
            let others = [spares.get((index - range.start) as usize), self.supplied.rows.get(&index)];
            let others = || others.iter().flatten();
            let own =
                log.stored_entries(index..index + 1).ok().and_then(|bytes| <[u8; Entry::LEN]>::try_from(bytes).ok());
            let leaf = log.hashes(0, index..index + 1).unwrap_or_default();
            let confirmed = own.filter(|entry| leaf_hash(entry)[..] == leaf[..]);
            let entry = confirmed.or_else(|| others().next().map(|row| row.entry)).or(own).unwrap_or([0; Entry::LEN]);
            let own_side = log.side(index).ok();
            let was_lost = own_side.as_ref().is_some_and(|side| side.is_empty());
            let mut sides =
                own_side.into_iter().chain(others().map(|row| row.side.clone())).chain([bytes::Bytes::new()]);
            let side = sides.find(|side| check_side(&entry, side).is_ok());
            if (side.is_none() && !was_lost)
                || (confirmed.is_none() && others().next().is_none() && !is_leaf_damaged(&entry, &leaf))
            {
                lost.push(index);
            }
            LogRow { entry, leaf: leaf_hash(&entry), side: side.unwrap_or_default() }
        };
        range.clone().map(row).collect()
    }
}

/// A changed entry has an unrelated hash, so a stored hash that is almost right is itself what has changed.
fn is_leaf_damaged(entry: &[u8; Entry::LEN], leaf: &[u8]) -> bool {
    leaf_hash(entry).iter().zip(leaf).filter(|(one, other)| one == other).count() >= 16
}

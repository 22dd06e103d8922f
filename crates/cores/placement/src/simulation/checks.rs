//! The invariants. They count the true files with functions of their own, and trust no verdict.

use std::collections::BTreeSet;

use types::Epoch;
use types::object::PlacementId;
use types::storage::Shape;

use super::world::{File, GRACE, LAG_MAX, References, World, goal};
use crate::census::Record;
use crate::piece::{Holder, Piece, Pieces};
use crate::repair::Goal;
use crate::sites::Sites;

#[derive(Debug, thiserror::Error)]
pub(super) enum Violation {
    #[error("a removal has broken a promise: {0}")]
    Removal(String),
    #[error("a change of members has broken a promise: {0}")]
    Change(String),
    #[error("health overstates: {0}")]
    Health(String),
    #[error("a readable chunk is called lost: {0}")]
    Lost(String),
    #[error("repair does not end: {0}")]
    Unfinished(String),
}

/// The failures that a goal promises to survive.
pub(super) fn promised(goal: &Goal) -> usize {
    let codes = goal.layouts.iter().map(|layout| layout.promised).chain(goal.stripes.iter().map(|one| one.parity));
    codes.chain(goal.copies.map(|copies| copies - 1)).max().unwrap_or(0)
}

/// The failures of full members, or else of vaults, that some pieces survive. It tries every set of holders.
pub(super) fn survived(sites: &Sites, pieces: &Pieces) -> Option<usize> {
    let members = sites.holders();
    let among = |pieces: Vec<Piece>| {
        let holders = Vec::from_iter(pieces.iter().map(|piece| piece.holder).collect::<BTreeSet<Holder>>());
        let is_fatal = |failed: &u32| {
            let is_left = |piece: &&Piece| holders.binary_search(&piece.holder).is_ok_and(|at| failed >> at & 1 == 0);
            let shapes: BTreeSet<Shape> = pieces.iter().filter(is_left).map(|piece| piece.shape).collect();
            !shapes
                .iter()
                .any(|one| shapes.iter().filter(|other| other.code() == one.code()).count() >= one.data.into())
        };
        let fewest = (0..1_u32 << holders.len()).filter(is_fatal).map(u32::count_ones).min()?;
        (fewest as usize).checked_sub(1)
    };
    let on_members = pieces.iter().filter(|piece| piece.member().is_some_and(|member| members.contains(&member)));
    among(on_members.collect()).max(among(pieces.iter().filter(|piece| piece.vault().is_some()).collect()))
}

/// A removal leaves what was promised, unless failures have struck since the event at which its keepers were first checked.
/// The promise is the weakest that a holder can still take to be in force, for the present references or those of the pass.
pub(super) fn removal(
    world: &World,
    (id, piece): (PlacementId, Piece),
    references: &References,
    (checked_at, epoch): (u64, Epoch),
    is_release: bool,
) -> Result<(), Violation> {
    // A change of members that has overtaken the order reads no pieces, and promises that one failure is survived.
    let is_overtaken = epoch != world.epoch();
    let before = with_casualties(world, id, checked_at, |file| file == File::Intact || is_overtaken);
    let after: Pieces = before.iter().filter(|other| *other != piece).collect();
    let (had, has) = (survived(world.sites(), &before), survived(world.sites(), &after));
    // A surplus copy is no part of what a code promises for the same body in another bucket.
    let promise = |goal: &Goal| goal.copies.filter(|_| is_release).map_or(promised(goal), |copies| copies - 1);
    let due = Some(weakest_promise(world, id, references, world.now.saturating_sub(GRACE / 2 + LAG_MAX), promise));
    if has < had.min(due).min(Some(if is_overtaken { 1 } else { usize::MAX })) {
        return Err(Violation::Removal(format!("{piece:?} of {:?}", world.bodies[&id])));
    }
    Ok(())
}

/// The next members still have what the pass of a change has counted on, apart from failures since its start.
pub(super) fn change(
    world: &World,
    next: &Sites,
    (id, counted): (PlacementId, &Pieces),
    references: &References,
    (began, began_at): (u64, u64),
) -> Result<(), Violation> {
    let due = Some(weakest_promise(world, id, references, began.saturating_sub(GRACE / 2 + LAG_MAX), promised).min(1));
    if survived(next, &with_casualties(world, id, began_at, |_| true)) < survived(next, counted).min(due) {
        return Err(Violation::Change(format!("{counted:?} for {next:?} of {:?}", world.bodies[&id])));
    }
    Ok(())
}

/// A record on which health relies claims no more than the files survive. Only silent damage and brief absences are excused.
pub(super) fn record(world: &World, prefix: u8, record: &Record) -> Result<(), Violation> {
    let survival = &record.tally.survival;
    let measured = survival.holders.into_iter().chain(survival.vaults).min().map(|count| count as usize);
    let counts = |condition| record.tally.count(condition) > 0;
    let has_unreadable = counts(crate::repair::Condition::Lost) || counts(crate::repair::Condition::Unavailable);
    for id in world.referenced().into_iter().filter(|id| id.0[0] == prefix && !has_unreadable) {
        let body = &world.bodies[&id];
        let due = promised(&goal(id, &body.references, world.rules(), world.sites(), false));
        let claimed = if record.tally.objects.is_empty() { due } else { measured.unwrap_or(due).min(due) };
        if survived(world.sites(), &world.pieces(id, |file| !matches!(file, File::Reported(_)))) < Some(claimed) {
            return Err(Violation::Health(format!("{record:?} for {body:?}")));
        }
    }
    Ok(())
}

/// A chunk that is called lost has had no readable set of pieces at some time since the pass began.
pub(super) fn loss(world: &mut World, id: PlacementId, began_at: u64) -> Result<(), Violation> {
    world.note_readable(id);
    let body = &world.bodies[&id];
    if body.unreadable_at < Some(began_at) { Err(Violation::Lost(format!("{body:?}"))) } else { Ok(()) }
}

/// Every readable body has the pieces of its rules. After a scrub it has no others, and no record asks for more work.
pub(super) fn is_restored(world: &World, has_scrubbed: bool) -> Result<(), Violation> {
    let (sites, mut has_loss) = (world.sites(), false);
    for id in world.referenced() {
        let (body, intact) = (&world.bodies[&id], world.pieces(id, |file| file == File::Intact));
        let is_silent = body.files.values().any(|file| matches!(file, File::Rotten(_)));
        has_loss |= !intact.is_readable();
        if !intact.is_readable() || (is_silent && !has_scrubbed) {
            continue;
        }
        let goal = goal(id, &body.references, world.rules(), sites, false);
        let (copies, count) = (intact.copies(), goal.copies.unwrap_or(0));
        let regions = |members: &[_]| members.iter().map(|id| sites.region(*id)).collect::<BTreeSet<_>>().len();
        let is_complete = goal.wanted.iter().all(|piece| intact.has(piece))
            && copies.len() >= count
            && regions(&copies) >= regions(&sites.holders()).min(count);
        let is_exact = world.pieces(id, |_| true).iter().count() == goal.wanted.iter().count() + count;
        if !is_complete || (has_scrubbed && !is_exact) {
            return Err(Violation::Unfinished(format!("{body:?} for {goal:?}")));
        }
    }
    match world.records.iter().flatten().find(|record| record.tally.is_unsettled) {
        Some(record) if has_scrubbed && !has_loss => Err(Violation::Unfinished(format!("{record:?}"))),
        _ => Ok(()),
    }
}

fn with_casualties(world: &World, id: PlacementId, since: u64, counts: impl Fn(File) -> bool) -> Pieces {
    let body = &world.bodies[&id];
    let files = body.files.iter().filter(|(_, file)| counts(**file)).map(|(piece, _)| *piece);
    files.chain(body.casualties.iter().filter(|(_, event)| *event >= since).map(|(piece, _)| *piece)).collect()
}

fn weakest_promise(
    world: &World,
    id: PlacementId,
    references: &References,
    since: u64,
    promise: impl Fn(&Goal) -> usize,
) -> usize {
    let first = world.generations.iter().rposition(|(began, _)| *began < since).unwrap_or(0);
    let first_epoch = world.epochs.iter().rposition(|(began, _)| *began < since).unwrap_or(0);
    let mut weakest = usize::MAX;
    for (_, rules) in &world.generations[first..] {
        for (_, sites) in &world.epochs[first_epoch..] {
            for references in [references, &world.bodies[&id].references] {
                weakest = weakest.min(promise(&goal(id, references, *rules, sites, false)));
            }
        }
    }
    weakest
}

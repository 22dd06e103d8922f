//! Chooses the pieces of a chunk while some holders have failed or are slow.

use store::external::Shape;

/// A copy or shard, at the holder with this index.
pub type Piece = (usize, Shape);

/// The failures that some pieces survive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tolerance {
    /// Failures of members or vaults.
    pub holders: usize,
    /// Failures of regions.
    pub regions: usize,
}

impl Tolerance {
    pub(super) fn is_met(self, plan: &dyn Plan, pieces: &[Piece]) -> bool {
        plan.tolerance(pieces).is_some_and(|actual| actual.holders >= self.holders && actual.regions >= self.regions)
    }
}

/// A placement rule, applied to one chunk. Holders are indexes, in the order of preference for full copies.
pub trait Plan: Sync {
    /// The pieces that the rule wants on the usable holders, with spares standing in for the others. They may be too few.
    fn assign(&self, usable: &[bool]) -> Vec<Piece>;

    /// The failures that these pieces survive; `None` if a write must not be acknowledged with them.
    fn tolerance(&self, pieces: &[Piece]) -> Option<Tolerance>;

    /// Whether a running write does without holders that go down, even if the chunk then survives fewer failures. Otherwise
    /// it waits until their transfers fail, which takes long if a whole site is cut off.
    fn skips_down_holders(&self) -> bool {
        false
    }
}

/// Pieces on the usable holders that have this tolerance: those of the rule if they suffice, and else full copies.
fn choose(plan: &dyn Plan, usable: &[bool], tolerance: Tolerance) -> Option<Vec<Piece>> {
    let copies = |count: usize| {
        (0..usable.len()).filter(|at| usable[*at]).take(count).map(|at| (at, Shape::COPY)).collect::<Vec<Piece>>()
    };
    std::iter::once(plan.assign(usable))
        .chain((1..=usable.len()).map(copies))
        .find(|pieces| tolerance.is_met(plan, pieces))
}

/// The pieces to write, and the failures that they must survive. The `slow` holders are left out in this order, each only if the
/// chunk then survives as many failures as it would with that holder.
pub(super) fn choose_without(
    plan: &dyn Plan,
    mut usable: Vec<bool>,
    slow: &[usize],
) -> Option<(Vec<Piece>, Tolerance)> {
    let mut pieces = choose(plan, &usable, Tolerance::default())?;
    let tolerance = plan.tolerance(&pieces)?;
    for holder in slow {
        let was_usable = std::mem::replace(&mut usable[*holder], false);
        match choose(plan, &usable, tolerance) {
            Some(without) => pieces = without,
            None => usable[*holder] = was_usable,
        }
    }
    Some((pieces, tolerance))
}

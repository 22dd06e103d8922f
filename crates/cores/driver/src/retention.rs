//! Decides which trimmed records of a journal are kept for the members that are behind, and where each of them resumes.

use std::collections::VecDeque;

use dace::PeerBase;
use types::Timestamp;

/// The bases that are remembered. Beyond that every second one is forgotten, so that some readers resume a little earlier.
const BASES_MAX: usize = 16_384;

/// The trimmed records of a journal that a runtime should keep, as far as its budget of bytes allows. It removes the oldest
/// first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    /// Some member may need the records above this position.
    pub after: u64,
    /// A member is catching up and makes progress. If the records that follow its state transfer were removed, it would
    /// need another transfer, so the budget should be larger.
    pub is_extended: bool,
}

/// The bases of a journal from which a member may still resume, oldest first.
#[derive(Default)]
pub(crate) struct Bases(VecDeque<PeerBase>);

impl Bases {
    /// Adds the newest base.
    pub(crate) fn push(&mut self, base: PeerBase) {
        if self.0.back().is_some_and(|newest| newest.position >= base.position) {
            return;
        }
        if self.0.len() == BASES_MAX {
            self.0 = self.0.iter().copied().step_by(2).collect();
        }
        self.0.push_back(base);
    }

    /// The newest base that a reader accepts whose state is at `cut`.
    pub(crate) fn newest_at(&self, cut: Timestamp) -> Option<PeerBase> {
        self.0.get(self.count_at(cut).checked_sub(1)?).copied()
    }

    /// Every member has stored `cut`. Forgets the bases that none of them needs, and returns the position above which
    /// they may need records.
    pub(crate) fn release(&mut self, cut: Timestamp) -> u64 {
        let Some(unneeded) = self.count_at(cut).checked_sub(1) else { return 0 };
        self.0.drain(..unneeded);
        self.0[0].position
    }

    fn count_at(&self, cut: Timestamp) -> usize {
        self.0.partition_point(|base| base.cut <= cut)
    }
}

#[cfg(test)]
mod tests {
    use types::Incarnation;

    use super::*;

    fn bases(count: u64) -> Bases {
        let mut bases = Bases::default();
        for number in 1..=count {
            let (position, cut) = (100 * number, Timestamp(10 * number));
            bases.push(PeerBase {
                position,
                cut,
                incarnation: Incarnation(1),
                opened: 1,
                opened_at: cut,
                counter: None,
            });
        }
        bases
    }

    #[test]
    fn a_reader_resumes_at_the_newest_base_that_its_state_has_reached() {
        let mut bases = bases(3);
        let position_at = |bases: &Bases, cut| bases.newest_at(Timestamp(cut)).map(|base| base.position);
        assert_eq!([9, 10, 29, 99].map(|cut| position_at(&bases, cut)), [None, Some(100), Some(200), Some(300)]);
        assert_eq!([0, 25].map(|cut| bases.release(Timestamp(cut))), [0, 200]);
        assert_eq!([10, 25].map(|cut| position_at(&bases, cut)), [None, Some(200)]);
    }

    #[test]
    fn the_base_of_a_member_that_is_away_for_long_is_not_forgotten() {
        let bases = bases(5 * BASES_MAX as u64);
        assert!(bases.0.len() <= BASES_MAX);
        assert_eq!(bases.newest_at(Timestamp(10)).map(|base| base.position), Some(100));
    }
}

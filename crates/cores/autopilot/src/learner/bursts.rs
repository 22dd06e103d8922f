//! Gives a lease to a member that reads between the writes of the others.
//!
//! The strategies in `switching` weigh a member's reads against the writes of the last minutes. After an upload, a distant
//! reader would therefore wait until its slow reads had cost as much as a lease would have cost the whole upload. But a holder
//! pauses a lease that it does not use, so only the writes during its reads count against it.

use crate::candidates::Candidates;
use crate::latency::{Choice, Correction, Load, Network, members_of, ratio};
use crate::record::READS_MIN;

/// A member that is nearer to its majority gains too little, and holders at one site never pause.
const DISTANCE_MS_MIN: f64 = 5.0;
/// The price of a pause in quorum reads: the write that began it, and the read that ended it.
const PAUSE_READS: f64 = 2.0;
/// A holder's credit outlasts one round in which its reads meet many writes, as at the end of a burst, but not two.
const CREDIT_MAX: f64 = 1.5;
/// After each lease that did not pay, the next one needs this many times the reads.
const BACKOFF: f64 = 8.0;
/// Rounds after which one such lease is forgotten.
const FAILURE_ROUNDS: f64 = 600.0;

#[derive(Clone, Debug)]
pub(super) struct Bursts {
    /// The holders in addition to those that `switching` has chosen.
    pub(super) added: u32,
    /// The last round in which one of them read.
    pub(super) load: Load,
    readers: Vec<Reader>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Reader {
    /// Its reads since another member last wrote.
    reads: f64,
    /// Positive while it keeps the lease. Each round with reads adds a number from -1 to 1.
    credit: f64,
    is_paused: bool,
    failures: f64,
}

impl Bursts {
    pub(super) fn new(members: usize) -> Self {
        Self { added: 0, load: Load::idle(members), readers: vec![Reader::default(); members] }
    }

    /// Adds holders to a choice, given the round that has just ended.
    pub(super) fn extend(
        &mut self,
        choice: Choice,
        load: &Load,
        candidates: &Candidates,
        (network, correction): (&Network, Correction),
    ) -> Choice {
        let allowed = candidates.restrict(Choice { holders: u32::MAX, home: None }).holders;
        let cost = |holders: u32| network.corrected_cost(load, Choice { holders, ..choice }, correction);
        self.added = 0;
        for (member, reader) in self.readers.iter_mut().enumerate() {
            let (bit, reads, read_ms) = (1_u32 << member, load.reads[member], network.majority_ms(member));
            let others_write = load.writes.iter().enumerate().any(|(other, writes)| other != member && *writes > 0.0);
            reader.reads = if others_write { 0.0 } else { reader.reads + reads };
            reader.failures = (reader.failures - 1.0 / FAILURE_ROUNDS).max(0.0);
            if allowed & bit == 0 || !network.members[member].pauses_leases || read_ms < DISTANCE_MS_MIN {
                reader.credit = 0.0;
            } else if reader.credit > 0.0 {
                let (without, with) = (cost(choice.holders & !bit), cost(choice.holders | bit));
                let is_delaying = with.writes - without.writes >= DISTANCE_MS_MIN;
                if reads > 0.0 {
                    let pause_ms = if reader.is_paused { PAUSE_READS * read_ms } else { 0.0 };
                    reader.score(without.reads - with.reads, with.writes - without.writes + pause_ms);
                }
                reader.is_paused = reads <= 0.0 && (reader.is_paused || is_delaying);
            } else if choice.holders & bit == 0 && reads > 0.0 && reader.reads >= reader.reads_min() {
                (reader.credit, reader.is_paused) = (CREDIT_MAX, false);
            }
            self.added |= if reader.credit > 0.0 { bit & !choice.holders } else { 0 };
        }
        if self.idle(load) != self.added {
            self.load.clone_from(load);
        }
        Choice { holders: choice.holders | self.added, ..choice }
    }

    /// The added holders that do not read in a round, and so delay no write.
    pub(super) fn idle(&self, load: &Load) -> u32 {
        members_of(self.added).filter(|member| load.reads[*member] <= 0.0).fold(0, |mask, member| mask | 1 << member)
    }
}

impl Reader {
    fn reads_min(&self) -> f64 {
        READS_MIN * BACKOFF.powf(self.failures.ceil())
    }

    fn score(&mut self, saved_ms: f64, lost_ms: f64) {
        self.credit = (self.credit + ratio(saved_ms - lost_ms, saved_ms.abs() + lost_ms.abs())).min(CREDIT_MAX);
        if self.credit <= 0.0 {
            (self.reads, self.failures) = (0.0, self.failures + 1.0);
        }
    }
}

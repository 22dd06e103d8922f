//! The requests that a set of keys has had. The records of separate keys add up.
//!
//! Every cost in the latency model grows in proportion to its load. So the cost of [`Record::total`] under a choice is what
//! that choice would have cost over the last minutes.

use crate::latency::Load;

/// The time constant of the totals.
pub(crate) const MEMORY_ROUNDS: f64 = 600.0;
/// The time constant of the rates that operators see.
const RECENT_ROUNDS: f64 = 10.0;
/// After this many rounds without a read, a member gives up its lease.
const UNREAD_ROUNDS: u32 = 600;
/// After this many rounds without a write, earlier writes no longer count, so that loaded data can be leased soon.
const UNWRITTEN_ROUNDS: u32 = 120;
/// Two reads, of which the first has faded a little.
pub(crate) const READS_MIN: f64 = 1.5;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Record {
    /// The newest round.
    pub(crate) last: Load,
    /// A moving average.
    pub(crate) recent: Load,
    /// A fading sum.
    pub(crate) total: Load,
    /// The listings in `total`, by member.
    pub(crate) listings: Vec<f64>,
    /// A fading count of the rounds with writes.
    pub(crate) written_rounds: f64,
    /// Rounds since each member's last read.
    since_read: Vec<u32>,
    since_write: u32,
}

impl Record {
    /// No requests at any of `members`.
    pub(crate) fn new(members: usize) -> Self {
        Self {
            last: Load::idle(members),
            recent: Load::idle(members),
            total: Load::idle(members),
            listings: vec![0.0; members],
            written_rounds: 0.0,
            since_read: vec![u32::MAX; members],
            since_write: u32::MAX,
        }
    }

    /// Adds a round. `listings` are among the reads of `load`, and may be empty.
    pub(crate) fn update(&mut self, load: Load, listings: &[f64]) {
        let kept = 1.0 - 1.0 / MEMORY_ROUNDS;
        self.recent.blend(1.0 - 1.0 / RECENT_ROUNDS, &load, 1.0 / RECENT_ROUNDS);
        self.total.blend(kept, &load, 1.0);
        for (member, total) in self.listings.iter_mut().enumerate() {
            *total = *total * kept + listings.get(member).unwrap_or(&0.0);
        }
        let writes: f64 = load.writes.iter().sum();
        self.written_rounds = self.written_rounds * kept + f64::from(writes > 0.0);
        let tick = |since: u32, rate: f64| if rate > 0.0 { 0 } else { since.saturating_add(1) };
        self.since_read.iter_mut().zip(&load.reads).for_each(|(since, reads)| *since = tick(*since, *reads));
        self.since_write = tick(self.since_write, writes);
        if self.since_write == UNWRITTEN_ROUNDS {
            self.total.writes.fill(0.0);
            (self.total.write_pairs, self.total.read_pairs, self.written_rounds) = (0.0, 0.0, 0.0);
        }
        self.last = load;
    }

    /// Adds the record of other keys.
    pub(crate) fn add(&mut self, other: &Self) {
        self.last.blend(1.0, &other.last, 1.0);
        self.recent.blend(1.0, &other.recent, 1.0);
        self.total.blend(1.0, &other.total, 1.0);
        self.listings.iter_mut().zip(&other.listings).for_each(|(own, other)| *own += other);
        self.written_rounds = self.written_rounds.max(other.written_rounds);
        self.since_read.iter_mut().zip(&other.since_read).for_each(|(own, other)| *own = (*own).min(*other));
        self.since_write = self.since_write.min(other.since_write);
    }

    /// Assumes that these members have just read, and perhaps that the keys were just written. A new pilot knows no better.
    pub(crate) fn assume_use(&mut self, readers: impl Iterator<Item = usize>, is_written: bool) {
        readers.for_each(|member| self.since_read[member] = 0);
        self.since_write = if is_written { 0 } else { self.since_write };
    }

    pub(crate) fn is_reading(&self, member: usize) -> bool {
        self.since_read[member] < UNREAD_ROUNDS
    }

    /// Whether a member has read often enough for a new lease.
    pub(crate) fn justifies_lease(&self, member: usize) -> bool {
        self.is_reading(member) && self.total.reads[member] >= READS_MIN
    }

    pub(crate) fn is_written(&self) -> bool {
        self.since_write < UNWRITTEN_ROUNDS
    }

    /// Whether different members have recently written the same keys.
    pub(crate) fn is_contended(&self) -> bool {
        self.recent.write_pairs > 1e-3
    }

    pub(crate) fn is_idle(&self) -> bool {
        !self.is_written() && !(0..self.since_read.len()).any(|member| self.is_reading(member))
    }
}

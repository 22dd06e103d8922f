//! Measures how long this replica is kept from running, by how late its turns begin.

/// The typical pause is the median of the longest ones in this many periods.
const PERIODS: usize = 5;

#[derive(Default)]
pub(crate) struct Pauses {
    /// When the next turn was due, as of the end of the last one.
    pub(crate) due_ns: Option<u64>,
    /// The longest pause of each period, the current one first.
    longest_ns: [u64; PERIODS + 1],
}

impl Pauses {
    pub(crate) fn note(&mut self, pause_ns: u64) {
        self.longest_ns[0] = self.longest_ns[0].max(pause_ns);
    }

    pub(crate) fn end_period(&mut self) {
        self.longest_ns.rotate_right(1);
        self.longest_ns[0] = 0;
    }

    /// A single long pause does not raise this, but a starved core does.
    pub(crate) fn typical_ns(&self) -> u64 {
        let [_, mut sorted @ ..] = self.longest_ns;
        sorted.sort_unstable();
        sorted[PERIODS / 2]
    }
}

//! Decides when a holder pauses the lease of a key range that others write and its own clients do not read.
//!
//! The holder sees each such write, so it can react within a round trip, where the autopilot needs seconds. A pause costs the
//! reads that arrive until the lease is back. The holder therefore pauses once the writes have lost half as much as one such
//! read would, and raises that threshold after every pause that did not pay.

/// A client that has read this recently is taken to be still reading.
const READING_NS: u64 = 200_000_000;
/// The most doublings of the threshold.
const BACKOFF_MAX: u32 = 12;

#[derive(Clone, Copy)]
pub(crate) struct Pause {
    phase: Phase,
    /// When the last read has ended, or is expected to.
    read_ns: u64,
    /// The delay that the lease has added to writes since then. During a pause, the delay that it would have added.
    delay_ns: u64,
    /// The doublings of the threshold.
    pub(crate) backoff: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Holding,
    Paused,
    /// A read has ended the pause, and the lease is not back yet.
    Resuming {
        saved_ns: u64,
        lost_ns: u64,
    },
}

impl Pause {
    /// A write's delay below this is within the noise of the round trips at one site.
    pub(crate) const DELAY_NS_MIN: u64 = 5_000_000;

    pub(crate) fn new(now_ns: u64) -> Self {
        Self { phase: Phase::Holding, read_ns: now_ns, delay_ns: 0, backoff: 0 }
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.phase == Phase::Paused
    }

    /// Another member has written in the range. With the lease, that takes `delay_ns` longer.
    pub(crate) fn handle_write(&mut self, delay_ns: u64) {
        self.delay_ns = self.delay_ns.saturating_add(delay_ns);
    }

    /// Takes the number of reads since the last call, and what each costs without a lease.
    pub(crate) fn update(&mut self, now_ns: u64, reads: u32, quorum_read_ns: u64, is_held: bool) {
        if reads > 0 {
            if self.is_paused() {
                self.phase = Phase::Resuming { saved_ns: self.delay_ns, lost_ns: 0 };
            }
            (self.read_ns, self.delay_ns) = (now_ns.saturating_add(if is_held { 0 } else { quorum_read_ns }), 0);
        }
        if let Phase::Resuming { saved_ns, lost_ns } = &mut self.phase {
            *lost_ns = lost_ns.saturating_add(quorum_read_ns.saturating_mul(reads.into()));
            if is_held {
                let has_paid = *saved_ns / 2 >= *lost_ns;
                self.backoff = if has_paid { self.backoff / 2 } else { (self.backoff + 2).min(BACKOFF_MAX) };
                (self.phase, self.delay_ns) = (Phase::Holding, 0);
            }
        }
        let is_active = self.phase == Phase::Holding && is_held;
        let threshold_ns = (quorum_read_ns / 2).saturating_mul(1 << self.backoff);
        if self.delay_ns > threshold_ns && now_ns.saturating_sub(self.read_ns) >= READING_NS && is_active {
            (self.phase, self.delay_ns) = (Phase::Paused, 0);
        }
    }
}

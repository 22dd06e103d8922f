//! A token bucket that limits hedges to a small share of the ordinary transfers.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use parking_lot::Mutex;

use super::history::Transfer;

/// The bytes that hedges may transfer in a burst.
const BURST_LEN: f64 = 16.0 * 1024.0 * 1024.0;
/// Each ordinary transfer adds this share of its bytes.
const SHARE: f64 = 0.05;
/// Time adds a little too, because clients that all wait for one hung member start no new transfers.
const LEN_PER_SECOND: f64 = 256.0 * 1024.0;
/// A shorter transfer counts as this long, since it still costs a request and a seek or a flush.
const LEN_MIN: usize = 256 << 10;

/// A node has one budget for its reads and one for its writes. A gateway has one for both.
#[derive(Default)]
pub struct Budget(Mutex<State>);

/// What has happened under one budget.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HedgeCounts {
    /// Late transfers that got a second candidate.
    pub started: u64,
    /// Those that were still running when the chunk was complete.
    pub won: u64,
    /// Late transfers that found the budget exhausted.
    pub refused: u64,
    /// Additional pieces that were written to find out whether a holder has recovered.
    pub probes: u64,
}

#[derive(Default)]
struct State {
    spent_len: f64,
    refilled: Option<Instant>,
    counts: HedgeCounts,
}

impl Budget {
    /// The counters.
    pub fn counts(&self) -> HedgeCounts {
        self.0.lock().counts
    }

    pub(super) fn count(&self, change: fn(&mut HedgeCounts)) {
        change(&mut self.0.lock().counts);
    }

    pub(super) fn earn(&self, len: usize) {
        let mut state = self.0.lock();
        state.spent_len = (state.spent_len - len.max(LEN_MIN) as f64 * SHARE).max(0.0);
    }

    /// Whether a late transfer may get a hedge of `len` bytes. A failover, away from a holder that is known to be slow, is free:
    /// new transfers avoid that holder, so only those in flight are repeated.
    pub(super) fn allows(&self, late: &Transfer, len: usize, is_failover: bool) -> bool {
        let is_allowed = is_failover || self.spend(len);
        if is_allowed {
            self.count(|counts| counts.started += 1);
        } else if !late.was_refused.swap(true, Relaxed) {
            self.count(|counts| counts.refused += 1);
        }
        is_allowed
    }

    pub(super) fn spend(&self, len: usize) -> bool {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let seconds = state.refilled.replace(now).map_or(0.0, |before| (now - before).as_secs_f64());
        state.spent_len = (state.spent_len - seconds * LEN_PER_SECOND).max(0.0);
        let is_allowed = state.spent_len < BURST_LEN;
        if is_allowed {
            state.spent_len += len.max(LEN_MIN) as f64;
        }
        is_allowed
    }
}

//! Times this replica's journal flushes, from the request until the records are durable.

use std::collections::VecDeque;

use types::Epoch;

/// Unfinished requests that are remembered. Later ones are not timed.
const PENDING_MAX: usize = 256;
/// The typical time is the median of this many flushes.
const SAMPLES: usize = 5;

#[derive(Default)]
pub(crate) struct Flushes {
    /// The epoch, the last position and the time of each unfinished request, oldest first.
    pending: VecDeque<(Epoch, u64, u64)>,
    /// The durations of the last flushes, newest first.
    samples_ns: [u64; SAMPLES],
    ended_ns: u64,
    /// When the process last resumed after a pause.
    resumed_ns: u64,
    /// The bytes that were read from peers since a flush last ended.
    pub(crate) read_len: usize,
}

impl Flushes {
    /// The runtime is asked to flush a journal up to `position`.
    pub(crate) fn begin(&mut self, now_ns: u64, epoch: Epoch, position: u64) {
        if self.pending.len() < PENDING_MAX {
            self.pending.push_back((epoch, position, now_ns));
        }
    }

    /// A journal is durable up to `position`.
    pub(crate) fn end(&mut self, now_ns: u64, epoch: Epoch, position: u64) {
        let is_done = |(of, last, _): &(Epoch, u64, u64)| *of == epoch && *last <= position;
        if let Some((.., began_ns)) = self.pending.iter().copied().find(is_done) {
            self.samples_ns.rotate_right(1);
            self.samples_ns[0] = now_ns.saturating_sub(began_ns);
        }
        self.pending.retain(|request| !is_done(request));
        (self.ended_ns, self.read_len) = (now_ns, 0);
    }

    pub(crate) fn close_epoch(&mut self, epoch: Epoch) {
        self.pending.retain(|(of, ..)| *of != epoch);
    }

    pub(crate) fn typical_ns(&self) -> u64 {
        let mut sorted = self.samples_ns;
        sorted.sort_unstable();
        sorted[SAMPLES / 2]
    }

    /// The age of the oldest unfinished request.
    pub(crate) fn outstanding_ns(&self, now_ns: u64) -> u64 {
        self.pending.front().map_or(0, |(.., began_ns)| now_ns.saturating_sub(*began_ns))
    }

    /// The process was paused until now, so no flush could end.
    pub(crate) fn resume(&mut self, now_ns: u64) {
        self.resumed_ns = now_ns;
    }

    /// For how long a request has waited without any flush ending, since the last pause.
    pub(crate) fn stuck_ns(&self, now_ns: u64) -> u64 {
        self.outstanding_ns(now_ns).min(now_ns.saturating_sub(self.ended_ns.max(self.resumed_ns)))
    }

    /// Whether another flush is needed to keep the typical time current: the last one is old, or was much quicker.
    pub(crate) fn is_stale(&self, now_ns: u64, age_ns_max: u64) -> bool {
        let is_old = now_ns.saturating_sub(self.ended_ns) >= age_ns_max;
        self.pending.is_empty() && (is_old || self.samples_ns[0] < self.typical_ns() / 2)
    }
}

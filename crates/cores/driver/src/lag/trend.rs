//! Finds whether a lagging replica receives records more slowly than they are written.
//!
//! The age of a backlog cannot tell that: after a burst it grows until the last record has arrived.

use std::collections::VecDeque;

use super::LagMutant;

const SECOND: u64 = 1_000_000_000;

const PERIOD_NS: u64 = 5 * SECOND;
/// The periods that are needed for a verdict, and that are kept.
const PERIODS_MIN: usize = 4;
const PERIODS_MAX: usize = 12;

/// The traffic of the journals in which a replica is behind, in bytes per second.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rates {
    /// What the other members write.
    pub written: u64,
    /// What arrives here.
    pub received: u64,
}

#[derive(Default)]
pub(super) struct Trend {
    /// Oldest first.
    ended: VecDeque<Period>,
    current: Period,
    /// The traffic since the last update.
    step: Period,
    updated_ns: u64,
    outpaced: Option<Rates>,
}

#[derive(Clone, Copy, Default)]
struct Period {
    written_len: u64,
    received_len: u64,
    duration_ns: u64,
}

impl Trend {
    pub(super) fn written(&mut self, len: u64) {
        self.step.written_len = self.step.written_len.saturating_add(len);
    }

    pub(super) fn received(&mut self, len: u64) {
        self.step.received_len = self.step.received_len.saturating_add(len);
    }

    /// Returns the rates if the replica is outpaced. The measurement begins anew whenever it is not `is_behind`, and leaves
    /// out the time in which it is not `is_reading`.
    pub(super) fn update(
        &mut self,
        now_ns: u64,
        is_behind: bool,
        is_reading: bool,
        mutant: Option<LagMutant>,
    ) -> Option<Rates> {
        let duration_ns = now_ns.saturating_sub(core::mem::replace(&mut self.updated_ns, now_ns));
        let step = Period { duration_ns, ..core::mem::take(&mut self.step) };
        if !is_behind {
            *self = Self { updated_ns: now_ns, ..Self::default() };
        } else if is_reading {
            self.current = total(&[self.current, step]);
        }
        if self.current.duration_ns >= PERIOD_NS {
            if self.ended.len() == PERIODS_MAX {
                self.ended.pop_front();
            }
            self.ended.push_back(core::mem::take(&mut self.current));
            let periods = &*self.ended.make_contiguous();
            // One burst raises only one half.
            let (older, newer) = periods.split_at(periods.len() / 2);
            let is_growing = [older, newer].map(rates).iter().all(|half| half.written > half.received);
            let is_outpaced = periods.len() >= PERIODS_MIN && (is_growing || mutant == Some(LagMutant::IgnoresTrend));
            self.outpaced = is_outpaced.then(|| rates(periods));
        }
        self.outpaced
    }
}

fn total(periods: &[Period]) -> Period {
    let sum = |of: fn(&Period) -> u64| periods.iter().map(of).fold(0, u64::saturating_add);
    Period {
        written_len: sum(|period| period.written_len),
        received_len: sum(|period| period.received_len),
        duration_ns: sum(|period| period.duration_ns),
    }
}

fn rates(periods: &[Period]) -> Rates {
    let all = total(periods);
    let per_second = |len: u64| len.saturating_mul(1_000) / (all.duration_ns / 1_000_000).max(1);
    Rates { written: per_second(all.written_len), received: per_second(all.received_len) }
}

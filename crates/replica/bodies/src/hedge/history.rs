//! The recent transfers to or from one member or vault, including those that are still running.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::LATE_MIN;

/// Transfers are compared within classes of length: up to 128 KiB, up to 256 KiB, and so on up to a chunk.
const CLASS_LEN_MIN: usize = 128 << 10;
const CLASSES: usize = 6;
/// An average is established with this many samples, the newest of which is at most this old.
const SAMPLES_MIN: u32 = 4;
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(600);
/// After this many lost transfers in a row, a member or vault lags. A single one is often an outlier.
const LOSSES_LAGGING: u32 = 2;
/// Losses count for this long after the last one.
const LOSS_AGE_MAX: Duration = Duration::from_secs(60);
/// The pause between probes doubles within these bounds.
const PROBE_PAUSE: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];

/// The history of either the reads or the writes of one member or vault. Clones share it.
#[derive(Clone, Default)]
pub struct History(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    averages: [Option<Average>; CLASSES],
    /// By number, oldest first. The limits on requests bound it.
    running: BTreeMap<u64, Running>,
    last_number: u64,
    /// The number of the newest transfer that ended on time.
    punctual_number: u64,
    losses: u32,
    /// When the last loss was, and the number of the newest transfer that has lost.
    last_loss: Option<(Instant, u64)>,
    /// When the last probe began, and the pause after it.
    last_probe: Option<(Instant, Duration)>,
}

#[derive(Clone, Copy)]
struct Average {
    time: Duration,
    samples: u32,
    updated: Instant,
    /// The newest sample ran beside other transfers, and may have waited for them.
    is_queued: bool,
}

struct Running {
    /// When it began, or when a transfer ahead of it last ended. A queue that moves is busy, and not late.
    waits_since: Instant,
    late_after: Duration,
    has_lost: bool,
    began_alone: bool,
}

/// A running transfer.
pub(super) struct Transfer {
    pub(super) history: History,
    pub(super) began: Instant,
    pub(super) len: usize,
    /// Whether the budget has refused a hedge for it.
    pub(super) was_refused: AtomicBool,
    number: u64,
}

impl History {
    /// The average time of transfers of about this length, if there were several lately.
    pub fn established(&self, len: usize) -> Option<Duration> {
        let average = self.0.lock().averages[class(len)]?;
        (average.samples >= SAMPLES_MIN && average.updated.elapsed() < SAMPLE_AGE_MAX).then_some(average.time)
    }

    /// The time after which a transfer is late; `None` before the first one has ended.
    pub fn late_after(&self, len: usize) -> Option<Duration> {
        let (averages, class) = (self.0.lock().averages, class(len));
        let scaled = |other: usize| Some(averages[other]?.time * (1_u32 << class.saturating_sub(other)));
        scaled(class).or_else(|| (0..CLASSES).filter_map(scaled).min()).map(|usual| LATE_MIN + usual * 2)
    }

    /// Whether hedges have overtaken its last transfers, or one that is still running.
    pub fn is_lagging(&self) -> bool {
        let state = self.0.lock();
        let is_recent = state.last_loss.is_some_and(|(at, _)| at.elapsed() < LOSS_AGE_MAX);
        (state.losses >= LOSSES_LAGGING && is_recent)
            || (state.losses > 0 && state.running.values().any(|running| running.has_lost))
    }

    /// Makes it lag until a later transfer ends on time.
    pub fn note_failure(&self) {
        let mut state = self.0.lock();
        let number = state.last_number;
        (state.losses, state.last_loss) = (LOSSES_LAGGING, Some((Instant::now(), number)));
    }

    /// Takes over what a gateway has seen: a transfer was late, and such transfers usually take this long.
    pub fn note_reported(&self, len: usize, usual: Duration) {
        self.note_failure();
        self.0.lock().averages[class(len)].get_or_insert(Average {
            time: usual,
            samples: SAMPLES_MIN,
            updated: Instant::now(),
            is_queued: false,
        });
    }

    pub(super) fn begin(&self, len: usize, late_after: Duration) -> Transfer {
        let (mut state, began) = (self.0.lock(), Instant::now());
        state.last_number += 1;
        let (number, began_alone) = (state.last_number, state.running.is_empty());
        state.running.insert(number, Running { waits_since: began, late_after, has_lost: false, began_alone });
        Transfer { history: self.clone(), began, len, was_refused: AtomicBool::new(false), number }
    }

    /// Whether a transfer is late, and none that began after it has ended on time.
    pub(super) fn is_behind(&self) -> bool {
        let state = self.0.lock();
        state.running.range(state.punctual_number..).any(|(_, running)| running.is_late())
    }

    /// Whether a probe is due. If so, the next pause begins.
    pub(super) fn take_probe(&self) -> bool {
        let mut state = self.0.lock();
        let last = state.last_probe.filter(|(at, _)| at.elapsed() < PROBE_PAUSE[1] * 2);
        if !state.running.is_empty() || last.is_some_and(|(at, pause)| at.elapsed() < pause) {
            return false;
        }
        let pause = last.map_or(PROBE_PAUSE[0], |(_, pause)| PROBE_PAUSE[1].min(pause * 2));
        state.last_probe = Some((Instant::now(), pause));
        true
    }
}

impl Transfer {
    pub(super) fn is_late(&self) -> bool {
        self.history.0.lock().running.get(&self.number).is_some_and(Running::is_late)
    }

    /// Whether it has taken little longer than usual so far. False without a history.
    pub(super) fn is_on_schedule(&self) -> bool {
        let is_usual = |running: &Running| running.waits_since.elapsed() < running.late_after / 2;
        self.history.late_after(self.len).is_some()
            && self.history.0.lock().running.get(&self.number).is_some_and(is_usual)
    }

    /// Records that the chunk was read or written without this transfer. That is a loss only if the transfer is late.
    pub(super) fn note_overtaken(&self) {
        let mut state = self.history.0.lock();
        if let Some(running) = state.running.get_mut(&self.number).filter(|running| running.is_late()) {
            running.has_lost = true;
            state.note_loss(self.number);
        }
    }

    /// Records that it has succeeded.
    pub(super) fn finish(&self, is_probe: bool) {
        let (mut state, now) = (self.history.0.lock(), Instant::now());
        let Some(ended) = state.running.remove(&self.number) else { return };
        // Otherwise the transfers at the onset of a fault would make the fault the norm.
        if ended.has_lost && !is_probe {
            return;
        }
        state.running.range_mut(self.number..).for_each(|(_, later)| later.waits_since = now);
        let mut took = now - self.began;
        if took < ended.late_after {
            state.punctual_number = state.punctual_number.max(self.number);
            if state.last_loss.is_some_and(|(_, number)| number < self.number) {
                (state.losses, state.last_loss) = (0, None);
            }
        } else if is_probe {
            state.note_loss(self.number);
            // A lasting change becomes the norm, but only over several probes.
            took = ended.late_after;
        }
        let is_queued = !ended.began_alone || state.last_number > self.number;
        let first = Average { time: took, samples: 0, updated: now, is_queued };
        let average = state.averages[class(self.len)].get_or_insert(first);
        let samples = average.samples.saturating_add(1);
        // Probes are rare, so one that shows a recovery replaces the average.
        let has_recovered = is_probe && took < average.time / 2;
        // So does the first transfer on its own after a burst, whose queue is gone.
        let is_after_burst = average.is_queued && !is_queued && took < average.time;
        let weight = if has_recovered || is_after_burst { 1 } else { samples.min(8) };
        *average = Average { time: (average.time * (weight - 1) + took) / weight, samples, updated: now, is_queued };
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.history.0.lock().running.remove(&self.number);
    }
}

impl State {
    fn note_loss(&mut self, number: u64) {
        if number > self.punctual_number {
            let newest = self.last_loss.map_or(number, |(_, other)| other.max(number));
            (self.losses, self.last_loss) = (self.losses.saturating_add(1), Some((Instant::now(), newest)));
        }
    }
}

impl Running {
    fn is_late(&self) -> bool {
        self.waits_since.elapsed() >= self.late_after
    }
}

fn class(len: usize) -> usize {
    (len.div_ceil(CLASS_LEN_MIN).next_power_of_two().ilog2() as usize).min(CLASSES - 1)
}

//! Write latency by step: the timestamps of one write, and the sums over all writes.

use std::time::{Duration, Instant};

use types::Slot;

/// What the loop saw of a command that it has proposed and decided.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Course {
    pub(crate) proposed: Instant,
    pub(crate) decided: Instant,
    /// When the decision was durable.
    pub(crate) durable: Instant,
    /// When it was executed, if it had to wait for that beyond the flush of its decision.
    pub(crate) stable: Option<Instant>,
    /// It was decided at a ballot above 0.
    pub(crate) is_slow: bool,
    pub(crate) contended: Contended,
}

/// The slots of a command in which another coordinator had a pending command when it was proposed. Slots share its 64
/// bits, so a set that is not empty may seem to contain others too.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Contended(u64);

impl Contended {
    /// Whether it may contain the slot of a key.
    pub(crate) fn has(self, bucket: &str, key: &str) -> bool {
        self.0 != 0 && self.0 & Self::bit(Slot::of(bucket, key)) != 0
    }

    fn bit(slot: Slot) -> u64 {
        1 << (slot.0 % 64)
    }
}

impl FromIterator<Slot> for Contended {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> Self {
        Self(slots.into_iter().fold(0, |mask, slot| mask | Self::bit(slot)))
    }
}

impl Course {
    /// The duration of each of [`super::WRITE_STEPS`], for a write that began and ended at these times.
    pub(super) fn steps(&self, began: Instant, ended: Instant) -> [Duration; 5] {
        let stable = self.stable.unwrap_or(self.durable);
        [
            self.proposed - began,
            self.decided - self.proposed,
            self.durable - self.decided,
            stable - self.durable,
            ended - stable,
        ]
    }
}

/// Sums over the writes of its own clients that a member of a larger group has coordinated and decided, with the engine `dace`.
/// The times are in microseconds, and each begins where the one before it ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize)]
pub struct WriteSteps {
    /// The writes.
    pub count: u64,
    /// Those that took a second round trip: a slow path, or a recovery.
    pub slow: u64,
    /// Those that were decided, and had to wait until nothing could be ordered before them any more.
    pub unstable: u64,
    /// From the request, with its body in place, until the loop has proposed it.
    pub propose_us: u64,
    /// Until it is decided: the flush of the proposal, the round trip, the flush of the votes.
    pub quorum_us: u64,
    /// Until the decision is durable.
    pub commit_us: u64,
    /// Until it is stable.
    pub stability_us: u64,
    /// Until it is executed and the answer has its receipt, and whatever else the client waits for.
    pub ack_us: u64,
}

impl WriteSteps {
    pub(crate) fn add(&mut self, course: &Course, steps: [Duration; 5]) {
        let [propose, quorum, commit, stability, ack] = steps.map(|took| u64::try_from(took.as_micros()).unwrap_or(0));
        self.count += 1;
        self.slow += u64::from(course.is_slow);
        self.unstable += u64::from(course.stable.is_some());
        self.propose_us += propose;
        self.quorum_us += quorum;
        self.commit_us += commit;
        self.stability_us += stability;
        self.ack_us += ack;
    }
}

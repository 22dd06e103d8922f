//! Whether this replica serves requests. The running engine decides that and publishes it; requests read it without a
//! lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dace::Membership;
use driver::{Lag, Readiness, Timers};
use parking_lot::Mutex;
use types::ReplicaId;
use types::limits::MEMBERS_MAX;

use crate::blobs::observed::Behind;
use crate::error::WriteError;
use crate::host::{Host, clock};

/// How long requests wait after the quorum was lost before they are rejected. Most outages are shorter.
pub(crate) const QUORUM_GRACE_NS: u64 = Timers::DEFAULT.grace_ns;
/// How often a waiting request checks again.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a node counts as joining after it has asked for membership, or was asked about its state transfer.
const JOINING_NS: u64 = 60_000_000_000;
const NS_PER_MS: u64 = 1_000_000;

/// The readiness and the time of the last quorum loss, as the engine published them last.
///
/// Every request reads this, so both are packed into one atomic word; see [`pack`].
pub(crate) struct PublishedReadiness {
    host: Arc<Host>,
    word: AtomicU64,
    lag: Mutex<Lag>,
    /// Until when this node counts as being made a member, by the monotonic clock.
    joining_until_ns: AtomicU64,
}

impl PublishedReadiness {
    pub(crate) fn new(host: Arc<Host>, readiness: Readiness) -> Self {
        let word = AtomicU64::new(pack(readiness, None));
        Self { host, word, lag: Mutex::default(), joining_until_ns: AtomicU64::new(0) }
    }

    /// Called by the engine only. `quorum_lost_ns` is a time of the monotonic clock.
    pub(crate) fn publish(&self, readiness: Readiness, quorum_lost_ns: Option<u64>) {
        let word = pack(readiness, quorum_lost_ns);
        // An unchanged value is not stored, which would evict it from the caches of all readers.
        if self.word.load(Ordering::Relaxed) != word {
            self.word.store(word, Ordering::Release);
        }
    }

    /// Called by the engine only.
    pub(crate) fn publish_lag(&self, lag: Lag) {
        *self.lag.lock() = lag;
    }

    pub(crate) fn lag(&self) -> Lag {
        *self.lag.lock()
    }

    /// How far this replica is behind, for its health report.
    pub(crate) fn behind(&self) -> Behind {
        let (readiness, lag) = (self.load().0, self.lag());
        Behind {
            needs_state: readiness == Readiness::NeedsState,
            is_catching_up: readiness == Readiness::CatchingUp,
            is_lagging: lag.is_lagging,
            is_far_behind: lag.is_far_behind,
            lag_ms: lag.age_ns.map(|ns| ns / NS_PER_MS),
            outpaced: lag.outpaced.map(|rates| (rates.written, rates.received)),
        }
    }

    /// Notes whether the change that admits this node is under way, so that nobody needs to run `cluster add`.
    pub(crate) fn note_joining(&self, is_joining: bool) {
        let until_ns = if is_joining { clock::now().mono_ns + JOINING_NS } else { 0 };
        self.joining_until_ns.store(until_ns, Ordering::Relaxed);
    }

    /// Whether the readiness is [`Readiness::Alone`].
    pub(crate) fn is_alone(&self) -> bool {
        self.word.load(Ordering::Acquire) & TAG_MASK == ALONE
    }

    /// Succeeds if the replica serves requests now.
    pub(crate) fn check(&self) -> Result<(), WriteError> {
        self.host.running()?;
        self.host.stall.check()?;
        match self.load().0 {
            Readiness::NotMember if clock::now().mono_ns < self.joining_until_ns.load(Ordering::Relaxed) => {
                Err(WriteError::NotReady(
                    "it is not a member yet, and becomes one by itself after copying the state".to_owned(),
                ))
            }
            readiness => refusal(readiness).map_or(Ok(()), Err),
        }
    }

    /// Like [`PublishedReadiness::check`], but waits up to [`QUORUM_GRACE_NS`] if the quorum was lost a moment ago.
    pub(crate) async fn check_soon(&self) -> Result<(), WriteError> {
        // The deadline is per request, because one outage may follow another.
        let mut deadline = None;
        loop {
            let refused = match self.check() {
                Err(refused @ (WriteError::NoQuorum { .. } | WriteError::NotReady(_))) => refused,
                other => return other,
            };
            let now = clock::now().mono_ns;
            if !is_in_grace(self.load().1, now) || now >= *deadline.get_or_insert(now + QUORUM_GRACE_NS) {
                return Err(refused);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// How long ago this replica last lost its quorum.
    pub(crate) fn since_quorum_loss_ns(&self) -> Option<u64> {
        self.load().1.map(|lost_ns| clock::now().mono_ns.saturating_sub(lost_ns))
    }

    fn load(&self) -> (Readiness, Option<u64>) {
        unpack(self.word.load(Ordering::Acquire))
    }
}

/// What is known about the readiness after recovery. The Raft engine keeps this up to date; with DACE, the driver takes
/// over.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReadinessInputs {
    /// This replica is the only member and has executed everything from earlier epochs.
    pub(crate) is_alone: bool,
    /// Reachable members, including this one.
    pub(crate) reachable: usize,
    /// When `reachable` last fell below a quorum, by the monotonic clock.
    pub(crate) quorum_lost_ns: Option<u64>,
    /// The consensus core has opened its incarnation.
    pub(crate) opened: bool,
    /// The state has every write that was acknowledged while this replica was away.
    pub(crate) caught_up: bool,
    /// The genesis command was executed here.
    pub(crate) founded: bool,
}

impl ReadinessInputs {
    /// The inputs after recovery, before any peer was heard.
    pub(crate) fn new(is_alone: bool, founded: bool) -> Self {
        Self { is_alone, reachable: 1, quorum_lost_ns: None, opened: false, caught_up: false, founded }
    }

    /// Records how many members are reachable, of which `needed` make a quorum.
    #[cfg(any(feature = "raft", test))]
    pub(crate) fn set_reachable(&mut self, reachable: usize, needed: usize, now_ns: u64) {
        if reachable < needed && self.reachable >= needed {
            self.quorum_lost_ns = Some(now_ns);
        }
        self.reachable = reachable;
    }

    /// The readiness of `replica` in an epoch.
    pub(crate) fn readiness(&self, replica: ReplicaId, membership: &Membership) -> Readiness {
        let needed = membership.recovery_size();
        if self.is_alone {
            Readiness::Alone
        } else if !membership.has(replica) {
            Readiness::NotMember
        } else if self.reachable < needed {
            Readiness::NoQuorum { reachable: self.reachable, members: membership.members.len(), needed }
        } else if !self.opened {
            Readiness::Opening
        } else if !self.founded || !self.caught_up {
            Readiness::CatchingUp
        } else {
            Readiness::Ready
        }
    }
}

/// The error for requests, unless the replica is ready.
pub(crate) fn refusal(readiness: Readiness) -> Option<WriteError> {
    let not_ready = |reason: &str| Some(WriteError::NotReady(reason.to_owned()));
    match readiness {
        Readiness::Alone | Readiness::Ready => None,
        Readiness::NotMember => not_ready("it is not a member of its cluster: add it with `entangle cluster add`"),
        Readiness::NoQuorum { reachable, members, needed } => Some(WriteError::NoQuorum { reachable, members, needed }),
        Readiness::Opening => not_ready("it is waiting for peers to confirm that its journal was not rolled back"),
        Readiness::Lagging => not_ready("it has fallen behind its cluster, and returns by itself once it keeps up"),
        Readiness::NeedsState | Readiness::CatchingUp => not_ready("it has not caught up with its cluster"),
    }
}

fn is_in_grace(quorum_lost_ns: Option<u64>, now_ns: u64) -> bool {
    quorum_lost_ns.is_some_and(|lost_ns| now_ns < lost_ns + QUORUM_GRACE_NS)
}

const TAG_BITS: u32 = 3;
const TAG_MASK: u64 = (1 << TAG_BITS) - 1;
const ALONE: u64 = 0;
const COUNT_BITS: u32 = 6;
const COUNT_MAX: usize = (1 << COUNT_BITS) - 1;
const TIME_SHIFT: u32 = TAG_BITS + 3 * COUNT_BITS;
const _: () = assert!(MEMBERS_MAX <= COUNT_MAX);

/// From the lowest bit: the variant, the three counts of `NoQuorum`, and the time in milliseconds plus one (0: never). The 43 bits of the
/// time last for 278 years.
fn pack(readiness: Readiness, quorum_lost_ns: Option<u64>) -> u64 {
    let count = |count: usize, index: u32| (count.min(COUNT_MAX) as u64) << (TAG_BITS + index * COUNT_BITS);
    let state = match readiness {
        Readiness::Alone => ALONE,
        Readiness::NotMember => 1,
        Readiness::NoQuorum { reachable, members, needed } => {
            2 | count(reachable, 0) | count(members, 1) | count(needed, 2)
        }
        Readiness::Opening => 3,
        Readiness::CatchingUp => 4,
        Readiness::Ready => 5,
        Readiness::NeedsState => 6,
        Readiness::Lagging => 7,
    };
    state | (quorum_lost_ns.map_or(0, |ns| ns / NS_PER_MS + 1) << TIME_SHIFT)
}

fn unpack(word: u64) -> (Readiness, Option<u64>) {
    let count = |index: u32| (word >> (TAG_BITS + index * COUNT_BITS)) as usize & COUNT_MAX;
    let readiness = match word & TAG_MASK {
        ALONE => Readiness::Alone,
        1 => Readiness::NotMember,
        2 => Readiness::NoQuorum { reachable: count(0), members: count(1), needed: count(2) },
        3 => Readiness::Opening,
        4 => Readiness::CatchingUp,
        6 => Readiness::NeedsState,
        7 => Readiness::Lagging,
        _ => Readiness::Ready,
    };
    (readiness, (word >> TIME_SHIFT).checked_sub(1).map(|ms| ms * NS_PER_MS))
}

#[cfg(test)]
mod tests {
    use types::Epoch;

    use super::*;

    #[test]
    fn the_packed_word_keeps_every_state_and_the_time() {
        let century_ns = 100 * 365 * 86_400 * 1_000_000_000;
        let states = [
            Readiness::Alone,
            Readiness::NotMember,
            Readiness::NoQuorum { reachable: 1, members: 3, needed: 2 },
            Readiness::NoQuorum { reachable: MEMBERS_MAX - 2, members: MEMBERS_MAX, needed: MEMBERS_MAX - 1 },
            Readiness::Opening,
            Readiness::NeedsState,
            Readiness::Lagging,
            Readiness::CatchingUp,
            Readiness::Ready,
        ];
        for readiness in states {
            for lost in [None, Some(0), Some(7 * NS_PER_MS), Some(century_ns)] {
                assert_eq!(unpack(pack(readiness, lost)), (readiness, lost));
            }
        }
    }

    #[test]
    fn a_member_becomes_ready_step_by_step_and_notes_when_it_loses_the_quorum() {
        let members = [1, 2, 3].map(ReplicaId).to_vec();
        let three = Membership { epoch: Epoch(1), members, f: 1, logic: 1, entry: None, arbiters: Vec::new() };
        let state = |inputs: &ReadinessInputs| inputs.readiness(ReplicaId(1), &three);
        let mut inputs = ReadinessInputs::new(false, false);
        assert_eq!(inputs.readiness(ReplicaId(4), &three), Readiness::NotMember);
        inputs.set_reachable(1, 2, 10);
        assert_eq!(state(&inputs), Readiness::NoQuorum { reachable: 1, members: 3, needed: 2 });
        assert!(!is_in_grace(inputs.quorum_lost_ns, 10), "it never had a quorum");
        inputs.set_reachable(2, 2, 20);
        assert_eq!(state(&inputs), Readiness::Opening);
        (inputs.opened, inputs.caught_up) = (true, true);
        assert_eq!(state(&inputs), Readiness::CatchingUp, "the genesis is missing");
        inputs.founded = true;
        assert_eq!(state(&inputs), Readiness::Ready);

        inputs.set_reachable(1, 2, 30);
        inputs.set_reachable(1, 2, 40);
        assert!(is_in_grace(inputs.quorum_lost_ns, 29 + QUORUM_GRACE_NS));
        assert!(!is_in_grace(inputs.quorum_lost_ns, 30 + QUORUM_GRACE_NS), "the grace period starts with the loss");
    }
}

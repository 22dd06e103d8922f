//! Decides when a node refuses requests because its data disk hangs or is used up, and when the node returns
//! (`docs/internals/slow-members.md`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use placement::health::quorum::is_quorum;
use placement::space::floor::{Floor, Peer};
use types::ReplicaId;

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::runner;
use crate::blobs::observed::Pulse;
use crate::group::handle::Group;
use crate::group::repair::pulse;
use crate::host::lifetime::blocking;
use crate::host::stall::Decision;

const TICK: Duration = Duration::from_millis(500);
/// Between two test writes while the journal is idle.
const PROBE_EVERY: Duration = Duration::from_secs(10);
/// A member returns once its disk has worked for this long, and twice as long after each further stall.
const HOLD_MIN: Duration = Duration::from_secs(5);
const HOLD_MAX: Duration = Duration::from_secs(160);
/// After this long without a stall, the next hold is the shortest again.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// A disk works while no operation has taken this fraction of `disk.timeout`.
const WORKING_DIVISOR: u32 = 3;
/// A member that is slow for this long gives up duty. A change of duty restarts jobs, so it must be rare.
const LAGGING_AFTER: Duration = Duration::from_secs(30);

pub(super) fn spawn(group: &Arc<Group>) {
    runner::start(group, "stall-check", Schedule::every(TICK).at_start().unscaled(), StallCheck::default);
    runner::start(group, "disk-probe", Schedule::every(PROBE_EVERY).unscaled(), Probe::default);
}

#[derive(Default)]
struct StallCheck {
    hang: Hang,
    is_exhausted: bool,
    slow_since: Option<Instant>,
}

impl Job for StallCheck {
    async fn step(&mut self, group: &AtWork) -> Step {
        let (decision, stall) = (self.decide(group, Instant::now()), &group.host.stall);
        match (&decision.refusal, stall.check().is_ok()) {
            (Some(reason), true) => tracing::error!(reason, "this node refuses requests"),
            (None, false) => tracing::info!("the data disk no longer keeps this node from serving requests"),
            _ => {}
        }
        group.links.declare_stalled(decision.refusal.is_some());
        stall.publish(decision);
        Ok(Next::Done)
    }
}

impl StallCheck {
    fn decide(&mut self, group: &Group, now: Instant) -> Decision {
        let (host, membership, peers) = (&group.host, group.members.current(), pulse::of_peers(group));
        let timeout = host.config.storage.disk_timeout;
        let working = peers.iter().filter(|(peer, pulse)| {
            group.links.is_up(**peer) && !pulse.is_down() && pulse.disk_wait() < timeout / WORKING_DIVISOR
        });
        let is_spare = is_quorum(working.count(), membership.members.len(), membership.f);

        let waits = pulse::disk_waits(group);
        let (part, longest) = waits.longest();
        self.hang.observe(Sample { flush: waits.journal.max(waits.probe), longest, is_spare }, timeout, now);

        let account = host.space.account();
        let peer = |member: &ReplicaId| Peer {
            is_linked: group.links.link_to(*member).is_some(),
            is_stalled: peers.get(member).is_some_and(|pulse| pulse.stalled_disk.is_some()),
            account: peers.get(member).map(Pulse::data_directory),
        };
        let others: Vec<Peer> =
            membership.members.iter().filter(|member| **member != group.identity.replica).map(peer).collect();
        let floor = Floor::of(&account, self.is_exhausted, &others, membership.members.len(), membership.f);
        self.is_exhausted = floor.is_exhausted;

        let cause = if self.is_exhausted {
            Some(format!(
                "has only {} MiB free, so the node has stopped storing its cluster's writes",
                account.free_len >> 20
            ))
        } else if !self.hang.is_refusing {
            None
        } else if self.hang.is_overdue {
            Some(format!("has stalled: a {part} operation has not finished for {} s", longest.as_secs()))
        } else {
            Some(format!("has stalled, and must work for {} s before the node returns", self.hang.hold.as_secs()))
        };
        // Changes that cannot be sealed stay in memory.
        let lacks_memory = || group.state.overlay.len() > host.memory.plan().overlay_len;
        Decision {
            is_stalled: self.hang.is_overdue || self.hang.is_refusing,
            refusal: cause.map(|cause| format!("the disk of {} {cause}", host.data_path())),
            is_paused: self.is_exhausted || (self.hang.is_overdue && self.hang.is_refusing && lacks_memory()),
            is_group_full: floor.is_group_full,
            is_lagging: self.observe_slowness(group.links.own_measure().is_slow(), now),
        }
    }

    /// Returns whether the member has been slow for long enough to give up duty.
    fn observe_slowness(&mut self, is_slow: bool, now: Instant) -> bool {
        self.slow_since = is_slow.then(|| self.slow_since.unwrap_or(now));
        self.slow_since.is_some_and(|since| now - since >= LAGGING_AFTER)
    }
}

#[derive(Clone, Copy)]
struct Sample {
    /// The age of the oldest small flush. No load explains a long one.
    flush: Duration,
    /// The age of the oldest operation of any kind.
    longest: Duration,
    /// Whether the other members are a quorum with working disks.
    is_spare: bool,
}

/// Follows the ages of a disk's operations.
#[derive(Default)]
struct Hang {
    /// The ages of the last sample, without the time for which the process was frozen.
    flush: Duration,
    longest: Duration,
    is_overdue: bool,
    is_refusing: bool,
    hold: Duration,
    /// When the disk last did not work while the node refused requests.
    troubled_at: Option<Instant>,
}

impl Hang {
    fn observe(&mut self, Sample { flush, longest, is_spare }: Sample, timeout: Duration, now: Instant) {
        // An age that has grown by more since the last sample includes a pause of the process or its virtual machine.
        let growth_max = (2 * TICK).min(timeout / 2);
        let (flush, longest) = (flush.min(self.flush + growth_max), longest.min(self.longest + growth_max));
        (self.flush, self.longest, self.is_overdue) = (flush, longest, longest >= timeout);
        if self.is_refusing && longest >= timeout / WORKING_DIVISOR {
            self.troubled_at = Some(now);
        }
        let calm = self.troubled_at.map_or(Duration::MAX, |at| now - at);
        // Compactions and large bodies can hold up all members at once, and those must keep serving.
        let must_refuse = self.is_overdue && (is_spare || flush >= timeout);
        if must_refuse && !self.is_refusing {
            self.hold = if calm < FORGET_AFTER { (2 * self.hold).min(HOLD_MAX) } else { HOLD_MIN };
            self.troubled_at = Some(now);
        }
        self.is_refusing = must_refuse || (self.is_refusing && is_spare && calm < self.hold);
    }
}

/// An idle node flushes nothing, so its hung disk would look healthy until the next write.
#[derive(Default)]
struct Probe {
    journal_flushes: u64,
}

impl Job for Probe {
    async fn step(&mut self, group: &AtWork) -> Step {
        let flushes = group.host.journal_statistics().flushes;
        if std::mem::replace(&mut self.journal_flushes, flushes) == flushes {
            probe(group).await?;
        }
        Ok(Next::Done)
    }
}

/// Flushes a test file, unless an earlier one is still being flushed: each would keep a thread of a hung node.
pub(crate) async fn probe(group: &Group) -> Result<(), JobError> {
    let host = group.host.clone();
    if !host.stall.probing.oldest().is_zero() {
        return Ok(());
    }
    let write = move || {
        let _running = host.stall.probing.begin();
        store::disk::probe(&host.config.data)
    };
    blocking(write).await?.map_err(|error| JobError::unsaved("a test file", &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes one sample a second, with a timeout of 15 s. Returns in how many of them the node refused requests.
    fn run(
        (hang, now): &mut (Hang, Instant),
        samples: usize,
        (flush_s, longest_s): (u64, u64),
        is_spare: bool,
    ) -> usize {
        let sample = Sample { flush: Duration::from_secs(flush_s), longest: Duration::from_secs(longest_s), is_spare };
        let mut refused = 0;
        for _ in 0..samples {
            *now += Duration::from_secs(1);
            hang.observe(sample, Duration::from_secs(15), *now);
            refused += usize::from(hang.is_refusing);
        }
        refused
    }

    #[test]
    fn only_a_member_that_stays_slow_gives_up_duty() {
        let (mut check, began) = (StallCheck::default(), Instant::now());
        let lagging = [(0, true), (29, false), (30, true), (59, true), (60, true), (61, false)]
            .map(|(second, is_slow)| check.observe_slowness(is_slow, began + Duration::from_secs(second)));
        assert_eq!(lagging, [false, false, false, false, true, false]);
    }

    #[test]
    fn each_relapse_keeps_a_member_out_for_longer() {
        let disk = &mut (Hang::default(), Instant::now());
        for (hold_s, calm_s) in [(5, 100), (10, 100), (20, 700), (5, 100)] {
            assert_eq!(run(disk, 16, (15, 15), true), 2);
            assert_eq!(run(disk, 50, (6, 6), true), 50, "the disk is still very slow");
            assert_eq!(run(disk, calm_s, (0, 0), true), hold_s - 1);
        }
    }

    #[test]
    fn a_slow_disk_and_a_frozen_process_are_no_stall() {
        let disk = &mut (Hang::default(), Instant::now());
        assert_eq!(run(disk, 50, (14, 14), true) + run(disk, 1, (0, 0), true), 0);
        assert_eq!(run(disk, 14, (90, 90), true), 0, "an operation gets the whole timeout after a pause");
        assert_eq!(run(disk, 1, (90, 90), true), 1);
    }

    #[test]
    fn a_member_that_the_group_needs_refuses_only_while_it_cannot_flush() {
        let disk = &mut (Hang::default(), Instant::now());
        assert_eq!(run(disk, 20, (14, 60), false), 0);
        assert!(disk.0.is_overdue, "health still names the disk");
        assert_eq!(run(disk, 5, (15, 60), false), 5);
        assert_eq!(run(disk, 5, (0, 0), false), 0);
    }
}

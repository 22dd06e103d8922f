//! When each reader of a journal gets its next piece (`docs/internals/consensus.md`, "Heartbeats").
//!
//! A reader that waits for a record gets it as soon as it is durable. The other readers get it with their next piece.

use dace::Membership;
use types::ReplicaId;

/// How often one reader gets a heartbeat.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    /// The interval while there are new records or promises.
    pub(crate) busy_ns: u64,
    /// The interval otherwise.
    pub(crate) idle_ns: u64,
    /// Whether the reader waits for every record.
    pub(crate) awaits_all: bool,
}

/// The readers of one journal.
pub(crate) struct Schedule {
    readers: Vec<Reader>,
    /// The [`dace::Core::audience`] of the records since the last flush began.
    audience: u64,
    /// The durable position at the last turn.
    durable: u64,
}

struct Reader {
    id: ReplicaId,
    /// Its bit in an audience.
    mask: u64,
    sent_ns: u64,
    /// When its next heartbeat is due, unless a record is awaited before that.
    due_ns: u64,
    /// When that heartbeat is late.
    late_ns: u64,
    /// The durable position that it has been told, or will be told when a flush ends.
    told: u64,
    /// Whether promises were needed since its last heartbeat. The last ones are sent after the core has become idle.
    lacks_promises: bool,
}

impl Schedule {
    pub(crate) fn new(membership: &Membership, own: ReplicaId) -> Self {
        let others = membership.members.iter().enumerate().filter(|(_, id)| **id != own);
        let reader = |(index, id): (usize, &ReplicaId)| Reader {
            id: *id,
            mask: 1 << index,
            sent_ns: 0,
            due_ns: 0,
            late_ns: 0,
            told: 0,
            lacks_promises: false,
        };
        Self { readers: others.map(reader).collect(), audience: 0, durable: 0 }
    }

    pub(crate) fn has_readers(&self) -> bool {
        !self.readers.is_empty()
    }

    /// A record was appended.
    pub(crate) fn push(&mut self, audience: u64) {
        self.audience |= audience;
    }

    /// A flush of the records up to `appended` begins. Returns the readers that get a heartbeat when it ends. Peers act
    /// on a record only when it is durable, so sending it earlier would only add a packet.
    pub(crate) fn take_awaiting(&mut self, appended: u64) -> Vec<ReplicaId> {
        let audience = core::mem::take(&mut self.audience);
        let awaiting = self.readers.iter_mut().filter(|reader| audience & reader.mask != 0);
        let tell = |reader: &mut Reader| {
            reader.told = appended;
            reader.id
        };
        awaiting.map(tell).collect()
    }

    /// The readers that get a heartbeat now. `is_busy`: something waits for promises.
    pub(crate) fn take_due(
        &mut self,
        now_ns: u64,
        durable: u64,
        is_busy: bool,
        pace_of: impl Fn(ReplicaId) -> Pace,
    ) -> Vec<ReplicaId> {
        let flushed = core::mem::replace(&mut self.durable, durable) + 1..=durable;
        let is_timer = self.deadline().is_some_and(|due_ns| now_ns >= due_ns);
        let mut due = Vec::new();
        for reader in &mut self.readers {
            let pace = pace_of(reader.id);
            if flushed.contains(&reader.told) {
                // The end of the flush has sent it a heartbeat, with the promise from the beginning.
                (reader.sent_ns, reader.late_ns) = (now_ns, now_ns + pace.idle_ns);
            }
            let lacks_records = reader.told < durable;
            reader.lacks_promises |= is_busy;
            // Readers that are nearly due join a timer, so that the loop wakes once for all of them.
            let (interval_ns, early_ns) = if lacks_records || reader.lacks_promises {
                (pace.busy_ns, pace.busy_ns / 8)
            } else {
                (pace.idle_ns, pace.idle_ns / 2)
            };
            reader.due_ns = reader.late_ns.min(reader.sent_ns + interval_ns);
            let is_awaited = pace.awaits_all && lacks_records;
            if is_awaited || now_ns + if is_timer { early_ns } else { 0 } >= reader.due_ns {
                (reader.sent_ns, reader.told, reader.lacks_promises) = (now_ns, reader.told.max(durable), is_busy);
                reader.due_ns = now_ns + if is_busy { pace.busy_ns } else { pace.idle_ns };
                reader.late_ns = now_ns + pace.idle_ns;
                due.push(reader.id);
            }
        }
        due
    }

    /// When the next heartbeat is due.
    pub(crate) fn deadline(&self) -> Option<u64> {
        self.readers.iter().map(|reader| reader.due_ns).min()
    }

    /// From when some reader misses its heartbeat.
    pub(crate) fn late_ns(&self) -> Option<u64> {
        self.readers.iter().map(|reader| reader.late_ns).min()
    }
}

#[cfg(test)]
mod tests {
    use types::Epoch;

    use super::*;

    const PACE: Pace = Pace { busy_ns: 16, idle_ns: 50, awaits_all: false };

    /// The schedule of the first of three members, whose readers had a heartbeat at time 100.
    fn schedule() -> Schedule {
        let members = (1..=3).map(ReplicaId).collect();
        let membership = Membership { epoch: Epoch(1), members, f: 1, logic: 1, entry: None, arbiters: Vec::new() };
        let mut schedule = Schedule::new(&membership, ReplicaId(1));
        assert_eq!(due(&mut schedule, 100, 0, false), [2, 3]);
        schedule
    }

    fn due(schedule: &mut Schedule, now: u64, durable: u64, is_busy: bool) -> Vec<u32> {
        schedule.take_due(now, durable, is_busy, |_| PACE).into_iter().map(|id| id.0).collect()
    }

    #[test]
    fn a_durable_record_goes_to_its_audience_at_once_and_to_the_others_later() {
        let mut schedule = schedule();
        schedule.push(0b100);
        assert_eq!(schedule.take_awaiting(1), [ReplicaId(3)]);
        assert_eq!(due(&mut schedule, 101, 0, false), [0; 0]);
        assert_eq!(due(&mut schedule, 102, 1, false), [0; 0]);
        assert_eq!(schedule.deadline(), Some(116));
        assert_eq!(due(&mut schedule, 116, 1, false), [2]);
        assert_eq!(schedule.deadline(), Some(152));
    }

    #[test]
    fn a_quiet_link_and_a_reader_that_awaits_all_get_any_record_at_once() {
        let mut schedule = schedule();
        assert_eq!(due(&mut schedule, 120, 1, false), [2, 3]);
        let pace_of = |id: ReplicaId| Pace { awaits_all: id.0 == 2, ..PACE };
        assert_eq!(schedule.take_due(121, 2, false, pace_of), [ReplicaId(2)]);
        assert_eq!(schedule.take_due(122, 2, false, pace_of), []);
    }

    #[test]
    fn the_last_promises_follow_after_the_core_has_become_idle() {
        let mut schedule = schedule();
        assert_eq!(due(&mut schedule, 116, 0, true), [2, 3]);
        assert_eq!(due(&mut schedule, 120, 0, false), [0; 0]);
        assert_eq!(due(&mut schedule, 132, 0, false), [2, 3]);
        assert_eq!(schedule.deadline(), Some(182));
    }

    #[test]
    fn a_longer_interval_begins_only_with_the_heartbeat_that_announces_it() {
        let mut schedule = schedule();
        let quiet = |_| Pace { busy_ns: 500, idle_ns: 500, awaits_all: false };
        assert_eq!(schedule.take_due(110, 0, false, quiet), []);
        assert_eq!(schedule.take_due(150, 0, false, quiet).len(), 2);
        assert_eq!(schedule.deadline(), Some(650));
        assert_eq!(due(&mut schedule, 300, 0, false), [2, 3]);
    }

    #[test]
    fn idle_readers_come_to_share_one_timer() {
        let mut schedule = schedule();
        schedule.push(0b100);
        schedule.take_awaiting(1);
        due(&mut schedule, 102, 1, false);
        due(&mut schedule, 116, 1, false);
        assert_eq!(due(&mut schedule, 152, 1, false), [2, 3]);
    }
}

//! Stand-ins for the lost members. Each produces the journal records that let the survivor decide the commands it
//! knows, and none that contradict them. The real journals of those members are gone.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use dace::{Beat, Hello, Membership, Record, StreamError};
use node::clock;
use types::journal::{RecordHeader, RecordKind};
use types::{CommandId, Epoch, Incarnation, ReplicaId, Timestamp};

/// See the file's documentation.
pub(super) struct StandIns {
    /// Who is left.
    own: ReplicaId,
    /// How far each journal has come.
    journals: BTreeMap<(Epoch, ReplicaId), u64>,
    /// The highest timestamp that any of them named: they have promised as much.
    highest: Timestamp,
}

impl StandIns {
    pub(super) fn new(own: ReplicaId) -> Self {
        Self { own, journals: BTreeMap::new(), highest: Timestamp::ZERO }
    }

    fn of(&self, epoch: Epoch) -> Vec<ReplicaId> {
        self.journals.range((epoch, ReplicaId(0))..=(epoch, ReplicaId(u32::MAX))).map(|((_, of), _)| *of).collect()
    }

    /// They are in this epoch from now on, and have the state at its beginning.
    pub(super) fn enter(&mut self, replica: &mut dace::Replica, epoch: &Membership) -> Result<(), StreamError> {
        let (number, own) = (epoch.epoch, self.own);
        for member in epoch.members.iter().copied().filter(|member| *member != own) {
            if self.journals.insert((number, member), 0).is_some() {
                continue;
            }
            let opened_at = epoch.entry.map_or(Timestamp(1), |entry| entry.at.next());
            let hello = Hello { incarnation: Incarnation(1), opened: 1, opened_at };
            if replica.handle_hello(clock::now(), member, number, epoch.entry, hello).is_err() {
                return Err(StreamError::Closed(member));
            }
            let id = CommandId { replica: member, incarnation: Incarnation(1), counter: 0 };
            self.say(replica, (number, member), (RecordKind::Open, id, opened_at))?;
            if let Some(entry) = epoch.entry {
                self.say(replica, (number, member), (RecordKind::Enter, entry.reconfig, entry.at))?;
                self.say(replica, (number, member), (RecordKind::Have, entry.reconfig, entry.at))?;
            }
        }
        Ok(())
    }

    /// One of them has decided a command, as far as anybody can tell.
    pub(super) fn decide(
        &mut self,
        replica: &mut dace::Replica,
        epoch: Epoch,
        (id, at): (CommandId, Timestamp),
    ) -> Result<(), StreamError> {
        let Some(member) = self.of(epoch).first().copied() else { return Ok(()) };
        // Where something that is executed stands in the way, it was ordered behind that.
        let decided = match self.say(replica, (epoch, member), (RecordKind::Commit, id, at)) {
            Err(StreamError::Nonsense { .. }) => {
                let status = replica.core(epoch).map(dace::Core::status);
                let known = status.map_or(at, |status| status.clock.max(status.cut).max(status.promise));
                let later = known.max(self.highest).next();
                self.say(replica, (epoch, member), (RecordKind::Commit, id, later))
            }
            said => said,
        };
        decided.and_then(|()| self.beat(replica))
    }

    /// All of them agree to what is proposed at a timestamp.
    pub(super) fn agree(
        &mut self,
        replica: &mut dace::Replica,
        epoch: Epoch,
        (id, at): (CommandId, Timestamp),
    ) -> Result<(), StreamError> {
        let at = if at > self.highest { at } else { self.highest.next() };
        for member in self.of(epoch) {
            self.say(replica, (epoch, member), (RecordKind::Ack, id, at))?;
        }
        self.beat(replica)
    }

    fn say(
        &mut self,
        replica: &mut dace::Replica,
        (epoch, member): (Epoch, ReplicaId),
        (kind, id, timestamp): (RecordKind, CommandId, Timestamp),
    ) -> Result<(), StreamError> {
        let last = self.journals.get_mut(&(epoch, member)).ok_or(StreamError::Stranger(member))?;
        let position = *last + 1;
        let (ballot, aux, flags) = (0, 0, 0);
        let header =
            RecordHeader { kind, flags, epoch, position, id, timestamp, ballot, aux, body_len: 0, body_hash: [0; 32] };
        replica.handle_record(clock::now(), member, epoch, Record { header, salt: [0; 32], body: Bytes::new() })?;
        *last = position;
        self.highest = self.highest.max(timestamp);
        Ok(())
    }

    /// Everything that they said is durable, and their clocks show the time.
    pub(super) fn beat(&mut self, replica: &mut dace::Replica) -> Result<(), StreamError> {
        let reading = Timestamp(clock::now().wall_ns).max(self.highest);
        let journals: Vec<_> = self.journals.iter().map(|(of, last)| (*of, *last)).collect();
        for ((epoch, member), last) in journals {
            let beat = Beat { appended: last, durable: last, promise: self.highest, reading, stored: Timestamp::ZERO };
            match replica.handle_beat(clock::now(), member, epoch, beat) {
                // An epoch that is over is served no more.
                Err(StreamError::Closed(_)) => drop(self.journals.remove(&(epoch, member))),
                taken => taken?,
            }
        }
        Ok(())
    }
}

/// Where the own journals say that commands were decided.
pub(super) type Decisions = HashMap<CommandId, Timestamp>;

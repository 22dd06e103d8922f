//! Stand-ins for the lost members. Each produces the journal records that let the survivor decide the commands it
//! knows, and none that contradict them. The real journals of those members are gone.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use dace::{Beat, Hello, Membership, Record, StreamError};
use node::clock;
use types::journal::{RecordHeader, RecordKind};
use types::{CommandId, Epoch, Incarnation, ReplicaId, Timestamp};

use super::order::Pending;

/// See the file's documentation.
pub(super) struct StandIns {
    /// Who is left.
    own: ReplicaId,
    /// How far each journal has come.
    journals: BTreeMap<(Epoch, ReplicaId), u64>,
    /// Their promise in each epoch. Decided commands execute up to it, so it must not pass a pending command.
    promises: BTreeMap<Epoch, Timestamp>,
}

impl StandIns {
    pub(super) fn new(own: ReplicaId) -> Self {
        Self { own, journals: BTreeMap::new(), promises: BTreeMap::new() }
    }

    fn promise(&self, epoch: Epoch) -> Timestamp {
        self.promises.get(&epoch).copied().unwrap_or_default()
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

    /// Commits a command at its timestamp, or as soon after it as the executed commands allow.
    pub(super) fn decide(
        &mut self,
        replica: &mut dace::Replica,
        Pending { id, epoch, attached, at, .. }: Pending,
    ) -> Result<(), StreamError> {
        let Some(member) = self.of(epoch).first().copied() else { return Ok(()) };
        let decided = match self.say(replica, (epoch, member), (RecordKind::Commit, id, at)) {
            Err(StreamError::Nonsense { .. }) => {
                // Above the survivor's attach, only the stand-ins' promise lets a conflicting command execute. A higher
                // timestamp would raise that promise, and commands that are already decided would overtake the pending ones.
                let cut = replica.core(epoch).map_or(at, |core| core.status().cut);
                let later = at.max(cut).max(attached).max(self.promise(epoch)).next();
                self.say(replica, (epoch, member), (RecordKind::Commit, id, later))
            }
            said => said,
        };
        decided.and_then(|()| self.beat(replica))
    }

    /// Lets the decided commands of every epoch execute up to a timestamp.
    pub(super) fn promise_up_to(&mut self, replica: &mut dace::Replica, at: Timestamp) -> Result<(), StreamError> {
        self.promises.values_mut().for_each(|promise| *promise = at.max(*promise));
        self.beat(replica)
    }

    /// All of them agree to what is proposed at a timestamp.
    pub(super) fn agree(
        &mut self,
        replica: &mut dace::Replica,
        epoch: Epoch,
        (id, at): (CommandId, Timestamp),
    ) -> Result<(), StreamError> {
        let at = at.max(self.promise(epoch).next());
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
        self.promises.insert(epoch, self.promise(epoch).max(timestamp));
        Ok(())
    }

    /// Everything that they said is durable, and their clocks show the time.
    pub(super) fn beat(&mut self, replica: &mut dace::Replica) -> Result<(), StreamError> {
        let highest = self.promises.values().copied().max().unwrap_or_default();
        for (epoch, promise) in &mut self.promises {
            // An epoch without pending commands may run to its end.
            if replica.core(*epoch).is_some_and(|core| core.undecided().next().is_none()) {
                *promise = highest;
            }
        }
        let reading = Timestamp(clock::now().wall_ns).max(highest);
        let journals: Vec<_> = self.journals.iter().map(|(of, last)| (*of, *last)).collect();
        for ((epoch, member), last) in journals {
            let promise = self.promise(epoch);
            let beat = Beat { appended: last, durable: last, promise, reading, stored: Timestamp::ZERO };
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

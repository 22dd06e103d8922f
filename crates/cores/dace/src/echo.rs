//! Echo commit: a decision by a bare majority where the fast quorum would be larger (`docs/internals/consensus.md`, "Echo commit").
//!
//! The members of `Q` read each other's acks, and each accepts their maximum at ballot 0. The coordinator decides on `f`
//! of these echoes. A command is in this mode if its `Q` is smaller than a fast quorum.

use types::journal::{RecordHeader, RecordKind};
pub use types::versions::LOGIC_WITH_ECHO;
use types::{CommandId, ReplicaId};

use crate::command::{Known, bit};
use crate::config::Member;
use crate::core::Core;
use crate::mutant::Mutant;
use crate::status::Phase;

impl Core {
    /// Commits by echo with these members, as long as none is suspected and they include the lease holders. Any set that
    /// does not make a majority smaller than a fast quorum with this replica, such as the empty one, turns that off.
    ///
    /// Every member must know echo commit; [`crate::Replica::prefer_echo`] checks that.
    pub fn prefer_echo(&mut self, others: &[ReplicaId]) {
        let members = others.iter().filter_map(|replica| self.config.member(*replica));
        let quorum = members.fold(bit(self.me), |mask, member| mask | bit(member));
        self.echo_quorum = self.config.is_echo_quorum(quorum).then_some(quorum);
    }

    /// Whether a command is decided by echoes at ballot 0, and not by acks.
    pub(crate) fn is_echoed(&self, known: &Known) -> bool {
        self.config.is_echo_quorum(known.quorum) && !self.mutates(Mutant::SmallFastQuorum)
    }

    /// As a member of `Q` other than the coordinator: accepts the maximum of the acks once all of them are durable.
    pub(crate) fn echo(&mut self, id: CommandId) {
        if self.config.f() < 2 || id.replica == self.config.replica || self.phase == Phase::Restoring {
            return;
        }
        let Some(known) = self.commands.at(id) else { return };
        let has_joined = known.joined > 0 && !self.mutates(Mutant::EchoAfterJoining);
        let is_open = !has_joined && known.accepted.is_none() && known.decision.is_none();
        let is_asked = self.is_echoed(known) && known.quorum & bit(self.me) != 0;
        let acks = || known.acks(known.quorum).map(|(_, timestamp)| timestamp);
        if !is_open || !is_asked || acks().count() < known.quorum.count_ones() as usize {
            return;
        }
        // A timestamp far ahead would hold up the cuts. Without the echo, the coordinator goes on without that ack.
        let timestamp = acks().max().filter(|timestamp| !self.is_far_ahead(*timestamp));
        let Some((timestamp, slots)) = timestamp.zip(known.shared_slots()) else { return };
        // Readers count the echo as a floor. The command may be decided lower and its records trimmed, so only the
        // ceiling keeps that promise across a restart.
        if !self.mutates(Mutant::EchoAboveCeiling) {
            self.renew_ceiling(timestamp);
        }
        self.floors.raise_to(&slots, timestamp);
        self.commands.at_mut(id).expect("it was found above").accepted = Some((0, timestamp));
        self.say(RecordKind::Accepted, id, timestamp, |_| {});
    }

    /// A durable echo of a member: a floor for every reader, and a vote for the coordinator.
    pub(crate) fn handle_echo(&mut self, member: Member, header: &RecordHeader) {
        let (id, timestamp) = (header.id, header.timestamp);
        self.count_raise(member, id, timestamp);
        let Some(known) = self.commands.at_mut(id).filter(|_| id.replica == self.config.replica) else { return };
        if known.echoes != 0 && known.echoed != timestamp {
            return self.distrust(member);
        }
        (known.echoes, known.echoed) = (known.echoes | bit(member), timestamp);
        self.check_acks(id);
    }

    /// As the coordinator, which has neither given up nor joined a ballot: decides on `f` echoes. A recovery quorum then
    /// contains either this replica or one of the echoes.
    pub(crate) fn check_echoes(&mut self, id: CommandId) {
        let Some(known) = self.commands.at(id) else { return };
        let needed = self.config.f() - usize::from(self.mutates(Mutant::TooFewEchoes));
        let timestamp = if (known.echoes & known.quorum).count_ones() as usize >= needed {
            known.echoed
        } else if self.mutates(Mutant::EqualAcksForEchoes) && has_equal_acks(known) {
            known.t0
        } else {
            return;
        };
        self.counters.echoed += 1;
        self.decide(id, timestamp, 0);
    }
}

fn has_equal_acks(known: &Known) -> bool {
    known.acks(known.quorum).filter(|(_, timestamp)| *timestamp == known.t0).count()
        == known.quorum.count_ones() as usize
}

//! What a reader needs to continue a peer's journal from its own state (`docs/internals/consensus.md`, "Catching up").

use types::{CommandId, Incarnation, ReplicaId, Timestamp};

use crate::command::Stage;
use crate::core::Core;
use crate::stream::PeerBase;

/// The newest incarnations of a writer for which a reader lists the bodies that it has.
pub const INCARNATIONS_LISTED_MAX: usize = 8;

impl Core {
    /// The cut that the state here has reached. A base at or below it can be accepted.
    #[must_use]
    pub fn reached_cut(&self) -> Timestamp {
        self.executed_cut.max(self.cuts.last())
    }

    /// The cut that a member has last reported as stored; zero if it has reported none since this replica started.
    #[must_use]
    pub fn stored_by(&self, replica: ReplicaId) -> Timestamp {
        self.config.member(replica).map_or(Timestamp::ZERO, |member| self.journals[member].stored)
    }

    /// For each recent incarnation of a writer, the ID up to which this replica needs none of the writer's bodies.
    ///
    /// A restarted replica reads again what it has voted on, because its own journal lacks the decisions.
    #[must_use]
    pub fn bodies_held_of(&self, writer: ReplicaId) -> Vec<CommandId> {
        let newest = self.commands.last_incarnation(writer).max(self.settled.last_incarnation(writer));
        let incarnations = (1..=newest.unwrap_or_default().0).rev().take(INCARNATIONS_LISTED_MAX).map(Incarnation);
        let through = |incarnation| {
            let mut id = self.settled.prefix_of(writer, incarnation);
            while self.holds_body(CommandId { counter: id.counter + 1, ..id }) {
                id.counter += 1;
            }
            id
        };
        incarnations.map(through).filter(|id| id.counter > 0).collect()
    }

    /// While peers replay old records, what this replica waits for is on its way. A recovery or a fetch would send the
    /// body a second time, or be told that the command is settled, so none begins. Safety does not depend on this.
    pub fn set_replaying(&mut self, is_replaying: bool) {
        self.is_replaying = is_replaying;
    }

    /// Whether this replica has the body of a command for as long as it needs it.
    pub(crate) fn holds_body(&self, id: CommandId) -> bool {
        self.is_settled(id) || self.commands.at(id).is_some_and(|known| known.endorsed && known.payload.is_some())
    }

    /// Settles the commands that a writer proposed before a base which the state here has reached.
    ///
    /// Their records are skipped. The IDs would otherwise stay a gap in the settled prefix, and every later base of this
    /// replica would have to list each command above that gap.
    pub(crate) fn settle_skipped(&mut self, writer: ReplicaId, base: &PeerBase) {
        let Some(counter) = base.counter else { return };
        let last = CommandId { replica: writer, incarnation: base.incarnation, counter };
        let is_skipped = |id: &CommandId| id.replica == writer && *id <= last;
        let known = self.commands.iter().filter(|(id, _)| is_skipped(id));
        for (id, stage) in known.map(|(id, known)| (id, known.stage)).collect::<Vec<_>>() {
            if stage == Stage::Executed {
                self.commands.remove(id);
                self.settled.insert(id);
            } else {
                self.forget_settled(id);
            }
        }
        self.settled.close_gaps_through(last);
        self.settled_cut = self.settled_cut.max(base.cut);
    }
}

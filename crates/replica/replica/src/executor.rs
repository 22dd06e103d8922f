//! Executes committed commands on the overlay, and collects them into blocks.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use catalog::CheckedCommand;
use dace::{Entry, Membership, Reconfig};
use types::command::BeginEpoch;
use types::state::StateRead;
use types::{Command, CommandId, Epoch, Op, SlotSet, Timestamp};

use super::apply::{self, Applier, ApplyError, Executed};
use super::overlay::{Layered, Overlay};
use super::prepared::{Prepared, PreparedCommands};

/// Everything that a cut closes: executed commands with timestamps in `(previous cut, cut]`, in
/// `(timestamp, id)` order.
#[derive(Debug)]
pub struct Block {
    /// The epoch of all of them.
    pub epoch: Epoch,
    /// The cut.
    pub cut: Timestamp,
    /// What was executed, at least one command.
    pub executed: Vec<Arc<Executed>>,
}

/// The state machine of a replica. `S` is the stored state, which is always that of the last sealed cut.
pub struct Executor<S: ?Sized> {
    pub(super) overlay: Arc<Overlay>,
    state: Arc<S>,
    /// Commands proposed by this replica, which need not be decoded again.
    proposed: HashMap<CommandId, (SlotSet, Command)>,
    /// The deadlines that a rescue has set in place of those of bodies in flight. The commands' own deadlines then do not count.
    pub(super) deadlines: HashMap<CommandId, Timestamp>,
    prepared: PreparedCommands,
    applier: Applier,
    /// Executed and in no block yet, in `(timestamp, id)` order.
    pub(super) unsealed: VecDeque<Arc<Executed>>,
    /// The newest cut.
    pub(super) cut: Timestamp,
}

impl<S: StateRead + ?Sized> Executor<S> {
    /// The overlay must be empty: the commands above `cut` are executed again.
    pub fn new(state: Arc<S>, cut: Timestamp, overlay: Arc<Overlay>) -> Self {
        assert!(overlay.is_empty(), "a replica starts with nothing executed above its state");
        let (prepared, applier) = (PreparedCommands::default(), Applier::default());
        Self {
            overlay,
            state,
            proposed: HashMap::new(),
            deadlines: HashMap::new(),
            prepared,
            applier,
            unsealed: VecDeque::new(),
            cut,
        }
    }

    /// Keeps a command that another thread has decoded and checked, so that [`Executor::execute`] need not. This never
    /// changes a result. The command is dropped if too many wait, or if it is not executed within a few seconds.
    pub fn prepare(&mut self, id: CommandId, prepared: Prepared) {
        self.prepared.insert(id, prepared);
    }

    /// Keeps a command of this replica until it is executed.
    pub fn remember(&mut self, id: CommandId, slots: SlotSet, command: Command) {
        self.proposed.insert(id, (slots, command));
    }

    /// Returns a remembered command that will not be executed here.
    pub fn forget(&mut self, id: CommandId) -> Option<Command> {
        self.proposed.remove(&id).map(|(_, command)| command)
    }

    /// Executes a command. If it is a membership change, also returns the epoch that it begins.
    pub fn execute(
        &mut self,
        epoch: Epoch,
        place: (Timestamp, CommandId),
        body: &Bytes,
    ) -> Result<(Arc<Executed>, Option<Membership>), ApplyError> {
        let (slots, checked, next) = match (self.prepared.take(place.1, body), self.proposed.remove(&place.1)) {
            (Some((slots, checked)), _) => (slots, checked, None),
            (None, Some((slots, command))) => (slots, CheckedCommand::new(command), None),
            (None, None) => {
                let (slots, mut command, next) = resolve(epoch, place, body)?;
                if let Some(deadline) = self.deadlines.remove(&place.1) {
                    command.in_flight.iter_mut().for_each(|body| body.deadline = deadline);
                    command.clear_deadline();
                }
                (slots, CheckedCommand::new(command), next)
            }
        };
        let rows = Layered { overlay: self.overlay.as_ref(), state: self.state.as_ref() };
        let executed = self.applier.apply(&rows, epoch, place, slots, checked, body.len())?;
        let at = self.unsealed.partition_point(|earlier| (earlier.timestamp, earlier.id) < place);
        self.unsealed.insert(at, executed.clone());
        Ok((executed, next))
    }

    /// The block of the commands at or below a cut, if there are any.
    pub fn close(&mut self, epoch: Epoch, cut: Timestamp) -> Option<Block> {
        self.cut = self.cut.max(cut);
        self.prepared.sweep(self.cut);
        let count = self.unsealed.partition_point(|executed| executed.timestamp <= cut);
        let executed: Vec<_> = self.unsealed.drain(..count).collect();
        (!executed.is_empty()).then_some(Block { epoch, cut, executed })
    }

    /// The newest cut, and the highest executed timestamp or the cut if that is higher.
    pub fn progress(&self) -> (Timestamp, Timestamp) {
        (self.cut, self.unsealed.back().map_or(self.cut, |last| last.timestamp))
    }

    /// The executed commands at or below a cut that are in no block yet.
    pub fn executed_to(&self, cut: Timestamp) -> Vec<Arc<Executed>> {
        self.unsealed.iter().take_while(|executed| executed.timestamp <= cut).cloned().collect()
    }

    /// Continues from a snapshot at `cut`, and drops everything executed above the old state.
    pub fn install(&mut self, state: Arc<S>, cut: Timestamp) {
        (self.state, self.cut) = (state, cut);
        // It has cached rows of the old state.
        self.applier = Applier::default();
        self.overlay.clear();
        self.unsealed.clear();
    }

    /// Continues with a copy of the stored state that has the same rows.
    pub fn relocate(&mut self, state: Arc<S>) {
        self.state = state;
    }
}

/// The command in the body of a proposal. What a Reconfig does to the state comes with the epoch that it makes.
pub fn resolve(
    epoch: Epoch,
    (timestamp, id): (Timestamp, CommandId),
    body: &Bytes,
) -> Result<(SlotSet, Command, Option<Membership>), ApplyError> {
    let Some(next) = Reconfig::from_body(body) else {
        return apply::decode(id, body).map(|(slots, command)| (slots, command, None));
    };
    let made = Membership::after(epoch, Entry { reconfig: id, at: timestamp }, next);
    let op = Op::BeginEpoch(BeginEpoch { membership: made.to_bytes(), members: made.members.clone() });
    let salt = apply::reconfig_salt(id, body);
    let command = Command {
        salt,
        principal: String::new(),
        request: None,
        op,
        judged: Vec::new(),
        logic: 0,
        forwarded: None,
        deadline: None,
        in_flight: None,
        accepted: None,
    };
    Ok((SlotSet::All, command, Some(made)))
}

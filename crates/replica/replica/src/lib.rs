//! One replica without threads or IO of its own: the consensus core, the catalog over the overlay, and the blocks that
//! they produce.
//!
//! [`Replica`] joins them for work that involves no peer: recovery, rescue and the single-node simulation. A running node
//! takes it apart, and gives the core to a [`driver::Driver`].

pub mod apply;
pub mod archive;
pub mod backlog;
pub mod check;
pub mod churn;
pub mod error;
pub mod executor;
pub mod faults;
pub mod forwards;
pub mod gate;
pub mod grouping;
pub mod log;
pub mod overlay;
mod prepared;
mod reads;
pub mod references;
pub mod rows;
pub mod seal;
pub mod sha256;
pub mod stagger;
pub mod usage;

use std::sync::Arc;

use dace::{Membership, Message, Output, Record, ReplicaOutput, Submission, SubmitError};
use types::state::StateRead;
use types::{Command, CommandId, Epoch, Now, ReplicaId, SlotSet, Timestamp};

use executor::Executor;
use overlay::Overlay;

pub use apply::{ApplyError, Executed};
pub use executor::Block;
pub use prepared::Prepared;
pub use seal::{Head, SealError, SealMarker, Sealer};

/// What a [`Replica`] needs done, in this order.
#[derive(Debug)]
pub enum Step {
    /// Append a record to the journal of an epoch.
    Append(Epoch, Record),
    /// A command was executed. In a group of one, the record at this position decided it.
    Executed(Arc<Executed>, u64),
    /// A membership change was executed, and this epoch begins with it.
    Changed(Membership),
    /// A block is complete and may be sealed.
    Block(Block),
    /// Send a message to a peer, or lose it.
    Send(Epoch, ReplicaId, Message),
    /// A write of these slots is pending from now on.
    Pends(SlotSet),
    /// A pending write is in the state.
    Settles(SlotSet),
    /// The state is too old to continue from the journals. A peer's state at this cut or later is needed.
    WantSnapshot(Timestamp),
    /// See [`ReplicaOutput::Begin`].
    Begin(Membership),
    /// See [`ReplicaOutput::Over`].
    Over(Epoch),
    /// See [`ReplicaOutput::Closed`].
    Closed(Epoch),
}

/// A replica without a driver. `S` is the stored state, which is always that of the last sealed cut.
pub struct Replica<S: ?Sized> {
    consensus: dace::Replica,
    executor: Executor<S>,
    /// The epoch that the last executed command began.
    changed: Option<Membership>,
}

impl<S: StateRead + ?Sized> Replica<S> {
    /// Joins a consensus core to its state. The overlay must be empty: the commands above the cut are executed again.
    #[must_use]
    pub fn new(consensus: dace::Replica, (state, cut): (Arc<S>, Timestamp), overlay: Arc<Overlay>) -> Self {
        Self { consensus, executor: Executor::new(state, cut, overlay), changed: None }
    }

    /// Separates the core from the state machine. All steps must have been polled.
    pub fn into_parts(self) -> (dace::Replica, Executor<S>) {
        (self.consensus, self.executor)
    }

    /// The consensus core. Its outputs come through [`Replica::poll_step`].
    pub fn consensus(&mut self) -> &mut dace::Replica {
        &mut self.consensus
    }

    /// The status of the core of the newest served epoch.
    #[must_use]
    pub fn status(&self) -> Option<dace::Status> {
        let newest = self.consensus.epochs().last()?.epoch;
        self.consensus.core(newest).map(dace::Core::status)
    }

    /// The core of a served epoch.
    #[must_use]
    pub fn core_of(&self, epoch: Epoch) -> Option<&dace::Core> {
        self.consensus.core(epoch)
    }

    /// Replays the next record of the local journal of an epoch, before the start.
    pub fn restore_record(&mut self, epoch: Epoch, record: Record) -> Result<(), dace::RestoreError> {
        self.consensus.restore_record(epoch, record)
    }

    /// The newest cut.
    #[must_use]
    pub fn cut(&self) -> Timestamp {
        self.executor.cut
    }

    /// The rows executed above the stored state.
    #[must_use]
    pub fn overlay(&self) -> &Arc<Overlay> {
        &self.executor.overlay
    }

    /// How many commands are executed and in no block yet.
    #[must_use]
    pub fn unsealed_len(&self) -> usize {
        self.executor.unsealed.len()
    }

    /// Opens a new incarnation. Submissions are accepted once its `Open` record is durable.
    pub fn handle_start(&mut self, now: Now) -> Result<(), dace::StartError> {
        self.consensus.handle_start(now)
    }

    /// Proposes a command. `submission` is its encoding; see [`driver::submission`].
    pub fn handle_submit(
        &mut self,
        now: Now,
        command: Command,
        submission: Submission,
    ) -> Result<(Epoch, CommandId), SubmitError> {
        let slots = submission.slots.clone();
        let (epoch, id) = self.consensus.handle_submit(now, submission)?;
        self.executor.remember(id, slots, command);
        Ok((epoch, id))
    }

    /// The journal of an epoch is durable up to `position`.
    pub fn handle_durable(&mut self, now: Now, epoch: Epoch, position: u64) {
        self.consensus.handle_durable(now, epoch, position);
    }

    /// For a rescue: says whether the body in flight of a command from the journal is in time, at whatever timestamp it is executed.
    /// The command's own deadline no longer counts.
    pub fn overrule_deadline(&mut self, id: CommandId, is_in_time: bool) {
        self.executor.deadlines.insert(id, Timestamp(if is_in_time { u64::MAX } else { 0 }));
    }

    /// Time has passed, and a cut may be due.
    pub fn handle_tick(&mut self, now: Now) {
        self.consensus.handle_tick(now);
    }

    /// When [`Replica::handle_tick`] is due, on the monotonic clock.
    #[must_use]
    pub fn deadline(&self) -> Option<u64> {
        self.consensus.deadline()
    }

    /// The next thing to do. Call this until it returns `None` after every `handle_*`.
    pub fn poll_step(&mut self) -> Result<Option<Step>, ApplyError> {
        if let Some(changed) = self.changed.take() {
            return Ok(Some(Step::Changed(changed)));
        }
        while let Some(output) = self.consensus.poll_output() {
            let step = match output {
                ReplicaOutput::Core { epoch, output } => self.step_of(epoch, output)?,
                ReplicaOutput::Begin { membership } => Some(Step::Begin(membership)),
                ReplicaOutput::Over { epoch } => Some(Step::Over(epoch)),
                ReplicaOutput::Closed { epoch } => Some(Step::Closed(epoch)),
                ReplicaOutput::Removed => None,
            };
            if step.is_some() {
                return Ok(step);
            }
        }
        Ok(None)
    }

    fn step_of(&mut self, epoch: Epoch, output: Output) -> Result<Option<Step>, ApplyError> {
        Ok(match output {
            Output::Append(record) => Some(Step::Append(epoch, record)),
            Output::Execute { timestamp, id, body, durable } => {
                let executed;
                (executed, self.changed) = self.executor.execute(epoch, (timestamp, id), &body)?;
                Some(Step::Executed(executed, durable))
            }
            Output::Cut { timestamp } => self.executor.close(epoch, timestamp).map(Step::Block),
            Output::Send { to, message } => Some(Step::Send(epoch, to, message)),
            Output::Pends { slots, .. } => Some(Step::Pends(slots)),
            Output::Settles { slots, .. } => Some(Step::Settles(slots)),
            Output::WantSnapshot { cut } => Some(Step::WantSnapshot(cut)),
            Output::Covered { id } | Output::Void { id } => {
                self.executor.forget(id);
                None
            }
            // These follow only from votes, reads and leases, which need a driver.
            Output::Keep(_)
            | Output::ReadReady { .. }
            | Output::ReadContended { .. }
            | Output::ReadAgain { .. }
            | Output::LeasedReady { .. }
            | Output::LeasedContended { .. }
            | Output::Lease { .. }
            | Output::Ended { .. } => None,
        })
    }
}

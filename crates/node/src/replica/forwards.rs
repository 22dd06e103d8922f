//! Tells the requests that this node has forwarded when their home's copy of the command is executed here.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use types::command::ForwardId;
use types::fact::Fact;
use types::{Command, Op, OrderKey, Outcome, Refusal, ReplicaId};

/// The outcome of a command, and the order key that its client is told.
pub(crate) type Learned = (Outcome, OrderKey);

/// The forwarded commands whose clients still wait. There is at most one for each write in flight.
#[derive(Default)]
pub(crate) struct Forwards {
    waiting: Mutex<BTreeMap<ForwardId, (ReplicaId, oneshot::Sender<Learned>)>>,
}

/// Receives the outcome of the home's copy, if that copy takes effect.
pub(crate) struct ForwardWatch<'a> {
    pub(crate) learned: oneshot::Receiver<Learned>,
    forwards: &'a Forwards,
    id: ForwardId,
}

impl Forwards {
    pub(crate) fn watch(&self, id: ForwardId, home: ReplicaId) -> ForwardWatch<'_> {
        let (sender, learned) = oneshot::channel();
        self.waiting.lock().insert(id, (home, sender));
        ForwardWatch { learned, forwards: self, id }
    }

    /// Reports a command that was executed. Its changes must be visible already.
    pub(super) fn executed(&self, command: &Command, outcome: &Outcome, facts: &[Fact]) {
        // Each put of a batch has one fact. Any other command is named by its first.
        for ((command, outcome), fact) in parts(command, outcome).zip(facts) {
            let Some(id) = command.forwarded.filter(|_| *outcome != Outcome::Refused(Refusal::Superseded)) else {
                continue;
            };
            let mut waiting = self.waiting.lock();
            if waiting.get(&id).is_some_and(|(home, _)| *home == fact.order.id.replica)
                && let Some((_, sender)) = waiting.remove(&id)
            {
                let _ = sender.send((outcome.clone(), fact.detail.original.unwrap_or(fact.order)));
            }
        }
    }
}

impl Drop for ForwardWatch<'_> {
    fn drop(&mut self) {
        self.forwards.waiting.lock().remove(&self.id);
    }
}

/// The commands of a batch with their outcomes, or the command itself.
pub(super) fn parts<'a>(
    command: &'a Command,
    outcome: &'a Outcome,
) -> impl Iterator<Item = (&'a Command, &'a Outcome)> {
    let (commands, outcomes) = match (&command.op, outcome) {
        (Op::Batch(batch), Outcome::Batch(outcomes)) => (batch.commands(), &outcomes[..]),
        _ => (core::slice::from_ref(command), core::slice::from_ref(outcome)),
    };
    commands.iter().zip(outcomes)
}

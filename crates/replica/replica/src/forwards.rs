//! Tells the requests that this node has forwarded when their home's copy of the command is executed here.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use types::command::ForwardId;
use types::fact::Fact;
use types::{Command, OrderKey, Outcome, Refusal, ReplicaId};

/// The outcome of a command, and the order key that its client is told.
pub type Learned = (Outcome, OrderKey);

/// The forwarded commands whose clients still wait. There is at most one for each write in flight.
#[derive(Default)]
pub struct Forwards {
    waiting: Mutex<BTreeMap<ForwardId, (ReplicaId, oneshot::Sender<Learned>)>>,
}

/// Receives the outcome of the home's copy, if that copy takes effect.
pub struct ForwardWatch<'a> {
    /// Receives what became of the write.
    pub learned: oneshot::Receiver<Learned>,
    forwards: &'a Forwards,
    id: ForwardId,
}

impl Forwards {
    /// Waits for the execution of a write that is forwarded to `home`.
    pub fn watch(&self, id: ForwardId, home: ReplicaId) -> ForwardWatch<'_> {
        let (sender, learned) = oneshot::channel();
        self.waiting.lock().insert(id, (home, sender));
        ForwardWatch { learned, forwards: self, id }
    }

    /// Reports the [`forward_ids`] of a command that was executed. Its changes must be visible already.
    pub(super) fn executed(&self, forwarded: &[(usize, ForwardId)], outcome: &Outcome, facts: &[Fact]) {
        for &(item, id) in forwarded {
            // Each put of a batch has one fact. Any other command is named by its first.
            let (outcome, fact) = (outcome.of_item(item), &facts[item]);
            if *outcome == Outcome::Refused(Refusal::Superseded) {
                continue;
            }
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

/// The parts of a command that were forwarded, by item.
pub(super) fn forward_ids(command: &Command) -> Vec<(usize, ForwardId)> {
    command.parts().iter().enumerate().filter_map(|(item, part)| Some((item, part.forwarded?))).collect()
}

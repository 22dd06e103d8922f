//! The commands in flight at the node that accepted them. Each is sent to the leader once per term and acknowledged
//! when it is executed *here*, so the response needs no extra message and clients read their own writes.
//!
//! Lost commands are proposed again, and none is executed twice. A leader accepts a command only in the term that it
//! was sent for, and accepts a node's commands only in the order of their IDs. Terms rise along the log. A pending
//! command therefore can no longer execute once this node has executed an entry of a later term, or one of its own
//! commands with a higher ID.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use dace::{Reconfig, Submission};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use types::limits::{IN_FLIGHT_LEN_MAX, IN_FLIGHT_MAX};
use types::{Command, CommandId, Incarnation, ReplicaId, SlotSet};

use super::order::Order;
use crate::error::WriteError;
use crate::group::inbox::Asker;

/// Who hears what becomes of a command.
pub(super) enum Reply {
    /// A client, once it is executed.
    Client(Asker),
    /// Who changes the members, for as long as that waits. It sees the epoch that begins.
    Change(oneshot::Sender<()>),
    Nobody,
}

/// A command that is to be handed to the leader.
pub(super) struct Held {
    submission: Submission,
    /// `None`: it is a Reconfig, or nothing.
    decoded: Option<Arc<(SlotSet, Command)>>,
    reply: Reply,
    since_ns: u64,
}

impl Held {
    pub(super) fn new(command: Command, submission: Submission, reply: Reply, since_ns: u64) -> Self {
        let decoded = Some(Arc::new((submission.slots.clone(), command)));
        Self { submission, decoded, reply, since_ns }
    }

    /// The next epoch, unless whoever wants it has given up.
    pub(super) fn change(next: &Reconfig, wanted: oneshot::Sender<()>, since_ns: u64) -> Self {
        let (salt, body) = (crate::host::keys::random(), bytes::Bytes::from(next.to_body()));
        let body_hash = types::journal::body_hash(&salt, &body);
        let submission = Submission { slots: SlotSet::All, salt, body, body_hash };
        Self { submission, decoded: None, reply: Reply::Change(wanted), since_ns }
    }

    /// Nothing: whatever was handed over before it and is not executed when it is, was lost.
    pub(super) fn fence(since_ns: u64) -> Self {
        let submission =
            Submission { slots: SlotSet::All, salt: [0; 32], body: bytes::Bytes::new(), body_hash: [0; 32] };
        Self { submission, decoded: None, reply: Reply::Nobody, since_ns }
    }

    fn refuse(self, error: WriteError) {
        if let Reply::Client(asker) = self.reply {
            // The receiver may be gone: its client went away.
            let _ = asker.send(Err(error));
        }
    }

    fn is_wanted(&self) -> bool {
        match &self.reply {
            Reply::Client(asker) => !asker.has_gone(),
            Reply::Change(wanted) => !wanted.is_closed(),
            Reply::Nobody => !self.submission.body.is_empty(),
        }
    }
}

#[derive(Default)]
struct Inner {
    counter: u64,
    /// To be handed over.
    held: VecDeque<Held>,
    /// Handed over, by the counter of its id, and in which term.
    waiting: BTreeMap<u64, (u64, Held)>,
    /// Bytes of both.
    len: usize,
}

/// See the file's documentation.
pub(super) struct Proposals {
    replica: ReplicaId,
    incarnation: Incarnation,
    inner: Mutex<Inner>,
}

impl Proposals {
    pub(super) fn new(replica: ReplicaId, incarnation: Incarnation) -> Self {
        Self { replica, incarnation, inner: Mutex::default() }
    }

    /// Takes a command in, or refuses it where too many are under way.
    pub(super) fn hold(&self, held: Held) {
        let mut inner = self.inner.lock();
        let count = inner.held.len() + inner.waiting.len();
        if count >= IN_FLIGHT_MAX || inner.len > IN_FLIGHT_LEN_MAX {
            drop(inner);
            return held.refuse(WriteError::SlowDown("too many commands are in flight"));
        }
        inner.len += held.submission.body.len();
        inner.held.push_back(held);
    }

    pub(super) fn has_held(&self) -> bool {
        !self.inner.lock().held.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        let inner = self.inner.lock();
        inner.held.is_empty() && inner.waiting.is_empty()
    }

    /// Since when the one waits that was handed over first.
    pub(super) fn oldest_ns(&self) -> Option<u64> {
        self.inner.lock().waiting.first_key_value().map(|(_, (_, held))| held.since_ns)
    }

    /// What is to be handed to the leader of a term now, in order.
    pub(super) fn hand_over(&self, term: u64) -> Vec<Order> {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        let mut orders = Vec::with_capacity(inner.held.len());
        for held in core::mem::take(&mut inner.held) {
            if !held.is_wanted() && !held.submission.body.is_empty() {
                inner.len -= held.submission.body.len();
                continue;
            }
            inner.counter += 1;
            let id = CommandId { replica: self.replica, incarnation: self.incarnation, counter: inner.counter };
            orders.push(Order::new(id, &held.submission, held.decoded.clone()));
            inner.waiting.insert(inner.counter, (term, held));
        }
        orders
    }

    /// A command was executed: who waits for it, if it was one of this node. What was handed over before it is proposed again.
    pub(super) fn executed(&self, term: u64, id: CommandId) -> Option<Asker> {
        if (id.replica, id.incarnation) != (self.replica, self.incarnation) {
            return None;
        }
        let mut inner = self.inner.lock();
        let found = inner.waiting.remove(&id.counter);
        inner.give_back(|counter, of| counter < id.counter && of <= term);
        let (_, held) = found?;
        inner.len -= held.submission.body.len();
        if let Reply::Client(asker) = held.reply { Some(asker) } else { None }
    }

    /// An entry of this term is executed here, and none of it was before.
    pub(super) fn begins(&self, term: u64) {
        self.inner.lock().give_back(|_, of| of < term);
    }

    /// The state of another member was installed: what came of the commands is not known here.
    pub(super) fn lose(&self) {
        let mut inner = self.inner.lock();
        let lost = core::mem::take(&mut inner.waiting);
        inner.len -= lost.values().map(|(_, held)| held.submission.body.len()).sum::<usize>();
        drop(inner);
        lost.into_values().for_each(|(_, held)| held.refuse(WriteError::TimedOut));
    }

    /// The node ends.
    pub(super) fn end(&self, held_error: &WriteError, waiting_error: &WriteError) {
        let Inner { held, waiting, .. } = core::mem::take(&mut *self.inner.lock());
        held.into_iter().for_each(|held| held.refuse(held_error.clone()));
        waiting.into_values().for_each(|(_, held)| held.refuse(waiting_error.clone()));
    }
}

impl Inner {
    /// Those come to nothing that were handed over so: they are to be handed over again.
    fn give_back(&mut self, is_lost: impl Fn(u64, u64) -> bool) {
        let lost: Vec<Held> = self
            .waiting
            .extract_if(.., |counter, (term, _)| is_lost(*counter, *term))
            .map(|(_, (_, held))| held)
            .collect();
        for held in lost.into_iter().rev() {
            if held.is_wanted() {
                self.held.push_front(held);
            } else {
                self.len -= held.submission.body.len();
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn proposals() -> Proposals {
        Proposals::new(ReplicaId(1), Incarnation(1))
    }

    fn held() -> Held {
        Held {
            submission: Submission { body: bytes::Bytes::from_static(b"x"), ..Held::fence(0).submission },
            ..Held::fence(0)
        }
    }

    fn counters(orders: &[Order]) -> Vec<u64> {
        orders.iter().map(|order| order.id.counter).collect()
    }

    #[test]
    fn what_a_later_command_has_passed_is_handed_over_again_under_a_new_id() {
        let proposals = proposals();
        (0..4).for_each(|_| proposals.hold(held()));
        let orders = proposals.hand_over(7);
        assert_eq!(counters(&orders), [1, 2, 3, 4]);
        proposals.executed(7, orders[0].id);
        assert!(!proposals.has_held());
        // The second was lost on its way.
        proposals.executed(7, orders[2].id);
        assert_eq!(counters(&proposals.hand_over(7)), [5]);
        proposals.executed(7, orders[3].id);
        assert!(!proposals.has_held(), "the one that was handed over again comes behind it");
        assert!(!proposals.is_empty());
    }

    #[test]
    fn what_an_earlier_leader_had_is_lost_once_a_later_one_speaks() {
        let proposals = proposals();
        proposals.hold(held());
        proposals.hand_over(7);
        proposals.hold(held());
        proposals.hand_over(8);
        proposals.begins(7);
        assert!(!proposals.has_held());
        proposals.begins(8);
        assert_eq!(counters(&proposals.hand_over(8)), [3]);
        proposals.hold(Held::fence(0));
        let fence = proposals.hand_over(8);
        proposals.executed(8, fence[0].id);
        assert_eq!(proposals.hand_over(9).len(), 2, "all but the fence itself");
    }

    #[test]
    fn no_more_are_under_way_than_there_may_be() {
        let proposals = proposals();
        (0..=IN_FLIGHT_MAX).for_each(|_| proposals.hold(held()));
        assert_eq!(proposals.hand_over(1).len(), IN_FLIGHT_MAX);
        proposals.hold(held());
        assert!(!proposals.has_held());
    }
}

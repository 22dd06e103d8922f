//! Commands of other members that were decoded and checked outside the loop, until they are executed.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::CheckedCommand;
use dace::Reconfig;
use types::{Command, CommandId, SlotSet, Timestamp};

use super::apply::decode;

/// The most bytes of prepared commands. Further ones are decoded when they are executed.
const LEN_MAX: usize = 32 << 20;
/// A command is dropped if it is not executed while the cut advances by one to two times this.
const SWEEP_INTERVAL_NS: u64 = 2_000_000_000;

/// The decoded and checked command of a proposal.
#[derive(Debug)]
pub struct Prepared {
    body: Bytes,
    slots: SlotSet,
    command: CheckedCommand,
}

impl Prepared {
    /// Decodes the body of a proposal and hashes its inline bodies. Any thread may call this. Returns `None` for a
    /// membership change and for a malformed body, which execution handles as usual.
    #[must_use]
    pub fn of(body: &Bytes) -> Option<Self> {
        if Reconfig::from_body(body).is_some() {
            return None;
        }
        let (slots, command) = decode(CommandId::default(), body).ok()?;
        Some(Self { body: body.clone(), slots, command: CheckedCommand::new(command) })
    }

    /// An estimate of the memory that it keeps allocated.
    fn held_len(&self) -> usize {
        self.body.len() + 2 * size_of::<Command>() * self.command.command().parts().len()
    }
}

/// The prepared commands of one replica.
#[derive(Default)]
pub(super) struct PreparedCommands {
    commands: BTreeMap<CommandId, Box<Waiting>>,
    len: usize,
    swept_at: Timestamp,
}

struct Waiting {
    prepared: Prepared,
    /// It was here at the last sweep.
    is_old: bool,
}

impl PreparedCommands {
    pub(super) fn insert(&mut self, id: CommandId, prepared: Prepared) {
        self.remove(id);
        let len = self.len + prepared.held_len();
        if len <= LEN_MAX {
            self.len = len;
            self.commands.insert(id, Box::new(Waiting { prepared, is_old: false }));
        }
    }

    fn remove(&mut self, id: CommandId) -> Option<Prepared> {
        let prepared = self.commands.remove(&id)?.prepared;
        self.len -= prepared.held_len();
        Some(prepared)
    }

    /// Removes a command, and returns it if it was made from the body that consensus has decided.
    pub(super) fn take(&mut self, id: CommandId, body: &Bytes) -> Option<(SlotSet, CheckedCommand)> {
        let prepared = self.remove(id)?;
        let is_same = core::ptr::eq(&prepared.body[..], &body[..]) || prepared.body == *body;
        is_same.then_some((prepared.slots, prepared.command))
    }

    /// Drops the commands that have waited too long. They were dropped with their epoch, or arrived again after their
    /// execution.
    pub(super) fn sweep(&mut self, cut: Timestamp) {
        if cut < self.swept_at.plus_ns(SWEEP_INTERVAL_NS) {
            return;
        }
        self.swept_at = cut;
        self.commands.retain(|_, waiting| !core::mem::replace(&mut waiting.is_old, true));
        self.len = self.commands.values().map(|waiting| waiting.prepared.held_len()).sum();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::Arc;

    use store::state::MemState;
    use types::command::{Batch, CreateBucket, PutObject};
    use types::object::Body;
    use types::state::Table;
    use types::{Epoch, Op, Outcome, Refusal};

    use super::*;
    use crate::Executed;
    use crate::executor::Executor;

    fn id(counter: u64) -> CommandId {
        CommandId { counter, ..CommandId::default() }
    }

    fn command(op: Op) -> Command {
        let principal = "tester".to_owned();
        Command {
            salt: [1; 32],
            principal,
            request: None,
            op,
            judged: Vec::new(),
            logic: 0,
            forwarded: None,
            deadline: None,
            in_flight: None,
            accepted: None,
        }
    }

    fn put(key: &str, len: usize, has_right_digest: bool) -> Command {
        let bytes = Bytes::from(vec![7; len]);
        let digest = if has_right_digest { *blake3::hash(&bytes).as_bytes() } else { [0; 32] };
        let (bucket, key, body) = ("photos".to_owned(), key.to_owned(), Body::Inline(bytes));
        command(Op::PutObject(PutObject { bucket, key, body, len: len as u64, digest, ..PutObject::default() }))
    }

    fn body_of(command: &Command) -> Bytes {
        driver::submission_with(command, command.encoded_len(), [2; 32], crate::sha256::body_hash).unwrap().body
    }

    /// Creates the bucket, and executes `body` with the command of `prepared` waiting under its id.
    fn execute(body: &Bytes, prepared: Option<&Bytes>) -> Arc<Executed> {
        let mut executor = Executor::new(Arc::new(MemState::new()), Timestamp::ZERO, Arc::default());
        let create = command(Op::CreateBucket(CreateBucket { bucket: "photos".to_owned(), ..CreateBucket::default() }));
        executor.execute(Epoch(1), (Timestamp(1), id(1)), &body_of(&create)).unwrap();
        if let Some(prepared) = prepared {
            executor.prepare(id(2), Prepared::of(prepared).unwrap());
        }
        executor.execute(Epoch(1), (Timestamp(2), id(2)), body).unwrap().0
    }

    #[test]
    fn preparation_changes_no_result_even_if_it_was_of_another_body() {
        let body = body_of(&Batch::command(vec![put("a", 100, true), put("b", 100, false), put("", 100, true)]));
        let expected = execute(&body, None);
        let Outcome::Batch(outcomes) = &expected.outcome else { panic!("not a batch") };
        assert!(matches!(outcomes[0], Outcome::Written(_)));
        assert_eq!(outcomes[1], Outcome::Refused(Refusal::Invalid("the digest is not that of the body".to_owned())));
        assert_eq!(outcomes[2], Outcome::Refused(Refusal::Invalid("a key has 1 to 1024 bytes".to_owned())));
        for prepared in [body.clone(), Bytes::copy_from_slice(&body), body_of(&put("other", 1, true))] {
            let found = execute(&body, Some(&prepared));
            assert_eq!(found.outcome, expected.outcome);
            assert_eq!((&found.writes, &found.facts), (&expected.writes, &expected.facts));
        }
        assert!(Prepared::of(&body.slice(..body.len() - 1)).is_none());
    }

    #[test]
    fn a_stored_body_is_a_slice_of_its_proposal_unless_most_of_that_is_unused() {
        for others_succeed in [true, false] {
            let puts = vec![put("a", 4000, true), put("b", 4000, others_succeed), put("c", 4000, others_succeed)];
            let body = body_of(&Batch::command(puts));
            let executed = execute(&body, None);
            let stored = executed.writes.iter().find(|write| write.table == Table::Bodies).unwrap();
            let is_slice = body.as_ptr_range().contains(&stored.value.as_ref().unwrap().as_ptr());
            assert_eq!(is_slice, others_succeed);
        }
    }

    #[test]
    fn commands_that_are_never_executed_are_bounded_and_dropped() {
        let (mut waiting, body) = (PreparedCommands::default(), body_of(&put("a", 100_000, true)));
        for counter in 0..400 {
            waiting.insert(id(counter), Prepared::of(&body).unwrap());
        }
        assert!(waiting.len <= LEN_MAX);
        assert!(waiting.take(id(399), &body).is_none());

        waiting.sweep(Timestamp(SWEEP_INTERVAL_NS));
        waiting.sweep(Timestamp(2 * SWEEP_INTERVAL_NS - 1));
        assert!(waiting.take(id(0), &body).is_some());
        waiting.insert(id(0), Prepared::of(&body).unwrap());
        waiting.sweep(Timestamp(2 * SWEEP_INTERVAL_NS));
        assert!(waiting.take(id(0), &body).is_some());
        assert_eq!((waiting.commands.len(), waiting.len), (0, 0));
    }
}

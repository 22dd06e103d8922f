//! The commands in a survivor's journals, with the objects and bodies that each of them names.

use std::collections::{BTreeSet, HashMap, HashSet};

use node::error::StartError;
use node::stopped::{Recovered, kept_command};
use store::journal::{Journal, KeptKind, Replayed, StoredBody, StoredRecord};
use types::command::{BodyInFlight, CopyObject};
use types::journal::decode_proposal;
use types::object::{Body, Placement, PlacementId};
use types::transaction::Operation;
use types::{Command, CommandId, GroupId, Op, Timestamp};

/// What a rescue needs to know of one command.
pub(super) struct Proposal {
    /// The timestamp that its coordinator proposed.
    pub(super) at: Timestamp,
    /// The latest deadline of its parts.
    pub(super) deadline: Option<Timestamp>,
    pub(super) in_flight: Option<BodyInFlight>,
    pub(super) bodies: Vec<Placement>,
    /// Objects as `s3://BUCKET/KEY`.
    pub(super) written: Vec<String>,
    read: Vec<String>,
}

impl Proposal {
    fn new(at: Timestamp, command: &Command) -> Self {
        let ops = || command.parts().iter().map(|part| &part.op);
        let name = |(bucket, key): (&str, &str)| format!("s3://{bucket}/{key}");
        Self {
            at,
            deadline: command.parts().iter().filter_map(|part| part.deadline).max(),
            in_flight: command.in_flight.as_deref().cloned(),
            bodies: ops().flat_map(placements).cloned().collect(),
            written: ops().flat_map(written_keys).map(name).collect(),
            read: ops().flat_map(read_keys).map(name).collect(),
        }
    }

    /// The objects that it writes or reads.
    pub(super) fn objects(&self) -> impl Iterator<Item = &String> {
        self.written.iter().chain(&self.read)
    }
}

#[derive(Default)]
pub(super) struct Proposals {
    commands: HashMap<CommandId, Proposal>,
    /// The last proposal that names each body.
    last_named: HashMap<PlacementId, Timestamp>,
}

impl Proposals {
    pub(super) fn read(recovered: &Recovered) -> Result<Self, StartError> {
        Self::of(recovered.journals.values().map(|(_, journal)| journal), recovered.group.group())
    }

    pub(super) fn of<'a>(journals: impl IntoIterator<Item = &'a Journal>, group: GroupId) -> Result<Self, StartError> {
        let mut proposals = Self::default();
        for journal in journals {
            for replayed in journal.reader().replay(group) {
                let record = match replayed.map_err(|error| StartError::Journal(error.to_string()))? {
                    Replayed::Said(StoredRecord { header, body: StoredBody::Present { bytes, .. }, .. }) => {
                        Some((header, bytes))
                    }
                    Replayed::Kept(kept) if kept.kind == KeptKind::COMMAND => {
                        kept_command(&kept.bytes).map(|command| (command.header, command.body))
                    }
                    _ => None,
                };
                let decode = |body: &[u8]| Command::from_bytes(&body[decode_proposal(body).ok()?.1..]).ok();
                if let Some((header, body)) = record
                    && let Some(command) = decode(&body)
                {
                    proposals.insert(header.id, Proposal::new(header.timestamp, &command));
                }
            }
        }
        Ok(proposals)
    }

    fn insert(&mut self, id: CommandId, proposal: Proposal) {
        for body in &proposal.bodies {
            self.last_named.entry(body.id).and_modify(|at| *at = proposal.at.max(*at)).or_insert(proposal.at);
        }
        self.commands.insert(id, proposal);
    }

    pub(super) fn get(&self, id: CommandId) -> Option<&Proposal> {
        self.commands.get(&id)
    }

    pub(super) fn into_commands(self) -> HashMap<CommandId, Proposal> {
        self.commands
    }

    /// Whether a later command names one of the same bodies. A coordinator repeats a write only if it has had no effect.
    pub(super) fn is_repeated(&self, proposal: &Proposal) -> bool {
        proposal.bodies.iter().any(|body| self.last_named.get(&body.id).is_some_and(|at| *at > proposal.at))
    }

    /// The objects that these commands write, and those that later copies and transactions derive from them.
    pub(super) fn objects_of(&self, ids: &BTreeSet<CommandId>) -> BTreeSet<String> {
        let mut in_order: Vec<_> = self.commands.iter().collect();
        in_order.sort_by_key(|(id, proposal)| (proposal.at, **id));
        let mut objects = HashSet::new();
        for (id, proposal) in in_order {
            if ids.contains(id) || proposal.read.iter().any(|object| objects.contains(object)) {
                objects.extend(&proposal.written);
            }
        }
        objects.into_iter().cloned().collect()
    }
}

fn written_keys(op: &Op) -> Vec<(&str, &str)> {
    match op {
        Op::DeleteObjects(delete) => delete.items.iter().map(|item| (&*delete.bucket, &*item.key)).collect(),
        Op::Transact(transact) => transact.operations.iter().map(Operation::key).collect(),
        _ => op.first_key().into_iter().collect(),
    }
}

/// The keys on which the write of another key depends.
fn read_keys(op: &Op) -> Vec<(&str, &str)> {
    match op {
        Op::CopyObject(copy) => vec![(&*copy.source.bucket, &*copy.source.key)],
        Op::Transact(transact) => transact.keys().collect(),
        _ => Vec::new(),
    }
}

fn placements(op: &Op) -> Vec<&Placement> {
    fn copied(copy: &CopyObject) -> Option<&Body> {
        copy.anew.as_ref().map(|anew| &anew.body)
    }
    let bodies: Vec<&Body> = match op {
        Op::PutObject(put) => vec![&put.body],
        Op::UploadPart(part) => vec![&part.body],
        Op::CopyObject(copy) => copied(copy).into_iter().collect(),
        Op::Transact(transact) => {
            let bodies = transact.operations.iter().filter_map(|operation| match operation {
                Operation::Put(put) => Some(&put.body),
                Operation::Copy(copy) => copied(copy),
                Operation::Delete { .. } => None,
            });
            bodies.collect()
        }
        _ => Vec::new(),
    };
    bodies
        .into_iter()
        .filter_map(|body| if let Body::Placed(placement) = body { Some(placement) } else { None })
        .collect()
}

#[cfg(test)]
mod tests {
    use types::command::{PutObject, Source};

    use super::*;

    fn id(counter: u64) -> CommandId {
        CommandId { counter, ..CommandId::default() }
    }

    fn put(key: &str) -> Op {
        Op::PutObject(PutObject { bucket: "b".to_owned(), key: key.to_owned(), ..PutObject::default() })
    }

    fn copy(from: &str, to: &str) -> Op {
        let source = Source { bucket: "b".to_owned(), key: from.to_owned(), ..Source::default() };
        Op::CopyObject(CopyObject { source, bucket: "b".to_owned(), key: to.to_owned(), ..CopyObject::default() })
    }

    /// The commands are numbered and timed from 0.
    fn proposals(ops: impl IntoIterator<Item = Op>) -> Proposals {
        let mut proposals = Proposals::default();
        for (at, op) in (0..).zip(ops) {
            let (principal, judged) = (String::new(), Vec::new());
            let command = Command {
                salt: [0; 32],
                principal,
                request: None,
                op,
                judged,
                logic: 0,
                forwarded: None,
                deadline: None,
                in_flight: None,
                accepted: None,
            };
            proposals.insert(id(at), Proposal::new(Timestamp(at), &command));
        }
        proposals
    }

    #[test]
    fn later_copies_of_a_doubtful_object_are_doubtful_too() {
        let all = proposals([
            copy("a", "before"),
            put("a"),
            put("other"),
            copy("a", "b"),
            copy("b", "c"),
            copy("other", "d"),
        ]);
        assert!(all.objects_of(&[id(1)].into()).iter().eq(["s3://b/a", "s3://b/b", "s3://b/c"]));
    }

    #[test]
    fn only_the_earlier_of_two_commands_with_one_body_was_repeated() {
        let large = |body: u8| {
            let placement = Placement { id: PlacementId([body; 16]), placed_at: Timestamp::ZERO, chunks: Vec::new() };
            Op::PutObject(PutObject { body: Body::Placed(placement), ..PutObject::default() })
        };
        let all = proposals([large(1), large(2), large(1)]);
        assert_eq!([0, 1, 2].map(|counter| all.is_repeated(&all.commands[&id(counter)])), [true, false, false]);
    }
}

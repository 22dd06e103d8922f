//! The commands in a survivor's journals, with the objects and bodies that each of them names.

use std::collections::{BTreeSet, HashMap, HashSet};

use node::error::StartError;
use node::stopped::{Recovered, kept_command};
use store::journal::{KeptKind, Replayed, StoredBody, StoredRecord};
use types::command::{BodyInFlight, CopyObject};
use types::journal::decode_proposal;
use types::object::{Body, Placement};
use types::transaction::Operation;
use types::{Command, CommandId, Op, Timestamp};

/// What a rescue needs to know of one command.
pub(super) struct Proposal {
    /// The timestamp that its coordinator proposed.
    pub(super) at: Timestamp,
    pub(super) in_flight: Option<BodyInFlight>,
    pub(super) bodies: Vec<Placement>,
    /// Objects as `s3://BUCKET/KEY`.
    written: Vec<String>,
    read: Vec<String>,
}

impl Proposal {
    fn new(at: Timestamp, command: &Command) -> Self {
        let ops = || command.parts().iter().map(|part| &part.op);
        let name = |(bucket, key): (&str, &str)| format!("s3://{bucket}/{key}");
        Self {
            at,
            in_flight: command.in_flight.as_deref().cloned(),
            bodies: ops().flat_map(placements).cloned().collect(),
            written: ops().flat_map(written_keys).map(name).collect(),
            read: ops().flat_map(read_keys).map(name).collect(),
        }
    }

    fn objects(&self) -> impl Iterator<Item = &String> {
        self.written.iter().chain(&self.read)
    }

    /// Whether it was proposed after `other`, and names one of the same objects.
    pub(super) fn follows(&self, other: &Self) -> bool {
        self.at > other.at && self.objects().any(|object| other.objects().any(|named| named == object))
    }
}

pub(super) struct Proposals(HashMap<CommandId, Proposal>);

impl Proposals {
    pub(super) fn read(recovered: &Recovered) -> Result<Self, StartError> {
        let mut proposals = HashMap::new();
        for (_, journal) in recovered.journals.values() {
            for replayed in journal.reader().replay(recovered.group.group()) {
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
        Ok(Self(proposals))
    }

    pub(super) fn get(&self, id: CommandId) -> Option<&Proposal> {
        self.0.get(&id)
    }

    /// Whether a later command names one of the same bodies. A coordinator repeats a write only if it has had no effect.
    pub(super) fn is_repeated(&self, proposal: &Proposal) -> bool {
        let is_shared = |body: &Placement| proposal.bodies.iter().any(|own| own.id == body.id);
        self.0.values().any(|other| other.at > proposal.at && other.bodies.iter().any(is_shared))
    }

    /// The objects that these commands write, and those that later copies and transactions derive from them.
    pub(super) fn objects_of(&self, ids: &BTreeSet<CommandId>) -> BTreeSet<String> {
        let mut in_order: Vec<_> = self.0.iter().collect();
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
    use types::object::PlacementId;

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
        let proposal = |(at, op)| {
            let (principal, judged) = (String::new(), Vec::new());
            let command = Command {
                salt: [0; 32],
                principal,
                request: None,
                op,
                judged,
                logic: 0,
                forwarded: None,
                in_flight: None,
            };
            (id(at), Proposal::new(Timestamp(at), &command))
        };
        Proposals((0..).zip(ops).map(proposal).collect())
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
        assert_eq!([0, 1, 2].map(|counter| all.is_repeated(&all.0[&id(counter)])), [true, false, false]);
    }
}

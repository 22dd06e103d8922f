//! Words kept: whatever honest replicas have said durably, no evidence can be made of it. The rules are those of the verifier
//! (`ledger::evidence`); that no two heads of the ledger contradict each other follows from equal blocks.

use std::collections::BTreeMap;

use ledger::evidence::broken_word;
use types::journal::{RecordHeader, RecordKind};
use types::{CommandId, Epoch, Incarnation};

use super::{Checked, Violation};

/// What each replica has said in each epoch.
#[derive(Default)]
pub(crate) struct Words {
    heard: BTreeMap<(usize, Epoch), Heard>,
    broken: Option<Box<Violation>>,
}

#[derive(Default)]
struct Heard {
    /// The last position.
    position: u64,
    /// Since the last start.
    life: Incarnation,
    said: BTreeMap<CommandId, Vec<RecordHeader>>,
}

impl Words {
    /// Up to which position a journal was heard.
    pub(crate) fn position(&self, replica: usize, epoch: Epoch) -> u64 {
        self.heard.get(&(replica, epoch)).map_or(0, |heard| heard.position)
    }

    /// These records are durable now, behind those before.
    pub(crate) fn hear<'a>(&mut self, replica: usize, epoch: Epoch, said: impl Iterator<Item = &'a RecordHeader>) {
        let heard = self.heard.entry((replica, epoch)).or_default();
        for header in said {
            heard.position = header.position;
            if header.kind == RecordKind::Open {
                (heard.life, heard.said) = (header.id.incarnation, BTreeMap::new());
            }
            // Promises speak of no command.
            if header.kind == RecordKind::Clock {
                continue;
            }
            let before = heard.said.entry(header.id).or_default();
            if let Some(breach) = before.iter().find_map(|earlier| broken_word(earlier, header))
                && self.broken.is_none()
            {
                let reason = format!("r{} is honest and convicted in life {}: {breach:?}", replica + 1, heard.life);
                self.broken = Some(Box::new(Violation { check: "word", reason }));
            }
            before.push(*header);
        }
    }

    /// Nobody could be convicted.
    pub(crate) fn kept(&self) -> Checked {
        self.broken.clone().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use types::{ReplicaId, Timestamp};

    use super::*;

    #[test]
    fn a_vote_that_is_given_twice_is_noticed() {
        let id = CommandId { replica: ReplicaId(2), incarnation: Incarnation(1), counter: 7 };
        let said = |kind, position, id, at| RecordHeader {
            kind,
            flags: 0,
            epoch: Epoch(1),
            position,
            id,
            timestamp: Timestamp(at),
            ballot: 0,
            aux: 0,
            body_len: 0,
            body_hash: [0; 32],
        };
        let open = |position, life| {
            let id = CommandId { replica: ReplicaId(1), incarnation: Incarnation(life), counter: 0 };
            said(RecordKind::Open, position, id, 1)
        };
        let mut words = Words::default();
        let first = [open(1, 1), said(RecordKind::Ack, 2, id, 5), open(3, 2), said(RecordKind::Ack, 4, id, 6)];
        words.hear(0, Epoch(1), first.iter());
        assert_eq!((words.kept(), words.position(0, Epoch(1))), (Ok(()), 4), "a start may have forgotten");
        words.hear(0, Epoch(1), [said(RecordKind::Ack, 5, id, 7)].iter());
        assert_eq!(words.kept().map_err(|violation| violation.check), Err("word"));
    }
}

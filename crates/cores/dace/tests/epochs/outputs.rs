//! Carries out and checks the outputs of a replica.

use dace::{Membership, Output, Reconfig, ReplicaOutput};
use types::journal::decode_proposal;
use types::{CommandId, Epoch, Timestamp};

use super::{Cluster, Executed, Item, Journal};

impl Cluster {
    pub(crate) fn drain(&mut self, r: u32) {
        while let Some(output) = self.replica(r).poll_output() {
            if let Some(trace) = &mut self.trace {
                trace.push((r, output.clone()));
            }
            let node = self.nodes.get_mut(&r).expect("a replica");
            match output {
                ReplicaOutput::Core { epoch, output } => self.handle(r, epoch, output),
                ReplicaOutput::Begin { membership } => {
                    let journal = Journal { membership, items: Vec::new(), base: None, durable: 0 };
                    node.journals.insert(journal.membership.epoch, journal);
                }
                ReplicaOutput::Over { epoch } => node.over = epoch,
                ReplicaOutput::Closed { epoch } => drop(node.journals.remove(&epoch)),
                ReplicaOutput::Removed => node.removed = true,
            }
        }
    }

    fn handle(&mut self, r: u32, epoch: Epoch, output: Output) {
        let node = self.nodes.get_mut(&r).expect("a replica");
        match output {
            Output::Append(record) => {
                assert_eq!(record.header.epoch, epoch, "a record names its epoch");
                node.journals.get_mut(&epoch).expect("its journal has begun").items.push(Item::Said(record));
            }
            Output::Keep(kept) => {
                node.journals.get_mut(&epoch).expect("its journal has begun").items.push(Item::Kept(kept));
            }
            Output::Execute { timestamp, id, body, .. } => self.execute(r, epoch, timestamp, id, &body),
            Output::Cut { timestamp } => self.cut(r, timestamp),
            Output::Send { to, message } => self.messages.push_back((r, to.0, epoch, message)),
            Output::ReadReady { read } | Output::LeasedReady { read } => {
                node.reads.push(((epoch, read), node.executed.len()));
            }
            Output::ReadContended { read } | Output::LeasedContended { read } | Output::ReadAgain { read } => {
                node.again.push((epoch, read));
            }
            // A driver counts the pending commands by slot, so each must be reported once and settled once.
            Output::Pends { id, .. } => assert!(node.pending.insert((epoch, id)), "{id} pends at r{r} already"),
            Output::Settles { id, .. } => assert!(node.pending.remove(&(epoch, id)), "{id} did not pend at r{r}"),
            Output::Void { id } => {
                assert!(!self.decided.contains_key(&id), "r{r} says that {id} is void, and it was executed");
                node.voids.push(id);
                self.voided.insert(id);
            }
            Output::Covered { id } => drop(self.covered.insert(id)),
            Output::WantSnapshot { cut } => node.wants = node.wants.max(Some(cut)),
            Output::Lease { .. } => {}
            Output::Ended { .. } => unreachable!("the replica takes it"),
        }
    }

    fn execute(&mut self, r: u32, epoch: Epoch, timestamp: Timestamp, id: CommandId, body: &[u8]) {
        let node = self.nodes.get_mut(&r).expect("a replica");
        let membership = node.membership.clone().expect("it has a state");
        assert_eq!(membership.epoch, epoch, "r{r} executes {id} of epoch {epoch} in a state of another epoch");
        assert!(!self.voided.contains(&id), "r{r} executes {id}, which was void");
        let decided = *self.decided.entry(id).or_insert((timestamp, epoch));
        assert_eq!(decided, (timestamp, epoch), "one timestamp per command: {id} at r{r}");
        let begins = membership.entry.map_or(Timestamp::ZERO, |entry| entry.at);
        let last = node.cuts.last().copied().unwrap_or(Timestamp::ZERO).max(begins);
        assert!(timestamp > last, "r{r} executes {id} at {timestamp}, at or below {last}");
        let (slots, _) = decode_proposal(body).expect("a command");
        let met = node.executed.iter().rev().take(200).find(|other| self.slots[&other.id].meets(&slots));
        assert!(met.is_none_or(|other| (other.timestamp, other.id) < (timestamp, id)), "r{r}: {id} out of order");
        node.executed.push(Executed { timestamp, id, epoch });
        if node.own.contains(&id) {
            self.acked.insert(id);
        }
        if let Some(next) = Reconfig::from_body(body) {
            let entry = dace::Entry { reconfig: id, at: timestamp };
            let Reconfig { members, f, logic, arbiters } = next;
            node.membership =
                Some(Membership { epoch: Epoch(epoch.0 + 1), members, f, logic, entry: Some(entry), arbiters });
        }
    }

    fn cut(&mut self, r: u32, cut: Timestamp) {
        let node = self.nodes.get_mut(&r).expect("a replica");
        let before = node.cuts.last().copied().unwrap_or(Timestamp::ZERO);
        assert!(cut > before, "cuts rise at r{r}: {cut} after {before}");
        node.cuts.push(cut);
        let within = |other: &&Executed| other.timestamp > before && other.timestamp <= cut;
        let mut block: Vec<&Executed> = node.executed.iter().filter(within).collect();
        block.sort();
        let block: (Timestamp, Vec<CommandId>) = (before, block.into_iter().map(|executed| executed.id).collect());
        let first = self.blocks.entry(cut).or_insert_with(|| block.clone());
        assert_eq!(*first, block, "r{r} cuts another block at {cut}");
    }
}

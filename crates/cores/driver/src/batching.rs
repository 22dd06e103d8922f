//! Chooses which of the writes that have queued up share a proposal (`docs/internals/consensus.md`, "Batches").

use std::collections::BTreeMap;

use types::command::Batch;
use types::versions::LOGIC_WITH_BATCHED_DELETES;
use types::{Command, Op};

use crate::leases::Leases;

/// The largest encoded command that joins a batch, in bytes. For larger ones the body costs more than the records.
const COMMAND_LEN_MAX: usize = 16 * 1024;

/// The bucket and the key of a command that may join a batch. `len` is the command's encoded length.
#[must_use]
pub fn small_write(command: &Command, len: usize) -> Option<(&str, &str)> {
    let is_known = matches!(command.op, Op::PutObject(_)) || command.logic >= LOGIC_WITH_BATCHED_DELETES;
    let may_join = is_known && Batch::takes(&command.op) && len <= COMMAND_LEN_MAX && command.in_flight.is_none();
    command.op.first_key().filter(|_| may_join)
}

/// The writes that may share a proposal: those of one key range, so that none waits for the lease holders of another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct BatchGroup(Option<usize>);

/// The group of a command with this encoded length, if it may join a batch.
pub(crate) fn group(command: &Command, len: usize, leases: &Leases) -> Option<BatchGroup> {
    small_write(command, len).map(|(bucket, key)| BatchGroup(leases.innermost_zone(bucket, key)))
}

/// Splits queued writes into proposals.
pub(crate) fn proposals<W>(writes: Vec<W>, group_of: impl Fn(&W) -> Option<BatchGroup>) -> Vec<Vec<W>> {
    let mut proposals: Vec<Vec<W>> = Vec::new();
    // By key range: the index of the proposal that takes its next put.
    let mut open = BTreeMap::new();
    for write in writes {
        let mut index = proposals.len();
        if let Some(group) = group_of(&write) {
            let open = open.entry(group).or_insert(index);
            if proposals.get(*open).is_some_and(|batch| batch.len() == Batch::LEN_MAX) {
                *open = index;
            }
            index = *open;
        }
        match proposals.get_mut(index) {
            Some(batch) => batch.push(write),
            None => proposals.push(vec![write]),
        }
    }
    proposals
}

#[cfg(test)]
mod tests {
    use types::ReplicaId;
    use types::command::{DeleteItem, DeleteObjects, Holders, PutObject, PutZone};

    use super::*;

    /// The keys of each proposal. `-` stands for a barrier, and keys that begin with `big` have large bodies.
    fn split(keys: &[&str]) -> Vec<String> {
        let leases = Leases::default();
        let zone = PutZone { zone: "bucket/leased/".to_owned(), holders: Holders::Everyone, home: None };
        leases.set_zones(vec![zone], crate::leases::Holding::Combined(ReplicaId(1)), 0);
        let write = |key: &&str| {
            let put = PutObject { bucket: "bucket".to_owned(), key: (*key).to_owned(), ..PutObject::default() };
            let op = if *key == "-" { Op::Barrier } else { Op::PutObject(put) };
            let command = Command {
                salt: [0; 32],
                principal: String::new(),
                request: None,
                op,
                logic: 5,
                judged: vec![],
                forwarded: None,
                deadline: None,
                in_flight: None,
                accepted: None,
            };
            ((*key).to_owned(), command)
        };
        let proposals = proposals(keys.iter().map(write).collect(), |(key, command)| {
            group(command, COMMAND_LEN_MAX + usize::from(key.starts_with("big")), &leases)
        });
        proposals
            .iter()
            .map(|writes| writes.iter().map(|(key, _)| key.as_str()).collect::<Vec<_>>().join(" "))
            .collect()
    }

    #[test]
    fn puts_that_wait_together_share_a_proposal() {
        assert_eq!(split(&["a", "b"]), ["a b"]);
        assert_eq!(split(&["a", "b", "c", "a"]), ["a b c a"]);
    }

    #[test]
    fn only_small_puts_of_one_key_range_share_a_proposal() {
        let keys = ["a", "leased/a", "-", "big", "b", "leased/b"];
        assert_eq!(split(&keys), ["a b", "leased/a leased/b", "-", "big"]);
    }

    #[test]
    fn a_delete_joins_a_batch_if_it_has_one_key_and_every_member_knows_that() {
        let joins = |keys: usize, logic: u32| {
            let items = vec![DeleteItem { key: "a".to_owned(), ..DeleteItem::default() }; keys];
            let op = Op::DeleteObjects(DeleteObjects { bucket: "bucket".to_owned(), items });
            let (principal, judged) = (String::new(), Vec::new());
            let command = Command {
                salt: [0; 32],
                principal,
                request: None,
                op,
                logic,
                judged,
                forwarded: None,
                deadline: None,
                in_flight: None,
                accepted: None,
            };
            small_write(&command, 100).is_some()
        };
        assert_eq!([joins(1, 8), joins(1, 7), joins(2, 8), joins(0, 8)], [true, false, false, false]);
    }

    #[test]
    fn a_full_batch_is_followed_by_another() {
        let lens: Vec<usize> = split(&["a"; 130]).iter().map(|keys| keys.split(' ').count()).collect();
        assert_eq!(lens, [64, 64, 2]);
    }
}

//! A state machine that counts its work on a state which, like an LSM tree before a compaction, keeps a tombstone for each deleted row.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::{CheckedCommand, StateMachine};
use types::command::RequestToken;
use types::state::{ReadError, StateRead, Table, Visit};
use types::{Command, Op, Outcome, Timestamp};

use super::{World, command_id};

pub struct Metered {
    pub state: Tombstoned,
    pub now: Timestamp,
    counter: u64,
    machine: StateMachine,
}

#[derive(Default)]
pub struct Tombstoned {
    rows: BTreeMap<(Table, Bytes), Option<Bytes>>,
    steps: Cell<usize>,
}

impl Metered {
    /// Continues from the state of a world.
    pub fn new(world: &World) -> Self {
        let mut state = Tombstoned::default();
        for (table, rows) in &world.state.rows {
            state.rows.extend(rows.iter().map(|(key, value)| ((*table, key.clone()), Some(value.clone()))));
        }
        Self { state, now: world.now, counter: world.counter, machine: StateMachine::default() }
    }

    /// The steps since the last call. Each lookup, seek, row or tombstone that a scan passes, and write is one, and so is each KiB.
    pub fn take_steps(&mut self) -> usize {
        self.state.steps.take()
    }

    /// Reads the state without counting.
    pub fn read<T>(&self, read: impl FnOnce(&dyn StateRead) -> T) -> T {
        let steps = self.state.steps.get();
        let found = read(&self.state);
        self.state.steps.set(steps);
        found
    }

    /// Executes a client's command, which has a request ID and a time of acceptance.
    pub fn try_run(&mut self, op: Op) -> Outcome {
        (self.now, self.counter) = (self.now.plus_ns(1_000_000), self.counter + 1);
        let request = Some(RequestToken { id: self.counter.to_string(), digest: [1; 32] });
        let command = CheckedCommand::new(Command { accepted: Some(self.now), ..World::empty().command(op, request) });
        let (done, _) = self.machine.execute(&self.state, self.now, command_id(self.counter), command).unwrap();
        for write in done.writes {
            self.state.count(write.value.as_deref());
            self.state.rows.insert((write.table, write.key), write.value);
        }
        done.outcome
    }

    /// The same for a command that must succeed.
    pub fn run(&mut self, op: Op) -> Outcome {
        let outcome = self.try_run(op);
        match &outcome {
            Outcome::Refused(_) | Outcome::Aborted(_) => panic!("{outcome:?}"),
            Outcome::Deleted(results) => assert_eq!(results.iter().find(|result| result.refused.is_some()), None),
            _ => {}
        }
        outcome
    }
}

impl Tombstoned {
    fn count(&self, value: Option<&[u8]>) {
        self.steps.set(self.steps.get() + 1 + value.map_or(0, |value| value.len() / 1024));
    }
}

impl StateRead for Tombstoned {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let value = self.rows.get(&(table, Bytes::copy_from_slice(key))).cloned().flatten();
        self.count(value.as_deref());
        Ok(value)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        self.count(None);
        let rows = self.rows.range((table, Bytes::copy_from_slice(start))..);
        for ((_, key), value) in
            rows.take_while(|((of, key), _)| *of == table && (end.is_empty() || key.as_ref() < end))
        {
            self.count(value.as_deref());
            if value.as_ref().is_some_and(|value| visit(key, value).is_break()) {
                break;
            }
        }
        Ok(())
    }
}

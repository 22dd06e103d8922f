//! Records the catalog rows that a command reads, so that the sealer need not read the replaced values again.

use core::cell::RefCell;
use core::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;
use types::arena::Arena;
use types::state::{ReadError, StateRead, Table, Visit, Write};

/// The most reads that are recorded for one command.
const READS_MAX: usize = 2048;
/// The longest value that is kept until its block is sealed.
const VALUE_LEN_MAX: usize = 1024;

/// What a catalog row held just before a command wrote it.
#[derive(Clone, Debug)]
pub(super) enum OldValue {
    /// The sealer must read it.
    Unknown,
    /// `None` if the row did not exist.
    Known(Option<Bytes>),
}

/// One for each catalog row that a command writes, in the order of its writes.
pub(super) type OldValues = SmallVec<OldValue, 1>;

/// The reads of the current command.
#[derive(Default)]
pub(super) struct ReadLog {
    /// All keys, concatenated.
    keys: Vec<u8>,
    /// The position of each key, and the value.
    reads: Vec<(Range<usize>, Option<Bytes>)>,
    arena: Arena,
}

impl ReadLog {
    /// Begins a command, and returns the state that it must read.
    pub(super) fn record<'a>(&'a mut self, state: &'a dyn StateRead) -> Recording<'a> {
        self.keys.clear();
        self.reads.clear();
        Recording { state, log: RefCell::new(self) }
    }

    /// Ends the command. Its `writes` are sorted by table and key, so those of the catalog come first.
    pub(super) fn old_values(&mut self, writes: &[Write]) -> OldValues {
        let writes = &writes[..writes.partition_point(|write| write.table == Table::Catalog)];
        let mut old_values = std::iter::repeat_n(OldValue::Unknown, writes.len()).collect::<OldValues>();
        for (key, value) in self.reads.drain(..) {
            let key = &self.keys[key];
            if let Ok(at) = writes.binary_search_by(|write| write.key[..].cmp(key)) {
                // A copy, because the value is a slice of a block of the store.
                old_values[at] = OldValue::Known(value.map(|value| self.arena.copy(&value)));
            }
        }
        old_values
    }

    fn push(&mut self, key: &[u8], value: Option<&Bytes>) {
        if self.reads.len() < READS_MAX && value.is_none_or(|value| value.len() <= VALUE_LEN_MAX) {
            let start = self.keys.len();
            self.keys.extend_from_slice(key);
            self.reads.push((start..self.keys.len(), value.cloned()));
        }
    }
}

/// A state whose point reads of the catalog are recorded. It does not contain the changes of the running command.
pub(super) struct Recording<'a> {
    state: &'a dyn StateRead,
    log: RefCell<&'a mut ReadLog>,
}

impl StateRead for Recording<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let value = self.state.get(table, key)?;
        if table == Table::Catalog {
            self.log.borrow_mut().push(key, value.as_ref());
        }
        Ok(value)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        self.state.scan(table, start, end, visit)
    }
}

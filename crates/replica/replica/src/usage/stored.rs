//! The usage of buckets as rows of the stored state, so that a start need not count objects (`docs/internals/formats/state.md`).
//!
//! The rows are written in the batch that changes the objects, so they are exact after any crash. They are local to this
//! node, and valid only if the seal marker says so.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use types::state::{ReadError, StateRead, Table, Write};

use super::{Meter, State, Totals, Usage};

/// Begins the key of every row, and sorts after the keys of all ledger entries.
const PREFIX: &[u8] = b"\xffusage/";
/// The first key after those.
const END: &[u8] = b"\xffusage0";

impl State {
    /// Each set of totals, with what precedes the bucket's name in its keys: nothing, or a word and a slash.
    fn sets(&mut self) -> [(&'static str, &mut Totals); 2] {
        // All fields are named, so that new totals cannot be left out of the stored state.
        let Self { round: _, is_counted: _, is_stored: _, totals, retained } = self;
        [("", totals), ("retained/", retained)]
    }
}

impl Meter {
    /// Takes the totals from a state whose marker says that it has them. After an error, the state is counted instead.
    pub fn load(&self, stored: &(impl StateRead + ?Sized)) -> Result<(), ReadError> {
        let (mut rows, mut is_valid) = (BTreeMap::new(), true);
        stored.scan(Table::Ledger, PREFIX, END, &mut |key, value| {
            let row = decode(key, value);
            is_valid &= row.is_some();
            rows.extend(row);
            ControlFlow::Continue(())
        })?;
        if !is_valid {
            return Err(ReadError("a row of bucket usage is malformed".to_owned()));
        }
        let mut state = self.state.lock();
        *state = State { round: state.round + 1, is_counted: true, is_stored: true, ..State::default() };
        for (set, totals) in state.sets() {
            for (name, usage) in &rows {
                if let Some(bucket) = name.strip_prefix(set).filter(|bucket| !bucket.contains('/')) {
                    totals.0.insert(bucket.to_owned(), *usage);
                }
            }
        }
        Ok(())
    }

    /// The rows for the sealer's next batch, after all its changes were recorded. Without `may_begin`, a state that has no
    /// valid rows gets none.
    pub(crate) fn take_rows(
        &self,
        stored: &(impl StateRead + ?Sized),
        may_begin: bool,
    ) -> Result<Vec<Write>, ReadError> {
        let mut state = self.state.lock();
        let (is_stored, mut rows) = (state.is_stored, BTreeMap::new());
        let begins = !is_stored && state.is_counted && may_begin;
        if begins {
            // Rows that were left under a marker without the flag may name buckets that are empty by now.
            stored.scan(Table::Ledger, PREFIX, END, &mut |key, _| {
                rows.insert(Bytes::copy_from_slice(key), None);
                ControlFlow::Continue(())
            })?;
        }
        for (set, totals) in state.sets() {
            let changed = std::mem::take(&mut totals.1);
            for bucket in
                changed.iter().filter(|_| is_stored).chain(begins.then(|| totals.0.keys()).into_iter().flatten())
            {
                let write = row(&format!("{set}{bucket}"), totals.0.get(bucket).copied());
                rows.insert(write.key, write.value);
            }
        }
        state.is_stored |= begins;
        Ok(rows.into_iter().map(|(key, value)| Write { table: Table::Ledger, key, value }).collect())
    }

    /// Whether the state has valid rows once those of `Meter::take_rows` are applied.
    pub fn is_stored(&self) -> bool {
        self.state.lock().is_stored
    }
}

/// The name in the key and the usage, if this is a well-formed row of usage.
pub fn decode(key: &[u8], value: &[u8]) -> Option<(String, Usage)> {
    let name = std::str::from_utf8(key.strip_prefix(PREFIX)?).ok()?;
    let (objects, bytes) = minicbor::decode::<(u64, u64)>(value).ok()?;
    Some((name.to_owned(), Usage { objects, bytes }))
}

fn row(name: &str, usage: Option<Usage>) -> Write {
    let encode = |Usage { objects, bytes }| {
        let mut value = Vec::new();
        minicbor::encode((objects, bytes), &mut value).expect("encoding into a vector cannot fail");
        Bytes::from(value)
    };
    Write { table: Table::Ledger, key: [PREFIX, name.as_bytes()].concat().into(), value: usage.map(encode) }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use store::state::{MemState, State as _, StateBatch};

    use super::*;

    fn counted(buckets: &[(&str, u64)]) -> Meter {
        let (meter, mut totals) = (Meter::default(), Totals::default());
        for (bucket, bytes) in buckets {
            totals.add(bucket, Usage { objects: 1, bytes: *bytes });
        }
        meter.finish_count(meter.reset(), &totals, &Totals::default());
        meter
    }

    /// Returns the number of rows written.
    fn store(meter: &Meter, state: &MemState, may_begin: bool) -> usize {
        let writes = meter.take_rows(state, may_begin).unwrap();
        let count = writes.len();
        state.apply(StateBatch { writes, applied: Vec::new() }).unwrap();
        count
    }

    fn loaded(state: &MemState, bucket: &str) -> Usage {
        let meter = Meter::default();
        meter.load(state).unwrap();
        meter.of(bucket).unwrap()
    }

    #[test]
    fn a_row_has_the_documented_bytes() {
        let write = row("photos", Some(Usage { objects: 2, bytes: 1000 }));
        assert_eq!(hex::encode(&write.key), "ff75736167652f70686f746f73");
        assert_eq!(hex::encode(write.value.unwrap()), "82021903e8");
    }

    #[test]
    fn nothing_is_stored_before_the_count_or_the_cluster_version() {
        let state = MemState::new();
        for (meter, may_begin) in [(Meter::default(), true), (counted(&[("a", 1)]), false)] {
            assert_eq!(store(&meter, &state, may_begin), 0);
            assert!(!meter.is_stored());
        }
    }

    #[test]
    fn a_batch_writes_only_the_buckets_that_changed() {
        let (state, meter) = (MemState::new(), counted(&[("a", 1), ("b", 2)]));
        assert_eq!([store(&meter, &state, true), store(&meter, &state, true)], [2, 0]);
        meter.state.lock().totals.add("b", Usage { objects: 1, bytes: 5 });
        assert_eq!(store(&meter, &state, false), 1);
        assert_eq!(loaded(&state, "a"), Usage { objects: 1, bytes: 1 });
        assert_eq!(loaded(&state, "b"), Usage { objects: 2, bytes: 7 });
    }

    #[test]
    fn retained_bytes_are_stored_beside_a_bucket_named_retained() {
        let (state, meter) = (MemState::new(), counted(&[("a", 1), ("retained", 2)]));
        meter.state.lock().retained.add("a", Usage { objects: 3, bytes: 30 });
        store(&meter, &state, true);
        let restarted = Meter::default();
        restarted.load(&state).unwrap();
        assert_eq!(restarted.retained("a"), Some(Usage { objects: 3, bytes: 30 }));
        assert_eq!(restarted.of("a"), Some(Usage { objects: 1, bytes: 1 }));
        assert_eq!(restarted.of("retained"), Some(Usage { objects: 1, bytes: 2 }));
    }

    #[test]
    fn a_new_count_replaces_all_rows() {
        let state = MemState::new();
        store(&counted(&[("emptied", 1), ("kept", 2)]), &state, true);
        store(&counted(&[("kept", 3)]), &state, true);
        assert_eq!(loaded(&state, "emptied"), Usage::default());
        assert_eq!(loaded(&state, "kept"), Usage { objects: 1, bytes: 3 });
    }

    #[test]
    fn a_malformed_row_leaves_the_state_to_be_counted() {
        let (state, meter) = (MemState::new(), Meter::default());
        let write = Write { value: Some(Bytes::from_static(b"\xff")), ..row("a", None) };
        state.apply(StateBatch { writes: vec![write], applied: Vec::new() }).unwrap();
        assert!(meter.load(&state).is_err());
        assert!(!meter.is_counted());
    }
}

//! The KMS keys that the stored state needs, kept current by the sealer and stored with each batch (`docs/internals/formats/state.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use catalog::usage::keys::{self, Need, Needs, Place};
use parking_lot::Mutex;
use types::state::{ReadError, StateRead, Table, Write};

/// Begins the key of every row, and sorts after the keys of all ledger entries.
const PREFIX: &[u8] = b"\xffkms/";
/// The first key after those.
const END: &[u8] = b"\xffkms0";

/// The totals of [`catalog::usage::keys`].
#[derive(Default)]
pub struct KeyMeter(Mutex<State>);

#[derive(Default)]
struct State {
    /// Rises whenever a count becomes useless.
    round: u64,
    /// `None` until the state has been counted.
    totals: Option<Needs>,
    /// What has changed since the snapshot of the running count, and the totals from which something was removed.
    since_snapshot: Option<(Needs, BTreeSet<Place>)>,
    /// The totals that have changed since the sealer's last batch.
    changed: BTreeSet<Place>,
    /// The rows in the stored state are the totals as of that batch.
    is_stored: bool,
}

impl KeyMeter {
    /// Reads the totals; `None` until the state has been counted. The sealer waits meanwhile.
    pub fn read<T>(&self, read: impl FnOnce(&Needs) -> T) -> Option<T> {
        self.0.lock().totals.as_ref().map(read)
    }

    /// Begins a count of a snapshot that is taken between the same two batches. Known totals stay in use until it ends.
    pub fn begin_count(&self) -> u64 {
        let mut state = self.0.lock();
        state.since_snapshot = Some(Default::default());
        state.round += 1;
        state.round
    }

    /// Replaces the totals by the count of that snapshot and the changes since.
    pub fn finish_count(&self, round: u64, mut counted: Needs) {
        let state = &mut *self.0.lock();
        let Some((changes, reduced)) = state.since_snapshot.take_if(|_| state.round == round) else { return };
        counted.merge(&changes);
        for (_, need) in counted.0.iter_mut().filter(|(place, _)| reduced.contains(place)) {
            (need.oldest.may_be_gone, need.newest.may_be_gone) = (true, true);
        }
        (state.totals, state.is_stored) = (Some(counted), false);
    }

    /// Takes the totals from a state whose marker says that it has them. After an error, the state is counted instead.
    pub(crate) fn load(&self, stored: &(impl StateRead + ?Sized)) -> Result<(), ReadError> {
        let mut rows = Vec::new();
        stored.scan(Table::Ledger, PREFIX, END, &mut |key, value| {
            rows.push(decode(key, value));
            ControlFlow::Continue(())
        })?;
        let totals: Option<_> = rows.into_iter().collect();
        let totals = totals.ok_or_else(|| ReadError("a row of needed KMS keys is malformed".to_owned()))?;
        let mut state = self.0.lock();
        *state = State { round: state.round + 1, totals: Some(Needs(totals)), is_stored: true, ..State::default() };
        Ok(())
    }

    /// The rows for the sealer's next batch. Without `may_begin`, a state that has no valid rows gets none.
    pub(crate) fn take_rows(
        &self,
        stored: &(impl StateRead + ?Sized),
        may_begin: bool,
    ) -> Result<Vec<Write>, ReadError> {
        let state = &mut *self.0.lock();
        let (mut changed, mut rows) = (std::mem::take(&mut state.changed), BTreeMap::new());
        let Some(totals) = state.totals.as_ref().filter(|_| state.is_stored || may_begin) else {
            return Ok(Vec::new());
        };
        if !state.is_stored {
            stored.scan(Table::Ledger, PREFIX, END, &mut |key, _| {
                rows.insert(Bytes::copy_from_slice(key), None);
                ControlFlow::Continue(())
            })?;
            changed = totals.0.keys().cloned().collect();
        }
        rows.extend(
            changed.iter().map(|place| (encode(PREFIX, place), totals.0.get(place).map(|need| encode(&[], need)))),
        );
        state.is_stored = true;
        Ok(rows.into_iter().map(|(key, value)| Write { table: Table::Ledger, key, value }).collect())
    }

    /// Whether the state has valid rows once those of `take_rows` are applied.
    pub(crate) fn is_stored(&self) -> bool {
        self.0.lock().is_stored
    }

    pub(super) fn record(&self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) {
        let removed = old.and_then(|value| keys::of_removed_row(key, value));
        for (place, need) in removed.into_iter().chain(new.and_then(|value| keys::of_row(key, value))) {
            let state = &mut *self.0.lock();
            if let Some((changes, reduced)) = &mut state.since_snapshot {
                reduced.extend(need.oldest.may_be_gone.then(|| place.clone()));
                changes.add(place.clone(), &need);
            }
            if let Some(totals) = &mut state.totals {
                totals.add(place.clone(), &need);
                state.changed.insert(place);
            }
        }
    }

    pub(super) fn reset(&self) {
        let mut state = self.0.lock();
        *state = State { round: state.round + 1, ..State::default() };
    }
}

/// The total in a row, if this is a well-formed row of needed keys.
pub fn decode(key: &[u8], value: &[u8]) -> Option<(Place, Need)> {
    minicbor::decode(key.strip_prefix(PREFIX)?).ok().zip(minicbor::decode(value).ok())
}

fn encode(prefix: &[u8], value: &impl minicbor::Encode<()>) -> Bytes {
    let mut bytes = prefix.to_vec();
    minicbor::encode(value, &mut bytes).expect("encoding into a vector cannot fail");
    bytes.into()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use catalog::rows::{BodyAt, ObjectRow, ROW_VERSION};
    use store::state::{MemState, State as _, StateBatch};
    use types::attributes::Attributes;
    use types::kms::{Envelope, Scope};
    use types::object::Metadata;
    use types::{OrderKey, Timestamp};

    use super::*;

    const KEY: &[u8] = b"ob\0k";

    fn version(written: u64, wrapped: &'static str) -> Vec<u8> {
        let scope = Scope { name: "k".to_owned(), bucket: "b".to_owned(), ..Scope::default() };
        let kms = Some(Box::new(Envelope { scope, wrapped: wrapped.into(), bucket_key: false }));
        let row = ObjectRow {
            order: OrderKey { timestamp: Timestamp(written), ..OrderKey::default() },
            null: false,
            marker: false,
            len: 0,
            digest: [0; 32],
            md5: [0; 16],
            parts: 0,
            checksum: None,
            metadata: Metadata::default(),
            body: BodyAt::Nothing,
            null_below: None,
            attributes: Attributes { kms, ..Attributes::default() },
            encrypted: true,
            sealed_key: None,
            restored: None,
        };
        encode(&[ROW_VERSION], &row).to_vec()
    }

    fn counted(rows: &[Vec<u8>]) -> Needs {
        let mut needs = Needs::default();
        rows.iter().filter_map(|row| keys::of_row(KEY, row)).for_each(|(place, need)| needs.add(place, &need));
        needs
    }

    fn store(meter: &KeyMeter, state: &MemState, may_begin: bool) -> Vec<Write> {
        let writes = meter.take_rows(state, may_begin).unwrap();
        state.apply(StateBatch { writes: writes.clone(), applied: Vec::new() }).unwrap();
        writes
    }

    fn versions(meter: &KeyMeter) -> Option<Vec<(Option<u64>, u64)>> {
        meter.read(|needs| needs.0.iter().map(|((_, key), need)| (key.version, need.versions)).collect())
    }

    #[test]
    fn changes_during_a_count_are_added_to_it() {
        let (meter, rows) = (KeyMeter::default(), [version(1, "vault:v1:a"), version(2, "vault:v2:b")]);
        let round = meter.begin_count();
        meter.record(KEY, Some(&rows[0]), Some(&version(3, "vault:v2:c")));
        assert_eq!(versions(&meter), None);
        meter.finish_count(round, counted(&rows));
        assert_eq!(versions(&meter).unwrap(), [(Some(2), 2)]);
        let samples = meter.read(|needs| needs.0.values().flat_map(Need::samples).map(|at| at.written.0).collect());
        assert_eq!(samples, Some(vec![2, 3]));

        let round = meter.begin_count();
        meter.reset();
        meter.finish_count(round, counted(&rows));
        assert_eq!(versions(&meter), None, "the count is of a state that was replaced");
    }

    #[test]
    fn a_batch_writes_only_the_totals_that_changed() {
        let (meter, state) = (KeyMeter::default(), MemState::new());
        let rows = [version(1, "vault:v1:a"), version(2, "vault:v2:b")];
        meter.finish_count(meter.begin_count(), counted(&rows));
        assert!(store(&meter, &state, false).is_empty() && !meter.is_stored());
        let written = store(&meter, &state, true);
        // The vector of the specification.
        assert_eq!(hex::encode(&written[0].key), "ff6b6d732f82616283616b616b01");
        let sample = "83018384616bf66162804a7661756c743a76313a61f4f4";
        assert_eq!(hex::encode(written[0].value.as_ref().unwrap()), format!("8301{sample}{sample}"));
        assert_eq!((written.len(), store(&meter, &state, true).len()), (2, 0));
        meter.record(KEY, Some(&rows[0]), None);
        assert_eq!(store(&meter, &state, true).len(), 1);
        let restarted = KeyMeter::default();
        restarted.load(&state).unwrap();
        assert_eq!(versions(&restarted).unwrap(), [(Some(2), 1)]);
    }
}

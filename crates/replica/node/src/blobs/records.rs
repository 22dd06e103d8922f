//! This member's copy of the records of repair (`docs/internals/formats/repair.md`). They are derived data: without them, the next round
//! measures everything.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use placement::census::{PREFIXES, Record, Tally};

use crate::net::requests::{decode, encode};

/// A new record is saved within this time.
const SAVE_WITHIN: Duration = Duration::from_secs(2);

/// The same for a new count of changes, whose loss only leaves the totals older.
const SAVE_CHANGES_WITHIN: Duration = Duration::from_secs(300);

pub(crate) struct Records {
    records: Vec<Option<Record>>,
    /// The references that have changed since each record was measured.
    changes: Vec<u64>,
    /// The prefixes whose records the other members may lack.
    unshared: BTreeSet<u8>,
    save_by: Option<Instant>,
    /// For each prefix, when a record last showed a fault. See [`Record::follows_a_fault`].
    faulted_at: Vec<Option<Instant>>,
}

impl Default for Records {
    fn default() -> Self {
        Self {
            records: vec![None; PREFIXES],
            changes: vec![0; PREFIXES],
            unshared: BTreeSet::new(),
            save_by: None,
            faulted_at: vec![None; PREFIXES],
        }
    }
}

impl Records {
    /// Empty if the file is damaged.
    pub(crate) fn from_file(bytes: &[u8]) -> Self {
        let mut records = Self::default();
        records.receive(checked(bytes).and_then(|bytes| decode(bytes).ok()).unwrap_or_default());
        Self { save_by: None, ..records }
    }

    /// The contents of the file, if it is due to be written.
    pub(crate) fn take_unsaved(&mut self) -> Option<Vec<u8>> {
        self.save_by.take_if(|by| *by <= Instant::now())?;
        Some(with_checksum(&encode(&self.some(0..=u8::MAX))))
    }

    /// The record of each prefix.
    pub(crate) fn all(&self) -> Vec<Option<Record>> {
        (0..=u8::MAX).map(|prefix| self.get(prefix)).collect()
    }

    /// Adds a count of changed references for each prefix.
    pub(crate) fn add_changes(&mut self, counts: &[u64]) {
        self.changes.iter_mut().zip(counts).for_each(|(changes, count)| *changes = changes.saturating_add(*count));
        if !counts.is_empty() {
            self.save_within(SAVE_CHANGES_WITHIN);
        }
    }

    /// Takes a record that this member has measured. Changes after the `seen` ones still count.
    pub(crate) fn replace(&mut self, prefix: u8, record: Record, seen: u64) {
        let at = usize::from(prefix);
        self.changes[at] = self.changes[at].saturating_sub(seen);
        self.set(at, record);
        self.unshared.insert(prefix);
        self.save_within(SAVE_WITHIN);
    }

    /// Takes the tally of a prefix after some of its queued work.
    pub(crate) fn set_tally(&mut self, prefix: u8, tally: Tally) {
        if let Some(record) = self.records[usize::from(prefix)].clone() {
            self.replace(prefix, Record { tally, ..record }, 0);
        }
    }

    /// Takes records that the member on duty has sent.
    pub(crate) fn receive(&mut self, records: Vec<(u8, Record)>) {
        for (prefix, record) in records {
            self.changes[usize::from(prefix)] = record.changes;
            self.set(prefix.into(), record);
        }
        self.save_within(SAVE_WITHIN);
    }

    pub(crate) fn share_all(&mut self) {
        self.unshared.extend(0..=u8::MAX);
    }

    pub(crate) fn take_unshared(&mut self) -> Vec<(u8, Record)> {
        let unshared = std::mem::take(&mut self.unshared);
        self.some(unshared)
    }

    /// Whether repair has dealt with a fault in this prefix since an upload began. It cannot have seen that upload's body.
    pub(crate) fn has_fault_since(&self, prefix: u8, since: Instant) -> bool {
        self.faulted_at[usize::from(prefix)] >= Some(since)
    }

    fn set(&mut self, at: usize, record: Record) {
        if record.follows_a_fault(self.records[at].as_ref()) {
            self.faulted_at[at] = Some(Instant::now());
        }
        self.records[at] = Some(record);
    }

    fn some(&self, prefixes: impl IntoIterator<Item = u8>) -> Vec<(u8, Record)> {
        prefixes.into_iter().filter_map(|prefix| Some((prefix, self.get(prefix)?))).collect()
    }

    fn get(&self, prefix: u8) -> Option<Record> {
        Some(Record { changes: self.changes[usize::from(prefix)], ..self.records[usize::from(prefix)].clone()? })
    }

    fn save_within(&mut self, time: Duration) {
        let by = Instant::now() + time;
        self.save_by = Some(self.save_by.map_or(by, |earlier| earlier.min(by)));
    }
}

/// The first eight bytes of the BLAKE3 hash.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    let hash = blake3::hash(bytes);
    u64::from_be_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
}

pub(super) fn with_checksum(contents: &[u8]) -> Vec<u8> {
    [contents, &hash(contents).to_be_bytes()].concat()
}

/// The contents, if the checksum matches.
pub(super) fn checked(file: &[u8]) -> Option<&[u8]> {
    let (contents, checksum) = file.split_last_chunk()?;
    (hash(contents) == u64::from_be_bytes(*checksum)).then_some(contents)
}

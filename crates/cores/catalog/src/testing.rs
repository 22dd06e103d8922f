//! A state in memory, for tests of this crate, its fuzz target and the simulator. Not part of the public interface:
//! `store` has the model that others use.

use core::ops::{Bound, ControlFlow};
use std::collections::BTreeMap;

use bytes::Bytes;
use types::groups::{Item, Stamp, Subject};
use types::state::{ReadError, StateRead, Table, Visit, Write};
use types::{OrderKey, Timestamp};

use crate::digest::StateDigest;
use crate::retry::{ChangeMarker, ChangeTimes};
use crate::rows::{BucketRow, GroupRow, Holding, Row, StampRow, StandingRow, key};

/// Rows in memory, and their digest.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct MemoryState {
    /// The rows of all tables.
    pub rows: BTreeMap<Table, BTreeMap<Bytes, Bytes>>,
    /// The digest of the catalog's rows, kept as a replica keeps it.
    pub digest: StateDigest,
}

impl MemoryState {
    /// Changes rows.
    pub fn apply(&mut self, writes: &[Write]) {
        for write in writes {
            let rows = self.rows.entry(write.table).or_default();
            let old = match &write.value {
                Some(value) => rows.insert(write.key.clone(), value.clone()),
                None => rows.remove(&write.key),
            };
            if write.table == Table::Catalog {
                if let Some(old) = old {
                    self.digest.remove(&write.key, &old);
                }
                if let Some(new) = &write.value {
                    self.digest.add(&write.key, new);
                }
            }
        }
    }

    /// How many rows a table has.
    #[must_use]
    pub fn count(&self, table: Table) -> usize {
        self.rows.get(&table).map_or(0, BTreeMap::len)
    }
}

/// The write that stores the row of a bucket. With it, a simulation can undo a check.
#[must_use]
pub fn bucket_write(name: &str, row: &BucketRow) -> Write {
    Write { table: Table::Catalog, key: key::bucket(name).into(), value: Some(row.to_value()) }
}

/// The write that stores the standing of a group.
#[must_use]
pub fn standing_write(row: &StandingRow) -> Write {
    Write { table: Table::Catalog, key: Bytes::from_static(key::groups::STANDING), value: Some(row.to_value()) }
}

/// The write that stores what the root knows of a group.
#[must_use]
pub fn group_write(row: &GroupRow) -> Write {
    Write { table: Table::Catalog, key: key::groups::group(row.profile.group).into(), value: Some(row.to_value()) }
}

/// The write with which a root forgets its recovery.
#[must_use]
pub fn recovery_deletion() -> Write {
    Write { table: Table::Catalog, key: Bytes::from_static(key::groups::RECOVERY), value: None }
}

/// The write that brings a root's recovery back to what it is now.
pub fn recovery_write(state: &dyn StateRead) -> Result<Write, ReadError> {
    Ok(Write { value: state.get(Table::Catalog, key::groups::RECOVERY)?, ..recovery_deletion() })
}

/// A part of a root's recovery.
#[derive(Clone, Copy, Debug)]
pub enum RecoveryPart {
    /// That the root has continued without a group.
    Continued,
    /// The floors of the groups that it has heard.
    Heard,
    /// That those groups have all their buckets.
    HeardBuckets,
}

/// The write with which a root forgets a part of its recovery.
pub fn recovery_without(state: &dyn StateRead, part: RecoveryPart) -> Result<Write, ReadError> {
    let value = crate::groups::recovery::progress(state)?.map(|mut row| {
        match part {
            RecoveryPart::Continued => row.has_continued = false,
            RecoveryPart::Heard => row.heard.clear(),
            RecoveryPart::HeardBuckets => row.heard.iter_mut().for_each(|heard| heard.has_all_buckets = false),
        }
        row.to_value()
    });
    Ok(Write { value, ..recovery_deletion() })
}

/// The write that deletes the mark of a subject.
#[must_use]
pub fn mark_deletion(subject: &Subject) -> Write {
    Write { table: Table::Catalog, key: crate::groups::recovery::mark_key(subject).into(), value: None }
}

/// How new a restored root's rows of a subject are: its mark, or else the root's floor. `None` outside a recovery.
pub fn known_stamp(state: &dyn StateRead, subject: &Subject) -> Result<Option<Stamp>, ReadError> {
    let mark: Option<StampRow> = crate::query::row(state, &crate::groups::recovery::mark_key(subject))?;
    Ok(crate::groups::recovery::progress(state)?.map(|row| mark.map_or(row.floor, |mark| mark.stamp)))
}

/// The rows of a subject in the state of a group.
pub fn copied(state: &dyn StateRead, subject: Subject, group: types::GroupId) -> Result<Item, ReadError> {
    crate::groups::subject::read(state, subject, group)
}

/// The write that stores what a group holds of a bucket.
#[must_use]
pub fn holding_write(name: &str, row: &Holding) -> Write {
    Write { table: Table::Catalog, key: key::moves::holding(name).into(), value: Some(row.to_value()) }
}

/// The write that stores a key's change marker as if the write at `order` were the key's only one.
#[must_use]
pub fn change_marker_write((bucket, object): (&str, &str), order: OrderKey, accepted: Timestamp) -> Write {
    let marker = ChangeMarker { order, newest: ChangeTimes { accepted, ordered: order.timestamp } };
    let key = Bytes::copy_from_slice(key::changed(bucket, object).as_ref());
    Write { table: Table::Retry, key, value: Some(marker.into_row().to_value()) }
}

/// The digest of a body that has these chunks.
#[must_use]
pub fn content_digest(chunks: &[types::object::Chunk]) -> [u8; 32] {
    crate::content::digest(chunks.iter().copied())
}

/// The bucket row in an item, if it has one.
#[must_use]
pub fn bucket_in(item: &Item) -> Option<BucketRow> {
    BucketRow::from_value(&item.rows.first().filter(|_| matches!(item.subject, Subject::Bucket(_)))?.0).ok()
}

impl StateRead for MemoryState {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(self.rows.get(&table).and_then(|rows| rows.get(key)).cloned())
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        let Some(rows) = self.rows.get(&table) else { return Ok(()) };
        let upper = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end) };
        if !end.is_empty() && start >= end {
            return Ok(());
        }
        for (key, value) in rows.range::<[u8], _>((Bound::Included(start), upper)) {
            if visit(key, value) == ControlFlow::Break(()) {
                break;
            }
        }
        Ok(())
    }
}

//! Finds work for the node: keys to settle, rows to prune, ticks that are due and snapshots to seal.

use core::ops::ControlFlow;
use std::collections::{BTreeMap, BTreeSet};

use types::command::{Condition, DeleteItem, PutObject, Versioning};
use types::history::{Change, HISTORY_KEYS_MAX, Stale};
use types::limits::{INLINE_BODY_LEN_MAX, LIST_VISITS_MAX};
use types::state::{ReadError, StateRead, Table};
use types::transaction::Operation;
use types::versions::LOGIC_WITH_UNSETTLED_DELETES;
use types::{Op, OrderKey, Timestamp};

use super::diff::{self, Diff};
use super::points;
use crate::draft::Draft;
use crate::query;
use crate::query::cursor::Cursor;
use crate::query::view::View;
use crate::rows::{Base, BodyAt, BucketRow, MarkRow, ObjectRow, Row, SnapshotRow, key};

/// The longest time between two rises of a horizon, in seconds.
const HORIZON_STEP_S_MAX: u64 = 3600;
/// About the bytes of the rows that settling a changed key writes.
const SETTLED_ROWS_LEN: u64 = 1024;

/// Lets the deletions in forks name their source, so that they need no `Settle`. Call this before [`settles_for`].
pub fn name_sources(state: &dyn StateRead, op: &mut Op, logic: u32) -> Result<(), ReadError> {
    let source_of = |bucket: &str| -> Result<_, ReadError> {
        let base = query::bucket(state, bucket)?.and_then(|row| row.history?.base);
        Ok(base.map(|base| base.source).filter(|source| source != bucket))
    };
    match op {
        _ if logic < LOGIC_WITH_UNSETTLED_DELETES => {}
        Op::DeleteObjects(delete) => {
            let source = source_of(&delete.bucket)?;
            delete.items.iter_mut().for_each(|item| item.source.clone_from(&source));
        }
        Op::Transact(transact) => {
            for operation in &mut transact.operations {
                if let Operation::Delete { bucket, item } = operation {
                    item.source = source_of(bucket)?;
                }
            }
        }
        _ => {}
    }
    Ok(())
}

/// The `Settle` commands that an operation needs before it can succeed under the cluster version `logic`.
pub fn settles_for(state: &dyn StateRead, op: &Op, logic: u32) -> Result<Vec<Op>, ReadError> {
    let mut read = keys_read(op);
    for (bucket, item) in op.deletions() {
        if needs_settle(state, bucket, item, logic)? {
            read.push((bucket, &item.key));
        }
    }
    let mut named: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (bucket, key) in read.into_iter().filter(|(bucket, key)| query::possible(bucket, key)) {
        named.entry(bucket).or_default().insert(key);
    }
    let mut settles = Vec::new();
    for (bucket, named) in named {
        let Some(row) = query::bucket(state, bucket)? else { continue };
        let Some(base) = row.base() else { continue };
        if matches!(op, Op::PutObject(put) if is_blind_overwrite(&row, put)) {
            continue;
        }
        let mut keys = Vec::new();
        for key in named {
            if !query::is_marked(state, bucket, key, base)? {
                keys.push(key.to_owned());
            }
        }
        let settle = |keys: &[String]| Change::Settle { source: base.source.clone(), keys: keys.to_vec() }.of(bucket);
        settles.extend(keys.chunks(HISTORY_KEYS_MAX).map(settle));
    }
    Ok(settles)
}

/// About how many bytes settling each of these unsettled keys adds to the state. An inline body is copied, unless it has at
/// least `shared_len_min` bytes.
pub fn settle_lens(
    state: &dyn StateRead,
    bucket: &str,
    keys: &[String],
    shared_len_min: u64,
) -> Result<Vec<u64>, ReadError> {
    let row = query::bucket(state, bucket)?;
    let Some((row, base)) = row.as_ref().and_then(|row| Some((row, row.base()?))) else {
        return Ok(vec![0; keys.len()]);
    };
    let (rewrite, mut lens) = (query::Rewrite::of_base(bucket, row.versioning, base), Vec::new());
    for name in keys {
        let stored: Option<ObjectRow> = Draft::new(state).row(&key::object(bucket, name))?;
        let present = stored.as_ref().filter(|stored| !stored.marker);
        let old = query::row_at(state, &base.source, name, base.position)?.map(|old| rewrite.target(present, old));
        let inline = old.as_ref().filter(|old| !matches!(old.body, BodyAt::Placed(_)));
        let copied_len = inline.map_or(0, |old| old.len.min(INLINE_BODY_LEN_MAX as u64));
        let copied_len = if copied_len < shared_len_min { copied_len } else { 0 };
        let is_free = query::is_same(present, old.as_ref()) || (old.is_none() && removals_free_space(row));
        lens.push(if is_free { 0 } else { SETTLED_ROWS_LEN + copied_len });
    }
    Ok(lens)
}

/// Whether a rollback frees the space of the objects that it removes, because no version, snapshot or window keeps them.
#[must_use]
pub fn removals_free_space(row: &BucketRow) -> bool {
    let Some((history, base)) = row.history.as_deref().zip(row.base()) else { return false };
    row.versioning == Versioning::Off && history.kept_window().is_none() && history.newest == Some(base.position)
}

/// Whether a deletion can be executed on an unsettled key. A delete marker cannot, because it keeps the restored version below it.
pub(crate) fn deletes_unsettled(bucket: &str, row: &BucketRow, item: &DeleteItem, logic: u32) -> bool {
    let Some(base) = row.base().filter(|_| logic >= LOGIC_WITH_UNSETTLED_DELETES) else { return false };
    let touches_source = base.source == bucket || item.source.as_ref() == Some(&base.source);
    touches_source
        && match query::Rewrite::of_base(bucket, row.versioning, base).versioning {
            Versioning::Off => true,
            Versioning::Enabled => item.version.is_some(),
            Versioning::Suspended => false,
        }
}

/// Whether a deletion may be refused while its key is unsettled.
fn needs_settle(state: &dyn StateRead, bucket: &str, item: &DeleteItem, logic: u32) -> Result<bool, ReadError> {
    let Some(row) = query::bucket(state, bucket)? else { return Ok(false) };
    if !deletes_unsettled(bucket, &row, item, logic) {
        return Ok(true);
    }
    // The pending version depends only on the newest stored one.
    let Some(version) = item.version.filter(|_| row.versioning != Versioning::Off) else { return Ok(false) };
    Ok(query::stored_object(state, bucket, &item.key, None)?.is_some_and(|stored| stored.selector() == version))
}

/// The keys whose current rows an operation reads, apart from those that it only deletes.
fn keys_read(op: &Op) -> Vec<(&str, &str)> {
    match op {
        Op::CopyObject(copy) => vec![(&*copy.bucket, &*copy.key), (&*copy.source.bucket, &*copy.source.key)],
        Op::Transact(transact) => {
            let compared = transact.compares.iter().map(|compare| (&*compare.bucket, &*compare.key));
            let written = transact.operations.iter().flat_map(|operation| match operation {
                Operation::Put(_) => vec![operation.key()],
                Operation::Copy(copy) => vec![operation.key(), (&*copy.source.bucket, &*copy.source.key)],
                Operation::Delete { .. } => Vec::new(),
            });
            compared.chain(written).collect()
        }
        Op::Batch(batch) => batch.keys().collect(),
        Op::DeleteObjects(_)
        | Op::CreateUpload(_)
        | Op::UploadPart(_)
        | Op::AbortUpload(_)
        | Op::Erase(_)
        | Op::History(_) => Vec::new(),
        _ => op.first_key().into_iter().collect(),
    }
}

/// A page of keys.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeysPage {
    /// In order; at most [`HISTORY_KEYS_MAX`], and possibly none.
    pub keys: Vec<String>,
    /// When there may be more: the key to continue after.
    pub next: Option<String>,
}

/// The unsettled keys above `after` whose stored object differs from the inherited one. No command adds to these keys while the
/// base exists, so after one pass that settles them all the base can be finished.
pub fn settle_candidates(
    state: &dyn StateRead,
    bucket: &str,
    base: &Base,
    after: Option<&str>,
) -> Result<KeysPage, ReadError> {
    let (stored, source) = (View::live(state, bucket, None), View::at(state, &base.source, base.position));
    let page = diff::between(&stored, &source, &Diff { bucket, after, max: HISTORY_KEYS_MAX, ..Diff::default() })?;
    let mut keys = Vec::new();
    for entry in page.entries {
        if !query::is_marked(state, bucket, &entry.key, base)? {
            keys.push(entry.key);
        }
    }
    Ok(KeysPage { keys, next: page.next })
}

/// Whether [`Change::Tick`] has something to do for a bucket. The horizon rises in steps of a 24th of the window, or hourly.
pub fn is_tick_due(state: &dyn StateRead, bucket: &str, row: &BucketRow, now: Timestamp) -> Result<bool, ReadError> {
    let Some(history) = &row.history else { return Ok(false) };
    if !history.is_active() {
        return Ok(!Draft::new(state).any(Table::Catalog, &key::history::past_in(bucket))?);
    }
    let is_horizon_due = history.window.as_ref().is_some_and(|window| {
        let step_s = (window.keep_s / 24).clamp(1, HORIZON_STEP_S_MAX);
        window.start(now) >= window.horizon.plus_ns(step_s * 1_000_000_000)
    });
    let is_former_due = history.former.as_ref().is_some_and(|former| former.until <= now);
    Ok(is_horizon_due || is_former_due || history.is_snapshot_due(now))
}

/// The snapshots whose seal has no proof yet: bucket, name and row.
pub fn pending_seals(state: &dyn StateRead) -> Result<Vec<(String, String, SnapshotRow)>, ReadError> {
    let mut found = Vec::new();
    query::visit_prefix(state, key::history::ALL_SEALING, |place, _| {
        let (bucket, name) = key::history::read_named(place)?;
        if let Some(row) = points::snapshot(state, &bucket, &name)?
            && !is_hidden(state, &bucket)?
        {
            found.push((bucket, name, row));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Where a search for rows to prune continues. The default is the start.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PruneCursor(Vec<u8>);

/// One step of a search for rows to prune.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PrunePage {
    /// The command to propose, if rows were found.
    pub op: Option<Op>,
    /// Where to continue; `None` at the end.
    pub next: Option<PruneCursor>,
}

/// Looks for settle marks and history rows that nothing needs, in all buckets, including deleted ones. A call visits at most
/// [`LIST_VISITS_MAX`] rows, of one bucket.
pub fn prune_candidates(state: &dyn StateRead, from: &PruneCursor) -> Result<PrunePage, ReadError> {
    for all in [key::history::ALL_MARKS, key::history::ALL_PAST] {
        let mut cursor = Cursor::range(state, from.0.clone().max(all.to_vec()), key::successor(all));
        let Some((first, _)) = cursor.peek()? else { continue };
        let end = first.iter().position(|byte| *byte == 0).ok_or_else(|| key::foreign(first))?;
        let (bucket, in_bucket) = (key::read_named(&first[..end])?, first.slice(..=end));
        if is_hidden(state, &bucket)? {
            return Ok(PrunePage { op: None, next: Some(PruneCursor(key::successor(&in_bucket))) });
        }
        let needs = Needs::of(state, &bucket)?;
        let (mut stale, mut next) = (Vec::new(), key::successor(&in_bucket));
        for visits in 1.. {
            let Some((place, value)) = cursor.pop()?.filter(|(place, _)| place.starts_with(&in_bucket)) else { break };
            if visits > LIST_VISITS_MAX || stale.len() == HISTORY_KEYS_MAX {
                next = place.to_vec();
                break;
            }
            if all == key::history::ALL_MARKS {
                if !needs.mark(&MarkRow::from_value(&value)?) {
                    stale.push(Stale { key: key::history::read_named(&place)?.1, until: None });
                }
                continue;
            }
            let (_, object, until) = key::history::read(&place)?;
            if needs.is_in_window(until) {
                // So are the later rows of this key.
                cursor.seek(&key::successor(&key::history::past_of(&bucket, &object)));
            } else if !needs.row(state, &object, until, &ObjectRow::from_value(&value)?)? {
                stale.push(Stale { key: object, until: Some(until) });
            }
        }
        let op = (!stale.is_empty()).then(|| Change::Prune(stale).of(&bucket));
        return Ok(PrunePage { op, next: Some(PruneCursor(next)) });
    }
    Ok(PrunePage::default())
}

/// Whether the bucket's history may be incomplete, because a move is bringing or deleting it.
fn is_hidden(state: &dyn StateRead, bucket: &str) -> Result<bool, ReadError> {
    Ok(query::bucket(state, bucket)?.is_some_and(|row| row.hides_rows()))
}

/// Decides which history rows and marks a bucket still needs. A deleted bucket needs none.
pub(crate) struct Needs<'a> {
    bucket: &'a str,
    /// Of its snapshots, rising.
    positions: Vec<OrderKey>,
    horizon: Option<Timestamp>,
    base: Option<OrderKey>,
}

impl<'a> Needs<'a> {
    pub(crate) fn of(state: &dyn StateRead, bucket: &'a str) -> Result<Self, ReadError> {
        let history = query::bucket(state, bucket)?.and_then(|row| row.history).unwrap_or_default();
        let positions = points::snapshots(state, bucket)?.into_iter().map(|(_, row)| row.position).collect();
        let (horizon, base) = (history.kept_window().map(|window| window.horizon), history.base.map(|base| base.id));
        Ok(Self { bucket, positions, horizon, base })
    }

    pub(crate) fn mark(&self, mark: &MarkRow) -> bool {
        self.base == Some(mark.base)
    }

    /// Whether the window or a snapshot reads the history row that `until` made.
    pub(crate) fn row(
        &self,
        state: &dyn StateRead,
        object: &str,
        until: OrderKey,
        row: &ObjectRow,
    ) -> Result<bool, ReadError> {
        if self.is_in_window(until) {
            return Ok(true);
        }
        // If the last snapshot before the change reads an earlier row of the key, so do all snapshots before that one.
        let before = &self.positions[..self.positions.partition_point(|position| *position < until)];
        let Some(last) = before.last().filter(|last| row.order <= **last) else { return Ok(false) };
        Ok(query::first_after(state, self.bucket, object, *last)?.is_some_and(|(first, _)| first == until))
    }

    fn is_in_window(&self, until: OrderKey) -> bool {
        self.horizon.is_some_and(|horizon| until.timestamp > horizon)
    }
}

/// Whether a put neither depends on the inherited object nor keeps it as a version, so that it can settle its key itself.
pub(crate) fn is_blind_overwrite(bucket: &BucketRow, put: &PutObject) -> bool {
    let is_blind = || put.condition == Condition::default() && put.attributes.imported.is_none();
    bucket.base().is_some() && bucket.versioning == Versioning::Off && is_blind()
}

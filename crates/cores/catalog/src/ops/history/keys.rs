//! The history commands that touch only the slots of their keys: settling, restoring, pruning and erasing.

use core::ops::ControlFlow;

use types::command::DeleteItem;
use types::fact::{Fact, FactKind};
use types::history::{HistoryRefusal, Point, Progress, Stale};
use types::limits::{COMMAND_ROWS_MAX, INLINE_BODY_LEN_MAX};
use types::state::Table;
use types::{OrderKey, Refusal};

use super::timeline;
use crate::context::{Run, Stop, bucket_row, fact, record, versions};
use crate::history::{self, Needs};
use crate::logic::LOGIC_WITH_REPLICATION;
use crate::ops::{copy, object, unsettled};
use crate::query::{self, Name, Rewrite};
use crate::rows::{BodyAt, BucketRow, MarkRow, ObjectRow, Restored, Row, key};

/// A command takes no further key once it has changed this many rows. One key can add 40,000.
const ROWS_MAX: usize = COMMAND_ROWS_MAX / 2;
/// A command takes no further key once it has copied this many inline bytes.
const COPIED_LEN_MAX: u64 = 8 * 1024 * 1024;

/// If the base has ended since the command was proposed, the keys are as good as settled.
pub(super) fn settle(
    run: &mut Run<'_>,
    bucket: &str,
    source: &str,
    keys: &[String],
    whole: &Fact,
) -> Result<Progress, Stop> {
    let row = bucket_row(&run.draft, bucket)?;
    let Some(base) = row.base().filter(|base| base.source == source) else {
        return Ok(Progress { handled: u32::try_from(keys.len()).unwrap_or(u32::MAX), ..Progress::default() });
    };
    let mut whole = whole.clone();
    if let Some(rollback) = &base.rollback {
        whole.detail.principal.clone_from(&rollback.principal);
    }
    let rewrite = Rewrite::of_base(bucket, row.versioning, base);
    let row = BucketRow { versioning: rewrite.versioning, ..row.clone() };
    Copier::new((bucket, &row), (source, base.position), rewrite, &whole).run(run, keys)
}

pub(super) fn restore(
    run: &mut Run<'_>,
    bucket: &str,
    at: &Point,
    keys: &[String],
    whole: &Fact,
) -> Result<Progress, Stop> {
    let row = bucket_row(&run.draft, bucket)?;
    row.ensure_no_base(bucket)?;
    let position = timeline::position(run, bucket, at)?;
    let rewrite = Rewrite::new(row.versioning, timeline::terms(run, false).as_ref());
    let row = BucketRow { versioning: rewrite.versioning, ..row };
    Copier::new((bucket, &row), (bucket, position), rewrite, whole).run(run, keys)
}

pub(super) fn prune(run: &mut Run<'_>, bucket: &str, rows: &[Stale]) -> Result<Progress, Stop> {
    let needs = Needs::of(&run.draft, bucket)?;
    let mut progress = Progress::default();
    for stale in rows {
        if run.draft.changed() >= ROWS_MAX {
            break;
        }
        progress.handled += 1;
        if let Some(until) = stale.until {
            let row: Option<ObjectRow> = run.draft.row(&key::history::past(bucket, &stale.key, until))?;
            if let Some(row) = row
                && !needs.row(&run.draft, &stale.key, until, &row)?
            {
                record::remove(&mut run.draft, Name::stored(bucket, &stale.key), until, &row)?;
                progress.deleted += 1;
            }
        } else {
            let place = key::history::mark(bucket, &stale.key);
            if run.draft.row::<MarkRow>(&place)?.is_some_and(|mark| !needs.mark(&mark)) {
                run.draft.delete(Table::Catalog, place);
                progress.deleted += 1;
            }
        }
    }
    Ok(progress)
}

/// Removes a key from the history of its bucket, which may be deleted. The caller removes the stored versions afterwards.
pub(crate) fn erase(run: &mut Run<'_>, name: Name<'_>) -> Result<(), Stop> {
    for (_, snapshot) in history::snapshots(&run.draft, name.bucket)? {
        if snapshot.is_preserved(run.timestamp)
            && query::row_at(&run.draft, name.bucket, name.key, snapshot.position)?.is_some()
        {
            return Err(HistoryRefusal::KeyPreserved.into());
        }
    }
    let mut rows = Vec::new();
    query::visit_prefix(&run.draft, &key::history::past_of(name.bucket, name.key), |place, value| {
        rows.push((key::history::read(place)?.2, ObjectRow::from_value(value)?));
        Ok(if rows.len() > COMMAND_ROWS_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    for (until, row) in rows {
        if run.draft.changed() >= COMMAND_ROWS_MAX {
            return Err(Refusal::TooManyRows.into());
        }
        record::remove(&mut run.draft, name, until, &row)?;
    }
    let mark = key::history::mark(name.bucket, name.key);
    if run.draft.row::<MarkRow>(&mark)?.is_some() {
        run.draft.delete(Table::Catalog, mark);
    }
    Ok(())
}

/// Makes keys of a bucket what they were in a source bucket at a position. Each key that changes gets the fact of a copy or a deletion.
struct Copier<'a> {
    bucket: &'a str,
    /// With the versioning of `rewrite`.
    row: &'a BucketRow,
    rewrite: Rewrite,
    source: &'a str,
    position: OrderKey,
    whole: &'a Fact,
    progress: Progress,
    copied_len: u64,
}

impl<'a> Copier<'a> {
    fn new(
        (bucket, row): (&'a str, &'a BucketRow),
        (source, position): (&'a str, OrderKey),
        rewrite: Rewrite,
        whole: &'a Fact,
    ) -> Self {
        Self { bucket, row, rewrite, source, position, whole, progress: Progress::default(), copied_len: 0 }
    }

    fn run(mut self, run: &mut Run<'_>, keys: &[String]) -> Result<Progress, Stop> {
        for key in keys {
            if run.draft.changed() >= ROWS_MAX || self.copied_len >= COPIED_LEN_MAX {
                break;
            }
            self.progress.handled += 1;
            self.key(run, key)?;
        }
        Ok(self.progress)
    }

    fn key(&mut self, run: &mut Run<'_>, key: &str) -> Result<(), Stop> {
        let order = run.order(run.facts.len());
        let name = Name::of(self.row, self.bucket, key, order);
        if self.row.base().is_some() && !record::is_unsettled(&run.draft, name)? {
            return Ok(());
        }
        record::mark_settled(&mut run.draft, name);
        let old = query::row_at(&run.draft, self.source, key, self.position)?;
        let current = versions::current(&run.draft, name)?;
        let present = current.as_ref().filter(|row| !row.marker);
        let old = old.map(|old| self.rewrite.target(present, old));
        if query::is_same(present, old.as_ref()) {
            return Ok(());
        }
        let mut told = Fact { order, kind: FactKind::Delete, key: key.to_owned(), ..self.whole.clone() };
        if let Some(old) = old {
            self.write(run, name, (old, current), &mut told)?;
        } else {
            let item = DeleteItem { key: key.to_owned(), ..DeleteItem::default() };
            object::delete_one(run, self.row, self.bucket, &item, &mut told)?;
            self.progress.deleted += 1;
        }
        run.facts.push(told);
        Ok(())
    }

    /// Unlike CopyObject, this has no limit on the size and shares the bytes however they are encrypted. A setting that was changed
    /// after the snapshot must not stop a rollback.
    fn write(
        &mut self,
        run: &mut Run<'_>,
        name: Name<'_>,
        (old, current): (ObjectRow, Option<ObjectRow>),
        told: &mut Fact,
    ) -> Result<(), Stop> {
        told.kind = FactKind::Copy;
        told.detail.source = Some((self.source.to_owned(), name.key.to_owned()));
        told.detail.version = Some(old.order);
        told.detail.predecessor = current.as_ref().map(|row| row.order);
        fact::of_content(told, &old);
        fact::tell(told, run.command, fact::written(self.row.versioning, current.as_ref()));
        if !matches!(old.body, BodyAt::Placed(_)) {
            self.copied_len += old.len.min(INLINE_BODY_LEN_MAX as u64);
        }
        let body = copy::share(&mut run.draft, &old, told.order)?;
        let attributes = unsettled::restored_attributes(self.row, &old, run.timestamp)?;
        let had_object = current.as_ref().is_some_and(|row| !row.marker);
        let restored = if had_object { Restored::OverObject } else { Restored::OverNothing };
        let restored = (run.command.logic >= LOGIC_WITH_REPLICATION).then_some(restored);
        let new = ObjectRow { order: told.order, body, attributes, restored, ..old };
        self.progress.written += 1;
        versions::write(&mut run.draft, name, self.row.versioning, current, new)
    }
}

//! Erasing an object: all there is of the key goes for good, and members are told which entries of the ledger to forget.
//!
//! Until those are found, a row names the object. Then only their numbers are left, and names of bodies, which tell nothing.

use core::ops::ControlFlow;
use std::collections::BTreeSet;

use types::command::{Erase, Told};
use types::fact::{Fact, FactDetail, FactKind};
use types::limits::{COMMAND_ROWS_MAX, DELETE_ITEMS_MAX};
use types::object::PlacementId;
use types::state::{ReadError, Table};
use types::{OrderKey, Outcome, Refusal};

use super::{history, replication};
use crate::context::{Run, Stop, bodies, fact, versions};
use crate::history::{erasure_spans_forks, forks};
use crate::lock::Removal;
use crate::query::{self, Name};
use crate::retry;
use crate::rows::{ErasingRow, ErasureRow, ObjectRow, key};

pub(crate) fn erase(run: &mut Run<'_>, op: &Erase, whole: &Fact) -> Result<Outcome, Stop> {
    let name = Name::stored(&op.bucket, &op.key);
    match &op.told {
        None => begin(run, op, whole),
        Some(told) => forget(run, name, told, whole.order),
    }
}

/// Removes history rows, versions, uploads and kept outcomes. A key that has none may be in the ledger, so that is no reason to refuse.
/// Each version that goes is told of, for whoever follows the changes: those entries are forgotten like the others.
fn begin(run: &mut Run<'_>, op: &Erase, whole: &Fact) -> Result<Outcome, Stop> {
    ensure_erasable(run, op)?;
    let copies = if op.spans_forks { forks_with_copy(run, op)? } else { Vec::new() };
    let mut told = vec![whole.clone()];
    for bucket in [&op.bucket].into_iter().chain(&copies) {
        begin_in_bucket(run, Name::stored(bucket, &op.key), whole, &mut told)?;
        replication::forget_key(run, bucket, &op.key)?;
    }
    run.facts = told;
    Ok(Outcome::Done)
}

fn ensure_erasable(run: &Run<'_>, op: &Erase) -> Result<(), Stop> {
    // The proposer did not know of a fork yet. It checks again and repeats the command.
    if !op.spans_forks && erasure_spans_forks(&run.draft, &op.bucket, run.command.logic)? {
        return Err(Refusal::AccessChanged.into());
    }
    let Some(row) = query::bucket(&run.draft, &op.bucket)? else { return Ok(()) };
    // A page on its way could bring the key back, and the queue names it.
    row.ensure_settled()?;
    // The settle mark names the key and must go too. The fork would then inherit the source's object again, if there is one.
    if let Some(base) = row.base().filter(|base| op.spans_forks && base.source != op.bucket)
        && query::row_at(&run.draft, &base.source, &op.key, base.position)?.is_none()
    {
        return Ok(());
    }
    Ok(row.ensure_no_base(&op.bucket)?)
}

/// The forks that have settled the inherited object, and hold no other bytes under its key.
fn forks_with_copy(run: &Run<'_>, op: &Erase) -> Result<Vec<String>, ReadError> {
    let mut found = Vec::new();
    for (fork, base) in forks(&run.draft, &op.bucket)? {
        if query::is_marked(&run.draft, &fork, &op.key, &base)?
            && let Some(inherited) = query::row_at(&run.draft, &op.bucket, &op.key, base.position)?
            && query::stored_object(&run.draft, &fork, &op.key, None)?.is_none_or(|row| row.digest == inherited.digest)
        {
            found.push(fork);
        }
    }
    Ok(found)
}

fn begin_in_bucket(run: &mut Run<'_>, name: Name<'_>, whole: &Fact, told: &mut Vec<Fact>) -> Result<(), Stop> {
    let listed = released(run)?;
    history::erase(run, name)?;
    while let Some(current) = versions::current(&run.draft, name)? {
        if told.len() >= DELETE_ITEMS_MAX || run.draft.changed() >= COMMAND_ROWS_MAX {
            return Err(Refusal::TooManyRows.into());
        }
        let order = run.order(told.len());
        told.push(remove(run, name, &current, (order, whole))?);
    }
    drop_uploads(run, name)?;
    retry::forget(&mut run.draft, (name.bucket, name.key), run.timestamp)?;
    let placements = released(run)?.difference(&listed).copied().collect();
    run.draft.put_row(key::erasing(name.bucket, name.key, whole.order), &ErasingRow { placements });
    Ok(())
}

/// The bodies from which the command has removed a reference so far.
fn released(run: &Run<'_>) -> Result<BTreeSet<PlacementId>, ReadError> {
    let all = key::all_references();
    run.draft.removed(Table::Catalog, &all).map(|place| Ok(key::read_reference(place)?.0)).collect()
}

/// Removes the current version, unless it is locked, and tells of it.
fn remove(
    run: &mut Run<'_>,
    name: Name<'_>,
    current: &ObjectRow,
    (order, whole): (OrderKey, &Fact),
) -> Result<Fact, Stop> {
    let removal = Removal { now: run.timestamp, bypass: false };
    versions::remove(&mut run.draft, name, current.clone(), current.order, removal)?;
    let left = versions::current(&run.draft, name)?;
    let detail = FactDetail {
        principal: whole.detail.principal.clone(),
        predecessor: Some(current.order),
        version: Some(current.order),
        ..FactDetail::default()
    };
    let (bucket, key) = (name.bucket.to_owned(), name.key.to_owned());
    let mut told = Fact { order, kind: FactKind::Delete, bucket, key, detail, ..whole.clone() };
    fact::tell(&mut told, run.command, fact::removed(current, current, left.as_ref()));
    Ok(told)
}

/// Drops the uploads of the key that are in progress.
fn drop_uploads(run: &mut Run<'_>, name: Name<'_>) -> Result<(), Stop> {
    let mut uploads: Vec<Result<OrderKey, ReadError>> = Vec::new();
    run.draft.scan_prefix(Table::Catalog, &key::uploads_of(name.bucket, name.key), &mut |place, _| {
        uploads.push(key::read_upload(place).map(|(_, _, upload)| upload));
        ControlFlow::Continue(())
    })?;
    for upload in uploads {
        let upload = upload?;
        if run.draft.changed() >= COMMAND_ROWS_MAX {
            return Err(Refusal::TooManyRows.into());
        }
        for (number, part) in query::part_rows(&run.draft, upload)? {
            bodies::remove_part(&mut run.draft, upload, number, &part);
        }
        run.draft.delete(Table::Catalog, key::upload(name.bucket, name.key, upload));
    }
    Ok(())
}

/// Has every member forget these entries. With the last ones the row goes that names the object. Two members may have looked for them at
/// the same time: whoever comes second is refused.
fn forget(run: &mut Run<'_>, name: Name<'_>, told: &Told, order: OrderKey) -> Result<Outcome, Stop> {
    let place = key::erasing(name.bucket, name.key, told.erasure);
    let Some(erasing) = run.draft.row::<ErasingRow>(&place)? else {
        return Err(Refusal::Invalid("no such erasure is under way".to_owned()).into());
    };
    let mut placements = Vec::new();
    if told.is_last {
        placements = erasing.placements;
        run.draft.delete(Table::Catalog, place);
    }
    run.draft.put_row(key::erasure(order), &ErasureRow { order, told: told.clone(), placements });
    Ok(Outcome::Done)
}

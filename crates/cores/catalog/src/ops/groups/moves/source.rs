//! `*` The source of a transfer. It alone decides whether a frozen span is given away or served again.

use types::fact::Fact;
use types::groups::{Claim, GroupRefusal, Span, Tenure, Transfer};
use types::{GroupId, OrderKey, Refusal};

use super::order;
use crate::context::{Run, Stop, bucket_row};
use crate::groups::moves;
use crate::history;
use crate::ops::groups::{holding, kept};
use crate::rows::{Holding, Outgoing};

pub(super) fn begin(run: &Run<'_>, bucket: &str, held: &mut Holding, id: OrderKey) -> Result<(), Stop> {
    let may_begin = moves::hindrance(&run.draft, bucket, held, id)?.is_none();
    let plan = held.plan.as_ref().filter(|_| may_begin).ok_or(GroupRefusal::OutOfOrder)?;
    held.outgoing = Some(Outgoing { transfer: plan.transfer, frozen: None, given: None });
    Ok(())
}

pub(super) fn freeze(run: &Run<'_>, held: &mut Holding, id: OrderKey, within_ms: u32) -> Result<(), Stop> {
    let outgoing = held.outgoing.as_mut().filter(|outgoing| outgoing.transfer.id == id && outgoing.frozen.is_none());
    let until = run.timestamp.plus_ns(u64::from(within_ms) * 1_000_000);
    outgoing.ok_or(GroupRefusal::OutOfOrder)?.frozen = Some((run.order(0), until));
    Ok(())
}

pub(super) fn thaw(held: &mut Holding, freeze: OrderKey) -> Result<(), Stop> {
    undecided(&mut held.outgoing, freeze)?.frozen = None;
    Ok(())
}

pub(super) fn give(
    run: &mut Run<'_>,
    bucket: &str,
    mut held: Holding,
    freeze: OrderKey,
    whole: &Fact,
) -> Result<(), Stop> {
    let outgoing = undecided(&mut held.outgoing, freeze)?;
    let newest = outgoing.transfer.span.hashes().filter_map(|hash| held.route.at(hash)?.since).max();
    outgoing.given = Some(newest.map_or(Tenure { count: 1, id: freeze }, |newest| newest.next(freeze)));
    let (route, created, is_root) = (moves::proposed(&held), held.created, held.here == GroupId::ROOT);
    holding::store(run, bucket, held)?;
    // Other groups put the claim into their next report.
    match route.filter(|_| is_root) {
        Some(route) => order::record(run, &Claim { bucket: bucket.to_owned(), created, route }, whole),
        None => Ok(()),
    }
}

/// Gives away the first missing hashes of a span. No client can use them, so no copy and no freeze is needed.
pub(super) fn cede(
    run: &mut Run<'_>,
    bucket: &str,
    held: Holding,
    (wanted, to): (Span, GroupId),
    whole: &Fact,
) -> Result<(), Stop> {
    let missing = Span::matching(|hash| wanted.contains(hash) && held.lacks(hash));
    let span = *missing.first().filter(|_| to != held.here).ok_or(GroupRefusal::OutOfOrder)?;
    give_without_rows(run, bucket, held, (span, to), whole)
}

/// Gives away the first hashes of a span that the group owns, so that another group can serve its orphan of them.
pub(super) fn yield_keys(
    run: &mut Run<'_>,
    bucket: &str,
    held: Holding,
    (wanted, to): (Span, GroupId),
    whole: &Fact,
) -> Result<(), Stop> {
    let owned = Span::matching(|hash| wanted.contains(hash) && (held.holds(hash) || held.lacks(hash)));
    let span = *owned.first().filter(|_| to != held.here).ok_or(GroupRefusal::OutOfOrder)?;
    if let Some(reason) = moves::obstacle(&run.draft, bucket, span != Span::ALL)? {
        return Err(Refusal::Invalid(reason).into());
    }
    // What is left of forks and bases is being detached or rolled back.
    let is_settling =
        bucket_row(&run.draft, bucket)?.base().is_some() || !history::forks(&run.draft, bucket)?.is_empty();
    if is_settling || held.plan.is_some() {
        return Err(GroupRefusal::Busy.into());
    }
    give_without_rows(run, bucket, held, (span, to), whole)
}

fn give_without_rows(
    run: &mut Run<'_>,
    bucket: &str,
    mut held: Holding,
    (span, to): (Span, GroupId),
    whole: &Fact,
) -> Result<(), Stop> {
    if held.outgoing.is_some() || held.incoming.is_some() || held.is_ahead {
        return Err(GroupRefusal::Busy.into());
    }
    kept::ensure_sure(run, bucket)?;
    let transfer = Transfer { id: run.order(0), span, from: held.here, to };
    held.outgoing = Some(Outgoing { transfer, frozen: Some((transfer.id, run.timestamp)), given: None });
    give(run, bucket, held, transfer.id, whole)
}

fn undecided(outgoing: &mut Option<Outgoing>, freeze: OrderKey) -> Result<&mut Outgoing, GroupRefusal> {
    let is_meant = |outgoing: &&mut Outgoing| outgoing.frozen.is_some_and(|(own, _)| own == freeze);
    outgoing.as_mut().filter(is_meant).filter(|outgoing| outgoing.given.is_none()).ok_or(GroupRefusal::OutOfOrder)
}

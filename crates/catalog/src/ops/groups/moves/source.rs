//! `*` The source of a transfer. It alone decides whether a frozen span is given away or served again.

use types::fact::Fact;
use types::groups::{Claim, GroupRefusal, Tenure};
use types::{GroupId, OrderKey};

use super::order;
use crate::context::{Run, Stop};
use crate::groups::moves;
use crate::ops::groups::holding;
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

fn undecided(outgoing: &mut Option<Outgoing>, freeze: OrderKey) -> Result<&mut Outgoing, GroupRefusal> {
    let is_meant = |outgoing: &&mut Outgoing| outgoing.frozen.is_some_and(|(own, _)| own == freeze);
    outgoing.as_mut().filter(is_meant).filter(|outgoing| outgoing.given.is_none()).ok_or(GroupRefusal::OutOfOrder)
}

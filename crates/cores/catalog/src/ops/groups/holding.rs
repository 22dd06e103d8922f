//! `*` What a group holds of a bucket: following the root's route without ever going back, and beginning to serve a span.

use bytes::Bytes;
use types::groups::{Bookmark, Plan, Route, Shard, Span};
use types::state::{ReadError, Table};
use types::{OrderKey, Timestamp};

use super::{kept, legacy};
use crate::context::{Run, Stop};
use crate::groups::{self, moves};
use crate::logic::LOGIC_WITH_KEPT_COPIES;
use crate::ops::notify;
use crate::query;
use crate::rows::key::{self, moves as place};
use crate::rows::{BucketRow, Holding, LeavingRow, Outgoing, Row, ShardState};

/// How far a group can rely on what the root says of a bucket.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Basis {
    /// The root has decided it.
    Decision,
    /// It is part of a full copy from a root that was restored, so it may only be what the root's backup had.
    Backup,
}

/// Follows the root's row of a bucket, which was just stored here. `before` is the route of the row that it has replaced.
pub(super) fn follow(run: &mut Run<'_>, bucket: &str, before: Option<Route>, basis: Basis) -> Result<(), Stop> {
    let Some(BucketRow { created, hosting: Some(sent), .. }) = query::bucket(&run.draft, bucket)? else {
        return Ok(());
    };
    let mut held = match moves::holding(&run.draft, bucket)?.filter(|held| held.created == created) {
        Some(held) => held,
        None if sent.visited.is_empty() => return Ok(()),
        None => Holding { created, here: sent.here, route: before.unwrap_or_default(), ..Holding::default() },
    };
    // A restored root has lost tenures. A group that lacks the rows of one has nothing to defend. Neither has a restored
    // group: its backup may be of a move that was undone, and the keys' present owner may have taken writes since.
    let known = |hash| held.route.at(hash).filter(|_| !held.lacks(hash) && !held.is_restored);
    // The root's backup may be of such a move too. A running group keeps the keys that it has given to nobody.
    let defends =
        basis == Basis::Backup && groups::standing(&run.draft)?.is_some_and(|own| !own.is_unsure && !own.is_stale);
    let given = held.outgoing.as_ref().filter(|outgoing| outgoing.given.is_some()).map(|it| it.transfer.span);
    let serves = |hash| held.holds(hash) && given.is_none_or(|span| !span.contains(hash));
    let mut route = sent.route.rebuilt(|hash, sent| match known(hash) {
        Some(known) if known.since > sent.since => known,
        Some(known) if defends && known.since < sent.since && sent.group != held.here && serves(hash) => {
            Shard { since: sent.since.map(|since| since.next(run.order(0))), ..known }
        }
        _ => sent,
    });
    let is_ahead =
        Span::ALL.hashes().any(|hash| route.at(hash).map(Shard::owner) != sent.route.at(hash).map(Shard::owner));
    if is_ahead {
        (route.location, route.strict) = (held.route.location.clone(), held.route.strict);
    }
    take_route(run, bucket, &mut held, route, sent.handed_over, basis)?;
    held.is_ahead = is_ahead;
    take_plan(&mut held, sent.plan, basis);
    store(run, bucket, held)
}

/// The root no longer sends the bucket to this group. Returns whether the group has a share of it that must not be forgotten.
pub(super) fn lose(run: &mut Run<'_>, bucket: &str, row: &BucketRow, basis: Basis) -> Result<bool, Stop> {
    let Some(mut held) = moves::holding(&run.draft, bucket)?.filter(|held| held.created == row.created) else {
        return Ok(false);
    };
    if held.is_restored && held.route.has_moved() {
        let route = Route { shards: Route::in_root().shards, ..held.route.clone() };
        take_route(run, bucket, &mut held, route, None, basis)?;
    }
    let has_only_spare_rows = !held.has_orphan() && (held.kept.is_some() || held.leftovers.is_some());
    if row.shard_state() == ShardState::Closed && has_only_spare_rows && run.command.logic >= LOGIC_WITH_KEPT_COPIES {
        // The share was empty when the group closed it. Without a share, `Clear` deletes the bucket after the hidden rows.
        (held.route.shards, held.missing) = (Route::in_root().shards, Vec::new());
        (held.kept, held.leftovers) = (None, Some(Bookmark::default()));
    } else if basis == Basis::Backup {
        held.kept.iter_mut().for_each(|kept| kept.spare_since = None);
    } else {
        kept::discard_spare(&mut held);
    }
    // A span that has arrived is served as soon as the clock allows.
    let has_share = held.arrived().is_some() || Span::ALL.hashes().any(|hash| held.holds(hash));
    held.is_ahead = held.route.has_moved() && has_share;
    let is_ahead = held.is_ahead;
    // The group hears of no further moves, so it must not claim this route when it gets the bucket again.
    if held.kept.is_some() && !held.route.has(held.here) {
        held.route.shards = Route::in_root().shards;
    }
    take_plan(&mut held, None, basis);
    store(run, bucket, held).map(|()| is_ahead)
}

/// In a restored group: takes back the spans that it had given away. The root has either recorded that, and says so before the
/// group serves again, or it has fenced the group's earlier members. The target may then have dropped its copy.
pub(super) fn restored(run: &mut Run<'_>) -> Result<(), Stop> {
    let follows_root = run.command.logic >= LOGIC_WITH_KEPT_COPIES;
    for (bucket, mut held) in moves::holdings(&run.draft)? {
        if follows_root {
            let given = held.outgoing.as_ref().and_then(Outgoing::given_with_rows);
            (held.is_restored, held.is_ahead, held.withdrawn) = (true, false, given.or(held.withdrawn));
        }
        if held.outgoing.is_some() {
            end_outgoing(&mut held);
        } else if !follows_root {
            continue;
        }
        store(run, &bucket, held)?;
    }
    Ok(())
}

fn take_route(
    run: &mut Run<'_>,
    bucket: &str,
    held: &mut Holding,
    route: Route,
    handed_over: Option<Timestamp>,
    basis: Basis,
) -> Result<(), Stop> {
    let (here, has_hidden_rows) = (held.here, held.hides_rows());
    let owns = |route: &Route, hash| route.at(hash).is_some_and(|shard| shard.group == here);
    let since = |route: &Route, hash| route.at(hash).and_then(|shard| shard.since);
    let is_newer = |hash| {
        let (sent, known) = (since(&route, hash), since(&held.route, hash));
        sent > known || (held.is_restored && sent != known)
    };
    // Without a new tenure, the span is that of a new bucket or of a lost group, and begins empty.
    let is_missing = |hash| if owns(&held.route, hash) { held.lacks(hash) } else { is_newer(hash) || has_hidden_rows };
    let keeps = run.command.logic >= LOGIC_WITH_KEPT_COPIES || held.is_restored;
    // A restored root may repeat the tenures of undone moves, of which a running group has missed nothing.
    let is_current = basis == Basis::Backup && groups::standing(&run.draft)?.is_some_and(|own| !own.is_unsure);
    // A source gets a new tenure for its own rows if its target was removed.
    let given = held.outgoing.as_ref().filter(|outgoing| outgoing.given.is_some()).map(|it| it.transfer.span);
    // Any other new tenure means that the keys have left and come back since the group's backup, so its rows lack the other
    // group's writes. The backup may predate the bucket's first move, and then has no holding that a restore could mark.
    let has_returned = |hash| {
        let has_new_tenure = is_newer(hash) && since(&route, hash).is_some();
        keeps && has_new_tenure && !is_current && given.is_none_or(|span| !span.contains(hash))
    };
    let missing = Span::matching(|hash| owns(&route, hash) && (is_missing(hash) || has_returned(hash)));
    let lost = Span::matching(|hash| held.holds(hash) && (!owns(&route, hash) || has_returned(hash)));
    let is_given = lost.iter().flat_map(|span| span.hashes()).all(|hash| {
        let outgoing = held.outgoing.as_ref().filter(|outgoing| outgoing.transfer.span.contains(hash));
        let given = outgoing.and_then(Outgoing::given_with_rows);
        (given.is_some() && (basis == Basis::Decision || given == since(&route, hash)))
            || (held.withdrawn.is_some() && held.withdrawn == since(&route, hash))
    });
    let is_decided = held.outgoing.as_ref().is_some_and(|outgoing| {
        let since = route.at(outgoing.transfer.span.first).and_then(|shard| shard.since);
        outgoing.transfer.span.hashes().any(|hash| !owns(&route, hash))
            || (outgoing.given.is_some() && since >= outgoing.given)
    });
    if Span::ALL.hashes().any(is_newer) {
        held.changed = run.timestamp;
    }
    if is_decided {
        end_outgoing(held);
    }
    if !lost.is_empty() {
        let spare_since = is_given.then_some(handed_over.unwrap_or(run.timestamp));
        if !(keeps && kept::set_aside(run, bucket, held, &lost, spare_since)?) {
            held.leftovers = Some(Bookmark::default());
        }
        notify::repeat_rules(run, bucket)?;
    }
    (held.route, held.missing, held.is_restored, held.withdrawn) = (route, missing, false, None);
    // A spare copy of keys that have come back without their rows may be the only one.
    if held.can_adopt() {
        held.kept.iter_mut().for_each(|kept| kept.spare_since = None);
    }
    Ok(())
}

/// Ends the transfers that the root no longer wants, except where the span may already be given away.
fn take_plan(held: &mut Holding, plan: Option<Plan>, basis: Basis) {
    let is_wanted = |id: OrderKey| plan.as_ref().is_some_and(|plan| plan.transfer.id == id);
    if held.outgoing.as_ref().is_some_and(|outgoing| outgoing.given.is_none() && !is_wanted(outgoing.transfer.id)) {
        end_outgoing(held);
    }
    if held.incoming.as_ref().is_some_and(|incoming| incoming.complete.is_none() && !is_wanted(incoming.transfer.id)) {
        drop_incoming(held);
    }
    held.incoming.iter_mut().for_each(|incoming| incoming.is_in_doubt |= basis == Basis::Backup);
    held.plan = plan;
}

pub(super) fn end_outgoing(held: &mut Holding) {
    (held.outgoing, held.has_traces) = (None, true);
}

pub(super) fn drop_incoming(held: &mut Holding) {
    (held.incoming, held.has_traces, held.leftovers) = (None, true, Some(Bookmark::default()));
}

/// Stores a holding, with all that is derived from it.
pub(super) fn store(run: &mut Run<'_>, bucket: &str, mut held: Holding) -> Result<(), Stop> {
    let Some(mut row) = query::bucket(&run.draft, bucket)?.filter(|row| row.created == held.created) else {
        run.draft.delete(Table::Catalog, place::holding(bucket));
        return Ok(());
    };
    // Versions and events are sorted by their order keys, so no write here may precede one in the source.
    let mut arrived = None;
    if let Some(freeze) = held.arrived().filter(|freeze| freeze.timestamp < run.timestamp) {
        // A copy that a restore has left in doubt may lack later writes of the source.
        let incoming = held.incoming.as_ref().filter(|incoming| !incoming.is_in_doubt);
        arrived = incoming.and_then(|incoming| incoming.complete.clone());
        activate(run, &mut held, &mut row, freeze)?;
    }
    if (!held.route.has(held.here) || held.kept.as_ref().is_some_and(|kept| kept.spans == [Span::ALL]))
        && let (Some(history), Some(kept)) = (row.history.take(), &mut held.kept)
    {
        kept.history = Some(history);
    }
    if held.has_orphan() {
        run.draft.put(Table::Catalog, key::groups::orphan(bucket), Bytes::new());
    } else if row.shard_state() == ShardState::Open && row.gate().is_some_and(|gate| gate.has_orphan) {
        run.draft.delete(Table::Catalog, key::groups::orphan(bucket));
    }
    if let Some(hosting) = &mut row.hosting {
        (hosting.route, hosting.gate) = (held.route.clone(), Some(held.gate()));
    }
    run.draft.put_row(key::bucket(bucket), &row);
    arrived.map_or(Ok(()), |end| crate::ops::replication::note_arrival(run, bucket, &row, &end))?;
    note_leaving(run, bucket, &held)?;
    run.draft.put_row(place::holding(bucket), &held);
    Ok(())
}

fn activate(run: &Run<'_>, held: &mut Holding, row: &mut BucketRow, freeze: OrderKey) -> Result<(), ReadError> {
    let Some((transfer, Some(end))) = held.incoming.take().map(|incoming| (incoming.transfer, incoming.complete))
    else {
        return Ok(());
    };
    let has_arrived = |hash| held.route.at(hash).is_some_and(|shard| shard.is_since(freeze));
    held.missing = Span::matching(|hash| held.lacks(hash) && !has_arrived(hash));
    // After a restore, a part of the span may have moved on.
    if !transfer.span.hashes().all(has_arrived) {
        held.leftovers = Some(Bookmark::default());
    }
    (held.has_traces, held.awaits_events, held.changed) = (true, Some((transfer.from, freeze)), run.timestamp);
    let source = BucketRow::from_value(&end.row.0)?;
    legacy::keep_protection(row, &source);
    if transfer.span == Span::ALL && source.history.is_some() {
        (row.history, row.access_changed) = (source.history, Some(run.order(0)));
    }
    Ok(())
}

fn note_leaving(run: &mut Run<'_>, bucket: &str, held: &Holding) -> Result<(), ReadError> {
    let before = run.draft.row::<LeavingRow>(place::LEAVING)?.unwrap_or_default();
    let others = before.0.iter().filter(|(name, ..)| name != bucket).cloned();
    let own = held.outgoing.as_ref().map(|outgoing| (bucket.to_owned(), held.created, outgoing.transfer.span));
    let now = LeavingRow(others.chain(own).collect());
    if !now.0.is_empty() {
        run.draft.put_row(place::LEAVING, &now);
    } else if now != before {
        run.draft.delete(Table::Catalog, place::LEAVING);
    }
    Ok(())
}

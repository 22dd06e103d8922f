//! Decodes a call from another group, checks that its sender may make it, and passes it on.

use bytes::Bytes;
use catalog::groups;
use minicbor::Encode;
use types::groups::{Founding, GroupInfo, GroupOp, GroupRefusal, Term};
use types::{GroupId, OrderKey, Outcome, ReplicaId};

use super::{adopt, outbox, rescued, usage};
use crate::group::cluster::failure_of;
use crate::group::handle::Group;
use crate::jobs::archive::inherit;
use crate::jobs::moves::{kept, report, source, spares};
use crate::jobs::rotation;
use crate::net::groups::{Call, Failure, Heard};
use crate::net::requests::{decode, encode};

/// The response to a call from `peer`, whose certificate the transport has verified.
pub(crate) async fn serve(group: &Group, peer: ReplicaId, request: &[u8]) -> Bytes {
    let served = group.host.lifetime.unless_stopped(Box::pin(dispatch(group, peer, request))).await;
    // A command may have been proposed by now.
    let served = served.unwrap_or_else(|stopping| Err(Failure::Unknown(stopping.to_string())));
    served.unwrap_or_else(|failure| encode(&Err::<(), _>(failure)))
}

async fn dispatch(group: &Group, peer: ReplicaId, request: &[u8]) -> Result<Bytes, Failure> {
    let (from, at_root) = (GroupId::of(peer), group.cluster.is_root());
    match decode(request).map_err(Failure::declined)? {
        Call::Usage(buckets) => ok(usage::serve(group, &buckets)?),
        Call::Health => ok(crate::jobs::health::groups::serve(group)?),
        Call::Pull(pull, rate) if pull.transfer.to == from => ok(Box::pin(source::pull(group, *pull, rate)).await?),
        Call::Chunk(chunk) => ok(Box::pin(source::chunk(group, chunk)).await?),
        Call::EventsSent(bucket, freeze) => ok(source::has_sent_events(group, &bucket, freeze).await?),
        Call::EventsSentTo(bucket, freeze, target) => {
            ok(Box::pin(source::has_sent_events_to(group, bucket, freeze, target)).await?)
        }
        Call::Survey(buckets) => {
            ok(Box::pin(crate::jobs::health::survey::of(group, &buckets)).await.map_err(Failure::declined)?)
        }
        Call::TryKeys(envelopes) => ok(Box::pin(crate::jobs::needed_keys::try_at_members(group, &envelopes)).await),
        Call::Cede(bucket, span, all) => ok(Box::pin(kept::cede(group, bucket, (span, all), from)).await?),
        Call::Keep(bucket) => ok(Box::pin(kept::keep(group, bucket)).await?),
        Call::Released(buckets) if at_root => ok(Box::pin(spares::released(group, &buckets)).await?),
        Call::Serves(bucket, span, route) => ok(Box::pin(spares::serves(group, &bucket, span, &route)).await?),
        Call::Snapshots(bucket) => ok(Box::pin(kept::served_snapshots(group, &bucket)).await?),
        Call::Unmatched(bucket, versions) => ok(Box::pin(kept::first_unmatched(group, bucket, versions)).await?),
        Call::Moves(of_duty) if !of_duty || group.duty.is_mine() => {
            ok(report::of(group).await.map_err(Failure::declined)?)
        }
        Call::Obstacles(buckets) => ok(report::obstacles(group, &buckets).await.map_err(Failure::declined)?),
        Call::Receipt(order, names) => {
            let names = names.as_ref().map(|(bucket, key)| (bucket.as_str(), key.as_str()));
            ok(Box::pin(inherit::receipt_file(group, order, names)).await.map_err(Failure::declined)?)
        }
        Call::Inherit(bequest) if from == GroupId::ROOT => {
            ok(Box::pin(inherit::step(group, bequest)).await.map_err(Failure::declined)?)
        }
        Call::Inherited => {
            group.cluster.catch_up().await.map_err(Failure::declined)?;
            ok(group.state.read(|rows| catalog::query::inherited_ledgers(rows)).map_err(Failure::declined)?)
        }
        Call::Closing(ledger) => {
            ok(Box::pin(inherit::serve_closing(group, ledger)).await.map_err(Failure::declined)?)
        }
        Call::Tiles(ledger, first, end) => {
            ok(Box::pin(inherit::serve_tiles(group, ledger, first..end)).await.map_err(Failure::declined)?)
        }
        Call::Poll(poll) if at_root && poll.report.as_ref().is_none_or(|report| report.group == from) => {
            ok(outbox::serve(group, &poll).await?)
        }
        Call::Submit(submit) if at_root => {
            check_present(group, from).await?;
            ok(Box::pin(group.writes.write_submitted(*submit)).await.map_err(failure_of)?)
        }
        Call::Found(founding, added, is_rescued)
            if at_root && founding.group == from && founding.founder.member.replica == peer =>
        {
            ok(Box::pin(found(group, *founding, added, is_rescued == Some(true))).await?)
        }
        Call::Adopt(page, founding, others) if at_root && page.report.group == from => {
            Box::pin(adopt::await_unknown(group, &page, others.unwrap_or_default())).await?;
            ok(Box::pin(adopt::serve(group, page, founding)).await?)
        }
        Call::ErasureGroups(bucket) if at_root => {
            group.cluster.catch_up().await.map_err(Failure::declined)?;
            ok(crate::jobs::erase::groups_of(group, &bucket).await.map_err(Failure::declined)?)
        }
        Call::RotationSecret(request) if at_root => ok(rotation::groups::serve_secret(group, peer, &request)?),
        Call::Announce(root, term, is_rescued) if from == GroupId::ROOT => {
            ok(Box::pin(hear(group, *root, term, is_rescued == Some(true))).await?)
        }
        Call::CheckMembers if from == GroupId::ROOT => ok(rotation::groups::serve_members(group).await?),
        Call::CheckRotation(stage) if from == GroupId::ROOT => ok(rotation::groups::serve_stage(group, stage).await?),
        _ => Err(Failure::declined(format!("replica {peer} may not make this call to group {}", group.identity.group))),
    }
}

fn ok<T: Encode<()>>(response: T) -> Result<Bytes, Failure> {
    Ok(encode(&Ok::<T, Failure>(response)))
}

/// A removed group gets no revocations any more, so its view of who may change something counts for nothing.
async fn check_present(group: &Group, sender: GroupId) -> Result<(), Failure> {
    if group.cluster.map().group(sender).is_none() {
        let map = group.cluster.refresh_map().await.map_err(Failure::declined)?;
        map.group(sender).ok_or_else(|| Failure::declined(format!("group {sender} is not part of this cluster")))?;
    }
    Ok(())
}

async fn found(
    group: &Group,
    founding: Founding,
    added: Option<OrderKey>,
    is_rescued: bool,
) -> Result<Outcome, Failure> {
    // A new group begins with a join token, not with a certificate.
    if founding.founder.member.replica == founding.group.first_replica() {
        return Err(Failure::declined("only a restored group introduces itself"));
    }
    // The backup of an earlier group with this number must not fence out the present one.
    if let Some(added) = added {
        group.cluster.catch_up().await.map_err(Failure::declined)?;
        let is_reused = group.state.read_shared(|rows| groups::is_number_reused(rows, founding.group, added));
        if is_reused.map_err(Failure::declined)? {
            return Ok(Outcome::Refused(GroupRefusal::NoSuchGroup.into()));
        }
    }
    if is_rescued && rescued::has_other_members(group, &founding).await {
        return Ok(Outcome::Refused(GroupRefusal::Busy.into()));
    }
    group.writes.execute("", GroupOp::Found(founding).into()).await.map_err(Failure::declined)
}

/// A root that a restore has replaced still names the term before.
async fn hear(group: &Group, root: GroupInfo, term: Term, is_rescued: bool) -> Result<Heard, Failure> {
    let standing = group.state.read(|rows| groups::standing(rows)).map_err(Failure::declined)?;
    let own = standing.map(|row| row.position.term).unwrap_or_default();
    if is_rescued && term.generation != own.generation && rescued::has_other_root(group, &root).await? {
        return Ok(Heard { has_root: Some(true) });
    }
    // A root that was restored before cluster version 7 has no generation, and an earlier term if its clock is behind.
    if term >= own || (term.generation == own.generation && group.cluster.reachable_root().is_none()) {
        group.cluster.maps.set_root(root);
        return Ok(Heard::default());
    }
    Err(Failure::declined("this group follows a later term"))
}

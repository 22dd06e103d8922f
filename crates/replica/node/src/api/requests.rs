//! Serves the requests of other nodes (`docs/internals/formats/peer.md`).

use bytes::Bytes;
use parking_lot::Mutex;
use types::ReplicaId;
use types::state::ReadError;

use super::directory;
use crate::blobs::ChunkError;
use crate::error::ChangeError;
use crate::export::{ExportError, Exports};
use crate::group::handle::Group;
use crate::group::inbox::Event;
use crate::group::reconfig::bodies::{HoldError, hold_all};
use crate::group::reconfig::{MemberRole, drain, secure, succession};
use crate::group::repair::peers;
use crate::group::transfer::serve::ServeError;
use crate::jobs::erase::Progress;
use crate::net::LinkClosed;
use crate::net::requests::{Raw, Request, encode, respond};
use driver::FrameError;

/// Why a peer's request was not served.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error(transparent)]
    Malformed(#[from] FrameError),
    #[error(transparent)]
    Closed(#[from] LinkClosed),
    #[error(transparent)]
    Chunk(#[from] ChunkError),
    #[error(transparent)]
    Snapshot(#[from] ServeError),
    #[error(transparent)]
    Hold(#[from] HoldError),
    #[error(transparent)]
    Repair(#[from] peers::ServeError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Change(#[from] ChangeError),
    #[error(transparent)]
    Export(#[from] ExportError),
}

/// Decodes a request and passes it to the part that serves it.
pub(super) async fn serve(
    group: &Group,
    erasure: &Mutex<Progress>,
    exports: &Exports,
    peer: ReplicaId,
    bytes: &Bytes,
) -> Result<Bytes, RequestError> {
    let snapshots = &group.transfer.snapshots;
    Ok(match Request::from_shared(bytes)? {
        Request::Give(chunk, reply) => respond(reply, Raw(group.blobs.give_chunk(chunk).await?)),
        Request::Keep(chunk, _) => {
            let link = group.links.link_to(peer).ok_or(LinkClosed)?;
            group.blobs.keep_chunk(link.as_ref(), chunk).await?;
            Bytes::new()
        }
        Request::Push(chunk, bytes, _) => {
            group.blobs.take_chunk(chunk, bytes).await?;
            if chunk.index == 0 {
                group.inbox.tell(Event::Body(chunk.placement));
            }
            Bytes::new()
        }
        Request::Shards(request) => Box::pin(group.blobs.serve_shards(request)).await?,
        Request::GiveRange(chunk, start, end, reply) => {
            respond(reply, Raw(group.blobs.give_range(chunk, start, end).await?))
        }
        Request::Secure(epoch, reply) => {
            peers::serve(group, Request::settle(epoch, 0).request).await?;
            let secured = Box::pin(secure::after(group)).await;
            respond(reply, secured.err().map(|error| error.to_string()))
        }
        Request::Backup(request, reply) => respond(reply, Raw(Box::pin(exports.serve_peer(group, &request)).await?)),
        Request::DelayHandovers(reply) => {
            group.cluster.moves.delay_handovers();
            respond(reply, true)
        }
        Request::Hold(reply) => respond(reply, hold_all(group).await?),
        Request::Snapshot(reply) => respond(reply, snapshots.offer(group.cluster.logic()).await?),
        Request::Rows(number, table, after, until, reply) => {
            snapshots.rows(number, table, (after.map(Vec::from), until.map(Vec::from)), None, reply).await?
        }
        Request::RowsPiece(number, table, after, until, index, reply) => {
            snapshots.rows(number, table, (after.map(Vec::from), until.map(Vec::from)), Some(index), reply).await?
        }
        Request::RowRanges(number, table, ranges, reply) => snapshots.row_ranges(number, table, ranges, reply).await?,
        Request::Compare(number, table, after, spans, reply) => {
            respond(reply, snapshots.compare(number, table, after.map(Vec::from), spans).await?)
        }
        Request::Entries(number, from, until, reply) => snapshots.entries(number, from, until, reply).await?,
        Request::InlineBody(key, reply) => respond(reply, Raw(snapshots.inline_body(key.into()).await?)),
        Request::LedgerRows(from, until, reply) => respond(reply, snapshots.ledger_rows(from, until).await?),
        Request::Release(number, _) => {
            snapshots.release(number);
            Bytes::new()
        }
        Request::Learn(reply) => {
            let is_member = group.members.current().has(group.identity.replica);
            group.readiness.note_joining(!is_member);
            respond(reply, group.transfer.learner.learn(is_member).await)
        }
        Request::Handover(epoch, reply) => respond(reply, Raw(group.ledger.handover(epoch).unwrap_or_default().into())),
        Request::Promote(_) => promote(group, peer, MemberRole::Full).await?,
        Request::PromoteArbiter(_) => promote(group, peer, MemberRole::Arbiter).await?,
        Request::Drain(is_leaving, reply) => {
            // A node that has only joined must not be able to take members out of service.
            let is_from_member = group.members.current().has(peer);
            respond(reply, !is_from_member || drain::serve(group, is_leaving, 0))
        }
        Request::Root(reply) => respond(reply, group.cluster.reachable_root()),
        Request::Nodes(reply) => respond(reply, directory::answer(&group.members)?),
        Request::Observe(plan, reply) => respond(reply, group.autopilot.report(peer, plan)),
        Request::Follow(plan, _) => {
            group.autopilot.follow(peer, Some(plan));
            Bytes::new()
        }
        Request::Remember(lesson, _) => {
            group.autopilot.remember(peer, *lesson);
            Bytes::new()
        }
        Request::Recall(reply) => respond(reply, group.autopilot.lessons(peer)),
        Request::AskPilot(question, reply) => respond(reply, super::autopilot::answer(group, question).await),
        Request::Activity(reply) => respond(reply, super::activity::report(group).to_string()),
        Request::Fitness(reply) => respond(reply, crate::jobs::duty::own_fitness(group)),
        Request::ProbeDisk(reply) => respond(reply, crate::jobs::stall::probe(group).await.is_ok()),
        Request::TryKeys(envelopes, reply) => {
            respond(reply, Box::pin(crate::jobs::needed_keys::can_open(group, &envelopes)).await)
        }
        Request::Erased(reply) => respond(reply, erasure.lock().clone()),
        Request::Store(_) => {
            group.inbox.tell(Event::Store);
            Bytes::new()
        }
        Request::KeyUsage(only, reply) => respond(reply, group.host.key_usage.entries(only)),
        Request::Rotation(reply) => respond(reply, group.host.keys.rotation.applied()),
        Request::RotationSecret(request, reply) => respond(reply, crate::jobs::rotation::serve(group, peer, &request)?),
        Request::Logic(reply) => respond(reply, catalog::LOGIC_VERSION),
        Request::Propose(command, reply) => respond(reply, group.writes.serve_forwarded(&command).await),
        repair => Box::pin(peers::serve(group, repair)).await?,
    })
}

/// A response that is not empty ends the node's requests: it names the running member with the node's name, or the node
/// itself if `cluster remove` has forgotten it.
async fn promote(group: &Group, node: ReplicaId, role: MemberRole) -> Result<Bytes, ChangeError> {
    if group.members.nodes()?.iter().any(|row| row.node.member.replica == node && row.forgotten.is_some()) {
        return Ok(encode(&node));
    }
    match Box::pin(succession::promote(group, node, role)).await {
        Err(ChangeError::Running(old)) => Ok(encode(&old)),
        promoted => promoted.map(|()| Bytes::new()),
    }
}

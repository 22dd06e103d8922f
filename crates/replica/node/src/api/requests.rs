//! Serves the requests of other nodes (`docs/formats/peer.md`).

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
use crate::group::reconfig::{drain, secure, succession};
use crate::group::repair::peers;
use crate::group::transfer::serve::ServeError;
use crate::jobs::erase::Progress;
use crate::net::LinkClosed;
use crate::net::requests::{Request, encode};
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
    bytes: &[u8],
) -> Result<Bytes, RequestError> {
    let snapshots = &group.transfer.snapshots;
    Ok(match Request::from_bytes(bytes)? {
        Request::Give(chunk) => group.blobs.give_chunk(chunk).await?,
        Request::Keep(chunk) => {
            let link = group.links.link_to(peer).ok_or(LinkClosed)?;
            group.blobs.keep_chunk(link.as_ref(), chunk).await?;
            Bytes::new()
        }
        Request::Push(chunk, bytes) => group.blobs.take_chunk(chunk, bytes).await.map(|()| Bytes::new())?,
        Request::Shards(request) => Box::pin(group.blobs.serve_shards(request)).await?,
        Request::GiveRange(chunk, start, end) => group.blobs.give_range(chunk, start, end).await?,
        Request::Secure(epoch) => {
            peers::serve(group, Request::Settle(epoch, 0)).await?;
            let secured = Box::pin(secure::after(group, &group.members.current())).await;
            encode(&secured.err().map(|error| error.to_string()))
        }
        request @ (Request::ListChunks(..)
        | Request::Confirm(..)
        | Request::Fetch(_)
        | Request::ReleaseChunk(_)
        | Request::Discard(..)
        | Request::Fence(_)
        | Request::Settle(..)
        | Request::Clear(_)
        | Request::Publish(_)
        | Request::Scrubbed(_)
        | Request::PauseCollection(..)
        | Request::CheckMetadata(_)
        | Request::InUse(_)
        | Request::Vaults(_)
        | Request::TestVault(..)) => Box::pin(peers::serve(group, request)).await?,
        Request::Backup(request) => Box::pin(exports.serve_peer(group, &request)).await?,
        Request::DelayHandovers => {
            group.cluster.moves.delay_handovers();
            encode(&true)
        }
        Request::Hold => encode(&hold_all(group).await?),
        Request::Snapshot => snapshots.offer().await?,
        Request::Rows(number, table, after, until) => {
            snapshots.rows(number, table, (after.map(Vec::from), until.map(Vec::from)), None).await?
        }
        Request::RowsPiece(number, table, after, until, index) => {
            snapshots.rows(number, table, (after.map(Vec::from), until.map(Vec::from)), Some(index)).await?
        }
        Request::Compare(number, table, after, spans) => {
            snapshots.compare(number, table, after.map(Vec::from), spans).await?
        }
        Request::Entries(number, from, until) => snapshots.entries(number, from, until).await?,
        Request::InlineBody(key) => snapshots.inline_body(key.into()).await?,
        Request::LedgerRows(from, until) => snapshots.ledger_rows(from, until).await?,
        Request::Release(number) => {
            snapshots.release(number);
            Bytes::new()
        }
        Request::Learn => {
            let is_member = group.members.current().has(group.identity.replica);
            encode(&group.transfer.learner.learn(is_member).await)
        }
        Request::Handover(epoch) => group.ledger.handover(epoch).unwrap_or_default().into(),
        Request::Promote => match Box::pin(succession::promote(group, peer)).await {
            Err(ChangeError::Running(old)) => encode(&old),
            promoted => promoted.map(|()| Bytes::new())?,
        },
        Request::Drain(is_leaving) => {
            // A node that has only joined must not be able to take members out of service.
            let is_from_member = group.members.current().has(peer);
            encode(&(!is_from_member || drain::serve(group, is_leaving, 0)))
        }
        Request::Root => encode(&group.cluster.reachable_root()),
        Request::Nodes => directory::answer(&group.members)?,
        Request::Observe(plan) => encode(&group.autopilot.report(peer, plan)),
        Request::Follow(plan) => {
            group.autopilot.follow(peer, Some(plan));
            Bytes::new()
        }
        Request::Remember(lesson) => {
            group.autopilot.remember(peer, *lesson);
            Bytes::new()
        }
        Request::Recall => encode(&group.autopilot.lessons(peer)),
        Request::AskPilot(question) => encode(&super::autopilot::answer(group, question).await),
        Request::Activity => encode(&super::activity::report(group).to_string()),
        Request::Fitness => encode(&crate::jobs::duty::own_fitness(group)),
        Request::Erased => encode(&*erasure.lock()),
        Request::Store => {
            group.inbox.tell(Event::Store);
            Bytes::new()
        }
        Request::KeyUsage(only) => encode(&group.host.key_usage.entries(only)),
        Request::Rotation => encode(&group.host.keys.rotation.applied()),
        Request::RotationSecret(request) => encode(&crate::jobs::rotation::serve(group, peer, &request)?),
        Request::Logic => encode(&catalog::LOGIC_VERSION),
        Request::Propose(command) => group.writes.serve_forwarded(&command).await,
    })
}

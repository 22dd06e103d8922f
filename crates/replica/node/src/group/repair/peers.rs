//! Sends and serves the requests of repair passes. A member asks itself the same way as any other.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bodies::keys::pieces::StorageKey;
use bodies::upkeep::deletion::{Readers, Rules};
use bytes::Bytes;
use catalog::rows::VaultRow;
use futures::future::{BoxFuture, FutureExt as _, join_all};
use placement::space::Class;
use store::vault::VaultError;
use types::object::PlacementId;
use types::storage::{VaultSpec, VaultState};
use types::{Epoch, ReplicaId, Timestamp};

use crate::blobs::ChunkError;
use crate::blobs::fetch::Whereabouts;
use crate::blobs::renew::WritesInFlight;
use crate::blobs::vaults::Handle;
use crate::group::handle::Group;
use crate::net::RequestFailed;
use crate::net::repair::{ChunkPage, WireShape};
use crate::net::requests::{Ask, AskError, RepairRequest, Request, Response, respond};

/// Enough for a member to fetch a chunk, with one source that does not respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
/// A page ends with the first byte at which it reaches this many chunks and shards.
const PAGE_CHUNKS: usize = 20_000;
/// Bodies in one `Request::InUse`.
const IN_USE_BODIES_MAX: usize = 2000;

/// Why a request of a repair pass was not served.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    #[error(transparent)]
    Chunk(#[from] ChunkError),
    #[error(transparent)]
    InFlight(#[from] WritesInFlight),
    #[error("it has not caught up with the cluster")]
    Behind,
    #[error("the request is not a repair request")]
    Unexpected,
}

pub(crate) fn ask<'a, T: Response>(
    group: &'a Group,
    member: ReplicaId,
    request: &'a Ask<T>,
) -> BoxFuture<'a, Result<T, AskError>> {
    async move {
        if member == group.identity.replica {
            let served = serve(group, request.request.clone()).await;
            return Ok(T::from_bytes(served.map_err(|error| RequestFailed(error.to_string()))?)?);
        }
        let link = group.links.link_to(member).ok_or(AskError::Unreachable)?;
        // A node that is about to join is no member yet, and counts as suspected.
        let is_member = group.members.current().has(member);
        tokio::select! {
            response = request.send(link.as_ref(), REQUEST_TIMEOUT) => response,
            () = group.links.lost(member), if is_member => Err(AskError::Unreachable),
        }
    }
    .boxed()
}

pub(crate) async fn serve(group: &Group, request: Request) -> Result<Bytes, ServeError> {
    let (blobs, health) = (&group.blobs, &group.blobs.health);
    Ok(match request {
        Request::ListChunks(first, last, reply) => respond(reply, list(group, first, last).await?),
        Request::TestVault(spec, token, reply) => respond(reply, test_vault(group, spec, token).await),
        Request::Vaults(request) => Box::pin(super::reports::serve(group, request)).await?,
        Request::Shards(request) => Box::pin(blobs.serve_shards(request)).await?,
        Request::Repair(request) => Box::pin(serve_repair(group, request)).await?,
        Request::CheckMetadata(ticket, reply) => respond(reply, health.metadata.lock().check(ticket, true)),
        Request::InUse(mut bodies, reply) => {
            // A member that lags may still find the body in its state. One that is not ready may never catch up, for example on a
            // full disk, and must not stop collection everywhere: it executes the deletion before its next consistent read.
            let is_ready = group.readiness.check().is_ok();
            // The order matters: a backup pauses collection, pins its snapshot and only then ends the pause.
            bodies.retain(|body| {
                (is_ready && super::inventory::is_referenced(group, *body))
                    || blobs.pauses.is_paused()
                    || blobs.pins.has(*body)
            });
            respond(reply, bodies)
        }
        Request::Confirm(chunk, epoch, reply) => respond(reply, blobs.confirm(chunk, epoch).await?),
        Request::Fetch(chunk, reply) => respond(reply, blobs.acquire(chunk, Class::Repair).await?),
        Request::ReleaseChunk(chunk, reply) => respond(reply, blobs.release(chunk).await?),
        Request::ReleaseCopy(chunk, keepers, epoch, generation, reply) => {
            let newest = newest_reference(group, chunk.placement);
            respond(reply, Box::pin(blobs.release_copy(chunk, &keepers, (epoch, generation), newest)).await?)
        }
        Request::Discard(chunks, generation, deadline, reply) => {
            respond(reply, blobs.discard(&chunks, generation, deadline).await?)
        }
        Request::Fence(epoch, reply) => {
            blobs.fence(Some(epoch)).await;
            respond(reply, true)
        }
        Request::Settle(epoch, generation, reply) => {
            settle(group, epoch, generation).await?;
            respond(reply, true)
        }
        Request::Clear(chunks, reply) => {
            let mut suspects = health.suspects.lock();
            for chunk in &chunks {
                suspects.remove(chunk);
            }
            respond(reply, true)
        }
        Request::PauseCollection(backup, pauses, reply) => {
            blobs.pauses.set(backup, pauses);
            respond(reply, true)
        }
        Request::Publish(report, reply) => {
            health.receive_report(*report);
            respond(reply, true)
        }
        Request::Scrubbed(began_ms, reply) => {
            health.scrubbed_ms.lock().iter_mut().for_each(|at| *at = began_ms.max(*at));
            respond(reply, true)
        }
        _ => return Err(ServeError::Unexpected),
    })
}

async fn serve_repair(group: &Group, request: RepairRequest) -> Result<Bytes, ServeError> {
    let blobs = &group.blobs;
    Ok(match request {
        RepairRequest::Tokens(reply) => {
            respond(reply, super::holdings::own_tokens(group).await.map_err(ChunkError::from)?)
        }
        RepairRequest::Share(records, reply) => {
            // If this member takes the duty, it must not assume the pieces in vaults that the sender has found missing.
            let unsettled = records.iter().filter(|(_, record)| record.tally.is_unsettled).map(|(prefix, _)| *prefix);
            blobs.health.survey.lock().unsettled.prefixes.extend(unsettled);
            blobs.health.records.lock().receive(records);
            respond(reply, true)
        }
        RepairRequest::Load(reply) => respond(reply, super::lanes::own_load(group)),
        RepairRequest::Copy(chunk, source, class, reply) => {
            respond(reply, blobs.copy_from(chunk, source, class).await?)
        }
        RepairRequest::Shards(chunk, missing, known, class, reply) => {
            let shards = |all: Vec<(ReplicaId, WireShape)>| {
                let checked = all.into_iter().map(|(member, shape)| Some((member, shape.shard()?)));
                checked.collect::<Option<Vec<_>>>().ok_or(ChunkError::Mismatch)
            };
            let whereabouts = Whereabouts::default().with_shards(shards(known)?);
            respond(reply, blobs.rebuild_shards(chunk, &shards(missing)?, &whereabouts, class).await)
        }
        RepairRequest::Examine(chunk, shard, reply) => {
            let read = match shard {
                Some(shard) => blobs.own_shard(chunk, shard.shard().ok_or(ChunkError::Mismatch)?).await,
                None => blobs.vault.get_named(chunk.name(), chunk.chunk.len).await,
            };
            let is_there = !matches!(read, Err(VaultError::Missing(_)));
            let is_good = blobs.is_intact(read).await.map_err(ChunkError::from)?;
            respond(reply, is_there.then_some(is_good))
        }
    })
}

/// When a body last got a reference, by a linearizable read. `None` if it has none, or if the read fails.
async fn newest_reference(group: &Group, body: PlacementId) -> Option<Timestamp> {
    group.reads.catch_up_everywhere().await.ok()?;
    Some(group.state.read(|rows| catalog::query::newest_reference(rows, body)).ok()??.timestamp)
}

/// Asks the members which of some due bodies they may still read. A member whose request fails may read all of them.
pub(crate) async fn readers(group: &Group, bodies: &[PlacementId], rules: &Rules) -> Readers {
    let (membership, own) = (group.members.current(), group.identity.replica);
    let can_tell = |member: &ReplicaId| *member == own || membership.logic >= catalog::LOGIC_WITH_ARCHIVE;
    let members = membership.members.iter().copied().filter(can_tell);
    let (reachable, silent): (Vec<_>, Vec<_>) =
        members.partition(|member| *member == own || group.links.is_up(*member));
    let silence = |member| group.blobs.health.absent.lock().get(&member).map_or(Duration::ZERO, Instant::elapsed);
    let mut readers = Readers { unused: HashSet::new(), silence: silent.into_iter().map(silence).min() };
    if rules.waits_for_silent(&readers) {
        return readers;
    }
    for some in bodies.chunks(IN_USE_BODIES_MAX) {
        let request = Request::in_use(some.to_vec());
        let asked: Vec<_> = reachable.iter().map(|member| ask(group, *member, &request)).collect();
        let responses = join_all(asked).await;
        let used: HashSet<_> = responses.into_iter().flat_map(|told| told.unwrap_or_else(|_| some.to_vec())).collect();
        readers.unused.extend(some.iter().filter(|body| !used.contains(*body)));
    }
    readers
}

async fn list(group: &Group, first: u8, last: u8) -> Result<ChunkPage, ChunkError> {
    let mut page = ChunkPage::default();
    for prefix in first..=last {
        let (chunks, listed) = group.blobs.vault.list_all(prefix).await?;
        page.chunks.extend(chunks.into_iter().map(|(name, len)| (name.placement, name.index, len)));
        let shards = page.shards.get_or_insert_default();
        shards.extend(listed.into_iter().map(|(name, len)| (name.placement, name.index, name.shape.into(), len)));
        page.last = prefix;
        if page.chunks.len() + shards.len() >= PAGE_CHUNKS {
            break;
        }
    }
    page.outage = group.blobs.vault.outage();
    let suspects = group.blobs.health.suspects.lock();
    page.suspects = suspects.iter().filter(|(id, _)| (first..=page.last).contains(&id.0[0])).copied().collect();
    Ok(page)
}

/// Waits until this member knows an epoch and a generation of the rules, and has no write in flight that predates them.
async fn settle(group: &Group, epoch: Epoch, generation: u64) -> Result<(), ServeError> {
    let began = Instant::now();
    while group.members.current().epoch < epoch
        || group.blobs.vaults().map_err(ChunkError::from)?.row.generation < generation
    {
        if began.elapsed() > group.host.config.write_timeout {
            return Err(ServeError::Behind);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    group.blobs.fence(None).await;
    Ok(group.blobs.settle().await?)
}

/// A vault that is not in the catalog yet, for test objects.
pub(crate) fn candidate(group: &Group, spec: VaultSpec) -> Option<Handle> {
    let cluster = &group.host.keys.cluster;
    let key = Arc::new(StorageKey::open(cluster, &StorageKey::draw(cluster)).ok()?);
    Some(Handle::new(&group.host, VaultRow { spec, state: VaultState::Active, folder: test_folder(group) }, key))
}

/// Where `vault add` and `vault adopt` write their test objects.
pub(crate) fn test_folder(group: &Group) -> String {
    format!("{}-test", group.identity.genesis.cluster)
}

/// What is wrong with a vault as seen from this member, if anything.
async fn test_vault(group: &Group, spec: VaultSpec, token: PlacementId) -> Option<String> {
    if !types::storage::is_vault_name(&spec.name) {
        return Some("its name is not valid".to_owned());
    }
    let Some(vault) = candidate(group, spec) else { return Some("the cluster key does not work".to_owned()) };
    if let Err(error) = vault.check_endpoint().await {
        return Some(error.to_string());
    }
    vault.probe(Some(token.0)).await.err().map(|failure| failure.source.to_string())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use testkit::wait::until;
    use types::Op;
    use types::command::{CreateBucket, PutObject};
    use types::object::Body;

    use super::*;
    use crate::host::stall::Decision;
    use crate::{Node, NodeConfig};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_member_lists_the_vaults_where_another_has_left_work() {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::start(NodeConfig { reserve_len: 0, ..NodeConfig::new(folder.path().join("data")) }).unwrap();
        until(async || node.ready().is_ok()).await;
        let (group, mut unsettled) = (node.group(), placement::census::Record::default());
        unsettled.tally.is_unsettled = true;
        let request = RepairRequest::share(vec![(3, placement::census::Record::default()), (7, unsettled)]);
        ask(group, group.identity.replica, &request).await.unwrap();
        assert_eq!(group.blobs.health.survey.lock().pending(|_| true), [7].into());
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_member_with_a_used_up_disk_keeps_only_the_bodies_that_it_is_reading() {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::start(NodeConfig { reserve_len: 0, ..NodeConfig::new(folder.path().join("data")) }).unwrap();
        until(async || node.ready().is_ok()).await;
        let (group, bucket) = (node.group(), "photos".to_owned());
        let create = CreateBucket { bucket: bucket.clone(), ..CreateBucket::default() };
        group.writes.execute("", Op::CreateBucket(create)).await.unwrap();
        let mut writer = node.place().unwrap();
        writer.write(vec![1; 200_000].into()).await.unwrap();
        let placed = writer.finish().await.unwrap();
        let Body::Placed(placement) = placed.body.clone() else { panic!("the body is inline") };
        let (key, body, len, digest) = ("cat".to_owned(), placed.body, placed.len, placed.digest);
        let put = PutObject { bucket, key, body, len, digest, ..PutObject::default() };
        group.writes.execute("", Op::PutObject(put)).await.unwrap();

        let request = Request::in_use(vec![placement.id]);
        let is_used = async || !ask(group, group.identity.replica, &request).await.unwrap().is_empty();
        // The job `stall-check` replaces the decision twice a second.
        let stall = || group.host.stall.publish(Decision { refusal: Some("full".to_owned()), ..Decision::default() });
        until(async || is_used().await).await;
        until(async || {
            stall();
            !is_used().await
        })
        .await;
        let _download = group.blobs.pins.pin(placement.id);
        stall();
        assert!(is_used().await);
        node.shutdown().await;
    }
}

//! Deletes what a move between vaults, members, copies and shards has left behind.
//!
//! Two passes with different rules or references could each delete what the other relies on. Two conditions prevent that:
//!
//! - A pass verifies the wanted pieces only when the rules, and all references to the body, are older than the grace period.
//! - It deletes only within half a grace period of a linearizable read that shows both unchanged.
//!
//! So every deletion under an older view has ended before a pass with a newer view verifies. Where shards on members are
//! involved, the view includes the members and their regions, and a member that is fenced for a change removes nothing.

use std::collections::BTreeMap;

use bodies::chunk::WireChunk;
use bodies::keys::pieces::stored_len;
use catalog::query;
use parking_lot::Mutex;
use store::external::Shape;
use types::{ReplicaId, Timestamp};

use super::inventory::Inventory;
use super::shards::len_of;
use super::{Findings, PassError, peers};
use crate::blobs::shards::Shard;
use crate::blobs::topology::Piece;
use crate::group::handle::Group;
use crate::host::clock;
use crate::net::repair::DiscardOrder;
use crate::net::requests::{Request, ShardRequest};

/// Copies and pieces of a chunk that its placement does not want.
pub(super) struct Surplus {
    pub(super) chunk: WireChunk,
    pub(super) members: Vec<ReplicaId>,
    pub(super) pieces: Vec<Piece>,
    /// Shards on members, and full copies that such shards replace.
    pub(super) coded: Vec<Shard>,
}

/// Reads every wanted copy, shard and piece back.
pub(super) async fn verify_wanted(
    group: &Group,
    inventory: &Inventory,
    chunk: WireChunk,
    (members, shards): (&[ReplicaId], &[Shard]),
    pieces: &[Piece],
) -> bool {
    let request = Request::confirm(chunk, Some(inventory.membership.epoch));
    for member in members {
        if !peers::ask(group, *member, &request).await.unwrap_or(false) {
            return false;
        }
    }
    for (member, shape) in shards {
        let request = ShardRequest::confirm(chunk, (*shape).into(), Some(inventory.membership.epoch));
        if !peers::ask(group, *member, &request).await.unwrap_or(false) {
            return false;
        }
    }
    for (vault, shape) in pieces {
        if vault.get(chunk, *shape, None).await.is_err() {
            return false;
        }
    }
    !members.is_empty() || !shards.is_empty() || !pieces.is_empty()
}

pub(super) async fn delete(
    group: &Group,
    inventory: &Inventory,
    surplus: Vec<Surplus>,
    findings: &Mutex<Findings>,
) -> Result<(), PassError> {
    let grace = group.host.config.storage.grace;
    let grace_ns = u64::try_from(grace.as_nanos()).unwrap_or(u64::MAX);
    let (stop, deadline) =
        (tokio::time::Instant::now() + grace / 2, Timestamp(clock::now().wall_ns).plus_ns(grace_ns / 2));
    group.reads.catch_up_everywhere().await?;
    let (view, generation) = (group.state.view(), inventory.vaults.row.generation);
    if query::storage(&view)?.generation != generation || group.members.current().epoch != inventory.membership.epoch {
        return Ok(());
    }
    if group.blobs.roster(&view, &inventory.membership)? != inventory.roster {
        return Ok(());
    }
    let mut of_codes: BTreeMap<ReplicaId, Vec<(WireChunk, Shape)>> = BTreeMap::new();
    let mut on_members: BTreeMap<ReplicaId, Vec<WireChunk>> = BTreeMap::new();
    let mut in_vaults: BTreeMap<String, (Vec<_>, u64)> = BTreeMap::new();
    for Surplus { chunk, members, pieces, coded } in surplus {
        let newest = query::newest_reference(&view, chunk.placement)?;
        if newest.is_none_or(|order| order.timestamp.plus_ns(grace_ns) >= inventory.taken_at) {
            continue;
        }
        members.into_iter().for_each(|member| on_members.entry(member).or_default().push(chunk));
        coded.into_iter().for_each(|(member, shape)| of_codes.entry(member).or_default().push((chunk, shape)));
        for (vault, shape) in pieces {
            let (names, len) = in_vaults.entry(vault.name().to_owned()).or_default();
            names.push(chunk.piece(shape));
            *len += stored_len(chunk, shape) as u64;
        }
    }
    drop(view);
    for (member, pieces) in of_codes {
        discard_coded(group, inventory, (member, &pieces), deadline, findings).await;
    }
    for (member, chunks) in on_members {
        for batch in chunks.chunks(256) {
            if peers::ask(group, member, &Request::discard(batch.to_vec(), generation, deadline)).await.unwrap_or(false)
            {
                let report = &mut findings.lock().report;
                report.surplus -= batch.len() as u64;
                let len: u64 = batch.iter().map(|chunk| u64::from(chunk.chunk.len)).sum();
                report.member_bytes.entry(member.0).and_modify(|stored| *stored = stored.saturating_sub(len));
            }
        }
    }
    for (name, (names, len)) in in_vaults {
        let Some(vault) = inventory.vaults.named(&name).filter(|_| tokio::time::Instant::now() < stop) else {
            continue;
        };
        match tokio::time::timeout_at(stop, vault.delete(&names)).await {
            Ok(Ok(())) => {
                group.blobs.health.count(|counters| counters.removed_copies += names.len() as u64);
                let report = &mut findings.lock().report;
                report.surplus -= names.len() as u64;
                report.vault_bytes.entry(name).and_modify(|stored| *stored = stored.saturating_sub(len));
            }
            Ok(Err(failure)) => findings.lock().problem(&failure),
            Err(_) => {}
        }
    }
    Ok(())
}

async fn discard_coded(
    group: &Group,
    inventory: &Inventory,
    (member, pieces): (ReplicaId, &[(WireChunk, Shape)]),
    deadline: Timestamp,
    findings: &Mutex<Findings>,
) {
    let (epoch, generation) = (inventory.membership.epoch, inventory.vaults.row.generation);
    for batch in pieces.chunks(256) {
        let pieces = batch.iter().map(|(chunk, shape)| (*chunk, (*shape).into())).collect();
        let request = ShardRequest::discard(DiscardOrder { pieces, epoch, generation, deadline });
        if !peers::ask(group, member, &request).await.unwrap_or(false) {
            continue;
        }
        let report = &mut findings.lock().report;
        report.surplus -= batch.len() as u64;
        for (chunk, shape) in batch {
            let less = |stored: &mut u64| *stored = stored.saturating_sub(len_of(*chunk, *shape));
            report.member_bytes.entry(member.0).and_modify(less);
            report.shard_bytes.iter_mut().filter(|_| *shape != Shape::COPY).for_each(less);
        }
    }
}

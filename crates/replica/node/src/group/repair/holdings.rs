//! Finds the prefixes whose records may no longer hold, without a scan of the catalog or a listing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use bodies::chunk::WireChunk;
use catalog::query;
use dace::Membership;
use futures::future::join_all;
use placement::balance::{Balance, Fill};
use placement::census::{PREFIXES, Record, Sample, Staleness, Survey, token};
use placement::sites::Sites;
use placement::space::Class;
use store::external::Shape;
use store::vault::VaultError;
use types::ReplicaId;
use types::object::Chunk;
use types::versions::LOGIC_WITH_REPAIR_QUEUES;

use super::inventory::is_referenced;
use super::{PassError, peers, pulse};
use crate::blobs::records::hash;
use crate::blobs::vaults::{Handle, VaultFailure};
use crate::group::handle::Group;
use crate::host::clock;
use crate::host::keys::random;
use crate::net::requests::RepairRequest;

/// A scan of the catalog that takes less may be repeated in every round.
const QUICK_SCAN_MS: u64 = 250;

/// A longer scan is repeated for the totals alone after so many times its duration.
const SCAN_PAUSE_FACTOR: u64 = 100;

/// What the members hold now, and what decides where bodies belong.
pub(super) struct Holdings {
    pub(super) generation: u64,
    pub(super) began_ms: u64,
    basis: u64,
    tokens: BTreeMap<ReplicaId, Option<Vec<u64>>>,
    awaited: Vec<ReplicaId>,
    stored_len: u64,
}

impl Holdings {
    /// Asks these members for their tokens.
    pub(super) async fn ask(
        group: &Group,
        members: &BTreeSet<ReplicaId>,
        awaited: Vec<ReplicaId>,
    ) -> Result<Self, PassError> {
        let began_ms = clock::now().wall_ns / 1_000_000;
        group.reads.catch_up_everywhere().await?;
        let (membership, rows) = (group.members.current(), group.state.view());
        let vaults = group.blobs.vaults_in(&rows)?;
        let failing: Vec<_> = vaults.handles.iter().map(|vault| vault.trouble().is_some()).collect();
        let basis = (
            (&group.identity.genesis.cluster, membership.epoch, group.blobs.roster(&rows, &membership)?.sites),
            (vaults.row.generation, vaults.backup.is_some(), failing, query::accepted_losses(&rows)?),
        );
        drop(rows);
        let (basis, request) = (hash(format!("{basis:?}").as_bytes()), RepairRequest::tokens());
        let mut asked = Vec::new();
        for member in members.iter().copied() {
            let (request, has_tokens) =
                (&request, membership.logic >= LOGIC_WITH_REPAIR_QUEUES || member == group.identity.replica);
            asked.push(async move {
                let tokens = if has_tokens { peers::ask(group, member, request).await.ok() } else { None };
                (member, tokens.filter(|(tokens, _)| tokens.len() == PREFIXES))
            });
        }
        let responses = join_all(asked).await;
        let stored_len = responses.iter().filter_map(|(_, told)| Some(told.as_ref()?.1)).fold(0, u64::saturating_add);
        let tokens = responses.into_iter().map(|(member, told)| (member, told.map(|(tokens, _)| tokens))).collect();
        Ok(Self { generation: vaults.row.generation, began_ms, basis, tokens, awaited, stored_len })
    }

    /// The state of each record. A small store is measured whole each time, which costs little and keeps its totals exact.
    pub(super) fn check(&self, group: &Group, records: &[Option<Record>]) -> Vec<Staleness> {
        let known = || records.iter().flatten();
        let extra_ms = known()
            .max_by_key(|record| record.measured_ms)
            .map_or(0, |last| last.scan_ms.saturating_sub(QUICK_SCAN_MS));
        let newest_ms = known().map(|record| record.measured_ms).max().unwrap_or(0);
        let may_refresh = self.began_ms.abs_diff(newest_ms) >= extra_ms.saturating_mul(SCAN_PAUSE_FACTOR);
        let mut states = self.survey(group, may_refresh).check(records);
        let pending = group.blobs.vaults().ok().filter(|vaults| !vaults.handles.is_empty()).map(|vaults| {
            group
                .blobs
                .health
                .survey
                .lock()
                .pending(|name| vaults.named(name).is_some_and(|vault| vault.trouble().is_none()))
        });
        let bodies: u64 = known().map(|record| record.tally.bodies + record.changes).sum();
        let is_small = bodies < group.host.config.storage.small_store_bodies && extra_ms == 0;
        for (prefix, state) in (0..=u8::MAX).zip(&mut states) {
            if is_small || pending.as_ref().is_some_and(|pending| pending.contains(&prefix)) {
                *state = Staleness::Aged.max(*state);
            }
        }
        states
    }

    /// A record without a tally, for a prefix of which these members were listed.
    pub(super) fn record(&self, group: &Group, prefix: u8, listed: &BTreeSet<ReplicaId>) -> Record {
        let mut tokens = self.survey(group, false).tokens_of(prefix.into());
        tokens.iter_mut().filter(|(member, _)| !listed.contains(member)).for_each(|(_, token)| *token = None);
        Record {
            basis: self.basis,
            tokens,
            measured_ms: self.began_ms,
            stored_len: self.stored_len,
            ..Record::default()
        }
    }

    fn survey(&self, group: &Group, may_refresh: bool) -> Survey<'_> {
        let period_ms = u64::try_from(group.host.config.storage.scrub_period.as_millis()).unwrap_or(u64::MAX);
        let expired_before_ms = self.began_ms.saturating_sub(period_ms);
        Survey {
            basis: self.basis,
            tokens: &self.tokens,
            awaited: &self.awaited,
            expired_before_ms,
            may_refresh,
            stored_len: self.stored_len,
        }
    }
}

/// Serves [`RepairRequest::Tokens`]. A token changes whenever this member has a reason to doubt a record of its prefix.
pub(super) async fn own_tokens(group: &Group) -> Result<(Vec<u64>, u64), VaultError> {
    let (vault, health) = (&group.blobs.vault, &group.blobs.health);
    let holdings = Box::pin(vault.holdings()).await?;
    let mut suspects = vec![0_u64; PREFIXES];
    for (body, index) in health.suspects.lock().iter() {
        suspects[usize::from(body.0[0])] ^= hash(&[&body.0[..], &index.to_be_bytes()].concat());
    }
    // On a single node, what a chunk survives depends on the disks, between which a drain moves files.
    let disks = vault.disks().into_iter().filter(|_| group.members.current().members.len() == 1);
    let disks: Vec<_> = disks.map(|disk| (disk.path, disk.drain.map(|drain| drain.is_done))).collect();
    let (disks, doubts) = (hash(format!("{disks:?}").as_bytes()), health.doubts.tokens());
    let of_pair = |pair: [u64; 2]| hash(pair.map(u64::to_be_bytes).as_flattened());
    let of_prefix = |at: usize| token(of_pair([holdings[at].token, disks]), of_pair([suspects[at], doubts[at]]));
    Ok(((0..holdings.len().min(PREFIXES)).map(of_prefix).collect(), holdings.iter().map(|holding| holding.len).sum()))
}

/// The briefly absent members without whose tokens the records stay valid. If another member has been away since the last round, they
/// may have acknowledged writes with too few copies, of which only they know.
pub(super) fn excused(group: &Group) -> Vec<ReplicaId> {
    let checked_ms = group.blobs.health.report.lock().as_ref().map_or(0, |report| report.checked_ms);
    let has_checked = checked_ms > *group.blobs.health.returned_ms.lock();
    let (absent, after) = (group.blobs.health.absent.lock(), group.host.config.storage.repair_after);
    absent.iter().filter(|(_, since)| has_checked && since.elapsed() < after).map(|(member, _)| *member).collect()
}

/// The holders that a listing has missed, and that have been away so briefly that their pieces are expected back.
pub(super) fn awaited(
    group: &Group,
    membership: &Membership,
    prefixes: RangeInclusive<u8>,
    listed: &BTreeSet<ReplicaId>,
) -> Vec<ReplicaId> {
    let (health, after) = (&group.blobs.health, group.host.config.storage.repair_after);
    let absent = health.absent.lock().clone();
    let failed = membership.members.iter().copied().filter(|id| !listed.contains(id) && membership.is_holder(*id));
    health.unlisted.lock().note(prefixes, failed, &absent, Instant::now(), after)
}

/// How full the members are, by the last report and their pulses. A node that is about to join is taken to be like the others.
pub(super) fn balance(group: &Group, sites: &Sites, reachable: &BTreeSet<ReplicaId>) -> Balance {
    let stored =
        group.blobs.health.report.lock().as_ref().map(|report| report.member_bytes.clone()).unwrap_or_default();
    let pulses = pulse::recent(group);
    let known = |member: ReplicaId| {
        Some(Fill {
            stored: stored.get(&member.0).copied().unwrap_or(0),
            free: pulses.get(&member)?.free_for(Class::Repair),
        })
    };
    let capacities: Vec<u64> =
        sites.holders().into_iter().filter_map(known).map(|fill| fill.stored.saturating_add(fill.free)).collect();
    let usual = capacities.iter().map(|capacity| capacity / capacities.len() as u64).sum();
    let assumed = |member: ReplicaId| Fill { stored: 0, free: if reachable.contains(&member) { usual } else { 0 } };
    Balance::new(sites, |member| Some(known(member).unwrap_or_else(|| assumed(member))))
}

/// Asks each vault for one piece that is taken to be there, or else for its marker. This finds a vault that was emptied or
/// lost, and has everything listed.
pub(super) async fn sample_vaults(group: &Group, records: &[Option<Record>], every: Duration) -> Result<(), PassError> {
    let (vaults, survey) = (group.blobs.vaults()?, &group.blobs.health.survey);
    if !survey.lock().begin_sample(every) {
        return Ok(());
    }
    let working = vaults.own().filter(|vault| vault.trouble().is_none());
    let samples: Vec<_> = working.map(|vault| sample(group, vault, records)).collect();
    if join_all(samples).await.iter().any(|is_there| matches!(is_there, Ok(false))) {
        survey.lock().unsettled.prefixes.extend(0..=u8::MAX);
    }
    Ok(())
}

/// A random sample whose body is still referenced.
fn choose_sample(group: &Group, vault: &Handle, records: &[Option<Record>]) -> Option<Sample> {
    let (before, after) = records.split_at(usize::from(random::<1>()[0]).min(records.len()));
    let mut samples = after.iter().chain(before).flatten().filter_map(|record| record.samples.get(vault.name()));
    samples.find(|(body, ..)| is_referenced(group, *body)).copied()
}

async fn sample(group: &Group, vault: &Handle, records: &[Option<Record>]) -> Result<bool, VaultFailure> {
    let piece = choose_sample(group, vault, records);
    let is_there = match piece {
        Some((body, placed_at, index, len, (data, parity, shard))) => {
            let chunk = WireChunk::new(body, placed_at, index, Chunk { len, digest: [0; 32] });
            vault.has(chunk, Shape { data, parity, shard }).await?
        }
        None => false,
    };
    if !is_there {
        vault.recognise().await?;
    }
    Ok(is_there || piece.is_none())
}

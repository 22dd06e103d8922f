//! Brings one chunk to where it belongs, and reports its condition.

use std::collections::BTreeSet;
use std::sync::Arc;

use bodies::chunk::WireChunk;
use bodies::keys::pieces::stored_len;
use bodies::upkeep::listings::BodySet;
use catalog::query;
use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use placement::space::Class;
use store::external::{ExternalError, Shape};
use types::ReplicaId;
use types::object::PlacementId;
use types::storage::Rule;
use types::versions::LOGIC_WITH_SITES;

use super::inventory::{Found, Inventory, Tracked};
use super::reports::{self, Reports};
use super::retire::{self, Surplus};
use super::shards::ShardMender;
use super::{Condition, Findings, Pacer, Purpose, moved, peers};
use crate::blobs::fetch::Whereabouts;
use crate::blobs::shards::Shard;
use crate::blobs::store::put_pieces;
use crate::blobs::topology::{Piece, has, tolerance};
use crate::blobs::vaults::Handle;
use crate::group::handle::Group;
use crate::net::requests::Request;
use placement::layout;
use placement::sites::ranked;
use placement::sites::{Sites, Spread};

/// A member counts as overfull with half as much again as the average, and at least this much more.
const SKEW_LEN_MIN: u64 = 1 << 30;

pub(super) struct Mender<'a> {
    group: &'a Group,
    purpose: &'a Purpose,
    inventory: &'a Inventory,
    reports: &'a Reports,
    pacer: Option<&'a Pacer>,
    findings: &'a Mutex<Findings>,
    sites: &'a Sites,
    /// The members that should hold copies.
    members: Vec<ReplicaId>,
    /// Members that have been unreachable so briefly that their copies are expected back.
    awaited: Vec<ReplicaId>,
    shards: ShardMender<'a>,
    overfull: Vec<ReplicaId>,
    surplus: Mutex<Vec<Surplus>>,
    still_suspect: Mutex<BTreeSet<(PlacementId, u32)>>,
    /// Bodies whose pieces are not just those that their placement wants.
    unsettled: Mutex<BodySet>,
    /// Where the chunks of the present batch are after their repair.
    outcomes: Mutex<Vec<(WireChunk, Found)>>,
}

impl<'a> Mender<'a> {
    pub(super) fn new(
        group: &'a Group,
        purpose: &'a Purpose,
        inventory: &'a Inventory,
        reports: &'a Reports,
        pacer: Option<&'a Pacer>,
        findings: &'a Mutex<Findings>,
    ) -> Self {
        let sites = &inventory.roster.sites;
        let members = sites.holders();
        let (absent, after) = (group.blobs.health.absent.lock().clone(), group.host.config.storage.repair_after);
        let is_awaited = |member: &&ReplicaId| {
            !inventory.listed_members.contains(*member)
                && absent.get(*member).is_some_and(|since| since.elapsed() < after)
        };
        let awaited: Vec<ReplicaId> = members.iter().filter(|_| pacer.is_some()).filter(is_awaited).copied().collect();
        let stored =
            group.blobs.health.report.lock().as_ref().map(|report| report.member_bytes.clone()).unwrap_or_default();
        // The only member of a region rightly holds more than each of several in another.
        let is_overfull = |member: &ReplicaId| {
            let peers =
                members.iter().filter(|peer| !sites.regions_matter() || sites.region(**peer) == sites.region(*member));
            let lens: Vec<u64> = peers.filter_map(|peer| stored.get(&peer.0).copied()).collect();
            let mean = lens.iter().sum::<u64>() / lens.len().max(1) as u64;
            stored.get(&member.0).is_some_and(|len| *len > mean + (mean / 2).max(SKEW_LEN_MIN))
        };
        let overfull = members.iter().copied().filter(is_overfull).collect();
        Self {
            group,
            purpose,
            inventory,
            reports,
            pacer,
            findings,
            sites,
            members: members.clone(),
            awaited: awaited.clone(),
            shards: ShardMender { group, purpose, inventory, findings, members, awaited },
            overfull,
            surplus: Mutex::default(),
            still_suspect: Mutex::default(),
            unsettled: Mutex::default(),
            outcomes: Mutex::default(),
        }
    }

    pub(super) fn mend(&self, body: &'a Tracked, index: u32) -> BoxFuture<'_, Condition> {
        async move {
            let Some(chunk) = body.chunk(index) else { return Condition::Healthy };
            let mut found = body.found[index as usize].clone();
            // The damaged files of an accepted loss are still listed, and must not pass for good copies.
            let is_accepted = self.findings.lock().accepted_before.contains(&(chunk.placement, index));
            let is_suspect = is_accepted || self.inventory.suspects.contains(&(chunk.placement, index));
            // The vault that is to be removed may hold the only good piece, so the others are read first.
            let is_leaving = matches!(self.purpose, Purpose::Without(name) if found.pieces.iter().any(|(vault, _)| vault.name() == name));
            // So may a leaving member, if only one copy or no spare shard is to remain.
            let holders = || found.members.iter().chain(found.shards.iter().map(|(member, _)| member));
            let is_last_pair = matches!(self.purpose, Purpose::Members(..))
                && (self.copies(body) == 1 || body.layouts.iter().any(|layout| layout.promised == 0))
                && holders().any(|member| !self.members.contains(member));
            let is_sure = self.verify(body, chunk, &mut found, is_suspect || is_leaving || is_last_pair).await;
            let wanted = body.wanted();
            if let Some(condition) = Box::pin(self.left_in_backup(body, chunk, &found, is_suspect)).await {
                return condition;
            }
            if matches!(self.purpose, Purpose::Assess(_)) {
                let condition = self.condition(body, chunk, &wanted, &found, is_sure);
                self.outcomes.lock().push((chunk, found));
                return condition;
            }
            let listed = &body.found[index as usize];
            // Another pass has moved it under newer rules, and this pass must not move it back.
            if is_sure && found.is_readable() && !found.is_within(listed) && self.has_old_rules() {
                return Condition::Moving;
            }
            let damaged_before = found.count() < listed.count();
            let mut condition = self.place(body, chunk, &wanted, &mut found, is_sure).await;
            // A copy that is listed and not readable shows only when something has to be copied from it.
            if condition == Condition::UnderReplicated && self.still_suspect.lock().contains(&(chunk.placement, index)) {
                let is_sure = self.verify(body, chunk, &mut found, true).await;
                condition = self.condition(body, chunk, &wanted, &found, is_sure);
            }
            // The other members collect deleted bodies without waiting for one that has stopped following them.
            if condition == Condition::Lost && self.group.reads.catch_up_everywhere().await.is_err() {
                condition = Condition::Unavailable;
            }
            if condition != Condition::Healthy && !self.is_referenced(chunk) {
                return Condition::Healthy;
            }
            if !self.is_settled(listed, &found, &wanted) {
                self.unsettled.lock().insert(chunk.placement);
            }
            // A scrub of one bucket publishes no report, so its findings reach the health only as suspects.
            let is_unreported = condition >= Condition::Unavailable && matches!(self.purpose, Purpose::Scrub(Some(_)));
            // The bad copy may be where this pass could not look. Later passes would only list it, and take it for good.
            let may_be_damaged = damaged_before || (is_suspect && !self.inventory.is_complete());
            if is_unreported || (may_be_damaged && condition != Condition::Healthy) || (is_suspect && !is_sure) {
                self.keep_suspect(chunk);
            }
            if condition == Condition::Healthy && matches!(self.purpose, Purpose::Repair | Purpose::Scrub(_)) {
                self.shed(body, chunk, &wanted, &found).await;
            }
            self.outcomes.lock().push((chunk, found));
            condition
        }
        .boxed()
    }

    /// The condition of a chunk that this pass leaves to the repository of a restore, or that a fill leaves to repair.
    async fn left_in_backup(
        &self,
        body: &Tracked,
        chunk: WireChunk,
        found: &Found,
        is_suspect: bool,
    ) -> Option<Condition> {
        let (backup, fills) = (self.inventory.vaults.backup.as_ref()?, matches!(self.purpose, Purpose::Fill(..)));
        let has_own_copy = found.is_readable_on_members()
            || tolerance(found.pieces.iter().filter(|(vault, _)| vault.is_own())).is_some();
        if has_own_copy && !body.awaits_release {
            return fills.then_some(Condition::Healthy);
        }
        if is_suspect || !backup.has(chunk) {
            // Only the outcome matters, which the repository remembers.
            let _ = backup.read(chunk).await;
        }
        if !backup.has(chunk) {
            return (body.awaits_release && !found.is_readable()).then_some(Condition::Lost);
        }
        match self.purpose {
            Purpose::Fill(..) if !body.awaits_release => None,
            // A change of members or vaults takes nothing from it.
            Purpose::Members(..) | Purpose::Without(_) => Some(Condition::Healthy),
            _ => Some(Condition::Restoring),
        }
    }

    /// Whether later passes may take the chunk to be as its placement says, in the vaults that this pass could see.
    fn is_settled(&self, listed: &Found, found: &Found, wanted: &[Piece]) -> bool {
        let is_visible = |(vault, _): &&Piece| self.inventory.listed_vaults.contains(vault.name());
        wanted.iter().filter(is_visible).all(|piece| has(&found.pieces, piece))
            && listed.pieces.iter().chain(&found.pieces).all(|piece| !piece.0.is_own() || has(wanted, piece))
    }

    pub(super) fn take_outcomes(&self) -> Vec<(WireChunk, Found)> {
        std::mem::take(&mut self.outcomes.lock())
    }

    pub(super) fn take_unsettled(&self) -> BodySet {
        std::mem::take(&mut self.unsettled.lock())
    }

    /// Reads the copies that this pass has to read, and drops the bad ones. Returns whether all of them could be read.
    async fn verify(&self, body: &Tracked, chunk: WireChunk, found: &mut Found, is_suspect: bool) -> bool {
        let reads_members = is_suspect || matches!(self.purpose, Purpose::Scrub(_));
        let (mut is_sure, mut damaged) = (true, 0);
        // A member's response does not tell a damaged copy from a surplus one that another pass has removed.
        let mut maybe_removed = 0;
        for member in found.members.clone().into_iter().filter(|_| reads_members) {
            self.pace(chunk).await;
            match peers::ask(self.group, member, &Request::confirm(chunk, None)).await {
                Ok(true) => {
                    Box::pin(self.repair_pair(chunk)).await;
                    continue;
                }
                Ok(false) if !body.is_for_members => maybe_removed += 1,
                Ok(false) => damaged += 1,
                Err(error) => {
                    is_sure = false;
                    self.findings.lock().problem(&format_args!("member {member}: {error}"));
                }
            }
            found.members.retain(|holder| *holder != member);
        }
        for shard in found.shards.clone().into_iter().filter(|_| reads_members) {
            if let Some(pacer) = self.pacer {
                pacer.admit(shard.0, super::shards::len_of(chunk, shard.1)).await;
            }
            match self.shards.is_good(chunk, shard).await {
                Some(true) => continue,
                Some(false) if !body.wanted_shards().contains(&shard) => maybe_removed += 1,
                Some(false) => {
                    damaged += 1;
                    tracing::warn!(member = %shard.0, shard = %chunk.piece(shard.1), "found a damaged shard");
                }
                None => is_sure = false,
            }
            found.damaged_shards.push(shard);
            found.shards.retain(|other| *other != shard);
        }
        let reads_vaults = reads_members || matches!(self.purpose, Purpose::VerifyVaults(_));
        for piece in found.pieces.clone().into_iter().filter(|_| reads_vaults) {
            let own = self.group.identity.replica;
            let reader = self.reports.reader(piece.0.name(), own).map_or(own, |(reader, _)| reader);
            if let Some(pacer) = self.pacer {
                pacer.admit(reader, stored_len(chunk, piece.1) as u64).await;
            }
            let was_working = piece.0.trouble().is_none();
            let Err(failure) = reports::verify_at(self.group, reader, chunk, &piece).await else { continue };
            // The condition of the chunk says whether these two remain a problem.
            if !matches!(failure.source, ExternalError::Missing | ExternalError::Damaged) {
                self.findings.lock().problem(&failure);
            }
            match failure.source {
                ExternalError::Missing => {}
                ExternalError::Damaged => {
                    damaged += 1;
                    tracing::warn!(%failure, piece = %chunk.piece(piece.1), "found a damaged piece");
                    found.damaged.push(piece.clone());
                }
                // It is written again like a damaged piece, but its object is not lost: the provider can restore it.
                ExternalError::Archived(_) => {
                    is_sure = false;
                    found.damaged.push(piece.clone());
                }
                // The failure has marked the vault as down. If only this piece fails, that would prevent its repair.
                ExternalError::Denied(_) | ExternalError::Failed(_) if was_working && piece.0.is_own() => {
                    is_sure = false;
                    if Box::pin(works(&piece.0)).await {
                        found.damaged.push(piece.clone());
                    }
                }
                _ => is_sure = false,
            }
            found.pieces.retain(|other| !has(std::slice::from_ref(other), &piece));
        }
        if is_sure && !found.is_readable() {
            is_sure = Box::pin(self.search_again(body, chunk, found)).await;
            damaged = if found.is_readable() { 0 } else { damaged + maybe_removed };
        } else if maybe_removed > 0 {
            let is_replaced = body.wanted().iter().all(|piece| has(&found.pieces, piece))
                && body.wanted_shards().iter().all(|shard| found.shards.contains(shard));
            damaged += if is_replaced { 0 } else { maybe_removed };
        }
        self.findings.lock().report.damaged += damaged;
        self.group.blobs.health.count(|counters| counters.damaged_copies += damaged);
        self.findings.lock().is_partial |= !is_sure;
        is_sure
    }

    /// Looks for a chunk that seems lost where another pass may have moved it since the listing. Returns whether every place responded.
    async fn search_again(&self, body: &Tracked, chunk: WireChunk, found: &mut Found) -> bool {
        let is_in_backup = self.inventory.vaults.backup.as_ref().is_some_and(|backup| backup.has(chunk));
        let reports_losses = matches!(self.purpose, Purpose::Repair | Purpose::VerifyVaults(_) | Purpose::Scrub(_));
        if is_in_backup || !reports_losses || !self.inventory.is_complete() {
            return true;
        }
        let listed = &body.found[chunk.index as usize];
        let mut searched = moved::search_members(self.group, chunk, listed, found).await;
        // Background passes would pay for a listing of each lost body again and again, and have listed the vaults last.
        if searched.is_ok() && matches!(self.purpose, Purpose::Scrub(_)) {
            searched = moved::search_vaults(self.group, chunk, listed, found).await;
        }
        searched.map_err(|error| self.findings.lock().problem(&error)).is_ok()
    }

    /// Whether the placement rules or the members have changed since the inventory.
    fn has_old_rules(&self) -> bool {
        let Inventory { membership, vaults, .. } = self.inventory;
        self.group.members.current().epoch != membership.epoch
            || self.group.blobs.vaults().is_ok_and(|present| present.row.generation != vaults.row.generation)
    }

    /// A member confirms a chunk if any of its disks has a good copy, which would hide a damaged second copy.
    async fn repair_pair(&self, chunk: WireChunk) {
        for rewritten in self.group.blobs.repair_pair(chunk.name()).await {
            let mut findings = self.findings.lock();
            findings.report.damaged += 1;
            match rewritten {
                Ok(()) => findings.report.repaired += 1,
                Err(error) => findings.problem(&error),
            }
        }
    }

    async fn place(
        &self,
        body: &Tracked,
        chunk: WireChunk,
        wanted: &[Piece],
        found: &mut Found,
        is_sure: bool,
    ) -> Condition {
        let is_readable = found.is_readable() || matches!(self.purpose, Purpose::Fill(..));
        let is_change = matches!(self.purpose, Purpose::Members(..));
        if is_readable && !is_change {
            self.write_pieces(body, chunk, wanted, found).await;
        }
        // A node that has just left is not listed, but may hold the only copy of a body written during the change.
        if is_readable || is_change {
            Box::pin(self.write_shards(body, chunk, found)).await;
            if self.needs_members(body, wanted, found) || self.shards.lacks_copies(body, found) {
                self.write_copies(body, chunk, found).await;
            }
        }
        self.condition(body, chunk, wanted, found, is_sure)
    }

    /// A membership change also protects bodies that have not reached their vaults yet, and skips those that are safe there.
    fn needs_members(&self, body: &Tracked, wanted: &[Piece], found: &Found) -> bool {
        // Pieces of a body that is moving to the members are about to be deleted, so they do not count.
        if body.is_for_members || !body.layouts.is_empty() || !matches!(self.purpose, Purpose::Members(..)) {
            return body.is_for_members;
        }
        let is_in_vaults = tolerance(found.pieces.iter().filter(|(vault, _)| vault.is_own())) >= Some(1)
            || wanted.iter().all(|piece| has(&found.pieces, piece));
        !is_in_vaults && (found.is_readable_on_members() || tolerance(&found.pieces).is_none())
    }

    fn copies(&self, body: &Tracked) -> usize {
        body.copies.unwrap_or_else(|| self.sites.copies(&Rule::MEMBERS))
    }

    /// The copies that this pass must leave a chunk with.
    ///
    /// A change of members keeps the regions that a chunk has, and leaves further ones to background repair, whose rate is limited.
    /// It needs no new copy on an unreachable member, or the members of a destroyed site could not be replaced one by one.
    fn needed(&self, body: &Tracked, chunk: WireChunk) -> Spread {
        let wanted = self.sites.wanted(self.copies(body));
        if !matches!(self.purpose, Purpose::Members(..)) {
            return wanted;
        }
        let before = self.inventory.present.spread(&body.found[chunk.index as usize].members);
        let reachable = self.members.iter().filter(|member| self.inventory.listed_members.contains(*member)).count();
        let possible = reachable.max(before.copies).max(self.sites.holders_after_faults()).max(1);
        Spread { copies: wanted.copies.min(possible), regions: wanted.regions.min(before.regions) }
    }

    fn condition(&self, body: &Tracked, chunk: WireChunk, wanted: &[Piece], found: &Found, is_sure: bool) -> Condition {
        let has_copies = !self.needs_members(body, wanted, found)
            || self.sites.spread(&found.members).covers(self.needed(body, chunk));
        let has_pieces =
            matches!(self.purpose, Purpose::Members(..)) || wanted.iter().all(|piece| has(&found.pieces, piece));
        if has_copies && has_pieces && self.shards.is_done(body, chunk, found) {
            return Condition::Healthy;
        }
        if !found.is_readable() {
            return if is_sure && self.inventory.is_complete() { Condition::Lost } else { Condition::Unavailable };
        }
        let of_vaults = tolerance(found.pieces.iter().filter(|(vault, _)| vault.is_own()));
        let present = of_vaults.max(layout::tolerance(&self.members, &found.members, &found.shards));
        let parities = body.stripes.iter().map(|stripe| usize::from(stripe.rule.parity));
        let parities = parities.chain(body.layouts.iter().map(|layout| layout.promised));
        let promised = parities.chain(body.is_for_members.then(|| self.copies(body).saturating_sub(1))).max();
        if present >= promised && !matches!(self.purpose, Purpose::Members(..)) {
            Condition::Moving
        } else {
            Condition::UnderReplicated
        }
    }

    async fn write_pieces(&self, body: &Tracked, chunk: WireChunk, wanted: &[Piece], found: &mut Found) {
        let is_usable =
            |vault: &Arc<Handle>| self.inventory.listed_vaults.contains(vault.name()) && vault.trouble().is_none();
        let after = self.group.host.config.storage.repair_after;
        let mut missing: Vec<Piece> =
            wanted.iter().filter(|piece| !has(&found.pieces, piece) && is_usable(&piece.0)).cloned().collect();
        for stripe in &body.stripes {
            let (pieces, spares) = stripe.assign(chunk.placement);
            let is_given_up =
                |(vault, _): &Piece| vault.trouble().is_some_and(|(since, _)| since >= after || self.pacer.is_none());
            let orphans = pieces.into_iter().filter(|piece| !has(&found.pieces, piece) && is_given_up(piece));
            let stand_ins = orphans.zip(spares.into_iter().filter(is_usable)).map(|((_, shape), spare)| (spare, shape));
            missing.extend(stand_ins.filter(|piece| !has(&found.pieces, piece)));
        }
        // A damaged surplus piece is replaced too. It stays until the grace period ends, and every scrub would report it.
        for piece in &found.damaged {
            if piece.0.is_own() && is_usable(&piece.0) && !has(&missing, piece) {
                missing.push(piece.clone());
            }
        }
        if missing.is_empty() || !self.is_referenced(chunk) {
            return;
        }
        self.pace(chunk).await;
        let whereabouts = Whereabouts::at(found.pieces.clone()).with_shards(found.shards.clone());
        let bytes = match self.group.blobs.read_whole(chunk, &whereabouts).await {
            Ok(bytes) => bytes,
            Err(_) => return self.keep_suspect(chunk),
        };
        let Ok(Some(_permit)) = self.group.blobs.permit_rewrite(chunk).await else { return };
        let results = match put_pieces(chunk, &missing, &bytes).await {
            Ok(results) => results,
            Err(error) => return self.findings.lock().problem(&error),
        };
        for (piece, result) in missing.into_iter().zip(results) {
            match result {
                Ok(()) => {
                    // The listing has counted a damaged piece already.
                    let len = if has(&found.damaged, &piece) { 0 } else { stored_len(chunk, piece.1) as u64 };
                    *self.findings.lock().report.vault_bytes.entry(piece.0.name().to_owned()).or_default() += len;
                    self.count_repair();
                    found.pieces.push(piece);
                }
                Err(failure) => self.findings.lock().problem(&failure),
            }
        }
    }

    async fn write_shards(&self, body: &Tracked, chunk: WireChunk, found: &mut Found) {
        for layout in &body.layouts {
            let mut failed = Vec::new();
            loop {
                let missing = self.shards.missing(layout, chunk, found, &failed);
                if missing.is_empty() || !self.is_referenced(chunk) {
                    break;
                }
                // Full copies stay until all shards exist, so a part of the shards would only take space.
                if !found.members.is_empty()
                    && let Some(member) = self.group.blobs.full_holder(layout, chunk, &missing, Class::Repair).await
                {
                    self.findings.lock().problem(&format_args!("member {member}: too few disks have space for shards"));
                    break;
                }
                self.pace(chunk).await;
                let Ok(written) = self.shards.write(chunk, &missing, found).await else {
                    return self.keep_suspect(chunk);
                };
                written.stored.iter().for_each(|_| self.count_repair());
                if written.failures.is_empty() {
                    break;
                }
                failed.extend(written.failures.into_keys());
            }
        }
    }

    async fn write_copies(&self, body: &Tracked, chunk: WireChunk, found: &mut Found) {
        let (sites, needed, spreads) = (self.sites, self.needed(body, chunk), self.spreads(body, found));
        if !spreads && sites.spread(&found.members).covers(needed) {
            return;
        }
        let mut untried = ranked(&self.members, chunk.placement);
        let targets = if spreads { sites.choose(&untried, needed.copies) } else { Vec::new() };
        untried.retain(|member| !found.members.contains(member) && self.inventory.listed_members.contains(member));
        // A damaged copy is replaced in place, or it would stay in the listing.
        untried.sort_by_key(|member| !body.found[chunk.index as usize].members.contains(member));
        loop {
            let expected = [&found.members[..], &self.awaited[..]].concat();
            let spread = sites.spread(&expected);
            let helps = |member: &ReplicaId| {
                let is_new_region = expected
                    .iter()
                    .all(|other| !self.members.contains(other) || sites.region(*other) != sites.region(*member));
                spread.copies < needed.copies || (spread.regions < needed.regions && is_new_region)
            };
            let next = sites.next_holder(&expected, &untried).filter(helps);
            let Some(member) = next.or_else(|| untried.iter().copied().find(|member| targets.contains(member))) else {
                return;
            };
            untried.retain(|other| *other != member);
            if !self.is_referenced(chunk) {
                return;
            }
            self.pace(chunk).await;
            match peers::ask(self.group, member, &Request::fetch(chunk)).await {
                Ok(true) => {
                    *self.findings.lock().report.member_bytes.entry(member.0).or_default() +=
                        u64::from(chunk.chunk.len);
                    self.count_repair();
                    found.members.push(member);
                }
                Ok(false) => self.keep_suspect(chunk),
                Err(error) => self.findings.lock().problem(&format_args!("member {member}: {error}")),
            }
        }
    }

    /// A new body stays near its writer. It moves to its highest-ranked members once a later epoch has lasted for a
    /// while, or if a holder is overfull.
    fn spreads(&self, body: &Tracked, found: &Found) -> bool {
        let Inventory { membership, listed_members, taken_at, .. } = self.inventory;
        let grace = u64::try_from(self.group.host.config.storage.grace.as_nanos()).unwrap_or(u64::MAX);
        let began = membership.entry.map(|entry| entry.at);
        let is_older = began.is_some_and(|began| body.placement.placed_at < began && began.plus_ns(grace) < *taken_at);
        matches!(self.purpose, Purpose::Repair | Purpose::Scrub(_))
            && membership.logic >= catalog::LOGIC_WITH_VAULTS
            && self.members.iter().all(|member| listed_members.contains(member))
            && (is_older || found.members.iter().any(|member| self.overfull.contains(member)))
    }

    /// Removes what a healthy chunk does not need.
    async fn shed(&self, body: &Tracked, chunk: WireChunk, wanted: &[Piece], found: &Found) {
        let listed = &body.found[chunk.index as usize];
        let mut extra = ranked(&found.members, chunk.placement);
        let holders = self.sites.choose(&extra, if body.is_for_members { self.copies(body) } else { 0 });
        extra.retain(|member| !holders.contains(member));
        // Damaged copies that were not needed again.
        extra.extend(listed.members.iter().filter(|member| !found.members.contains(member)));
        let mut pieces: Vec<Piece> = Vec::new();
        for piece in listed.pieces.iter().filter(|piece| piece.0.is_own() && !has(wanted, piece)) {
            pieces.push(piece.clone());
        }
        if body.is_for_members {
            for member in std::mem::take(&mut extra) {
                self.pace(chunk).await;
                let Inventory { membership, vaults, .. } = self.inventory;
                let request = if membership.logic >= LOGIC_WITH_SITES {
                    Request::release_copy(chunk, holders.clone(), membership.epoch, vaults.row.generation)
                } else {
                    Request::release_chunk(chunk)
                };
                match peers::ask(self.group, member, &request).await {
                    Ok(true) => self.uncount(member, chunk),
                    _ if found.members.contains(&member) => self.findings.lock().report.surplus += 1,
                    _ => self.keep_suspect(chunk),
                }
            }
        }
        let wanted_shards = body.wanted_shards();
        let mut coded: Vec<Shard> =
            listed.shards.iter().filter(|shard| !wanted_shards.contains(shard)).copied().collect();
        // Where shards belong depends on the members as well as on the rules.
        let is_due = self.inventory.is_roster_settled || (wanted_shards.is_empty() && coded.is_empty());
        if !wanted_shards.is_empty() {
            coded.extend(extra.drain(..).map(|member| (member, Shape::COPY)));
        }
        let count = (extra.len() + pieces.len() + coded.len()) as u64;
        if count == 0 {
            return;
        }
        self.findings.lock().report.surplus += count;
        if is_due && self.inventory.rules_age >= self.group.host.config.storage.grace {
            self.pace(chunk).await;
            if retire::verify_wanted(self.group, self.inventory, chunk, (&holders, &wanted_shards), wanted).await {
                self.surplus.lock().push(Surplus { chunk, members: extra, pieces, coded });
            } else {
                self.keep_suspect(chunk);
            }
        }
    }

    /// Deletes the surplus that was collected since the last call.
    pub(super) async fn retire(&self) {
        let surplus = std::mem::take(&mut *self.surplus.lock());
        if !surplus.is_empty()
            && let Err(error) = retire::delete(self.group, self.inventory, surplus, self.findings).await
        {
            self.findings.lock().problem(&error);
        }
    }

    /// The suspects that turned out to be healthy or unreferenced.
    pub(super) fn cleared(&self) -> Vec<(PlacementId, u32)> {
        let (still, covers_all) = (self.still_suspect.lock(), !matches!(self.purpose, Purpose::Scrub(Some(_))));
        let is_checked = |(id, _): &&(PlacementId, u32)| covers_all || self.inventory.bodies.contains_key(id);
        self.inventory.suspects.difference(&still).filter(is_checked).copied().collect()
    }

    fn keep_suspect(&self, chunk: WireChunk) {
        if self.findings.lock().accepted_before.contains(&(chunk.placement, chunk.index)) {
            return;
        }
        self.still_suspect.lock().insert((chunk.placement, chunk.index));
        self.group.blobs.health.suspect(chunk);
    }

    /// The inventory may be old: a body that was deleted or erased since must not be written again or reported as lost.
    fn is_referenced(&self, chunk: WireChunk) -> bool {
        self.group.state.read(|rows| query::body_referenced(rows, chunk.placement)).unwrap_or(true)
    }

    fn count_repair(&self) {
        self.findings.lock().report.repaired += 1;
        self.group.blobs.health.count(|counters| counters.repaired_copies += 1);
    }

    fn uncount(&self, member: ReplicaId, chunk: WireChunk) {
        if let Some(len) = self.findings.lock().report.member_bytes.get_mut(&member.0) {
            *len = len.saturating_sub(chunk.chunk.len.into());
        }
    }

    async fn pace(&self, chunk: WireChunk) {
        if let Some(pacer) = self.pacer {
            pacer.admit(self.group.identity.replica, chunk.chunk.len.into()).await;
        }
    }
}

/// Puts a failing vault back into service if it has its marker and passes a probe.
async fn works(vault: &Handle) -> bool {
    vault.recognise().await.is_ok() && vault.probe(None).await.is_ok()
}

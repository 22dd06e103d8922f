//! Finds the pieces of an inventory's bodies in the external vaults. Background repair lists only what its survey names
//! (`blobs::survey`), a pass for the maintenance permit only the bodies that are moving, and every other pass everything.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bodies::keys::pieces::stored_len;
use bodies::upkeep::listings;
use bodies::upkeep::listings::BodySet;
use futures::future::join_all;
use parking_lot::Mutex;
use store::external::Listing;
use types::object::PlacementId;

use super::inventory::{Bodies, Tracked, is_referenced};
use super::{Findings, Purpose};
use crate::blobs::vaults::{Handle, VaultFailure, Vaults};
use crate::group::handle::Group;
use placement::piece::Piece;

pub(super) struct Search<'a> {
    pub(super) group: &'a Group,
    pub(super) purpose: &'a Purpose,
    pub(super) vaults: &'a Vaults,
    /// The first bytes of the IDs of the bodies.
    pub(super) range: RangeInclusive<u8>,
    pub(super) findings: &'a Mutex<Findings>,
}

impl Search<'_> {
    /// Adds their pieces to the bodies. Returns the vaults whose contents are known.
    pub(super) async fn run(&self, bodies: &mut Bodies, suspects: &BTreeSet<(PlacementId, u32)>) -> BTreeSet<String> {
        if self.vaults.handles.is_empty() {
            return BTreeSet::new();
        }
        let wanted = match self.purpose {
            Purpose::Repair => self.changed(bodies, suspects),
            Purpose::Assess(_) => moving(bodies),
            _ => BodySet { prefixes: self.range.clone().collect(), ..BodySet::default() },
        };
        let chunks = bodies.values().filter(|body| !body.goal.stripes.is_empty()).map(|body| body.listed.len() as u64);
        let pieces = chunks.sum::<u64>() * 256 / self.range.len() as u64;
        let plan = listings::plan(&wanted, pieces, self.range == (0..=u8::MAX));
        let listed = {
            let bodies = Mutex::new(&mut *bodies);
            let lists: Vec<_> = (0..).zip(&self.vaults.handles).map(|vault| self.list(vault, &plan, &bodies)).collect();
            join_all(lists).await
        };
        let (covered, mut known) = (listings::coverage(&plan), BTreeSet::new());
        for (vault, listed) in self.vaults.handles.iter().zip(listed) {
            let Err(failure) = listed else {
                known.insert(vault.name().to_owned());
                continue;
            };
            self.findings.lock().problem(&failure);
            let prefixes = wanted.prefixes.iter().copied().chain(wanted.bodies.iter().map(|body| body.0[0]));
            self.group.blobs.health.survey.lock().note_missed(vault.name(), prefixes);
        }
        let is_listed = |id: &PlacementId| covered.prefixes.contains(&id.0[0]) || covered.bodies.contains(id);
        for (_, body) in bodies.iter_mut().filter(|(id, _)| !is_listed(id)) {
            let is_known = |piece: &Piece| {
                piece.vault().is_some_and(|at| known.contains(self.vaults.handles[usize::from(at)].name()))
            };
            body.listed.iter_mut().for_each(|listed| listed.extend(body.goal.wanted.iter().filter(is_known)));
        }
        known
    }

    /// What background repair must list.
    fn changed(&self, bodies: &Bodies, suspects: &BTreeSet<(PlacementId, u32)>) -> BodySet {
        let survey = &self.group.blobs.health.survey;
        let works = |name: &str| self.vaults.named(name).map(|vault| vault.trouble().is_none());
        let mut wanted = survey.lock().take(&self.range, works);
        suspects.iter().for_each(|(body, _)| wanted.insert(*body));
        // A body that is newer than the scan of the catalog waits for the next pass.
        for body in wanted.bodies.extract_if(.., |body| !bodies.contains_key(body)) {
            if is_referenced(self.group, body) {
                survey.lock().unsettled.insert(body);
            }
        }
        wanted.merge(moving(bodies));
        // A restore forgets its repository once a round finds nothing missing, so that round may assume nothing.
        if self.vaults.backup.is_some() {
            let in_vaults = bodies.values().filter(|body| !body.goal.stripes.is_empty());
            in_vaults.for_each(|body| wanted.insert(body.placement.id));
        }
        wanted
    }

    async fn list(
        &self,
        (position, vault): (u16, &Arc<Handle>),
        plan: &[Listing],
        bodies: &Mutex<&mut Bodies>,
    ) -> Result<(), VaultFailure> {
        // The probes of a failing vault decide when it works again. Waiting for it here would only delay the pass.
        if let Some(failure) = vault.outage().filter(|_| matches!(self.purpose, Purpose::Repair | Purpose::Assess(_))) {
            return Err(failure);
        }
        let has_all_bodies = !matches!(self.purpose, Purpose::Scrub(Some(_)));
        let listed = vault.list(plan, |name, len| match bodies.lock().get_mut(&name.placement) {
            Some(body) => {
                if let Some(chunk) = body.chunk(name.index)
                    && (chunk.piece(name.shape), Some(stored_len(chunk, name.shape) as u64)) == (name, len)
                {
                    body.listed[name.index as usize].add(Piece::in_vault(position, name.shape));
                }
            }
            None if has_all_bodies && vault.is_own() => {
                self.group.blobs.health.garbage.lock().note(name.placement, None);
            }
            None => {}
        });
        listed.await
    }
}

/// The bodies that are on their way between the members and the vaults, or have no copy on the members that respond.
fn moving(bodies: &Bodies) -> BodySet {
    let is_moving =
        |body: &&Tracked| body.listed.iter().any(|listed| listed.is_readable_on_members() != body.goal.is_on_members());
    let mut moving = BodySet::default();
    bodies.values().filter(is_moving).for_each(|body| moving.insert(body.placement.id));
    moving
}

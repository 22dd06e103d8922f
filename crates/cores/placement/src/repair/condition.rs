//! What a chunk needs, and how it stands with the pieces that it has.

use types::ReplicaId;
use types::storage::Rule;

use super::{Condition, Facts, Repair, Step};
use crate::layout::{Layout, Shard, tolerance};
use crate::mutant::{Mutant, is_on};
use crate::piece::{Piece, Pieces};
use crate::queue::Urgency;
use crate::sites::{Sites, Spread};
use crate::space::Class;
use crate::survival::survived;

impl Repair {
    /// The place of a step in the queue. `None` for a step that only measures, and so does not wait.
    #[must_use]
    pub fn urgency(&self, facts: Facts<'_>, step: &Step) -> Option<Urgency> {
        match step {
            Step::Write(write) if write.class == Class::Repair => {
                Some(Urgency::Repair(self.survived(facts).map_or(0, |count| count.min(255) as u8)))
            }
            Step::Write(_) => Some(Urgency::Move),
            Step::Release(..) | Step::ReadBack(_) | Step::Delete(_) => Some(Urgency::Removal),
            Step::Read(_) | Step::Search | Step::ReadBackup | Step::Confirm(_) | Step::Report => None,
        }
    }

    pub(super) fn condition(&self, facts: Facts<'_>) -> Condition {
        let Facts { view, goal, options } = facts;
        let has_copies = !self.needs_copies(facts) || self.has_spread(facts);
        let has_pieces = options.is_change || self.has_vault_pieces(facts);
        if has_copies && has_pieces && goal.layouts.iter().all(|layout| self.has_shards(facts, layout)) {
            return Condition::Healthy;
        }
        if !self.good.is_readable() {
            let is_certain = self.is_sure && (view.is_complete || is_on(Mutant::IgnoresUnlisted));
            return if is_certain { Condition::Lost } else { Condition::Unavailable };
        }
        let parities = goal.stripes.iter().map(|stripe| stripe.parity);
        let parities = parities.chain(goal.layouts.iter().map(|layout| layout.promised));
        let promised = parities.chain(goal.copies.map(|copies| copies.saturating_sub(1))).max();
        if self.survived(facts) >= promised && !options.is_change {
            Condition::Moving
        } else {
            Condition::UnderReplicated
        }
    }

    /// A write that adds no redundancy must leave more space free, and waits for those that do.
    pub(super) fn class(&self, facts: Facts<'_>) -> Class {
        let lacks_region = facts.goal.copies.is_some() && !self.good.copies().is_empty() && !self.has_spread(facts);
        let is_safe = self.condition(facts) <= Condition::Moving && !lacks_region;
        if is_safe && facts.options.leaving_vault.is_none() { Class::Move } else { Class::Repair }
    }

    /// The failures of members, or of own vaults, that the good pieces survive.
    fn survived(&self, Facts { view, .. }: Facts<'_>) -> Option<usize> {
        view.survived_in_own_vaults(&self.good).max(on_members(&view.sites, &self.good))
    }

    /// Whether the chunk should have full copies on the members. A change of members also protects a body that has not reached
    /// its vaults yet, and skips one that is safe there.
    pub(super) fn needs_copies(&self, facts: Facts<'_>) -> bool {
        let Facts { view, goal, options } = facts;
        // The vault pieces of a body that is moving to the members are about to be deleted, so they do not count.
        if goal.is_on_members() || !options.is_change {
            return goal.copies.is_some();
        }
        let is_in_vaults = view.survived_in_own_vaults(&self.good) >= Some(1) || self.has_vault_pieces(facts);
        // A pass that saw earlier rules or references may still delete the pieces in the vaults.
        let may_be_deleted =
            (!view.are_rules_settled || goal.has_new_reference) && !is_on(Mutant::TrustsUnsettledVaults);
        let is_in_vaults = is_in_vaults && !(may_be_deleted && self.listed.is_readable_on_members());
        !is_in_vaults && (self.good.is_readable_on_members() || survived(self.good.in_vaults()).is_none())
    }

    pub(super) fn copies(&self, Facts { view, goal, .. }: Facts<'_>) -> usize {
        goal.copies.unwrap_or_else(|| view.sites.copies(&Rule::MEMBERS))
    }

    /// The copies that this pass must leave the chunk with.
    ///
    /// A change of members keeps the regions that a chunk has, and leaves further ones to background repair, whose rate is limited.
    /// It needs no new copy on an unreachable member, or the members of a destroyed site could not be replaced one by one.
    pub(super) fn needed(&self, facts: Facts<'_>) -> Spread {
        let Facts { view, options, .. } = facts;
        let mut wanted = view.sites.wanted(self.copies(facts));
        if is_on(Mutant::IgnoresRegions) {
            wanted.regions = 1;
        }
        if !options.is_change {
            return wanted;
        }
        let before = view.present.spread(&self.listed.copies());
        let reachable = view.sites.holders().into_iter().filter(|member| view.listed.contains(member)).count();
        let possible = reachable.max(before.copies).max(view.sites.holders_after_faults()).max(1);
        Spread { copies: wanted.copies.min(possible), regions: wanted.regions.min(before.regions) }
    }

    pub(super) fn has_spread(&self, facts: Facts<'_>) -> bool {
        facts.view.sites.spread(&self.good.copies()).covers(self.needed(facts))
    }

    fn has_vault_pieces(&self, Facts { goal, .. }: Facts<'_>) -> bool {
        goal.wanted.iter().all(|piece| piece.vault().is_none() || self.good.has(piece))
    }

    /// Whether the chunk needs nothing more under one code.
    fn has_shards(&self, facts: Facts<'_>, layout: &Layout) -> bool {
        let Facts { view, goal, options } = facts;
        let mut assigned = goal.wanted.on_members().filter(|(_, shape)| shape.code() == layout.code);
        if !options.is_change {
            return assigned.all(|shard| self.good.has(Piece::on(shard)));
        }
        // While a holder is down, a change is allowed if it leaves the chunk no worse off. Otherwise the first of two dead
        // members could never be replaced.
        let is_done = |shard: Shard| self.good.has(Piece::on(shard)) || !view.listed.contains(&shard.0);
        layout.is_safe(&self.good.copies(), &self.good.shards())
            || (assigned.all(is_done)
                && on_members(&view.sites, &self.good) >= on_members(&view.present, &self.listed).max(Some(0)))
    }

    /// Whether a chunk that is still stored in full copies, and should be coded, needs more copies meanwhile.
    pub(super) fn lacks_interim_copies(&self, Facts { view, goal, .. }: Facts<'_>) -> bool {
        let (copies, shards) = (self.good.copies(), self.good.shards());
        let is_in_one_region = || view.sites.regions_matter() && view.sites.spread(&copies).regions < 2;
        let lacks = |layout: &Layout| {
            !layout.is_safe(&copies, &shards) || (is_in_one_region() && !layout.is_safe(&[], &shards))
        };
        !copies.is_empty() && goal.layouts.iter().any(|layout| lacks(layout))
    }

    /// Whether the chunk survives the loss of any region, and would not after the change of members.
    pub(super) fn loses_region(&self, Facts { view, .. }: Facts<'_>) -> bool {
        let held: Vec<Shard> = self.good.on_members().collect();
        let survives = |sites: &Sites| sites.regions().into_iter().all(|region| sites.survives(&held, region));
        view.sites.regions_matter() && survives(&view.present) && !survives(&view.sites)
    }

    pub(super) fn is_settled_in_vaults(&self, Facts { view, goal, .. }: Facts<'_>) -> bool {
        let is_visible =
            |piece: &Piece| piece.vault().and_then(|vault| view.vault(vault)).is_some_and(|one| one.is_listed);
        let mut present = self.listed.iter().chain(self.good.iter()).filter(|piece| piece.vault().is_some());
        goal.wanted.iter().filter(is_visible).all(|piece| self.good.has(piece))
            && present.all(|piece| !view.owns(piece) || goal.wanted.has(piece))
    }
}

fn on_members(sites: &Sites, pieces: &Pieces) -> Option<usize> {
    let members: Vec<ReplicaId> = sites.holders();
    tolerance(&members, &pieces.copies(), &pieces.shards())
}

//! Chooses the pieces that a repair writes, and those that it removes.
//!
//! Repair never turns shards into full copies because a member is down: for a whole cluster's data, that could fill the other
//! members' disks. Such a chunk stays under-replicated until the member returns or is replaced, unless a member without a
//! shard can stand in.

use types::ReplicaId;
use types::storage::Shape;

use super::{Facts, Repair, Step, Write};
use crate::layout::{Layout, Shard, tolerance};
use crate::piece::{Piece, Pieces};
use crate::space::Class;

impl Repair {
    pub(super) fn missing_in_vaults(&self, facts: Facts<'_>) -> Option<Write> {
        let Facts { view, goal, .. } = facts;
        let is_usable = |vault: u16| view.vault(vault).is_some_and(|vault| vault.is_listed && vault.is_writable);
        let is_given_up = |vault: u16| view.vault(vault).is_some_and(|vault| vault.is_given_up);
        let mut missing = Pieces::default();
        for stripe in &goal.stripes {
            let absent = || stripe.pieces.iter().copied().filter(|piece| !self.good.has(*piece));
            missing.extend(absent().filter(|piece| piece.vault().is_some_and(is_usable)));
            let orphans = absent().filter(|piece| piece.vault().is_some_and(is_given_up));
            let spares = stripe.spares.iter().copied().filter(|spare| is_usable(*spare));
            let stand_ins = orphans.zip(spares).map(|(orphan, spare)| Piece::in_vault(spare, orphan.shape));
            missing.extend(stand_ins.filter(|piece| !self.good.has(*piece)));
        }
        // A damaged surplus piece is replaced too. It stays until the grace period ends, and every scrub would report it.
        missing.extend(self.bad.iter().filter(|piece| view.owns(*piece) && piece.vault().is_some_and(is_usable)));
        (!missing.is_empty()).then(|| self.write(facts, missing.iter().collect()))
    }

    pub(super) fn missing_shards(&self, facts: Facts<'_>) -> Option<Write> {
        let mut missing = facts.goal.layouts.iter().map(|layout| self.missing_under(facts, layout));
        let pieces = missing.find(|shards| !shards.is_empty())?.into_iter().map(Piece::on).collect();
        Some(Write { is_all_or_nothing: !self.good.copies().is_empty(), ..self.write(facts, pieces) })
    }

    /// Other members stand in for those that have failed to store their shard.
    fn missing_under(&self, facts: Facts<'_>, layout: &Layout) -> Vec<Shard> {
        let Facts { view, goal, options } = facts;
        let of_code = |(_, shape): &Shard| shape.code() == layout.code;
        let assigned = || goal.wanted.on_members().filter(of_code);
        if assigned().all(|shard| self.good.has(Piece::on(shard))) {
            return Vec::new();
        }
        let failed = self.failed_members();
        let is_usable = |member: ReplicaId| view.listed.contains(&member) && !failed.contains(&member);
        let mut missing = layout.plan(goal.body, |member| is_usable(member) || view.awaited.contains(&member));
        missing.retain(|shard| is_usable(shard.0) && !self.good.has(Piece::on(*shard)));
        let (copies, own): (_, Vec<Shard>) = (self.good.copies(), self.good.on_members().filter(of_code).collect());
        let can_complete = if layout.is_single_node() {
            // A damaged shard is replaced in place, so it does not need a further disk.
            let is_bad = |shard: &Shard| self.bad.has(Piece::on(*shard));
            missing.sort_by_key(|shard| !is_bad(shard));
            missing.truncate(view.disks.saturating_sub(own.len()).max(missing.iter().filter(|s| is_bad(s)).count()));
            view.disks >= layout.width()
        } else {
            assigned().all(|(member, _)| is_usable(member))
        };
        let can_wait = if options.is_change {
            layout.is_safe(&copies, &self.good.shards()) && !self.loses_region(facts)
        } else {
            // Several changes of members in a row would each move the shards.
            !view.is_roster_settled && tolerance(&view.sites.holders(), &[], &own) >= Some(layout.promised)
        };
        if can_wait || (!can_complete && !copies.is_empty()) { Vec::new() } else { missing }
    }

    pub(super) fn missing_copy(&self, facts: Facts<'_>) -> Option<Write> {
        let Facts { view, goal, .. } = facts;
        if !(self.needs_copies(facts) || self.lacks_interim_copies(facts)) || self.has_spread(facts) {
            return None;
        }
        let (sites, needed, copies) = (&view.sites, self.needed(facts), self.good.copies());
        let mut untried = view.balance.by_need(sites.ranked(&sites.holders(), goal.body, needed.copies), goal.body);
        untried.retain(|member| {
            view.listed.contains(member) && !copies.contains(member) && !self.failed.has(Piece::copy(*member))
        });
        // A damaged copy is replaced in place, or it would stay in the listing.
        untried.sort_by_key(|member| !self.listed.has(Piece::copy(*member)));
        let expected = [&copies[..], &view.awaited[..]].concat();
        let (before, member) = (sites.spread(&expected), sites.next_holder(&expected, &untried)?);
        let adds_region = sites.spread(&[&expected[..], &[member][..]].concat()).regions > before.regions;
        let helps = before.copies < needed.copies || (before.regions < needed.regions && adds_region);
        helps.then(|| self.write(facts, vec![Piece::copy(member)]))
    }

    /// The member whose copy should go to an emptier one, and the write of the new copy.
    pub(super) fn balancing_copy(&self, facts: Facts<'_>) -> Option<(ReplicaId, Write)> {
        let Facts { view, goal, .. } = facts;
        let copies = self.good.copies();
        if goal.copies != Some(copies.len()) || !view.is_complete || !view.is_roster_settled {
            return None;
        }
        let (from, to) = view.balance.pick(goal.body, &copies, goal.predates_epoch)?;
        let after: Vec<ReplicaId> = copies.iter().map(|member| if *member == from { to } else { *member }).collect();
        let write = Write { pieces: vec![Piece::copy(to)], class: Class::Move, is_all_or_nothing: false };
        view.sites.spread(&after).covers(self.needed(facts)).then_some((from, write))
    }

    /// The removal of a full copy of a body that has enough others.
    pub(super) fn release(&self, facts: Facts<'_>) -> Option<Step> {
        facts.goal.copies?;
        let member = self.surplus(facts).copies().into_iter().find(|member| !self.failed.has(Piece::copy(*member)))?;
        Some(Step::Release(member, self.keepers(facts)))
    }

    /// The stored pieces that no rule wants.
    pub(super) fn surplus(&self, facts: Facts<'_>) -> Pieces {
        let kept = self.kept(facts);
        self.stored.iter().filter(|piece| facts.view.owns(*piece) && !kept.has(*piece)).collect()
    }

    /// The surplus that pieces of another kind, or at other holders, replace.
    pub(super) fn replaced(&self, facts: Facts<'_>) -> Pieces {
        let is_released =
            |piece: &Piece| facts.goal.copies.is_some() && piece.member().is_some() && piece.shape == Shape::COPY;
        self.surplus(facts).iter().filter(|piece| !is_released(piece)).collect()
    }

    /// The pieces that the rules want.
    pub(super) fn kept(&self, facts: Facts<'_>) -> Pieces {
        self.keepers(facts).into_iter().map(Piece::copy).chain(facts.goal.wanted.iter()).collect()
    }

    fn keepers(&self, Facts { view, goal, .. }: Facts<'_>) -> Vec<ReplicaId> {
        let mut copies = self.good.copies();
        let Some(count) = goal.copies else { return Vec::new() };
        if copies.len() > count {
            copies = view.sites.ranked(&copies, goal.body, count);
            copies.sort_by_key(|member| (Some(*member) == self.relieved, view.balance.has_excess(*member)));
        }
        view.sites.choose(&copies, count)
    }

    fn write(&self, facts: Facts<'_>, pieces: Vec<Piece>) -> Write {
        Write { pieces, class: self.class(facts), is_all_or_nothing: false }
    }
}

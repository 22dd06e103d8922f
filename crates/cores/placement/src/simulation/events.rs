//! What clients, operators and failures do.

use types::ReplicaId;
use types::object::PlacementId;
use types::storage::Rule;

use super::checks::{promised, survived};
use super::world::{File, PREFIXES, World, goal};
use crate::piece::{Holder, Piece, Pieces};
use crate::space::Class;

/// The bodies that have references at one time.
const BODIES_MAX: usize = 3;

impl World {
    pub(super) fn disturb(&mut self) {
        let mut draw = self.random.u8(..=self.weights.iter().sum::<u8>());
        let kind = self.weights.iter().position(|weight| draw.checked_sub(*weight).map(|rest| draw = rest).is_none());
        let holder = self.pick(&self.conditions.keys().copied().collect::<Vec<_>>());
        let body = self.pick(&self.referenced());
        match (kind, holder, body) {
            (Some(0), _, Some(body)) => self.delete(body),
            (Some(1), _, Some(body)) => self.copy(body),
            (Some(2), _, Some(body)) => self.rename(body),
            (Some(3), ..) => {
                let mut rules = self.rules();
                let rule = &mut rules[self.random.usize(..2)];
                *rule = self.wants[usize::from(*rule == self.wants[0])];
                self.generations.push((self.now, rules));
            }
            (Some(4), Some(holder), _) => {
                let now = self.now;
                self.conditions.entry(holder).and_modify(|one| one.down_since = one.down_since.xor(Some(now)));
            }
            (Some(5), Some(holder), _) => {
                let refuses = self.pick(&[Class::Client, Class::Repair, Class::Move]).filter(|_| self.random.bool());
                self.conditions.entry(holder).and_modify(|one| one.refuses = refuses);
            }
            (Some(6), Some(Holder::Member(member)), _) => self.lose_disk(member),
            (Some(7), _, Some(body)) => {
                let intact: Vec<Piece> = self.pieces(body, |file| file == File::Intact).iter().collect();
                if let Some(piece) = self.pick(&intact) {
                    self.destroy(body, piece, Some(File::Rotten(self.event)));
                }
            }
            (Some(8), ..) => self.recover(),
            _ => self.put(),
        }
    }

    /// Ends all failures for good.
    pub(super) fn heal(&mut self) {
        self.is_calm = true;
        self.recover();
    }

    pub(super) fn referenced(&self) -> Vec<PlacementId> {
        self.bodies.iter().filter(|(_, body)| !body.references.is_empty()).map(|(id, _)| *id).collect()
    }

    /// Stores a body on the holders that take it. It is acknowledged if it survives a failure.
    pub(super) fn put(&mut self) {
        if self.referenced().len() == BODIES_MAX {
            return;
        }
        let mut id = PlacementId(self.random.u128(..).to_be_bytes());
        id.0[0] %= PREFIXES;
        let (references, sites) = ([(self.random.usize(..2), self.now)].into(), self.sites().clone());
        let goal = goal(id, &references, self.rules(), &sites, false);
        let mut members = sites.holders();
        members.retain(|member| self.takes(Holder::Member(*member), Class::Client));
        self.random.shuffle(&mut members);
        let mut pieces: Pieces = goal.wanted.iter().filter(|piece| self.takes(piece.holder, Class::Client)).collect();
        let mut is_exact = pieces == goal.wanted;
        if goal.is_on_members() && survived(&sites, &pieces) < Some(1) {
            let count = goal.copies.unwrap_or_else(|| sites.copies(&Rule::MEMBERS));
            let holders = sites.choose(&members, count);
            is_exact &= sites.spread(&holders).covers(sites.wanted(count));
            pieces = holders.into_iter().map(Piece::copy).collect();
        }
        if survived(&sites, &pieces) < Some(promised(&goal).min(1)) {
            return;
        }
        let body = self.body(id);
        (body.references, body.files) = (references, pieces.iter().map(|piece| (piece, File::Intact)).collect());
        if !is_exact {
            self.doubt(None, id);
        }
        self.note_change(id);
    }

    fn delete(&mut self, id: PlacementId) {
        let buckets: Vec<usize> = self.body(id).references.keys().copied().collect();
        if let Some(bucket) = self.pick(&buckets) {
            self.body(id).references.remove(&bucket);
        }
        if self.body(id).references.is_empty() {
            self.body(id).files.clear();
        }
        self.note_change(id);
    }

    /// A copy in the other bucket shares the body.
    fn copy(&mut self, id: PlacementId) {
        let (now, references) = (self.now, &mut self.body(id).references);
        references.insert(usize::from(references.contains_key(&0)), now);
        self.doubt(None, id);
        self.note_change(id);
    }

    fn rename(&mut self, id: PlacementId) {
        let kept = usize::from(self.body(id).references.contains_key(&0));
        self.copy(id);
        self.body(id).references.retain(|bucket, _| *bucket == kept);
    }

    fn lose_disk(&mut self, member: ReplicaId) {
        for id in self.referenced() {
            let own: Vec<Piece> =
                self.body(id).files.keys().copied().filter(|one| one.member() == Some(member)).collect();
            own.into_iter().for_each(|piece| self.destroy(id, piece, None));
        }
    }

    fn destroy(&mut self, id: PlacementId, piece: Piece, left: Option<File>) {
        let event = self.event;
        if self.body(id).files.get(&piece) == Some(&File::Intact) || left.is_none() {
            self.body(id).casualties.push((piece, event));
        }
        self.set(id, piece, left);
    }

    fn recover(&mut self) {
        self.conditions.values_mut().for_each(|one| (one.down_since, one.refuses) = (None, None));
    }

    fn note_change(&mut self, id: PlacementId) {
        self.records[usize::from(id.0[0])].iter_mut().for_each(|record| record.changes += 1);
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> Option<T> {
        self.random.choice(items).copied()
    }
}

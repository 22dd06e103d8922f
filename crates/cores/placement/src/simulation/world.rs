//! The true state: the catalog, the files of members and vaults, and what each member knows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use types::object::PlacementId;
use types::storage::{Rule, Shape};
use types::{Epoch, ReplicaId, Timestamp};

use crate::census::Record;
use crate::layout::Roster;
use crate::piece::{Holder, Piece, Pieces};
use crate::removal;
use crate::repair::{Goal, VaultGoal};
use crate::sites::{SiteMember, Sites};
use crate::space::Class;

/// `repair.grace`, in ticks.
pub(super) const GRACE: u64 = 100;

/// A member learns of a change within this time.
pub(super) const LAG_MAX: u64 = 10;

pub(super) const PREFIXES: u8 = 2;
pub(super) const VAULTS: u16 = 4;

/// The placement of a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Want {
    Copies(u8),
    Code(u8, u8),
    Vaults(u8, u8),
}

const WANTS: [Want; 6] =
    [Want::Copies(2), Want::Copies(3), Want::Code(2, 1), Want::Code(2, 2), Want::Vaults(1, 1), Want::Vaults(2, 1)];

/// The placements of the two buckets.
pub(super) type Rules = [Want; 2];

/// For each bucket that refers to a body, since when.
pub(super) type References = BTreeMap<usize, u64>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum File {
    Intact,
    /// Since this event. No pass has reported it.
    Rotten(u64),
    /// Since this event. A pass has reported it.
    Reported(u64),
}

#[derive(Default, Debug)]
pub(super) struct Body {
    pub(super) references: References,
    pub(super) files: BTreeMap<Piece, File>,
    /// The pieces that failures have destroyed or damaged, with the events.
    pub(super) casualties: Vec<(Piece, u64)>,
    /// The last event at which its intact pieces did not give it.
    pub(super) unreadable_at: Option<u64>,
    /// The members that are removing their full copies.
    pub(super) marks: BTreeSet<ReplicaId>,
    pub(super) is_suspect: bool,
}

#[derive(Default)]
pub(super) struct Condition {
    pub(super) down_since: Option<u64>,
    /// The first class for which it has no space.
    pub(super) refuses: Option<Class>,
    pub(super) lag: u64,
    pub(super) fenced: Option<Epoch>,
}

/// What the runs must have reached.
#[derive(Clone, Copy)]
pub(super) enum Seen {
    Write,
    Release,
    Deletion,
    Change,
    Loss,
    ReusedRecord,
}

/// By [`Seen`].
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Counts(pub(super) [u64; 6]);

pub(super) struct World {
    pub(super) random: fastrand::Rng,
    pub(super) now: u64,
    /// Counts the changes of files, which may happen at the same time.
    pub(super) event: u64,
    /// Each epoch and each generation of the rules, with its start.
    pub(super) epochs: Vec<(u64, Sites)>,
    pub(super) generations: Vec<(u64, Rules)>,
    /// The few placements of this run, so that a bucket often returns to an earlier one.
    pub(super) wants: [Want; 2],
    /// How likely each kind of disturbance is in this run.
    pub(super) weights: [u8; 9],
    pub(super) changes_members: bool,
    pub(super) conditions: BTreeMap<Holder, Condition>,
    pub(super) bodies: BTreeMap<PlacementId, Body>,
    pub(super) tokens: BTreeMap<ReplicaId, Vec<u64>>,
    pub(super) records: Vec<Option<Record>>,
    pub(super) is_calm: bool,
    pub(super) counts: Counts,
}

impl Counts {
    pub(super) fn add(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(own, other)| *own += other);
    }
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let regions = ["aaa", "abc", "aab", "aaaa", "aabb", "aabc", "aabbc", "abcD"];
        let sites = Sites::of_letters(regions[random.usize(..regions.len())], 1);
        let wants = [(); 2].map(|()| WANTS[random.usize(..WANTS.len())]);
        let mut world = Self {
            weights: [(); 9].map(|()| [0, 0, 1, 4][random.usize(..4)]),
            changes_members: random.bool(),
            random,
            now: 2 * GRACE,
            event: 0,
            epochs: Vec::new(),
            generations: vec![(0, wants)],
            wants,
            conditions: (0..VAULTS).map(|vault| (Holder::Vault(vault), Condition::default())).collect(),
            bodies: BTreeMap::new(),
            tokens: BTreeMap::new(),
            records: vec![None; PREFIXES.into()],
            is_calm: false,
            counts: Counts::default(),
        };
        sites.members.iter().for_each(|member| world.admit(member.id));
        world.epochs.push((0, sites));
        world.put();
        world
    }

    pub(super) fn sites(&self) -> &Sites {
        &self.epochs[self.epochs.len() - 1].1
    }

    pub(super) fn epoch(&self) -> Epoch {
        Epoch(self.epochs.len() as _)
    }

    pub(super) fn rules(&self) -> Rules {
        self.generations[self.generations.len() - 1].1
    }

    pub(super) fn count(&mut self, seen: Seen) {
        self.counts.0[seen as usize] += 1;
    }

    pub(super) fn body(&mut self, id: PlacementId) -> &mut Body {
        self.bodies.entry(id).or_default()
    }

    pub(super) fn newest_reference(&self, id: PlacementId) -> Option<Timestamp> {
        self.bodies[&id].references.values().max().map(|since| Timestamp(*since))
    }

    pub(super) fn is_up(&self, holder: Holder) -> bool {
        self.conditions.get(&holder).is_some_and(|condition| condition.down_since.is_none())
    }

    pub(super) fn takes(&self, holder: Holder, class: Class) -> bool {
        self.is_up(holder) && self.conditions[&holder].refuses.is_none_or(|refused| class < refused)
    }

    /// What a member knows, if it responds.
    pub(super) fn holder(&self, member: ReplicaId) -> Option<removal::Holder> {
        let condition = self.conditions.get(&Holder::Member(member)).filter(|one| one.down_since.is_none())?;
        let is_known = |since: u64| since + condition.lag <= self.now;
        let epoch = Epoch(self.epochs.iter().filter(|(since, _)| is_known(*since)).count() as _);
        Some(removal::Holder {
            epoch,
            generation: self.generations.iter().filter(|(since, _)| is_known(*since)).count() as u64,
            is_fenced: condition.fenced >= Some(epoch),
            now: Timestamp(self.now),
        })
    }

    /// Whether the holder responds with an intact piece.
    pub(super) fn gives(&self, id: PlacementId, piece: Piece) -> bool {
        self.is_up(piece.holder) && self.bodies[&id].files.get(&piece) == Some(&File::Intact)
    }

    /// Starts a node that may become a member.
    pub(super) fn admit(&mut self, member: ReplicaId) {
        let lag = self.random.u64(..=LAG_MAX) * u64::from(self.random.bool());
        self.conditions.insert(Holder::Member(member), Condition { lag, ..Condition::default() });
        self.tokens.insert(member, vec![0; PREFIXES.into()]);
    }

    /// The members after an addition, a removal or a replacement.
    pub(super) fn next_members(&mut self) -> Sites {
        let (mut next, kind) = (self.sites().clone(), self.random.u8(..3));
        let is_added = kind > 0 || next.holders().len() == 3;
        if kind != 1 || next.members.len() == 6 {
            next.members.remove(self.random.usize(..next.members.len()));
        }
        if is_added {
            let id = ReplicaId(self.tokens.len() as u32 + 1);
            let region = next.members[self.random.usize(..next.members.len())].region.clone();
            next.members.push(SiteMember { id, region, is_arbiter: false });
            self.admit(id);
        }
        next
    }

    /// Changes the token of a member, or of all members.
    pub(super) fn doubt(&mut self, member: Option<ReplicaId>, id: PlacementId) {
        let concerned = self.tokens.iter_mut().filter(|(other, _)| member.is_none_or(|member| member == **other));
        concerned.for_each(|(_, tokens)| tokens[usize::from(id.0[0])] += 1);
    }

    /// Replaces or removes a file.
    pub(super) fn set(&mut self, id: PlacementId, piece: Piece, file: Option<File>) {
        self.note_readable(id);
        let files = &mut self.body(id).files;
        match file {
            Some(file) => drop(files.insert(piece, file)),
            None if files.remove(&piece).is_some() => self.doubt(piece.member(), id),
            None => {}
        }
        self.event += 1;
    }

    /// Call this before the files or the members change, and before [`Body::unreadable_at`] is used.
    pub(super) fn note_readable(&mut self, id: PlacementId) {
        if !self.pieces(id, |file| file == File::Intact).is_readable() {
            self.body(id).unreadable_at = Some(self.event);
        }
    }

    /// Some pieces in the vaults and on the present members.
    pub(super) fn pieces(&self, id: PlacementId, counts: impl Fn(File) -> bool) -> Pieces {
        let is_present =
            |piece: &Piece| piece.member().is_none_or(|id| self.sites().members.iter().any(|member| member.id == id));
        let files = self.bodies[&id].files.iter();
        files.filter(|(piece, file)| is_present(piece) && counts(**file)).map(|(piece, _)| *piece).collect()
    }
}

/// Where a body belongs.
pub(super) fn goal(id: PlacementId, references: &References, rules: Rules, sites: &Sites, is_change: bool) -> Goal {
    let mut goal = Goal { predates_epoch: true, ..Goal::new(id) };
    for want in references.keys().map(|bucket| rules[*bucket]) {
        match want {
            Want::Copies(count) => goal.add_copies(sites.holders().len().min(count.into())),
            Want::Code(data, parity) => {
                match Roster::new(sites.clone(), 1).layout(&Rule { data, parity, ..Rule::MEMBERS }) {
                    Some(layout) => goal.add_layout(&Arc::new(if is_change { layout.for_change() } else { layout })),
                    None => goal.add_copies(sites.copies(&Rule::MEMBERS)),
                }
            }
            Want::Vaults(data, parity) => {
                let mut vaults = (0..VAULTS).map(|at| (at + u16::from(id.0[1]) + u16::from(data)) % VAULTS);
                let shape = |shard| if data == 1 { Shape::COPY } else { Shape { data, parity, shard } };
                let pieces = (0..data + parity).zip(&mut vaults).map(|(shard, at)| Piece::in_vault(at, shape(shard)));
                let pieces = pieces.collect();
                goal.add_stripe(VaultGoal { pieces, spares: vaults.collect(), parity: parity.into() });
            }
        }
    }
    goal
}

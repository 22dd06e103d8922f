//! The plan that the pilot sends to the members, and how a member follows it.
//!
//! A plan lives in memory only. Its prefixes can be parts of key names, so they enter neither the state nor the ledger.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use types::ReplicaId;
use types::command::{Holders, PutZone};

use crate::learner::{LESSONS_MAX, Lesson};
use crate::observer::{DEPTH_MAX, PREFIX_LEN_MAX};

/// Key ranges in a plan.
pub(crate) const PLACEMENTS_MAX: usize = 64;
/// Rounds without word from a pilot after which a member drops the plan.
const EXPIRY_ROUNDS: u32 = 10;
/// Rounds for which an erased key is remembered. Reports and plans that were on their way arrive within them.
const ERASED_ROUNDS: u32 = 6;
/// Erased keys that are remembered. Beyond that, every directory counts as erased.
const ERASED_MAX: usize = 256;
/// Rounds after which the grants of a dropped lease have expired.
const DRAIN_ROUNDS: u32 = 4;
/// Rounds after which a member drops a lesson that the pilot has not renewed.
const LESSON_ROUNDS: u32 = 900;

/// The lease holders and homes that the autopilot has chosen.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Plan {
    /// In byte order of their prefixes. From cluster version 7 on they may lie inside each other, and the narrowest decides.
    #[n(0)]
    pub placements: Vec<Placement>,
}

/// The lease holders and the home of one key range. With neither, it is an exception from a wider range.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Placement {
    /// A prefix of `bucket/key` that ends with a slash, or the empty one.
    #[n(0)]
    pub prefix: String,
    /// The ID under which the ledger knows the range.
    #[n(1)]
    pub range: u64,
    /// In rising order.
    #[n(2)]
    pub holders: Vec<ReplicaId>,
    /// The member that coordinates the range's writes.
    #[n(3)]
    pub home: Option<ReplicaId>,
}

/// One member's copy of the plan.
#[derive(Default)]
pub struct Follower {
    plan: Plan,
    /// Rounds until the plan expires.
    valid_rounds: u32,
    /// Recently erased keys as `bucket/key`, with the rounds left.
    erased: Vec<(String, u32)>,
    /// Prefixes that left the plan, with the rounds for which their grants may still run.
    dropped: Vec<(String, u32)>,
    /// For the next pilot, oldest first, with the rounds left.
    lessons: Vec<(Lesson, u32)>,
    /// Rounds for which every directory counts as erased.
    overflow_rounds: u32,
    drain_rounds: u32,
}

impl Follower {
    /// The plan in effect.
    #[must_use]
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Takes the pilot's plan, or only its sign of life. Returns whether the plan has changed.
    pub fn follow(&mut self, plan: Option<Plan>) -> bool {
        self.valid_rounds = EXPIRY_ROUNDS;
        let Some(mut plan) = plan else { return false };
        plan.placements.retain(|placed| is_prefix(&placed.prefix) && placed.holders.is_sorted());
        plan.placements.truncate(PLACEMENTS_MAX);
        self.replace(plan)
    }

    /// Keeps a lesson for the next pilot, in place of the range's previous one or else of the oldest.
    pub fn remember(&mut self, lesson: Lesson) {
        self.lessons.retain(|(kept, _)| kept.prefix != lesson.prefix);
        if is_prefix(&lesson.prefix) && !self.is_erased(&lesson.prefix) {
            self.lessons.drain(..self.lessons.len().saturating_sub(LESSONS_MAX - 1));
            self.lessons.push((lesson, LESSON_ROUNDS));
        }
    }

    /// The lessons that this member keeps.
    #[must_use]
    pub fn lessons(&self) -> Vec<Lesson> {
        self.lessons.iter().map(|(lesson, _)| lesson.clone()).collect()
    }

    /// Whether a pilot has been heard recently.
    #[must_use]
    pub fn has_pilot(&self) -> bool {
        self.valid_rounds > 0
    }

    /// A round has passed. With the autopilot off, or without a pilot, the plan is dropped; returns whether it was.
    pub fn tick(&mut self, is_on: bool) -> bool {
        self.valid_rounds = if is_on { self.valid_rounds.saturating_sub(1) } else { 0 };
        self.overflow_rounds = self.overflow_rounds.saturating_sub(1);
        self.drain_rounds = self.drain_rounds.saturating_sub(1);
        for names in [&mut self.erased, &mut self.dropped] {
            names.iter_mut().for_each(|(_, rounds)| *rounds -= 1);
            names.retain(|(_, rounds)| *rounds > 0);
        }
        self.lessons.iter_mut().for_each(|(_, rounds)| *rounds -= 1);
        self.lessons.retain(|(_, rounds)| is_on && *rounds > 0);
        !self.has_pilot() && self.replace(Plan::default())
    }

    /// A key was erased: drops the directories that contain it. Returns whether the plan has changed.
    pub fn erase(&mut self, bucket: &str, key: &str) -> bool {
        if self.erased.len() < ERASED_MAX {
            self.erased.push((format!("{bucket}/{key}"), ERASED_ROUNDS));
        } else {
            self.overflow_rounds = ERASED_ROUNDS;
        }
        if self.dropped.iter().any(|(prefix, _)| self.is_erased(prefix)) {
            self.drain_rounds = DRAIN_ROUNDS;
        }
        let lessons = core::mem::take(&mut self.lessons);
        self.lessons = lessons.into_iter().filter(|(lesson, _)| !self.is_erased(&lesson.prefix)).collect();
        self.replace(self.plan.clone())
    }

    /// Whether a prefix is a directory of a key that was erased recently.
    #[must_use]
    pub fn is_erased(&self, prefix: &str) -> bool {
        let is_directory = prefix.split_once('/').is_some_and(|(_, directory)| !directory.is_empty());
        is_directory && (self.overflow_rounds > 0 || self.erased.iter().any(|(name, _)| name.starts_with(prefix)))
    }

    /// Whether a directory of an erased key may still be written to the journal, in a lease request or grant.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.drain_rounds > 0
    }

    /// The zones set by hand, and the placements that lie in none of them, in byte order. The narrowest zone of a key decides,
    /// so a manual zone gets the holders of the manual zones around it.
    #[must_use]
    pub fn zones(&self, manual: &[PutZone]) -> Vec<PutZone> {
        let widen = |inner: &PutZone| {
            let around = manual.iter().filter(|outer| inner.zone.starts_with(&outer.zone));
            PutZone { holders: around.fold(Holders::Nobody, |all, outer| union(all, &outer.holders)), ..inner.clone() }
        };
        let zone = |placed: &Placement| PutZone {
            zone: placed.prefix.clone(),
            holders: if placed.holders.is_empty() { Holders::Nobody } else { Holders::These(placed.holders.clone()) },
            home: placed.home,
        };
        let free = self.plan.placements.iter().filter(|placed| !is_inside(manual, &placed.prefix));
        let mut zones: Vec<PutZone> = manual.iter().map(widen).chain(free.map(zone)).collect();
        zones.sort_by(|a, b| a.zone.cmp(&b.zone));
        zones.dedup_by(|a, b| a.zone == b.zone);
        zones
    }

    fn replace(&mut self, mut plan: Plan) -> bool {
        let count = plan.placements.len();
        plan.placements.retain(|placed| !self.is_erased(&placed.prefix));
        let is_kept = |old: &Placement| plan.placements.iter().any(|new| new.prefix == old.prefix);
        let dropped = self.plan.placements.iter().filter(|old| !is_kept(old));
        self.dropped.extend(dropped.map(|old| (old.prefix.clone(), DRAIN_ROUNDS)));
        self.dropped.drain(..self.dropped.len().saturating_sub(ERASED_MAX));
        if plan.placements.len() < count {
            self.drain_rounds = DRAIN_ROUNDS;
        }
        core::mem::replace(&mut self.plan, plan) != self.plan
    }
}

fn union(one: Holders, other: &Holders) -> Holders {
    match (one, other) {
        (Holders::Everyone, _) | (_, Holders::Everyone) => Holders::Everyone,
        (one, Holders::Nobody) => one,
        (Holders::Nobody, other) => other.clone(),
        (Holders::These(one), Holders::These(other)) => {
            Holders::These(one.iter().chain(other).copied().collect::<BTreeSet<_>>().into_iter().collect())
        }
    }
}

/// Whether all keys under `prefix` lie in one of the zones.
pub(crate) fn is_inside(zones: &[PutZone], prefix: &str) -> bool {
    zones.iter().any(|zone| prefix.starts_with(&zone.zone))
}

/// Whether a key can lie both under `prefix` and in one of the zones.
pub(crate) fn overlaps(zones: &[PutZone], prefix: &str) -> bool {
    zones.iter().any(|zone| zone.zone.starts_with(prefix) || prefix.starts_with(&zone.zone))
}

/// Whether a name from another member has the form of a range's prefix.
pub(crate) fn is_prefix(name: &str) -> bool {
    let is_shallow = name.matches('/').count() <= DEPTH_MAX + 1;
    name.is_empty() || (name.len() <= PREFIX_LEN_MAX && is_shallow && name.ends_with('/') && !name.starts_with('/'))
}

//! What repair has measured, for each of the 256 first bytes of a body's ID, and when a measurement has to be repeated.
//!
//! A [`Record`] stays valid while its basis is the same and no member's token for that prefix has changed. Ordinary writes and
//! deletions change neither, because a new body has the redundancy that its placement promises. They only age the totals.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use types::ReplicaId;
use types::Timestamp;
use types::object::PlacementId;

use crate::layout::Shard;
use crate::mutant::{Mutant, is_on};
use crate::piece::Pieces;
use crate::repair::{Condition, View};
use crate::survival::survived;

/// The prefixes of the IDs of bodies.
pub const PREFIXES: usize = 256;

/// The objects of each condition that a record identifies. A further object with several bad parts counts once for each.
pub const RECORD_IDS_MAX: usize = 128;

/// The totals are measured again when one in so many bodies, or bytes on the members, has changed.
const CHANGED_PART: u64 = 16;

/// Sums and minima over some bodies.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Tally {
    /// The bodies.
    #[n(0)]
    pub bodies: u64,
    /// Their bytes, counted once.
    #[n(1)]
    pub len: u64,
    /// The objects of each condition but [`Condition::Healthy`].
    #[n(2)]
    pub objects: BTreeMap<Condition, Objects>,
    /// The segments of the ledger's archive among them.
    #[n(3)]
    pub segments: BTreeMap<Condition, u64>,
    /// The pieces that were written.
    #[n(4)]
    pub repaired: u64,
    /// The pieces that were found damaged.
    #[n(5)]
    pub damaged: u64,
    /// The pieces that wait to be removed.
    #[n(6)]
    pub surplus: u64,
    /// The bytes of the chunks that are only in the repository of a restore.
    #[n(7)]
    pub restoring_len: u64,
    /// The bytes on each listed member.
    #[n(8)]
    pub member_len: BTreeMap<ReplicaId, u64>,
    /// The part of those that is in shards.
    #[n(9)]
    pub shard_len: u64,
    /// The pieces and bytes in each listed vault.
    #[n(10)]
    pub vaults: BTreeMap<String, (u64, u64)>,
    /// What the chunks survive.
    #[n(11)]
    pub survival: Survival,
    /// The bytes of the chunks that wait for more redundancy.
    #[n(12)]
    pub repair_len: u64,
    /// The bytes of the chunks that wait to be moved or recoded.
    #[n(13)]
    pub move_len: u64,
    /// Whether a chunk is not as its placement says, so that a later round has to look again.
    #[n(14)]
    pub is_unsettled: bool,
    /// The chunks in the batches that restore redundancy, and those in other batches, as they were queued.
    #[n(15)]
    pub queued_chunks: [u64; 2],
}

/// A count of objects, whose parts may be in several tallies.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Objects {
    #[n(0)]
    ids: BTreeSet<u64>,
    #[n(1)]
    others: u64,
}

/// The failures that some readable chunks survive. `None`: no chunk depends on that kind of holder.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Survival {
    /// Of members or, on a single node, of disks.
    #[n(0)]
    pub holders: Option<u32>,
    /// Of vaults.
    #[n(1)]
    pub vaults: Option<u32>,
    /// Of the regions of vaults.
    #[n(2)]
    pub vault_regions: Option<u32>,
    /// The members without which some chunk cannot be read.
    #[n(3)]
    pub indispensable: BTreeSet<ReplicaId>,
    /// The vaults on which `vaults` relies.
    #[n(4)]
    pub counted_vaults: BTreeSet<String>,
    /// The chunks that cannot be read without the members and vaults of a region.
    #[n(5)]
    pub lost_with_region: BTreeMap<String, u64>,
}

/// The measurement of one prefix.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Record {
    /// A hash of everything that decides where bodies belong.
    #[n(0)]
    pub basis: u64,
    /// The token of each counted member from before its listing. `None` if the member has no tokens.
    #[n(1)]
    pub tokens: BTreeMap<ReplicaId, Option<u64>>,
    /// When the measurement began, in Unix milliseconds.
    #[n(2)]
    pub measured_ms: u64,
    /// The references that were added or removed since.
    #[n(3)]
    pub changes: u64,
    /// The result.
    #[n(4)]
    pub tally: Tally,
    /// One piece in each vault. Asking for it finds a vault that was emptied.
    #[n(5)]
    pub samples: BTreeMap<String, Sample>,
    /// How long the scan of the catalog took.
    #[n(6)]
    pub scan_ms: u64,
    /// The bytes of all files of the counted members at that time, under all prefixes.
    #[n(7)]
    pub stored_len: u64,
}

/// The body, its time of placement, the index and length of the chunk, and the data shards, parity shards and number of a
/// piece. It has no digest, which would outlive an erasure.
pub type Sample = (PlacementId, Timestamp, u32, u32, (u8, u8, u8));

/// The facts against which the records are checked.
pub struct Survey<'a> {
    /// See [`Record::basis`].
    pub basis: u64,
    /// The tokens of each member that has responded, by prefix. `None` for a member of an earlier release.
    pub tokens: &'a BTreeMap<ReplicaId, Option<Vec<u64>>>,
    /// The members that have been unreachable so briefly that their pieces are expected back.
    pub awaited: &'a [ReplicaId],
    /// Records from before this time, in Unix milliseconds, have expired.
    pub expired_before_ms: u64,
    /// Whether enough time has passed since the last scan of the catalog to repeat it only for the totals.
    pub may_refresh: bool,
    /// See [`Record::stored_len`].
    pub stored_len: u64,
}

/// What has to happen to the record of a prefix.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Staleness {
    /// Nothing.
    Current,
    /// Health may rely on it, but it has unfinished work or old totals.
    Aged,
    /// It may overstate the redundancy.
    Invalid,
}

/// A member's token, from a hash that changes when it loses files and one that changes with its other doubts.
#[must_use]
pub fn token(losses: u64, doubts: u64) -> u64 {
    losses << 32 | doubts & u64::from(u32::MAX)
}

impl Record {
    /// Whether files, members or rules may have been lost or changed since an earlier record. That also concerns the uploads
    /// that were under way, whose bodies no scan has seen.
    #[must_use]
    pub fn follows_a_fault(&self, earlier: Option<&Self>) -> bool {
        let losses = |record: &Self| {
            Vec::from_iter(record.tokens.iter().map(|(member, token)| (*member, token.map(|token| token >> 32))))
        };
        earlier.is_none_or(|earlier| earlier.basis != self.basis || losses(earlier) != losses(self))
    }
}

impl Survey<'_> {
    /// The state of each record.
    #[must_use]
    pub fn check(&self, records: &[Option<Record>]) -> Vec<Staleness> {
        let known = || records.iter().flatten();
        let changes: u64 = known().map(|record| record.changes).sum();
        let bodies: u64 = known().map(|record| record.tally.bodies).sum();
        let has_other_len =
            |record: &Record| record.stored_len.abs_diff(self.stored_len) > record.stored_len / CHANGED_PART;
        let refreshes = self.may_refresh
            && (changes.saturating_mul(CHANGED_PART) >= bodies
                || known().any(|record| record.changes > 0 && has_other_len(record)));
        // One scan of the catalog serves all records, so they expire together.
        let has_expired = known().any(|record| record.measured_ms < self.expired_before_ms);
        let state = |(prefix, record): (usize, &Option<Record>)| match record {
            Some(record) if self.is_valid(prefix, record) => {
                let has_work = record.tally.is_unsettled && !is_on(Mutant::ForgetsUnsettled);
                let is_aged = has_work || has_expired || (refreshes && record.changes > 0);
                if is_aged { Staleness::Aged } else { Staleness::Current }
            }
            _ => Staleness::Invalid,
        };
        records.iter().enumerate().map(state).collect()
    }

    /// The tokens that a new record of this prefix gets.
    #[must_use]
    pub fn tokens_of(&self, prefix: usize) -> BTreeMap<ReplicaId, Option<u64>> {
        let token = |tokens: &Option<Vec<u64>>| tokens.as_ref()?.get(prefix).copied();
        self.tokens.iter().map(|(member, tokens)| (*member, token(tokens))).collect()
    }

    fn is_valid(&self, prefix: usize, record: &Record) -> bool {
        let is_same =
            |(member, token): (ReplicaId, Option<u64>)| token.is_some() && record.tokens.get(&member) == Some(&token);
        // Health subtracts an awaited member itself. A listing is needed only to name the objects that depend on it.
        let silent: Vec<_> = record.tokens.keys().filter(|member| !self.tokens.contains_key(member)).collect();
        let can_wait = silent.iter().all(|member| self.awaited.contains(member))
            && record.tally.survival.holders.is_none_or(|spare| spare as usize >= silent.len());
        (record.basis == self.basis || is_on(Mutant::IgnoresBasis))
            && (self.tokens_of(prefix).into_iter().all(is_same) || is_on(Mutant::IgnoresTokens))
            && can_wait
    }
}

impl Tally {
    /// Counts an object that is not healthy.
    pub fn add_object(&mut self, id: u64, condition: Condition, is_segment: bool) {
        if condition != Condition::Healthy && self.objects.entry(condition).or_default().ids.insert(id) && is_segment {
            *self.segments.entry(condition).or_default() += 1;
        }
    }

    /// The objects in a condition.
    #[must_use]
    pub fn count(&self, condition: Condition) -> u64 {
        self.objects.get(&condition).map_or(0, |objects| objects.ids.len() as u64 + objects.others)
    }

    /// Adds a tally of other bodies, and identifies at most `ids_max` objects of each condition.
    pub fn merge(&mut self, other: &Self, ids_max: usize) {
        self.bodies += other.bodies;
        self.len += other.len;
        self.repaired += other.repaired;
        self.damaged += other.damaged;
        self.surplus += other.surplus;
        self.restoring_len += other.restoring_len;
        self.shard_len += other.shard_len;
        self.repair_len += other.repair_len;
        self.move_len += other.move_len;
        self.is_unsettled |= other.is_unsettled;
        self.queued_chunks = [0, 1].map(|kind| self.queued_chunks[kind] + other.queued_chunks[kind]);
        for (condition, theirs) in &other.objects {
            let own = self.objects.entry(*condition).or_default();
            own.others += theirs.others;
            for id in &theirs.ids {
                if own.ids.len() < ids_max {
                    own.ids.insert(*id);
                } else {
                    own.others += u64::from(!own.ids.contains(id));
                }
            }
        }
        add_all(&mut self.segments, &other.segments);
        add_all(&mut self.member_len, &other.member_len);
        for (name, (pieces, len)) in &other.vaults {
            let own = self.vaults.entry(name.clone()).or_default();
            *own = (own.0 + pieces, own.1 + len);
        }
        self.survival.merge(&other.survival);
    }
}

impl Survival {
    /// Counts the good pieces of a chunk. Only the `counted` members count, and `on_disks` is what a single node's disks survive.
    pub fn add(&mut self, view: &View, good: &Pieces, counted: &BTreeSet<ReplicaId>, on_disks: Option<usize>) {
        // The totals count unreadable chunks. Here, one lost object would block every maintenance permit.
        if !good.is_readable() {
            return;
        }
        let held: Vec<Shard> = good.on_members().filter(|(member, _)| counted.contains(member)).collect();
        let in_vaults = || good.in_vaults().filter_map(|(vault, shape)| Some((view.vault(vault)?, shape)));
        let on_members = survived(held.iter().copied()).map(|count| on_disks.unwrap_or(count));
        let vaults = survived(in_vaults().map(|(vault, shape)| (&vault.location, shape)));
        if vaults.is_some() && vaults >= on_members {
            let regions = survived(in_vaults().map(|(vault, shape)| (&vault.region, shape)));
            self.vaults = least(self.vaults, vaults.map(|count| count as u32));
            self.vault_regions = least(self.vault_regions, regions.map(|count| count as u32));
            self.counted_vaults.extend(in_vaults().map(|(vault, _)| vault.name.clone()));
        } else {
            self.holders = least(self.holders, Some(on_members.unwrap_or(0) as u32));
            let is_needed =
                |member: &ReplicaId| survived(held.iter().copied().filter(|held| held.0 != *member)).is_none();
            let holders = held.iter().map(|(member, _)| *member).filter(|_| on_members.unwrap_or(0) == 0);
            self.indispensable.extend(holders.filter(is_needed));
        }
        let mut regions = view.present.regions();
        regions.extend(in_vaults().map(|(vault, _)| vault.region.as_str()));
        for lost in regions {
            let outside =
                in_vaults().filter(|(vault, _)| vault.region != lost).map(|(vault, shape)| (&vault.name, shape));
            if survived(held.iter().copied().filter(|(member, _)| view.present.region(*member) != lost)).is_none()
                && survived(outside).is_none()
            {
                *self.lost_with_region.entry(lost.to_owned()).or_default() += 1;
            }
        }
    }

    fn merge(&mut self, other: &Self) {
        self.holders = least(self.holders, other.holders);
        self.vaults = least(self.vaults, other.vaults);
        self.vault_regions = least(self.vault_regions, other.vault_regions);
        self.indispensable.extend(&other.indispensable);
        self.counted_vaults.extend(other.counted_vaults.iter().cloned());
        add_all(&mut self.lost_with_region, &other.lost_with_region);
    }
}

fn add_all<K: Ord + Clone>(own: &mut BTreeMap<K, u64>, other: &BTreeMap<K, u64>) {
    for (key, count) in other {
        *own.entry(key.clone()).or_default() += count;
    }
}

fn least(one: Option<u32>, other: Option<u32>) -> Option<u32> {
    one.into_iter().chain(other).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBERS: [ReplicaId; 2] = [ReplicaId(1), ReplicaId(2)];

    fn record(spare: u32, changes: u64) -> Option<Record> {
        let survival = Survival { holders: Some(spare), ..Survival::default() };
        let tally = Tally { bodies: 800, survival, ..Tally::default() };
        Some(Record { basis: 1, tokens: MEMBERS.map(|id| (id, Some(5))).into(), changes, tally, ..Record::default() })
    }

    fn check(records: &[Option<Record>], tokens: &[Option<Vec<u64>>], awaited: &[ReplicaId]) -> Vec<Staleness> {
        let tokens = MEMBERS.into_iter().zip(tokens.iter().cloned()).collect();
        Survey { basis: 1, tokens: &tokens, awaited, expired_before_ms: 0, may_refresh: true, stored_len: 0 }
            .check(records)
    }

    #[test]
    fn only_the_prefixes_whose_tokens_differ_are_measured_again() {
        let (records, same) = ([record(1, 0), record(1, 0)], Some(vec![5, 5]));
        assert_eq!(check(&records, &[same.clone(), same.clone()], &[]), [Staleness::Current; 2]);
        assert_eq!(check(&records, &[same.clone(), Some(vec![5, 6])], &[]), [Staleness::Current, Staleness::Invalid]);
        assert_eq!(check(&records, &[same, None], &[]), [Staleness::Invalid; 2]);
    }

    #[test]
    fn a_brief_absence_is_measured_only_where_objects_may_depend_on_the_member() {
        let (records, first) = ([record(1, 0), record(0, 0)], [Some(vec![5, 5])]);
        assert_eq!(check(&records, &first, &MEMBERS[1..]), [Staleness::Current, Staleness::Invalid]);
        assert_eq!(check(&records, &first, &[]), [Staleness::Invalid; 2]);
    }

    #[test]
    fn writes_age_the_totals_once_they_are_a_sixteenth_of_the_bodies() {
        let tokens = [Some(vec![5, 5]), Some(vec![5, 5])];
        assert_eq!(check(&[record(1, 99), record(1, 0)], &tokens, &[]), [Staleness::Current; 2]);
        assert_eq!(check(&[record(1, 100), record(1, 0)], &tokens, &[]), [Staleness::Aged, Staleness::Current]);
    }

    #[test]
    fn a_few_large_writes_age_the_totals_too() {
        let (tokens, resized) =
            ([Some(vec![5, 5]), Some(vec![5, 5])], |changes| Some(Record { stored_len: 1000, ..record(1, changes)? }));
        assert_eq!(check(&[resized(1), resized(0)], &tokens, &[]), [Staleness::Aged, Staleness::Current]);
    }

    #[test]
    fn an_object_with_parts_in_two_tallies_counts_once() {
        let tally = |ids: &[u64]| {
            let mut tally = Tally::default();
            ids.iter().for_each(|id| tally.add_object(*id, Condition::Lost, false));
            tally
        };
        let mut all = tally(&[1, 2]);
        all.merge(&tally(&[2, 3]), 2);
        assert_eq!(all.count(Condition::Lost), 3);
    }
}

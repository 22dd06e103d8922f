//! Who contradicts himself. Each rule takes what one node has said and asks whether an honest one could have said all of it.

use types::OrderKey;
use types::journal::{BatchHead, RecordHeader, RecordKind};

use super::said::{Key, Said, What, said};
use super::{Acquittal, Breach, Convicted, Part};
use crate::entry::Entry;
use crate::policy::Policy;

/// See [`super::Evidence::judge`].
pub(super) fn judge(parts: &[Part], policy: &Policy) -> Result<Vec<Convicted>, Acquittal> {
    let mut all = Vec::new();
    for (at, part) in parts.iter().enumerate() {
        all.extend(said(at, part, policy).map_err(|error| Acquittal::Part(at + 1, error))?);
    }
    let mut court = Court { policy, convicted: Vec::new(), opposed: None };
    for (at, one) in all.iter().enumerate() {
        for other in &all[at + 1..] {
            if let Some(breach) = contradiction(&one.what, &other.what) {
                court.hear(&breach, &[one, other], is_of_order(&one.what, &other.what));
            }
        }
    }
    for one in &all {
        if let What::Outcome { origin, entry } = &one.what {
            court.look_for(one, origin, entry, &all);
        }
    }
    match (court.convicted, court.opposed) {
        (convicted, _) if !convicted.is_empty() => Ok(convicted),
        (_, Some((one, other))) => Err(Acquittal::Opposed(one, other)),
        _ => Err(Acquittal::Harmony),
    }
}

struct Court<'a> {
    policy: &'a Policy,
    convicted: Vec<Convicted>,
    /// The first contradiction of which nobody has signed all sides.
    opposed: Option<(Vec<String>, Vec<String>)>,
}

impl Court<'_> {
    /// These cannot all be true: whoever has said all of them is convicted. `of_order`: only somebody who has read the entries could know.
    fn hear(&mut self, breach: &Breach, said: &[&Said], of_order: bool) {
        let [first, others @ ..] = said else { return };
        let could_know = |key: &Key| !of_order || self.has_read_entries(key);
        let has_said_all = |key: &&Key| others.iter().all(|said| said.by.contains(key)) && could_know(key);
        let guilty: Vec<Key> = first.by.iter().filter(has_said_all).cloned().collect();
        if guilty.is_empty() && self.opposed.is_none() {
            let names = |said: &Said| said.by.iter().map(|key| self.name(key).1).collect();
            self.opposed = others.last().map(|last| (names(first), names(last)));
        }
        let mut parts: Vec<usize> = said.iter().map(|said| said.part).collect();
        parts.sort_unstable();
        parts.dedup();
        for key in guilty {
            if self.convicted.iter().all(|one| one.key != key) {
                let (witness, name) = self.name(&key);
                self.convicted.push(Convicted { witness, name, key, breach: breach.clone(), parts: parts.clone() });
            }
        }
    }

    /// Whether there is no place in the log for what a client was told.
    fn look_for(&mut self, told: &Said, log: &str, entry: &Entry, all: &[Said]) {
        let order = entry.order;
        let of_log = |said: &'_ Said| match &said.what {
            What::Entry { origin, index, entry } if origin == log => Some((*index, *entry)),
            _ => None,
        };
        for one in all {
            let Some((index, found)) = of_log(one) else { continue };
            let is_other = found.order == order && !entry.tells_same(&found);
            if is_other || (index == 0 && found.order > order) {
                self.hear(&Breach::Outcome(order), &[told, one], false);
            }
            for next in all.iter().filter(|_| found.order < order) {
                let adjoins = |(at, above): (u64, Entry)| index.checked_add(1) == Some(at) && above.order > order;
                if of_log(next).is_some_and(adjoins) {
                    self.hear(&Breach::Outcome(order), &[told, one, next], false);
                }
            }
        }
    }

    /// Whether this is the key of a log or of a member, who forms the entries. A witness outside the cluster sees heads and nothing else.
    fn has_read_entries(&self, key: &[u8]) -> bool {
        let is_replica = |name: &str| name.strip_prefix('r').is_some_and(|number| number.parse::<u32>().is_ok());
        let mut members = self.policy.witnesses().iter().filter(|witness| is_replica(&witness.name));
        self.policy.logs().iter().any(|log| log.key.key()[..] == key[..])
            || members.any(|member| member.key.key()[..] == key[..])
    }

    /// What the policy calls the holder of a key, and the name of the key.
    fn name(&self, key: &[u8]) -> (String, String) {
        let witness = self.policy.witnesses().iter().find(|witness| witness.key.key()[..] == key[..]);
        let log =
            || self.policy.logs().iter().find(|log| log.key.key()[..] == key[..]).map(|log| ("log", log.key.name()));
        let known = witness.map(|witness| (witness.name.as_str(), witness.key.name())).or_else(log);
        known.map_or_else(Default::default, |(name, key)| (name.to_owned(), key.to_owned()))
    }
}

/// Why two things cannot both be said by an honest node, if that is so.
fn contradiction(one: &What, other: &What) -> Option<Breach> {
    match (one, other) {
        (What::Head { origin, size, root }, What::Head { origin: log, size: len, root: top }) => {
            ((origin, size) == (log, len) && root != top).then(|| Breach::Heads(origin.clone(), *size))
        }
        (What::Entry { origin, index, entry }, What::Entry { origin: log, index: at, entry: found }) => {
            let fits = index.cmp(at) == entry.order.cmp(&found.order) && (index != at || entry == found);
            let order: OrderKey = entry.order.min(found.order);
            (origin == log && !fits).then(|| Breach::Histories(origin.clone(), order))
        }
        (What::Outcome { origin, entry }, What::Outcome { origin: log, entry: other }) => {
            let is_other = origin == log && entry.order == other.order && !entry.tells_same(other);
            is_other.then_some(Breach::Answers(entry.order))
        }
        (What::Record { head, header }, What::Record { head: life, header: record }) if is_one_life(head, life) => {
            broken_word(header, record)
        }
        _ => None,
    }
}

/// Whether two things contradict each other by the order of entries alone, which no head shows.
fn is_of_order(one: &What, other: &What) -> bool {
    matches!((one, other), (What::Entry { index, .. }, What::Entry { index: at, .. }) if index != at)
}

/// Why two records cannot both be in one journal and be written between one start and the next, if that is so.
#[must_use]
pub fn broken_word(one: &RecordHeader, other: &RecordHeader) -> Option<Breach> {
    if one.position == other.position {
        return (one != other).then_some(Breach::Journal(one.position));
    }
    let is_twice = one.id == other.id && is_other_vote(one, other);
    is_twice.then_some(Breach::Votes(one.id))
}

/// Whether two batches are of one journal, and were written between one start and the next: what a start has forgotten with a broken disk
/// is no lie.
fn is_one_life(one: &BatchHead, other: &BatchHead) -> bool {
    let life = |head: &BatchHead| (head.cluster, head.group, head.epoch, head.replica, head.incarnation);
    life(one) == life(other)
}

/// Whether two records are votes on the same question with different answers.
fn is_other_vote(one: &RecordHeader, other: &RecordHeader) -> bool {
    use RecordKind as K;
    let is_at_another_time = one.timestamp != other.timestamp;
    match (one.kind, other.kind) {
        (K::Propose, K::Propose) => {
            let asked = |header: &RecordHeader| (header.aux, header.body_len, header.body_hash);
            is_at_another_time || asked(one) != asked(other)
        }
        (K::Ack, K::Ack) | (K::Commit, K::Commit) => is_at_another_time,
        // Who asks to accept something accepts it.
        (K::Accept | K::Accepted, K::Accept | K::Accepted) => one.ballot == other.ballot && is_at_another_time,
        _ => false,
    }
}

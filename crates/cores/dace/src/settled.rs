//! The executed watermark: ids whose votes are forgotten, because the state that holds their effect is
//! durable at `n - f` members (`docs/internals/consensus.md`, "Trimming and snapshots").
//!
//! Per replica and incarnation the highest counter at or below which every id is settled, and the settled
//! ids above it. An incarnation that is closed and settled to its last id collapses into one number.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use types::journal::{RecordHeader, RecordKind};
use types::{CommandId, Incarnation, ReplicaId};

use crate::config::Member;
use crate::core::Core;
use crate::message::Message;
use crate::output::Output;

/// See the file's documentation.
#[derive(Clone, Default)]
pub(crate) struct Settled {
    /// The highest counter of the settled prefix, by incarnation.
    prefix: BTreeMap<(ReplicaId, Incarnation), u64>,
    /// Settled ids above their prefix.
    above: BTreeSet<CommandId>,
}

impl Settled {
    /// Whether the votes on `id` are forgotten.
    pub(crate) fn contains(&self, id: CommandId) -> bool {
        let prefix = self.prefix.get(&(id.replica, id.incarnation)).copied().unwrap_or(0);
        id.counter <= prefix || self.above.contains(&id)
    }

    /// Settles one id.
    pub(crate) fn insert(&mut self, id: CommandId) {
        let prefix = self.prefix.entry((id.replica, id.incarnation)).or_insert(0);
        if id.counter != *prefix + 1 {
            if id.counter > *prefix {
                self.above.insert(id);
            }
            return;
        }
        *prefix += 1;
        while self.above.remove(&CommandId { counter: *prefix + 1, ..id }) {
            *prefix += 1;
        }
    }

    /// Settles `id` and every id of its incarnation with a smaller counter.
    pub(crate) fn insert_through(&mut self, id: CommandId) {
        let prefix = self.prefix.entry((id.replica, id.incarnation)).or_insert(0);
        *prefix = id.counter.max(*prefix);
        let covered = CommandId { counter: 0, ..id }..=CommandId { counter: *prefix, ..id };
        self.above.extract_if(covered, |_| true).for_each(drop);
        while self.above.remove(&CommandId { counter: prefix.saturating_add(1), ..id }) {
            *prefix += 1;
        }
    }

    /// Every command that a replica proposed up to `last` is settled, also in its earlier incarnations.
    pub(crate) fn close_gaps_through(&mut self, last: CommandId) {
        let earlier = *ids_of(last.replica).start()..CommandId { counter: 0, ..last };
        while let Some(highest) = self.above.range(earlier.clone()).next_back().copied() {
            self.insert_through(highest);
        }
        if last.counter > 0 {
            self.insert_through(last);
        }
    }

    /// The last ID of the settled prefix of an incarnation; its counter is 0 if there is none.
    pub(crate) fn prefix_of(&self, replica: ReplicaId, incarnation: Incarnation) -> CommandId {
        CommandId { replica, incarnation, counter: self.prefix.get(&(replica, incarnation)).copied().unwrap_or(0) }
    }

    /// The last incarnation of a replica of which a command is settled.
    pub(crate) fn last_incarnation(&self, of: ReplicaId) -> Option<Incarnation> {
        let prefix = self.prefix.range((of, Incarnation(0))..=(of, Incarnation(u32::MAX))).next_back();
        let above = self.above.range(ids_of(of)).next_back();
        prefix.map(|((_, incarnation), _)| *incarnation).max(above.map(|id| id.incarnation))
    }

    /// The prefixes as ids, rising.
    pub(crate) fn prefixes(&self) -> impl Iterator<Item = CommandId> + '_ {
        self.prefix.iter().map(|((replica, incarnation), counter)| CommandId {
            replica: *replica,
            incarnation: *incarnation,
            counter: *counter,
        })
    }

    /// The settled ids above their prefixes, rising.
    pub(crate) fn above(&self) -> impl Iterator<Item = CommandId> + '_ {
        self.above.iter().copied()
    }
}

/// Members that asked for votes which are forgotten, and are to be told so.
///
/// Who was away asks for thousands at once, and whoever reads a journal again comes by all that was ever asked there. A message for each would be
/// more than a link takes; what is lost is asked for again, ever later.
#[derive(Clone, Default)]
pub(crate) struct Answers {
    waiting: BTreeMap<Member, Vec<CommandId>>,
    /// When (ns of the monotonic clock) the next ones may go.
    next: u64,
}

impl Answers {
    /// Answers that come in so many ns go together.
    const TOGETHER_NS: u64 = 2_000_000;
    /// Ids in a message.
    const TOGETHER_MAX: usize = 1000;

    /// When (ns of the monotonic clock) there is something to say.
    pub(crate) fn due(&self) -> Option<u64> {
        (!self.waiting.is_empty()).then_some(self.next)
    }

    fn take(&mut self, now: u64) -> Option<(Member, Vec<CommandId>)> {
        let is_due = now >= self.next;
        let (member, ids) = self.waiting.iter_mut().find(|(_, ids)| is_due || ids.len() >= Self::TOGETHER_MAX)?;
        // There may be many more: whoever reads a journal after a while acts on all of it at once.
        let taken = (*member, ids.split_off(ids.len().saturating_sub(Self::TOGETHER_MAX)));
        if ids.is_empty() {
            self.waiting.remove(&taken.0);
        }
        if is_due && self.waiting.is_empty() {
            self.next = now + Self::TOGETHER_NS;
        }
        Some(taken)
    }
}

impl Core {
    /// A vote was asked for on a command whose votes are forgotten.
    pub(crate) fn answer_settled(&mut self, member: Member, header: &RecordHeader) {
        if member != self.me && matches!(header.kind, RecordKind::Prepare | RecordKind::Accept) {
            self.answers.waiting.entry(member).or_default().push(header.id);
        }
    }

    /// Says so to those who asked.
    pub(crate) fn answer_those_who_ask(&mut self) {
        while let Some((member, mut ids)) = self.answers.take(self.clock.mono_ns()) {
            let Some(id) = ids.pop() else { continue };
            self.counters.settled_answers += 1 + ids.len() as u64;
            let message = Message::Settled { id, more: ids, cut: self.settled_cut };
            self.outputs.push_back(Output::Send { to: self.config.members[member], message });
        }
    }
}

/// All ids that a replica can have given, of whatever incarnation.
pub(crate) fn ids_of(replica: ReplicaId) -> RangeInclusive<CommandId> {
    let first = CommandId { replica, incarnation: Incarnation(0), counter: 0 };
    first..=CommandId { replica, ..CommandId::MAX }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(counter: u64) -> CommandId {
        CommandId { replica: ReplicaId(1), incarnation: Incarnation(2), counter }
    }

    #[test]
    fn the_prefix_grows_over_what_stood_above_it() {
        let mut settled = Settled::default();
        for counter in [1, 3, 4, 6] {
            settled.insert(id(counter));
        }
        assert!(!settled.contains(id(2)) && settled.contains(id(4)) && settled.contains(id(6)));
        assert_eq!(settled.above().count(), 3);
        settled.insert(id(2));
        assert_eq!(settled.prefixes().collect::<Vec<_>>(), [id(4)]);
        assert_eq!(settled.above().collect::<Vec<_>>(), [id(6)]);
        settled.insert_through(id(9));
        assert_eq!(settled.above().count(), 0);
        assert!(settled.contains(id(9)) && !settled.contains(id(10)));
        assert!(!settled.contains(CommandId { incarnation: Incarnation(1), ..id(1) }));
    }

    #[test]
    fn a_base_closes_the_gaps_of_its_incarnation_and_of_earlier_ones() {
        let mut settled = Settled::default();
        let earlier = |counter| CommandId { incarnation: Incarnation(1), ..id(counter) };
        [earlier(7), earlier(9), id(3), id(6), id(7), id(9)].into_iter().for_each(|id| settled.insert(id));
        settled.close_gaps_through(id(5));
        assert_eq!(settled.prefixes().collect::<Vec<_>>(), [earlier(9), id(7)]);
        assert_eq!(settled.above().collect::<Vec<_>>(), [id(9)]);
    }
}

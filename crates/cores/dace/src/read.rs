//! Quorum reads: linearizable reads without a lease (`docs/internals/consensus.md`, "Quorum reads").
//!
//! The reader asks every member what it has durably attached in the slots of the read, and how far it has
//! executed them. It answers when, for *some* majority of the replies, all that they named is executed here:
//! a write that was visible before the read began was attached durably at a majority by then.
//!
//! A read of several slots must also not show a write without another that was finished before that one
//! began, and this replica may have heard of the second only. So its state must be the same at the end of a
//! round of replies as it was when the round began: then every write finished before that instant is in it.
//! It tries again a few times, and then gives up: the driver orders the read as a `*` command.
//!
//! A listing names the prefix that it shows. Only commands that change keys with that prefix are named in
//! replies, and only they spoil a round.

use std::collections::{BTreeMap, BTreeSet};

use types::limits::{READS_MAX, ZONE_LEN_MAX};
use types::{CommandId, Incarnation, Now, ReplicaId, SlotSet, Timestamp};

use crate::command::Stage;
use crate::config::Member;
use crate::core::Core;
use crate::index::Place;
use crate::journal::Opened;
use crate::message::{Message, Watermark};
use crate::mutant::Mutant;
use crate::output::Output;
use crate::propose::SubmitError;
use crate::status::Phase;
use crate::stream::Hello;
use crate::timer::Timer;
use crate::zone::Zone;

/// Rounds of replies that a read of several slots tries.
const ROUNDS_MAX: u32 = 4;
/// Attempts that a listing makes, by quorum or under a lease. Further ones would take longer than a `*` command.
pub(crate) const LISTING_ROUNDS_MAX: u32 = 2;
/// With this many writes pending in its range, a listing is unlikely to find a quiet round and does not try.
pub(crate) const BUSY_WRITES: usize = 2;

/// A read under way.
#[derive(Clone)]
struct Read {
    /// The number that the driver knows it by.
    read: u64,
    slots: SlotSet,
    /// Of a listing: the prefix of everything that it shows.
    keys: Option<Zone>,
    /// Rounds begun.
    rounds: u32,
    /// Something that it shows was changed since the round began.
    stirred: bool,
    /// Whether the state at the end must be that of one instant.
    whole: bool,
    /// Replies by member, and what of each is still missing here.
    replies: BTreeMap<Member, Reply>,
}

impl Read {
    /// A listing does not wait for the end of a spoiled round.
    fn is_abandoned(&self) -> bool {
        self.stirred && self.keys.is_some()
    }
}

#[derive(Clone)]
struct Reply {
    /// Of whom: it counts once this very journal is read here, which may begin later than the read.
    by: Hello,
    pending: BTreeSet<CommandId>,
    watermark: Watermark,
}

/// The reads under way. At most [`READS_MAX`].
#[derive(Clone, Default)]
pub(crate) struct Reads {
    last: u64,
    /// By the number of the round, which answers name.
    open: BTreeMap<u64, Read>,
    /// The rounds that an execution may bring nearer to their end. The others wait for a message, and across regions they are thousands.
    watched: BTreeSet<u64>,
    /// The rounds that need the state of one instant, and that no execution has spoiled yet.
    quiet: BTreeSet<u64>,
}

impl Reads {
    /// Numbers begin anew in every incarnation, so that an answer to an earlier life's read is not taken.
    pub(crate) fn begin(&mut self, incarnation: Incarnation) {
        self.last = u64::from(incarnation.0) << 32;
    }

    fn stir(&mut self, round: u64) {
        self.quiet.remove(&round);
        let open = self.open.get_mut(&round).expect("only open rounds are quiet");
        open.stirred = true;
        if open.is_abandoned() {
            self.watched.insert(round);
        }
    }

    /// No read of this epoch is answered any more: those that wait.
    pub(crate) fn end(&mut self) -> Vec<u64> {
        self.watched.clear();
        self.quiet.clear();
        std::mem::take(&mut self.open).into_values().map(|open| open.read).collect()
    }

    /// The state is another one.
    pub(crate) fn handle_snapshot(&mut self) {
        std::mem::take(&mut self.quiet).into_iter().for_each(|round| self.stir(round));
    }
}

impl Core {
    /// Begins a linearizable read of `slots`; [`Output::ReadReady`] names the number given here when the
    /// local state may be read.
    pub fn handle_read(&mut self, now: Now, slots: SlotSet) -> Result<u64, SubmitError> {
        let whole = !matches!(&slots, SlotSet::Some(slots) if slots.len() == 1);
        self.begin_read(now, slots, None, whole)
    }

    /// Begins a linearizable read of all keys with the prefix `keys`, as of one instant. Writes of other keys do not
    /// delay it. If the range itself is busy, it soon ends in [`Output::ReadContended`].
    pub fn handle_listing(&mut self, now: Now, keys: &Zone) -> Result<u64, SubmitError> {
        // A shorter prefix covers more keys, so cutting it is safe.
        let keys = Zone(keys.0.slice(..keys.0.len().min(ZONE_LEN_MAX)));
        self.begin_read(now, SlotSet::All, Some(keys), true)
    }

    /// Asks to be told, by [`Output::ReadReady`], when the state here has all that anyone was told of before now: of every slot,
    /// and of no one instant. So it ends under any load, once this replica has caught up.
    pub fn handle_catch_up(&mut self, now: Now) -> Result<u64, SubmitError> {
        self.begin_read(now, SlotSet::All, None, false)
    }

    fn begin_read(&mut self, now: Now, slots: SlotSet, keys: Option<Zone>, whole: bool) -> Result<u64, SubmitError> {
        if self.phase != Phase::Running {
            return Err(SubmitError::NotStarted);
        }
        if self.ended().is_some() {
            return Err(SubmitError::Sealed);
        }
        if self.reads.open.len() >= READS_MAX {
            return Err(SubmitError::Full);
        }
        self.clock.advance(now);
        let read = self.reads.last + 1;
        let whole = whole && !self.mutates(Mutant::TornListing);
        self.begin_round(Read { read, slots, keys, rounds: 0, stirred: false, whole, replies: BTreeMap::new() });
        self.advance();
        Ok(read)
    }

    /// Asks the members, or gives the read up if another round is not worth trying.
    fn begin_round(&mut self, mut open: Read) {
        self.reads.last += 1;
        let round = self.reads.last;
        let is_busy = |keys: &Zone| self.pending_under(keys, &open.slots).len() >= BUSY_WRITES;
        let rounds_max = if open.keys.is_some() { LISTING_ROUNDS_MAX } else { ROUNDS_MAX };
        if open.rounds >= rounds_max || (open.whole && open.keys.as_ref().is_some_and(is_busy)) {
            self.counters.contended_reads += 1;
            self.outputs.push_back(Output::ReadContended { read: open.read });
            return;
        }
        if open.whole {
            self.reads.quiet.insert(round);
        }
        let (pending, watermark) = self.answer(&open.slots, open.keys.as_ref());
        let by = self.hello().expect("a replica that reads has opened its incarnation");
        if !pending.is_empty() || self.read_quorum() <= 1 {
            self.reads.watched.insert(round);
        }
        let own = Reply { by, pending: pending.into_iter().collect(), watermark };
        open.replies = BTreeMap::from([(self.me, own)]);
        open.rounds += 1;
        open.stirred = false;
        self.reads.open.insert(round, open);
        self.ask_again(round);
    }

    /// A command is being executed: it spoils the rounds of the reads that would show its effect.
    pub(crate) fn stir_reads(&mut self, id: CommandId, slots: &SlotSet) {
        let is_stirred = |round: &u64| {
            let open = &self.reads.open[round];
            open.slots.meets(slots) && open.keys.as_ref().is_none_or(|keys| self.may_change(id, keys))
        };
        let stirred: Vec<u64> = self.reads.quiet.iter().copied().filter(is_stirred).collect();
        stirred.into_iter().for_each(|round| self.reads.stir(round));
    }

    /// Asks those whose answer is missing in this round, or names what is not executed here yet: what a snapshot
    /// brought was never known here by its id.
    pub(crate) fn ask_again(&mut self, read: u64) {
        let Some(open) = self.reads.open.get(&read) else { return };
        for member in &self.preference {
            let replied = open.replies.get(member).filter(|reply| self.reads_journal(*member, reply.by));
            let replied = replied.is_some_and(|reply| reply.pending.is_empty());
            if !replied {
                let message = Message::Ask { read, slots: open.slots.clone(), keys: open.keys.clone() };
                self.outputs.push_back(Output::Send { to: self.config.members[*member], message });
            }
        }
        if !self.is_alone() {
            self.arm(self.timing.read_ns, Timer::Read(read));
        }
    }

    /// What is durably attached in `slots` and not executed here, and how far they are executed. With `keys`, only the
    /// commands that may change them are named.
    fn answer(&self, slots: &SlotSet, keys: Option<&Zone>) -> (Vec<CommandId>, Watermark) {
        let own = &self.journals[self.me];
        let durable = |id: &CommandId| {
            let attach = self.commands.at(*id).and_then(|known| known.attaches[self.me]);
            attach.is_some_and(|attach| attach.durable)
        };
        let blocked = own.blocks.standing_in(slots).map(|(_, id)| id).filter(durable);
        let committed = self.committed.standing_in(slots).map(|(_, id)| id);
        let mut pending: BTreeSet<CommandId> = blocked.chain(committed).collect();
        let watermark = match slots {
            SlotSet::Some(slots) => Watermark::Slots(slots.iter().map(|slot| self.frontier.at(*slot)).collect()),
            SlotSet::All => {
                let cut = self.cuts.last();
                let uncut = self.commands.iter().filter(|(_, known)| {
                    known.stage == Stage::Executed && known.decision.is_some_and(|decision| decision.timestamp > cut)
                });
                if keys.is_none() || !self.mutates(Mutant::ListingOmitsExecuted) {
                    pending.extend(uncut.map(|(id, _)| id));
                }
                Watermark::Cut(cut)
            }
        };
        let is_shown = |id: &CommandId| keys.is_none_or(|keys| self.may_change(*id, keys));
        (pending.into_iter().filter(is_shown).collect(), watermark)
    }

    pub(crate) fn handle_ask(&mut self, to: ReplicaId, read: u64, slots: &SlotSet, keys: Option<&Zone>) {
        let (pending, watermark) = self.answer(slots, keys);
        let Some(by) = self.hello() else { return };
        let message = Message::Answer { read, by, pending, watermark };
        self.outputs.push_back(Output::Send { to, message });
    }

    /// Whether this very journal of a member is read here. One that began on a rolled-back disk has forgotten what it
    /// attached, and is refused once it says hello: until then its answers must not count either.
    fn reads_journal(&self, member: Member, by: Hello) -> bool {
        let journal = &self.journals[member];
        let is_known =
            journal.incarnation == by.incarnation && journal.opened == Opened { position: by.opened, at: by.opened_at };
        is_known && !journal.stream.is_distrusted()
    }

    pub(crate) fn handle_answer(
        &mut self,
        from: ReplicaId,
        read: u64,
        by: Hello,
        pending: Vec<CommandId>,
        watermark: Watermark,
    ) {
        let Some(member) = self.config.member(from) else { return };
        let Some(open) = self.reads.open.get(&read) else { return };
        if open.replies.get(&member).is_some_and(|reply| reply.by.incarnation > by.incarnation) {
            return;
        }
        let sensible = match (&open.slots, &watermark) {
            (SlotSet::Some(slots), Watermark::Slots(places)) => slots.len() == places.len(),
            (SlotSet::All, Watermark::Cut(_)) => true,
            _ => false,
        };
        let enough = self.mutates(Mutant::FixedReadQuorum) && open.replies.len() >= self.config.majority();
        if sensible && !enough {
            let Some(open) = self.reads.open.get_mut(&read) else { return };
            let reply = Reply { by, pending: pending.into_iter().collect(), watermark };
            open.replies.insert(member, reply);
            self.reads.watched.insert(read);
        }
    }

    fn read_quorum(&self) -> usize {
        self.config.majority() - usize::from(self.mutates(Mutant::SmallReadQuorum))
    }

    /// Puts out the reads for which a majority of the replies is executed here.
    pub(crate) fn finish_reads(&mut self) {
        if self.reads.watched.is_empty() || !(self.has_state() || self.may_execute()) {
            return;
        }
        let needed = self.read_quorum();
        let mut open = std::mem::take(&mut self.reads.open);
        let mut finished = Vec::new();
        for round in &self.reads.watched {
            let open = open.get_mut(round).expect("only open rounds are watched");
            let mut satisfied = 0;
            for (member, reply) in &mut open.replies {
                // Only as far as the first that is missing: this is asked after every record, and a reply may name all
                // that a replica has to catch up with.
                while let Some(first) = reply.pending.first()
                    && self.is_executed(*first)
                {
                    reply.pending.pop_first();
                }
                let is_here = reply.pending.is_empty()
                    && self.has_reached(&open.slots, &reply.watermark)
                    && self.reads_journal(*member, reply.by);
                satisfied += usize::from(is_here);
            }
            if satisfied >= needed || open.is_abandoned() {
                finished.push(*round);
            }
        }
        for round in &finished {
            self.reads.watched.remove(round);
            self.reads.quiet.remove(round);
        }
        let finished: Vec<Read> = finished.iter().filter_map(|round| open.remove(round)).collect();
        self.reads.open = open;
        for open in finished {
            if open.stirred {
                self.begin_round(open);
            } else {
                self.outputs.push_back(Output::ReadReady { read: open.read });
            }
        }
    }

    /// Whether the state here has everything that was and will be ordered at or below a place in these slots.
    #[must_use]
    pub fn has_executed(&self, slots: &SlotSet, place: (Timestamp, CommandId)) -> bool {
        let is_cut = self.cuts.last() >= place.0;
        let is_passed = match slots {
            SlotSet::All => is_cut,
            // Each slot is executed in order.
            SlotSet::Some(slots) => is_cut || slots.iter().all(|slot| self.frontier.at(*slot) >= place),
        };
        self.has_state() && is_passed
    }

    /// Whether the effect of a command is in the state here.
    pub(crate) fn is_executed(&self, id: CommandId) -> bool {
        self.is_settled(id) || self.commands.at(id).is_some_and(|known| known.stage == Stage::Executed)
    }

    fn has_reached(&self, slots: &SlotSet, watermark: &Watermark) -> bool {
        if self.mutates(Mutant::ReadWithoutWatermark) {
            return true;
        }
        match (slots, watermark) {
            (SlotSet::Some(slots), Watermark::Slots(places)) => {
                // A replier that began from a state at a cut names the cut for what it did not execute itself.
                let reached = |place: Place, at: Place| at >= place || place.0 <= self.cuts.last();
                slots.iter().zip(places).all(|(slot, place)| reached(*place, self.frontier.at(*slot)))
            }
            (_, Watermark::Cut(cut)) => self.cuts.last() >= *cut,
            (SlotSet::All, Watermark::Slots(_)) => false,
        }
    }
}

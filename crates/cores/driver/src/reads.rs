//! Linearizable reads that need the core: under a lease with a write pending, by quorum, or behind a barrier.
//!
//! A listing needs a moment in which none of its keys is written. If it finds none, it waits for a barrier: a command that
//! touches every slot and changes nothing. When the barrier is executed, the state holds exactly what was ordered before
//! it, which includes every write acknowledged before the barrier was proposed. Listings therefore share the next barrier,
//! and never one that is already in flight.

use std::collections::BTreeMap;

use bytes::Bytes;
use dace::{SlowMutant, SubmitError, Zone};
use types::limits::{READS_MAX, SUBMIT_QUEUE_MAX};
use types::{CommandId, Epoch, Op, SlotSet};

use crate::context::Context;
use crate::effect::{Effect, Observation, Rejection};
use crate::readiness::Readiness;
use crate::writes::propose_own;

/// How often a read looks for a quiet moment if a member's build is too old for barriers.
const TRIES_MAX: u32 = 16;
/// While one of this replica's barriers is in flight, the next one follows no sooner than this. Every barrier delays the
/// writes ordered after it, so their number must not grow with the rate of listings.
const BARRIER_GAP_NS: u64 = 10_000_000;

/// A request to be told when the state may be read.
#[derive(Debug)]
pub struct Read<R> {
    /// The slots that it reads.
    pub slots: SlotSet,
    /// A zone that contains what is read, and whose lease may be held here.
    pub zone: Option<Zone>,
    /// A prefix that contains what is read, inside `zone` if there is one. Only writes with this prefix delay a listing
    /// or a read under a lease.
    pub keys: Option<Zone>,
    /// Whether it needs all its slots as of one instant, as a listing does.
    pub is_atomic: bool,
    /// When it was requested, on the monotonic clock.
    pub since_ns: u64,
    /// The runtime's handle.
    pub reader: R,
}

/// How a read was made linearizable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadPath {
    /// By a lease.
    Lease,
    /// By asking a quorum.
    Quorum,
    /// By the barrier with this id.
    Barrier(CommandId),
}

struct Waiting<R> {
    read: Read<R>,
    /// How often it found no quiet moment.
    tries: u32,
}

/// At most [`READS_MAX`] reads wait in the core, and as many for barriers.
pub(crate) struct Reads<R> {
    /// By epoch and the core's number for the read.
    in_core: BTreeMap<(Epoch, u64), Waiting<R>>,
    barriers: BTreeMap<CommandId, (Epoch, Vec<Waiting<R>>)>,
    /// They wait for the next barrier.
    unordered: Vec<Waiting<R>>,
    /// See [`BARRIER_GAP_NS`].
    barrier_due_ns: u64,
    /// To be tried again. New reads are rejected once [`SUBMIT_QUEUE_MAX`] wait here.
    held: Vec<Waiting<R>>,
    pub(crate) mutant: Option<SlowMutant>,
}

impl<R> Reads<R> {
    pub(crate) fn new() -> Self {
        Self {
            in_core: BTreeMap::new(),
            barriers: BTreeMap::new(),
            unordered: Vec::new(),
            barrier_due_ns: 0,
            held: Vec::new(),
            mutant: None,
        }
    }

    pub(crate) fn handle_read<W>(&mut self, context: &mut Context<W, R>, read: Read<R>) {
        self.begin(context, Waiting { read, tries: 0 });
    }

    fn begin<W>(&mut self, context: &mut Context<W, R>, mut waiting: Waiting<R>) {
        let (now, read) = (context.now, &mut waiting.read);
        if let Some(zone) = &read.zone {
            context.watch_clock();
            let keys = read.keys.as_ref().unwrap_or(zone);
            if let Ok(number) = context.consensus.handle_leased_read_of(now, zone, keys, &read.slots) {
                self.in_core.insert(number, waiting);
                return;
            }
            read.zone = None;
        }
        let begun = match (&read.slots, read.is_atomic) {
            (SlotSet::All, false) => context.consensus.handle_catch_up(now),
            (SlotSet::All, true) if has_barriers(context) => {
                context.consensus.handle_listing(now, read.keys.as_ref().unwrap_or(&Zone(Bytes::new())))
            }
            (slots, _) => context.consensus.handle_read(now, slots.clone()),
        };
        match begun {
            Ok(number) => drop(self.in_core.insert(number, waiting)),
            Err(error) if context.is_transient(error, read.since_ns) && self.held.len() < SUBMIT_QUEUE_MAX => {
                self.held.push(waiting);
            }
            Err(error) => reject(context, waiting, Rejection::Core(error)),
        }
    }

    pub(crate) fn has_held(&self) -> bool {
        !self.held.is_empty() || !self.unordered.is_empty()
    }

    pub(crate) fn retry<W>(&mut self, context: &mut Context<W, R>) {
        core::mem::take(&mut self.held).into_iter().for_each(|waiting| self.begin(context, waiting));
        self.propose_barrier(context);
    }

    /// Proposes one barrier for all listings that wait for one.
    fn propose_barrier<W>(&mut self, context: &mut Context<W, R>) {
        // A slow member's barrier delays the writes of all members for longer, so it has only one in flight.
        let is_slow = self.mutant != Some(SlowMutant::OverlapsBarriers)
            && context.consensus.core(context.membership.epoch).is_some_and(|core| core.is_slow(context.replica));
        let is_early = !self.barriers.is_empty() && (is_slow || context.now.mono_ns < self.barrier_due_ns);
        if self.unordered.is_empty() || is_early {
            return;
        }
        let listings = core::mem::take(&mut self.unordered);
        let ordered: usize = self.barriers.values().map(|(_, listings)| listings.len()).sum();
        let is_full = ordered + listings.len() > READS_MAX;
        match if is_full { Err(SubmitError::Full) } else { propose_own(context, Op::Barrier) } {
            Ok((epoch, id)) => {
                self.barriers.insert(id, (epoch, listings));
                self.barrier_due_ns = context.now.mono_ns + BARRIER_GAP_NS;
            }
            // They do not start over: each attempt looks through all pending writes, and one follows every input.
            Err(error) => {
                for waiting in listings {
                    if context.is_transient(error, waiting.read.since_ns) {
                        self.unordered.push(waiting);
                    } else {
                        reject(context, waiting, Rejection::Core(error));
                    }
                }
            }
        }
    }

    pub(crate) fn ready<W>(&mut self, context: &mut Context<W, R>, number: (Epoch, u64)) {
        if let Some(Waiting { read, .. }) = self.in_core.remove(&number) {
            let path = if read.zone.is_some() { ReadPath::Lease } else { ReadPath::Quorum };
            context.emit(Effect::ReadReady(read.reader, path));
        }
    }

    /// A read found no quiet moment, or its lease ended.
    pub(crate) fn contended<W>(&mut self, context: &mut Context<W, R>, number: (Epoch, u64)) {
        let Some(mut waiting) = self.in_core.remove(&number) else { return };
        let was_leased = waiting.read.zone.take().is_some();
        context.observe(Observation::ReadContended { was_leased });
        waiting.tries += u32::from(!was_leased);
        if !was_leased && has_barriers(context) {
            self.unordered.push(waiting);
        } else if waiting.tries < TRIES_MAX {
            self.held.push(waiting);
        } else {
            reject(context, waiting, Rejection::Contended);
        }
    }

    /// The epoch of a read ended before it completed.
    pub(crate) fn overtaken<W>(&mut self, context: &mut Context<W, R>, number: (Epoch, u64)) {
        if let Some(waiting) = self.in_core.remove(&number) {
            context.observe(Observation::ReadRetried);
            self.held.push(waiting);
        }
    }

    /// A command is executed, and none after it yet.
    pub(crate) fn executed<W>(&mut self, context: &mut Context<W, R>, id: CommandId) {
        for waiting in self.barriers.remove(&id).into_iter().flat_map(|(_, listings)| listings) {
            context.emit(Effect::ReadReady(waiting.read.reader, ReadPath::Barrier(id)));
        }
    }

    /// A command will not be executed here. If it is a barrier, its listings start over.
    pub(crate) fn abandoned(&mut self, id: CommandId) {
        self.held.extend(self.barriers.remove(&id).into_iter().flat_map(|(_, listings)| listings));
    }

    pub(crate) fn close_epoch<W>(&mut self, context: &mut Context<W, R>, epoch: Epoch) {
        self.held
            .extend(self.barriers.extract_if(.., |_, (of, _)| *of == epoch).flat_map(|(_, (_, listings))| listings));
        for (_, waiting) in self.in_core.extract_if(.., |(of, _), _| *of == epoch) {
            reject(context, waiting, Rejection::MembersChanged);
        }
    }

    /// Rejects the quorum reads that have waited out the grace period, so that their clients can try another member.
    pub(crate) fn give_up<W>(&mut self, context: &mut Context<W, R>, readiness: Readiness) {
        let latest_ns = context.now.mono_ns.saturating_sub(context.timers.grace_ns);
        let is_overdue = |read: &Read<R>| read.zone.is_none() && read.since_ns < latest_ns;
        for (_, waiting) in self.in_core.extract_if(.., |_, waiting| is_overdue(&waiting.read)) {
            reject(context, waiting, Rejection::Unavailable(readiness));
        }
        for listings in self.barriers.values_mut().map(|(_, listings)| listings).chain([&mut self.unordered]) {
            for waiting in listings.extract_if(.., |waiting| is_overdue(&waiting.read)) {
                reject(context, waiting, Rejection::Unavailable(readiness));
            }
        }
    }

    pub(crate) fn into_waiting(self) -> impl Iterator<Item = R> {
        let barriers = self.barriers.into_values().flat_map(|(_, listings)| listings).chain(self.unordered);
        self.in_core.into_values().chain(barriers).chain(self.held).map(|waiting| waiting.read.reader)
    }
}

fn has_barriers<W, R>(context: &Context<W, R>) -> bool {
    context.membership.logic >= catalog::LOGIC_WITH_BARRIERS
}

fn reject<W, R>(context: &mut Context<W, R>, waiting: Waiting<R>, rejection: Rejection) {
    context.emit(Effect::ReadRejected(waiting.read.reader, rejection));
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Arc;

    use dace::{Membership, Remains, Replica, Stored};
    use types::{GroupId, Now, ReplicaId, Timestamp};

    use super::*;
    use crate::clock_watch::ClockOffset;
    use crate::config::Timers;
    use crate::context::Entropy;

    /// A running group of one whose member is slow.
    fn slow_member() -> Context<(), ()> {
        let (replica, epoch, now) = (ReplicaId(1), Epoch(1), Now { mono_ns: 0, wall_ns: 1_700_000_000_000_000_000 });
        let logic = catalog::LOGIC_WITH_BARRIERS;
        let membership = Membership { epoch, members: vec![replica], f: 0, logic, entry: None, arbiters: Vec::new() };
        let stored = Some(Stored { cut: Timestamp::ZERO, membership: membership.clone() });
        let remains = Remains { stored, ..Remains::default() };
        let mut consensus = Replica::new(GroupId(1), replica, remains, Arc::new(|_| {})).expect("a valid group");
        consensus.handle_start(now).expect("a group of one needs no rollback check");
        let appended = consensus.core(epoch).expect("the epoch is served").status().appended;
        consensus.handle_durable(now, epoch, appended);
        consensus.set_slow(now, replica, true);
        Context {
            replica,
            consensus,
            membership,
            now,
            clock_offset: ClockOffset::of(now),
            timers: Timers::DEFAULT,
            is_started: true,
            effects: VecDeque::new(),
            entropy: Entropy::new([0; 32]),
            catch_up_mutant: None,
        }
    }

    #[test]
    fn a_slow_member_has_one_barrier_in_flight() {
        for (mutant, in_flight) in [(None, 1), (Some(SlowMutant::OverlapsBarriers), 3)] {
            let (mut context, mut reads) = (slow_member(), Reads { mutant, ..Reads::new() });
            for _ in 0..3 {
                let read =
                    Read { slots: SlotSet::All, zone: None, keys: None, is_atomic: true, since_ns: 0, reader: () };
                reads.unordered.push(Waiting { read, tries: 1 });
                reads.retry(&mut context);
                context.now.mono_ns += BARRIER_GAP_NS;
                context.now.wall_ns += BARRIER_GAP_NS;
            }
            assert_eq!(reads.barriers.len(), in_flight);
            let first = *reads.barriers.keys().next().expect("a barrier is in flight");
            reads.executed(&mut context, first);
            reads.retry(&mut context);
            assert!(!reads.has_held(), "the waiting listings share the next barrier");
        }
    }
}

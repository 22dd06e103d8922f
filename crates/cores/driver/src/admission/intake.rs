//! The path of a client's write up to its proposal: it waits for the window, and then perhaps for a batch to fill.

use std::collections::BTreeMap;
use std::time::Duration;

use types::limits::{IN_FLIGHT_LEN_MAX, SUBMIT_QUEUE_MAX, WRITE_DEADLINE_NS};
use types::versions::LOGIC_WITH_DEADLINES;
use types::{Command, CommandId, Epoch};

use super::queue::{FairQueue, Flow};
use crate::batching::{self, BatchGroup};
use crate::context::Context;
use crate::effect::{Effect, Rejection};
use crate::leases::Leases;
use crate::pacing::{HELD_MAX, Pacer};
use crate::spacing::Spacing;
use crate::tail::RECORD_OVERHEAD_LEN;

/// Commands up to this length do not queue behind the larger ones of their access key.
const EXPRESS_LEN_MAX: usize = 4 * 1024;
/// How long a write waits in a group whose writes have deadlines. The queue serves its oldest write first, so with a limit near the
/// deadline an overloaded member would fill its links with writes that are all refused as late.
const DEADLINE_WAIT_NS_MAX: u64 = WRITE_DEADLINE_NS / 2;
/// How long a write without a deadline waits for narrow links.
const WAIT_NS_MAX: u64 = 10_000_000_000;
/// How long it waits otherwise. Soon after, its client would be told that the outcome is unknown.
const BUSY_WAIT_NS_MAX: u64 = 25_000_000_000;

/// What admission and batching need to know about a write.
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    flow: Flow,
    len: u64,
    group: Option<BatchGroup>,
}

impl Ticket {
    /// `len` is the length of the encoded command. Without `may_batch`, the write gets a proposal of its own.
    #[must_use]
    pub fn new(command: &Command, len: usize, may_batch: bool, leases: &Leases) -> Self {
        Self {
            flow: Flow::new(&command.principal, len <= EXPRESS_LEN_MAX),
            len: (len + RECORD_OVERHEAD_LEN) as u64,
            group: may_batch.then(|| batching::group(command, len, leases)).flatten(),
        }
    }
}

pub(crate) struct Intake<W> {
    /// At most [`SUBMIT_QUEUE_MAX`] writes and [`IN_FLIGHT_LEN_MAX`] bytes.
    queue: FairQueue<(Ticket, W)>,
    /// What is left of the window in this turn.
    free_len: u64,
    /// Admitted puts that wait for more. Between turns they are fewer than a full batch.
    gathered: Vec<(Ticket, W)>,
    gathered_since_ns: u64,
    /// The proposals that are not executed yet: their epoch, their time, and their number of writes.
    proposals: BTreeMap<CommandId, (Epoch, u64, usize)>,
    pub(crate) pacer: Pacer,
    pub(crate) spacing: Spacing,
}

impl<W> Intake<W> {
    pub(crate) fn new() -> Self {
        Self {
            queue: FairQueue::default(),
            free_len: 0,
            gathered: Vec::new(),
            gathered_since_ns: 0,
            proposals: BTreeMap::new(),
            pacer: Pacer::default(),
            spacing: Spacing::default(),
        }
    }

    pub(crate) fn handle_request<R>(&mut self, context: &mut Context<W, R>, ticket: Ticket, write: W) {
        if self.queue.is_empty() && self.free_len > 0 {
            return self.admit(context, ticket, write);
        }
        self.queue.push(ticket.flow, ticket.len, context.now.mono_ns, (ticket, write));
        while let Some((_, write)) = self.queue.pop_excess(SUBMIT_QUEUE_MAX, IN_FLIGHT_LEN_MAX as u64) {
            context.emit(Effect::WriteRejected(write, Rejection::Overloaded));
        }
    }

    /// Admits writes until `free_len` bytes are used up, rejects those that have waited too long, and forms the
    /// batches that are due. The last write may exceed the window, so that one of any size can pass.
    pub(crate) fn advance<R>(&mut self, context: &mut Context<W, R>, free_len: u64, are_links_the_limit: bool) {
        let now_ns = context.now.mono_ns;
        self.pacer.tick(now_ns);
        self.spacing.tick(now_ns);
        self.free_len = free_len.saturating_sub(self.gathered.iter().map(|(ticket, _)| ticket.len).sum());
        while self.free_len > 0
            && let Some((ticket, write)) = self.queue.pop()
        {
            self.admit(context, ticket, write);
        }
        let wait_ns = if context.membership.logic >= LOGIC_WITH_DEADLINES && context.membership.members.len() > 1 {
            DEADLINE_WAIT_NS_MAX
        } else if are_links_the_limit {
            WAIT_NS_MAX
        } else {
            BUSY_WAIT_NS_MAX
        };
        while let Some((_, write)) = self.queue.pop_expired(now_ns.saturating_sub(wait_ns)) {
            context.emit(Effect::WriteRejected(write, Rejection::Overloaded));
        }
        if self.deadline().is_some_and(|due_ns| due_ns <= now_ns) {
            self.spacing.proposed(now_ns);
            for batch in batching::proposals(core::mem::take(&mut self.gathered), |(ticket, _)| ticket.group) {
                context.emit(Effect::Encode(batch.into_iter().map(|(_, write)| write).collect()));
            }
        }
    }

    /// When the gathered puts must be proposed.
    pub(crate) fn deadline(&self) -> Option<u64> {
        let hold_ns = || u64::try_from(self.pacer.hold(self.proposals.len(), self.gathered.len()).as_nanos());
        let spaced_ns = if self.gathered.len() < HELD_MAX { self.spacing.next_proposal_ns() } else { 0 };
        (!self.gathered.is_empty()).then(|| spaced_ns.max(self.gathered_since_ns + hold_ns().unwrap_or(0)))
    }

    pub(crate) fn handle_proposed(&mut self, now_ns: u64, (epoch, id): (Epoch, CommandId), writes: usize) {
        self.proposals.insert(id, (epoch, now_ns, writes));
    }

    pub(crate) fn handle_executed(&mut self, now_ns: u64, id: CommandId) {
        if let Some((epoch, proposed_ns, writes)) = self.proposals.remove(&id) {
            let latency_ns = now_ns.saturating_sub(proposed_ns);
            self.pacer.observe(epoch, writes, Duration::from_nanos(latency_ns));
            self.spacing.observe(epoch, latency_ns);
        }
    }

    /// A proposal will not be executed here.
    pub(crate) fn abandoned(&mut self, id: CommandId) {
        self.proposals.remove(&id);
    }

    pub(crate) fn close_epoch(&mut self, epoch: Epoch) {
        self.proposals.retain(|_, (of, ..)| *of != epoch);
    }

    /// Whether a write waits for the window.
    pub(crate) fn is_blocked(&self) -> bool {
        !self.queue.is_empty()
    }

    /// The number of writes that are not proposed yet.
    pub(crate) fn waiting(&self) -> usize {
        self.queue.len() + self.gathered.len()
    }

    pub(crate) fn into_waiting(self) -> impl Iterator<Item = W> {
        self.queue.into_items().chain(self.gathered).map(|(_, write)| write)
    }

    fn admit<R>(&mut self, context: &mut Context<W, R>, ticket: Ticket, write: W) {
        self.free_len = self.free_len.saturating_sub(ticket.len);
        if ticket.group.is_none() || context.membership.logic < catalog::LOGIC_WITH_BATCHES {
            return context.emit(Effect::Encode(vec![write]));
        }
        if self.gathered.is_empty() {
            self.gathered_since_ns = context.now.mono_ns;
        }
        self.gathered.push((ticket, write));
    }
}

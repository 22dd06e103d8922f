//! This replica's journals, one per served epoch: when to flush each, send a heartbeat of it, and trim it.

use std::collections::{BTreeMap, BTreeSet};

use dace::{Beat, Membership};
use types::journal::{RecordHeader, RecordKind};
use types::{Epoch, ReplicaId, Timestamp};

use crate::context::Context;
use crate::effect::Effect;
use crate::feed::Start;
use crate::frame::Resume;
use crate::heartbeats::{Pace, Schedule};
use crate::mutant::CatchUpMutant;
use crate::retention::{Bases, Retention};

/// The pause after a failed trim. Its cause usually needs an operator.
const TRIM_RETRY_NS: u64 = 30_000_000_000;

pub(crate) struct Journal {
    pub(crate) membership: Membership,
    /// The members that were never offered this journal, and so need it from its first record.
    pub(crate) unread: BTreeSet<ReplicaId>,
    schedule: Schedule,
    /// The cut up to which this process has trimmed it.
    trimmed: Timestamp,
    pub(crate) bases: Bases,
    /// As last told to the runtime.
    retention: Option<Retention>,
}

impl Journal {
    fn new(membership: &Membership, own: ReplicaId, unread: BTreeSet<ReplicaId>) -> Self {
        let schedule = Schedule::new(membership, own);
        let (trimmed, bases) = (Timestamp::ZERO, Bases::default());
        Self { membership: membership.clone(), unread, schedule, trimmed, bases, retention: None }
    }

    /// Where the feed begins for a reader that wants the records above `after`.
    pub(crate) fn start<W, R>(&self, context: &Context<W, R>, after: u64, resume: Option<Resume>) -> Start {
        let Some(Resume { mut cut, mut bodies }) = resume else { return Start::after(after) };
        if context.mutates(CatchUpMutant::OffersNewestBase) {
            cut = Timestamp(u64::MAX);
        } else if context.mutates(CatchUpMutant::ResendsBodies) {
            bodies.clear();
        }
        let base = self.bases.newest_at(cut).filter(|base| base.position > after);
        Start { after, base, bodies, may_replay: true, mutant: context.catch_up_mutant }
    }

    /// Tells the runtime which trimmed records the other members may need, if that has changed.
    fn retain<W, R>(&mut self, context: &mut Context<W, R>, is_extended: bool) {
        let (epoch, members) = (self.membership.epoch, &self.membership.members);
        let Some(core) = context.consensus.core(epoch).filter(|_| context.resumes_journals(epoch)) else { return };
        let others = members.iter().filter(|member| **member != context.replica);
        let Some(stored) = others.map(|member| core.stored_by(*member)).min() else { return };
        self.bases.push(core.peer_base());
        let retention = Retention { after: self.bases.release(stored), is_extended };
        if self.retention.replace(retention) != Some(retention) && !context.mutates(CatchUpMutant::RetainsNothing) {
            context.emit(Effect::Retain(epoch, retention));
        }
    }
}

pub(crate) struct Journals {
    pub(crate) by_epoch: BTreeMap<Epoch, Journal>,
    /// The cut at which the state is durable.
    stored: Timestamp,
    trim_due_ns: u64,
    /// When the appended records must be flushed, if there are any.
    flush_due_ns: Option<u64>,
    /// The members that are catching up, each with the time of its last report of progress.
    pub(crate) catching_up: BTreeMap<ReplicaId, u64>,
}

/// A heartbeat that the core has just given. Records that this appended must reach the tail before it is published.
pub(crate) struct Taken {
    pub(crate) epoch: Epoch,
    pub(crate) beat: Beat,
    pub(crate) readers: Vec<ReplicaId>,
    pub(crate) when_durable: u64,
}

impl Journals {
    /// The journals that recovery found.
    pub(crate) fn new(consensus: &dace::Replica, own: ReplicaId) -> Self {
        let found = consensus.epochs().map(|served| (served.epoch, Journal::new(served, own, BTreeSet::new())));
        Self {
            by_epoch: found.collect(),
            stored: Timestamp::ZERO,
            trim_due_ns: 0,
            flush_due_ns: None,
            catching_up: BTreeMap::new(),
        }
    }

    pub(crate) fn begin(&mut self, membership: &Membership, own: ReplicaId) {
        let new = || Journal::new(membership, own, membership.members.iter().copied().collect());
        self.by_epoch.entry(membership.epoch).or_insert_with(new);
    }

    /// Notes who waits for a record that was just appended.
    pub(crate) fn appended<W, R>(&mut self, context: &Context<W, R>, epoch: Epoch, header: &RecordHeader) {
        let mut is_awaited = true;
        if let Some(journal) = self.by_epoch.get_mut(&epoch).filter(|journal| journal.schedule.has_readers())
            && let Some(core) = context.consensus.core(epoch)
        {
            let audience = core.audience(header);
            journal.schedule.push(audience);
            // A client may wait for a `Commit` that no member waits for.
            is_awaited = audience != 0 || header.kind == RecordKind::Commit;
        }
        let due_ns = context.now.mono_ns + if is_awaited { 0 } else { context.timers.heartbeat_idle_ns };
        self.flush_due_ns = Some(self.flush_due_ns.map_or(due_ns, |earlier| earlier.min(due_ns)));
    }

    /// When the appended records must be flushed. Until then those that nobody waits for can share a later flush and
    /// its signature.
    pub(crate) fn flush_due_ns(&self) -> Option<u64> {
        self.flush_due_ns
    }

    /// A flush begins. Takes a heartbeat of each journal whose readers wait for its end.
    pub(crate) fn begin_flush<W, R>(&mut self, context: &mut Context<W, R>, mut each: impl FnMut(Taken)) {
        self.flush_due_ns = None;
        for (&epoch, journal) in &mut self.by_epoch {
            let appended = context.consensus.core(epoch).map_or(0, |core| core.status().appended);
            let readers = journal.schedule.take_awaiting(appended);
            if !readers.is_empty()
                && let Some(beat) = context.consensus.beat(context.now, epoch)
            {
                each(Taken { epoch, beat, readers, when_durable: appended });
            }
        }
    }

    /// Takes a heartbeat of each journal that has readers who are due. `is_busy`: something waits for promises.
    pub(crate) fn heartbeats<W, R>(
        &mut self,
        context: &mut Context<W, R>,
        is_busy: bool,
        pace_of: impl Fn(ReplicaId) -> Pace,
        mut each: impl FnMut(Taken),
    ) {
        for (epoch, journal) in &mut self.by_epoch {
            let durable = context.consensus.core(*epoch).map_or(0, |core| core.status().durable);
            let readers = journal.schedule.take_due(context.now.mono_ns, durable, is_busy, &pace_of);
            if !readers.is_empty()
                && let Some(beat) = context.consensus.beat(context.now, *epoch)
            {
                each(Taken { epoch: *epoch, beat, readers, when_durable: 0 });
            }
        }
    }

    /// When the next heartbeat is due.
    pub(crate) fn deadline(&self) -> Option<u64> {
        self.by_epoch.values().filter_map(|journal| journal.schedule.deadline()).min()
    }

    /// From when some reader misses its heartbeat.
    pub(crate) fn late_ns(&self) -> Option<u64> {
        self.by_epoch.values().filter_map(|journal| journal.schedule.late_ns()).min()
    }

    pub(crate) fn stored(&mut self, cut: Timestamp) {
        self.stored = cut;
        self.trim_due_ns = 0;
    }

    /// Trims journals and votes up to the cut that enough members have stored. This must not wait for the next local
    /// checkpoint: a replica that keeps too many votes accepts no writes, and so makes no further checkpoint.
    pub(crate) fn trim<W, R>(&mut self, context: &mut Context<W, R>) {
        if !context.is_due(&mut self.trim_due_ns, context.timers.trim_ns) {
            return;
        }
        self.forget_caught_up(context);
        let is_extended = !self.catching_up.is_empty() && !context.mutates(CatchUpMutant::NeverExtends);
        for (&epoch, journal) in &mut self.by_epoch {
            let cut = context.consensus.trimmable(epoch).unwrap_or_default().min(self.stored);
            let base = if cut > journal.trimmed { context.consensus.base(epoch, cut) } else { None };
            // This comes first, or the trim would remove what is to be kept.
            journal.retain(context, is_extended);
            if let Some(base) = base {
                journal.trimmed = cut;
                context.emit(Effect::Trim { epoch, base });
                self.flush_due_ns = Some(context.now.mono_ns);
            }
        }
    }

    /// Forgets the members that have stopped making progress, and those that need no trimmed record any more.
    fn forget_caught_up<W, R>(&mut self, context: &Context<W, R>) {
        let core = context.consensus.core(context.membership.epoch);
        self.catching_up.retain(|member, reported_ns| {
            let is_behind = core.is_some_and(|core| core.stored_by(*member) < core.peer_base().cut);
            let kept_ns = if is_behind { context.timers.extension_ns } else { 2 * context.timers.notice_ns };
            context.now.mono_ns < *reported_ns + kept_ns
        });
    }

    pub(crate) fn trim_failed(&mut self, epoch: Epoch, now_ns: u64) {
        self.trim_due_ns = now_ns + TRIM_RETRY_NS;
        if let Some(journal) = self.by_epoch.get_mut(&epoch) {
            journal.trimmed = Timestamp::ZERO;
        }
    }
}

//! How far this replica is behind in the journals of the other members (`docs/internals/consensus.md`, "Lagging members").
//!
//! A member votes on a write only after it has read all earlier records of the coordinator's journal. So each writer
//! announces on the urgent lane how far a majority has read its journal. The *lag* of a reader is the age of the oldest
//! announcement that it has not reached. A delay that all readers share delays the announcements too, and is no lag.
//!
//! | file | purpose |
//! | --- | --- |
//! | `backlog.rs` | the announcements of one writer that this replica has not reached |
//! | `damper.rs` | when lag begins and ends to count, without flapping |
//! | `trend.rs` | whether records arrive more slowly than they are written |

mod backlog;
mod damper;
mod trend;

use std::collections::BTreeMap;

use types::versions::LOGIC_WITH_LAG;
use types::{Epoch, ReplicaId};

use self::backlog::Backlog;
use self::damper::Damper;
pub use self::trend::Rates;
use self::trend::Trend;
use crate::context::Context;
use crate::effect::Observation;
use crate::frame::{JournalProgress, Piece};
use crate::peers::Peers;
use crate::tail::len_of;

/// How far a replica is behind the majority of its group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lag {
    /// For how long a majority has had a record that this replica has not read. `None` if the cluster version does not
    /// measure it.
    pub age_ns: Option<u64>,
    /// Whether the replica counts as down because of its lag. This ends some time after it has caught up.
    pub is_lagging: bool,
    /// Whether it lags, and leaves its clients to a member that does not.
    pub is_excluded: bool,
    /// Whether it lags, and has not caught up yet.
    pub is_far_behind: bool,
    /// Present while it lags and records are written faster than they arrive, so that it cannot catch up.
    pub outpaced: Option<Rates>,
}

/// A rule about lag that a simulation removes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LagMutant {
    /// A member is ready however far it is behind.
    IgnoresLag,
    /// A member is compared with the writer, and not with the majority.
    ComparesWithWriter,
    /// The limit is no higher while the writer is overloaded.
    IgnoresOverload,
    /// A lagging member is not ready even if all others are behind too.
    ExcludesAll,
    /// A member returns as soon as it has caught up, however often it has relapsed.
    ReturnsAtOnce,
    /// The backlog of a writer that has died counts for ever.
    WaitsForDeadWriter,
    /// A member that no longer counts as lagging is ready without a quorum read.
    SkipsCatchUp,
    /// A member counts as outpaced even after the writes have ended.
    IgnoresTrend,
    /// A member that needs a state transfer stays ready.
    ReadyDuringTransfer,
    /// A member that wants a state for only a moment is not ready.
    NoTransferGrace,
}

/// Measures this replica's lag, and announces the progress of its own journal.
#[derive(Default)]
pub(crate) struct LagMeter {
    pub(crate) lag: Lag,
    pub(crate) mutant: Option<LagMutant>,
    /// The other members that have reported their progress.
    by_member: BTreeMap<ReplicaId, Member>,
    /// The highest position of the own journal that a majority has read. It stays when a member of that majority fails.
    delivered: (Epoch, u64),
    /// The bytes that this process has appended.
    written_len: u64,
    /// Since when writes have waited for admission here, and whether that counts as overload.
    blocked_ns: Option<u64>,
    is_overloaded: bool,
    damper: Damper,
    trend: Trend,
}

#[derive(Default)]
struct Member {
    backlog: Backlog,
    /// Its newest report.
    progress: JournalProgress,
    /// Whether the backlog is long enough for the member's journal to count in the trend.
    is_late: bool,
}

impl LagMeter {
    /// This replica has appended a record of this size.
    pub(crate) fn handle_append(&mut self, len: usize) {
        self.written_len += len as u64;
    }

    /// Notes whether writes wait for admission now.
    pub(crate) fn observe_admission<W, R>(&mut self, context: &Context<W, R>, is_blocked: bool) {
        let now_ns = context.now.mono_ns;
        self.blocked_ns = is_blocked.then(|| self.blocked_ns.unwrap_or(now_ns));
        self.is_overloaded = self.blocked_ns.is_some_and(|since_ns| now_ns >= since_ns + context.timers.grace_ns)
            && self.mutant != Some(LagMutant::IgnoresOverload);
    }

    pub(crate) fn handle_piece(&mut self, from: ReplicaId, piece: &Piece) {
        if self.by_member.get(&from).is_some_and(|member| member.is_late) {
            self.trend.received(piece.records.iter().map(len_of).sum::<usize>() as u64);
        }
    }

    pub(crate) fn handle_progress<W, R>(&mut self, context: &Context<W, R>, from: ReplicaId, new: JournalProgress) {
        if !context.membership.has(from) {
            return;
        }
        let member = self.by_member.entry(from).or_default();
        if member.is_late {
            // The counter begins at zero again when the writer restarts.
            self.trend.written(new.written_len.saturating_sub(member.progress.written_len));
        }
        member.backlog.announce(
            context.now.mono_ns,
            (new.epoch, new.delivered),
            new.is_overloaded,
            context.timers.lag_ns,
        );
        member.progress = new;
    }

    /// What the next probe tells a member.
    pub(crate) fn progress<W, R>(&self, context: &Context<W, R>, to: ReplicaId) -> Option<JournalProgress> {
        let epoch = context.membership.epoch;
        let core = context.consensus.core(epoch).filter(|_| context.membership.logic >= LOGIC_WITH_LAG)?;
        // A crash of the writer can take back what is not durable, and nobody would ever reach such a position.
        let (_, read) = core.read_of(to)?;
        let delivered = match self.delivered {
            _ if self.mutant == Some(LagMutant::ComparesWithWriter) => core.status().durable,
            (of, position) if of == epoch => position,
            _ => 0,
        };
        Some(JournalProgress {
            epoch,
            delivered,
            read,
            written_len: self.written_len,
            is_overloaded: self.is_overloaded,
            is_behind: self.by_member.values().any(|member| member.is_late),
        })
    }

    /// Measures the lag again. `is_reading`: this replica accepts the journals of its peers, and has a state for them.
    pub(crate) fn update<W, R>(&mut self, context: &mut Context<W, R>, peers: &Peers, is_reading: bool) {
        self.by_member.retain(|id, _| context.membership.has(*id) && context.is_member());
        self.advance_delivered(context);
        let (now_ns, limit_ns) = (context.now.mono_ns, context.timers.lag_ns);
        let (caught_up_ns, mut age_ns, mut blamed_ns) = (damper::caught_up_ns(limit_ns), 0, 0);
        for (id, member) in &mut self.by_member {
            // Nothing more arrives from a dead writer, or from one whose journal is rejected. Health reports both.
            let is_gone = member.backlog.is_silent(now_ns, limit_ns)
                || peers.by_id.get(id).is_some_and(|peer| peer.health.is_unreadable);
            let is_dropped = is_gone && self.mutant != Some(LagMutant::WaitsForDeadWriter);
            member.backlog.advance(|place| is_dropped || has_read(context, *id, place));
            member.is_late = member.backlog.age_ns() > caught_up_ns;
            age_ns = age_ns.max(member.backlog.age_ns());
            blamed_ns = blamed_ns.max(member.backlog.blamed_ns());
        }
        let late = self.by_member.iter().filter(|(_, member)| member.is_late && is_reading);
        context.consensus.set_backlogged(&late.map(|(id, _)| *id).collect::<Vec<_>>());
        let holds = self.mutant != Some(LagMutant::ReturnsAtOnce);
        let is_lagging =
            self.mutant != Some(LagMutant::IgnoresLag) && self.damper.update(now_ns, blamed_ns, limit_ns, holds);
        let is_far_behind = is_lagging && age_ns > caught_up_ns;
        let outpaced = self.trend.update(now_ns, is_far_behind, is_reading, self.mutant);
        let age_ns = (context.membership.logic >= LOGIC_WITH_LAG).then_some(age_ns);
        let is_excluded = is_lagging && (self.lag.is_excluded || self.has_substitute(context, peers));
        let before =
            core::mem::replace(&mut self.lag, Lag { age_ns, is_lagging, is_excluded, is_far_behind, outpaced });
        if (before.is_lagging, before.outpaced.is_some()) != (is_lagging, outpaced.is_some()) {
            context.observe(Observation::LagChanged(self.lag));
        }
    }

    /// Whether another member could serve this replica's clients. Two centres that share a narrow link each fall behind the other,
    /// while each commits with the arbiter.
    fn has_substitute<W, R>(&self, context: &Context<W, R>, peers: &Peers) -> bool {
        let can_serve = |(id, member): (&ReplicaId, &Member)| {
            let is_reachable = peers.by_id.get(id).is_some_and(|peer| peer.health.is_reachable());
            is_reachable && !member.progress.is_behind && !context.membership.is_arbiter(*id)
        };
        self.by_member.iter().any(can_serve) || self.mutant == Some(LagMutant::ExcludesAll)
    }

    fn advance_delivered<W, R>(&mut self, context: &Context<W, R>) {
        let epoch = context.membership.epoch;
        let Some(core) = context.consensus.core(epoch) else { return };
        let reports = self.by_member.values().map(|member| member.progress).filter(|report| report.epoch == epoch);
        let mut positions: Vec<u64> = reports.map(|report| report.read).collect();
        positions.sort_unstable();
        // The writer is one member of the majority.
        let last_of_majority = (context.membership.members.len() / 2).saturating_sub(1);
        if let Some(position) = positions.into_iter().nth_back(last_of_majority) {
            self.delivered = self.delivered.max((epoch, position.min(core.status().durable)));
        }
    }
}

/// Whether this replica has read a member's journal up to a position, or no longer needs to.
fn has_read<W, R>(context: &Context<W, R>, writer: ReplicaId, (epoch, position): (Epoch, u64)) -> bool {
    let is_past = epoch < context.membership.epoch;
    match context.consensus.core(epoch).and_then(|core| core.read_of(writer)) {
        Some((read, _)) => read >= position || (is_past && context.consensus.is_current()),
        None => is_past || position == 0,
    }
}

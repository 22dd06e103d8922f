//! Decides which leases this replica holds now: those of the zones that name it, less the paused ones, and none while it is
//! slow or an arbiter. Only latency depends on this.

use dace::SlowMutant;
use types::command::{Holders, PutZone};
use types::versions::LOGIC_WITH_LEASE_RELEASE;
use types::{CommandId, Epoch};

use crate::context::Context;
use crate::echo::RoundTrips;
use crate::effect::Observation;
use crate::lease_pause::Pause;
use crate::leases::{Holding, LeaseChanges, Leases};

/// How long a pause, or its end, waits for the previous change to be granted. Each change requests a new lease, so changes
/// that followed each other within a round trip would leave all zones without one.
const CHANGE_TIMEOUT_NS: u64 = 1_000_000_000;

#[derive(Default)]
pub(crate) struct Holder {
    /// In byte order.
    zones: Vec<PutZone>,
    planned: Vec<Planned>,
    /// Whether any member may pause a lease, and therefore needs this replica's round trips.
    pub(crate) has_planned_leases: bool,
    /// What a read costs without a lease: the round trip to the nearest majority.
    pub(crate) quorum_read_ns: u64,
    pub(crate) mutant: Option<SlowMutant>,
    is_retired: bool,
    is_slow: bool,
    /// When the core was last told which leases to hold.
    applied_ns: u64,
}

/// A zone whose lease the autopilot has given to this replica.
struct Planned {
    /// Its position among the zones.
    index: usize,
    /// Its keys without those of narrower zones, as a set of key ranges.
    keys: Vec<u8>,
    pause: Pause,
    /// Whether the requested lease leaves the zone out.
    is_left_out: bool,
}

impl Holder {
    /// Replaces the zones. The leases of those that pass `is_planned` may be paused.
    pub(crate) fn set_zones<W, R>(
        &mut self,
        context: &mut Context<W, R>,
        leases: &Leases,
        zones: Vec<PutZone>,
        is_planned: &dyn Fn(&str) -> bool,
    ) {
        let may_pause = |zone: &PutZone| releases(context) && zone.holders != Holders::Nobody && is_planned(&zone.zone);
        let plan = |(index, zone): (usize, &PutZone)| {
            let keys = catalog::zone::set(zones.iter().map(|other| (other.zone.as_str(), other.zone == zone.zone)))?;
            let known = self.planned.iter().find(|known| self.zones[known.index].zone == zone.zone);
            let pause = known.map_or_else(|| Pause::new(context.now.mono_ns), |known| known.pause);
            Some(Planned { index, keys, pause, is_left_out: false })
        };
        let own = zones.iter().enumerate().filter(|(_, zone)| zone.holders.has(context.replica) && may_pause(zone));
        self.planned = own.filter_map(plan).collect();
        self.has_planned_leases = zones.iter().any(may_pause);
        self.zones = zones;
        self.apply(context, leases);
    }

    /// Gives up all leases for good.
    pub(crate) fn retire<W, R>(&mut self, context: &mut Context<W, R>, leases: &Leases) {
        self.is_retired = true;
        self.apply(context, leases);
    }

    /// This replica has voted on another member's command.
    pub(crate) fn handle_vote<W, R>(
        &mut self,
        context: &Context<W, R>,
        round_trips: &RoundTrips,
        (epoch, id): (Epoch, CommandId),
    ) {
        if self.planned.is_empty() || self.mutant == Some(SlowMutant::NeverPauses) {
            return;
        }
        let delay_ns = round_trips.beyond_majority_ns(&context.membership, id.replica, context.replica);
        let core = context.consensus.core(epoch).filter(|_| delay_ns >= Pause::DELAY_NS_MIN);
        let Some(summary) = core.and_then(|core| core.summary_of(id)) else { return };
        for planned in self.planned.iter_mut().filter(|planned| catalog::zone::touches(&planned.keys, summary)) {
            planned.pause.handle_write(delay_ns);
        }
    }

    /// Runs before the flush of each turn, so that a release shares the flush of the vote that caused it.
    pub(crate) fn update<W, R>(&mut self, context: &mut Context<W, R>, leases: &Leases, is_slow: bool) {
        let is_slow = is_slow && !matches!(self.mutant, Some(SlowMutant::KeepsAsking | SlowMutant::GrantsToSlow));
        let was_slow = core::mem::replace(&mut self.is_slow, is_slow);
        if self.zones.is_empty() {
            return;
        }
        let (table, now_ns) = (leases.table(), context.now.mono_ns);
        let is_granted = table.is_granted(now_ns);
        for Planned { index, pause, is_left_out, .. } in &mut self.planned {
            pause.update(now_ns, table.take_reads(*index), self.quorum_read_ns, is_granted && !*is_left_out);
            if self.mutant == Some(SlowMutant::NoPauseBackoff) {
                pause.backoff = 0;
            }
        }
        if is_granted && table.has_replaced() && releases(context) {
            for zone in leases.drop_replaced() {
                context.consensus.drop_lease(context.now, &zone);
            }
        }
        let is_outdated = self.planned.iter().any(|planned| planned.is_left_out != planned.pause.is_paused());
        let may_change = is_granted || now_ns.saturating_sub(self.applied_ns) > CHANGE_TIMEOUT_NS;
        if is_slow != was_slow || (is_outdated && may_change) {
            self.apply(context, leases);
        }
    }

    /// Requests the leases that this replica should hold, and gives up the others.
    fn apply<W, R>(&mut self, context: &mut Context<W, R>, leases: &Leases) {
        let mut zones = self.zones.clone();
        for planned in &mut self.planned {
            planned.is_left_out = planned.pause.is_paused();
            if planned.is_left_out {
                zones[planned.index].holders = Holders::Nobody;
            }
        }
        let holding = if self.is_retired || self.is_slow || context.membership.is_arbiter(context.replica) {
            Holding::Nothing
        } else if context.membership.logic >= catalog::LOGIC_WITH_RANGE_SETS {
            Holding::Combined(context.replica)
        } else {
            Holding::Separate(context.replica)
        };
        self.applied_ns = context.now.mono_ns;
        let LeaseChanges { requested, expiring, dropped } = leases.set_zones(zones, holding, context.now.mono_ns);
        for zone in dropped {
            context.consensus.drop_lease(context.now, &zone);
        }
        for zone in expiring {
            context.consensus.let_lease_expire(context.now, &zone);
        }
        for zone in requested {
            if let Err(error) = context.consensus.want_lease(context.now, &zone, context.entropy.salt()) {
                context.observe(Observation::LeaseRefused { zone, error });
            }
        }
    }
}

/// Whether the grantors learn of a dropped lease.
fn releases<W, R>(context: &Context<W, R>) -> bool {
    context.membership.logic >= LOGIC_WITH_LEASE_RELEASE
}

//! Runs the production autopilot, or a hostile one, under all faults. Both also vary the lease term, make members hand
//! back their leases, and freeze holders as a hypervisor would.
//!
//! A run is far shorter than the autopilot's time scales. So a round stands for a second whatever its length, and the
//! reported round trips are scaled to those between continents.

use autopilot::{Access, Change, Follower, Observer, Pilot, Placement, Plan, Report, Response, Round};
use dace::Zone;
use driver::TuningLimits;
use types::command::{Autopilot, Decision, DecisionReason};
use types::{Now, Op, ReplicaId};

use super::check::{Ask, Checked};
use super::client::STABLE_BUCKET;
use super::event::{Event, Turn};
use super::queue::MS;
use super::world::{Phase, World};
use super::{Drift, Options, Piloting};
use crate::random::Random;

/// Rounds in a storm.
const ROUNDS: u64 = 30;
/// The key that is written while a holder is frozen, and read there afterwards.
const PROBED_KEY: &str = "k0";
/// Twice the smallest jump of the wall clock that the driver notices. Shorter freezes are outside the assumptions.
const FREEZE_NS_MIN: u64 = 100 * MS;

/// The autopilot's part of a run. Its random numbers are its own, so that other runs do not depend on it.
pub(crate) struct Flight {
    random: Random,
    rounds: u64,
    /// The two plans between which a hostile autopilot oscillates.
    plans: [Plan; 2],
}

impl Flight {
    pub(crate) fn new(options: &Options) -> Self {
        Self { random: Random::new(options.seed, "group autopilot"), rounds: 0, plans: Default::default() }
    }
}

/// The autopilot's part of a process.
#[derive(Default)]
pub(crate) struct Cockpit {
    observer: Observer,
    follower: Follower,
    pilot: Option<Pilot>,
    /// Changes that wait for the operation that records them, and the round in which they were made.
    recording: Option<(usize, Vec<Change>, u64)>,
    /// The zones that the plan has made this member want.
    wanted: Vec<Zone>,
}

impl World {
    /// The storm begins.
    pub(crate) fn begin_autopilot(&mut self) {
        if self.options.autopilot.is_some() {
            self.queue.after(0, Event::Autopilot);
        }
    }

    /// Whether the storm has to go on for the autopilot's sake.
    pub(crate) fn is_autopilot_due(&self) -> bool {
        self.options.autopilot.is_some() && self.flight.rounds < ROUNDS
    }

    /// A client's request reaches a member, which counts it. Returns the member that coordinates it.
    pub(crate) fn route(&mut self, at: usize, ask: &Ask) -> usize {
        let Some(cockpit) = self.machines[at].life.as_ref().map(|life| &life.cockpit) else { return at };
        let (access, (bucket, key)) = match ask {
            Ask::Get { bucket, key } => (Access::Read, (bucket.as_str(), key.as_str())),
            Ask::List { bucket, .. } => (Access::Read, (bucket.as_str(), "")),
            Ask::Write(command) => (Access::Write, command.op.first_key().unwrap_or_default()),
        };
        cockpit.observer.count(access, bucket, key);
        let placements = &cockpit.follower.plan().placements;
        let placed = placements.iter().rfind(|placed| catalog::zone::holds_key(placed.prefix.as_bytes(), bucket, key));
        let home = placed.and_then(|placed| placed.home).filter(|_| access == Access::Write).map(|id| self.index(id));
        let home = home.filter(|home| self.machines[*home].is_awake() && self.hears(at, *home));
        self.coverage.writes_forwarded += u64::from(home.is_some_and(|home| home != at));
        home.unwrap_or(at)
    }

    pub(crate) fn autopilot_round(&mut self) -> Checked {
        if self.phase != Phase::Storm {
            return Ok(());
        }
        self.flight.rounds += 1;
        self.queue.after(self.plan.storm / ROUNDS, Event::Autopilot);
        if self.is_hushed() {
            return Ok(());
        }
        for at in 0..self.machines.len() {
            if !self.machines[at].is_awake() {
                continue;
            }
            self.vary_term(at);
            if self.options.autopilot == Some(Piloting::Real) {
                self.pilot(at)?;
                if self.life(at).is_some_and(|life| life.cockpit.follower.tick(true)) {
                    self.follow_plan(at, None)?;
                }
            }
        }
        if self.options.autopilot == Some(Piloting::Hostile) {
            self.hostile_round()?;
        }
        let at = self.flight.random.index(self.machines.len());
        match self.flight.random.below(30) {
            0 if self.machines[at].is_awake() => {
                let clock = self.clock(at);
                self.coverage.leases_handed_back += u64::from(self.holds_a_lease(at));
                self.life(at).into_iter().for_each(|life| _ = life.driver.release_leases(clock));
                self.end_turn(at)
            }
            1..5 if !self.options.is_calm => self.freeze_a_holder(),
            _ => Ok(()),
        }
    }

    /// The real autopilot tunes the timeouts, within limits that fit this run. The hostile one picks any term.
    fn vary_term(&mut self, at: usize) {
        let (plan, term_ns) = (&self.plan, self.leases.term_ns());
        let around = |ns: u64| (ns, 2 * ns);
        let limits = TuningLimits {
            lease_term_ns: (term_ns / 2, 2 * term_ns),
            give_up_ns: around(plan.calm_give_up),
            recover_ns: around(plan.calm_recover),
            fetch_ns: around(plan.fetch),
            read_ns: around(plan.read),
        };
        let (any_term_ns, piloting) = (term_ns / 8 + self.flight.random.below(2 * term_ns), self.options.autopilot);
        match (self.life(at), piloting) {
            (Some(life), Some(Piloting::Real)) => life.driver.set_tuning(Some(limits)),
            (Some(life), _) => life.driver.consensus_mut().set_lease_term(any_term_ns),
            (None, _) => {}
        }
    }

    /// Runs a round at a member that takes itself for the pilot. Under faults, several do.
    fn pilot(&mut self, at: usize) -> Checked {
        let (own, round, seed) = (self.replica(at), self.flight.rounds, self.flight.random.word());
        let Some(life) = self.machines[at].life.as_mut() else { return Ok(()) };
        let health = life.driver.peer_health();
        let is_alive =
            |id: &&ReplicaId| **id == own || health.iter().any(|peer| peer.replica == **id && !peer.is_suspected);
        let membership = life.consensus().newest().filter(|newest| newest.members.iter().find(is_alive) == Some(&own));
        let Some(membership) = membership.filter(|_| life.observed.readiness.is_ready()).cloned() else {
            (life.cockpit.pilot, life.cockpit.recording) = (None, None);
            return Ok(());
        };
        let pilot = life.cockpit.pilot.get_or_insert_with(|| Pilot::new(seed));
        if let Some((operation, changes, since)) = life.cockpit.recording.take() {
            if self.judge.history.operations[operation].outcome.is_some() {
                pilot.apply(&changes);
                self.coverage.autopilot_decisions += changes.len() as u64;
            } else if round < since + 3 {
                life.cockpit.recording = Some((operation, changes, since));
                return Ok(());
            }
        }
        let plan = pilot.plan();
        let mut reports = Vec::new();
        for member in &membership.members {
            reports.extend(self.poll(at, self.index(*member), plan.as_ref()).map(|report| (*member, report)));
        }
        let Some(pilot) = self.life(at).and_then(|life| life.cockpit.pilot.as_mut()) else { return Ok(()) };
        let (members, faults) = (&membership.members, membership.f);
        let has_exceptions = membership.logic >= catalog::LOGIC_WITH_RANGE_SETS;
        let changes =
            pilot.decide(Round { has_exceptions, members, faults, reports, manual: &[], time_ms: round * 1000 }, || 0);
        if changes.is_empty() {
            return Ok(());
        }
        let operation = self.record(at, changes.iter().map(|change| change.decision.clone()).collect())?;
        self.life(at).into_iter().for_each(|life| life.cockpit.recording = Some((operation, changes.clone(), round)));
        Ok(())
    }

    fn poll(&mut self, pilot: usize, at: usize, plan: Option<&Plan>) -> Option<Report> {
        let is_lost = self.flight.random.below(1000) < self.net.loss;
        if at != pilot && (is_lost || !self.machines[at].is_awake() || !self.hears(pilot, at) || !self.hears(at, pilot))
        {
            return None;
        }
        self.send_plan(pilot, at, plan.cloned());
        let scaled_us =
            |peer: usize| u32::try_from(self.net.delay(at, peer) * 250_000 / self.net.longest()).unwrap_or(0);
        let round_trips_us = (0..self.machines.len()).map(|peer| (self.replica(peer), scaled_us(peer))).collect();
        let cockpit = &self.machines[at].life.as_ref()?.cockpit;
        let mut report = cockpit.observer.take(self.flight.rounds * 1000 * MS, cockpit.follower.plan());
        // As a node does, the pilot ignores buckets that do not exist.
        let rows = &self.machines[pilot].life.as_ref()?.live;
        let exists = |bucket: &str| matches!(catalog::query::bucket(rows, bucket), Ok(Some(_)));
        report.prefixes.retain(|counts| counts.prefix.split('/').next().is_some_and(exists));
        let plan = plan.is_none().then(|| cockpit.follower.plan().clone());
        let response = |peer: &driver::PeerHealth| Response {
            member: peer.replica,
            delay_us: u32::try_from(peer.measure.delay_ns / 1000).unwrap_or(u32::MAX),
            is_slow: peer.measure.is_slow(),
        };
        let responses = Some(self.machines[at].life.as_ref()?.driver.peer_health().iter().map(response).collect());
        Some(Report { round_trips_us, may_hold: true, plan, responses, ..report })
    }

    /// Plans may overtake each other.
    fn send_plan(&mut self, from: usize, to: usize, plan: Option<Plan>) {
        let delay = self.net.delay(from, to) * (1 + self.flight.random.below(4));
        self.turn_after(to, delay, Turn::Plan(plan));
    }

    fn record(&mut self, at: usize, decisions: Vec<Decision>) -> Result<usize, Box<super::Violation>> {
        let ask = self.mix.write("", Op::Autopilot(Autopilot::Record(decisions)));
        self.visitor(at, ask)
    }

    /// A plan arrives at a member.
    pub(crate) fn follow_plan(&mut self, at: usize, plan: Option<Plan>) -> Checked {
        let (own, is_storm) = (self.replica(at), self.phase == Phase::Storm);
        let Some(cockpit) = self.life(at).map(|life| &mut life.cockpit).filter(|_| is_storm) else { return Ok(()) };
        if plan.is_some() {
            cockpit.follower.follow(plan);
        }
        let (held, others): (Vec<_>, Vec<_>) =
            cockpit.follower.zones(&[]).into_iter().partition(|it| it.holders.has(own));
        let wanted: Vec<Zone> = held.into_iter().map(|zone| Zone(zone.zone.into())).collect();
        let before = core::mem::replace(&mut cockpit.wanted, wanted.clone());
        let excepted: Vec<String> = others.into_iter().map(|zone| zone.zone).collect();
        if core::mem::replace(&mut self.leases.excepted[at], excepted) != self.leases.excepted[at] {
            self.tell_zones(at)?;
        }
        before.iter().filter(|zone| !wanted.contains(zone)).try_for_each(|zone| self.unwant_zone(at, zone))?;
        for zone in wanted.iter().filter(|zone| !before.contains(zone)) {
            self.coverage.autopilot_leases += 1;
            self.want_zone(at, zone)?;
        }
        Ok(())
    }

    /// Oscillates between two random plans, and tells some members the other one, or nothing.
    fn hostile_round(&mut self) -> Checked {
        let count = self.machines.len();
        let ids: Vec<ReplicaId> = (0..count).map(|at| self.replica(at)).collect();
        let Flight { random, plans, rounds } = &mut self.flight;
        let current = (*rounds % 2) as usize;
        if *rounds <= 2 || random.one_in(4) {
            let prefixes = ["", "stable/", "wilderness/"].into_iter().skip(usize::from(random.one_in(2)));
            let placement = |prefix: &str| Placement {
                prefix: prefix.to_owned(),
                range: random.word(),
                holders: ids.iter().copied().filter(|_| random.one_in(2)).collect(),
                home: random.one_in(2).then(|| *random.pick(&ids)),
            };
            plans[current] = Plan { placements: prefixes.map(placement).collect() };
        }
        let from = random.index(count);
        for to in 0..count {
            match self.flight.random.below(6) {
                0 => {}
                1 => self.send_plan(from, to, Some(self.flight.plans[1 - current].clone())),
                _ => self.send_plan(from, to, Some(self.flight.plans[current].clone())),
            }
        }
        let decision = |placed: &Placement| Decision {
            bucket: placed.prefix.trim_end_matches('/').to_owned(),
            range: placed.range,
            holders: placed.holders.clone(),
            home: placed.home,
            reason: DecisionReason::Load,
            before_us: 0,
            after_us: 0,
            model: None,
        };
        let decisions: Vec<Decision> =
            self.flight.plans[current].placements.iter().filter(|it| !it.prefix.is_empty()).map(decision).collect();
        if self.machines[from].is_awake() && !decisions.is_empty() {
            self.coverage.autopilot_decisions += decisions.len() as u64;
            self.record(from, decisions)?;
        }
        Ok(())
    }

    /// Stops a holder and its monotonic clock for longer than its lease, while another member writes a leased key.
    fn freeze_a_holder(&mut self) -> Checked {
        let contains = |zone: &[u8]| catalog::zone::holds_key(zone, STABLE_BUCKET, PROBED_KEY);
        let is_holder = |at: &usize| {
            let life = self.machines[*at].life.as_ref().filter(|_| self.machines[*at].is_awake());
            life.is_some_and(|life| life.leases.held(contains, self.clock(*at).mono_ns).is_some())
        };
        let is_free = self.leases.siege.is_none() && self.machines.iter().all(|machine| machine.frozen.is_none());
        let Some(at) = (0..self.machines.len()).find(is_holder).filter(|_| is_free) else { return Ok(()) };
        self.end_turn(at)?;
        if !self.machines[at].is_awake() {
            return Ok(());
        }
        let trip = 2 * self.net.longest() + 3 * self.plan.flush.1;
        let thaw = self.queue.now() + 2 * self.leases.term_ns() + 6 * trip + 2 * FREEZE_NS_MIN;
        self.trace.say(self.queue.now(), || format!("r{at} is frozen", at = at + 1));
        self.machines[at].frozen = Some(self.clock(at));
        self.machines[at].is_paused = true;
        // Its connections time out meanwhile, so it does not learn of the write at once.
        (0..self.machines.len()).filter(|peer| *peer != at).for_each(|peer| self.net.cut(peer, at, thaw + trip));
        self.queue.at(thaw, Event::Resume { at, life: self.machines[at].lives });
        let is_writer =
            |other: &usize| self.machines[*other].is_awake() && self.reconf.newest().has(self.replica(*other));
        let Some(writer) = (0..self.machines.len()).find(is_writer) else { return Ok(()) };
        let write = self.mix.overwrite(STABLE_BUCKET, PROBED_KEY);
        self.visitor(writer, write).map(drop)
    }

    /// A paused process is about to continue. If it was frozen, its monotonic clock has lost the time in between, and a
    /// client reads there before anything else happens.
    pub(crate) fn thaw(&mut self, at: usize) -> Checked {
        let Some(frozen) = self.machines[at].frozen.take() else { return Ok(()) };
        let Now { wall_ns, .. } = self.clock(at);
        // A wall clock that was set back by as much as the freeze lasted shows nothing.
        if wall_ns.abs_diff(frozen.wall_ns) < FREEZE_NS_MIN {
            return Ok(());
        }
        self.coverage.holders_frozen += 1;
        let clock = &mut self.machines[at].clock;
        clock.stand_still(self.queue.now(), frozen.mono_ns);
        if self.options.drift == Drift::UnseenFreeze {
            clock.jump(frozen.wall_ns.cast_signed() - wall_ns.cast_signed());
        }
        self.visitor(at, Ask::Get { bucket: STABLE_BUCKET.to_owned(), key: PROBED_KEY.to_owned() }).map(drop)
    }
}

//! Leases in the world: zones that overlap, a policy that moves them at random and against all sense, clocks at the edge
//! of what leases allow (and, when it is asked for, beyond it), faults that aim at holders, and reads under a lease.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use dace::{Core, LeaseTiming, Zone};
use driver::leases::{CatalogZones, Lease};
use types::Slot;
use types::command::{Holders, PutZone};

use super::check::{Ask, Checked};
use super::client::{self, Client};
use super::defect::Defect;
use super::event::Event;
use super::machine::Asker;
use super::plan::{Fault, Plan};
use super::queue::MS;
use super::siege::Siege;
use super::world::{Phase, World};
use super::{Drift, Options};
use crate::random::Random;

/// Zones that may be wanted: everything, buckets, parts of them, single keys.
const ZONES: [&str; 8] = ["", "st", "stable/", "stable/k", "stable/k0", "stable/k1", "wilderness/", "wilderness/k"];
/// Ranges that may be exceptions from the zones around them.
const EXCEPTIONS: [&str; 5] = ["stable/", "stable/k0", "stable/k1", "stable/k2", "wilderness/"];
/// The first zones, which hold many keys.
const WIDE: usize = 4;
/// Parts per billion in a part per million.
const PPB: i64 = 1000;
/// Beyond the bound one clock runs at half its rate.
const BEYOND_PPB: i64 = -500_000_000;

/// What a run has to do with leases: drawn apart from everything else, so that a run without them is what it was
/// before there were any.
pub(crate) struct Leases {
    pub(crate) random: Random,
    /// Whether anybody wants any.
    pub(crate) is_on: bool,
    /// Whether the zones count as the autopilot's, whose leases a holder may pause.
    pub(super) is_planned: bool,
    timing: LeaseTiming,
    zones: Vec<Zone>,
    /// Mean time between two changes of mind, in ns.
    gap: u64,
    /// Who starts again wants again what it wanted before.
    is_stubborn: bool,
    /// They are wanted to the end, and not only in the storm.
    is_lasting: bool,
    /// Of 8 reads of one key under a lease, how many do without the loop.
    pub(crate) beside: u64,
    /// Clients that only read, and how long each thinks between an answer and the next ask, in ns.
    readers: usize,
    think: u64,
    /// They, and the guests of sieges, among the clients.
    pub(crate) reading: Range<usize>,
    pub(crate) guests: Range<usize>,
    pub(crate) siege: Option<Siege>,
    /// Steps that sieges have taken.
    pub(crate) siege_steps: u64,
    /// Of 8 changes of mind, how many begin a siege.
    sieges: u64,
    /// Clocks run at the edge of the bound, and not somewhere within.
    is_at_edge: bool,
    /// Whose clock runs at half its rate, beyond the bound.
    slow: Option<usize>,
    /// By machine.
    pub(super) wanted: Vec<BTreeSet<Zone>>,
    /// By machine: the ranges that it leaves out, unless they are wanted themselves.
    pub(crate) excepted: Vec<Vec<String>>,
    /// Draws new exceptions whenever a machine's zones change. `None` in runs without them.
    pub(super) exceptions: Option<Random>,
}

impl Leases {
    pub(crate) fn new(options: &Options, plan: &Plan, nodes: usize) -> Self {
        let mut random = Random::new(options.seed, "group leases");
        let drift = options.drift;
        let is_on = random.one_in(2) || options.is_leased || options.autopilot.is_some();
        let longest = plan.delays.iter().flatten().copied().max().unwrap_or(MS);
        let trip = 2 * longest + 3 * plan.flush.1;
        let term_ns = trip * *random.pick(&[2, 4, 12, 30, 30]) + 10 * MS;
        let rate_error_ppm = *random.pick(&[1000, 20_000, 100_000, 100_000]);
        let (first, more) = (random.index(WIDE), random.index(4));
        let others = (0..more).map(|_| random.index(ZONES.len()));
        let zones: Vec<usize> = core::iter::once(first).chain(others).collect();
        let zones = zones.into_iter().map(|zone| Zone(Bytes::from_static(ZONES[zone].as_bytes()))).collect();
        let mut exceptions = Random::new(options.seed, "group lease exceptions");
        let has_exceptions = exceptions.one_in(2) && options.autopilot.is_none() && !options.is_calm;
        let leases = Self {
            excepted: vec![Vec::new(); nodes],
            exceptions: has_exceptions.then_some(exceptions),
            is_on,
            is_planned: options.autopilot.is_some(),
            timing: LeaseTiming { term_ns, rate_error_ppm },
            zones,
            gap: term_ns * *random.pick(&[1, 2, 6]) / 2,
            is_stubborn: !random.one_in(3),
            is_lasting: random.one_in(2),
            beside: *random.pick(&[0, 4, 7]),
            readers: 1 + random.index(4),
            think: plan.storm / 200,
            reading: 0..0,
            guests: 0..0,
            siege: None,
            siege_steps: 0,
            sieges: *random.pick(&[1, 3, 5]),
            is_at_edge: random.one_in(2),
            slow: (drift == Drift::Beyond).then(|| random.index(options.nodes)),
            wanted: vec![BTreeSet::new(); nodes],
            random,
        };
        if options.plot.is_some() { leases.directed(trip) } else { leases }
    }

    /// One siege follows the other, in a bucket that always exists, and a term is long enough for a whole plot.
    fn directed(self, trip: u64) -> Self {
        Self {
            is_on: true,
            timing: LeaseTiming { term_ns: 30 * trip, ..self.timing },
            zones: vec![Zone(format!("{}/", client::STABLE_BUCKET).into())],
            exceptions: None,
            gap: 4 * trip,
            sieges: 8,
            readers: 1,
            ..self
        }
    }

    /// Makes a core that starts ready for them.
    pub(crate) fn set_up(&self) -> impl Fn(&mut Core) + Send + Sync + use<> {
        let timing = self.is_on.then_some(self.timing);
        move |core| {
            core.set_zones(Arc::new(CatalogZones));
            if let Some(timing) = timing {
                core.set_lease_timing(timing);
                core.publish_pending();
            }
        }
    }

    /// One of the zones of this run.
    pub(crate) fn any_zone(&mut self) -> Zone {
        self.random.pick(&self.zones).clone()
    }

    /// How long a grant runs, in ns.
    pub(crate) fn term_ns(&self) -> u64 {
        self.timing.term_ns
    }

    /// How wrong a clock may run, in parts per billion; `None` where one runs more wrong than that.
    pub(crate) fn bound_ppb(&self) -> Option<i64> {
        let bound = i64::try_from(self.timing.rate_error_ppm).expect("less than a million") * PPB;
        self.slow.is_none().then_some(bound)
    }

    /// The rate at which an oscillator runs from now on, as its error in parts per billion.
    fn rate_ppb(&mut self, at: usize) -> i64 {
        let bound = i64::try_from(self.timing.rate_error_ppm).expect("less than a million") * PPB;
        if self.slow == Some(at) {
            return BEYOND_PPB;
        }
        match self.random.below(4) {
            0 if self.is_at_edge => -bound,
            1 if self.is_at_edge => bound,
            _ => i64::try_from(self.random.below(2 * bound.unsigned_abs() + 1)).expect("small") - bound,
        }
    }

    /// A length of time during which a thread beside the loop does nothing: mostly none to speak of.
    pub(crate) fn stall(&mut self, is_slow: bool) -> u64 {
        match self.random.below(8) {
            0..4 if is_slow => self.random.below(2 * self.timing.term_ns),
            0 => self.random.below(2 * self.timing.term_ns),
            1 => self.random.below(4 * MS),
            _ => self.random.below(MS / 20),
        }
    }
}

impl World {
    /// Clocks at the edge, before anything else.
    pub(crate) fn skew_clocks(&mut self) {
        if self.leases.is_on {
            for (at, machine) in self.machines.iter_mut().enumerate() {
                machine.clock.drift(0, self.leases.rate_ppb(at));
                machine.clock.keep_wall();
            }
        }
    }

    /// The error of an oscillator that changes its rate, in parts per billion; `usual` where nobody wants a lease.
    pub(crate) fn drifts_to(&mut self, at: usize, usual: i64) -> i64 {
        if self.leases.is_on { self.leases.rate_ppb(at) } else { usual }
    }

    /// The storm begins: zones are wanted.
    pub(crate) fn begin_leases(&mut self) -> Checked {
        if !self.leases.is_on {
            return Ok(());
        }
        // In half of the runs with an autopilot, nobody else wants a zone.
        if self.options.autopilot.is_some() && self.leases.random.one_in(2) {
            self.begin_readers();
            return Ok(());
        }
        for at in 0..self.machines.len() {
            for zone in self.leases.zones.clone() {
                if self.leases.random.one_in(2) {
                    self.want_zone(at, &zone)?;
                }
            }
        }
        self.begin_readers();
        self.begin_guests();
        let first = self.leases.random.below(self.leases.gap);
        self.queue.after(first, Event::Leases);
        Ok(())
    }

    /// Clients that only read, and that ask holders.
    fn begin_readers(&mut self) {
        let first = self.clients.len();
        self.leases.reading = first..first + self.leases.readers;
        for _ in 0..self.leases.readers {
            let home = self.leases.random.index(self.machines.len());
            self.clients.push(Client { home, waiting: None, retries: None, turn: 0, answers: 0 });
            self.turn_client(self.clients.len() - 1, self.leases.think);
        }
    }

    /// How long a client thinks between an answer and the next ask.
    pub(crate) fn think(&self, client: usize) -> u64 {
        if self.leases.reading.contains(&client) {
            self.leases.think
        } else if self.options.autopilot.is_some() {
            // Spreads the operations over the autopilot's rounds.
            self.plan.storm * self.plan.clients as u64 / self.plan.operations
        } else {
            self.plan.think
        }
    }

    /// A client that only reads asks for something, of whoever may hold a lease of it.
    pub(crate) fn reader_turn(&mut self, client: usize) -> Checked {
        let home = self.clients[client].home;
        let ask = self.mix.read(home);
        let is_open = |at: &usize| self.machines[*at].is_awake() && !self.machines[*at].is_rolled_back;
        let wants = |at: &usize| self.leases.wanted[*at].iter().any(|zone| holds(zone, &ask));
        // The autopilot grants leases where the readers are.
        let is_asked = |at: &usize| wants(at) || (*at == home && self.options.autopilot.is_some());
        let machines: Vec<usize> = (0..self.machines.len()).filter(|at| is_open(at) && is_asked(at)).collect();
        if machines.is_empty() {
            self.turn_client(client, self.leases.think);
            return Ok(());
        }
        let machine = if machines.contains(&home) { home } else { *self.leases.random.pick(&machines) };
        let (machine, slots) = (self.route(machine, &ask), client::slots(&ask));
        let operation = self.judge.history.begin(self.queue.now(), ask, slots);
        self.ask(client, machine, operation)
    }

    /// All is mended: nobody changes their mind any more, and some want nothing at all.
    pub(crate) fn end_leases(&mut self) -> Checked {
        // Waiting for a clock that was set ahead by an hour is dull enough.
        if self.leases.is_lasting && self.ahead_ns() < 2_000 * MS {
            return Ok(());
        }
        for at in 0..self.machines.len() {
            for zone in self.leases.wanted[at].clone() {
                self.unwant_zone(at, &zone)?;
            }
        }
        Ok(())
    }

    /// The policy changes its mind.
    pub(crate) fn change_mind(&mut self) -> Checked {
        if self.phase != Phase::Storm {
            return Ok(());
        }
        let next = 1 + self.leases.random.below(2 * self.leases.gap);
        self.queue.after(next, Event::Leases);
        if self.is_hushed() {
            return Ok(());
        }
        let leases = &mut self.leases;
        let at = leases.random.index(self.machines.len());
        let other = leases.random.index(self.machines.len());
        let zone = leases.random.pick(&leases.zones).clone();
        if leases.random.below(8) < leases.sieges {
            let holds = |at: &usize| self.machines[*at].is_awake() && self.holds(*at, &zone);
            let holders: Vec<usize> = (0..self.machines.len()).filter(holds).collect();
            let is_new = holders.is_empty() || self.leases.random.one_in(4);
            let at = if is_new { at } else { *self.leases.random.pick(&holders) };
            let at = self.leases.slow.unwrap_or(at);
            return self.besiege(at, &zone);
        }
        match leases.random.below(8) {
            0..3 => self.want_zone(at, &zone),
            3 => self.unwant_zone(at, &zone),
            // From whoever holds it to another one, at once.
            4..6 => {
                let held = (0..self.machines.len()).find(|holder| self.leases.wanted[*holder].contains(&zone));
                held.map_or(Ok(()), |holder| self.unwant_zone(holder, &zone))?;
                self.want_zone(other, &zone)
            }
            6 => (0..self.machines.len()).try_for_each(|at| self.want_zone(at, &zone)),
            // Given up and wanted again: a new request while the old grants run.
            _ => self.unwant_zone(at, &zone).and_then(|()| self.want_zone(at, &zone)),
        }
    }

    pub(crate) fn want_zone(&mut self, at: usize, zone: &Zone) -> Checked {
        self.coverage.leases_wanted += u64::from(self.leases.wanted[at].insert(zone.clone()));
        self.zones_changed(at)
    }

    pub(crate) fn unwant_zone(&mut self, at: usize, zone: &Zone) -> Checked {
        self.coverage.leases_dropped += u64::from(self.leases.wanted[at].remove(zone));
        self.zones_changed(at)
    }

    fn zones_changed(&mut self, at: usize) -> Checked {
        if let Some(random) = &mut self.leases.exceptions {
            self.leases.excepted[at] = EXCEPTIONS.into_iter().filter(|_| random.one_in(5)).map(str::to_owned).collect();
        }
        self.tell_zones(at)
    }

    /// On a node, zones are rows of the state. Here each machine has zones of its own, which change without a command.
    pub(super) fn tell_zones(&mut self, at: usize) -> Checked {
        let now = self.queue.now();
        self.trace.mark(&[16, now, at as u64]);
        self.trace
            .say(now, || format!("r{} wants {:?} but {:?}", at + 1, self.leases.wanted[at], self.leases.excepted[at]));
        self.life(at).into_iter().for_each(|life| life.driver.handle_zones_changed());
        if self.machines[at].is_awake() { self.end_turn(at) } else { Ok(()) }
    }

    /// Tells a driver which leases to hold.
    pub(crate) fn report_zones(&mut self, at: usize) {
        let excepted = self.leases.excepted[at].iter().map(|zone| (zone.clone(), Holders::Nobody));
        let wanted =
            self.leases.wanted[at].iter().map(|zone| (String::from_utf8_lossy(&zone.0).into(), Holders::Everyone));
        let is_planned = self.leases.is_planned;
        // A member reports its round trips only if it knows that somebody holds a planned lease. No key is in this zone.
        let foreign = is_planned.then(|| ("~/".to_owned(), Holders::These(Vec::new())));
        let rows: BTreeMap<String, Holders> = excepted.chain(wanted).chain(foreign).collect();
        let zones = rows.into_iter().map(|(zone, holders)| PutZone { zone, holders, home: None }).collect();
        if let Some(life) = self.life(at) {
            life.driver.handle_planned_zones(zones, &|_| is_planned);
        }
    }

    /// Makes a machine request a lease on all keys. Its reads go through the driver.
    pub(crate) fn lease_all_keys(&mut self, at: usize) {
        self.leases.beside = 0;
        self.leases.wanted[at].insert(Zone(Bytes::new()));
        self.report_zones(at);
    }

    /// A process has started: it wants what it wanted, or nothing.
    pub(crate) fn want_again(&mut self, at: usize) {
        if !self.leases.is_stubborn {
            self.leases.wanted[at].clear();
        }
    }

    /// Whether a lock-free reader at a machine would find a lease.
    pub(crate) fn publishes_a_lease(&self, at: usize) -> bool {
        self.machines[at].life.as_ref().is_some_and(|life| life.leases.held(|_| true, self.clock(at).mono_ns).is_some())
    }

    /// Whether a replica holds a lease, as far as it can tell.
    pub(crate) fn holds_a_lease(&self, at: usize) -> bool {
        self.leases.wanted[at].iter().any(|zone| self.holds(at, zone))
    }

    /// Whether a replica wants a zone.
    pub(crate) fn is_wanted(&self, at: usize, zone: &Zone) -> bool {
        self.leases.wanted[at].contains(zone)
    }

    pub(crate) fn holds(&self, at: usize, zone: &Zone) -> bool {
        let Some(life) = &self.machines[at].life else { return false };
        let is_held = |leased: &Zone| life.core().is_some_and(|core| core.lease_until(leased).is_some());
        life.leases
            .table()
            .leases
            .iter()
            .any(|lease| catalog::zone::holds_name(&lease.zone.0, &zone.0) && is_held(&lease.zone))
    }

    /// Whom a fault hits: `usual`, or where there are leases half of the time someone who holds one.
    pub(crate) fn victim(&mut self, usual: usize) -> usize {
        if !self.leases.is_on || self.leases.random.one_in(2) {
            return usual;
        }
        let holders: Vec<usize> = (0..self.machines.len()).filter(|at| self.holds_a_lease(*at)).collect();
        if holders.is_empty() { usual } else { *self.leases.random.pick(&holders) }
    }

    /// A fault was done to someone who held a lease.
    pub(crate) fn did_to_holder(&mut self, fault: Fault) {
        *self.coverage.holders.entry(fault).or_default() += 1;
    }

    /// Begins a read: under a lease if one is wanted here, and then often without the driver.
    pub(crate) fn begin_read(&mut self, at: usize, reader: Asker) {
        let ask = &self.judge.history.operations[reader.1].ask;
        match (ask, &self.machines[at].life) {
            (Ask::Get { bucket, key }, Some(life)) if self.leases.is_planned => life.leases.note_read(bucket, key),
            (Ask::List { bucket, prefix }, Some(life)) if self.leases.is_planned => {
                life.leases.note_listing(bucket, prefix);
            }
            _ => {}
        }
        let covers = |lease: &&Arc<Lease>| match (ask, self.options.defect) {
            (Ask::List { bucket, prefix }, Some(Defect::ListsAcrossExceptions)) => {
                catalog::zone::holds_key(&lease.zone.0, bucket, prefix)
            }
            (Ask::Get { .. }, Some(Defect::ReadsExceptions)) => {
                self.leases.wanted[at].iter().any(|zone| holds(zone, ask))
            }
            _ => holds(&lease.zone, ask),
        };
        let table = self.machines[at].life.as_ref().map(|life| life.leases.table()).unwrap_or_default();
        let leases: Vec<&Arc<Lease>> = table.leases.iter().filter(covers).collect();
        if leases.is_empty() {
            return self.read_by_driver(at, reader, None);
        }
        let lease = Arc::clone(self.leases.random.pick::<&Arc<Lease>>(&leases));
        self.coverage.reads_under_sets += u64::from(lease.zone.0.starts_with(&[types::journal::RANGE_SET]));
        let beside =
            if self.leases.guests.contains(&reader.0) { self.leases.beside.max(6) } else { self.leases.beside };
        match ask {
            Ask::Get { bucket, key } if self.leases.random.below(8) < beside => {
                self.look(at, reader, lease, Slot::of(bucket, key));
            }
            _ => self.read_by_driver(at, reader, Some(lease.zone.clone())),
        }
    }
}

/// Whether everything that an ask may show lies in a zone.
fn holds(zone: &Zone, ask: &Ask) -> bool {
    match ask {
        Ask::Get { bucket, key } => catalog::zone::holds_key(&zone.0, bucket, key),
        Ask::List { bucket, prefix } => catalog::zone::holds_prefix(&zone.0, bucket, prefix),
        Ask::Write(_) => false,
    }
}

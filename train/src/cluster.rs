//! Runs a trace on the production driver and consensus core, over a simulated network without faults.
//!
//! The first member runs the production pilot on real observers, or follows a schedule. Either way a change is first
//! written through consensus and then sent to the members.

use std::collections::BTreeMap;
use std::sync::Arc;

use autopilot::{Change, Choice, Follower, Observer, Pilot, Placement, Plan, Report};
use catalog::LOGIC_VERSION;
use dace::{LeaseTiming, Membership, Remains, Stored, Zone};
use driver::leases::{CatalogZones, Check, Leases};
use driver::{Config, Driver, Effect, Feed, FeedStep, Frame, Proposer, Read, Tail, Timers, TuningLimits};
use types::command::{Autopilot, AutopilotMode, Genesis, PutObject};
use types::{ClusterId, Command, CommandId, Epoch, GroupId, Now, Op, ReplicaId, Slot, SlotSet, Timestamp};

use crate::clients::{Due, Replay};
use crate::fluid::{Control, Outcome, id};
use crate::trace::{BUCKET, Kind, Request, Trace};

const MS: u64 = 1_000_000;
const SECOND: u64 = 1000 * MS;
/// The members start and connect before the first round.
const START_NS: u64 = 4 * SECOND;
const FLUSH_NS: u64 = MS;
/// The gateway's share of a request, which is not simulated.
const GATEWAY_NS: u64 = MS / 2;
/// Clients fall behind the recording by at most so many rounds.
const LATE_ROUNDS_MAX: usize = 600;
const EPOCH: Epoch = Epoch(1);

/// A request and its time of arrival; `None` for a decision.
type Waiter = Option<(u64, Request)>;

enum Event {
    Tick,
    Frame(usize, Box<Frame>),
    Flushed(u64),
    Request(Request),
    Forwarded(String, Waiter),
    Round(usize),
    Record,
    Plan(Plan),
}

struct Member {
    driver: Driver<Waiter, Waiter>,
    leases: Arc<Leases>,
    tail: Tail,
    feeds: BTreeMap<u64, (usize, Feed)>,
    appended: u64,
    /// The position up to which the driver has asked for a flush.
    requested: u64,
    /// The position up to which flushes have been started.
    flushed: u64,
    is_flushing: bool,
    tick_ns: u64,
    cut: Timestamp,
    proposed: BTreeMap<CommandId, Waiter>,
    observer: Observer,
    follower: Follower,
    /// When the last frame to each member arrives.
    arrivals_ns: Vec<u64>,
}

struct World<'a> {
    trace: &'a Trace,
    control: Control<'a>,
    members: Vec<Member>,
    clients: Replay<'a>,
    events: BTreeMap<(u64, u64), (usize, Event)>,
    sequence: u64,
    now_ns: u64,
    pilot: Pilot,
    /// What is being recorded.
    pending: Option<(Vec<Change>, Choice)>,
    scheduled: Choice,
    decisions: f64,
    answered: f64,
    latency_ns: u64,
}

/// The measured mean latency of a trace.
pub fn run(trace: &Trace, control: Control<'_>) -> Outcome {
    let mut world = World {
        trace,
        control,
        members: (0..trace.members).map(|at| member(trace, at, control)).collect(),
        clients: Replay::new(&trace.clients, START_NS),
        events: BTreeMap::new(),
        sequence: 0,
        now_ns: 0,
        pilot: Pilot::new(1),
        pending: None,
        scheduled: Choice::default(),
        decisions: 0.0,
        answered: 0.0,
        latency_ns: 0,
    };
    (0..trace.members).for_each(|at| world.turn(at));
    let first = world.clients.start();
    world.schedule(first);
    for number in 0..trace.rounds.len() + LATE_ROUNDS_MAX {
        let (begin_ns, round) = (START_NS + number as u64 * SECOND, trace.rounds.get(number));
        if round.is_none() && world.answered.max(1.0) == trace.requests() {
            break;
        }
        world.at(begin_ns, 0, Event::Round(number));
        let requests = round.into_iter().flat_map(|round| &round.requests).filter(|request| request.origin.is_none());
        world.schedule(requests.map(|request| (begin_ns + u64::from(request.offset_ns), *request)).collect());
        world.play(begin_ns + SECOND);
    }
    assert_eq!(world.answered.max(1.0), trace.requests(), "every request is answered");
    let mean_ms = world.latency_ns as f64 / 1e6 / trace.requests();
    Outcome { mean_ms, decisions: world.decisions, job_ms: world.clients.mean_job_ms() }
}

fn clocks(now_ns: u64) -> Now {
    Now { mono_ns: now_ns, wall_ns: 1_700_000_000 * SECOND + now_ns }
}

fn member(trace: &Trace, at: usize, control: Control<'_>) -> Member {
    let members = (0..trace.members).map(id).collect();
    let membership = Membership {
        epoch: EPOCH,
        members,
        f: trace.faults as u32,
        logic: LOGIC_VERSION,
        entry: None,
        arbiters: Vec::new(),
    };
    let stored = Some(Stored { cut: Timestamp::ZERO, membership: membership.clone() });
    let set_up = Arc::new(|core: &mut dace::Core| {
        core.set_lease_timing(LeaseTiming { rate_error_ppm: 102_000, ..LeaseTiming::default() });
        core.set_zones(Arc::new(CatalogZones));
        core.publish_pending();
    });
    let consensus = dace::Replica::new(GroupId(1), id(at), Remains { stored, ..Remains::default() }, set_up);
    let config = Config {
        replica: id(at),
        membership,
        genesis: Genesis { cluster: ClusterId([0; 16]), origin: String::new(), members: Vec::new(), quorum: 1 },
        is_founded: true,
        is_started: false,
        cut: Timestamp::ZERO,
        executed: Timestamp::ZERO,
        cluster_version_max: LOGIC_VERSION,
        seed: [at as u8; 32],
        timers: Timers::DEFAULT,
    };
    let leases = Arc::new(Leases::default());
    let mut driver = Driver::new(clocks(0), consensus.expect("a valid group"), leases.clone(), config);
    driver.set_tuning((!matches!(control, Control::Pilot(AutopilotMode::Off))).then_some(TuningLimits::DEFAULT));
    (0..trace.members).filter(|peer| *peer != at).for_each(|peer| driver.handle_link_up(clocks(0), id(peer)));
    Member {
        driver,
        leases,
        tail: Tail::new(1 << 20),
        feeds: BTreeMap::new(),
        appended: 0,
        requested: 0,
        flushed: 0,
        is_flushing: false,
        tick_ns: u64::MAX,
        cut: Timestamp::ZERO,
        proposed: BTreeMap::new(),
        observer: Observer::default(),
        follower: Follower::default(),
        arrivals_ns: vec![0; trace.members],
    }
}

impl World<'_> {
    fn at(&mut self, time_ns: u64, member: usize, event: Event) {
        self.sequence += 1;
        self.events.insert((time_ns, self.sequence), (member, event));
    }

    fn schedule(&mut self, due: Due) {
        due.into_iter().for_each(|(time_ns, request)| self.at(time_ns, request.member, Event::Request(request)));
    }

    fn one_way_ns(&self, from: usize, to: usize) -> u64 {
        let round = (self.now_ns.saturating_sub(START_NS) / SECOND) as usize;
        (self.trace.rounds[round.min(self.trace.rounds.len() - 1)].network.round_trip_ms(from, to) * 5e5) as u64
    }

    fn play(&mut self, until_ns: u64) {
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 < until_ns) {
            let ((time_ns, _), (at, event)) = entry.remove_entry();
            self.now_ns = time_ns;
            let (now, member) = (clocks(time_ns), &mut self.members[at]);
            match event {
                Event::Tick if member.tick_ns != time_ns => continue,
                Event::Tick => member.tick_ns = u64::MAX,
                Event::Frame(from, frame) => member.driver.handle_frame(now, id(from), *frame),
                Event::Flushed(position) => {
                    member.is_flushing = false;
                    member.driver.handle_durable(now, EPOCH, position);
                    let readers = member.tail.flushed(position);
                    self.feed(at, &readers);
                }
                Event::Request(request) => self.request(request),
                Event::Forwarded(key, waiter) => self.put(at, key, waiter),
                Event::Round(number) => self.round(number),
                Event::Record => self.write(0, Op::Autopilot(Autopilot::Record(Vec::new())), None),
                Event::Plan(plan) => {
                    member.follower.follow(Some(plan));
                    member.driver.handle_zones_changed();
                }
            }
            self.turn(at);
        }
        self.now_ns = until_ns;
    }

    fn request(&mut self, request: Request) {
        let (at, key) = (request.member, request.name());
        let (now, member, waiter) = (clocks(self.now_ns), &mut self.members[at], Some((self.now_ns, request)));
        request.count(&member.observer);
        if request.kind == Kind::Write {
            return match member.leases.home(BUCKET, &key).map(|home| home.0 as usize - 1) {
                Some(home) => self.at(self.now_ns + self.one_way_ns(at, home), home, Event::Forwarded(key, waiter)),
                None => self.put(at, key, waiter),
            };
        }
        match request.kind {
            Kind::List => member.leases.note_listing(BUCKET, &key),
            _ => member.leases.note_read(BUCKET, &key),
        }
        let holds = |zone: &[u8]| catalog::zone::holds_key(zone, BUCKET, &key);
        let (slot, is_atomic) = (Slot::of(BUCKET, &key), request.kind == Kind::List);
        let (slots, zone) = if is_atomic {
            (SlotSet::All, member.leases.held(|zone| catalog::zone::holds_prefix(zone, BUCKET, &key), now.mono_ns))
        } else {
            match member.leases.check(slot, holds, || now) {
                Check::Ready => return self.answer(at, waiter),
                Check::Pending(zone) => (SlotSet::of(vec![slot]), Some(zone)),
                Check::Unleased => (SlotSet::of(vec![slot]), None),
            }
        };
        let keys = Some(Zone(format!("{BUCKET}/{key}").into()));
        member.driver.handle_read(now, Read { slots, zone, keys, is_atomic, since_ns: now.mono_ns, reader: waiter });
    }

    fn put(&mut self, at: usize, key: String, waiter: Waiter) {
        self.write(at, Op::PutObject(PutObject { bucket: BUCKET.to_owned(), key, ..PutObject::default() }), waiter);
    }

    fn write(&mut self, at: usize, op: Op, waiter: Waiter) {
        let command = Command {
            salt: [0; 32],
            principal: String::new(),
            request: None,
            op,
            judged: Vec::new(),
            logic: 0,
            forwarded: None,
            deadline: None,
            in_flight: None,
            accepted: None,
        };
        let submission = driver::submission(&command, [0; 32]).expect("a short command");
        self.members[at].driver.handle_write(clocks(self.now_ns), submission, waiter);
    }

    fn round(&mut self, number: usize) {
        let n = self.members.len();
        self.members.iter_mut().for_each(|member| member.driver.handle_stored(clocks(self.now_ns), member.cut));
        let change = match self.control {
            Control::Pilot(AutopilotMode::Off) => None,
            _ if self.pending.is_some() => None,
            Control::Schedule(schedule) => {
                schedule.get(number).filter(|choice| **choice != self.scheduled).map(|choice| (Vec::new(), *choice))
            }
            Control::Pilot(_) => {
                let report = |at: usize| {
                    let round_trips_us = (0..n).map(|to| (id(to), (self.one_way_ns(at, to) / 500) as u32)).collect();
                    let counted = self.members[at].observer.take(self.now_ns, self.members[at].follower.plan());
                    (id(at), Report { round_trips_us, may_hold: true, responses: Some(Vec::new()), ..counted })
                };
                let (members, reports): (Vec<ReplicaId>, _) = ((0..n).map(id).collect(), (0..n).map(report).collect());
                let (faults, time_ms) = (self.trace.faults as u32, self.now_ns / MS);
                let round =
                    autopilot::Round { has_exceptions: true, members: &members, faults, reports, manual: &[], time_ms };
                Some((self.pilot.decide(round, || 0), Choice::default())).filter(|(changes, _)| !changes.is_empty())
            }
        };
        if change.is_some() {
            self.pending = change;
            // The last report arrives this much later.
            let delay_ns = (0..n).map(|from| self.one_way_ns(from, 0)).max().unwrap_or(0);
            self.at(self.now_ns + delay_ns, 0, Event::Record);
        }
    }

    fn answer(&mut self, at: usize, waiter: Waiter) {
        if let Some((since_ns, request)) = waiter {
            let latency_ns = self.now_ns - since_ns + self.one_way_ns(at, request.member);
            request.time(&self.members[request.member].observer, latency_ns);
            self.latency_ns += latency_ns + GATEWAY_NS;
            self.answered += 1.0;
            if let Some(origin) = request.origin {
                let due = self.clients.answer(origin, since_ns + latency_ns + GATEWAY_NS);
                self.schedule(due);
            }
            return;
        }
        let Some((changes, choice)) = self.pending.take() else { return };
        self.pilot.apply(&changes);
        (self.scheduled, self.decisions) = (choice, self.decisions + 1.0);
        let holders = (0..self.members.len()).filter(|at| choice.holders >> at & 1 == 1).map(id).collect();
        let placement = Placement { prefix: format!("{BUCKET}/"), range: 0, holders, home: choice.home.map(id) };
        let plan = self.pilot.plan().unwrap_or(Plan { placements: vec![placement] });
        for to in 0..self.members.len() {
            self.at(self.now_ns + self.one_way_ns(0, to), to, Event::Plan(plan.clone()));
        }
    }

    fn turn(&mut self, at: usize) {
        self.effects(at);
        self.members[at].driver.handle_tick(clocks(self.now_ns));
        self.effects(at);
        let member = &mut self.members[at];
        let due_ns = member.driver.deadline().max(self.now_ns + MS / 50);
        let is_sooner = due_ns < member.tick_ns;
        member.tick_ns = member.tick_ns.min(due_ns);
        if !member.is_flushing && member.requested > member.flushed {
            (member.is_flushing, member.flushed) = (true, member.appended);
            let flushed = Event::Flushed(member.flushed);
            self.at(self.now_ns + FLUSH_NS, at, flushed);
        }
        if is_sooner {
            self.at(due_ns, at, Event::Tick);
        }
    }

    fn effects(&mut self, at: usize) {
        let is_piloted = matches!(self.control, Control::Pilot(_));
        while let Some(effect) = self.members[at].driver.poll_effect(clocks(self.now_ns)) {
            let member = &mut self.members[at];
            match effect {
                Effect::Append(_, record) => {
                    member.appended = record.header.position;
                    member.tail.push(record);
                }
                Effect::Flush => member.requested = member.appended,
                Effect::Execute { id, .. } => {
                    member.proposed.remove(&id).into_iter().for_each(|waiter| self.answer(at, waiter))
                }
                Effect::Cut { cut, .. } => member.cut = cut,
                Effect::LookUpZones => member.driver.handle_planned_zones(member.follower.zones(&[]), &|_| is_piloted),
                Effect::Send(to, frame) => self.send(at, to.0 as usize - 1, frame),
                Effect::Announce(notice) => {
                    let others = (0..self.members.len()).filter(|to| *to != at);
                    others.for_each(|to| self.send(at, to, Frame::Notice(notice.clone(), Vec::new())));
                }
                Effect::StartFeed { to, session, start, first, .. } => {
                    member.feeds.insert(session, (to.0 as usize - 1, Feed::new(to, session, start)));
                    first.into_iter().for_each(|frame| self.send(at, to.0 as usize - 1, frame));
                }
                Effect::StopFeed { session } => drop(member.feeds.remove(&session)),
                Effect::Heartbeat(_, heartbeat) => {
                    let readers = member.tail.publish(heartbeat);
                    self.feed(at, &readers);
                }
                Effect::MeasureLinks => {
                    for peer in (0..self.members.len()).filter(|peer| *peer != at) {
                        let round_trip_ns = 2 * self.one_way_ns(at, peer);
                        self.members[at].driver.handle_round_trip(id(peer), Some(round_trip_ns));
                    }
                }
                Effect::Proposed { id, proposer: Proposer::Client(waiter), .. } => {
                    member.proposed.insert(id, waiter);
                }
                Effect::ReadReady(waiter, _) => self.answer(at, waiter),
                Effect::WriteRejected(_, why) | Effect::ReadRejected(_, why) => {
                    panic!("a request was rejected: {why:?}")
                }
                _ => {}
            }
        }
    }

    fn feed(&mut self, at: usize, readers: &[ReplicaId]) {
        let (member, mut pieces) = (&mut self.members[at], Vec::new());
        for (to, feed) in member.feeds.values_mut().filter(|(_, feed)| readers.contains(&feed.reader())) {
            while let FeedStep::Send(piece) = feed.next(&member.tail) {
                pieces.push((*to, piece));
            }
        }
        pieces.into_iter().for_each(|(to, piece)| self.send(at, to, Frame::Piece(piece)));
    }

    fn send(&mut self, from: usize, to: usize, frame: Frame) {
        let arrival_ns = (self.now_ns + self.one_way_ns(from, to)).max(self.members[from].arrivals_ns[to]);
        self.members[from].arrivals_ns[to] = arrival_ns;
        self.at(arrival_ns, to, Event::Frame(from, Box::new(frame)));
    }
}

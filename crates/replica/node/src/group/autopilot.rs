//! This member's part of the autopilot: its request counters, the plan that it follows, and the pilot while this member
//! is on duty. `jobs/autopilot.rs` runs the rounds.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use autopilot::{Access, Follower, Lesson, Observer, Pilot, Plan, Report, Response};
use catalog::LOGIC_WITH_RANGE_SETS;
use catalog::autopilot::LOGIC_WITH_LESSONS;
use driver::leases::Leases;
use parking_lot::Mutex;
use serde::Serialize;
use types::command::{AutopilotMode, PutZone};
use types::versions::LOGIC_WITH_LEASE_RELEASE;
use types::{Op, ReplicaId};

use crate::config::NodeConfig;
use crate::group::duty::Duty;
use crate::group::inbox::{Event, Inbox};
use crate::group::members::Members;
use crate::host::clock;
use crate::net::Links;

/// The directories of one command that are counted.
const COUNTED_KEYS_MAX: usize = 16;

pub(crate) struct Autopilot {
    pub(crate) observer: Arc<Observer>,
    pub(crate) follower: Mutex<Follower>,
    /// Held for the length of a decision, so only blocking threads lock it.
    pub(crate) pilot: Mutex<Option<Pilot>>,
    /// What the pilot's last round gave.
    pub(crate) piloting: Mutex<Option<Piloting>>,
    pub(crate) decisions: AtomicU64,
    pub(crate) clock_jumps: AtomicU64,
    mode: Mutex<AutopilotMode>,
    may_hold: AtomicBool,
    replica: ReplicaId,
    members: Arc<Members>,
    duty: Arc<Duty>,
    links: Arc<Links>,
    inbox: Arc<Inbox>,
    leases: Arc<Leases>,
}

/// The autopilot as one node sees it. It names no prefix, because the admin port shows it to anyone.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct AutopilotStatus {
    /// `off`, `optimizer`, `shadow` or `learned`.
    pub mode: &'static str,
    /// The member that decides; `None` while the autopilot is off or the node is the only member.
    pub pilot: Option<u32>,
    /// Whether this node is allowed to hold leases.
    pub may_hold_leases: bool,
    /// The key ranges whose lease it holds now, including those set by hand.
    pub leases_held: usize,
    /// The key ranges in the autopilot's plan, including exceptions.
    pub placements: usize,
    /// The hash that identifies this node's learned policy.
    pub model: Option<String>,
    /// Always `None`: the learned policy has no model file that could be unusable.
    pub model_error: Option<String>,
    /// The decisions that this node has recorded since its start.
    pub decisions: u64,
    /// How often a jump of the wall clock has ended this node's leases.
    pub clock_jumps: u64,
    /// Present at the pilot.
    pub piloting: Option<Piloting>,
}

/// The result of the pilot's last round.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize)]
pub struct Piloting {
    /// Tracked prefixes.
    pub ranges: usize,
    /// `slow` while the forecasts are suspended.
    pub fallback: Option<&'static str>,
    /// The predicted mean latency of the last minutes' requests without the autopilot.
    pub off_ms: f64,
    /// The same as `learned_ms`, because the mode `optimizer` runs the learned policy.
    pub optimizer_ms: f64,
    /// The same under the learned policy.
    pub learned_ms: f64,
    /// Their measured mean latency, from cluster version 6 on.
    pub measured_ms: Option<f64>,
    /// Key ranges in whose load the learned policy has found a period.
    pub periodic_ranges: usize,
    /// Key ranges that it leaves without leases and home, because they have cost more than they saved.
    pub barred_ranges: usize,
    /// The time that deciding took, in microseconds.
    pub round_us: u64,
}

impl Autopilot {
    pub(crate) fn new(
        config: &NodeConfig,
        replica: ReplicaId,
        members: Arc<Members>,
        duty: Arc<Duty>,
        links: Arc<Links>,
        inbox: Arc<Inbox>,
        leases: Arc<Leases>,
    ) -> Self {
        Self {
            observer: Arc::default(),
            follower: Mutex::default(),
            pilot: Mutex::default(),
            piloting: Mutex::default(),
            decisions: AtomicU64::new(0),
            clock_jumps: AtomicU64::new(0),
            mode: Mutex::default(),
            may_hold: AtomicBool::new(config.hold_leases),
            replica,
            members,
            duty,
            links,
            inbox,
            leases,
        }
    }

    pub(crate) fn mode(&self) -> AutopilotMode {
        *self.mode.lock()
    }

    /// The member that decides, if there is anything to decide.
    pub(crate) fn pilot_id(&self) -> Option<ReplicaId> {
        let is_on = self.mode() != AutopilotMode::Off && self.members.current().members.len() > 1;
        self.duty.holder().filter(|_| is_on)
    }

    /// Takes the mode and the zones from the state, and returns the zones that the driver is to follow.
    pub(crate) fn zones(&self, mode: AutopilotMode, manual: &[PutZone]) -> Vec<PutZone> {
        *self.mode.lock() = mode;
        if mode == AutopilotMode::Off { Follower::default().zones(manual) } else { self.follower.lock().zones(manual) }
    }

    /// This node is stopping, and tells the pilot that it holds no more leases.
    pub(crate) fn retire(&self) {
        self.may_hold.store(false, Relaxed);
    }

    fn may_hold(&self) -> bool {
        self.may_hold.load(Relaxed) && !self.members.current().is_arbiter(self.replica)
    }

    /// Follows a plan. Returns false, and ignores it, unless its sender is the pilot as far as this member knows.
    pub(crate) fn follow(&self, from: ReplicaId, plan: Option<Plan>) -> bool {
        let is_pilot = self.pilot_id() == Some(from);
        if is_pilot && self.follower.lock().follow(plan) {
            self.inbox.tell(Event::Zones);
        }
        is_pilot
    }

    /// Follows the pilot's plan, and returns what was observed since the last report.
    pub(crate) fn report(&self, to: ReplicaId, plan: Option<Plan>) -> Option<Report> {
        let wants_plan = plan.is_none();
        if !self.follow(to, plan) {
            return None;
        }
        let plan = self.follower.lock().plan().clone();
        let round_trip = |member: &ReplicaId| {
            let round_trip = self.links.link_to(*member)?.round_trip()?;
            Some((*member, u32::try_from(round_trip.as_micros()).unwrap_or(u32::MAX)))
        };
        let mut counted = self.observer.take(clock::now().mono_ns, &plan);
        if !self.has_lessons() {
            // Older members measure nothing, and a mean over the others would be skewed.
            counted.prefixes.iter_mut().for_each(|counts| counts.timed = None);
        }
        if self.members.current().logic < LOGIC_WITH_RANGE_SETS {
            counted.prefixes.iter_mut().for_each(|counts| counts.listings = None);
        }
        let response = |member: &ReplicaId| {
            let measure = self.links.measure_of(*member);
            let delay_us = u32::try_from(measure.delay_ns / 1000).unwrap_or(u32::MAX);
            Response { member: *member, delay_us, is_slow: measure.is_slow() }
        };
        let membership = self.members.current();
        let has_responses = membership.logic >= LOGIC_WITH_LEASE_RELEASE;
        Some(Report {
            responses: has_responses.then(|| membership.members.iter().map(response).collect()),
            round_trips_us: membership.members.iter().filter_map(round_trip).collect(),
            may_hold: self.may_hold(),
            is_arbiter: membership.is_arbiter(self.replica).then_some(true),
            plan: wants_plan.then_some(plan),
            ..counted
        })
    }

    /// Whether the cluster version has lessons and measured latencies.
    pub(crate) fn has_lessons(&self) -> bool {
        self.members.current().logic >= LOGIC_WITH_LESSONS
    }

    /// Keeps a lesson, if its sender is the pilot as far as this member knows.
    pub(crate) fn remember(&self, from: ReplicaId, lesson: Lesson) {
        if self.pilot_id() == Some(from) {
            self.follower.lock().remember(lesson);
        }
    }

    /// The lessons that this member keeps. They name prefixes, so only the pilot gets them.
    pub(crate) fn lessons(&self, to: ReplicaId) -> Vec<Lesson> {
        if self.pilot_id() == Some(to) { self.follower.lock().lessons() } else { Vec::new() }
    }

    /// A round has passed: a plan expires without a pilot, and nothing is counted then.
    pub(crate) fn tick(&self) {
        let is_on = self.pilot_id().is_some();
        let mut follower = self.follower.lock();
        if follower.tick(is_on) {
            self.inbox.tell(Event::Zones);
        }
        if !follower.has_pilot() {
            self.observer.stop();
        }
    }

    pub(crate) fn status(&self) -> AutopilotStatus {
        let now_ns = clock::now().mono_ns;
        let placements = self.follower.lock().plan().placements.len();
        AutopilotStatus {
            mode: self.mode().name(),
            pilot: self.pilot_id().map(|pilot| pilot.0),
            may_hold_leases: self.may_hold(),
            leases_held: self.leases.held_zones(self.replica, now_ns).len(),
            placements,
            model: Some(hex::encode(autopilot::learner_hash())),
            model_error: None,
            decisions: self.decisions.load(Relaxed),
            clock_jumps: self.clock_jumps.load(Relaxed),
            piloting: *self.piloting.lock(),
        }
    }
}

/// Counts a write once for each directory that it touches, since it waits for the lease holders of all of them.
pub(crate) fn count_write(observer: &Observer, op: &Op) {
    fn directory<'a>((bucket, key): (&'a str, &'a str)) -> (&'a str, &'a str) {
        (bucket, key.rsplit_once('/').map_or("", |(directory, _)| directory))
    }
    fn count<'a>(observer: &Observer, keys: impl IntoIterator<Item = (&'a str, &'a str)>) {
        let mut last = None;
        let is_new = |key: &(&'a str, &'a str)| last.replace(directory(*key)) != Some(directory(*key));
        for (bucket, key) in keys.into_iter().filter(is_new).take(COUNTED_KEYS_MAX) {
            observer.count(Access::Write, bucket, key);
        }
    }
    match op {
        // Counting it would bring back a part of the name.
        Op::Erase(_) => {}
        // Background work says nothing about where clients are.
        Op::History(_) => {}
        Op::Transact(transact) => count(observer, transact.keys()),
        Op::DeleteObjects(delete) => count(observer, delete.items.iter().map(|item| (&*delete.bucket, &*item.key))),
        Op::CopyObject(copy) => {
            count(observer, [(&*copy.bucket, &*copy.key), (&*copy.source.bucket, &*copy.source.key)]);
        }
        _ => op.first_key().into_iter().for_each(|(bucket, key)| observer.count(Access::Write, bucket, key)),
    }
}

/// Whether an operation is counted for a key, so that its latency belongs to that key's range.
pub(crate) fn is_timed(op: &Op) -> bool {
    op.first_key().is_some() && !matches!(op, Op::Erase(_) | Op::History(_))
}

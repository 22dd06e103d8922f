//! The pilot's view of the members: their newest reports, their failures, and the delays between them.

use std::collections::{BTreeMap, VecDeque};

use types::ReplicaId;

use crate::latency::{Member, Network};
use crate::observer::{Report, Response};

/// Reports that a member may miss in a row before it counts as down. Its previous report stands in for them.
const MISSED_MAX: u32 = 2;
/// For how many rounds a failure makes another one more likely.
const FAILURE_ROUNDS: f64 = 600.0;
/// The round trip that is assumed if neither end has measured one.
const UNKNOWN_MS: f64 = 1000.0;
/// The least delay of so many rounds counts, so that one slow flush moves no lease.
const DELAY_ROUNDS: usize = 5;
/// Equal members differ by up to this much, and by half of their delay.
const DELAY_NOISE_MS: f64 = 5.0;

#[derive(Default)]
pub(crate) struct Health {
    by_id: BTreeMap<ReplicaId, Record>,
}

#[derive(Default)]
struct Record {
    /// `None` while the member is down.
    report: Option<Report>,
    missed: u32,
    /// A decaying count.
    failures: f64,
    is_slow: bool,
    /// What the members have measured beyond the round trip, newest first.
    delays_us: VecDeque<u32>,
}

impl Record {
    /// Combines what the members report about one of them. One reporter with a bad link must not make the others look slow.
    fn measure(&mut self, id: ReplicaId, reports: &BTreeMap<ReplicaId, Report>) {
        let view = |report: &Report| report.responses.as_ref()?.iter().find(|response| response.member == id).copied();
        let others = reports.iter().filter(|(from, _)| **from != id);
        let mut views: Vec<Response> = others.filter_map(|(_, report)| view(report)).collect();
        views.sort_by_key(|view| view.delay_us);
        let says_so = reports.get(&id).and_then(view).is_some_and(|own| own.is_slow);
        self.is_slow = says_so || 2 * views.iter().filter(|view| view.is_slow).count() > views.len();
        self.delays_us.truncate(DELAY_ROUNDS - 1);
        self.delays_us.push_front(views.get(views.len().saturating_sub(1) / 2).map_or(0, |view| view.delay_us));
    }

    fn delay_ms(&self) -> f64 {
        let delay_us = if self.is_slow { self.delays_us.front() } else { self.delays_us.iter().min() };
        delay_us.map_or(0.0, |us| f64::from(*us) / 1000.0)
    }
}

impl Health {
    /// Takes the reports of a round. Those of other nodes than `members` are ignored.
    pub(crate) fn update(&mut self, members: &[ReplicaId], reports: Vec<(ReplicaId, Report)>) {
        let mut reports: BTreeMap<ReplicaId, Report> = reports.into_iter().collect();
        reports.retain(|id, _| members.contains(id));
        self.by_id.retain(|id, _| members.contains(id));
        members.iter().for_each(|id| self.by_id.entry(*id).or_default().measure(*id, &reports));
        for id in members {
            let record = self.by_id.entry(*id).or_default();
            record.failures -= record.failures / FAILURE_ROUNDS;
            match reports.remove(id) {
                Some(mut report) => {
                    // A slow member's latencies would bar the range, and take the leases from the healthy members too.
                    report.prefixes.iter_mut().filter(|_| record.is_slow).for_each(|counts| counts.timed = None);
                    (record.report, record.missed) = (Some(report), 0);
                }
                None if record.missed < MISSED_MAX => record.missed += 1,
                None => record.failures += f64::from(record.report.take().is_some()),
            }
        }
    }

    /// The report of each member that is up, with the member's index.
    pub(crate) fn reports(&self) -> impl Iterator<Item = (usize, &Report)> {
        self.by_id.values().enumerate().filter_map(|(member, record)| Some((member, record.report.as_ref()?)))
    }

    /// See [`Report::forget`].
    pub(crate) fn forget(&mut self, is_erased: impl Fn(&str) -> bool) {
        let reports = self.by_id.values_mut().filter_map(|record| record.report.as_mut());
        reports.for_each(|report| report.forget(&is_erased));
    }

    pub(crate) fn network(&self, faults: usize) -> Network {
        let up = self.by_id.values().filter(|record| record.report.is_some());
        let mut delays_ms: Vec<f64> = up.map(Record::delay_ms).collect();
        delays_ms.sort_by(f64::total_cmp);
        // What all members share is the same under every choice, and the learner measures it.
        let typical_ms = delays_ms.get(delays_ms.len().saturating_sub(1) / 2).copied().unwrap_or(0.0);
        let is_clear = |excess_ms: &f64| *excess_ms > DELAY_NOISE_MS + typical_ms / 2.0;
        let member = |record: &Record| Member {
            delay_ms: Some(record.delay_ms() - typical_ms).filter(is_clear).unwrap_or(0.0),
            is_slow: record.is_slow,
            pauses_leases: record.report.as_ref().is_some_and(|report| report.responses.is_some()),
            is_up: record.report.is_some(),
            is_arbiter: record.report.as_ref().is_some_and(|report| report.is_arbiter == Some(true)),
            may_hold: record.report.as_ref().is_some_and(|report| report.may_hold),
            failures_per_hour: Member::HEALTHY.failures_per_hour + record.failures * 3600.0 / FAILURE_ROUNDS,
        };
        let measured = |from: &ReplicaId, to: &ReplicaId| {
            let links = &self.by_id.get(from)?.report.as_ref()?.round_trips_us;
            links.iter().find(|(peer, _)| peer == to).map(|(_, us)| f64::from(*us) / 1000.0)
        };
        let round_trip = |from: &ReplicaId, to: &ReplicaId| match (measured(from, to), measured(to, from)) {
            _ if from == to => 0.0,
            (Some(there), Some(back)) => there.midpoint(back),
            (there, back) => there.or(back).unwrap_or(UNKNOWN_MS),
        };
        let round_trips = self.by_id.keys().map(|from| self.by_id.keys().map(|to| round_trip(from, to)).collect());
        Network::new(self.by_id.values().map(member).collect(), faults, round_trips.collect())
    }
}

//! The pilot's view of the members: their newest reports, their failures, and the delays between them.

use std::collections::BTreeMap;

use types::ReplicaId;

use crate::latency::{Member, Network};
use crate::observer::Report;

/// Reports that a member may miss in a row before it counts as down. Its previous report stands in for them.
const MISSED_MAX: u32 = 2;
/// For how many rounds a failure makes another one more likely.
const FAILURE_ROUNDS: f64 = 600.0;
/// The round trip that is assumed if neither end has measured one.
const UNKNOWN_MS: f64 = 1000.0;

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
}

impl Health {
    /// Takes the reports of a round. Those of other nodes than `members` are ignored.
    pub(crate) fn update(&mut self, members: &[ReplicaId], reports: Vec<(ReplicaId, Report)>) {
        let mut reports: BTreeMap<ReplicaId, Report> = reports.into_iter().collect();
        self.by_id.retain(|id, _| members.contains(id));
        for id in members {
            let record = self.by_id.entry(*id).or_default();
            record.failures -= record.failures / FAILURE_ROUNDS;
            match reports.remove(id) {
                Some(report) => (record.report, record.missed) = (Some(report), 0),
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
        let member = |record: &Record| Member {
            is_up: record.report.is_some(),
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

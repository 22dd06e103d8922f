//! What is told of a load: while it runs, and at its end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use serde::Serialize;

use super::crew::Account;
use super::run::Run;
use super::seen::Seen;
use super::tally::{Figures, Tally, latencies};
use super::{Api, LoadError};

/// From this share of its time on, a thread that works or waits for a core has none left for waiting on the server.
const BUSY_MAX: f64 = 0.9;
/// An open loop whose requests come later than this, one in a hundred, is not the one that was asked for.
const LATE_US_MAX: u64 = 1_000;

/// What came of a load.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// What the servers spoke.
    pub api: Api,
    /// What requests did.
    pub op: String,
    /// Clients at the same time.
    pub clients: usize,
    /// Requests a second that were asked for; `None`: a closed loop.
    pub rate: Option<f64>,
    /// Bytes of the largest object.
    pub size: usize,
    /// Bytes of the smallest one.
    pub size_min: usize,
    /// Objects that were there first, in each region where it has its own.
    pub objects: u64,
    /// Which of them were chosen.
    pub pick: String,
    /// Whether each region had objects of its own.
    pub apart: bool,
    /// How long it was measured.
    pub seconds: f64,
    /// Of all together.
    #[serde(flatten)]
    pub total: Figures,
    /// By region.
    pub regions: BTreeMap<String, Figures>,
    /// Second by second.
    pub moments: Vec<Moment>,
    /// What the load generator itself did.
    pub generator: Generator,
    /// Every request, those of the warm-up too, as they were due; if that was asked for.
    #[serde(skip)]
    pub log: Vec<Seen>,
    /// Whether there were not too many for that.
    #[serde(skip)]
    pub has_whole_log: bool,
}

/// One second of a load.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Moment {
    /// When it ended, in seconds since the measurement began.
    pub at: f64,
    /// Successful answers in it.
    pub answered: u64,
    /// Failures in it.
    pub failed: u64,
    /// Median of the latencies of what was answered in it.
    pub p50_us: u64,
    /// 99 % of them stay below.
    pub p99_us: u64,
    /// The longest of them.
    pub max_us: u64,
}

/// What the load generator cost, and whether it was the limit.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Generator {
    /// Its threads.
    pub threads: usize,
    /// CPU time a second of all its threads: 1 is one core.
    pub cores: f64,
    /// CPU time for each successful request.
    pub cpu_us_per_request: f64,
    /// The share of its time that the busiest thread worked, or was ready to and waited for a core.
    pub busy: f64,
    /// The share of its time that this thread waited for a core, as far as the system tells.
    pub starved: f64,
    /// In an open loop: 99 % of the requests came at most this much too late, by no fault of the server.
    pub late_p99_us: Option<u64>,
    /// Whether the figures say more about the generator than about the server.
    pub was_limit: bool,
}

impl Generator {
    fn of(accounts: &[Account], answered: u64, is_open: bool) -> Self {
        let mut late = latencies();
        let (mut cores, mut cpu_us, mut busy, mut starved) = (0.0, 0.0, 0.0, 0.0);
        for Account { usage, span, late: more, .. } in accounts {
            late.add(more).expect("all histograms have the same bounds");
            let seconds = span.as_secs_f64().max(f64::MIN_POSITIVE);
            cores += usage.cpu.as_secs_f64() / seconds;
            cpu_us += usage.cpu.as_secs_f64() * 1e6;
            let share = (usage.cpu + usage.waited).as_secs_f64() / seconds;
            if share >= busy {
                (busy, starved) = (share.min(1.0), (usage.waited.as_secs_f64() / seconds).min(1.0));
            }
        }
        let late_p99_us = is_open.then(|| late.value_at_quantile(0.99));
        #[expect(clippy::cast_precision_loss, reason = "a figure for people")]
        let cpu_us_per_request = cpu_us / answered.max(1) as f64;
        let was_limit = busy > BUSY_MAX || late_p99_us.is_some_and(|late| late > LATE_US_MAX);
        Self { threads: accounts.len(), cores, cpu_us_per_request, busy, starved, late_p99_us, was_limit }
    }
}

/// Takes from the clients what they have counted, again and again.
pub(super) struct Collector {
    run: Arc<Run>,
    regions: BTreeMap<String, Tally>,
    moments: Vec<Moment>,
}

impl Collector {
    pub(super) fn new(run: Arc<Run>) -> Self {
        Self { run, regions: BTreeMap::new(), moments: Vec::new() }
    }

    /// What came since the last time.
    pub(super) fn collect(&mut self) -> &Moment {
        let mut all = Tally::default();
        for (at, place) in self.run.options.places.iter().enumerate() {
            let region = self.regions.entry(place.region.clone()).or_default();
            for thread in 0..self.run.options.threads {
                let counted = std::mem::take(&mut *self.run.tally(thread, at).lock());
                region.add(&counted);
                all.add(&counted);
            }
        }
        let took = all.merged();
        self.moments.push(Moment {
            at: Instant::now().saturating_duration_since(self.run.start).as_secs_f64(),
            answered: all.answered(),
            failed: all.errors().values().sum(),
            p50_us: took.value_at_quantile(0.5),
            p99_us: took.value_at_quantile(0.99),
            max_us: took.max(),
        });
        self.moments.last().expect("one was put there")
    }

    pub(super) fn report(self, accounts: Vec<Account>) -> Result<Report, LoadError> {
        let options = &self.run.options;
        let mut all = Tally::default();
        self.regions.values().for_each(|region| all.add(region));
        // Without an end, it was measured until the last answer.
        let span = self.run.end.map(|end| end - self.run.start).or(accounts.iter().map(|account| account.span).max());
        let seconds = span.unwrap_or_default().as_secs_f64().max(f64::MIN_POSITIVE);
        let total = all.figures(seconds);
        if total.latency.requests == 0 {
            let is_short = total.errors.is_empty();
            return Err(if is_short { LoadError::Short } else { LoadError::Nothing(total.errors) });
        }
        let generator = Generator::of(&accounts, all.answered(), options.rate.is_some());
        let mut log: Vec<Seen> = accounts.into_iter().flat_map(|account| account.log).collect();
        log.sort_unstable_by_key(|seen| seen.due_us);
        Ok(Report {
            api: options.api,
            op: options.mix.to_string(),
            clients: options.clients,
            rate: options.rate,
            size: *options.size.end(),
            size_min: *options.size.start(),
            objects: options.objects,
            pick: options.pick.to_string(),
            apart: options.apart,
            seconds,
            total,
            regions: self.regions.iter().map(|(name, tally)| (name.clone(), tally.figures(seconds))).collect(),
            moments: self.moments,
            generator,
            log,
            has_whole_log: self.run.has_logged_all(),
        })
    }
}

//! Races for one key: many clients at many nodes send a write with the same condition at the same moment, and exactly one
//! may win.
//!
//! Each *race* has contenders that were all made ready before and begin behind one barrier: creators (`If-None-Match: *`) where
//! nothing stands, and compare-and-swap writers (`If-Match`) where something does, each by a plain PUT, by the completion of a
//! multipart upload, by a copy, or by a delete. Who lost tries again with the same, under the next condition. A read begins
//! behind all answers. [`judge`] says what answers and read may be together.
//! The next race begins at what that one left, and so on; a bucket with versions has to have as many versions and
//! delete markers in the end as there were winners.
//!
//! Nothing here is Entangle's alone: it runs against any S3 endpoint with these conditions whose ETags are MD5.

mod ask;
pub mod judge;
mod lane;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use async_recursion::async_recursion as boxed;
use client::Client;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::task::JoinSet;

use judge::Told;
use lane::Ran;

/// So many violations end a run.
const VIOLATIONS_MAX: usize = 20;
/// How long after the last race open keys are looked at again: time for requests whose clients have hung up.
const SETTLE: Duration = Duration::from_secs(2);

/// How a contender writes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Op {
    /// PutObject.
    Put,
    /// CompleteMultipartUpload, of one part.
    Multipart,
    /// CopyObject.
    Copy,
    /// DeleteObject; only where something stands.
    Delete,
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Put => "put",
            Self::Multipart => "multipart",
            Self::Copy => "copy",
            Self::Delete => "delete",
        })
    }
}

/// What to run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The bucket; made if it is not there.
    pub bucket: String,
    /// Whether it has versions.
    pub versioned: bool,
    /// How contenders write; one of these at random, each.
    pub ops: Vec<Op>,
    /// Contenders of a race; at least 2.
    pub contenders: usize,
    /// Races at the same time, each on its own key; at least 1.
    pub lanes: u64,
    /// Races in all.
    pub rounds: u64,
    /// Percent of the contenders that hang up at a random moment.
    pub lose: u8,
    /// Where the random numbers start.
    pub seed: u64,
}

/// What the contenders of one kind were told.
#[derive(Clone, Copy, Default, Debug, Serialize)]
pub struct Tally {
    /// They won.
    pub won: u64,
    /// They lost.
    pub lost: u64,
    /// They were turned away for now (409).
    pub declined: u64,
    /// They got no answer that says anything: they hung up, their node was gone, an error of the server.
    pub untold: u64,
}

/// What was seen.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Races.
    pub rounds: u64,
    /// How long they took.
    pub seconds: f64,
    /// Contenders of a race.
    pub contenders: usize,
    /// Nodes that were asked.
    pub endpoints: usize,
    /// Races in which every contender had begun before the first of them had its answer.
    pub together: u64,
    /// Whether the bucket has versions.
    pub versioned: bool,
    /// Where the random numbers started.
    pub seed: u64,
    /// By kind of contender.
    pub told: BTreeMap<Op, Tally>,
    /// Keys whose last race was open and that were looked at again.
    pub open: u64,
    /// What must not be; empty when all is well.
    pub violations: Vec<String>,
}

struct Shared {
    options: Options,
    clients: Vec<Client>,
    /// Of the keys of this run.
    prefix: String,
    left: AtomicU64,
    /// How long a request takes, in µs: a moving average.
    usual_us: AtomicU64,
    together: AtomicU64,
    told: Mutex<BTreeMap<Op, Tally>>,
    violations: Mutex<Vec<String>>,
    ends: AtomicBool,
}

impl Shared {
    fn client(&self, turn: u64) -> &Client {
        let at = turn % self.clients.len() as u64;
        &self.clients[usize::try_from(at).unwrap_or(0)]
    }

    fn goes_on(&self) -> bool {
        self.left.load(Ordering::Relaxed) > 0 && !self.ends.load(Ordering::Relaxed)
    }

    fn takes_one(&self) -> bool {
        let take = |left: u64| left.checked_sub(1);
        !self.ends.load(Ordering::Relaxed) && self.left.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }

    fn took(&self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).min(1_000_000);
        let before = self.usual_us.load(Ordering::Relaxed);
        self.usual_us.store(if before == 0 { us } else { (before * 15 + us) / 16 }, Ordering::Relaxed);
    }

    fn count(&self, ran: &[Ran], together: bool) {
        self.together.fetch_add(u64::from(together), Ordering::Relaxed);
        let mut told = self.told.lock();
        for Ran { op, attempt, .. } in ran {
            let tally = told.entry(*op).or_default();
            *match attempt.told {
                Told::Won => &mut tally.won,
                Told::Lost | Told::Missing => &mut tally.lost,
                Told::Declined => &mut tally.declined,
                Told::Nothing => &mut tally.untold,
            } += 1;
        }
    }

    fn violated(&self, what: String) {
        let mut violations = self.violations.lock();
        violations.push(what);
        if violations.len() >= VIOLATIONS_MAX {
            self.ends.store(true, Ordering::Relaxed);
        }
    }
}

/// Runs races at these nodes of one store.
///
/// # Errors
///
/// When the bucket cannot be made, when nothing answers for a minute, or answers what S3 does not. What an order of the
/// requests cannot explain is no error, but stands in the report.
#[boxed]
pub async fn run(options: Options, clients: Vec<Client>) -> anyhow::Result<Report> {
    anyhow::ensure!(!clients.is_empty(), "there is no node to ask");
    anyhow::ensure!(options.contenders >= 2, "a race has two contenders or more");
    let lanes = options.lanes.max(1);
    let shared = Arc::new(Shared {
        prefix: format!("race-{:x}", options.seed),
        left: AtomicU64::new(options.rounds),
        usual_us: AtomicU64::new(0),
        together: AtomicU64::new(0),
        told: Mutex::default(),
        violations: Mutex::default(),
        ends: AtomicBool::new(false),
        clients,
        options,
    });
    let Options { bucket, versioned, .. } = &shared.options;
    let made = lane::retried(&shared, 0, |client| Box::pin(ask::make_bucket(client, bucket, *versioned))).await;
    made.with_context(|| format!("the bucket {bucket} cannot be created"))?;
    let began = Instant::now();
    let mut running: JoinSet<_> = (0..lanes).map(|number| lane::Lane::new(shared.clone(), number).run()).collect();
    let mut open = Vec::new();
    while let Some(ended) = running.join_next().await {
        open.extend(ended??);
    }
    let seconds = began.elapsed().as_secs_f64();
    if !open.is_empty() {
        tokio::time::sleep(SETTLE).await;
    }
    for key in &open {
        lane::look_again(&shared, key).await?;
    }
    let options = &shared.options;
    let report = Report {
        rounds: options.rounds - shared.left.load(Ordering::Relaxed),
        seconds,
        contenders: options.contenders,
        endpoints: shared.clients.len(),
        together: shared.together.load(Ordering::Relaxed),
        versioned: options.versioned,
        seed: options.seed,
        told: shared.told.lock().clone(),
        open: open.len() as u64,
        violations: shared.violations.lock().clone(),
    };
    Ok(report)
}

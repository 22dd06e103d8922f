//! What the pilot tells operators about its key ranges. Field names are part of the API (`docs/native.md`).

use serde::Serialize;
use types::ReplicaId;

use crate::decisions::predict;
use crate::latency::{Choice, Load, Member, members_of, ratio};
use crate::learner::{Learner, Saving};
use crate::pilot::Pilot;
use crate::ranges::Range;

/// A tracked prefix.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct RangeSummary {
    /// The prefix of `bucket/key`; empty for all buckets that are not decided separately.
    pub prefix: String,
    /// The ID in decisions and traces, in hex.
    pub id: String,
    /// How the autopilot treats it.
    pub scope: Scope,
    /// Reads per second, over about ten seconds, without those of its exceptions.
    pub reads: f64,
    /// Writes per second.
    pub writes: f64,
    /// Writes per second that took the slow path or waited for another write.
    pub conflicts: f64,
    /// What is in effect.
    pub choice: Alternative,
}

/// How the autopilot treats a prefix.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// It has one choice for all its keys, apart from its exceptions.
    Whole,
    /// It is part of a larger range.
    Other,
    /// A zone that was set by hand decides for it.
    Manual,
}

/// A choice and its predicted mean latencies.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Alternative {
    /// The lease holders.
    pub leases: Vec<u32>,
    /// The home.
    pub home: Option<u32>,
    /// Of reads.
    pub read_ms: f64,
    /// Of writes.
    pub write_ms: f64,
    /// Of all requests.
    pub mean_ms: f64,
}

/// One member's requests per second.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct MemberLoad {
    /// The member.
    pub replica: u32,
    /// Its reads.
    pub reads: f64,
    /// Its writes.
    pub writes: f64,
}

/// Why a key range has its lease holders and home.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Explanation {
    /// The range.
    #[serde(flatten)]
    pub range: RangeSummary,
    /// The load by member.
    pub members: Vec<MemberLoad>,
    /// The other choice with the best score.
    pub runner_up: Option<Alternative>,
    /// Neither leases nor a home.
    pub without: Alternative,
    /// Its exceptions.
    pub parts: Vec<RangeSummary>,
    /// What the learned policy knows of it, if it has a choice of its own.
    pub learning: Option<Learning>,
    /// The members that get no lease, whatever they read.
    pub avoided: Vec<Avoided>,
    /// The holders that have their lease because they read between the writes of the others.
    pub burst_readers: Vec<u32>,
}

/// A member that gets no lease. Unless it only declines leases, it is no home either.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Avoided {
    /// The member.
    pub replica: u32,
    /// `slow`, `down` or `declines`.
    pub reason: &'static str,
    /// How much longer than a typical member it takes to respond durably, if that is measurable.
    pub delay_ms: Option<f64>,
}

/// What the learned policy knows of a key range.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Learning {
    /// The seconds that it has observed.
    pub observed_s: u32,
    /// Whether the forecast decides. Otherwise the range has the best fixed choice of the last minutes.
    pub follows_forecast: bool,
    /// The load that it expects in the next seconds.
    pub forecast: Vec<MemberLoad>,
    /// The forecasts that this is mixed from.
    pub weights: Vec<Weight>,
    /// The period of the load, if it has one.
    pub period_s: Option<usize>,
    /// The measured cost of conflicts between writes, as a multiple of the latency model's.
    pub conflict_factor: f64,
    /// The same for reads that wait for a write.
    pub read_wait_factor: f64,
    /// Whether the range gets no leases and no home, because they have cost more than they saved.
    pub is_barred: bool,
    /// The latest change of the choice under this pilot.
    pub last_change: Option<LastChange>,
}

/// The share of one forecast in the mixture.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Weight {
    /// What it is based on.
    pub name: &'static str,
    /// For reads.
    pub reads: f64,
    /// For writes.
    pub writes: f64,
}

/// What a change of the choice was predicted to save for each request, and what it has saved.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct LastChange {
    /// The seconds since then.
    pub age_s: u32,
    /// The previous lease holders.
    pub previous_leases: Vec<u32>,
    /// The previous home.
    pub previous_home: Option<u32>,
    /// On the forecast of that time.
    pub predicted_saving_ms: f64,
    /// The requests that have been timed since.
    pub requests: u64,
    /// Their mean latency.
    pub measured_ms: Option<f64>,
    /// The latency that the previous choice would have given them, less the measured one.
    pub measured_saving_ms: Option<f64>,
}

impl Pilot {
    /// All tracked prefixes, in byte order.
    #[must_use]
    pub fn summaries(&self) -> Vec<RangeSummary> {
        self.ranges.shown().map(|(prefix, range)| self.summary(prefix, range)).collect()
    }

    /// Explains the range that decides for a prefix of `bucket/key`, or else the longest tracked prefix of it.
    #[must_use]
    pub fn explain(&self, name: &str) -> Option<Explanation> {
        let containing = || self.ranges.shown().rev().filter(|(prefix, _)| name.starts_with(*prefix));
        let deciding = containing().find(|(_, range)| range.is_selected || range.is_manual);
        let (prefix, range) = deciding.or_else(|| containing().next())?;
        let learner = range.learner.as_ref().filter(|_| range.is_selected);
        let runner_up =
            learner.and_then(|learner| learner.runner_up(&self.delays, &range.record, range.position.choice));
        let is_part =
            |(inner, part): &(&String, &Range)| part.is_selected && *inner != prefix && inner.starts_with(prefix);
        let parts = self.ranges.by_prefix.iter().filter(is_part);
        let burst_readers = learner.map_or(0, |learner| learner.burst_readers()) & range.position.choice.holders;
        Some(Explanation {
            avoided: self.avoided(),
            burst_readers: members_of(burst_readers).map(|member| self.members[member].0).collect(),
            range: self.summary(prefix, range),
            members: self.by_member(&range.record.recent),
            runner_up: runner_up.map(|other| self.alternative(range, other)),
            without: self.alternative(range, Choice::default()),
            parts: parts.map(|(inner, part)| self.summary(inner, part)).collect(),
            learning: learner.map(|learner| self.learning(range, learner)),
        })
    }

    /// The members that get no lease of any range.
    #[must_use]
    pub fn avoided(&self) -> Vec<Avoided> {
        let avoided = |(id, member): (&ReplicaId, &Member)| {
            let reasons = [("slow", member.is_slow), ("down", !member.is_up), ("declines", !member.may_hold)];
            let (reason, _) = reasons.into_iter().find(|(_, applies)| *applies)?;
            Some(Avoided { replica: id.0, reason, delay_ms: Some(member.delay_ms).filter(|ms| *ms > 0.0) })
        };
        self.members.iter().zip(&self.delays.network.members).filter_map(avoided).collect()
    }

    fn learning(&self, range: &Range, learner: &Learner) -> Learning {
        let last_change = |Saving { previous, predicted_ms, requests, measured_ms }| {
            let (holders, home) = self.named(previous);
            LastChange {
                age_s: range.position.age,
                previous_leases: holders.iter().map(|holder| holder.0).collect(),
                previous_home: home.map(|home| home.0),
                predicted_saving_ms: predicted_ms,
                requests: requests.round() as u64,
                measured_ms: measured_ms.map(|(latency_ms, _)| latency_ms),
                measured_saving_ms: measured_ms.map(|(_, saving_ms)| saving_ms),
            }
        };
        let weights = learner.weights().into_iter().map(|(name, [reads, writes])| Weight { name, reads, writes });
        Learning {
            observed_s: learner.rounds(),
            follows_forecast: learner.follows_forecast(),
            forecast: self.by_member(learner.outlook()),
            weights: weights.collect(),
            period_s: learner.period_rounds(),
            conflict_factor: learner.correction().conflicts,
            read_wait_factor: learner.correction().read_waits,
            is_barred: learner.is_barred(),
            // The learner sees a change only in the round after it.
            last_change: learner.saving().filter(|_| range.position.age > 0).map(last_change),
        }
    }

    fn by_member(&self, load: &Load) -> Vec<MemberLoad> {
        let members = self.members.iter().zip(load.reads.iter().zip(&load.writes));
        members.map(|(id, (&reads, &writes))| MemberLoad { replica: id.0, reads, writes }).collect()
    }

    fn summary(&self, prefix: &str, range: &Range) -> RangeSummary {
        let load = &range.record.recent;
        RangeSummary {
            prefix: prefix.to_owned(),
            id: format!("{:016x}", range.id),
            scope: match (range.is_manual, range.is_selected) {
                (true, _) => Scope::Manual,
                (false, true) => Scope::Whole,
                (false, false) => Scope::Other,
            },
            reads: load.reads.iter().sum(),
            writes: load.writes.iter().sum(),
            conflicts: load.conflicts,
            choice: self.alternative(range, range.position.choice),
        }
    }

    fn alternative(&self, range: &Range, choice: Choice) -> Alternative {
        let ((load, cost), (holders, home)) = (predict(&self.delays.network, range, choice), self.named(choice));
        Alternative {
            leases: holders.iter().map(|holder| holder.0).collect(),
            home: home.map(|home| home.0),
            read_ms: ratio(cost.reads, load.reads.iter().sum()),
            write_ms: ratio(cost.writes, load.writes.iter().sum()),
            mean_ms: ratio(cost.total(), load.requests()),
        }
    }
}

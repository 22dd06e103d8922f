//! What the pilot tells operators about its key ranges. Field names are part of the API (`docs/native.md`).

use serde::Serialize;

use crate::forecast::{MEDIUM, TUNED};
use crate::latency::{Choice, Load, ratio};
use crate::optimizer::Scores;
use crate::pilot::Pilot;
use crate::ranges::Range;

/// A tracked prefix.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct RangeSummary {
    /// The prefix of `bucket/key`.
    pub prefix: String,
    /// The ID in decisions and traces, in hex.
    pub id: String,
    /// How the autopilot treats it.
    pub scope: Scope,
    /// Reads per second, over about ten seconds.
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
    /// It has one choice for all its keys.
    Whole,
    /// Its directories are decided separately, or it is part of a larger range.
    Other,
    /// It overlaps a zone that was set by hand.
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
    /// The selected ranges inside this one.
    pub parts: Vec<RangeSummary>,
}

impl Pilot {
    /// All tracked prefixes, in byte order.
    #[must_use]
    pub fn summaries(&self) -> Vec<RangeSummary> {
        self.ranges.by_prefix.iter().map(|(prefix, range)| self.summary(prefix, range)).collect()
    }

    /// Explains the selected range that contains a prefix of `bucket/key`, or else the longest tracked prefix of it.
    #[must_use]
    pub fn explain(&self, name: &str) -> Option<Explanation> {
        let containing = || self.ranges.by_prefix.iter().filter(|(prefix, _)| name.starts_with(*prefix));
        let (prefix, range) = containing().find(|(_, range)| range.is_selected).or_else(|| containing().next_back())?;
        let load = &range.forecast.views[MEDIUM];
        let members = self.members.iter().zip(load.reads.iter().zip(&load.writes));
        let members = members.map(|(id, (&reads, &writes))| MemberLoad { replica: id.0, reads, writes });
        let candidates = Scores::new(&self.network, &range.forecast).shortlist(range.position).candidates;
        let runner_up = candidates.iter().find(|other| range.is_selected && other.choice != range.position.choice);
        let is_part =
            |(inner, part): &(&String, &Range)| part.is_selected && *inner != prefix && inner.starts_with(prefix);
        let parts = self.ranges.by_prefix.iter().filter(is_part);
        Some(Explanation {
            range: self.summary(prefix, range),
            members: members.collect(),
            runner_up: runner_up.map(|other| self.alternative(range, other.choice)),
            without: self.alternative(range, Choice::default()),
            parts: parts.map(|(inner, part)| self.summary(inner, part)).collect(),
        })
    }

    fn summary(&self, prefix: &str, range: &Range) -> RangeSummary {
        let load = &range.forecast.views[MEDIUM];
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
        // The optimizer's average fades within seconds of the last request.
        let views = &range.forecast.views;
        let load: &Load = &views[if views[TUNED].requests() > 0.1 { TUNED } else { MEDIUM }];
        let (cost, (holders, home)) = (self.network.cost(load, choice), self.named(choice));
        Alternative {
            leases: holders.iter().map(|holder| holder.0).collect(),
            home: home.map(|home| home.0),
            read_ms: ratio(cost.reads, load.reads.iter().sum()),
            write_ms: ratio(cost.writes, load.writes.iter().sum()),
            mean_ms: ratio(cost.total(), load.requests()),
        }
    }
}

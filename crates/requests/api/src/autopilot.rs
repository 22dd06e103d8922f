//! The routes under `autopilot`. `docs/tuning.md#the-autopilot` explains the terms.
//!
//! A predicted latency is `null` when it is not finite.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The names of nodes, by replica number.
pub type Names = BTreeMap<u32, String>;

/// The response of `GET autopilot`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Overview {
    /// The responding node's state.
    pub local: AutopilotStatus,
    /// The pilot's state; `null` if there is no pilot or it does not respond.
    pub pilot: Option<AutopilotStatus>,
    /// The key ranges that the pilot tracks.
    pub ranges: Vec<Range>,
    /// The names of nodes.
    pub names: Names,
}

/// The autopilot at one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AutopilotStatus {
    /// The cluster's mode.
    pub mode: Mode,
    /// The member that decides; `null` while the autopilot is off or there is one member.
    pub pilot: Option<u32>,
    /// Whether the node is allowed to hold leases.
    pub may_hold_leases: bool,
    /// The leases that it holds now, including those set by hand.
    pub leases_held: u64,
    /// The key ranges to which the autopilot has given lease holders or a home.
    pub placements: u64,
    /// The hash that identifies the node's learned policy. In 0.2.0, that of its model file.
    pub model: Option<String>,
    /// Why a node of 0.2.0 has no model. Later nodes need none.
    pub model_error: Option<String>,
    /// The decisions that the node has recorded since its start.
    pub decisions: u64,
    /// How often a jump of the wall clock has ended the node's leases.
    pub clock_jumps: u64,
    /// Present at the pilot.
    pub piloting: Option<Piloting>,
}

open_enum! {
    /// The policy that decides.
    Mode {
        /// Only key ranges set by hand have leases and homes.
        Off = "off",
        /// The same as `learned`. Before 0.4.0, a fixed rule decided.
        Optimizer = "optimizer",
        /// The same as `learned`. Before 0.4.0, the learned policy was only compared with that rule.
        Shadow = "shadow",
        /// The learned policy decides.
        Learned = "learned",
    }
}

/// The state that only the pilot has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Piloting {
    /// Tracked prefixes.
    pub ranges: u64,
    /// Why the learned policy does not decide in full.
    pub fallback: Option<Fallback>,
    /// The predicted mean latency of recent requests without the autopilot.
    pub off_ms: Option<f64>,
    /// The same in the mode `optimizer`. Since 0.4.0 it equals `learned_ms`.
    pub optimizer_ms: Option<f64>,
    /// The same under the learned policy.
    pub learned_ms: Option<f64>,
    /// Their measured mean latency; `null` without requests, and before cluster version 6. Since 0.3.0.
    pub measured_ms: Option<f64>,
    /// Key ranges in whose load the learned policy has found a period. Since 0.3.0.
    pub periodic_ranges: Option<u64>,
    /// Key ranges that it leaves without leases and home, because they have cost more than they saved. Since 0.3.0.
    pub barred_ranges: Option<u64>,
    /// The time that the last round of decisions took.
    pub round_us: u64,
}

open_enum! {
    /// Why the learned policy does not decide in full.
    Fallback {
        /// A pilot of 0.2.0 has no usable model.
        NoModel = "no_model",
        /// The model of a pilot of 0.2.0 was not trained for this cluster's size or delays.
        OutOfRange = "out_of_range",
        /// Deciding was too slow, and the forecasts are suspended.
        Slow = "slow",
        /// The learned policy of a pilot before 0.4.0 did worse than the optimizer.
        Worse = "worse",
    }
}

/// A key range, with its load and the choice in effect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Range {
    /// A prefix of `bucket/key`. The empty one stands for all buckets that are not decided separately.
    pub prefix: String,
    /// Its ID in decisions and traces, in hex.
    pub id: String,
    /// How the autopilot treats it.
    pub scope: Scope,
    /// Reads per second.
    pub reads: f64,
    /// Writes per second.
    pub writes: f64,
    /// Writes per second that took the slow path or waited for another write.
    pub conflicts: f64,
    /// The choice in effect.
    pub choice: Choice,
}

open_enum! {
    /// How the autopilot treats a key range. One that is split, or is part of a larger one, has the value `other`.
    Scope {
        /// One choice applies to all its keys.
        Whole = "whole",
        /// It overlaps a key range that was set by hand.
        Manual = "manual",
    }
}

/// Lease holders and a home, with their predicted latencies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Choice {
    /// The lease holders.
    pub leases: Vec<u32>,
    /// The home.
    pub home: Option<u32>,
    /// The mean latency of reads.
    pub read_ms: Option<f64>,
    /// The mean latency of writes.
    pub write_ms: Option<f64>,
    /// The mean latency of all requests.
    pub mean_ms: Option<f64>,
}

/// The body of `POST autopilot`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetMode {
    /// The new mode.
    pub mode: Mode,
}

/// The response of `POST autopilot`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ModeSet {
    /// The mode now.
    pub mode: Mode,
    /// The names of nodes.
    pub names: Names,
}

/// The response of `GET autopilot/explain`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Explanation {
    /// The key range that contains the prefix.
    pub range: ExplainedRange,
    /// The names of nodes.
    pub names: Names,
}

/// The members that the pilot treats specially. Parse it from the same JSON as [`Overview`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberNotes {
    /// The members that get no lease, whatever they read; `null` if the pilot does not respond. Since 0.5.0.
    pub avoided: Option<Vec<Avoided>>,
    /// In an explanation, the holders that have their lease because they read between the writes of the others. Since 0.5.0.
    pub burst_readers: Option<Vec<u32>>,
}

/// The same for one key range. Parse it from the same JSON as [`Explanation`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RangeNotes {
    /// The notes on the explained range.
    pub range: MemberNotes,
}

/// A member to which the autopilot gives no lease.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Avoided {
    /// The member.
    pub replica: u32,
    /// Why it is avoided.
    pub reason: AvoidedReason,
    /// How much longer than a typical member it takes to respond durably, if that is measurable.
    pub delay_ms: Option<f64>,
}

open_enum! {
    /// Why the autopilot avoids a member.
    AvoidedReason {
        /// It is slow or stalled. It is no home either.
        Slow = "slow",
        /// It sends the pilot no reports. It is no home either.
        Down = "down",
        /// It runs with `--leases-hold=false`, or is stopping.
        Declines = "declines",
    }
}

/// A key range, with the alternatives to its choice.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExplainedRange {
    /// The range.
    #[serde(flatten)]
    pub summary: Range,
    /// Its load by member.
    pub members: Vec<MemberLoad>,
    /// The next best choice.
    pub runner_up: Option<Choice>,
    /// The choice of neither leases nor a home.
    pub without: Choice,
    /// The selected ranges inside this one.
    pub parts: Vec<Range>,
    /// What the learned policy knows of it; `null` unless it has a choice of its own. Since 0.3.0.
    pub learning: Option<Learning>,
}

/// What the learned policy knows of a key range.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Learning {
    /// The seconds that it has observed.
    pub observed_s: u32,
    /// Whether the forecast decides, and not the best fixed choice of the last minutes. Since 0.4.0.
    pub follows_forecast: Option<bool>,
    /// The load that it expects in the next seconds.
    pub forecast: Vec<MemberLoad>,
    /// The forecasts that this is mixed from.
    pub weights: Vec<Weight>,
    /// The period of the load, if it has one.
    pub period_s: Option<u64>,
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
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Weight {
    /// What it is based on.
    pub name: String,
    /// For reads.
    pub reads: f64,
    /// For writes.
    pub writes: f64,
}

/// What a change of the choice was predicted to save for each request, and what it has saved.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LastChange {
    /// The seconds since then.
    pub age_s: u32,
    /// The previous lease holders.
    pub previous_leases: Vec<u32>,
    /// The previous home.
    pub previous_home: Option<u32>,
    /// On the forecast of that time.
    pub predicted_saving_ms: Option<f64>,
    /// The requests that have been timed since.
    pub requests: u64,
    /// Their mean latency.
    pub measured_ms: Option<f64>,
    /// The latency that the previous choice would have given them, less the measured one.
    pub measured_saving_ms: Option<f64>,
}

/// The requests to a key range that arrive at one member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberLoad {
    /// The member.
    pub replica: u32,
    /// Reads per second.
    pub reads: f64,
    /// Writes per second.
    pub writes: f64,
}

/// The response of `GET autopilot/history`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// The newest decisions, oldest first.
    pub decisions: Vec<Decision>,
    /// The names of nodes.
    pub names: Names,
}

/// A decision of the autopilot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Decision {
    /// The order key of its ledger entry, in hex.
    pub order: String,
    /// When it was made.
    pub time_ms: u64,
    /// The bucket of the key range.
    pub bucket: String,
    /// The ID of the key range, in hex.
    pub id: String,
    /// The prefix of `bucket/key`, while the pilot still tracks it.
    pub prefix: Option<String>,
    /// The new lease holders.
    pub leases: Vec<u32>,
    /// The new home.
    pub home: Option<u32>,
    /// Why the previous choice was left.
    pub reason: String,
    /// The predicted mean latency of the previous choice.
    pub before_ms: f64,
    /// The predicted mean latency of this one.
    pub after_ms: f64,
    /// The hash that identifies the learned policy, if that policy decided.
    pub model: Option<String>,
}

/// The response of `GET autopilot/trace`. Frames have a versioned format of their own, `autopilot::Frame`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Trace<Frame> {
    /// The pilot's recent observations, oldest first.
    pub frames: Vec<Frame>,
    /// The names of nodes.
    pub names: Names,
}

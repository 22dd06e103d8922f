//! The route `plan`: what a set of members is expected to give. Since 0.5.0; `docs/layouts.md#predict-latency-and-space` explains the model.

use serde::{Deserialize, Serialize};

use crate::health::RegionLoss;

/// The response of `GET plan`, and the output of `entangle cluster plan --json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Plan {
    /// What the plan was computed from.
    pub layout: Layout,
    /// How large bodies are stored, in words, such as `3 copies`.
    pub stored_as: String,
    /// The latency in each region while all members run.
    pub writes: Vec<WriteLatency>,
    /// The bytes of large objects at which the first member is full; `null` if that is unknown, or they are in vaults.
    pub usable_bytes: Option<u64>,
    /// The name of that member.
    pub first_full: Option<String>,
    /// What the loss of each region costs.
    pub losses: Vec<Loss>,
    /// The pairs of regions whose round trip is neither measured nor given.
    pub missing_round_trips: Vec<(String, String)>,
    /// Why a figure is unknown, or a placement is not applied.
    pub notes: Vec<String>,
}

/// The members of one group, their placement and their network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Layout {
    /// The members.
    pub members: Vec<Member>,
    /// The nodes that have joined and can become members.
    pub waiting: Vec<Member>,
    /// How many members may fail.
    pub faults: u32,
    /// The number that an operator has set for `faults`, which stays when members change. Since 0.6.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chosen_faults: Option<u32>,
    /// The most copies that the members store by default; absent below cluster version 9. Since 0.6.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_copies_max: Option<u8>,
    /// The cluster version.
    pub logic: u32,
    /// The default placement.
    pub placement: Placement,
    /// The known round trips between and inside regions.
    pub round_trips: Vec<RoundTrip>,
    /// The time of one flush of a journal.
    pub flush_us: u64,
}

/// A present or proposed member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Member {
    /// Its replica number; `null` for a node that does not exist yet.
    pub replica: Option<u32>,
    /// Its name.
    pub name: String,
    /// Its region.
    pub region: String,
    /// Whether it is an arbiter.
    pub arbiter: bool,
    /// Its space for large bodies, used or free; `null` if that is unknown.
    pub disk_bytes: Option<u64>,
    /// The number of disks that have this space; `null` if that is unknown.
    pub disks: Option<u32>,
}

/// Where large bodies go. Without `copies` and `code`, the members store the default number of copies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Placement {
    /// The number of full copies.
    pub copies: Option<u8>,
    /// The data and parity fragments of an erasure code.
    pub code: Option<(u8, u8)>,
    /// The fewest copies with which a write succeeds while members are down; `null` for the default.
    pub min_copies: Option<u8>,
    /// For a forced code, the member failures that it must survive.
    pub accepted_faults: Option<u8>,
    /// Whether the code is in use, and so stays when members change. Since 0.6.0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub code_stays: bool,
    /// The name and the region of each vault; empty if the members store the bodies.
    pub vaults: Vec<(String, String)>,
}

/// The round trip between two regions, or between two members of one region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RoundTrip {
    /// The regions, in alphabetical order.
    pub between: (String, String),
    /// The time.
    pub round_trip_us: u64,
}

impl RoundTrip {
    /// The order of the regions does not matter.
    #[must_use]
    pub fn new(one: &str, other: &str, round_trip_us: u64) -> Self {
        Self { between: (one.min(other).to_owned(), one.max(other).to_owned()), round_trip_us }
    }
}

/// The expected median latency of writes at a member in one region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WriteLatency {
    /// The region.
    pub region: String,
    /// Whether writes commit by echo, and not on the fast path; `null` without `small_us`.
    pub echo: Option<bool>,
    /// Of a body within the inline limit; `null` if it is unknown, or such writes fail.
    pub small_us: Option<u64>,
    /// Of a body just over that limit; `null` if it is unknown, or such writes fail.
    pub large_us: Option<u64>,
    /// Whether small writes fail.
    pub small_fails: bool,
    /// Whether large writes fail.
    pub large_fails: bool,
}

/// What the loss of one region costs a group that was healthy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Loss {
    /// The region, and what health reports about it.
    #[serde(flatten)]
    pub health: RegionLoss,
    /// The latency in each other region meanwhile.
    pub writes: Vec<WriteLatency>,
}

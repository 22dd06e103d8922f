//! Gaps in a group's ledger, the ledgers of removed groups, and a retention that is not in force yet (`docs/receipts.md#the-archive`). Since 0.5.0.

use serde::{Deserialize, Serialize};

use crate::groups::GroupName;

/// A response of the routes `storage` and `log`, with the fields that describe the ledger.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WithLedger<T> {
    /// The other fields.
    #[serde(flatten)]
    pub response: T,
    /// The entries whose loss an operator has accepted, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
    /// Present for a day after the retention was shortened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_retention: Option<FormerRetention>,
}

impl<T> WithLedger<T> {
    /// Extends a response.
    pub fn new(response: T, gaps: Vec<Gap>, former_retention: Option<FormerRetention>) -> Self {
        Self { response, gaps, former_retention }
    }
}

/// Consecutive lost entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The index of the first.
    pub first: u64,
    /// The index of the last.
    pub last: u64,
}

impl From<std::ops::Range<u64>> for Gap {
    fn from(entries: std::ops::Range<u64>) -> Self {
        Self { first: entries.start, last: entries.end.saturating_sub(1) }
    }
}

/// The longer retention that is still in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerRetention {
    /// `null` keeps details for ever.
    pub seconds: Option<u64>,
    /// When the shorter retention takes effect.
    pub until_ms: u64,
}

/// The body of a `POST scrub` that may give up ledger entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AcceptLoss {
    /// Whether to record the entries without any good copy as lost for good.
    pub accept_loss: bool,
}

/// A response of the routes `groups` and `group-names`, with the removed groups whose ledgers are still served.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WithRetired<T> {
    /// The other fields.
    #[serde(flatten)]
    pub response: T,
    /// Those groups, by number.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<RetiredGroup>,
    /// Only in `groups`, and from a restored root: the numbers of the groups whose keys and buckets it waits for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited: Vec<u32>,
}

impl<T> WithRetired<T> {
    /// Extends a response.
    pub fn new(response: T, retired: Vec<RetiredGroup>) -> Self {
        Self { response, retired, awaited: Vec::new() }
    }
}

/// A removed group that has handed over its ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RetiredGroup {
    /// The group.
    pub group: GroupName,
    /// The group that serves its ledger.
    pub heir: GroupName,
}

impl RetiredGroup {
    /// Pairs a group with its heir.
    #[must_use]
    pub fn new(group: GroupName, heir: GroupName) -> Self {
        Self { group, heir }
    }
}

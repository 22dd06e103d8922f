//! The route `timeline`: the requests, latency and free space of one node over the last day. Since 0.5.0.

use serde::{Deserialize, Serialize};

/// The response of `GET timeline`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Timeline {
    /// The node.
    pub replica: u32,
    /// Oldest first; at most 1,440. No interval covers a time at which the node was not running.
    pub intervals: Vec<Interval>,
}

/// About one minute. Latencies are those of successful small requests, and `null` if there were none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Interval {
    /// When it ended, by the node's clock.
    pub end_ms: u64,
    /// Its length.
    pub duration_ms: u64,
    /// Reads and listings.
    pub reads: u64,
    /// Changes to objects.
    pub writes: u64,
    /// Requests of either kind that ended with a server error.
    pub errors: u64,
    /// The median latency of reads.
    pub read_p50_us: Option<u64>,
    /// Their 99th percentile.
    pub read_p99_us: Option<u64>,
    /// The median latency of writes.
    pub write_p50_us: Option<u64>,
    /// Their 99th percentile.
    pub write_p99_us: Option<u64>,
    /// Free bytes of the data directory's file system at its end.
    pub disk_free: u64,
}

//! What a driver starts from, and its timeouts.

use std::time::Duration;

use dace::Membership;
use detector::Patience;
use types::command::Genesis;
use types::{ReplicaId, Timestamp};

const MS: u64 = 1_000_000;

/// The result of recovery, and the settings of a driver.
#[derive(Clone)]
pub struct Config {
    /// This replica.
    pub replica: ReplicaId,
    /// The newest epoch known here.
    pub membership: Membership,
    /// The first command of the group.
    pub genesis: Genesis,
    /// Whether the state already holds the genesis.
    pub is_founded: bool,
    /// Whether the core is already started. Only a replica that is the sole member of all its epochs can skip the
    /// rollback check.
    pub is_started: bool,
    /// The newest cut.
    pub cut: Timestamp,
    /// The highest timestamp executed so far.
    pub executed: Timestamp,
    /// The newest cluster version that this build can execute.
    pub cluster_version_max: u32,
    /// Secret random bytes, fresh for each process. Salts are derived from them.
    pub seed: [u8; 32],
    /// Intervals and timeouts.
    pub timers: Timers,
}

/// Intervals and timeouts, in nanoseconds. Safety depends on none of them. Nodes use the defaults; the simulator also
/// tries others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timers {
    /// Between heartbeats to a member that waits for promises. In a hurried group, other members get those of a busy
    /// core two to four times as far apart.
    pub heartbeat_busy_ns: u64,
    /// Between heartbeats otherwise, unless the group is quiet. A record that nobody waits for is flushed within this time.
    pub heartbeat_idle_ns: u64,
    /// The shortest silence after which a peer whose journal is read here is suspected. The round trip is added to it,
    /// since a lost packet arrives one round trip late.
    pub suspect_min_ns: u64,
    /// The longest such silence, however irregular the peer has been.
    pub suspect_max_ns: u64,
    /// The silence after which a peer is suspected that is quiet, or whose journal is not read here. A group becomes
    /// quiet after this long without work, and then sends two heartbeats in this time.
    pub suspect_unread_ns: u64,
    /// Between attempts to pass the rollback check, or to open a stream.
    pub connect_ns: u64,
    /// How long the response to a hello is awaited, beyond the round trip.
    pub hello_ns: u64,
    /// Between updates of the preferred quorum.
    pub preference_ns: u64,
    /// Between repetitions of an unchanged epoch notice. Notices may be lost, and non-members receive nothing else. The
    /// interval is longer while every linked peer receives heartbeats.
    pub notice_ns: u64,
    /// How long the rollback check waits for the remaining members once enough of them have confirmed.
    pub rollback_check_ns: u64,
    /// How long a founding member leaves the genesis to each member before it.
    pub bootstrap_ns: u64,
    /// Between attempts to fetch a snapshot.
    pub snapshot_ns: u64,
    /// How long a replay of trimmed records may make no progress before a state transfer takes its place.
    pub replay_stall_ns: u64,
    /// The bytes of trimmed records that a peer may send ahead of what this replica has read.
    pub replay_window_len: u64,
    /// For how long after a member's last progress in catching up the journals are kept beyond their budget.
    pub extension_ns: u64,
    /// Between checks whether a journal can be trimmed.
    pub trim_ns: u64,
    /// How long a lost quorum, or missing clock readings, count as a brief interruption that requests wait out.
    pub grace_ns: u64,
    /// How long a journal flush may be outstanding before the replica counts as stalled.
    pub stall_ns: u64,
    /// A replica is not ready once a majority has had a record for this long that it has not read.
    pub lag_ns: u64,
    /// A delay up to this makes no member slow and changes no rank. Tests on a loaded machine raise it.
    pub slow_margin_ns: u64,
    /// How much network time an echo commit must save. It takes one more flush and more records than the fast path.
    pub echo_margin_ns: u64,
    /// How many flushes a busy replica starts at most within the round trip to its nearest majority. Zero means any number.
    pub flushes_per_round_trip: u64,
}

impl Timers {
    /// What nodes use.
    pub const DEFAULT: Self = Self {
        heartbeat_busy_ns: 5 * MS,
        heartbeat_idle_ns: 50 * MS,
        // Two heartbeats may be late. A loaded machine was measured to need this much.
        suspect_min_ns: 150 * MS,
        suspect_max_ns: 500 * MS,
        suspect_unread_ns: 1_000 * MS,
        connect_ns: 200 * MS,
        hello_ns: 2_000 * MS,
        preference_ns: 100 * MS,
        notice_ns: 250 * MS,
        rollback_check_ns: 3_000 * MS,
        bootstrap_ns: 2_000 * MS,
        snapshot_ns: 500 * MS,
        replay_stall_ns: 3_000 * MS,
        replay_window_len: 4 << 20,
        // A request of a state transfer may take a minute to fail.
        extension_ns: 120_000 * MS,
        trim_ns: 100 * MS,
        grace_ns: 1_000 * MS,
        stall_ns: 5_000 * MS,
        lag_ns: 5_000 * MS,
        slow_margin_ns: 0,
        echo_margin_ns: 2 * MS,
        flushes_per_round_trip: 32,
    };

    pub(crate) fn heartbeat_quiet_ns(&self) -> u64 {
        (self.suspect_unread_ns / 2).max(self.heartbeat_idle_ns)
    }

    pub(crate) fn detector(&self) -> Patience {
        Patience {
            interval: Duration::from_nanos(self.heartbeat_idle_ns),
            threshold: 8,
            floor: Duration::from_nanos(self.suspect_min_ns),
            ceiling: Duration::from_nanos(self.suspect_max_ns),
        }
    }
}

//! The Raft engine, a baseline for benchmarks. The openraft library orders the commands. Everything else is shared
//! with the DACE engine: the journal and its writer, the catalog and its overlay, the sealer, the ledger and the
//! mesh.
//!
//! `run.rs` replaces the DACE loop. It reads the same inbox and feeds the same sealer.
//!
//! ```text
//! client -> loop -> the leader's RaftCore -> journals of a majority -> every member executes -> the client's node responds
//! ```
//!
//! | file | purpose |
//! | --- | --- |
//! | `order.rs` | the payload of a log entry |
//! | `log.rs`, `shelf.rs` | openraft's log, in the journal and in memory |
//! | `stamps.rs` | the clock for command timestamps |
//! | `record.rs` | the journal records |
//! | `machine.rs` | openraft's state machine |
//! | `proposals.rs` | commands in flight, at the node that accepted them |
//! | `network.rs`, `wire.rs` | openraft's network, and its frames |
//! | `handlers.rs` | handles frames from other members |
//! | `reads.rs` | linearizable reads |
//! | `members.rs` | membership changes |
//! | `run.rs` | the loop |
//! | `start.rs` | start-up |

mod error;
mod handlers;
mod log;
mod machine;
mod members;
mod network;
mod order;
mod proposals;
mod reads;
mod record;
mod run;
mod shelf;
mod stamps;
mod start;
mod wire;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

use openraft::EmptyNode;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, watch};
use types::{ReplicaId, Timestamp};

use crate::group::handle::Group;
use log::Log;
use machine::Machine;
use network::Calls;
use order::Order;
use proposals::Proposals;

pub(crate) use start::start;
pub(crate) use wire::VERSION;

openraft::declare_raft_types!(
    /// What openraft is told of this engine.
    pub(crate) Types:
        D = Order,
        R = (),
        NodeId = u32,
        Node = EmptyNode,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u32>,
        AsyncRuntime = openraft_rt_tokio::TokioRuntime,
);

type LogId = openraft::type_config::alias::LogIdOf<Types>;
type Vote = openraft::type_config::alias::VoteOf<Types>;
type Entry = openraft::type_config::alias::EntryOf<Types>;
type Members = openraft::Membership<u32, EmptyNode>;
type StoredMembers = openraft::type_config::alias::StoredMembershipOf<Types>;
type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<Types>;
type Snapshot = openraft::type_config::alias::SnapshotOf<Types, machine::Fetched>;
type Raft = openraft::Raft<Types, Machine>;

/// How far the state machine has come here.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Applied {
    /// Index of the next entry.
    next: u64,
    /// Timestamp of the last command.
    timestamp: Timestamp,
}

/// Who leads, and in which term.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Leading {
    term: u64,
    leader: ReplicaId,
}

/// What the parts of the engine share, and what callers reach it by.
pub(crate) struct Engine {
    group: Weak<Group>,
    replica: ReplicaId,
    raft: Raft,
    log: Arc<Log>,
    proposals: Arc<Proposals>,
    calls: Arc<Calls>,
    applied: watch::Receiver<Applied>,
    runtime: Handle,
    /// When a leader was heard last, or, as the leader, a majority, in ns of the monotonic clock.
    heard_ns: AtomicU64,
    /// From when on this replica votes, by the same clock. Before it ended it may have acknowledged a leader, which answers reads under its
    /// lease for that; openraft forgets it.
    votes_from_ns: u64,
    /// The last command of each node that was taken up here as the leader, in its term: see [`Proposals`]. Locked
    /// until openraft has them: a member that has a new link may still be heard on the old one.
    taken: Mutex<BTreeMap<ReplicaId, (u64, types::CommandId)>>,
    sleeps: reads::Sleeps,
    /// Held while the members change: see `members.rs`.
    changes: Mutex<()>,
}

impl Engine {
    /// Who leads, as far as it is known here.
    pub(crate) fn leader(&self) -> Option<ReplicaId> {
        self.leading().map(|leading| leading.leader)
    }

    /// The same, and the term.
    fn leading(&self) -> Option<Leading> {
        use openraft::async_runtime::WatchReceiver as _;
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.filter(|_| metrics.vote.is_committed())?;
        Some(Leading { term: metrics.vote.leader_id.term, leader: ReplicaId(leader) })
    }
}

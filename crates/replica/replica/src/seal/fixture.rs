//! A sealer in memory, for tests.

use std::sync::Arc;

use store::disk::MemDisk;
use store::log::LogFiles;
use store::state::MemState;
use types::command::{CreateBucket, Genesis, PutObject};
use types::{ClusterId, Command, CommandId, Epoch, GroupId, Incarnation, Op, ReplicaId, SlotSet, Timestamp};

use super::{Head, Sealer};
use crate::Block;
use crate::apply::{Executed, apply};
use crate::overlay::Overlay;

pub(super) const BUCKET: &str = "photos";

pub(super) fn command(salt: u8, op: Op) -> Command {
    let principal = String::new();
    Command {
        salt: [salt; 32],
        principal,
        request: None,
        op,
        judged: Vec::new(),
        logic: 0,
        forwarded: None,
        deadline: None,
        in_flight: None,
        accepted: None,
    }
}

/// Writes an empty object into [`BUCKET`].
pub(super) fn put(key: &str) -> Op {
    let digest = *blake3::hash(b"").as_bytes();
    Op::PutObject(PutObject { bucket: BUCKET.to_owned(), key: key.to_owned(), digest, ..PutObject::default() })
}

/// A log of its own.
pub(super) struct Node {
    pub(super) state: Arc<MemState>,
    overlay: Arc<Overlay>,
    pub(super) sealer: Sealer<MemState>,
}

impl Node {
    pub(super) fn new() -> Self {
        let log = Arc::new(LogFiles::open(Arc::new(MemDisk::new())).unwrap());
        Self::resume(Arc::new(MemState::new()), log)
    }

    /// [`BUCKET`] is created and sealed at timestamp 1.
    pub(super) fn with_bucket() -> Self {
        let mut node = Self::new();
        let create = CreateBucket { bucket: BUCKET.to_owned(), ..CreateBucket::default() };
        let executed = node.execute_op(1, 7, Op::CreateBucket(create));
        node.seal(&[executed]);
        node
    }

    pub(super) fn resume(state: Arc<MemState>, log: Arc<LogFiles>) -> Self {
        let overlay = Arc::new(Overlay::default());
        let sealer = Sealer::resume(GroupId(1), state.clone(), log, overlay.clone(), true).unwrap();
        Self { state, overlay, sealer }
    }

    /// A command, told from others by its salt. Only the first genesis is applied, and all of them are entries.
    pub(super) fn execute(&self, at: u64, salt: u8) -> Arc<Executed> {
        let genesis = Genesis { cluster: ClusterId([1; 16]), origin: "log".to_owned(), members: vec![], quorum: 1 };
        self.execute_op(at, salt, Op::Genesis(genesis))
    }

    pub(super) fn execute_op(&self, at: u64, salt: u8, op: Op) -> Arc<Executed> {
        self.execute_command(at, &command(salt, op))
    }

    pub(super) fn execute_command(&self, at: u64, command: &Command) -> Arc<Executed> {
        let id = CommandId { replica: ReplicaId(1), incarnation: Incarnation(1), counter: at };
        let place = (Timestamp(at), id);
        apply(&self.overlay, self.state.as_ref(), Epoch(1), place, SlotSet::All, command).unwrap()
    }

    pub(super) fn seal(&mut self, executed: &[Arc<Executed>]) -> Head {
        let cut = executed.last().unwrap().timestamp;
        self.sealer.seal(&Block { epoch: Epoch(1), cut, executed: executed.to_vec() }).unwrap()
    }
}

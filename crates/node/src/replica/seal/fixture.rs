//! A sealer in memory, for tests.

use std::sync::Arc;

use store::disk::MemDisk;
use store::log::LogFiles;
use store::state::MemState;
use types::command::Genesis;
use types::{ClusterId, Command, CommandId, Epoch, GroupId, Incarnation, Op, ReplicaId, SlotSet, Timestamp};

use super::{Head, Sealer};
use crate::replica::Block;
use crate::replica::apply::{Executed, apply};
use crate::replica::overlay::Overlay;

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
        let command = Command {
            salt: [salt; 32],
            principal: String::new(),
            request: None,
            op,
            judged: Vec::new(),
            logic: 0,
            forwarded: None,
        };
        let id = CommandId { replica: ReplicaId(1), incarnation: Incarnation(1), counter: at };
        let place = (Timestamp(at), id);
        apply(&self.overlay, self.state.as_ref(), Epoch(1), place, SlotSet::All, &command).unwrap()
    }

    pub(super) fn seal(&mut self, executed: &[Arc<Executed>]) -> Head {
        let cut = executed.last().unwrap().timestamp;
        self.sealer.seal(&Block { epoch: Epoch(1), cut, executed: executed.to_vec() }).unwrap()
    }
}

//! Bootstrapping a new group. The first founding member proposes the genesis, and the others follow one after another in
//! case it is down. Only the first of these commands has an effect.

use types::command::Genesis;
use types::{Op, ReplicaId};

use crate::context::Context;
use crate::effect::Effect;
use crate::writes::propose_own;

/// Between two lookups of the genesis in the state.
const LOOK_UP_NS: u64 = 20_000_000;

pub(crate) struct Bootstrap {
    genesis: Genesis,
    pub(crate) is_founded: bool,
    /// When the core started.
    pub(crate) started_ns: u64,
    has_proposed: bool,
    due_ns: u64,
}

impl Bootstrap {
    pub(crate) fn new(genesis: Genesis, is_founded: bool) -> Self {
        Self { genesis, is_founded, started_ns: 0, has_proposed: false, due_ns: 0 }
    }

    /// Asks whether the state holds the genesis, if that is due. Returns whether it asked.
    pub(crate) fn look_up<W, R>(&mut self, context: &mut Context<W, R>) -> bool {
        let is_due = !self.is_founded && context.is_due(&mut self.due_ns, LOOK_UP_NS);
        if is_due {
            context.emit(Effect::LookUpGenesis);
        }
        is_due
    }

    /// Proposes the genesis if it is still missing and this member's turn has come.
    pub(crate) fn propose<W, R>(&mut self, context: &mut Context<W, R>) {
        let is_first_epoch = context.membership.entry.is_none();
        let Some(rank) = self.rank(context.replica).filter(|_| is_first_epoch) else { return };
        let is_turn = context.now.mono_ns >= self.started_ns + context.timers.bootstrap_ns * rank;
        if is_turn && context.is_started && !self.is_founded && !self.has_proposed {
            // The core refuses until it is running and has clock readings of its peers. The next lookup tries again.
            self.has_proposed = propose_own(context, Op::Genesis(self.genesis.clone())).is_ok();
        }
    }

    fn rank(&self, replica: ReplicaId) -> Option<u64> {
        (0..).zip(&self.genesis.members).find(|(_, member)| member.replica == replica).map(|(rank, _)| rank)
    }
}

//! Group commit for the sealer (`docs/internals/consensus.md`, "Cuts").
//!
//! Whatever its size, a sealed block costs a state batch, four file writes, a journal record, two signatures and a message
//! to each peer. The blocks of one window share these: of a long window while nobody waits for the ledger, and otherwise
//! of a short one, only under overload.
//!
//! A head is certified only if a majority signs the same one. Each member decides for itself whether to group, but no
//! group spans two windows. So all members sign the last head of every long window, and of every short one while hurried.

use std::time::Duration;

use bytes::Bytes;
use driver::pacing::Pacer;
use types::time::TICK_NS;
use types::{Now, ReplicaId, SlotSet, Timestamp};

use super::Block;

/// Divides the long window.
const WINDOW_NS: u64 = 5 * TICK_NS;
/// Divides a second, because witnesses cosign the last head of each second.
const LONG_WINDOW_NS: u64 = 5 * WINDOW_NS;
/// Blocks are held only while they arrive at least this much later than they can.
const DELAY_MIN: Duration = Duration::from_millis(10);
/// The longest wait for the rest of a window, which may have no more blocks.
const HOLD_MAX_NS: u64 = WINDOW_NS + TICK_NS;
/// With this many bytes of rows and entries, a group gains nothing from more blocks.
const LEN_MAX: usize = 1 << 20;
/// About the size of a ledger entry with its side record.
const ENTRY_LEN: usize = 400;

/// The blocks that wait to be sealed together: at most those of one window.
#[derive(Default)]
pub struct Grouping {
    /// Detects overload from the age of blocks on arrival.
    pacer: Pacer,
    /// Whether nobody waits for the ledger.
    is_unhurried: bool,
    held: Vec<Block>,
    len: usize,
    /// When the oldest held block arrived, and when the last block did.
    first_ns: u64,
    last_ns: u64,
}

impl Grouping {
    /// Takes the next block. Returns the groups that are to be sealed now, in order.
    pub fn push(&mut self, block: Block, now: Now) -> impl Iterator<Item = Vec<Block>> + use<> {
        let may_hold = self.observe(&block, now) || self.is_unhurried;
        let window_ns = if self.is_unhurried { LONG_WINDOW_NS } else { WINDOW_NS };
        let window_of = |cut: Timestamp| cut.0 / window_ns;
        let is_next_window = self.held.first().is_some_and(|held| window_of(held.cut) != window_of(block.cut));
        let earlier = if is_next_window { self.take() } else { None };
        if self.held.is_empty() {
            self.first_ns = now.mono_ns;
        }
        let writes = block.executed.iter().flat_map(|executed| &executed.writes);
        self.len += writes.map(|write| write.key.len() + write.value.as_ref().map_or(0, Bytes::len)).sum::<usize>();
        self.len += ENTRY_LEN * block.executed.iter().map(|executed| executed.facts.len()).sum::<usize>();
        let ends_window = window_of(block.cut.plus_ns(TICK_NS)) != window_of(block.cut);
        // Membership changes and other administrative commands are not delayed.
        let is_urgent = block.executed.iter().any(|executed| executed.slots == SlotSet::All);
        self.held.push(block);
        let is_due = !may_hold || ends_window || is_urgent || self.len >= LEN_MAX;
        let current = if is_due { self.take() } else { None };
        earlier.into_iter().chain(current)
    }

    /// Whether somebody waits for the ledger, as is assumed at first. No blocks may be held.
    pub fn set_hurried(&mut self, is_hurried: bool) {
        self.is_unhurried = !is_hurried;
    }

    /// Blocks that take as long as a round trip to a peer are no sign of overload.
    pub fn observe_round_trip(&mut self, peer: ReplicaId, round_trip: Duration) {
        self.pacer.observe_round_trip(peer, round_trip);
    }

    /// When the held blocks must be sealed, in monotonic nanoseconds.
    pub fn due_ns(&self) -> Option<u64> {
        let first = self.held.first()?;
        // The last block of the window comes as late after its cut as the first, or one heartbeat later.
        let rest_ns = if self.is_unhurried { LONG_WINDOW_NS - first.cut.0 % LONG_WINDOW_NS } else { 0 };
        Some(self.first_ns + rest_ns + HOLD_MAX_NS)
    }

    /// The held blocks, if there are any.
    pub fn take(&mut self) -> Option<Vec<Block>> {
        self.len = 0;
        Some(core::mem::take(&mut self.held)).filter(|held| !held.is_empty())
    }

    /// Notes the age of a block, and returns whether the cluster is overloaded.
    fn observe(&mut self, block: &Block, now: Now) -> bool {
        let writes = block.executed.iter().map(|executed| executed.commands()).sum();
        self.pacer.tick(now.mono_ns);
        // A cut ahead of this clock has no age. Taken as zero, it would make every later block look late.
        if let Some(age_ns) = now.wall_ns.checked_sub(block.cut.0) {
            self.pacer.observe(block.epoch, writes, Duration::from_nanos(age_ns));
        }
        // After a pause, the pacer still has the delay from before it.
        let follows_closely = now.mono_ns - core::mem::replace(&mut self.last_ns, now.mono_ns) <= WINDOW_NS;
        follows_closely && self.pacer.delay() >= DELAY_MIN
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use store::state::MemState;
    use types::command::{Batch, PutObject};
    use types::{Command, CommandId, Epoch, Incarnation, Op};

    use super::*;
    use crate::apply::apply;
    use crate::overlay::Overlay;

    const MS: u64 = 1_000_000;

    fn command(op: Op) -> Command {
        Command {
            salt: [0; 32],
            principal: String::new(),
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

    fn puts() -> Command {
        Batch::command(vec![command(Op::PutObject(PutObject::default())); 20])
    }

    fn block(cut_ms: u64, command: &Command) -> Block {
        let cut = Timestamp(cut_ms * MS);
        let id = CommandId { replica: ReplicaId(1), incarnation: Incarnation(1), counter: cut_ms };
        let executed = apply(&Overlay::default(), &MemState::new(), Epoch(1), (cut, id), command.slots(), command);
        Block { epoch: Epoch(1), cut, executed: vec![executed.unwrap()] }
    }

    /// Each block arrives `age_ms` after its cut. Returns the cuts of the groups.
    fn push(grouping: &mut Grouping, blocks: impl IntoIterator<Item = Block>, age_ms: u64) -> Vec<Vec<u64>> {
        let groups = blocks.into_iter().flat_map(|block| {
            let now_ns = block.cut.0 + age_ms * MS;
            grouping.push(block, Now { wall_ns: now_ns, mono_ns: now_ns })
        });
        groups.map(|group| group.iter().map(|block| block.cut.0 / MS).collect()).collect()
    }

    fn busy(cuts_ms: impl IntoIterator<Item = u64>) -> impl Iterator<Item = Block> {
        cuts_ms.into_iter().map(|cut_ms| block(cut_ms, &puts()))
    }

    /// The next cut is at 1,500 ms.
    fn overloaded() -> Grouping {
        let mut grouping = Grouping::default();
        push(&mut grouping, busy([1_000]), 2);
        push(&mut grouping, busy((1_010..1_500).step_by(10)), 40);
        grouping
    }

    #[test]
    fn a_high_rate_or_a_long_distance_alone_holds_no_block() {
        for age_ms in [2, 150] {
            let groups = push(&mut Grouping::default(), busy((1_000..2_000).step_by(10)), age_ms);
            assert_eq!(groups.len(), 100);
        }
    }

    #[test]
    fn a_cut_ahead_of_the_clock_and_waiting_for_a_far_peer_hold_no_block() {
        let mut skewed = Grouping::default();
        assert_eq!(skewed.push(block(1_000, &puts()), Now { wall_ns: 900 * MS, mono_ns: 900 * MS }).count(), 1);
        let mut distant = Grouping::default();
        push(&mut distant, busy([1_000]), 2);
        distant.observe_round_trip(ReplicaId(2), Duration::from_millis(70));
        for mut grouping in [skewed, distant] {
            assert_eq!(push(&mut grouping, busy((1_010..2_010).step_by(10)), 80).len(), 100);
        }
    }

    #[test]
    fn under_overload_each_group_ends_with_the_last_block_of_its_window() {
        let mut grouping = overloaded();
        let groups = push(&mut grouping, busy([1_500, 1_510, 1_540, 1_550, 1_570, 1_610, 1_620]), 40);
        assert_eq!(groups, [vec![1_500, 1_510, 1_540], vec![1_550, 1_570]]);
        assert_eq!(grouping.due_ns(), Some((1_610 + 40 + 60) * MS));
        assert_eq!(grouping.take().unwrap().len(), 2);
        assert_eq!(grouping.due_ns(), None);
    }

    #[test]
    fn while_nobody_waits_each_group_ends_with_the_last_block_of_a_long_window() {
        let mut grouping = Grouping::default();
        grouping.set_hurried(false);
        let groups = push(&mut grouping, busy([1_000, 1_100, 1_240, 1_300, 1_400, 1_600]), 2);
        assert_eq!(groups, [vec![1_000, 1_100, 1_240], vec![1_300, 1_400]]);
        assert_eq!(grouping.due_ns(), Some((1_750 + 2 + 60) * MS));
        assert_eq!(push(&mut grouping, [block(1_610, &command(Op::Barrier))], 2), [[1_600, 1_610]]);
        grouping.set_hurried(true);
        assert_eq!(push(&mut grouping, busy([1_620]), 2), [[1_620]]);
    }

    #[test]
    fn an_administrative_command_and_a_block_after_a_pause_are_not_held() {
        let mut grouping = overloaded();
        let blocks = busy([1_500]).chain([block(1_510, &command(Op::Barrier))]).chain(busy([9_000]));
        assert_eq!(push(&mut grouping, blocks, 40), [vec![1_500, 1_510], vec![9_000]]);
    }

    #[test]
    fn large_blocks_are_not_held() {
        let mut large = block(1_500, &puts());
        let row = types::state::Write {
            table: types::state::Table::Bodies,
            key: Bytes::new(),
            value: Some(vec![0; LEN_MAX].into()),
        };
        std::sync::Arc::get_mut(&mut large.executed[0]).unwrap().writes.push(row);
        assert_eq!(push(&mut overloaded(), [large], 40), [[1_500]]);
    }
}

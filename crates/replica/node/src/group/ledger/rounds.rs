//! Selects the heads that external witnesses cosign: the last head of each second. All members sign that head,
//! so they select the same ones without coordination, and a witness signs one head per second.
//!
//! Certification may skip these heads, so their signatures are collected separately here.

use std::collections::{BTreeMap, VecDeque};

use ledger::cosignature::TIMESTAMPED_LEN;
use types::ReplicaId;
use types::limits::HEADS_TOLD_MAX;

use crate::replica::seal::Head;
use driver::SignedHead;

/// A round, in ns of consensus time.
const ROUND_NS: u64 = 1_000_000_000;
/// How long after its round a head is waited for by which it is known that the one before was the last: members whose writes are on their
/// way. Where nobody writes, there is none.
const LATE_NS: u64 = 300_000_000;
/// Rounds that are kept while not enough members have signed their heads.
const ROUNDS_KEPT_MAX: usize = 4;

/// A head with the own signature.
type Signed = (Head, [u8; TIMESTAMPED_LEN]);

/// The last head of a round, and who says that they have signed it: only the own signature is known to hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Round {
    pub(crate) head: Head,
    pub(crate) own: [u8; TIMESTAMPED_LEN],
    pub(crate) said: Vec<(ReplicaId, [u8; TIMESTAMPED_LEN])>,
}

/// The heads of the last rounds, and what members have signed lately.
#[derive(Default)]
pub(crate) struct Rounds {
    newest: Option<Signed>,
    /// The last heads of rounds that are over; rising.
    over: VecDeque<Signed>,
    /// What others have signed, by member; rising.
    said: BTreeMap<ReplicaId, VecDeque<SignedHead>>,
}

impl Rounds {
    /// This node has signed a head that is larger than those before.
    pub(crate) fn form(&mut self, head: Head, signature: [u8; TIMESTAMPED_LEN]) {
        let before = self.newest.replace((head, signature));
        if let Some(before) = before.filter(|(before, _)| round_of(before) < round_of(&head)) {
            self.end(before);
        }
    }

    /// A member says what it has signed.
    pub(crate) fn hear(&mut self, from: ReplicaId, signed: &[SignedHead]) {
        let said = self.said.entry(from).or_default();
        for signed in signed {
            if said.back().is_none_or(|last| last.size < signed.size) {
                said.push_back(signed.clone());
            }
        }
        // Two rounds of a log that grows with every tick.
        said.drain(..said.len().saturating_sub(4 * HEADS_TOLD_MAX));
    }

    /// The heads of the rounds that are over at `now_ns`, the newest first.
    pub(crate) fn over(&mut self, now_ns: u64) -> Vec<Round> {
        if let Some(newest) = self.newest
            && now_ns >= (round_of(&newest.0) + 1) * ROUND_NS + LATE_NS
        {
            self.end(newest);
        }
        let of = |(head, own): &Signed| {
            let said = self.said.iter().filter_map(|(by, said)| {
                let at = said.binary_search_by_key(&head.size, |signed| signed.size).ok()?;
                (said[at].root == head.root).then_some((*by, said[at].signature))
            });
            Round { head: *head, own: *own, said: said.collect() }
        };
        self.over.iter().rev().map(of).collect()
    }

    fn end(&mut self, last: Signed) {
        if self.over.back().is_none_or(|(over, _)| over.size < last.0.size) {
            self.over.push_back(last);
        }
        if self.over.len() > ROUNDS_KEPT_MAX {
            self.over.pop_front();
        }
    }
}

fn round_of(head: &Head) -> u64 {
    head.cut.0 / ROUND_NS
}

#[cfg(test)]
mod tests {
    use types::Timestamp;

    use super::*;

    fn head(cut_ms: u64, size: u64) -> Head {
        Head { cut: Timestamp(cut_ms * 1_000_000), size, root: [7; 32] }
    }

    fn said(size: u64, root: u8) -> SignedHead {
        SignedHead { size, root: [root; 32], signature: [2; TIMESTAMPED_LEN] }
    }

    /// Size, and by whom besides.
    fn over(rounds: &mut Rounds, now_ms: u64) -> Vec<(u64, Vec<u32>)> {
        let over = rounds.over(now_ms * 1_000_000);
        over.iter().map(|round| (round.head.size, round.said.iter().map(|(by, _)| by.0).collect())).collect()
    }

    #[test]
    fn the_last_head_of_each_second_counts() {
        let mut rounds = Rounds::default();
        let own = [1; TIMESTAMPED_LEN];
        rounds.hear(ReplicaId(2), &[said(1, 7), said(3, 7)]);
        for (cut_ms, size) in [(5_100, 1), (5_900, 3), (5_990, 4)] {
            rounds.form(head(cut_ms, size), own);
        }
        assert_eq!(over(&mut rounds, 6_200), [], "others may still write into that second");
        rounds.form(head(6_010, 6), own);
        assert_eq!(over(&mut rounds, 6_200), [(4, vec![])]);
        // Signatures come late, out of order of the members, and of other roots.
        rounds.hear(ReplicaId(3), &[said(4, 7)]);
        rounds.hear(ReplicaId(2), &[said(4, 8), said(6, 7)]);
        assert_eq!(over(&mut rounds, 6_200), [(4, vec![3])]);
        // Nobody writes any more.
        assert_eq!(over(&mut rounds, 7_299), [(4, vec![3])]);
        assert_eq!(over(&mut rounds, 7_300), [(6, vec![2]), (4, vec![3])]);
        assert_eq!(over(&mut rounds, 9_000).len(), 2, "and each round ends once");
    }

    #[test]
    fn memory_is_bounded() {
        let mut rounds = Rounds::default();
        for size in 1..2_000 {
            rounds.form(head(size * 1_000, size), [1; TIMESTAMPED_LEN]);
            rounds.hear(ReplicaId(2), &[said(size, 7)]);
        }
        assert_eq!(rounds.over(0).len(), ROUNDS_KEPT_MAX);
        assert_eq!(rounds.said[&ReplicaId(2)].len(), 4 * HEADS_TOLD_MAX);
    }
}

//! Collects the members' signatures on heads until a quorum has signed one.
//!
//! No request or wait is involved. All members form the same blocks, so a head has the same text at each. A later head
//! covers all earlier ones, so a lost message or an absent member costs only that signature.

mod accusations;
mod majority;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use dace::Membership;
use ledger::checkpoint::Checkpoint;
use ledger::cosignature::TIMESTAMPED_LEN;
use ledger::note::{NoteSignature, VerifierKey};
use types::limits::{HEADS_KEPT_MAX, HEADS_TOLD_MAX};
use types::{Epoch, ReplicaId};

use super::handovers;
use super::rounds::Rounds;
use crate::error::StopReason;
use crate::replica::seal::Head;
use accusations::Accusations;
use driver::SignedHead;
use majority::Majority;

/// Whose signatures make a head certified.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quorum<'a> {
    epoch: Epoch,
    members: &'a [ReplicaId],
    needed: usize,
}

impl<'a> Quorum<'a> {
    /// A majority of the epoch's members. Where one of them may have an older build, which tells nobody what it signs, as many as the
    /// group was founded with.
    pub(crate) fn of(membership: &'a Membership, founded: u32) -> Self {
        let members = &membership.members;
        let tell = membership.logic >= catalog::LOGIC_WITH_COSIGNATURES;
        let needed = if tell { members.len() / 2 + 1 } else { usize::try_from(founded).unwrap_or(usize::MAX) };
        Self { epoch: membership.epoch, members, needed: needed.min(members.len()) }
    }

    pub(crate) fn needed(&self) -> u32 {
        u32::try_from(self.needed).unwrap_or(u32::MAX)
    }

    fn is_reached<'b>(&self, by: impl Iterator<Item = &'b ReplicaId>) -> bool {
        by.filter(|replica| self.members.contains(replica)).count() >= self.needed
    }
}

/// A head that this node has formed and signed.
struct Formed {
    head: Head,
    /// Who else has: the signatures hold.
    signed: BTreeMap<ReplicaId, [u8; TIMESTAMPED_LEN]>,
    /// Who has signed another root for this size, and which: the signatures hold.
    against: BTreeMap<ReplicaId, SignedHead>,
}

/// A quorum has signed a different root than this node at this ledger size.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Diverged(u64);

impl From<Diverged> for StopReason {
    fn from(Diverged(size): Diverged) -> Self {
        Self::Diverged { size }
    }
}

/// The heads that are not certified yet, and what others have signed.
pub(crate) struct Heads {
    origin: String,
    own: ReplicaId,
    /// Whose signatures can be checked, this node's own among them.
    keys: BTreeMap<ReplicaId, VerifierKey>,
    /// Rising: the newest certified one, and those above it.
    formed: VecDeque<Formed>,
    /// Whose signatures did not hold last.
    doubted: BTreeSet<ReplicaId>,
    accusations: Accusations,
    majority: Majority,
    /// By member and rising: what it has signed of sizes to which the log here has not come yet. Not checked before it has.
    ahead: BTreeMap<ReplicaId, VecDeque<SignedHead>>,
    /// What the others are to be told next, rising; the newest is told again and again.
    to_tell: VecDeque<SignedHead>,
    /// Size and epoch of the newest certified head.
    certified: Option<(u64, Epoch)>,
    /// What outside witnesses are asked to cosign, if there are any.
    pub(crate) rounds: Option<Rounds>,
    pub(super) recent: handovers::Recent,
}

impl Heads {
    /// `key`: this node's own.
    pub(crate) fn new(origin: &str, own: ReplicaId, key: VerifierKey) -> Self {
        Self {
            origin: origin.to_owned(),
            own,
            keys: BTreeMap::from([(own, key)]),
            formed: VecDeque::new(),
            doubted: BTreeSet::new(),
            accusations: Accusations::default(),
            majority: Majority::default(),
            ahead: BTreeMap::new(),
            to_tell: VecDeque::new(),
            certified: None,
            rounds: None,
            recent: handovers::Recent::default(),
        }
    }

    /// What the next notice is to say.
    pub(crate) fn told(&mut self) -> Vec<SignedHead> {
        let told = self.to_tell.iter().cloned().collect();
        self.to_tell.drain(..self.to_tell.len().saturating_sub(1));
        told
    }

    pub(super) fn key(&self, of: ReplicaId) -> Option<VerifierKey> {
        self.keys.get(&of).cloned()
    }

    /// This node has signed a head that is larger than those before.
    pub(super) fn form(
        &mut self,
        head: Head,
        signature: [u8; TIMESTAMPED_LEN],
        quorum: &Quorum<'_>,
    ) -> Result<(), Diverged> {
        if let Some(rounds) = &mut self.rounds {
            rounds.form(head, signature);
        }
        let said = SignedHead { size: head.size, root: head.root, signature };
        self.recent.hear(self.own, std::slice::from_ref(&said));
        self.to_tell.push_back(said);
        if self.to_tell.len() > HEADS_TOLD_MAX {
            self.to_tell.pop_front();
        }
        let signed = BTreeMap::from([(self.own, signature)]);
        self.formed.push_back(Formed { head, signed, against: BTreeMap::new() });
        if self.formed.len() > HEADS_KEPT_MAX {
            self.formed.pop_front();
        }
        let mut due = Vec::new();
        for (from, ahead) in &mut self.ahead {
            let passed = ahead.partition_point(|signed| signed.size <= head.size);
            due.extend(
                ahead.drain(..passed).next_back().filter(|last| last.size == head.size).map(|last| (*from, last)),
            );
        }
        due.into_iter().try_for_each(|(from, signed)| self.judge(from, &signed, quorum))
    }

    /// A member says what it has signed, rising; `key` is its own.
    pub(super) fn hear(
        &mut self,
        from: ReplicaId,
        key: VerifierKey,
        signed: &[SignedHead],
        quorum: &Quorum<'_>,
    ) -> Result<(), Diverged> {
        self.keys.insert(from, key);
        if let Some(rounds) = &mut self.rounds {
            rounds.hear(from, signed);
        }
        let newest = self.formed.back().map_or(0, |formed| formed.head.size);
        let ahead = self.ahead.entry(from).or_default();
        for signed in signed.iter().filter(|signed| signed.size > newest) {
            if ahead.back().is_none_or(|last| last.size < signed.size) {
                ahead.push_back(signed.clone());
            }
            if ahead.len() > HEADS_TOLD_MAX {
                ahead.pop_front();
            }
        }
        // The newest first: it may make the others needless.
        signed
            .iter()
            .rev()
            .filter(|signed| signed.size <= newest)
            .try_for_each(|signed| self.judge(from, signed, quorum))
    }

    /// Counts a signature under a head that is formed here, if it is needed and holds.
    fn judge(&mut self, from: ReplicaId, said: &SignedHead, quorum: &Quorum<'_>) -> Result<(), Diverged> {
        let at = self.formed.partition_point(|formed| formed.head.size < said.size);
        let is_certified = |formed: &Formed| quorum.is_reached(formed.signed.keys());
        let is_there = self.formed.get(at).is_some_and(|formed| formed.head.size == said.size);
        let Some(key) = self.keys.get(&from).filter(|_| is_there) else { return Ok(()) };
        let is_its = self.formed[at].head.root == said.root;
        let is_needed = self.formed[at].against.contains_key(&from) || !self.formed.range(at..).any(is_certified);
        if is_its && !is_needed {
            return Ok(());
        }
        let formed = &mut self.formed[at];
        let is_known = if is_its { formed.signed.contains_key(&from) } else { formed.against.contains_key(&from) };
        if is_known {
            return Ok(());
        }
        let text = Checkpoint::new(&self.origin, said.size, said.root).to_string();
        let line = line(key, &said.signature);
        if key.check(&text, &line).is_err() {
            if self.doubted.insert(from) {
                tracing::warn!(peer = %from, size = said.size, "ignoring an invalid ledger signature from a peer");
            }
            // It is looked up anew: the directory may name another one by now.
            self.keys.remove(&from);
            return Ok(());
        }
        self.doubted.remove(&from);
        if is_its {
            formed.signed.insert(from, said.signature);
        } else {
            formed.against.insert(from, said.clone());
        }
        if formed.against.contains_key(&from) {
            self.accuse(from, at);
        }
        let has_other = |quorum: &Quorum<'_>| quorum.is_reached(self.formed[at].against.keys());
        if !is_its && has_other(quorum) { Err(Diverged(said.size)) } else { Ok(()) }
    }

    /// The newest head of a round that is over at `now_ns` and that a quorum has signed, with its cosignatures, if that is news: `last` are
    /// size and epoch of the one before.
    pub(crate) fn round(
        &mut self,
        now_ns: u64,
        last: Option<(u64, Epoch)>,
        quorum: &Quorum<'_>,
    ) -> Option<(Head, Vec<NoteSignature>)> {
        let is_news = |head: &Head| last.is_none_or(|last| head.size >= last.0 && last != (head.size, quorum.epoch));
        let rounds = self.rounds.as_mut()?.over(now_ns);
        rounds.into_iter().take_while(|round| is_news(&round.head)).find_map(|round| {
            let text = Checkpoint::new(&self.origin, round.head.size, round.head.root).to_string();
            let said = round.said.into_iter().filter_map(|(by, signature)| {
                let key = self.keys.get(&by)?;
                Some((by, line(key, &signature))).filter(|(_, line)| key.check(&text, line).is_ok())
            });
            let own = self.keys.get(&self.own).map(|key| (self.own, line(key, &round.own)));
            let (by, lines): (Vec<_>, Vec<_>) = own.into_iter().chain(said).unzip();
            quorum.is_reached(by.iter()).then_some((round.head, lines))
        })
    }

    /// The newest head that a quorum has signed, with its cosignatures, if that is news. What lies below it is forgotten.
    pub(super) fn certify(&mut self, quorum: &Quorum<'_>) -> Option<(Head, Vec<NoteSignature>)> {
        let at = self.formed.iter().rposition(|formed| quorum.is_reached(formed.signed.keys()))?;
        self.formed.drain(..at);
        let Formed { head, signed, .. } = self.formed.front()?;
        if self.certified.replace((head.size, quorum.epoch)) == Some((head.size, quorum.epoch)) {
            return None;
        }
        let lines = signed.iter().filter_map(|(by, signature)| Some(line(self.keys.get(by)?, signature)));
        Some((*head, lines.collect()))
    }
}

pub(super) fn line(key: &VerifierKey, signature: &[u8; TIMESTAMPED_LEN]) -> NoteSignature {
    NoteSignature { name: key.name().to_owned(), key_id: key.id(), signature: signature.to_vec() }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use ledger::evidence::Acquittal;
    use ledger::note::KeyKind;
    use types::Timestamp;
    use types::sign::Signer as _;

    use super::*;
    use crate::host::keys::Keys;

    const ORIGIN: &str = "heads.example/log";

    /// Members who sign whatever a test wants.
    struct Members {
        folder: tempfile::TempDir,
        keys: BTreeMap<ReplicaId, Keys>,
    }

    impl Members {
        fn new(count: u32) -> Self {
            let folder = tempfile::tempdir().unwrap();
            let open = |replica: u32| Keys::open(&folder.path().join(replica.to_string()), true).unwrap();
            let keys = (1..=count).map(|replica| (ReplicaId(replica), open(replica))).collect();
            Self { folder, keys }
        }

        fn key(&self, of: u32) -> VerifierKey {
            let key = self.keys[&ReplicaId(of)].node.public_key();
            VerifierKey::new(&format!("node-{of}"), KeyKind::Cosignature, &key).unwrap()
        }

        fn signs(&self, by: u32, size: u64, root: u8) -> SignedHead {
            let root = [root; 32];
            let text = Checkpoint::new(ORIGIN, size, root).to_string();
            let signature =
                ledger::cosignature::timestamped(&text, self.keys[&ReplicaId(by)].node.as_ref(), 1_700_000_000);
            SignedHead { size, root, signature }
        }

        /// The heads as the first member knows them.
        fn heads(&self) -> Heads {
            assert!(self.folder.path().exists());
            Heads::new(ORIGIN, ReplicaId(1), self.key(1))
        }

        fn forms(&self, heads: &mut Heads, size: u64, quorum: &Quorum<'_>) -> Result<(), Diverged> {
            let signed = self.signs(1, size, 7);
            heads.form(Head { cut: Timestamp(size), size, root: signed.root }, signed.signature, quorum)
        }
    }

    fn epoch(epoch: u32, members: &[u32], logic: u32) -> Membership {
        let members = members.iter().copied().map(ReplicaId).collect();
        Membership { epoch: Epoch(epoch), members, f: 1, logic, entry: None, arbiters: Vec::new() }
    }

    /// Size and number of cosignatures of what is certified now, if that is news.
    fn certified(heads: &mut Heads, quorum: &Quorum<'_>) -> Option<(u64, usize)> {
        heads.certify(quorum).map(|(head, lines)| (head.size, lines.len()))
    }

    #[test]
    fn a_majority_is_heard_at_a_size_that_was_never_signed_here() {
        let (members, epoch) = (Members::new(3), epoch(2, &[1, 2, 3], 3));
        let quorum = Quorum::of(&epoch, 1);
        let tell = |heads: &mut Heads, from: u32, signed: SignedHead| {
            heads.hear(ReplicaId(from), members.key(from), std::slice::from_ref(&signed), &quorum).unwrap();
            heads.majority_head(ReplicaId(from), &signed, &quorum)
        };
        let mut heads = members.heads();
        members.forms(&mut heads, 10, &quorum).unwrap();
        assert!(tell(&mut heads, 2, members.signs(2, 9, 8)).is_none(), "one member is no majority");
        let forged = tell(&mut heads, 3, members.signs(2, 9, 8)).unwrap();
        assert_eq!(heads.contradict(&forged, &quorum), Ok(()));
        tell(&mut heads, 2, members.signs(2, 15, 8));
        assert!(tell(&mut heads, 3, members.signs(3, 15, 8)).is_none(), "the ledger here is shorter");
        members.forms(&mut heads, 20, &quorum).unwrap();
        let head = tell(&mut heads, 2, members.signs(2, 30, 8)).unwrap();
        assert_eq!(heads.contradict(&head, &quorum), Err(Diverged(15)));
    }

    #[test]
    fn two_of_three_make_a_head_certified_whoever_signs_first() {
        let (members, epoch) = (Members::new(3), epoch(2, &[1, 2, 3], 3));
        let quorum = Quorum::of(&epoch, 1);
        let mut heads = members.heads();
        members.forms(&mut heads, 10, &quorum).unwrap();
        assert_eq!(certified(&mut heads, &quorum), None);
        heads.hear(ReplicaId(2), members.key(2), &[members.signs(2, 10, 7)], &quorum).unwrap();
        assert_eq!(certified(&mut heads, &quorum), Some((10, 2)));
        assert_eq!(certified(&mut heads, &quorum), None, "that is no news");
        // The third is ahead, and what it has signed counts once the log here is there.
        let ahead = [members.signs(3, 20, 7), members.signs(3, 30, 7)];
        heads.hear(ReplicaId(3), members.key(3), &ahead, &quorum).unwrap();
        assert_eq!(certified(&mut heads, &quorum), None);
        members.forms(&mut heads, 20, &quorum).unwrap();
        assert_eq!(certified(&mut heads, &quorum), Some((20, 2)));
        // One that both have not signed, and then one that stands for it, too.
        members.forms(&mut heads, 25, &quorum).unwrap();
        assert_eq!(certified(&mut heads, &quorum), None);
        members.forms(&mut heads, 30, &quorum).unwrap();
        assert_eq!(certified(&mut heads, &quorum), Some((30, 2)));
        assert_eq!(heads.formed.len(), 1, "what lies below is forgotten");
    }

    #[test]
    fn a_signature_that_does_not_hold_counts_for_nothing() {
        let (members, epoch) = (Members::new(3), epoch(2, &[1, 2, 3], 3));
        let quorum = Quorum::of(&epoch, 1);
        let mut heads = members.heads();
        members.forms(&mut heads, 10, &quorum).unwrap();
        let good = members.signs(2, 10, 7);
        for at in 0..TIMESTAMPED_LEN {
            let mut bad = good.clone();
            bad.signature[at] ^= 1;
            heads.hear(ReplicaId(2), members.key(2), &[bad], &quorum).unwrap();
        }
        // Nor does another one's.
        heads.hear(ReplicaId(3), members.key(3), std::slice::from_ref(&good), &quorum).unwrap();
        assert_eq!(certified(&mut heads, &quorum), None);
        heads.hear(ReplicaId(2), members.key(2), &[good], &quorum).unwrap();
        assert_eq!(certified(&mut heads, &quorum), Some((10, 2)));
    }

    #[test]
    fn an_epoch_counts_its_own_members() {
        let members = Members::new(4);
        let (old, new) = (epoch(2, &[1, 2, 3], 3), epoch(3, &[1, 3, 4], 3));
        let mut heads = members.heads();
        let quorum = Quorum::of(&old, 1);
        members.forms(&mut heads, 10, &quorum).unwrap();
        heads.hear(ReplicaId(2), members.key(2), &[members.signs(2, 10, 7)], &quorum).unwrap();
        assert_eq!(certified(&mut heads, &quorum), Some((10, 2)));
        let quorum = Quorum::of(&new, 1);
        assert_eq!(certified(&mut heads, &quorum), None, "the second is a member no more");
        heads.hear(ReplicaId(4), members.key(4), &[members.signs(4, 10, 7)], &quorum).unwrap();
        assert_eq!(certified(&mut heads, &quorum), Some((10, 3)), "the same head, by the new epoch");
        let mixed = epoch(4, &[1, 3, 4], 2);
        assert_eq!(Quorum::of(&mixed, 1).needed(), 1, "a member may have a build that tells nobody what it signs");
    }

    #[test]
    fn the_head_of_a_round_is_signed_by_a_quorum_though_later_ones_are() {
        let (members, epoch) = (Members::new(3), epoch(2, &[1, 2, 3], 3));
        let quorum = Quorum::of(&epoch, 1);
        let mut heads = members.heads();
        heads.rounds = Some(Rounds::default());
        // The cuts of these are ns after the epoch, so all are of one round.
        members.forms(&mut heads, 10, &quorum).unwrap();
        members.forms(&mut heads, 20, &quorum).unwrap();
        let late = 5_000_000_000;
        assert_eq!(heads.round(late, None, &quorum), None, "nobody else has signed it");
        let mut forged = members.signs(3, 20, 7);
        forged.signature[20] ^= 1;
        heads.hear(ReplicaId(3), members.key(3), &[forged], &quorum).unwrap();
        assert_eq!(heads.round(late, None, &quorum), None);
        heads.hear(ReplicaId(2), members.key(2), &[members.signs(2, 20, 7)], &quorum).unwrap();
        let (head, lines) = heads.round(late, None, &quorum).unwrap();
        assert_eq!((head.size, lines.len()), (20, 2));
        assert_eq!(heads.round(late, Some((20, Epoch(2))), &quorum), None, "that is no news");
        assert!(heads.round(late, Some((20, Epoch(1))), &quorum).is_some(), "to another epoch it is");
    }

    #[test]
    fn one_liar_is_named_and_a_majority_stops_this_node() {
        let (members, epoch) = (Members::new(4), epoch(2, &[1, 2, 3, 4], 3));
        let quorum = Quorum::of(&epoch, 1);
        let mut heads = members.heads();
        members.forms(&mut heads, 10, &quorum).unwrap();
        for liar in [2, 3] {
            heads.hear(ReplicaId(liar), members.key(liar), &[members.signs(liar, 10, 9)], &quorum).unwrap();
        }
        let last = heads.hear(ReplicaId(4), members.key(4), &[members.signs(4, 10, 9)], &quorum);
        assert_eq!(last, Err(Diverged(10)));
        assert_eq!(certified(&mut heads, &quorum), None);
    }

    #[test]
    fn who_has_signed_two_roots_is_convicted_by_what_is_put_down() {
        let (members, epoch) = (Members::new(4), epoch(2, &[1, 2, 3, 4], 3));
        let quorum = Quorum::of(&epoch, 1);
        let mut heads = members.heads();
        members.forms(&mut heads, 10, &quorum).unwrap();
        for (by, root) in [(3, 7), (2, 9), (2, 9), (2, 7), (2, 9)] {
            heads.hear(ReplicaId(by), members.key(by), &[members.signs(by, 10, root)], &quorum).unwrap();
        }
        let key = |of: u32| members.keys[&ReplicaId(of)].node.public_key();
        let member = |of| types::command::Member { replica: ReplicaId(of), name: format!("node-{of}"), key: key(of) };
        let policy = ledger::policy::of_group(ORIGIN, &[1, 2, 3, 4].map(member), 3).unwrap();
        let due: Vec<_> = heads.accusations.due.iter().map(|due| (due.convicts, due.evidence.judge(&policy))).collect();
        let [(false, Err(Acquittal::Opposed(..))), (true, Ok(convicted))] = &due[..] else { panic!("{due:?}") };
        assert_eq!(convicted.iter().map(|one| one.witness.as_str()).collect::<Vec<_>>(), ["r2"]);
    }

    #[test]
    fn memory_is_bounded_and_the_newest_is_told_again() {
        let (members, epoch) = (Members::new(3), epoch(2, &[1, 2, 3], 3));
        let quorum = Quorum::of(&epoch, 1);
        let mut heads = members.heads();
        let one = members.signs(1, 1, 7);
        for size in 1..=HEADS_KEPT_MAX as u64 + 10 {
            heads.form(Head { cut: Timestamp(size), size, root: one.root }, one.signature, &quorum).unwrap();
            let ahead = SignedHead { size: size + 1_000_000, ..one.clone() };
            heads.hear(ReplicaId(2), members.key(2), &[ahead], &quorum).unwrap();
        }
        assert_eq!((heads.formed.len(), heads.ahead[&ReplicaId(2)].len()), (HEADS_KEPT_MAX, HEADS_TOLD_MAX));
        let told = heads.told();
        assert_eq!(told.len(), HEADS_TOLD_MAX);
        assert_eq!(heads.told(), told[HEADS_TOLD_MAX - 1..]);
    }
}

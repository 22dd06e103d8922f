//! Builds receipts. The hashing and signing for a commit receipt happen once per journal flush, in the task of the
//! first client that needs them, outside the loop.

use std::borrow::Borrow;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ledger::entry::Entry;
use ledger::receipt::{BatchProver, EncodedVouchers, Proof, Receipt, Speaker, Statements};
use ledger::tree::SmallTree;
use smallvec::SmallVec;
use store::journal::Flushed;
use types::fact::{Fact, FactOutcome};
use types::journal::RecordHeader;
use types::{Command, OrderKey, Outcome, ReplicaId};

use super::Ledger;
use super::heads::Quorum;
use crate::metrics::course::Course;
use crate::net::seals::PeerBatch;
use crate::replica::apply::Executed;

/// How long an answer without a commit receipt waits for one of the log.
const INCLUDED_WITHIN: Duration = Duration::from_secs(2);

/// The commands that one flush made possible, and what their receipts share.
pub(crate) struct AnswerBatch {
    executed: Vec<Arc<Executed>>,
    flushed: Option<Arc<Flushed>>,
    /// Of each command, batches in which other members speak of it.
    vouchers: Vec<Vec<Arc<PeerBatch>>>,
    provers: OnceLock<Option<Provers>>,
    /// Of each command, the vouchers in its receipts. The puts of a batch share them.
    chosen: Vec<OnceLock<Option<Chosen>>>,
}

struct Chosen {
    vouchers: EncodedVouchers,
    has_quorum: bool,
}

struct Provers {
    batch: BatchProver<FlushedTree>,
    statements: Statements,
    /// Index among the statements of each command's first entry.
    first: SmallVec<u32, 4>,
    entries: SmallVec<[u8; Entry::LEN], 1>,
}

/// The tree of the batch with this index in a flush.
struct FlushedTree(Arc<Flushed>, usize);

impl Borrow<SmallTree> for FlushedTree {
    fn borrow(&self) -> &SmallTree {
        &self.0.batches[self.1].tree
    }
}

impl AnswerBatch {
    pub(crate) fn new(
        executed: Vec<Arc<Executed>>,
        flushed: Option<Arc<Flushed>>,
        vouchers: Vec<Vec<Arc<PeerBatch>>>,
    ) -> Self {
        let chosen = executed.iter().map(|_| OnceLock::new()).collect();
        Self { executed, flushed, vouchers, provers: OnceLock::new(), chosen }
    }

    fn provers(&self, ledger: &Ledger) -> Option<&Provers> {
        self.provers.get_or_init(|| self.prove(ledger)).as_ref()
    }

    fn prove(&self, ledger: &Ledger) -> Option<Provers> {
        let flushed = self.flushed.as_ref()?;
        let index = flushed.batches.iter().rposition(|batch| batch.head.group == ledger.identity.group)?;
        let sealed = &flushed.batches[index];
        let mut headers = Vec::with_capacity(sealed.headers.len());
        for header in &sealed.headers {
            headers.push(RecordHeader::from_bytes(header).ok()?);
        }
        let tree = FlushedTree(Arc::clone(flushed), index);
        let batch = BatchProver::with_tree(sealed.head, sealed.signature, headers, tree).ok()?;
        let mut first = SmallVec::<u32, 4>::with_capacity(self.executed.len());
        let mut entries = SmallVec::<[u8; Entry::LEN], 1>::with_capacity(self.executed.len());
        for executed in &self.executed {
            first.push(u32::try_from(entries.len()).ok()?);
            entries.extend(executed.entries(ledger.identity.group).iter().map(|(entry, _)| entry.to_bytes()));
        }
        let statements = Statements::sign(Speaker::after(&sealed.head), &entries, ledger.host.keys.node.as_ref())?;
        Some(Provers { batch, statements, first, entries })
    }
}

/// One command's share in a batch of answers.
pub(crate) struct Answer {
    batch: Arc<AnswerBatch>,
    index: usize,
    /// The item of its first entry: its place among the commands of a [`types::command::Batch`], or 0.
    item: u32,
    pub(crate) course: Option<Course>,
}

impl Answer {
    pub(crate) fn new(batch: Arc<AnswerBatch>, index: usize, course: Option<Course>) -> Self {
        Self { batch, index, item: 0, course }
    }

    /// The part of the answer to a batch that belongs to one of its commands.
    pub(crate) fn of_item(&self, item: u32) -> Self {
        Self { batch: self.batch.clone(), item, ..*self }
    }

    /// The order key of the first entry.
    pub(crate) fn order(&self) -> OrderKey {
        let executed = self.executed();
        OrderKey { timestamp: executed.timestamp, id: executed.id, item: self.item }
    }

    /// The fact of the first entry.
    pub(crate) fn fact(&self) -> Option<&Fact> {
        self.executed().facts.get(self.item as usize)
    }

    pub(crate) fn outcome(&self) -> &Outcome {
        match &self.executed().outcome {
            Outcome::Batch(outcomes) => &outcomes[self.item as usize],
            outcome => outcome,
        }
    }

    /// The operation, if it must be authorised and written again.
    pub(crate) fn refused(&self) -> Option<&Command> {
        self.executed().refused.iter().find(|(item, _)| *item == self.item).map(|(_, command)| command)
    }

    pub(crate) fn executed(&self) -> &Executed {
        &self.batch.executed[self.index]
    }

    /// The order key of the first attempt, if this is a retry of it: its entry says what was done.
    pub(crate) fn first_attempt(&self) -> Option<OrderKey> {
        let fact = self.fact()?;
        fact.detail.original.filter(|_| fact.outcome == FactOutcome::Replayed)
    }

    /// The commit receipt over the command's first entry, and whether a quorum vouches in it.
    pub(crate) fn receipt(&self, ledger: &Ledger) -> Option<(Vec<u8>, bool)> {
        let provers = self.batch.provers(ledger)?;
        let chosen = self.batch.chosen[self.index].get_or_init(|| self.vouchers(ledger, &provers.batch));
        let Chosen { vouchers, has_quorum } = chosen.as_ref()?;
        let first = provers.first[self.index] + self.item;
        let (entry, statement) = (provers.entries.get(first as usize)?, provers.statements.statement(first)?);
        Some((vouchers.receipt(entry, &statement).ok()?, *has_quorum))
    }

    /// The own voucher, and those of others until they make up the quorum, as far as they are there.
    fn vouchers(&self, ledger: &Ledger, own: &BatchProver<FlushedTree>) -> Option<Chosen> {
        let needed = Quorum::of(&ledger.members.current(), ledger.identity.genesis.quorum).needed() as usize;
        let order = self.order();
        let mut vouchers = EncodedVouchers::new(&own.voucher(&order)?);
        let mut by: SmallVec<ReplicaId, 8> = SmallVec::from([ledger.identity.replica]);
        let group = (ledger.identity.genesis.cluster, ledger.identity.group);
        for batch in self.batch.vouchers.get(self.index).into_iter().flatten() {
            if by.len() >= needed {
                break;
            }
            if !by.contains(&batch.replica())
                && let Some(voucher) = batch.voucher(group, |replica| ledger.verifier(replica), &order)
            {
                by.push(batch.replica());
                vouchers.push(&voucher);
            }
        }
        Some(Chosen { vouchers, has_quorum: by.len() >= needed })
    }
}

/// Another member decided the command, so that this one's journal alone does not say that it is, or what was said of it was said
/// long ago, at another member: then the log has to, which it does about a message and a tick later. Nothing where that takes
/// long: the command is done all the same.
pub(crate) async fn inclusion_receipt(ledger: &Ledger, order: OrderKey) -> Option<Vec<u8>> {
    tokio::time::timeout(INCLUDED_WITHIN, ledger.wait_included(order)).await.ok()?;
    let inclusion = ledger.inclusion(order).ok()?;
    Receipt::new(Proof::Included(inclusion.proof)).into_bytes().ok()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use store::state::MemState;
    use types::command::{AccessVersion, Batch, CreateBucket, PutObject};
    use types::{CommandId, Epoch, Incarnation, Op, Refusal, Timestamp};

    use super::*;
    use crate::replica::apply::apply;
    use crate::replica::overlay::Overlay;

    fn command(op: Op, judged: Vec<AccessVersion>) -> Command {
        let logic = catalog::LOGIC_VERSION;
        Command {
            salt: [1; 32],
            principal: "tester".to_owned(),
            request: None,
            op,
            judged,
            logic,
            forwarded: None,
            deadline: None,
            in_flight: None,
            accepted: None,
        }
    }

    /// An empty object, authorised against the version `access` of the rules of `photos`.
    fn put(bucket: &str, key: &str, access: OrderKey) -> Command {
        let digest = *blake3::hash(b"").as_bytes();
        let put = PutObject { bucket: bucket.to_owned(), key: key.to_owned(), digest, ..PutObject::default() };
        command(Op::PutObject(put), vec![AccessVersion::new("photos".to_owned(), access)])
    }

    #[test]
    fn only_the_put_of_a_batch_whose_access_changed_gets_its_operation_back() {
        let (overlay, state) = (Overlay::default(), MemState::new());
        let execute = |at: u64, command: &Command| {
            let id = CommandId { replica: ReplicaId(1), incarnation: Incarnation(1), counter: at };
            let executed = apply(&overlay, &state, Epoch(1), (Timestamp(at), id), command.slots(), command).unwrap();
            Answer::new(Arc::new(AnswerBatch::new(vec![executed], None, Vec::new())), 0, None)
        };
        let bucket = CreateBucket { bucket: "photos".to_owned(), ..CreateBucket::default() };
        let created = execute(1, &command(Op::CreateBucket(bucket), Vec::new()));
        assert_eq!(*created.outcome(), Outcome::Done);
        let (current, stale) = (created.order(), OrderKey::default());

        for (at, refused) in (2..).zip(0..3_u32) {
            let access = |item: u32| if item == refused { stale } else { current };
            let mut puts: Vec<_> = (0..3).map(|item| put("photos", &format!("{at}/{item}"), access(item))).collect();
            puts.push(put("missing", "cat", current));
            let op = puts[refused as usize].op.clone();
            let batch = execute(at, &Batch::command(puts));
            let kept = batch.executed().refused.iter().map(|(item, command)| (*item, &command.op));
            assert_eq!(kept.collect::<Vec<_>>(), [(refused, &op)]);
            for item in 0..3 {
                let answer = batch.of_item(item);
                if item == refused {
                    assert_eq!(*answer.outcome(), Outcome::Refused(Refusal::AccessChanged));
                    assert_eq!(answer.refused().map(|command| &command.op), Some(&op));
                } else {
                    assert!(matches!(answer.outcome(), Outcome::Written(_)), "{:?}", answer.outcome());
                    assert_eq!(answer.refused(), None);
                }
            }
            // Any other refusal is final.
            let missing = batch.of_item(3);
            assert_eq!(*missing.outcome(), Outcome::Refused(Refusal::NoSuchBucket));
            assert_eq!(missing.refused(), None);
        }
    }
}

//! A group whose members sign: at each of them the real consensus, execution and sealer, with journals, answers and heads signed as nodes sign
//! theirs. Clocks go on only when they are told to, so the same steps give the same words. That makes liars of honest code: **a liar lives in
//! two runs**, which begin alike, and tells some of what it did in one and others of what it did in the other.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use dace::{Membership, Message, Record, Remains, Stored, Submission, Vouch};
use ed25519_dalek::{Signer as _, SigningKey};
use ledger::checkpoint::{Checkpoint, origin_of};
use ledger::evidence::Part;
use ledger::policy::of_group;
use ledger::proof::TlogProof;
use ledger::receipt::{
    BatchProver, CommitReceipt, Proof, Receipt, RecordProof, Speaker, Statements, VOUCHER_RECORDS_MAX, Voucher,
};
use ledger::side::SideRecord;
use ledger::tree::{SmallTree, inclusion_proof, leaf_hash, root_of};
use ledger::{Entry, PlaceFile, Policy, SignedCheckpoint};
use replica::overlay::Overlay;
use replica::{Executed, Head, Replica, Sealer, Step};
use store::disk::MemDisk;
use store::log::LogFiles;
use store::state::MemState;
use types::command::{CreateBucket, Genesis, Member};
use types::journal::{BatchHead, RecordHeader, RecordKind, body_hash, encode_proposal};
use types::sign::Signer;
use types::{ClusterId, Command, CommandId, Epoch, GroupId, Incarnation, Now, Op, OrderKey, ReplicaId, Timestamp};

const CLUSTER: ClusterId = ClusterId([0xc1; 16]);
const GROUP: GroupId = GroupId(1);
const EPOCH: Epoch = Epoch(1);
const MS: u64 = 1_000_000;
/// A step of all clocks, and how many of them bring whatever was begun to its end.
const STEP_NS: u64 = 5 * MS;
const STEPS: u32 = 200;
const WALL_NS: u64 = 1_700_000_000_000_000_000;

/// A private key of the tests.
pub(crate) struct Key(SigningKey);

impl Key {
    pub(crate) fn new(secret: u8, replica: u32) -> Self {
        Self(SigningKey::from_bytes(&[secret + u8::try_from(replica).unwrap(); 32]))
    }
}

impl Signer for Key {
    fn public_key(&self) -> [u8; 32] {
        self.0.verifying_key().to_bytes()
    }

    fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message).to_bytes()
    }
}

/// What was said in one flush, and signed.
struct Batch {
    head: BatchHead,
    signature: [u8; 64],
    headers: Vec<RecordHeader>,
}

impl Batch {
    fn prover(&self) -> BatchProver {
        BatchProver::new(self.head, self.signature, self.headers.clone()).unwrap()
    }

    /// All of it, as evidence holds it.
    fn words(&self) -> Vec<Part> {
        let tree = SmallTree::new(self.headers.iter().map(|header| leaf_hash(&header.to_bytes())).collect());
        let proof = |(index, header): (usize, &RecordHeader)| RecordProof {
            header: header.to_bytes(),
            path: tree.inclusion(index).unwrap().concat(),
            shared: 0,
        };
        let records: Vec<RecordProof> = self.headers.iter().enumerate().map(proof).collect();
        let (head, signature) = (self.head.to_bytes(), self.signature);
        let parts = records.chunks(VOUCHER_RECORDS_MAX);
        parts.map(|records| Part::Records(Voucher { head, signature, records: records.to_vec() })).collect()
    }
}

/// A member, and all that it has signed.
struct Node {
    key: Key,
    now: Now,
    replica: Replica<MemState>,
    sealer: Sealer<MemState>,
    log: Arc<LogFiles>,
    said: Vec<Record>,
    batches: Vec<Batch>,
    executed: Vec<Arc<Executed>>,
    heads: Vec<Head>,
}

pub(crate) struct Group {
    /// Makes the keys: whoever has another one has others.
    secret: u8,
    nodes: BTreeMap<u32, Node>,
    /// Who hears nobody, and is heard by nobody.
    apart: BTreeSet<u32>,
    streams: BTreeSet<(u32, u32)>,
    messages: VecDeque<(u32, u32, Message)>,
}

fn name(replica: u32) -> String {
    format!("node-{replica}.example")
}

fn members(secret: u8, count: u32) -> Vec<Member> {
    let member = |r| Member { replica: ReplicaId(r), name: name(r), key: Key::new(secret, r).public_key() };
    (1..=count).map(member).collect()
}

/// What verifiers have of a group: its keys, and that a majority counts.
pub(crate) fn policy(secret: u8, count: u32) -> Policy {
    of_group(&origin_of(CLUSTER, GROUP), &members(secret, count), count / 2 + 1).unwrap()
}

impl Group {
    /// A group that has begun.
    pub(crate) fn new(secret: u8, count: u32) -> Self {
        let replicas: Vec<ReplicaId> = (1..=count).map(ReplicaId).collect();
        let first = Membership {
            epoch: EPOCH,
            members: replicas,
            f: u32::from(count > 2),
            logic: 1,
            entry: None,
            arbiters: Vec::new(),
        };
        let nodes = (1..=count).map(|r| (r, Node::start(Key::new(secret, r), r, &first))).collect();
        let (apart, streams, messages) = Default::default();
        let mut group = Self { secret, nodes, apart, streams, messages };
        group.go_on();
        let genesis = Genesis {
            cluster: CLUSTER,
            origin: origin_of(CLUSTER, GROUP),
            members: members(secret, count),
            quorum: count / 2 + 1,
        };
        group.submit(1, [0; 32], "", Op::Genesis(genesis));
        group.go_on();
        group
    }

    /// From now on these hear nobody, and nobody hears them; the others know it.
    pub(crate) fn part(&mut self, apart: &[u32]) {
        self.apart.extend(apart);
        for (r, node) in &mut self.nodes {
            for other in apart.iter().filter(|other| *other != r) {
                node.replica.consensus().suspect(node.now, ReplicaId(*other), true);
            }
        }
    }

    /// Somebody sets the clock of a member.
    pub(crate) fn set_clock(&mut self, r: u32, ahead_ms: u64) {
        self.nodes.get_mut(&r).unwrap().now.wall_ns += ahead_ms * MS;
    }

    /// A write that says what it is, by `by`, which answers for it in the name of `principal`.
    pub(crate) fn write_as(&mut self, by: u32, principal: &str, what: &str) -> CommandId {
        let create = CreateBucket { bucket: what.to_owned(), ..CreateBucket::default() };
        self.submit(by, *blake3::hash(what.as_bytes()).as_bytes(), principal, Op::CreateBucket(create))
    }

    /// A write, and what comes of it everywhere.
    pub(crate) fn write(&mut self, by: u32, what: &str) -> CommandId {
        let id = self.write_as(by, "", what);
        self.go_on();
        id
    }

    fn submit(&mut self, by: u32, salt: [u8; 32], principal: &str, op: Op) -> CommandId {
        self.try_submit(by, salt, principal, op).unwrap()
    }

    /// Whether a member takes a write.
    pub(crate) fn takes_writes(&mut self, by: u32) -> bool {
        let create = CreateBucket { bucket: "taken".to_owned(), ..CreateBucket::default() };
        self.try_submit(by, [1; 32], "", Op::CreateBucket(create)).is_ok()
    }

    fn try_submit(&mut self, by: u32, salt: [u8; 32], principal: &str, op: Op) -> Result<CommandId, dace::SubmitError> {
        let principal = principal.to_owned();
        let command = Command {
            salt,
            principal,
            request: None,
            op,
            judged: Vec::new(),
            logic: 0,
            forwarded: None,
            deadline: None,
            in_flight: None,
            accepted: None,
        };
        let slots = command.slots();
        let body = Bytes::from(encode_proposal(&slots, &command.to_bytes().unwrap()));
        let submission = Submission { slots, salt, body_hash: body_hash(&salt, &body), body };
        let node = self.nodes.get_mut(&by).unwrap();
        let (_, id) = node.replica.handle_submit(node.now, command, submission)?;
        self.drain(by);
        Ok(id)
    }

    /// Until everything that was begun is done, as far as it can be.
    pub(crate) fn go_on(&mut self) {
        for _ in 0..STEPS {
            for r in self.there() {
                let node = self.nodes.get_mut(&r).unwrap();
                node.now.mono_ns += STEP_NS;
                node.now.wall_ns += STEP_NS;
                node.replica.handle_tick(node.now);
                self.drain(r);
                self.flush(r);
            }
            let there = self.there();
            for from in &there {
                there.iter().filter(|to| *to != from).for_each(|to| self.read(*from, *to));
            }
            while let Some((from, to, message)) = self.messages.pop_front() {
                if !self.apart.contains(&from) && !self.apart.contains(&to) {
                    let node = self.nodes.get_mut(&to).unwrap();
                    node.replica.consensus().handle_message(node.now, ReplicaId(from), EPOCH, message);
                    self.drain(to);
                }
            }
        }
    }

    fn there(&self) -> Vec<u32> {
        self.nodes.keys().copied().filter(|r| !self.apart.contains(r)).collect()
    }

    fn drain(&mut self, r: u32) {
        let node = self.nodes.get_mut(&r).unwrap();
        while let Some(step) = node.replica.poll_step().unwrap() {
            match step {
                Step::Append(_, record) => node.said.push(record),
                Step::Executed(executed, _) => node.executed.push(executed),
                Step::Block(block) => node.heads.push(node.sealer.seal(&block).unwrap()),
                Step::Send(_, to, message) => self.messages.push_back((r, to.0, message)),
                _ => {}
            }
        }
    }

    /// What was said becomes durable, and is signed.
    fn flush(&mut self, r: u32) {
        let node = self.nodes.get_mut(&r).unwrap();
        let last = node.batches.last().map(|batch| batch.head);
        let durable = last.map_or(0, |head| head.position + u64::from(head.count) - 1);
        let headers: Vec<RecordHeader> =
            node.said[usize::try_from(durable).unwrap()..].iter().map(|record| record.header).collect();
        if headers.is_empty() {
            return;
        }
        let head = BatchHead {
            cluster: CLUSTER,
            group: GROUP,
            epoch: EPOCH,
            replica: ReplicaId(r),
            incarnation: Incarnation(1),
            position: durable + 1,
            count: u32::try_from(headers.len()).unwrap(),
            previous: last.map_or([0; 32], |last| last.hash()),
            root: root_of(headers.iter().map(RecordHeader::to_bytes)),
        };
        let signature = node.key.sign(&head.signed_message());
        let position = durable + headers.len() as u64;
        node.batches.push(Batch { head, signature, headers });
        node.replica.handle_durable(node.now, EPOCH, position);
        self.drain(r);
    }

    /// A member reads what another one has said.
    fn read(&mut self, from: u32, to: u32) {
        let writer = self.nodes.get_mut(&from).unwrap();
        let Some((entry, hello)) = writer.replica.consensus().hello(EPOCH) else { return };
        let beat = writer.replica.consensus().beat(writer.now, EPOCH).unwrap();
        self.drain(from);
        let (reader, by) = (self.nodes.get_mut(&to).unwrap(), ReplicaId(from));
        if !self.streams.contains(&(from, to)) {
            if reader.replica.consensus().handle_hello(reader.now, by, EPOCH, entry, hello).is_err() {
                return self.drain(to);
            }
            self.streams.insert((from, to));
        }
        let (read, _) = reader.replica.core_of(EPOCH).unwrap().read_of(by).unwrap();
        let said = &self.nodes[&from].said[usize::try_from(read).unwrap()..usize::try_from(beat.appended).unwrap()];
        let said = said.to_vec();
        let reader = self.nodes.get_mut(&to).unwrap();
        for record in said {
            reader.replica.consensus().handle_record(reader.now, by, EPOCH, record).unwrap();
        }
        reader.replica.consensus().handle_beat(reader.now, by, EPOCH, beat).unwrap();
        self.drain(to);
    }
}

impl Node {
    fn start(key: Key, r: u32, first: &Membership) -> Self {
        let log = Arc::new(LogFiles::open(Arc::new(MemDisk::new())).unwrap());
        let (state, overlay) = (Arc::new(MemState::new()), Arc::new(Overlay::default()));
        let sealer = Sealer::resume(GROUP, state.clone(), log.clone(), overlay.clone(), true).unwrap();
        let stored = Some(Stored { cut: Timestamp::ZERO, membership: first.clone() });
        let remains = Remains { stored, journals: Vec::new(), over: Epoch(0) };
        let mut consensus = dace::Replica::new(GROUP, ReplicaId(r), remains, Arc::new(|_| {})).unwrap();
        let vouch = Vouch { epochs: vec![EPOCH], over: Epoch(0) };
        first.members.iter().for_each(|other| consensus.handle_vouch(*other, &vouch));
        let mut replica = Replica::new(consensus, (state, Timestamp::ZERO), overlay);
        let now = Now { mono_ns: 0, wall_ns: WALL_NS };
        replica.handle_start(now).unwrap();
        let (said, batches, executed, heads) = Default::default();
        Self { key, now, replica, sealer, log, said, batches, executed, heads }
    }
}

/// What members give away.
impl Group {
    /// Where a write was executed.
    pub(crate) fn order_of(&self, by: u32, id: CommandId) -> OrderKey {
        let executed = self.nodes[&by].executed.iter().find(|executed| executed.id == id).unwrap();
        executed.facts[0].order
    }

    /// The answer of a member to a write that it took, with the word of these.
    pub(crate) fn answer(&self, by: u32, id: CommandId, with: &[u32]) -> Receipt {
        let server = &self.nodes[&by];
        let executed = server.executed.iter().find(|executed| executed.id == id).unwrap();
        let order = executed.facts[0].order;
        let entry = Entry::from_fact(&executed.facts[0], EPOCH, GROUP).0.to_bytes();
        // Of its own journal, the batch that says that it is decided; of the others, the first that says anything of it.
        let decides = |header: &RecordHeader| header.id == id && header.kind == RecordKind::Commit;
        let own = server.batches.iter().find(|batch| batch.headers.iter().any(decides)).unwrap();
        let others = with.iter().filter(|r| **r != by);
        let others =
            others.map(|r| self.nodes[r].batches.iter().find_map(|batch| batch.prover().voucher(&order)).unwrap());
        let statements = Statements::sign(Speaker::after(&own.head), &[entry], &server.key).unwrap();
        Receipt::new(Proof::Commit(CommitReceipt {
            entry,
            vouchers: own.prover().voucher(&order).into_iter().chain(others).collect(),
            statement: statements.statement(0).unwrap(),
        }))
    }

    /// A head of the log that these have formed and signed, the first of them as the log.
    fn signed(&self, head: &Head, by: &[u32]) -> SignedCheckpoint {
        let checkpoint = Checkpoint::new(&origin_of(CLUSTER, GROUP), head.size, head.root);
        let mut signed = SignedCheckpoint::sign(checkpoint, &Key::new(self.secret, by[0])).unwrap();
        for r in by {
            assert!(self.nodes[r].heads.contains(head), "who signs a head has formed it");
            signed.cosign(&name(*r), &self.nodes[r].key, head.cut.0 / 1_000_000_000);
        }
        signed
    }

    /// The last head that all of these have formed.
    fn last(&self, by: &[u32]) -> &Head {
        let have = |head: &&Head| by.iter().all(|r| self.nodes[r].heads.contains(head));
        self.nodes[&by[0]].heads.iter().rev().find(have).unwrap()
    }

    /// It, signed by these.
    pub(crate) fn head(&self, by: &[u32]) -> SignedCheckpoint {
        self.signed(self.last(by), by)
    }

    /// What stands at an order key of the log that these have signed.
    pub(crate) fn place(&self, order: OrderKey, by: &[u32]) -> PlaceFile {
        let (log, size) = (&self.nodes[&by[0]].log, self.last(by).size);
        let entry = |index: u64| -> [u8; Entry::LEN] { log.entries(index..index + 1).unwrap().try_into().unwrap() };
        let at = |index: u64| Entry::from_bytes(&entry(index)).unwrap().order;
        let above = (0..size).find(|index| at(*index) >= order).expect("the log has come past it");
        let first = if at(above) == order { above } else { above.saturating_sub(1) };
        let checkpoint = self.head(by).to_string();
        let prove = |index: u64| {
            let hashes = inclusion_proof(log.as_ref(), index, size).unwrap();
            TlogProof::of_entry(&entry(index), index, hashes, checkpoint.clone())
        };
        PlaceFile { order, proofs: (first..=above).map(prove).collect() }
    }

    /// The same with what its entry says.
    pub(crate) fn receipt(&self, order: OrderKey, by: &[u32]) -> Receipt {
        let executed = self.nodes[&by[0]].executed.iter().find(|executed| executed.facts[0].order == order).unwrap();
        let side: SideRecord = Entry::from_fact(&executed.facts[0], EPOCH, GROUP).1;
        let proof = self.place(order, by).proofs.remove(0);
        Receipt { side: Some(side), ..Receipt::new(Proof::Included(proof)) }
    }

    /// Every head that these have signed, each for itself.
    pub(crate) fn heads(&self, by: &[u32]) -> Vec<Part> {
        let heads = by.iter().flat_map(|r| self.nodes[r].heads.iter().map(move |head| (r, head)));
        heads.map(|(r, head)| Part::Checkpoint(self.signed(head, &[*r]))).collect()
    }

    /// Everything that these have signed: heads, answers, and their whole journals.
    pub(crate) fn words(&self, by: &[u32]) -> Vec<Part> {
        let mut words = self.heads(by);
        for r in by {
            let node = &self.nodes[r];
            words.extend(node.batches.iter().flat_map(Batch::words));
            let own = node.executed.iter().filter(|executed| executed.id.replica == ReplicaId(*r));
            words.extend(own.map(|executed| self.answer(*r, executed.id, &[]).into()));
        }
        words
    }
}

//! R0, the commit receipt: nodes vouch for a command in their signed journals, and the serving node states the outcome.

use alloc::borrow::ToOwned as _;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use minicbor::{Decode, Encode};

use crate::entry::{Entry, EntryError, array};
use crate::policy::Policy;
use crate::tree::{Hash, PROOF_LEN_MAX, hashes_from_bytes, leaf_hash, root_from_inclusion};

/// Batches that a commit receipt may show: up to two of each of 16 nodes.
pub const VOUCHERS_MAX: usize = 32;
/// Records of one batch that a commit receipt may show.
pub const VOUCHER_RECORDS_MAX: usize = 8;
/// What is put before a statement when it is signed.
pub const STATEMENT_DOMAIN: &[u8] = b"entangle/receipt-outcome/v1\n";
/// What is put before a batch head when it is signed.
pub const HEAD_DOMAIN: &[u8] = b"entangle/journal-head/v1\n";

/// A commit receipt.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct CommitReceipt {
    /// The entry that the serving node says the command makes.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub entry: [u8; Entry::LEN],
    /// Parts of signed journals that speak of the command.
    #[n(1)]
    pub vouchers: Vec<Voucher>,
    /// Who says that it makes this entry.
    #[n(2)]
    pub statement: Statement,
}

/// Records of one signed batch that speak of the command.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Voucher {
    /// The batch head, as the journal has it.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub head: [u8; Head::LEN],
    /// The node's Ed25519 signature over [`HEAD_DOMAIN`] and the head.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub signature: [u8; 64],
    /// In rising position.
    #[n(2)]
    pub records: Vec<RecordProof>,
}

/// A record header and its inclusion proof into the batch's root. Its index is its position less that of the batch.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RecordProof {
    /// The record header, as the journal has it.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub header: [u8; Record::LEN],
    /// The hashes of the RFC 6962 inclusion proof, one behind the other, without those that `shared` counts.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub path: Vec<u8>,
    /// How many hashes at the end of the proof are those at the end of the proof of the record before in this batch.
    #[n(2)]
    pub shared: u8,
}

/// The serving node's word for the outcome, by way of a signed tree of entries.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Statement {
    /// The serving node.
    #[n(0)]
    pub replica: u32,
    /// SHA-256 of the signed message of the last durable batch of its journal when it signed.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub head_hash: Hash,
    /// Number of entries under the signature.
    #[n(2)]
    pub count: u32,
    /// Which of them is this one.
    #[n(3)]
    pub index: u32,
    /// The hashes of the RFC 6962 inclusion proof, one behind the other.
    #[cbor(n(4), with = "minicbor::bytes")]
    pub path: Vec<u8>,
    /// The node's Ed25519 signature over [`statement_message`].
    #[cbor(n(5), with = "minicbor::bytes")]
    pub signature: [u8; 64],
}

/// Why a commit receipt does not hold. Replicas are named by their numbers.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CommitError {
    /// More batches or records than a receipt may show, or none.
    #[error("the receipt shows no records, or too many")]
    Count,
    /// The entry is malformed, or the entry of a block, which no client is answered with.
    #[error("the entry is malformed: {0}")]
    Entry(EntryError),
    /// A head or a record header is malformed.
    #[error("a journal record is malformed, or of a version or kind that is not known to this build")]
    Layout,
    /// A replica whose key the policy does not have.
    #[error("the trust file does not know replica {0}")]
    Replica(u32),
    /// A batch head whose signature does not hold.
    #[error("the journal signature of replica {0} is invalid")]
    Signature(u32),
    /// A record that is not in the batch under the signed head.
    #[error("a record is not in the signed batch of replica {0}")]
    Inclusion(u32),
    /// A record of another command, of a kind that vouches for nothing, or with a timestamp that contradicts the entry.
    #[error("a record of replica {0} does not attest this command at this order key")]
    Record(u32),
    /// Batches of different clusters, or of another group or epoch than the entry; or the policy of another group.
    #[error("the journals belong to different clusters, groups or epochs")]
    Mixed,
    /// No record says that the timestamp is decided.
    #[error("no record says that the command is committed")]
    Undecided,
    /// The serving node shows nothing of its own journal.
    #[error("the serving node, replica {0}, does not attest the command")]
    Server(u32),
    /// The serving node's word for the outcome does not hold.
    #[error("the statement of the outcome by replica {0} is invalid")]
    Statement(u32),
}

/// What a commit receipt shows once it has been verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Committed {
    /// The entry.
    pub entry: Entry,
    /// The replicas that vouch, rising, with the names of their keys.
    pub vouchers: Vec<(u32, String)>,
    /// The name of the serving node's key.
    pub server: String,
    /// The cluster whose journals these are.
    pub cluster: [u8; 16],
    /// Whether those that vouch make up the policy's quorum. If not, the receipt is their word, which each of them can be held to,
    /// and not the group's.
    pub has_quorum: bool,
}

impl CommitReceipt {
    /// Checks everything that a commit receipt says, with the keys of `policy`, and tells whether its quorum vouches.
    pub fn verify(&self, policy: &Policy) -> Result<Committed, CommitError> {
        let entry = Entry::from_bytes(&self.entry).map_err(CommitError::Entry)?;
        if entry.is_block() {
            return Err(CommitError::Entry(EntryError::Block));
        }
        if self.vouchers.is_empty() || self.vouchers.len() > VOUCHERS_MAX {
            return Err(CommitError::Count);
        }
        if !policy.covers(entry.group()) {
            return Err(CommitError::Mixed);
        }
        let mut replicas: Vec<(u32, String)> = Vec::new();
        let mut cluster = None;
        let mut decided = false;
        for voucher in &self.vouchers {
            let head = Head::from_bytes(&voucher.head)?;
            if head.place != (entry.group(), entry.epoch()) || *cluster.get_or_insert(head.cluster) != head.cluster {
                return Err(CommitError::Mixed);
            }
            let key = policy.replica(head.replica).ok_or(CommitError::Replica(head.replica))?;
            if !key.holds(&[HEAD_DOMAIN, &voucher.head].concat(), &voucher.signature) {
                return Err(CommitError::Signature(head.replica));
            }
            decided |= voucher.check_records(&head, &entry)?;
            replicas.push((head.replica, key.name().to_owned()));
        }
        if !decided {
            return Err(CommitError::Undecided);
        }
        replicas.sort_unstable();
        replicas.dedup();
        let has_quorum = policy.is_reached(|name| replicas.iter().any(|(replica, _)| name == format!("r{replica}")));
        // The loop ran at least once.
        let cluster = cluster.ok_or(CommitError::Count)?;
        let server = self.check_statement(policy, &entry, &cluster, &replicas)?;
        Ok(Committed { entry, vouchers: replicas, server, cluster, has_quorum })
    }

    fn check_statement(
        &self,
        policy: &Policy,
        entry: &Entry,
        cluster: &[u8; 16],
        replicas: &[(u32, String)],
    ) -> Result<String, CommitError> {
        let statement = &self.statement;
        let replica = statement.replica;
        if !replicas.iter().any(|(other, _)| *other == replica) {
            return Err(CommitError::Server(replica));
        }
        let key = policy.replica(replica).ok_or(CommitError::Replica(replica))?;
        let path = hashes(&statement.path).ok_or(CommitError::Statement(replica))?;
        let (index, count) = (u64::from(statement.index), u64::from(statement.count));
        let root = root_from_inclusion(index, count, &leaf_hash(&self.entry), &path)
            .map_err(|_| CommitError::Statement(replica))?;
        let message = statement_message(cluster, entry.group(), replica, &statement.head_hash, statement.count, &root);
        if key.holds(&message, &statement.signature) {
            Ok(key.name().to_owned())
        } else {
            Err(CommitError::Statement(replica))
        }
    }
}

impl Voucher {
    /// Checks that each record is under the head and vouches for the command; tells whether one says that its timestamp
    /// is decided.
    fn check_records(&self, head: &Head, entry: &Entry) -> Result<bool, CommitError> {
        if self.records.is_empty() || self.records.len() > VOUCHER_RECORDS_MAX {
            return Err(CommitError::Count);
        }
        let mut decided = false;
        let mut before: Vec<Hash> = Vec::new();
        let mut position = None;
        for proof in &self.records {
            let record = Record::from_bytes(&proof.header)?;
            let inclusion = CommitError::Inclusion(head.replica);
            let rises = position.replace(record.position).is_none_or(|last| last < record.position);
            let mut path = hashes(&proof.path).ok_or_else(|| inclusion.clone())?;
            let shared = before.len().checked_sub(usize::from(proof.shared)).ok_or_else(|| inclusion.clone())?;
            path.extend_from_slice(&before[shared..]);
            let index = record.position.checked_sub(head.position).ok_or_else(|| inclusion.clone())?;
            let root = root_from_inclusion(index, u64::from(head.count), &leaf_hash(&proof.header), &path);
            if !rises || root != Ok(head.root) {
                return Err(inclusion);
            }
            before = path;
            if !record.vouches_for(entry) {
                return Err(CommitError::Record(head.replica));
            }
            decided |= record.kind == Record::COMMIT;
        }
        Ok(decided)
    }
}

/// What a batch head says that matters here.
struct Head {
    cluster: [u8; 16],
    /// Group and epoch.
    place: (u32, u32),
    replica: u32,
    position: u64,
    count: u32,
    root: Hash,
}

impl Head {
    const LEN: usize = 112;

    fn from_bytes(bytes: &[u8; Self::LEN]) -> Result<Self, CommitError> {
        if bytes[44..48] != [0; 4] {
            return Err(CommitError::Layout);
        }
        Ok(Self {
            cluster: array(&bytes[..16]),
            place: (u32::from_be_bytes(array(&bytes[16..20])), u32::from_be_bytes(array(&bytes[20..24]))),
            replica: u32::from_be_bytes(array(&bytes[24..28])),
            position: u64::from_be_bytes(array(&bytes[32..40])),
            count: u32::from_be_bytes(array(&bytes[40..44])),
            root: array(&bytes[80..112]),
        })
    }
}

/// What a record header says that matters here.
struct Record {
    kind: u8,
    position: u64,
    command: [u8; 16],
    timestamp: [u8; 8],
}

impl Record {
    const LEN: usize = 96;
    const VERSION: u8 = 1;
    const KINDS: core::ops::RangeInclusive<u8> = 1..=14;
    const PROPOSE: u8 = 1;
    const ACK: u8 = 2;
    const COMMIT: u8 = 3;
    const ACCEPTED: u8 = 8;

    fn from_bytes(bytes: &[u8; Self::LEN]) -> Result<Self, CommitError> {
        if bytes[0] != Self::VERSION || !Self::KINDS.contains(&bytes[1]) || bytes[60..64] != [0; 4] {
            return Err(CommitError::Layout);
        }
        Ok(Self {
            kind: bytes[1],
            position: u64::from_be_bytes(array(&bytes[8..16])),
            command: array(&bytes[16..32]),
            timestamp: array(&bytes[32..40]),
        })
    }

    /// Whether it speaks of the entry's command, and agrees with its having been committed at the entry's order key.
    fn vouches_for(&self, entry: &Entry) -> bool {
        let (timestamp, command) = (&entry.order()[..8], &entry.order()[8..24]);
        self.command == command
            && match self.kind {
                Self::PROPOSE | Self::ACK => self.timestamp.as_slice() <= timestamp,
                Self::COMMIT => self.timestamp == timestamp,
                Self::ACCEPTED => true,
                _ => false,
            }
    }
}

/// Hashes that stand one behind the other; `None` if there are too many or the length is wrong.
fn hashes(bytes: &[u8]) -> Option<Vec<Hash>> {
    if bytes.len() > PROOF_LEN_MAX * 32 { None } else { hashes_from_bytes(bytes) }
}

/// The message under a statement: [`STATEMENT_DOMAIN`], cluster (16), group (4), replica (4), head hash (32), count (4),
/// root (32).
#[must_use]
pub fn statement_message(
    cluster: &[u8; 16],
    group: u32,
    replica: u32,
    head_hash: &Hash,
    count: u32,
    root: &Hash,
) -> Vec<u8> {
    let (group, replica, count) = (group.to_be_bytes(), replica.to_be_bytes(), count.to_be_bytes());
    [STATEMENT_DOMAIN, cluster, &group, &replica, head_hash, &count, root].concat()
}

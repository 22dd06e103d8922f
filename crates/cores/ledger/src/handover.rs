//! From the policy of one epoch to that of a later one: the entries that name the new members, under a head that the old ones have signed.
//! `docs/internals/formats/evidence.md` is its document, and tells what it does not show.

use std::collections::BTreeMap;

use types::command::Member;
use types::fact::{FactKind, FactOutcome};
use types::limits::MEMBERS_MAX;
use types::{Command, Epoch, Op, ReplicaId};

use crate::checkpoint::SignedCheckpoint;
use crate::entry::Entry;
use crate::policy::{self, Policy, PolicyError};
use crate::receipt::{Proof, Receipt, ReceiptError, VerifyError};
use crate::sections::{Form, RECEIPT, Section, SectionError, TEXT_LEN_MAX};
use crate::side::{self, SideRecord};

/// Bytes of a handover.
pub const HANDOVER_LEN_MAX: usize = TEXT_LEN_MAX;

const FORM: Form =
    Form { header: "entangle/handover-file/v1", len_max: HANDOVER_LEN_MAX, sections_max: 1 + MEMBERS_MAX };

/// Receipts of inclusion under one checkpoint, with their side records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Handover {
    /// First that of the beginning of an epoch; then those that put its new members into the directory.
    pub receipts: Vec<Receipt>,
}

/// Why a handover does not hold.
#[derive(Debug, thiserror::Error)]
pub enum HandoverError {
    /// Not the shape of one.
    #[error(transparent)]
    Section(#[from] SectionError),
    /// A malformed receipt.
    #[error("receipt {0}: {1}")]
    Receipt(usize, ReceiptError),
    /// A receipt that does not hold.
    #[error("receipt {0}: {1}")]
    Verify(usize, VerifyError),
    /// A section that shows something else, or under another checkpoint than the first.
    #[error("section {0} has the wrong content: expected an epoch, then its members, under one checkpoint")]
    Misplaced(usize),
    /// The policy that is trusted names no epoch, or another log.
    #[error("the trust file is not that of an epoch of this log")]
    Foreign,
    /// It leads back, or nowhere.
    #[error("it is of epoch {0}, which is not later than that of the trust file")]
    Old(Epoch),
    /// A member without a key, or with two.
    #[error("it shows no key of replica {0}, or a different one than is known")]
    Key(ReplicaId),
    /// Too few of the members that are trusted have signed.
    #[error("too few members of epoch {0} have signed it")]
    Quorum(Epoch),
    /// The members make no policy.
    #[error("its members do not form a valid trust file: {0}")]
    Policy(#[from] PolicyError),
}

impl Handover {
    /// Whether the first line says that this is one.
    #[must_use]
    pub fn is_one(bytes: &[u8]) -> bool {
        FORM.is_of(bytes)
    }

    /// Reads a handover. Never panics, whatever the bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, HandoverError> {
        let read = |(section, number): (&Section, usize)| match section.label.as_str() {
            RECEIPT => Receipt::from_bytes(&section.bytes(number)?).map_err(|why| HandoverError::Receipt(number, why)),
            _ => Err(HandoverError::Misplaced(number)),
        };
        Ok(Self { receipts: FORM.read(bytes)?.iter().zip(1..).map(read).collect::<Result<_, _>>()? })
    }

    /// The text form.
    pub fn to_text(&self) -> Result<String, ReceiptError> {
        FORM.write_receipts(&self.receipts)
    }

    /// The checkpoint of the first receipt, unchecked.
    pub fn checkpoint(&self) -> Result<SignedCheckpoint, HandoverError> {
        let text = self.receipts.first().and_then(checkpoint_of);
        text.and_then(|text| SignedCheckpoint::from_bytes(text.as_bytes()).ok()).ok_or(HandoverError::Misplaced(1))
    }

    /// The epoch that begins and its policy, if a quorum of the members of `trusted` has signed that, and one of its own. What `trusted`
    /// asks of witnesses outside the cluster, the new policy asks too.
    pub fn follow(&self, trusted: &Policy) -> Result<(Epoch, Policy), HandoverError> {
        let (before, group) = policy::epoch_of(trusted).ok_or(HandoverError::Foreign)?;
        let (epoch, next) = self.claim(trusted)?;
        if epoch <= before {
            return Err(HandoverError::Old(epoch));
        }
        // Not `Policy::check`: who has signed as the log may be one of the new members.
        let checkpoint = self.checkpoint()?;
        let has_signed = |name: &str| {
            trusted.witnesses().iter().any(|witness| witness.name == name && checkpoint.is_signed_by(&witness.key))
        };
        if !policy::asking(trusted, &group).is_some_and(|members| members.is_reached(has_signed)) {
            return Err(HandoverError::Quorum(before));
        }
        Ok((epoch, policy::with_rules_of(&next, trusted)?))
    }

    /// The epoch and the policy that it names, if it holds by that policy. Anybody can make such a one.
    fn claim(&self, known: &Policy) -> Result<(Epoch, Policy), HandoverError> {
        let checkpoint = self.checkpoint()?;
        let origin = &checkpoint.checkpoint().origin;
        if known.logs().is_empty() || known.logs().iter().any(|log| log.key.name() != origin) {
            return Err(HandoverError::Foreign);
        }
        let first = &self.receipts[0];
        let (epoch, replicas) = disclosed(first, epoch_begun).ok_or(HandoverError::Misplaced(1))?;
        let mut members: BTreeMap<_, _> =
            replicas.iter().filter_map(|by| Some((*by, member_in(known, *by)?))).collect();
        for (receipt, number) in self.receipts.iter().zip(1..).skip(1) {
            let member = disclosed(receipt, node_put)
                .filter(|member| replicas.contains(&member.replica) && checkpoint_of(receipt) == checkpoint_of(first));
            let member = member.ok_or(HandoverError::Misplaced(number))?;
            if members.entry(member.replica).or_insert_with(|| member.clone()).key != member.key {
                return Err(HandoverError::Key(member.replica));
            }
        }
        if let Some(unknown) = replicas.iter().find(|replica| !members.contains_key(replica)) {
            return Err(HandoverError::Key(*unknown));
        }
        let (members, majority) = (members.into_values().collect::<Vec<_>>(), replicas.len() / 2 + 1);
        let next = policy::of_epoch(origin, &members, (epoch, &replicas), u32::try_from(majority).unwrap_or(u32::MAX))?;
        for (receipt, number) in self.receipts.iter().zip(1..) {
            receipt.verify(&next).map_err(|error| HandoverError::Verify(number, error))?;
        }
        Ok((epoch, next))
    }
}

fn checkpoint_of(receipt: &Receipt) -> Option<&str> {
    match &receipt.proof {
        Proof::Included(proof) => Some(&proof.checkpoint),
        Proof::Commit(_) => None,
    }
}

/// The epoch that an entry begins, and its members. The entry itself is of the epoch before.
#[must_use]
pub fn epoch_begun(entry: &Entry, side: &SideRecord) -> Option<(Epoch, Vec<ReplicaId>)> {
    let Op::BeginEpoch(begin) = applied(entry, side, FactKind::EpochBegin)? else { return None };
    Some((Epoch(entry.epoch.0.checked_add(1)?), begin.members))
}

/// The node whose key an entry confirms. Not by `AdmitNode`: one that is repeated is applied, too, whatever key it names.
#[must_use]
pub fn node_put(entry: &Entry, side: &SideRecord) -> Option<Member> {
    let Op::PutNode(node) = applied(entry, side, FactKind::NodePut)? else { return None };
    Some(node.member)
}

pub(crate) fn applied(entry: &Entry, side: &SideRecord, kind: FactKind) -> Option<Op> {
    let readable = side::opens(entry, side).ok()?.readable.filter(|readable| !readable.shortened)?;
    let command = Command::from_bytes(&readable.detail.configuration?).ok()?;
    (entry.kind == kind && entry.outcome == FactOutcome::Applied).then_some(command.op)
}

/// What a receipt of inclusion discloses, not checked against the log.
pub(crate) fn disclosed<T>(receipt: &Receipt, read: fn(&Entry, &SideRecord) -> Option<T>) -> Option<T> {
    let Proof::Included(proof) = &receipt.proof else { return None };
    read(&Entry::from_bytes(proof.extra.as_deref()?.try_into().ok()?).ok()?, receipt.side.as_ref()?)
}

fn member_in(policy: &Policy, replica: ReplicaId) -> Option<Member> {
    let key = policy.replica(replica.0)?;
    Some(Member { replica, name: key.name().to_owned(), key: key.key().try_into().ok()? })
}

//! The signed ledger of a group.
//!
//! Each member signs the head after each batch that it seals, once that head is durable, and sends the signature with its
//! notices. A head that a quorum of the epoch has signed is *certified*: it proves the log below it to anyone.

mod anchors;
pub(crate) mod archive;
mod certified;
pub(crate) mod demand;
mod early_buckets;
pub(crate) mod handovers;
mod heads;
mod inherited;
pub(crate) mod lookup;
mod proofs;
pub(crate) mod receipt;
pub(crate) mod receipts;
mod rounds;
mod witnesses;

use std::sync::Arc;

use ledger::checkpoint::{Checkpoint, SignedCheckpoint};
use ledger::cosignature;
use ledger::note::{KeyKind, NoteSignature, VerifierKey};
use ledger::policy::{POLICY_ITEMS_MAX, of_epoch, of_group, with_witnesses};
use parking_lot::Mutex;
use store::log::LogFiles;
use tokio::sync::watch;
use types::limits::WITNESSES_MAX;
use types::sign::Signer as _;
use types::{ReplicaId, Timestamp};

use crate::error::StartError;
use crate::group::identity::{Identity, name_of};
use crate::group::members::Members;
use crate::group::state::StateStore;
use crate::host::lifetime::blocking_here;
use crate::host::{Host, clock};
use crate::replica::seal::Head;
use certified::Certified;
use demand::Demand;
use driver::SignedHead;
use heads::{Diverged, Heads, Quorum};
use rounds::Rounds;
use witnesses::Witnesses;

pub use proofs::Inclusion;
pub use witnesses::{WitnessAccount, WitnessRound};

/// The log of one group, and the signatures that this node, its peers and the witnesses have put on its heads.
pub(crate) struct Ledger {
    host: Arc<Host>,
    identity: Arc<Identity>,
    members: Arc<Members>,
    state: Arc<StateStore>,
    pub(crate) log: Arc<LogFiles>,
    /// The newest head that this node has signed.
    published: watch::Sender<Head>,
    /// Heads that are still collecting signatures.
    heads: Mutex<Heads>,
    /// The newest head that a quorum has signed.
    certified: watch::Sender<Certified>,
    /// Held while a handover file is written.
    writing_handover: Mutex<()>,
    early_buckets: early_buckets::EarlyBuckets,
    inherited: inherited::OpenLogs,
    /// Set if this is the ledger of a removed group, which never grows.
    closing: Option<types::archive::Closing>,
    pub(crate) witnesses: Witnesses,
    pub(crate) anchors: anchors::Anchors,
    pub(crate) demand: Demand,
}

impl Ledger {
    pub(crate) fn new(
        host: Arc<Host>,
        identity: Arc<Identity>,
        members: Arc<Members>,
        state: Arc<StateStore>,
        log: Arc<LogFiles>,
        demand: Demand,
    ) -> Result<Self, StartError> {
        let Identity { genesis, replica, .. } = &*identity;
        of_group(&genesis.origin, &genesis.members, genesis.quorum)
            .map_err(|error| StartError::Ledger(error.to_string()))?;
        let founder = genesis.members.iter().find(|member| member.replica == *replica);
        let name = founder.map_or_else(|| name_of(genesis.cluster, *replica), |own| own.name.clone());
        let key = VerifierKey::new(&name, KeyKind::Cosignature, &host.keys.node.public_key())
            .map_err(|error| StartError::Ledger(error.to_string()))?;
        let mut heads = Heads::new(&genesis.origin, *replica, key);
        heads.rounds = (!host.config.cosigning.witnesses.is_empty()).then(Rounds::default);
        Ok(Self {
            published: watch::Sender::new(Head::default()),
            heads: Mutex::new(heads),
            certified: watch::Sender::new(Certified::default()),
            early_buckets: Arc::default(),
            inherited: Mutex::default(),
            closing: None,
            writing_handover: Mutex::default(),
            witnesses: Witnesses::new(&host.config.cosigning.witnesses),
            anchors: anchors::Anchors::new(&host.config),
            host,
            identity,
            members,
            state,
            log,
            demand,
        })
    }

    /// The newest head that this node has signed.
    pub(crate) fn head(&self) -> Head {
        *self.published.borrow()
    }

    /// Notifies the receiver when this node signs a newer head.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Head> {
        self.published.subscribe()
    }

    /// Waits until this node has signed a head with entries, at this time or later.
    pub(crate) async fn wait_signed(&self, time: Timestamp) -> Head {
        let mut published = self.subscribe();
        let has_all = |head: &Head| head.size > 0 && head.cut >= time;
        let _hurry = (!has_all(&self.head())).then(|| self.demand.hurry());
        // The wait fails only when the sender is dropped, and `self` owns the sender.
        published.wait_for(has_all).await.map(|head| *head).unwrap_or_default()
    }

    /// The newest head that a quorum has signed. Do not hold the result: it blocks the next one.
    pub(crate) fn certified(&self) -> watch::Ref<'_, Certified> {
        self.certified.borrow()
    }

    /// The checkpoint of the newest head that a quorum has signed; empty before the first.
    pub(crate) fn checkpoint(&self) -> Arc<Vec<u8>> {
        let certified = self.certified().clone();
        self.checkpoint_of(&certified)
    }

    /// The checkpoint of a head, as a signed note. This node signs it as the log when it is first read.
    fn checkpoint_of(&self, certified: &Certified) -> Arc<Vec<u8>> {
        certified.checkpoint(|lines| self.signed_checkpoint(&certified.head, lines))
    }

    /// The signatures for the next notice to the peers.
    pub(crate) fn heads_to_announce(&self) -> Vec<SignedHead> {
        self.heads.lock().told()
    }

    /// Signs heads that rise and whose kept records are durable, and shows the last one.
    pub(crate) fn sign(&self, heads: &[Head]) -> Result<(), Diverged> {
        let Some(last) = heads.last() else { return Ok(()) };
        let (membership, signer) = (self.members.current(), self.host.keys.node.as_ref());
        let quorum = Quorum::of(&membership, self.identity.genesis.quorum);
        for head in heads {
            let text = Checkpoint::new(&self.identity.genesis.origin, head.size, head.root).to_string();
            let time = clock::now().wall_ns / 1_000_000_000;
            let signature = cosignature::timestamped(&text, signer, time);
            let formed = self.heads.lock().form(*head, signature, &quorum);
            self.write_evidence();
            formed?;
        }
        self.published.send_replace(*last);
        self.certify();
        Ok(())
    }

    /// Another member has signed these heads, which rise.
    pub(crate) fn hear_heads(&self, from: ReplicaId, signed: &[SignedHead]) -> Result<(), Diverged> {
        if from == self.identity.replica {
            return Ok(());
        }
        // Who has just left still counts for the handover.
        self.heads.lock().recent.hear(from, signed);
        let membership = self.members.current();
        if !membership.has(from) {
            return Ok(());
        }
        let known = self.heads.lock().key(from);
        // The state is locked while a snapshot is installed, and the mesh may have no other thread than this one.
        let Some(key) = known.or_else(|| blocking_here(|| self.members.key_of(from))) else { return Ok(()) };
        let quorum = Quorum::of(&membership, self.identity.genesis.quorum);
        let heard = self.heads.lock().hear(from, key, signed, &quorum);
        self.write_evidence();
        heard?;
        self.certify();
        signed.last().map_or(Ok(()), |newest| self.compare_with_majority(from, newest, &quorum))
    }

    fn compare_with_majority(&self, from: ReplicaId, newest: &SignedHead, quorum: &Quorum<'_>) -> Result<(), Diverged> {
        let Some(head) = self.heads.lock().majority_head(from, newest, quorum) else { return Ok(()) };
        // The archive may be behind the mesh, whose thread this is. A later head will show a difference too.
        if head.size < self.log.floor() {
            return Ok(());
        }
        // Damaged files give an error, and not another root.
        let own = blocking_here(|| self.root_at(head.size));
        if own.is_ok_and(|own| own != head.root) { self.heads.lock().contradict(&head, quorum) } else { Ok(()) }
    }

    /// The index below which the retention may have removed details.
    pub(crate) fn expired(&self) -> Result<u64, types::state::ReadError> {
        self.state.read(|rows| catalog::query::archive(rows)).map(|archive| archive.expired)
    }

    /// The index after the last gap; 0 without gaps.
    pub(crate) fn gaps_end(&self) -> Result<u64, types::state::ReadError> {
        self.state.read(|rows| catalog::query::archive(rows)).map(|archive| archive.loss.map_or(0, |loss| loss.end))
    }

    /// The key that verifies what a member signs.
    pub(crate) fn verifier(&self, of: ReplicaId) -> Option<VerifierKey> {
        let known = self.heads.lock().key(of);
        // The state is not read while the heads are locked: whoever exchanges it certifies heads, too.
        known.or_else(|| self.members.key_of(of))
    }

    /// Shows the newest head that a quorum of the present epoch has signed.
    pub(crate) fn certify(&self) {
        let mut heads = self.heads.lock();
        let membership = self.members.current();
        heads.recent.note_members(&membership);
        let Some((head, lines)) = heads.certify(&Quorum::of(&membership, self.identity.genesis.quorum)) else { return };
        self.certified.send_replace(Certified::cosigned(head, Some(membership), lines));
    }

    /// A head with the cosignatures of members, signed by this node as the log.
    pub(crate) fn signed_checkpoint(&self, head: &Head, lines: Vec<NoteSignature>) -> SignedCheckpoint {
        let checkpoint = Checkpoint::new(&self.identity.genesis.origin, head.size, head.root);
        let mut signed = SignedCheckpoint::sign(checkpoint, self.host.keys.node.as_ref())
            .expect("the origin of the genesis makes a checkpoint");
        lines.into_iter().for_each(|line| signed.push(line));
        signed
    }

    /// The policy that verifies what the members sign, the same at each of them: it knows the founders and the nodes of the directory, and
    /// asks for the quorum of the epoch whose members have signed the newest certified head.
    pub(crate) fn policy(&self) -> String {
        if let Some(closing) = &self.closing {
            return closing.policy.clone();
        }
        let membership = self.certified.borrow().membership.clone().unwrap_or_else(|| self.members.current());
        let genesis = &self.identity.genesis;
        let mut known = self.members.known();
        // Nodes that left long ago give way where there are too many: receipts of today are verified most.
        known.sort_by_key(|member| (membership.has(member.replica), member.replica));
        let witnesses = &self.host.config.cosigning.witnesses;
        known.drain(..known.len().saturating_sub(POLICY_ITEMS_MAX - witnesses.len().min(WITNESSES_MAX)));
        known.sort_by_key(|member| member.replica);
        let quorum = Quorum::of(&membership, genesis.quorum).needed();
        let policy = of_epoch(&genesis.origin, &known, (membership.epoch, &membership.members), quorum);
        // A node that is no member yet may not know those that are.
        let policy = policy.or_else(|_| of_group(&genesis.origin, &genesis.members, genesis.quorum));
        let policy = policy.expect("the founders' was made at the start");
        let witnesses: Vec<_> = witnesses.iter().map(|witness| (witness.key.clone(), witness.url.clone())).collect();
        // A witness with the key of a member is none.
        with_witnesses(&policy, &witnesses, self.host.config.cosigning.quorum).unwrap_or(policy).to_string()
    }
}

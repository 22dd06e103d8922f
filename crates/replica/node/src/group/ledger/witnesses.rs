//! The state of the external witnesses (C2SP `tlog-witness`): the next head to cosign, their cosignatures and their
//! errors.
//!
//! This crate has no HTTP client. The caller sends the result of [`crate::Node::witness_round`] to the witnesses and
//! reports their responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use dace::Membership;
use ledger::checkpoint::SignedCheckpoint;
use ledger::note::{NOTE_LEN_MAX, NoteSignature};
use ledger::tree::{Hash, consistency_proof, root_at, verify_consistency};
use parking_lot::Mutex;
use serde::Serialize;
use store::log::LogError;
use tokio::sync::watch;
use types::OrderKey;

use super::Ledger;
use super::certified::Certified;
use super::heads::Quorum;
use crate::config::WitnessConfig;
use crate::error::ProofError;
use crate::host::clock;
use crate::host::lifetime::blocking_here;
use crate::replica::log::Files;
use crate::replica::seal::Head;

/// A head that the witnesses are to cosign: the last one of a second, signed by a quorum of the members.
#[derive(Debug)]
pub struct WitnessRound {
    head: Head,
    membership: Arc<Membership>,
    checkpoint: SignedCheckpoint,
    /// By the number of the witness.
    cosigned: Mutex<BTreeMap<usize, NoteSignature>>,
}

impl WitnessRound {
    /// The signed head.
    #[must_use]
    pub fn checkpoint(&self) -> &SignedCheckpoint {
        &self.checkpoint
    }
}

/// How a node stands with a witness. Field names are part of the API (`docs/health.md#monitoring`).
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct WitnessAccount {
    /// The name of its key.
    pub name: String,
    /// Where it is asked.
    pub url: String,
    /// Entries of the newest head that it has cosigned for this node.
    pub size: u64,
    /// When it did, in unix milliseconds.
    pub cosigned_ms: u64,
    /// Why it does not cosign, if it does not.
    pub trouble: Option<String>,
    /// It says that this log contradicts what it has cosigned.
    pub contradicted: bool,
}

/// The heads are looked through for another round no more often than this, however many witnesses there are: signatures are checked for it.
const LOOK_EVERY_NS: u64 = 25_000_000;

/// What is known of the witnesses.
pub(crate) struct Witnesses {
    /// What they are to cosign now, and when that was looked up.
    round: Mutex<(Option<Arc<WitnessRound>>, u64)>,
    accounts: Mutex<Vec<WitnessAccount>>,
    /// The newest head that enough of them have cosigned.
    newest: watch::Sender<Certified>,
}

impl Witnesses {
    pub(crate) fn new(witnesses: &[WitnessConfig]) -> Self {
        let account = |witness: &WitnessConfig| WitnessAccount {
            name: witness.key.name().to_owned(),
            url: witness.url.clone(),
            ..WitnessAccount::default()
        };
        Self {
            round: Mutex::default(),
            accounts: Mutex::new(witnesses.iter().map(account).collect()),
            newest: watch::Sender::new(Certified::default()),
        }
    }

    /// The newest head that enough of the witnesses have cosigned; of size 0 before the first.
    pub(crate) fn newest(&self) -> Certified {
        self.newest.borrow().clone()
    }

    /// Waits until everything up to `order` is under a head that enough witnesses have cosigned.
    pub(crate) async fn wait_witnessed(&self, order: OrderKey) {
        let mut newest = self.newest.subscribe();
        // The wait fails only when the sender is dropped, and `self` owns the sender.
        let _ = newest.wait_for(|newest| newest.head.cut >= order.timestamp).await;
    }

    pub(crate) fn accounts(&self) -> Vec<WitnessAccount> {
        self.accounts.lock().clone()
    }
}

impl Ledger {
    /// The checkpoint of the newest head that enough witnesses have cosigned; empty before the first.
    pub(crate) fn witnessed_checkpoint(&self) -> Arc<Vec<u8>> {
        self.checkpoint_of(&self.witnesses.newest())
    }

    /// What the witnesses are to cosign now; `None` before the first round. About once a second there is another one, while the log grows.
    pub(crate) fn witness_round(&self) -> Option<Arc<WitnessRound>> {
        let (now, membership) = (clock::now(), self.members.current());
        let mut locked = self.witnesses.round.lock();
        let (round, looked_ns) = &mut *locked;
        if now.mono_ns < *looked_ns + LOOK_EVERY_NS {
            return round.clone();
        }
        *looked_ns = now.mono_ns;
        let last = round.as_ref().map(|round| (round.head.size, round.membership.epoch));
        let quorum = Quorum::of(&membership, self.identity.genesis.quorum);
        let next = self.heads.lock().round(now.wall_ns, last, &quorum);
        if let Some((head, lines)) = next {
            let checkpoint = self.signed_checkpoint(&head, lines);
            *round = Some(Arc::new(WitnessRound { head, membership, checkpoint, cosigned: Mutex::default() }));
        }
        round.clone()
    }

    /// The proof that the log of the first `newer` entries continues that of the first `older` ones.
    pub(crate) fn consistency(&self, older: u64, newer: u64) -> Result<Vec<Hash>, ProofError> {
        if older == 0 {
            return Ok(Vec::new());
        }
        let (files, hashes) = (Files(&self.log), self.anchors.over(&self.log));
        let read = consistency_proof(&hashes, older, newer).and_then(|proof| Ok((proof, root_at(&hashes, older)?)));
        let (proof, older_root) = read.map_err(|error| match self.log.entries(older - 1..older) {
            Err(LogError::Lost(_)) => ProofError::Lost,
            _ => ProofError::Read(error.to_string()),
        })?;
        // A witness would take the proof of damaged files for a fork.
        verify_consistency(older, newer, &proof, &older_root, &self.root_at(newer)?)
            .map(|()| proof)
            .map_err(|_| files.damaged(&format!("the hashes between entries {older} and {newer} are inconsistent")))
    }

    /// The root over the first entries of the log.
    pub(crate) fn root_at(&self, size: u64) -> Result<Hash, ProofError> {
        Files(&self.log).checked_root(size, &self.head())
    }

    /// A witness, by its number, has cosigned a head; the signature holds.
    pub(crate) fn witnessed(&self, witness: usize, round: &WitnessRound, signature: NoteSignature) {
        blocking_here(|| self.anchors.advance(witness, round.head.size, &self.log));
        let witnesses = &self.witnesses;
        if let Some(account) = witnesses.accounts.lock().get_mut(witness) {
            account.size = account.size.max(round.head.size);
            account.cosigned_ms = clock::now().wall_ns / 1_000_000;
            (account.trouble, account.contradicted) = (None, false);
        }
        let mut cosigned = round.cosigned.lock();
        cosigned.insert(witness, signature);
        if cosigned.len() < self.host.config.cosigning.quorum {
            return;
        }
        let mut checkpoint = round.checkpoint.clone();
        let mut len = checkpoint.to_string().len();
        // The shortest first: of ML-DSA-44 three or four fit, and the settings ask for no more than do.
        let mut lines: Vec<_> = cosigned
            .iter()
            .map(|(number, line)| (self.host.config.cosigning.witnesses[*number].line_len(), line))
            .collect();
        lines.sort_by_key(|(len, _)| *len);
        for (_, line) in lines.into_iter().take_while(|(more, _)| {
            len += more;
            len <= NOTE_LEN_MAX
        }) {
            checkpoint.push(line.clone());
        }
        let checkpoint = checkpoint.to_string().into_bytes();
        witnesses.newest.send_if_modified(|newest| {
            let is_newer = round.head.size >= newest.head.size;
            if is_newer {
                *newest = Certified::complete(round.head, Some(round.membership.clone()), checkpoint);
            }
            is_newer
        });
    }

    /// A witness does not cosign; `contradicts`: it says that the log does not continue what it has cosigned.
    pub(crate) fn unwitnessed(&self, witness: usize, trouble: String, contradicts: bool) {
        if let Some(account) = self.witnesses.accounts.lock().get_mut(witness) {
            account.trouble = Some(trouble);
            account.contradicted |= contradicts;
        }
        if contradicts {
            self.host.metrics.contradicted();
        }
    }
}

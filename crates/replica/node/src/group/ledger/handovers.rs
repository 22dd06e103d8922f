//! Handovers, which lead a verifier from the policy of one epoch to that of the next (`docs/internals/formats/evidence.md`).
//!
//! A handover is the first head after the start of an epoch that a majority of both the old and the new members
//! signed, together with the entries that name the members. It is kept permanently. `jobs/handovers.rs` decides when
//! to form or fetch one.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};

use catalog::query;
use dace::Membership;
use ledger::checkpoint::Checkpoint;
use ledger::handover::{Handover, epoch_begun, node_put};
use ledger::note::VerifierKey;
use ledger::policy::of_epoch;
use ledger::receipt::{Proof, Receipt};
use ledger::tree::root_at;
use ledger::{Entry, SideRecord};
use store::log::{LogError, LogFiles};
use types::command::Genesis;
use types::state::StateRead;
use types::{Epoch, ReplicaId};

use super::Ledger;
use super::certified::Certified;
use super::heads::line;
use crate::host::folder::{HANDOVERS, write_durably};
use crate::replica::log::Files;
use crate::replica::seal::Head;
use driver::SignedHead;

/// Signatures that are remembered of each node: those of five seconds or more.
const RECENT_MAX: usize = 512;

/// Epochs whose members are remembered.
const EPOCHS_MAX: usize = 8;

/// What a handover is formed from.
#[derive(Default)]
pub(super) struct Recent {
    /// What each node has signed last, rising, unchecked.
    heads: BTreeMap<ReplicaId, VecDeque<SignedHead>>,
    /// The members of the last epochs. The entry that names them may be lost.
    members: BTreeMap<Epoch, Vec<ReplicaId>>,
}

impl Recent {
    pub(super) fn note_members(&mut self, membership: &Membership) {
        self.members.entry(membership.epoch).or_insert_with(|| membership.members.clone());
        if self.members.len() > EPOCHS_MAX {
            self.members.pop_first();
        }
    }

    pub(super) fn hear(&mut self, from: ReplicaId, signed: &[SignedHead]) {
        let heads = self.heads.entry(from).or_default();
        for head in signed {
            if heads.back().is_none_or(|last| last.size < head.size) {
                heads.push_back(head.clone());
            }
        }
        heads.drain(..heads.len().saturating_sub(RECENT_MAX));
    }

    /// One of the own heads above an index that a majority of each of these has signed, by those of them who have.
    fn signed_by(&self, own: ReplicaId, index: u64, epochs: [&[ReplicaId]; 2]) -> Option<Signatures> {
        let signers = |head: &SignedHead| -> Signatures {
            let members = epochs.into_iter().flatten().filter_map(|by| {
                let heads = self.heads.get(by)?;
                Some((*by, heads[heads.binary_search_by_key(&head.size, |head| head.size).ok()?].clone()))
            });
            members.filter(|(_, same)| same.root == head.root).collect()
        };
        let is_enough = |signed: &Signatures| {
            epochs.iter().all(|members| members.iter().filter(|by| signed.contains_key(by)).count() > members.len() / 2)
        };
        self.heads.get(&own)?.iter().filter(|head| head.size > index).map(signers).find(is_enough)
    }
}

/// Of one head.
type Signatures = BTreeMap<ReplicaId, SignedHead>;

/// The files of a data folder that are to hold handovers, by the epoch that each leads to.
pub fn files(data: &Path) -> BTreeMap<Epoch, PathBuf> {
    let files = std::fs::read_dir(data.join(HANDOVERS)).into_iter().flatten().flatten();
    files.filter_map(|file| Some((Epoch(file.file_name().to_str()?.parse().ok()?), file.path()))).collect()
}

fn entry_at(log: &LogFiles, index: u64) -> Option<Entry> {
    Entry::from_bytes(&Files(log).entry_at(index).ok()?).ok()
}

fn side_at(log: &LogFiles, index: u64) -> Option<SideRecord> {
    SideRecord::from_bytes(&log.side(index).ok()?).ok()
}

/// Where an epoch begins in the log, and its members. That is the last command of the epoch before, whose block ends behind it.
fn beginning(epoch: Epoch, genesis: &Genesis, log: &LogFiles) -> Option<(u64, Vec<ReplicaId>)> {
    if epoch == Epoch(1) {
        return Some((0, genesis.members.iter().map(|member| member.replica).collect()));
    }
    let index = Files(log).partition_point(0..log.len(), |entry| entry.epoch < epoch).ok()?.checked_sub(2)?;
    let (begun, members) = epoch_begun(&entry_at(log, index)?, &side_at(log, index)?)?;
    (begun == epoch).then_some((index, members))
}

/// Whether the entry that begins an epoch is in a gap, or has lost its details.
fn is_beginning_lost(epoch: Epoch, log: &LogFiles) -> bool {
    Files(log).partition_point(0..log.len(), |entry| entry.epoch < epoch).is_ok_and(|first| {
        let index = first.saturating_sub(2);
        is_in_gap(log, first) || is_in_gap(log, index) || log.side(index).is_ok_and(|side| side.is_empty())
    })
}

fn is_in_gap(log: &LogFiles, index: u64) -> bool {
    matches!(log.entries(index..index + 1), Err(LogError::Lost(_)))
}

/// Whether a handover is of this log, and leads to an epoch whoever knows nothing but the members of the one before.
///
/// A gap may hide those members, or the root of the handover's checkpoint. The handover is then checked without them, because
/// a verifier needs it, and checks it against its own trust file.
pub fn holds(handover: &Handover, epoch: Epoch, state: &dyn StateRead, log: &LogFiles) -> bool {
    let leads_to = || {
        let (genesis, before) = (query::genesis(state).ok()??.genesis, Epoch(epoch.0.checked_sub(1)?));
        let (nodes, checkpoint) = (query::nodes(state).ok()?, handover.checkpoint().ok()?);
        let known = genesis.members.iter().chain(nodes.iter().map(|row| &row.node.member));
        let signers = match beginning(before, &genesis, log) {
            Some((_, old)) => old,
            None if is_beginning_lost(before, log) => {
                let first = handover.receipts.first()?;
                let Proof::Included(proof) = &first.proof else { return None };
                let entry = Entry::from_bytes(proof.extra.as_deref()?.try_into().ok()?).ok()?;
                // The directory still has the keys of the new members.
                epoch_begun(&entry, first.side.as_ref()?)?.1
            }
            None => return None,
        };
        let members: Vec<_> =
            signers.iter().filter_map(|by| known.clone().find(|it| it.replica == *by).cloned()).collect();
        let trusted =
            of_epoch(&genesis.origin, &members, (before, &signers), u32::try_from(signers.len() / 2 + 1).ok()?).ok()?;
        let Checkpoint { size, root, .. } = *checkpoint.checkpoint();
        let is_ours =
            size <= log.len() && root_at(&Files(log), size).map_or_else(|_| is_in_gap(log, size), |own| own == root);
        handover.follow(&trusted).ok().filter(|_| is_ours)
    };
    leads_to().is_some_and(|(begun, _)| begun == epoch)
}

impl Ledger {
    /// The text of the handover to an epoch, if this node has it.
    pub(crate) fn handover(&self, epoch: Epoch) -> Option<Vec<u8>> {
        if let Some(closing) = &self.closing {
            return closing
                .handovers
                .iter()
                .find(|(known, _)| *known == epoch)
                .map(|(_, text)| text.clone().into_bytes());
        }
        std::fs::read(self.host.config.data.join(HANDOVERS).join(epoch.to_string())).ok()
    }

    pub(crate) fn missing_handovers(&self) -> Vec<Epoch> {
        let held = files(&self.host.config.data);
        (2..=self.members.current().epoch.0).map(Epoch).filter(|epoch| !held.contains_key(epoch)).collect()
    }

    /// Saves a handover if it is valid, and returns whether it is.
    pub(crate) fn keep_handover(&self, epoch: Epoch, handover: &Handover) -> std::io::Result<bool> {
        let text = handover.to_text().ok().filter(|_| holds(handover, epoch, &self.state.view(), &self.log));
        let Some(text) = text else { return Ok(false) };
        let folder = self.host.config.data.join(HANDOVERS);
        // One that forms and one that fetches may meet here.
        let _writing = self.writing_handover.lock();
        std::fs::create_dir_all(&folder)?;
        write_durably(&folder.join(epoch.to_string()), text.as_bytes()).map(|()| true)
    }

    pub(crate) fn form_handover(&self, epoch: Epoch) -> Option<Handover> {
        let log = self.log.as_ref();
        let before = Epoch(epoch.0 - 1);
        let logged = beginning(before, &self.identity.genesis, log).map(|(_, members)| members);
        let old = logged.or_else(|| self.heads.lock().recent.members.get(&before).cloned())?;
        // Who signs as the log has to be known to the new policy.
        let (begins, new) =
            beginning(epoch, &self.identity.genesis, log).filter(|(_, new)| new.contains(&self.identity.replica))?;
        let (nodes, mut indices) = (self.state.read(|rows| query::nodes(rows)).ok()?, vec![begins]);
        for newcomer in new.iter().filter(|member| !old.contains(member)) {
            let row = nodes.iter().find(|row| row.node.member.replica == *newcomer)?;
            let (index, _) = Files(log).seek(row.order, log.len()).ok()?;
            node_put(&entry_at(log, index)?, &side_at(log, index)?)?;
            indices.push(index);
        }
        let signed = self.heads.lock().recent.signed_by(self.identity.replica, *indices.iter().max()?, [&old, &new])?;
        let under = self.cosigned(&signed)?;
        let receipts = indices.into_iter().map(|index| {
            let proof = self.prove(index, &Files(log).entry_at(index).ok()?, &under).ok()?;
            Some(Receipt { proof: Proof::Included(proof), name: None, side: Some(side_at(log, index)?) })
        });
        Some(Handover { receipts: receipts.collect::<Option<_>>()? })
    }

    /// One of the own heads, if all these signatures hold. A member whose signature fails is not counted before it signs again.
    fn cosigned(&self, signed: &Signatures) -> Option<Certified> {
        let SignedHead { size, root, .. } = *signed.get(&self.identity.replica)?;
        let text = Checkpoint::new(&self.identity.genesis.origin, size, root).to_string();
        let mut lines = Vec::new();
        for (by, said) in signed {
            let holds = |key: VerifierKey| Some(line(&key, &said.signature)).filter(|it| key.check(&text, it).is_ok());
            match self.verifier(*by).and_then(holds) {
                Some(line) => lines.push(line),
                None => drop(self.heads.lock().recent.heads.remove(by)),
            }
        }
        let head = Head { size, root, ..Head::default() };
        (lines.len() == signed.len()).then(|| Certified::cosigned(head, None, lines))
    }
}

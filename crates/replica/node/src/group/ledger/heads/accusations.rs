//! Writes evidence files when a member signs a different ledger root than this node. If the member signed both roots,
//! the file alone proves its fault. Otherwise the files of other nodes are needed to tell which side is wrong.

use std::collections::BTreeSet;

use ledger::checkpoint::{Checkpoint, SignedCheckpoint};
use ledger::evidence::{Evidence, Part};
use ledger::note::{Note, NoteSignature};
use types::ReplicaId;

use super::{Formed, Heads, line};
use crate::group::ledger::Ledger;
use crate::host::folder::{EVIDENCE, write_durably};
use crate::host::lifetime::blocking_here;
use driver::SignedHead;

/// What was found since the start.
#[derive(Default)]
pub(super) struct Accusations {
    /// Against whom, and whether it convicts: one of each kind is enough.
    made: BTreeSet<(ReplicaId, bool)>,
    /// What is to be put down.
    pub(super) due: Vec<Accusation>,
}

/// Heads that contradict each other.
pub(super) struct Accusation {
    /// Whose head is another one than that of this node.
    of: ReplicaId,
    /// It has signed both.
    pub(super) convicts: bool,
    pub(super) evidence: Evidence,
}

impl Heads {
    /// A member has signed another root than this node for the head at this place.
    pub(super) fn accuse(&mut self, of: ReplicaId, at: usize) {
        let Formed { head, signed, against } = &self.formed[at];
        let convicts = signed.contains_key(&of);
        let Some(SignedHead { root, signature, .. }) = against.get(&of) else { return };
        if !self.accusations.made.insert((of, convicts)) {
            return;
        }
        let lines = |signed: &mut dyn Iterator<Item = (&ReplicaId, &_)>| -> Vec<NoteSignature> {
            signed.filter_map(|(by, signature)| Some(line(self.keys.get(by)?, signature))).collect()
        };
        let sides = [(head.root, lines(&mut signed.iter())), (*root, lines(&mut [(&of, signature)].into_iter()))];
        let parts = sides.into_iter().map(|(root, lines)| {
            let mut note = Note::new(Checkpoint::new(&self.origin, head.size, root).to_string()).ok()?;
            lines.into_iter().for_each(|line| note.push(line));
            SignedCheckpoint::from_bytes(note.to_string().as_bytes()).ok().map(Part::Checkpoint)
        });
        let Some(parts) = parts.collect::<Option<Vec<Part>>>() else { return };
        self.accusations.due.push(Accusation { of, convicts, evidence: Evidence { parts } });
    }
}

impl Ledger {
    /// Writes down what was found.
    pub(in crate::group::ledger) fn write_evidence(&self) {
        let due = std::mem::take(&mut self.heads.lock().accusations.due);
        for Accusation { of, convicts, evidence } in due {
            let folder = self.host.config.data.join(EVIDENCE);
            let path = folder.join(format!("r{of}-{}", if convicts { "two-heads" } else { "other-head" }));
            let text = evidence.to_text();
            // The first is kept: what came of it is no news.
            let written = if path.exists() {
                Ok(())
            } else {
                // This may be the mesh's only thread.
                blocking_here(|| std::fs::create_dir_all(&folder).and_then(|()| write_durably(&path, text.as_bytes())))
            };
            if let Err(error) = written {
                tracing::error!(path = %path.display(), %error, evidence = %text, "evidence could not be written");
            }
            if convicts {
                tracing::error!(
                    peer = %of,
                    evidence = %path.display(),
                    "a peer has signed two different ledgers of the same size: check the file with `entangle receipt \
                     verify`, and replace that node"
                );
            } else {
                tracing::error!(
                    peer = %of,
                    evidence = %path.display(),
                    "a peer has signed a different ledger root than this node: one of the two is wrong; compare \
                     `entangle ledger verify` on both, and pass this file and those of other nodes to `entangle \
                     ledger evidence`"
                );
            }
        }
    }
}

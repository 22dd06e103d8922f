//! Checks a journal on disk: every checksum, link, root, signature and body hash.

use node::replica::Head;
use store::journal::{Journal, KeptKind, OpenError};
use types::{ClusterId, GroupId, ReplicaId};

use super::Found;
use super::shadow::ShadowDisk;
use crate::progress::{Phase, Report, Unit};

pub(super) fn check(
    disk: &ShadowDisk,
    name: &str,
    (cluster, replica): (ClusterId, ReplicaId),
    public_key: &[u8; 32],
    found: &mut Found,
    progress: Report<'_>,
) {
    let mut phase = Phase::new(progress, "journal", disk.disk_len(), Unit::Bytes);
    let verified = store::journal::verify(disk, cluster, replica, public_key, &mut |len| phase.add(len as u64));
    match verified {
        Ok(verified) => {
            found.report.journal_records += verified.records;
            if let Some(torn) = verified.torn {
                let what = "a crash left its last flush incomplete; that flush was never acknowledged, and the next \
                            start removes it";
                found.note(torn.file, what);
            }
        }
        Err(OpenError::Io { file, source }) => found.finding(file, source),
        Err(error) => found.finding(name, error),
    }
}

/// Whose journal it says that it is; `guess` where it says nothing else.
pub(super) fn writer_of(disk: &ShadowDisk, cluster: ClusterId, guess: ReplicaId) -> ReplicaId {
    // Whether it is signed by this node is checked later.
    match store::journal::verify(disk, cluster, guess, &[0; 32], &mut |_| {}) {
        Err(OpenError::Replica { found, .. }) => found,
        _ => guess,
    }
}

/// All heads that the node made durable before it signed them, as far as the journal still has them.
pub(super) fn heads(journal: &Journal, group: GroupId) -> Vec<Head> {
    let kept = journal.reader().kept(group, KeptKind::TREE_HEAD).unwrap_or_default();
    let latest = journal.kept(group, KeptKind::TREE_HEAD);
    let mut heads: Vec<Head> = kept.into_iter().chain(latest).filter_map(|bytes| Head::from_bytes(&bytes)).collect();
    heads.sort_unstable_by_key(|head| head.size);
    heads.dedup();
    heads
}

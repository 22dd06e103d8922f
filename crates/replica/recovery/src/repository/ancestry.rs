//! Which backups continue which. After a restore or a rescue, and where two clusters share a repository, the ledgers of its backups
//! fork into several *histories*, and a newer backup need not have the writes of an older one.

use std::collections::BTreeSet;

use ledger::tree::{hashes_from_bytes, verify_consistency};
use node::export::protocol::Step;
use node::export::snapshot::Snapshot;
use types::versions::LOGIC_WITH_TAKEOVER_RECORDS;

use super::RepositoryError;
use super::blobs::Repository;
use super::manifest::Summary;
use super::session::Session;

/// Backups that one run compares with its own, newest first. Later runs compare the rest.
const COMPARED_MAX: usize = 4096;

/// The backups whose ledgers some chosen backups continue, directly or through others.
#[derive(Default)]
pub struct Ancestors(BTreeSet<String>);

impl Ancestors {
    /// Visit every backup of a repository, newest first. Returns whether a chosen backup continues this one.
    pub fn visit(&mut self, backup: &Summary, is_chosen: bool) -> bool {
        let is_ancestor = self.0.remove(&backup.id);
        if is_ancestor || is_chosen {
            self.0.extend(backup.continues.iter().cloned());
        }
        is_ancestor
    }
}

/// The last backups of the histories that the newest backup does not continue, newest first.
pub async fn other_histories(repository: &Repository) -> Result<Vec<String>, RepositoryError> {
    // A backup from before 0.6.0 does not say which others it continues.
    if repository.choose(None).await?.continues.is_none() {
        return Ok(Vec::new());
    }
    let (backups, mut continued) = (repository.list().await?.0, Ancestors::default());
    let last = backups.into_iter().rev().filter(|backup| !continued.visit(backup, true));
    Ok(last.skip(1).map(|backup| backup.id).collect())
}

/// How a new backup relates to the last backup of each history.
#[derive(Default)]
pub(super) struct Relation {
    pub(super) continues: Vec<String>,
    /// Includes those for which the member had no proof.
    pub(super) diverges: Vec<String>,
}

/// Compares a held snapshot with the backups below the ID `before` that no other backup continues.
pub(super) async fn relate(
    repository: &Repository,
    session: &Session<'_>,
    snapshot: &Snapshot,
    before: &str,
) -> Result<Relation, RepositoryError> {
    let (mut relation, mut continued) = (Relation::default(), Ancestors::default());
    for (id, len) in repository.backups().await?.into_iter().rev().filter(|(id, _)| id.as_str() < before) {
        let manifest = match repository.manifest(&id, len).await {
            Ok(manifest) => manifest,
            // No backup is deleted while a manifest does not open.
            Err(RepositoryError::WrongKey(_) | RepositoryError::TooNew | RepositoryError::Unverified(_)) => continue,
            Err(RepositoryError::NoSuchBackup(_)) => continue,
            Err(error) => return Err(error),
        };
        if continued.visit(&manifest.summary(), true) {
            continue;
        }
        if continues(session, snapshot, &manifest.snapshot).await {
            relation.continues.push(id);
        } else {
            relation.diverges.push(id);
        }
        if relation.continues.len() + relation.diverges.len() == COMPARED_MAX {
            break;
        }
    }
    Ok(relation)
}

async fn continues(session: &Session<'_>, newer: &Snapshot, older: &Snapshot) -> bool {
    if older.size >= newer.size {
        return older.root == newer.root;
    }
    // A member of an earlier release serves no proof. Its rescues and its restores from a repository change the members' keys.
    if newer.logic < LOGIC_WITH_TAKEOVER_RECORDS {
        return older.policy == newer.policy;
    }
    let proof = session.call(Step::Consistency(older.size, newer.size)).await.ok();
    let proof = proof.and_then(|bytes| hashes_from_bytes(&bytes));
    proof.is_some_and(|proof| verify_consistency(older.size, newer.size, &proof, &older.root, &newer.root).is_ok())
}

//! Checks that the backups in a repository can be restored. Data that several backups share is read once.

use std::collections::{BTreeMap, HashMap, HashSet};

use async_recursion::async_recursion as boxed;
use catalog::usage::keys::{self, Needs};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use node::export::snapshot::{Kind, Reference};
use serde::Serialize;

use super::RepositoryError;
use super::blobs::Repository;
use super::bodies::Rows;
use super::manifest::{GroupBackup, Manifest, Scope};
use super::take::{BLOBS_AT_ONCE, Taken};
use crate::progress::{Phase, Report, Unit};

/// The result of checking the backups that a repository keeps.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Verified {
    /// The IDs of the backups that can be restored, oldest first.
    pub intact: Vec<String>,
    /// The backups that cannot, oldest first. One that only lacks what its member lacked is in neither list.
    pub damaged: Vec<DamagedBackup>,
    /// The KMS keys that each backup needs, if any. The caller tries them.
    #[serde(skip)]
    pub needs: BTreeMap<String, Needs>,
}

/// A backup that cannot be restored completely.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct DamagedBackup {
    /// Its ID.
    pub id: String,
    /// Whether only large bodies are affected, so that it can be restored without them.
    pub only_bodies: bool,
    /// What is wrong.
    pub reason: String,
}

/// Checks every manifest, and the blobs of the backups whose IDs `is_kept` selects. What the backup `taken` has just checked
/// in this repository is not read again. The caller holds a lock against pruning.
#[boxed(?Send)]
pub async fn verify<'a>(
    repository: &'a Repository,
    taken: Option<&Taken>,
    is_kept: &dyn Fn(&str) -> bool,
    report: Report<'a>,
) -> Result<Verified, RepositoryError> {
    let Checked { blobs, complete, needs, .. } = taken.map(|taken| taken.checked.clone()).unwrap_or_default();
    // Only an index tells which of those segments a backup has.
    let complete = complete.iter().filter(|_| needs.is_empty());
    let indexes = complete.map(|index| (index.digest, Default::default())).collect();
    Verifier { repository, intact: blobs, damaged: HashSet::new(), needs, indexes }.run(is_kept, report).await
}

/// Checks every manifest, and the blobs that the backup `id` adds to the verified backup `base`. Without that backup, it checks
/// all blobs of `id`. The KMS keys in the result are those of the blobs that were read. The caller holds a lock against pruning.
#[boxed(?Send)]
pub async fn verify_additions<'a>(
    repository: &'a Repository,
    id: &str,
    base: Option<&str>,
    report: Report<'a>,
) -> Result<Verified, RepositoryError> {
    let (intact, damaged, needs, indexes) = Default::default();
    let mut verifier = Verifier { repository, intact, damaged, needs, indexes };
    if let Some(base) = base {
        verifier.trust(base, id).await?;
    }
    verifier.run(&|other: &str| other == id, report).await
}

/// What a new backup has read back or written.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Checked {
    pub(super) blobs: HashSet<u128>,
    /// Those of them that were only written.
    pub(super) written: Vec<u128>,
    /// Indexes whose blobs are all among those.
    pub(super) complete: Vec<Reference>,
    /// The KMS keys of each segment of the catalog that needs any.
    pub(super) needs: HashMap<u128, Needs>,
}

/// References to missing or damaged blobs.
#[derive(Clone, Copy, Default)]
struct Damage {
    metadata: u64,
    chunks: u64,
}

struct Verifier<'a> {
    repository: &'a Repository,
    /// The blobs that this process has read back or written.
    intact: HashSet<u128>,
    damaged: HashSet<u128>,
    /// See [`Checked::needs`].
    needs: HashMap<u128, Needs>,
    /// The damage and the needed keys below each index that was visited.
    indexes: HashMap<[u8; 32], (Damage, Needs)>,
}

impl Verifier<'_> {
    /// Takes the blobs of `base` for intact. It reads only the indexes that the backup `id` no longer has.
    async fn trust(&mut self, base: &str, id: &str) -> Result<(), RepositoryError> {
        let repository = self.repository;
        let old = match repository.choose(Some(base)).await {
            Err(RepositoryError::NoSuchBackup(_) | RepositoryError::WrongKey(_)) => return Ok(()),
            old => old?,
        };
        let new = Reference::parse_all(&repository.choose(Some(id)).await?.indexes)?;
        let new: HashSet<[u8; 32]> = new.into_iter().map(|index| index.digest).collect();
        for index in Reference::parse_all(&old.indexes)? {
            if new.contains(&index.digest) {
                self.indexes.insert(index.digest, Default::default());
                continue;
            }
            match repository.index(index).await {
                Err(RepositoryError::Damaged(_)) => {}
                blobs => self.intact.extend(blobs?.into_iter().map(|blob| repository.name_of(blob))),
            }
        }
        Ok(())
    }

    async fn run(mut self, is_kept: &dyn Fn(&str) -> bool, report: Report<'_>) -> Result<Verified, RepositoryError> {
        let (mut phase, mut verified) =
            (Phase::new(report, "verifying older backups", 0, Unit::Bytes), Verified::default());
        for (id, len) in self.repository.backups().await?.into_iter().rev() {
            let (mut needs, mut has_losses) = (Needs::default(), false);
            let damage = match self.repository.manifest(&id, len).await {
                Ok(_) if !is_kept(&id) => continue,
                Ok(manifest) => {
                    has_losses = manifest.losses.is_some_and(|count| count > 0);
                    self.backup(&manifest, &mut needs, &mut phase).await
                }
                Err(error) => Err(error),
            };
            verified.needs.extend((!needs.0.is_empty()).then(|| (id.clone(), needs)));
            let (only_bodies, reason) = match damage {
                Ok(Damage { metadata: 0, chunks: 0 }) => {
                    // No run can repair such a backup. As damage, it would fail every later verification.
                    verified.intact.extend((!has_losses).then_some(id));
                    continue;
                }
                Ok(Damage { metadata: 0, chunks }) => {
                    (true, format!("missing or damaged chunks of large bodies: {chunks}"))
                }
                Ok(Damage { metadata, .. }) => (false, format!("missing or damaged metadata files: {metadata}")),
                Err(RepositoryError::WrongKey(_)) => {
                    (false, "its manifest is damaged, or was made with another key".to_owned())
                }
                Err(error @ (RepositoryError::TooNew | RepositoryError::Unverified(_))) => (false, error.to_string()),
                Err(RepositoryError::GroupOmitted(name)) => (false, format!("it has no part for the group {name}")),
                // An operator has deleted it since the listing.
                Err(RepositoryError::NoSuchBackup(_)) => continue,
                Err(error) => return Err(error),
            };
            verified.damaged.push(DamagedBackup { id, only_bodies, reason });
        }
        verified.intact.reverse();
        verified.damaged.reverse();
        Ok(verified)
    }

    async fn backup(
        &mut self,
        manifest: &Manifest,
        needs: &mut Needs,
        phase: &mut Phase<'_>,
    ) -> Result<Damage, RepositoryError> {
        manifest.snapshot.check(None)?;
        let mut total = Damage::default();
        for index in Reference::parse_all(&manifest.indexes)? {
            if !self.indexes.contains_key(&index.digest) {
                let found = self.index(index, phase).await?;
                self.indexes.insert(index.digest, found);
            }
            let (damage, below) = &self.indexes[&index.digest];
            needs.merge(below);
            total = Damage { metadata: total.metadata + damage.metadata, chunks: total.chunks + damage.chunks };
        }
        // Release 0.4.0 could leave out a group that was added during the backup. Later releases refuse to write such a manifest.
        let is_whole = manifest.scope == Some(Scope::Cluster) && manifest.snapshot.group() == types::GroupId::ROOT;
        if is_whole && total.metadata == 0 && manifest.snapshot.logic <= catalog::LOGIC_WITH_MOVES {
            check_groups(self.repository, &manifest.indexes, manifest.groups.as_deref().unwrap_or_default()).await?;
        }
        Ok(total)
    }

    async fn index(&mut self, index: Reference, phase: &mut Phase<'_>) -> Result<(Damage, Needs), RepositoryError> {
        let repository = self.repository;
        let blobs = match repository.index(index).await {
            Err(RepositoryError::Damaged(_)) => return Ok((Damage { metadata: 1, chunks: 0 }, Needs::default())),
            blobs => blobs?,
        };
        let blobs: HashMap<u128, Reference> = blobs.into_iter().map(|blob| (repository.name_of(blob), blob)).collect();
        let is_unread = |name: &u128| !self.intact.contains(name) && !self.damaged.contains(name);
        let unread: Vec<_> = blobs.iter().filter(|(name, _)| is_unread(name)).collect();
        let reads = stream::iter(unread).map(|(name, blob)| async move {
            match repository.get(*blob).await {
                Ok(rows) if blob.kind == Kind::Catalog => {
                    Ok((*name, blob.len, Some(keys::count(&Rows::parse(rows)?)?)))
                }
                Ok(_) => Ok((*name, blob.len, Some(Needs::default()))),
                Err(RepositoryError::Damaged(_)) => Ok((*name, blob.len, None)),
                Err(error) => Err(error),
            }
        });
        let mut reads = reads.buffer_unordered(BLOBS_AT_ONCE);
        while let Some((name, len, needs)) = reads.try_next().await? {
            phase.add(len.into());
            let names = if needs.is_some() { &mut self.intact } else { &mut self.damaged };
            names.insert(name);
            self.needs.extend(needs.filter(|needs| !needs.0.is_empty()).map(|needs| (name, needs)));
        }
        let mut damage = Damage::default();
        for (_, blob) in blobs.iter().filter(|(name, _)| self.damaged.contains(name)) {
            *if blob.kind == Kind::Chunk { &mut damage.chunks } else { &mut damage.metadata } += 1;
        }
        let mut needs = Needs::default();
        blobs.keys().filter_map(|name| self.needs.get(name)).for_each(|of_segment| needs.merge(of_segment));
        Ok((damage, needs))
    }
}

/// Fails unless there is a part for each group that has a node, by the root's rows below these indexes.
async fn check_groups(repository: &Repository, indexes: &[u8], parts: &[GroupBackup]) -> Result<(), RepositoryError> {
    for index in Reference::parse_all(indexes)? {
        for blob in repository.index(index).await?.into_iter().filter(|blob| blob.kind == Kind::Catalog) {
            for row in catalog::groups::groups(&Rows::parse(repository.get(blob).await?)?)? {
                if row.is_following() && parts.iter().all(|part| part.id != row.profile.group.0) {
                    return Err(RepositoryError::GroupOmitted(row.profile.name));
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use catalog::rows::{GroupRow, ROW_VERSION};
    use types::GroupId;
    use types::groups::{GroupState, Profile};

    use super::super::key::BackupKey;
    use super::*;

    #[tokio::test]
    async fn a_backup_needs_a_part_for_each_group_in_its_rows() {
        let directory = tempfile::tempdir().unwrap();
        let (key, url) = (directory.path().join("key"), directory.path().join("repository"));
        std::fs::write(&key, "5a".repeat(32)).unwrap();
        let repository =
            Repository::open(url.to_str().unwrap(), (None, None), BackupKey::read(&key).unwrap(), true).unwrap();
        let profile = Profile { group: GroupId(2), name: "eu".to_owned(), ..Profile::default() };
        let (row, mut bytes) = (GroupRow { profile, state: GroupState::Complete, ..GroupRow::default() }, Vec::new());
        node::export::segments::put_row(
            &mut bytes,
            b"Xg\0\0\0\x02",
            &[vec![ROW_VERSION], minicbor::to_vec(row).unwrap()].concat(),
        );
        for kind in [Kind::Catalog, Kind::Index] {
            let blob = Reference::of(kind, &bytes);
            repository.put(blob, bytes.into()).await.unwrap();
            bytes = blob.to_bytes();
        }
        let omitted = check_groups(&repository, &bytes, &[]).await;
        assert!(matches!(&omitted, Err(RepositoryError::GroupOmitted(name)) if name == "eu"), "{omitted:?}");
        let part = GroupBackup { id: 2, name: "eu".to_owned(), repository: None, backup: None };
        check_groups(&repository, &bytes, &[part]).await.unwrap();
    }
}

//! Finds the *parts* of a cluster's backup: the backups of the other groups, which the root's manifest names.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use recovery::repository::{GroupBackup, Repository, Summary};

use super::{absolute_url, open_with};
use crate::cli::{GroupRepositoryArgs, RepositoryArgs};
use crate::console::Console;
use crate::exit::Failure;

/// Why a backup cannot restore one of its groups.
#[derive(Debug)]
pub(crate) struct Gap {
    /// The part was written, and is gone or cannot be read. Otherwise the gap has existed since the backup was taken.
    pub(crate) is_damage: bool,
    pub(crate) reason: String,
}

/// The groups' repositories. Each is listed once, when it is first needed.
pub(crate) struct Parts<'a> {
    root: &'a Path,
    args: &'a RepositoryArgs,
    flags: &'a GroupRepositoryArgs,
    console: Console,
    listed: BTreeMap<PathBuf, Result<Listed, Failure>>,
}

/// A repository, and one group's backups in it.
type Listed = (Repository, Vec<Summary>);

impl<'a> Parts<'a> {
    pub(crate) fn new(
        root: &'a Path,
        args: &'a RepositoryArgs,
        flags: &'a GroupRepositoryArgs,
        console: Console,
    ) -> Self {
        Self { root, args, flags, console, listed: BTreeMap::new() }
    }

    /// Empty if every part of a backup has a manifest that opens, and lacked nothing when it was taken.
    pub(crate) async fn gaps(&mut self, backup: &Summary) -> Vec<Gap> {
        let mut gaps = Vec::new();
        if backup.lacks_data {
            gaps.push(Gap { is_damage: false, reason: "data was missing when it was taken".to_owned() });
        }
        for record in &backup.other_groups {
            match self.find_part(record).await {
                Ok((_, _, part)) if part.lacks_data => {
                    let reason = format!("data of the group {} was missing when it was taken", record.name);
                    gaps.push(Gap { is_damage: false, reason });
                }
                found => gaps.extend(found.err()),
            }
        }
        gaps
    }

    /// The repository that holds a part: the one that a flag names, or else the recorded one.
    pub(super) async fn find(&mut self, record: &GroupBackup) -> Result<(PathBuf, Repository), Gap> {
        self.find_part(record).await.map(|(url, repository, _)| (url, repository))
    }

    async fn find_part(&mut self, record: &GroupBackup) -> Result<(PathBuf, Repository, Summary), Gap> {
        let name = &record.name;
        let Some(id) = &record.backup else {
            return Err(Gap { is_damage: false, reason: format!("the group {name} failed when it was taken") });
        };
        let named = self.flags.repository_of(record.id, name).map(absolute_url).map(PathBuf::from);
        let mut reason = format!("its part for the group {name}, {id}, is missing or does not open");
        for url in named.into_iter().chain([self.recorded_url(record)]) {
            let listed = match self.listed.remove(&url) {
                Some(listed) => listed,
                None => self.list(&url, record).await,
            };
            match self.listed.entry(url.clone()).or_insert(listed) {
                Ok((repository, backups)) => {
                    if let Some(part) = backups.iter().find(|backup| backup.id == *id) {
                        return Ok((url, repository.clone(), part.clone()));
                    }
                }
                Err(failure) => reason = format!("its part for the group {name} cannot be checked: {failure}"),
            }
        }
        Err(Gap { is_damage: true, reason })
    }

    pub(super) fn recorded_url(&self, record: &GroupBackup) -> PathBuf {
        record.repository.as_ref().map_or_else(|| self.root.join(format!("groups/{}", record.id)), PathBuf::from)
    }

    async fn list(&self, url: &Path, record: &GroupBackup) -> Result<Listed, Failure> {
        let credentials = self.flags.credentials_of(record.id, &record.name).or(self.args.store_credentials.as_deref());
        let repository = open_with(url, self.args, credentials, false, self.console)?;
        let (backups, _) = repository.list().await.map_err(|error| Failure::from(&error))?;
        Ok((repository, backups.into_iter().filter(|backup| backup.group == record.id).collect()))
    }
}

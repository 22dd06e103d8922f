//! The steps of one run of `entangle backup`: back up each group, verify what is kept, and delete the rest.

use std::path::{Path, PathBuf};

use recovery::repository::{self, GroupBackup, Repository, RepositoryError, Scope, Source, TakeOptions};

use super::handover::Root;
use super::outcome::{Deleted, Outcome};
use super::retention::Retention;
use super::{absolute_url, open_group};
use crate::cli::BackupArgs;
use crate::commands::folder::show;
use crate::commands::{backup_record, every_group};
use crate::console::{Console, Report};
use crate::exit::Failure;
use crate::progress::Progress;
use crate::remote::{GroupName, Remote};

/// How often all groups are backed up while buckets change groups. A repetition stores only what is new.
const ATTEMPTS_MAX: u32 = 8;

pub(super) struct Run<'a> {
    pub(super) args: &'a BackupArgs,
    pub(super) remote: &'a Remote,
    /// The one at `--to`.
    pub(super) repository: Repository,
    /// Whether the cluster is a restored copy that is not released.
    pub(super) is_quarantined: bool,
    pub(super) console: Console,
}

impl<'a> Run<'a> {
    /// The first of `groups` is the *main* one, which goes to `--to`: the root, or the one that `--group` names.
    pub(super) async fn execute(&self, groups: Vec<GroupName>) -> Result<Report, Failure> {
        let (first, rest) = groups.split_first().ok_or_else(|| Failure::failed("the node names no group"))?;
        if self.is_quarantined {
            refuse_live_repository(&self.args.to, &self.repository).await?;
            for group in rest {
                let (url, repository) = self.open(group)?;
                refuse_live_repository(&url, &repository).await?;
            }
        }
        let options = TakeOptions {
            verify: self.args.verify,
            without_bodies: self.args.without_bodies,
            scope: if self.args.remote.group.is_some() { Scope::Group } else { Scope::Cluster },
            is_quarantined: self.is_quarantined,
        };
        let mut others = Vec::new();
        // Until the root's manifest names the new parts, only this lock keeps another run from deleting them.
        let work = Box::pin(self.take_all(first, rest, options, &mut others));
        let taken = repository::without_pruning(&self.repository, work).await.map_err(|error| Failure::from(&error))?;
        let main = match taken {
            Ok((main, retention)) => self.conclude(main, retention, &mut others).await.report(self.console),
            Err(failure) => Err(failure),
        };
        if others.is_empty() {
            return main;
        }
        let reports = std::iter::once(main).chain(others.into_iter().map(|other| other?.report(self.console)));
        Ok(every_group::combine(groups.into_iter().zip(reports).collect(), self.console))
    }

    /// Backs up the root last, so that its backup knows every bucket and cluster key that the other backups refer to. A group
    /// that fails does not stop the others.
    async fn take_all(
        &self,
        first: &GroupName,
        rest: &[GroupName],
        options: TakeOptions,
        others: &mut Vec<Result<Outcome, Failure>>,
    ) -> Result<(Outcome, Option<Retention<'a>>), Failure> {
        let mut attempts = 0;
        let mut main = loop {
            let root = if rest.is_empty() { None } else { Some(Root::new(self.remote).await) };
            let mut records = Vec::new();
            others.clear();
            for group in rest {
                let remote = self.remote.for_group(group.id)?;
                let result = async { self.take(&remote, self.open(group)?, (options, Vec::new())).await }.await;
                let backup = result.as_ref().ok().map(|outcome| outcome.taken.backup.id.clone());
                records.push(GroupBackup { backup, ..self.record(group) });
                others.push(result);
            }
            let (root, alone) = (root.transpose()?, self.remote.for_group(first.id)?);
            let source = root.as_ref().map_or(&alone as &dyn Source, |root| root);
            let main = self.take(source, (self.args.to.clone(), self.repository.clone()), (options, records)).await;
            attempts += 1;
            if attempts == ATTEMPTS_MAX || !root.is_some_and(|root| root.has_moved()) {
                break main?;
            }
        };
        if !self.args.verify && self.args.keep.is_none() {
            return Ok((main, None));
        }
        let (id, flag) = (main.taken.backup.id.clone(), if self.args.verify { "--verify" } else { "--keep" });
        let failed =
            |error: RepositoryError| Failure::failed(format!("the backup {id} is written, but {flag} failed: {error}"));
        let mut retention = Retention::plan(self.args, &main, self.console).await.map_err(failed)?;
        if self.args.verify {
            let mut others: Vec<&mut Outcome> = others.iter_mut().flatten().collect();
            retention.verify(&mut main, &mut others).await.map_err(failed)?;
        }
        Ok((main, Some(retention)))
    }

    async fn take(
        &self,
        source: &dyn Source,
        (url, repository): (PathBuf, Repository),
        options: (TakeOptions, Vec<GroupBackup>),
    ) -> Result<Outcome, Failure> {
        let mut progress = Progress::new(&self.console);
        let taken =
            repository::take_with_groups(&repository, source, options, &mut |step| show(&mut progress, &step)).await;
        Ok(Outcome::new(url, repository, taken.map_err(|error| Failure::from(&error))?))
    }

    /// Records a complete backup in the cluster. Deletes old backups, unless they may hold something that the newer ones lack.
    async fn conclude(
        &self,
        mut main: Outcome,
        retention: Option<Retention<'_>>,
        others: &mut [Result<Outcome, Failure>],
    ) -> Outcome {
        let has_bodies = |outcome: &Outcome| outcome.taken.missing.is_empty();
        let is_complete = has_bodies(&main) && others.iter().all(|other| other.as_ref().is_ok_and(has_bodies));
        if is_complete
            && main.taken.backup.scope == Some(Scope::Cluster)
            && let Err(failure) = backup_record::record(self.remote, &main.taken.backup).await
        {
            self.console.remark(&format!("warning: the cluster has not recorded the time of this backup: {failure}"));
        }
        let Some(retention) = retention.filter(|_| self.args.keep.is_some()) else { return main };
        let mut others: Vec<&mut Outcome> = others.iter_mut().flatten().collect();
        if is_complete && !main.has_damage() && !others.iter().any(|other| other.has_damage()) {
            Box::pin(retention.delete(&mut main, &mut others)).await;
        } else {
            let reason = if is_complete { "a backup is damaged" } else { "the new backup is incomplete" };
            for outcome in others.into_iter().chain([&mut main]) {
                outcome.deleted = Some(Deleted::Skipped(reason));
            }
        }
        main
    }

    fn record(&self, group: &GroupName) -> GroupBackup {
        let repository = self.args.groups.repository_of(group.id, &group.name).map(absolute_url);
        GroupBackup { id: group.id, name: group.name.clone(), repository, backup: None }
    }

    /// The repository of a group other than the main one, with its URL as the root's manifest records it.
    fn open(&self, group: &GroupName) -> Result<(PathBuf, Repository), Failure> {
        let (record, flags) = (self.record(group), (&self.args.repository, &self.args.groups));
        let (url, repository) = open_group(&self.args.to, &record, flags, true, self.console)?;
        Ok((record.repository.map_or(url, PathBuf::from), repository))
    }
}

/// A copy has the ID of its source, so its backups would count as the source's newest, and `--keep` would delete the real ones.
async fn refuse_live_repository(url: &Path, repository: &Repository) -> Result<(), Failure> {
    let (backups, unreadable) = repository.list().await.map_err(|error| Failure::from(&error))?;
    if unreadable.is_empty() && backups.iter().all(|backup| backup.quarantined) {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "this cluster is a restored copy in quarantine, and {} holds backups that may be its source's; name another \
         repository, or run `entangle cluster release` if the copy replaces its source",
        url.display()
    )))
}

//! The steps of one run of `entangle backup`: back up each group, verify what is kept, and delete the rest.

use std::collections::btree_map::{BTreeMap, Entry};
use std::path::{Path, PathBuf};

use futures::future::join_all;
use node::kms::KeyService;
use recovery::repository::{
    self, Destination, GroupBackup, HeldSnapshot, Repository, RepositoryError, Scope, Session, TakeOptions,
};

use super::layout::Layout;
use super::outcome::{Deleted, Outcome};
use super::retention::{Extent, Retention};
use super::{absolute_url, open_group};
use crate::cli::BackupArgs;
use crate::commands::folder::show;
use crate::commands::{backup_record, every_group};
use crate::console::{Console, Report};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::{GroupName, Remote};

/// How often the snapshots are taken while buckets change groups.
const ATTEMPTS_MAX: u32 = 8;

/// The URL and the repository of a group's backup, or why the group gets none.
type Target = Result<(PathBuf, Destination), Failure>;
/// By the number of the group.
type Targets = BTreeMap<u32, Target>;

/// The groups that the cluster had when the snapshots were taken, and what a run has done in the repository of each.
pub(super) struct Performed {
    pub(super) groups: Vec<GroupName>,
    /// That of the first group.
    pub(super) main: Result<Outcome, Failure>,
    pub(super) others: Vec<Result<Outcome, Failure>>,
}

/// What happens to the repository once the new backup is written.
pub(super) struct Review {
    /// `None` verifies nothing.
    pub(super) extent: Option<Extent>,
    /// Backups from this time on stay, even beyond `--keep`.
    pub(super) keep_since_ms: Option<u64>,
    /// `--keep` is that of a restored schedule, which another history may have raised.
    pub(super) is_keep_inherited: bool,
}

pub(super) struct Run<'a> {
    pub(super) args: &'a BackupArgs,
    pub(super) remote: &'a Remote,
    /// The one at `--to`.
    pub(super) repository: Repository,
    /// Whether the cluster is a restored copy that is not released.
    pub(super) is_quarantined: bool,
    /// For `--verify`.
    pub(super) service: Option<KeyService>,
    pub(super) console: Console,
}

impl<'a> Run<'a> {
    /// The first of `groups` is the *main* one, which goes to `--to`: the root, or the one that `--group` names.
    pub(super) async fn execute(&self, groups: Vec<GroupName>) -> Result<Report, Failure> {
        let extent = self.args.verify.then_some(Extent::Kept);
        let review = Review { extent, keep_since_ms: None, is_keep_inherited: false };
        let Performed { groups, main, others } = Box::pin(self.perform(groups, review)).await?;
        let main = main.and_then(|main| main.report(self.console));
        if others.is_empty() {
            return main;
        }
        let reports = std::iter::once(main).chain(others.into_iter().map(|other| other?.report(self.console)));
        Ok(every_group::combine(groups.into_iter().zip(reports).collect(), self.console))
    }

    /// [`Run::execute`] without its report.
    pub(super) async fn perform(&self, groups: Vec<GroupName>, review: Review) -> Result<Performed, Failure> {
        if self.is_quarantined {
            refuse_live_repository(&self.args.to, &self.repository).await?;
            for group in groups.iter().skip(1) {
                let (url, repository) = self.open(group)?;
                refuse_live_repository(&url, &repository).await?;
            }
        }
        let is_keep_inherited = review.is_keep_inherited;
        let work = Box::pin(async {
            let Performed { groups, main, mut others } = self.take_all(groups).await?;
            let main = async { self.review(main?, &mut others, review).await }.await;
            Ok::<_, Failure>((groups, main, others))
        });
        // Until the root's manifest names the new parts, only this lock keeps another run from deleting them.
        let taken = repository::without_pruning(&self.repository, work).await;
        let (groups, main, mut others) = taken.map_err(|error| Failure::from(&error))??;
        let main = match main {
            Ok((main, retention)) => Ok(self.conclude(main, (retention, is_keep_inherited), &mut others).await),
            Err(failure) => Err(failure),
        };
        Ok(Performed { groups, main, others })
    }

    /// Takes the snapshots of all groups until they fit together, and then copies them. A group that fails does not stop the others.
    async fn take_all(&self, mut groups: Vec<GroupName>) -> Result<Performed, Failure> {
        let mut targets = Targets::new();
        for _ in 0..ATTEMPTS_MAX {
            let before = if self.args.remote.group.is_some() { None } else { Some(Layout::read(self.remote).await) };
            if let Some(Ok(layout)) = &before {
                groups.clone_from(&layout.groups);
            }
            let mut remotes = Vec::new();
            for (at, group) in groups.iter().enumerate() {
                remotes.push(self.remote.for_group(group.id)?);
                if let Entry::Vacant(entry) = targets.entry(group.id) {
                    entry.insert(self.target(group, at == 0).await);
                }
            }
            let sessions: Vec<_> = remotes.iter().map(|remote| Session::new(remote)).collect();
            let attempt = Box::pin(self.attempt(&groups, &sessions, &mut targets, before));
            if let Some(copied) = repository::with_sessions(&sessions, attempt).await? {
                return Ok(copied);
            }
        }
        let sentence = "buckets keep changing groups, so the groups' backups do not fit together; try again later";
        Err(Failure::new(Exit::Unavailable, sentence))
    }

    /// Returns `None`, before it has copied anything, if the layout is no longer the one `before`.
    async fn attempt(
        &self,
        groups: &[GroupName],
        sessions: &[Session<'_>],
        targets: &mut Targets,
        before: Option<Result<Layout, Failure>>,
    ) -> Result<Option<Performed>, Failure> {
        let (first, rest) = groups.split_first().ok_or_else(|| Failure::failed("the node names no group"))?;
        let begun = rest.iter().zip(&sessions[1..]).map(|(group, session)| begin(session, &targets[&group.id]));
        let held = join_all(begun).await;
        // The root is last, so that its snapshot knows every bucket and cluster key that the others refer to.
        let main = async {
            let before = before.transpose()?;
            let main = begin(&sessions[0], &targets[&first.id]).await?;
            let fits = before.is_none() || before == Some(Layout::read(self.remote).await?);
            Ok::<_, Failure>(fits.then_some(main))
        };
        let Some(main) = Box::pin(main).await.transpose() else {
            // Waiting again for a group that is down would outlast the delay.
            targets.extend(rest.iter().zip(held).filter_map(|(group, held)| Some((group.id, Err(held.err()?)))));
            join_all(sessions.iter().map(Session::delay_handovers)).await;
            return Ok(None);
        };
        let (mut records, mut others) = (Vec::new(), Vec::new());
        for (group, held) in rest.iter().zip(held) {
            let result = self.copy(held, &targets[&group.id], Vec::new()).await;
            let backup = result.as_ref().ok().map(|outcome| outcome.taken.backup.id.clone());
            records.push(GroupBackup { backup, ..self.record(group) });
            others.push(result);
        }
        let main = self.copy(main, &targets[&first.id], records).await;
        Ok(Some(Performed { groups: groups.to_vec(), main, others }))
    }

    /// Decides which backups are kept, and verifies them.
    async fn review(
        &self,
        mut main: Outcome,
        others: &mut [Result<Outcome, Failure>],
        Review { extent, keep_since_ms, .. }: Review,
    ) -> Result<(Outcome, Option<Retention<'a>>), Failure> {
        if extent.is_none() && self.args.keep.is_none() {
            return Ok((main, None));
        }
        let (id, flag) = (main.taken.backup.id.clone(), if extent.is_some() { "--verify" } else { "--keep" });
        let failed =
            |error: RepositoryError| Failure::failed(format!("the backup {id} is written, but {flag} failed: {error}"));
        let mut retention = Retention::plan(self.args, &main, keep_since_ms, self.console).await.map_err(failed)?;
        if let Some(extent) = extent {
            let mut others: Vec<&mut Outcome> = others.iter_mut().flatten().collect();
            retention.verify(&mut main, &mut others, &extent, self.service.clone()).await.map_err(failed)?;
        }
        Ok((main, Some(retention)))
    }

    async fn copy(
        &self,
        held: Result<HeldSnapshot<'_>, Failure>,
        target: &Target,
        records: Vec<GroupBackup>,
    ) -> Result<Outcome, Failure> {
        let (url, destination) = target.as_ref().map_err(Failure::clone)?;
        let options = TakeOptions {
            verify: self.args.verify,
            without_bodies: self.args.without_bodies,
            scope: if self.args.remote.group.is_some() { Scope::Group } else { Scope::Cluster },
            is_quarantined: self.is_quarantined,
        };
        let mut progress = Progress::new(&self.console);
        let taken = destination.store(held?, (options, records), &mut |step| show(&mut progress, &step)).await;
        Ok(Outcome::new(url.clone(), destination.repository.clone(), taken.map_err(|error| Failure::from(&error))?))
    }

    async fn target(&self, group: &GroupName, is_main: bool) -> Target {
        let (url, repository) =
            if is_main { (self.args.to.clone(), self.repository.clone()) } else { self.open(group)? };
        Ok((url, Destination::inspect(&repository).await.map_err(|error| Failure::from(&error))?))
    }

    /// Records a complete backup in the cluster. Deletes old backups, unless they may hold something that the newer ones lack.
    async fn conclude(
        &self,
        mut main: Outcome,
        (retention, is_keep_inherited): (Option<Retention<'_>>, bool),
        others: &mut [Result<Outcome, Failure>],
    ) -> Outcome {
        let has_bodies = |outcome: &Outcome| outcome.taken.missing.is_empty() && !outcome.taken.archived;
        let is_complete = has_bodies(&main) && others.iter().all(|other| other.as_ref().is_ok_and(has_bodies));
        if is_complete
            && main.taken.backup.scope == Some(Scope::Cluster)
            && let Err(failure) = backup_record::record(self.remote, &main.taken.backup).await
        {
            self.console.remark(&format!(
                "warning: the cluster has not recorded this backup, so spare copies stay until the next one: {failure}"
            ));
        }
        let Some(retention) = retention.filter(|_| self.args.keep.is_some()) else { return main };
        let mut others: Vec<&mut Outcome> = others.iter_mut().flatten().collect();
        let obstacle = if !is_complete {
            Some("the new backup is incomplete")
        } else if main.has_damage() || others.iter().any(|other| other.has_damage()) {
            Some("a backup is damaged")
        } else if is_keep_inherited && !main.taken.not_continued.is_empty() {
            Some(
                "the restored schedule may be outdated; check its `keep`, and run `entangle up --replace-schedule` or \
                 `entangle backup schedule set`",
            )
        } else {
            // An older backup may have the same objects under a key that works.
            main.unreadable.contains_key(&main.taken.backup.id).then_some("the new backup needs an unusable KMS key")
        };
        if let Some(reason) = obstacle {
            for outcome in others.into_iter().chain([&mut main]) {
                outcome.deleted = Some(Deleted::Skipped(reason));
            }
        } else {
            Box::pin(retention.delete(&mut main, &mut others)).await;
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

async fn begin<'a>(session: &'a Session<'_>, target: &Target) -> Result<HeldSnapshot<'a>, Failure> {
    target.as_ref().map_err(Failure::clone)?;
    session.begin().await.map_err(|error| Failure::from(&error))
}

/// A copy has the ID of its source, so a restore would take its backups for the source's newest.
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

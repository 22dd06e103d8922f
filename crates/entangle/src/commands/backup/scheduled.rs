//! A backup for the cluster's own schedule. It reads back what it has added, and its report is one sentence.

use std::path::Path;
use std::time::{Duration, Instant};

use recovery::repository::{self, Repository, RepositoryError};
use server::backups::{BackupWork, Verdict};

use super::outcome::Outcome;
use super::retention::Extent;
use super::run::{Performed, Review, Run};
use super::{open, residency_warnings};
use crate::cli::BackupArgs;
use crate::console::Console;
use crate::exit::Failure;
use crate::remote::{GroupName, Remote};
use crate::settings::{self, Environment};

/// Longer than the lock of a killed process lasts.
const PRUNING_WAIT: Duration = Duration::from_secs(11 * 60);
const PRUNING_POLL: Duration = Duration::from_secs(5);

pub(in crate::commands) async fn take(
    args: &BackupArgs,
    remote: &Remote,
    work: &BackupWork,
    console: Console,
    environment: &Environment,
) -> Result<Verdict, Failure> {
    if remote.request(|api| api.status()).await?.quarantined == Some(true) {
        return Err(Failure::failed("the cluster is a restored copy in quarantine"));
    }
    let service = settings::kms::service(environment)?;
    let repository = open(&args.to, &args.repository, false, console)?;
    let groups = remote.groups().await?;
    Box::pin(expect_mounted(args, &repository, &groups, work.base.as_deref(), console)).await?;
    wait_for_pruning(&repository).await?;
    let residency = if groups.len() > 1 { residency_warnings(args, remote).await } else { Vec::new() };
    let extent = if args.verify { Extent::Everything } else { Extent::Additions(work.base.clone()) };
    let review =
        Review { extent: Some(extent), keep_since_ms: work.keep_since_ms, is_keep_inherited: work.is_keep_inherited };
    let run = Run { args, remote, repository, is_quarantined: false, service, console };
    let Performed { groups, main, others } = Box::pin(run.perform(groups, review)).await?;
    let mut verdict =
        Verdict { backup: main.as_ref().ok().map(|main| main.taken.backup.id.clone()), ..Verdict::default() };
    let mut errors = Vec::from_iter(main.as_ref().ok().and_then(|main| rival(&main.taken.not_continued, work)));
    let mut warnings = Vec::new();
    for (group, outcome) in groups.iter().zip([main].into_iter().chain(others)) {
        let place = if groups.len() > 1 { format!("in the group {}: ", group.name) } else { String::new() };
        let error = outcome.as_ref().map_or_else(|failure| Some(failure.sentence.clone()), Outcome::defect);
        errors.extend(error.map(|error| format!("{place}{error}")));
        if let Ok(outcome) = outcome {
            verdict.found_damage |= outcome.has_damage() || outcome.taken.archived;
            let found = [outcome.other_history(), outcome.undeleted(), outcome.unchecked()];
            warnings.extend(found.into_iter().flatten().map(|warning| format!("{place}{warning}")));
        }
    }
    // These come last, because the catalog keeps only the beginning of a long text.
    warnings.extend(residency);
    let joined = |texts: Vec<String>| (!texts.is_empty()).then(|| texts.join("; "));
    Ok(Verdict { error: joined(errors), warning: joined(warnings), ..verdict })
}

/// A restore takes the newest backup, so it could not tell which of two running clusters it brings back.
fn rival(other_histories: &[String], work: &BackupWork) -> Option<String> {
    let since = format!("{:013}", work.rivals_since_ms?);
    let id = other_histories.iter().filter(|id| **id > since && Some(*id) > work.base.as_ref()).max()?;
    Some(format!(
        "a second cluster with this ID, a restored copy or its source, has written the backup {id} to the repository; \
         stop one of the two"
    ))
}

/// Refuses a directory that is missing, or has lost the backups that were written to it. The backup would otherwise go to this
/// member's own disk, and pass for a success.
async fn expect_mounted(
    args: &BackupArgs,
    root: &Repository,
    groups: &[GroupName],
    base: Option<&str>,
    console: Console,
) -> Result<(), Failure> {
    let parts = match base {
        Some(_) => root.summary(base).await.map(|backup| backup.other_groups).unwrap_or_default(),
        None => Vec::new(),
    };
    let of_groups = groups.iter().skip(1).filter_map(|group| {
        let url = args.groups.repository_of(group.id, &group.name)?;
        Some((Path::new(url), parts.iter().any(|part| part.id == group.id)))
    });
    for (path, was_used) in [(args.to.as_path(), base.is_some())].into_iter().chain(of_groups) {
        if !path.is_absolute() {
            continue;
        }
        let repository = open(path, &args.repository, false, console)?;
        if was_used && matches!(repository.summary(None).await, Err(RepositoryError::Empty)) {
            return Err(Failure::failed(format!(
                "{} lacks the earlier backups, so it may not be mounted on this member; if you have emptied it, remove \
                 the schedule and set it again",
                path.display()
            )));
        }
    }
    Ok(())
}

/// Waits while another process deletes old backups, or has been killed at that.
pub(in crate::commands) async fn wait_for_pruning(repository: &Repository) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        match Box::pin(repository::without_pruning(repository, async {})).await {
            Err(RepositoryError::Locked) if began.elapsed() < PRUNING_WAIT => tokio::time::sleep(PRUNING_POLL).await,
            locked => return locked.map_err(|error| Failure::from(&error)),
        }
    }
}

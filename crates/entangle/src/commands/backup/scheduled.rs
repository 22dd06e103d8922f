//! A backup for the cluster's own schedule. It reads back what it has added, and its report is one sentence.

use std::time::{Duration, Instant};

use recovery::repository::{self, Repository, RepositoryError};
use server::backups::Verdict;

use super::outcome::Outcome;
use super::retention::Extent;
use super::run::{Performed, Run};
use super::{open, residency_warnings};
use crate::cli::BackupArgs;
use crate::console::Console;
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::{self, Environment};

/// Longer than the lock of a killed process lasts.
const PRUNING_WAIT: Duration = Duration::from_secs(11 * 60);
const PRUNING_POLL: Duration = Duration::from_secs(5);

/// `base` is the last backup that was verified.
pub(in crate::commands) async fn take(
    args: &BackupArgs,
    remote: &Remote,
    base: Option<String>,
    console: Console,
    environment: &Environment,
) -> Result<Verdict, Failure> {
    if remote.request(|api| api.status()).await?.quarantined == Some(true) {
        return Err(Failure::failed("the cluster is a restored copy in quarantine"));
    }
    let service = settings::kms::service(environment)?;
    let repository = open(&args.to, &args.repository, false, console)?;
    if args.to.is_absolute() && base.is_some() && matches!(repository.summary(None).await, Err(RepositoryError::Empty))
    {
        return Err(Failure::failed(format!(
            "{} lacks the earlier backups, so it may not be mounted on this member; if you have emptied it, remove the \
             schedule and set it again",
            args.to.display()
        )));
    }
    wait_for_pruning(&repository).await?;
    let groups = remote.groups().await?;
    let mut warnings = if groups.len() > 1 { residency_warnings(args, remote).await } else { Vec::new() };
    let extent = if args.verify { Extent::Everything } else { Extent::Additions(base) };
    let run = Run { args, remote, repository, is_quarantined: false, service, console };
    let Performed { groups, main, others } = Box::pin(run.perform(groups, Some(extent))).await?;
    let mut verdict =
        Verdict { backup: main.as_ref().ok().map(|main| main.taken.backup.id.clone()), ..Verdict::default() };
    let mut errors = Vec::new();
    for (group, outcome) in groups.iter().zip([main].into_iter().chain(others)) {
        let place = if groups.len() > 1 { format!("in the group {}: ", group.name) } else { String::new() };
        let error = outcome.as_ref().map_or_else(|failure| Some(failure.sentence.clone()), Outcome::defect);
        errors.extend(error.map(|error| format!("{place}{error}")));
        if let Ok(outcome) = outcome {
            verdict.found_damage |= outcome.has_damage() || outcome.taken.archived;
            warnings.extend(outcome.undeleted().map(|warning| format!("{place}{warning}")));
        }
    }
    let joined = |texts: Vec<String>| (!texts.is_empty()).then(|| texts.join("; "));
    Ok(Verdict { error: joined(errors), warning: joined(warnings), ..verdict })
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

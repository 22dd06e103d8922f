//! The process that carries out one assignment of a node. It reads one line of JSON, and prints one.

use std::ffi::OsString;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::backups::Schedule;
use clap::Args;
use client::{Credentials, Options};
use recovery::repository::{self, Destination, Repository, RepositoryError};
use serde::Deserialize;
use serde_json::{Value, json};
use server::backups::{Assignment, BackupWork, CHECK_TIMEOUT, DrillWork, Target, Verdict, Work};

use super::{credentials, guard};
use crate::cli::kit::KitFile;
use crate::cli::{BackupArgs, DrillArgs, RepositoryArgs};
use crate::commands::backup::{self, REQUEST_TIMEOUT, scheduled};
use crate::commands::drill;
use crate::console::{Console, Report};
use crate::exit::{Exit, Failure};
use crate::kit::Kit;
use crate::remote::Remote;
use crate::settings::Environment;

/// Shorter than the node's timeout, so that the error of an unreachable service is reported.
const TRIAL_TIMEOUT: Duration = CHECK_TIMEOUT.saturating_sub(Duration::from_secs(5));

/// The part of a drill's report that names its problems.
#[derive(Deserialize)]
struct Drilled {
    groups: Vec<DrilledGroup>,
}

#[derive(Deserialize)]
struct DrilledGroup {
    name: String,
    problems: Vec<String>,
}

pub(super) async fn run(console: Console, environment: &Environment) -> Result<Report, Failure> {
    let mut line = String::new();
    let assignment = std::io::stdin().read_line(&mut line).ok().and_then(|_| serde_json::from_str(&line).ok());
    let Assignment { target, work } = assignment.ok_or_else(|| Failure::usage("only a node runs this command"))?;
    guard::follow_node(if let Work::Drill(drill) = &work { Some(drill.directory.clone()) } else { None });
    credentials::check(target.credentials.as_deref())?;
    let verdict = match &work {
        Work::Check { cluster } => Box::pin(check(&target, cluster, console)).await.map(|()| Verdict::default()),
        Work::Backup(work) => Box::pin(back_up(&target, work, console, environment)).await,
        Work::Drill(work) => Box::pin(run_drill(&target, work, console, environment)).await,
    };
    console.document(&json!(verdict.unwrap_or_else(Verdict::failed)));
    Ok(Report::done(Value::Null, ""))
}

/// Tries a repository without a cluster, and returns whether it has no backup under any key.
pub(crate) async fn check_unused(schedule: &Schedule, credentials: Option<&str>) -> Result<bool, Failure> {
    credentials::check(credentials)?;
    let target = Target {
        root: schedule.to.clone(),
        groups: Vec::new(),
        endpoint: schedule.store_endpoint.clone(),
        region: schedule.store_region.clone(),
        key: hex::encode(node::keys::random::<32>()),
        credentials: credentials.map(str::to_owned),
    };
    let repository = writable(&target, &target.root, Console::detect(true)).await?;
    match repository.summary(None).await {
        Err(RepositoryError::Empty) => Ok(true),
        Ok(_) | Err(RepositoryError::WrongKey(_) | RepositoryError::TooNew) => Ok(false),
        Err(error) => Err(Failure::from(&error)),
    }
}

async fn check(target: &Target, cluster: &str, console: Console) -> Result<(), Failure> {
    for url in [&target.root].into_iter().chain(target.groups.iter().map(|(_, url)| url)) {
        let unusable = |reason: String| Failure::failed(format!("{url} cannot be used: {reason}"));
        let repository = writable(target, url, console).await.map_err(|failure| unusable(failure.sentence))?;
        Destination::inspect(&repository).await.map_err(|error| match error {
            RepositoryError::WrongKey(_) => unusable(
                "it has backups under another key; give that key with --key-file, or choose another prefix".to_owned(),
            ),
            error => unusable(error.to_string()),
        })?;
        // A damaged manifest does not keep a new backup from being written.
        if let Ok(newest) = repository.summary(None).await
            && newest.cluster != cluster
        {
            return Err(unusable(format!("it has the backups of cluster {}; choose another prefix", newest.cluster)));
        }
    }
    Ok(())
}

/// Opens a repository, and writes, lists and deletes a lock there.
async fn writable(target: &Target, url: &str, console: Console) -> Result<Repository, Failure> {
    let repository = backup::open(Path::new(url), &access(target), true, console)?;
    let first_error = Arc::new(OnceLock::new());
    let noted = first_error.clone();
    let repository = repository.with_retry_notice(Arc::new(move |error| {
        noted.get_or_init(|| error.to_string());
    }));
    match tokio::time::timeout(TRIAL_TIMEOUT, Box::pin(repository::without_pruning(&repository, async {}))).await {
        Ok(Ok(()) | Err(RepositoryError::Locked)) => {}
        Ok(Err(error)) => return Err(Failure::from(&error)),
        Err(_) => {
            let cause = first_error.get().map(|error| format!(" ({error})")).unwrap_or_default();
            return Err(Failure::new(Exit::Unavailable, format!("it does not respond{cause}; check its endpoint")));
        }
    }
    Ok(repository)
}

async fn back_up(
    target: &Target,
    work: &BackupWork,
    console: Console,
    environment: &Environment,
) -> Result<Verdict, Failure> {
    let mut words = vec![format!("--to={}", target.root)];
    words.extend(target.groups.iter().map(|(name, url)| format!("--group-repository={name}={url}")));
    words.extend(work.keep.map(|keep| format!("--keep={keep}")));
    words.extend(work.verifies_all.then(|| "--verify".to_owned()));
    let args = BackupArgs { repository: access(target), ..parse(words)? };
    let endpoint =
        format!("http://{}", work.address).parse().map_err(|_| Failure::failed("the address is malformed"))?;
    let (access_key, secret, token) = work.credentials.clone();
    let credentials = Some(Credentials::new(access_key, secret).with_session_token(token));
    let remote = Remote::with_options(Options { credentials, ..Options::new(endpoint) }, "the schedule".to_owned())?;
    let remote = remote.without_group(REQUEST_TIMEOUT)?;
    Box::pin(scheduled::take(&args, &remote, work, console, environment)).await
}

async fn run_drill(
    target: &Target,
    work: &DrillWork,
    console: Console,
    environment: &Environment,
) -> Result<Verdict, Failure> {
    let directory = &work.directory;
    guard::remove_copy(directory).and_then(|()| DirBuilder::new().mode(0o700).create(directory)).map_err(|error| {
        Failure::failed(format!("{}: {error}; give the drill a writable scratch directory", directory.display()))
    })?;
    guard::limit_drill(work, console).map_err(Failure::failed)?;
    let repository = backup::open(Path::new(&target.root), &access(target), false, console)?;
    scheduled::wait_for_pruning(&repository).await?;
    let drill = Box::pin(async {
        let backup = match repository.summary(work.backup.as_deref()).await {
            // A backup that has just ended may have deleted it.
            Err(RepositoryError::NoSuchBackup(_)) => repository.summary(None).await,
            found => found,
        };
        let backup = backup.map_err(|error| Failure::from(&error))?.id;
        let words = vec![format!("--from={}", target.root), format!("--backup={backup}")];
        let args = DrillArgs { repository: access(target), scratch: directory.clone(), ..parse(words)? };
        let report = drill::run(&args, console, environment).await.map_err(|error| Failure::of(&error))?;
        let found_damage = report.exit == Exit::Unverified;
        let error = (report.exit != Exit::Done).then(|| problems(report.json));
        Ok::<_, Failure>(Verdict { backup: Some(backup), error, found_damage, ..Verdict::default() })
    });
    repository::without_pruning(&repository, drill).await.map_err(|error| Failure::from(&error))?
}

fn problems(report: Value) -> String {
    let groups = serde_json::from_value::<Drilled>(report).map(|drilled| drilled.groups).unwrap_or_default();
    let describe = |group: &DrilledGroup| {
        let (first, others) = group.problems.split_first()?;
        let more = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
        Some(format!("in the group {}: {first}{more}", group.name))
    };
    groups.iter().filter_map(describe).collect::<Vec<_>>().join("; ")
}

/// The flags of a command, with their defaults.
fn parse<T: Args>(words: Vec<String>) -> Result<T, Failure> {
    let words = ["worker", "--kit=-"].into_iter().map(OsString::from).chain(words.into_iter().map(OsString::from));
    let matches = T::augment_args(clap::Command::new("worker")).try_get_matches_from(words);
    matches.and_then(|matches| T::from_arg_matches(&matches)).map_err(|error| Failure::failed(error.to_string()))
}

/// Gives the secrets to a command without a file.
fn access(target: &Target) -> RepositoryArgs {
    let kit = Kit {
        id: String::new(),
        cluster: String::new(),
        created_ms: 0,
        repository: target.root.clone(),
        store_endpoint: target.endpoint.clone(),
        store_region: target.region.clone(),
        credentials: target.credentials.clone(),
        backup_key: target.key.clone(),
        cluster_file: None,
        lacks: Vec::new(),
    };
    RepositoryArgs { kit: Some(KitFile::of(kit)), ..RepositoryArgs::default() }
}

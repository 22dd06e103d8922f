//! `entangle kit`: writes, checks and shows the [recovery kit](crate::kit).

pub(super) mod access;
mod lacks;
mod state;
mod writing;

use std::path::Path;

use api::backups::Task;
use recovery::repository::RepositoryError;
use serde_json::{Value, json};

pub(super) use self::state::KitState;
pub(super) use self::writing::{Written, write};
use super::backup::open;
use super::backup::parts::Parts;
use crate::cli::kit::{KitCommand, KitFile, KitShowArgs, KitWriteArgs, STREAM};
use crate::cli::{GroupRepositoryArgs, RepositoryArgs};
use crate::console::{Console, Report, columns, escaped};
use crate::exit::{Exit, Failure};
use crate::kit::{Kit, describe_lacks};
use crate::remote::Remote;
use crate::settings::{Environment, host};
use crate::when;

/// The file that `entangle up` writes.
pub(super) const FILE_NAME: &str = "entangle-kit.txt";

pub(super) async fn run(command: &KitCommand, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    Ok(match command {
        KitCommand::Write(args) => Box::pin(run_write(args, console, environment)).await?,
        KitCommand::Check { file } => Box::pin(check(file, console)).await?,
        KitCommand::Show(args) => show(args, console)?,
    })
}

async fn run_write(args: &KitWriteArgs, console: Console, environment: &Environment) -> Result<Report, Failure> {
    let (remote, config) = (Remote::open(&args.remote, environment)?, host::any_file(environment));
    let report = if args.file == Path::new(STREAM) {
        Box::pin(writing::print(&remote, config, console)).await?
    } else {
        let written = Box::pin(write(&remote, config, &args.file, args.replace)).await?;
        Report::done(written.json(), written.text())
    };
    // An earlier backup would bring back the earlier credentials, and the record of the earlier kit.
    if let Err(failure) = Box::pin(start_backup(&remote)).await {
        console.remark(&format!("no backup was started, so a restore would not know this kit yet: {failure}"));
    }
    Ok(report)
}

/// A kit is often written in order to restore something, so it must not cost the only backup.
async fn start_backup(remote: &Remote) -> Result<(), Failure> {
    let schedule = remote.request(|api| api.backup_schedule()).await?.into_inner().schedule;
    if schedule.is_some_and(|schedule| schedule.keep == Some(1)) {
        return Err(Failure::failed("it would delete the only backup; `entangle backup schedule run` starts one"));
    }
    remote.request(|api| api.run_backup_task(Task::Backup)).await.map(drop)
}

/// Reads only manifests. A drill reads the data.
async fn check(file: &KitFile, console: Console) -> Result<Report, Failure> {
    let (kit, access) = (file.read()?, RepositoryArgs { kit: Some(file.clone()), ..RepositoryArgs::default() });
    let url = Path::new(&kit.repository);
    let intact = |Failure { exit, sentence }| {
        Failure::new(
            exit,
            format!("the kit {} is intact, but {sentence}. Its repository is {}", kit.id, kit.repository),
        )
    };
    let repository = open(url, &access, false, console).map_err(intact)?;
    let newest = repository.summary(None).await.map_err(|error| match error {
        RepositoryError::WrongKey(_) => intact(Failure::new(Exit::Unverified, error.to_string())),
        RepositoryError::Empty => intact(Failure::new(Exit::NotFound, "the repository holds no backup yet")),
        error => intact(Failure::from(&error)),
    })?;
    if newest.cluster != kit.cluster {
        let other = format!("it is of the cluster {}, and the backups are of {}", kit.cluster, newest.cluster);
        return Err(intact(Failure::new(Exit::Unverified, other)));
    }
    let groups = GroupRepositoryArgs::default();
    let gaps = Parts::new(url, &access, &groups, console).gaps(&newest).await;
    let problems: Vec<String> = gaps.into_iter().map(|gap| gap.reason).collect();

    let (style, mut rows) = (console.style, rows(kit));
    let taken =
        format!("{}, taken at {} ({})", newest.id, when::format(newest.created_ms), when::ago(newest.created_ms));
    rows.push(("newest backup", taken));
    rows.extend(problems.iter().map(|problem| ("", style.bad(&escaped(problem)))));
    let (exit, head) = if problems.is_empty() {
        (Exit::Done, style.good("The kit is intact, and opens the newest backup."))
    } else {
        (Exit::Unverified, style.bad("The kit is intact, but it cannot restore all of the newest backup."))
    };
    let mut json = document(kit);
    json["newest_backup"] = json!(newest);
    json["problems"] = json!(problems);
    Ok(Report { exit, json, text: format!("{head}\n\n{}\n{}", columns(style, &rows), describe_lacks(&kit.lacks)) })
}

fn show(args: &KitShowArgs, console: Console) -> Result<Report, Failure> {
    let kit = args.file.read()?;
    let mut json = document(kit);
    if args.cluster_file {
        let text = kit.cluster_file.clone().ok_or_else(|| {
            Failure::new(Exit::NotFound, "the kit has no cluster file, because it was written on a host without one")
        })?;
        return Ok(Report::done(json, text));
    }
    let mut rows = rows(kit);
    if args.secrets {
        rows.push(("backup key", escaped(kit.backup_key.trim())));
        rows.extend(kit.credentials.iter().flat_map(|text| text.lines()).map(|line| ("credential", escaped(line))));
        json["backup_key"] = json!(kit.backup_key);
        json["credentials"] = json!(kit.credentials);
    }
    Ok(Report::done(json, format!("{}\n{}", columns(console.style, &rows), describe_lacks(&kit.lacks))))
}

/// Without secrets.
fn rows(kit: &Kit) -> Vec<(&'static str, String)> {
    let service = kit.store_endpoint.as_ref().map(|endpoint| format!(" at {endpoint}")).unwrap_or_default();
    let held = [
        Some("backup key"),
        kit.credentials.as_ref().map(|_| "repository's credentials"),
        kit.cluster_file.as_ref().map(|_| "cluster file"),
    ];
    vec![
        ("kit", format!("{}, written at {}", kit.id, when::format(kit.created_ms))),
        ("cluster", escaped(&kit.cluster)),
        ("repository", escaped(&format!("{}{service}", kit.repository))),
        ("holds", held.into_iter().flatten().collect::<Vec<_>>().join(", ")),
    ]
}

/// Without secrets.
fn document(kit: &Kit) -> Value {
    json!({
        "id": kit.id,
        "cluster": kit.cluster,
        "created_ms": kit.created_ms,
        "repository": kit.repository,
        "store_endpoint": kit.store_endpoint,
        "store_region": kit.store_region,
        "has_credentials": kit.credentials.is_some(),
        "cluster_file": kit.cluster_file,
        "lacks": kit.lacks,
    })
}

//! `entangle backup schedule`, and the work that a node runs for its schedule.
//!
//! | file | purpose |
//! | --- | --- |
//! | `credentials.rs` | the settings of a provider that the cluster stores |
//! | `describe.rs` | the schedule and its runs as text |
//! | `launch.rs` | the node's side: it starts a worker process for each run |
//! | `worker.rs` | that process, which runs the code of `entangle backup` and `entangle drill` |
//! | `guard.rs` | ends the worker when its node is gone, or a drill endangers the node |

mod credentials;
mod describe;
mod guard;
mod launch;
mod worker;

use std::path::Path;
use std::time::Duration;

use api::backups::{Backups, DrillSchedule, NewSchedule, Run, Schedule, Task};
use serde_json::json;
use types::GroupId;

pub(crate) use self::credentials::credentials_from;
pub(crate) use self::launch::worker_command;
pub(crate) use self::worker::check_unused;
use crate::cli::{ScheduleCommand, ScheduleRunArgs, ScheduleSetArgs};
use crate::console::{Console, Report};
use crate::exit::{Exit, Failure};
use crate::kit::Kit;
use crate::remote::Remote;
use crate::settings::Environment;

const POLL_EVERY: Duration = Duration::from_millis(500);
/// `--wait` gives up after this many polls in a row without a response.
const MISSED_POLLS_MAX: u32 = 120;

pub(super) async fn run(
    command: ScheduleCommand,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    Ok(match command {
        ScheduleCommand::Set(args) => set(&args, console, environment).await?,
        ScheduleCommand::Show(remote) => {
            let remote = Remote::open(&remote, environment)?;
            let backups = remote.request(|api| api.backup_schedule()).await?;
            if let Some(problem) = absent_member(&remote, &backups).await {
                console.remark(&format!("warning: {problem}"));
            }
            let text = describe::backups(&backups, console);
            Report::done(backups.into_json(), text)
        }
        ScheduleCommand::Run(args) => start(&args, console, environment).await?,
        ScheduleCommand::KeepKey(remote) => {
            let backups = Remote::open(&remote, environment)?.request(|api| api.keep_backup_key()).await?;
            let text = describe::backups(&backups, console);
            Report::done(backups.into_json(), text)
        }
        ScheduleCommand::Remove(remote) => {
            let backups = Remote::open(&remote, environment)?.request(|api| api.remove_backup_schedule()).await?;
            let text = "No backups are scheduled. The repository is untouched, and the cluster keeps the backup key for a \
                        later schedule.";
            Report::done(backups.into_json(), text)
        }
        ScheduleCommand::Worker => Box::pin(worker::run(console, environment)).await?,
    })
}

async fn set(args: &ScheduleSetArgs, console: Console, environment: &Environment) -> Result<Report, Failure> {
    let drill = args.drill_every.zip(args.drill_on.clone());
    let schedule = Schedule {
        to: args.to.clone(),
        store_endpoint: args.store_endpoint.clone(),
        store_region: args.store_region.clone(),
        shared_directory: args.shared_directory,
        group_repositories: args.group_repository.iter().cloned().collect(),
        every_s: args.every.as_secs(),
        keep: args.keep.map(u32::from),
        verify_every_s: args.verify_every.map(|every| every.as_secs()),
        drill: drill.map(|(every, on)| DrillSchedule {
            every_s: every.as_secs(),
            on,
            scratch: args.drill_scratch.clone(),
        }),
    };
    let credentials = args.store_credentials.as_deref().map(|path| read("--store-credentials", path)).transpose()?;
    credentials::check(credentials.as_deref())?;
    let new = NewSchedule {
        schedule,
        credentials: credentials.or_else(|| args.member_credentials.then(String::new)),
        key: args.key_file.as_deref().map(|path| read("--key-file", path)).transpose()?,
        skip_check: args.skip_check,
    };
    let remote = Remote::open(&args.remote, environment)?;
    let backups = remote.request(|api| api.set_backup_schedule(&new)).await?;
    let text = format!("{}\n\n{}", console.style.good("The schedule is set."), describe::backups(&backups, console));
    if let Some(problem) = absent_member(&remote, &backups).await {
        console.remark(&format!("warning: {problem}"));
    }
    Ok(Report::done(backups.into_json(), text))
}

fn read(flag: &str, path: &Path) -> Result<String, Failure> {
    let refused = |reason: &str| Failure::usage(format!("{flag}: {}: {reason}", path.display()));
    let text = files::read_text(path).map_err(|error| refused(&error.to_string()))?;
    if text.trim().is_empty() || text.contains([char::REPLACEMENT_CHARACTER, '\0']) {
        return Err(refused("it must hold text"));
    }
    if Kit::decode(&text).is_ok() {
        return Err(refused("it is a recovery kit; `entangle kit show --secrets` prints its key and its credentials"));
    }
    Ok(text.to_string())
}

async fn start(args: &ScheduleRunArgs, console: Console, environment: &Environment) -> Result<Report, Failure> {
    let task = match (args.drill, args.verify) {
        (true, _) => Task::Drill,
        (false, true) => Task::Verification,
        (false, false) => Task::Backup,
    };
    let remote = Remote::open(&args.remote, environment)?;
    let before = remote.request(|api| api.backup_schedule()).await?;
    if args.drill
        && let Some(problem) = absent_member(&remote, &before).await
    {
        return Err(Failure::failed(problem));
    }
    let backups = remote.request(|api| api.run_backup_task(task.clone())).await?;
    if !args.wait {
        let text = format!("The {task} is due now; `entangle backup schedule show` shows its result.");
        return Ok(Report::done(backups.into_json(), text));
    }
    let run = wait(&remote, &task, newest_number(&before)).await?;
    let exit = if run.error.is_some() { Exit::Failed } else { Exit::Done };
    Ok(Report { exit, text: describe::result(&run, console), json: json!({ "run": run }) })
}

/// Says so if the drill's member is known not to exist. A single node has no name, and runs every drill.
async fn absent_member(remote: &Remote, backups: &Backups) -> Option<String> {
    let name = &backups.schedule.as_ref()?.drill.as_ref()?.on;
    let root = remote.for_group(GroupId::ROOT.0).ok()?;
    let nodes = root.request(|api| api.members()).await.ok()?.into_inner().nodes;
    let is_absent = !nodes.is_empty() && !nodes.iter().any(|node| node.member && node.name == *name);
    is_absent.then(|| {
        format!("no member of the root group is named {name:?}, so no drill runs; see `entangle cluster status`")
    })
}

fn newest_number(backups: &Backups) -> u64 {
    let tasks = [&backups.backup, &backups.verification, &backups.drill];
    let running = tasks.into_iter().filter_map(|task| task.running.as_ref());
    running.chain(&backups.history).map(|run| run.number).max().unwrap_or(0)
}

/// Waits for the result of a run that has begun after the run `earlier`.
async fn wait(remote: &Remote, task: &Task, earlier: u64) -> Result<Run, Failure> {
    let mut missed_polls = 0;
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let backups = match remote.request(|api| api.backup_schedule()).await {
            Err(failure) if failure.exit == Exit::Unavailable && missed_polls < MISSED_POLLS_MAX => {
                missed_polls += 1;
                continue;
            }
            backups => backups?.into_inner(),
        };
        missed_polls = 0;
        let is_scheduled = backups.schedule.is_some_and(|schedule| *task != Task::Drill || schedule.drill.is_some());
        if *task == Task::Drill && backups.backup.last_success.is_none() && backups.backup.failures > 0 {
            return Err(Failure::failed(
                "no backup has succeeded, so the drill waits; see `entangle backup schedule show`",
            ));
        }
        let status = match task {
            Task::Drill => backups.drill,
            Task::Verification => backups.verification,
            _ => backups.backup,
        };
        if let Some(run) = status.last.filter(|run| run.number > earlier && run.member.is_some()) {
            return Ok(run);
        }
        if !is_scheduled || backups.suspended.is_some() {
            return Err(Failure::failed(format!(
                "the {task} is no longer scheduled; see `entangle backup schedule show`"
            )));
        }
    }
}

//! `entangle jobs`: the background jobs of one node.

use api::jobs::{Job, JobState};

use crate::cli::NodeViewArgs;
use crate::console::{Align, Console, Report, columns, count, escaped, table};
use crate::exit::Exit;
use crate::remote::{Remote, node_name};
use crate::settings::Environment;
use crate::when::{ago, span};

pub(super) async fn run(args: &NodeViewArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let remote = Remote::open(&args.remote, environment)?.at_node(&args.node).await?;
    let status = remote.request(|api| api.status()).await?;
    let listed = remote.at_replica(status.replica).request(|api| api.jobs()).await?;
    let duty = match listed.on_duty {
        Some(member) if member == listed.replica => ", which is on duty".to_owned(),
        Some(member) => format!("; for the member on duty, use --node {member}"),
        None => String::new(),
    };
    let (style, header) = (console.style, ["job", "state", "progress", "last success", "failures"]);
    let mut text = format!("Jobs of node {}{duty}\n", node_name(&status));
    text += &table(style, Align::Left, header, listed.jobs.iter().map(row).collect());
    let (mut waits, mut errors) = (Vec::new(), Vec::new());
    for job in &listed.jobs {
        let name = || escaped(&job.name);
        waits.extend(job.reason.as_ref().map(|reason| (name(), escaped(reason))));
        if let (Some(error), Some(at_ms)) = (&job.last_error, job.last_error_ms) {
            errors.push((name(), format!("{}: {}", ago(at_ms), escaped(error))));
        }
    }
    for (title, rows) in [("Waiting", waits), ("Last errors", errors)] {
        if !rows.is_empty() {
            text += &format!("\n{title}\n{}", columns(style, &rows));
        }
    }
    let faulty: Vec<_> = listed.jobs.iter().filter(|job| job.faulty).map(|job| job.name.as_str()).collect();
    let mut exit = Exit::Done;
    if !faulty.is_empty() {
        let sentence = format!("Faulty jobs: {}. `entangle status` says what to do.", escaped(&faulty.join(", ")));
        text += &format!("\n{}\n", style.bad(&sentence));
        exit = Exit::Failed;
    }
    Ok(Report { exit, json: listed.into_json(), text })
}

fn row(job: &Job) -> [String; 5] {
    let mut progress = count(job.progress);
    if let Some(seconds) = job.running_seconds.filter(|seconds| *seconds > 1 && job.state != JobState::Waiting) {
        let percent = job.percent.map_or_else(|| "at work for".to_owned(), |percent| format!("{percent} % after"));
        progress += &format!(" ({percent} {})", span(seconds));
    }
    [
        escaped(&job.name),
        job.state.to_string().replace('_', " "),
        progress,
        job.last_success_ms.map_or_else(|| "-".to_owned(), ago),
        count(job.failures),
    ]
}

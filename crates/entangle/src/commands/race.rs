//! `entangle bench race`: many clients write one key under one condition, at the nodes of any S3 store.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bench::race;
use serde_json::json;

use crate::cli::{RaceArgs, RaceOp, RemoteArgs};
use crate::console::{Console, Report, columns, count};
use crate::exit::{Exit, Failure};
use crate::remote::Remote;
use crate::settings::Environment;

/// How long an answer in a race is waited for: longer than a node keeps a request.
const RACE_PATIENCE: Duration = Duration::from_secs(30);

pub(super) async fn run(args: &RaceArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let mut remotes = vec![Remote::open_for(&args.remote, environment, RACE_PATIENCE)?];
    for endpoint in &args.also {
        let other = RemoteArgs { endpoint: Some(endpoint.clone()), ..args.remote.clone() };
        remotes.push(Remote::open_for(&other, environment, RACE_PATIENCE)?);
    }
    let from_clock = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let options = race::Options {
        bucket: args.bucket.clone(),
        versioned: args.versioned,
        ops: args.ops.iter().map(race_op).collect(),
        contenders: usize::from(args.contenders),
        lanes: u64::from(args.lanes),
        rounds: args.rounds,
        lose: args.lose,
        seed: args.seed.unwrap_or_else(|| u64::try_from(from_clock()).unwrap_or_default()),
    };
    let clients = remotes.iter().map(|remote| remote.client.clone()).collect();
    let report = race::run(options, clients).await.map_err(|error| {
        let said = error.chain().find_map(|cause| cause.downcast_ref::<client::Error>());
        said.map_or_else(|| Failure::failed(format!("{error:#}")), |said| remotes[0].failure(said))
    })?;
    let text = describe_race(&report, &args.bucket, console);
    let exit = if report.violations.is_empty() { Exit::Done } else { Exit::Unverified };
    Ok(Report { exit, json: json!({ "bucket": args.bucket, "race": report }), text })
}

fn race_op(op: &RaceOp) -> race::Op {
    match op {
        RaceOp::Put => race::Op::Put,
        RaceOp::Multipart => race::Op::Multipart,
        RaceOp::Copy => race::Op::Copy,
        RaceOp::Delete => race::Op::Delete,
    }
}

fn describe_race(report: &race::Report, bucket: &str, console: Console) -> String {
    let mut rows = vec![
        ("races", format!("{} in {:.1} s", count(report.rounds), report.seconds)),
        ("contenders", format!("{} each, at {} nodes", report.contenders, report.endpoints)),
        ("at once", format!("in {} races, all requests started before the first response", count(report.together))),
        ("seed", report.seed.to_string()),
    ];
    for (op, told) in &report.told {
        let name = match op {
            race::Op::Put => "put",
            race::Op::Multipart => "multipart",
            race::Op::Copy => "copy",
            race::Op::Delete => "delete",
        };
        let (won, lost) = (count(told.won), count(told.lost));
        let rest = format!("{} rejected, {} without a response", count(told.declined), count(told.untold));
        rows.push((name, format!("{won} won, {lost} lost, {rest}")));
    }
    for violation in &report.violations {
        rows.push(("VIOLATED", violation.clone()));
    }
    let verdict = match (report.violations.len(), report.versioned) {
        (0, false) => "No client won a race wrongly, and no client lost a race that had no winner.".to_owned(),
        (0, true) => "No client won a race wrongly, and every version belongs to a winner.".to_owned(),
        (violations, _) => format!("{violations} races are not linearizable."),
    };
    format!(
        "{}\n\n{}\n{verdict}\nThe objects stay in the bucket {bucket}.\n",
        console.style.bold("Races for one key"),
        columns(console.style, &rows)
    )
}

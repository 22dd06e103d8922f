//! `entangle autopilot record` and `replay`

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use api::autopilot::Trace;
use autopilot::{Frame, Policy, Replay};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::cli::{RecordArgs, ReplayArgs};
use crate::console::{Console, Report, columns, counted};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;
use crate::signals::Shutdown;

/// The pilot keeps half a minute of observations.
const POLL_EVERY: Duration = Duration::from_secs(2);
/// Bytes of one line of a trace.
const LINE_LEN_MAX: u64 = 4 << 20;

/// A frame of any version. Recording needs only its time, and keeps the other fields as they are.
#[derive(Deserialize, Serialize)]
struct Round {
    time_ms: u64,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

pub(super) async fn record(args: &RecordArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let remote = Remote::open(&args.remote, environment)?;
    let newest = |trace: &Trace<Round>| trace.frames.last().map(|frame| frame.time_ms);
    let first = remote.request(|api| api.autopilot_trace::<Round>(0)).await?;
    let mut after_ms = newest(&first).unwrap_or_default();
    let unwritable = |error| Failure::failed(format!("cannot write {}: {error}", args.file.display()));
    let mut file = File::create_new(&args.file).map_err(unwritable)?;
    let mut shutdown = Shutdown::listen()?;
    let (end, mut rounds) = (Instant::now() + Duration::from_secs(args.seconds.into()), 0);
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        tokio::select! {
            () = tokio::time::sleep(left.min(POLL_EVERY)) => {}
            _ = shutdown.next() => break,
        }
        match remote.client.api().autopilot_trace::<Round>(after_ms).await {
            Ok(response) => {
                for frame in &response.frames {
                    file.write_all(format!("{}\n", json!(frame)).as_bytes()).map_err(unwritable)?;
                    rounds += 1;
                }
                after_ms = newest(&response).unwrap_or(after_ms);
            }
            Err(error) if error.is_retryable() => console.remark(&format!("the trace may have a gap: {error}")),
            Err(error) => return Err(remote.failure(&error).into()),
        }
    }
    let name = args.file.display().to_string();
    let text = format!("Recorded {} in {name}.", counted(rounds, "round", "rounds"));
    Ok(Report::done(json!({ "file": name, "rounds": rounds }), text))
}

pub(super) fn replay(args: &ReplayArgs, console: Console) -> Result<Report, Failure> {
    if !args.model.is_empty() {
        console.remark("--model is ignored: the learned policy learns from the trace and needs no model file");
    }
    let policies = [("off", Policy::Off), ("learned", Policy::Learned)];
    let mut replays = policies.map(|(name, policy)| (name, Replay::new(policy)));
    let name = args.file.display();
    let mut reader = BufReader::new(File::open(&args.file).map_err(|error| unreadable(&args.file, &error))?);
    let (mut line, mut rounds) = (Vec::new(), 0);
    for number in 1_u64.. {
        line.clear();
        let read = reader.by_ref().take(LINE_LEN_MAX).read_until(b'\n', &mut line);
        if read.map_err(|error| unreadable(&args.file, &error))? == 0 {
            break;
        }
        let json = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&line).trim_ascii();
        if json.is_empty() {
            continue;
        }
        let invalid = |error: &dyn std::fmt::Display| {
            Failure::usage(format!("{name}, line {number}: not a round from `entangle autopilot record`: {error}"))
        };
        let frame: Frame = serde_json::from_slice(json).map_err(|error| invalid(&error))?;
        replays.iter_mut().try_for_each(|(_, replay)| replay.feed(&frame)).map_err(|error| invalid(&error))?;
        rounds += 1;
    }
    let requests = replays[0].1.requests.round() as u64;
    let line = |(name, replay): &(&str, Replay)| {
        let decisions = counted(replay.decisions, "decision", "decisions");
        ((*name).to_owned(), format!("{:.1} ms, {decisions}", replay.mean_ms()))
    };
    let (requests_text, rounds_text) = (counted(requests, "request", "requests"), counted(rounds, "round", "rounds"));
    let lines = columns(console.style, &replays.iter().map(line).collect::<Vec<_>>());
    let text = format!("Predicted mean latency of {requests_text} in {rounds_text}:\n\n{lines}");
    let entry = |(name, replay): (&str, &Replay)| json!({ "policy": name, "mean_ms": replay.mean_ms(), "decisions": replay.decisions });
    let [(_, off), (_, learned)] = &replays;
    // Earlier releases had a policy `optimizer`, and that mode now runs the learned one.
    let policies = [("off", off), ("optimizer", learned), ("learned", learned)].map(entry);
    Ok(Report::done(json!({ "rounds": rounds, "requests": requests, "policies": policies }), text))
}

fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::usage(format!("cannot read {}: {error}", path.display()))
}

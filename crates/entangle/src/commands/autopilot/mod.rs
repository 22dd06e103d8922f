//! `entangle autopilot`

mod trace;

use api::autopilot::{AutopilotStatus, Decision, Explanation, Fallback, History, Mode, ModeSet, Names, Overview};
use api::autopilot::{
    Avoided, AvoidedReason, LastChange, Learning, MemberNotes, Piloting, Range, RangeNotes, Scope, SetMode,
};
use api::status::Status;
use client::Parsed;

use super::zones::zone_of;
use crate::cli::AutopilotCommand;
use crate::console::{Console, Report, Style, columns, counted, escaped, wrap};
use crate::remote::{Remote, node_name};
use crate::settings::Environment;
use crate::when;

/// What `cluster init` and the autopilot's commands say about leases. `status` says it only after a clock jump.
pub(super) const CLOCK_NOTE: &str = "Read leases assume that a node's clock keeps running. A virtual machine that is \
    frozen or restored from a memory snapshot can serve stale reads for up to two seconds; start such a \
    node with --leases-hold=false.";

pub(super) async fn run(
    command: &AutopilotCommand,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (open, style) = (|args| Remote::open(args, environment), console.style);
    Ok(match command {
        AutopilotCommand::Status(args) => {
            let remote = open(&args.remote)?.at_node(&args.node).await?;
            // The status only names the node. The request below reports any error.
            let node = remote.client.api().status().await.ok();
            let (remote, head) = match node {
                Some(node) => (remote.at_replica(node.replica), format!("As seen by node {}\n\n", node_name(&node))),
                None => (remote, String::new()),
            };
            let response = remote.request(|api| api.autopilot()).await?;
            let overview = Overview::clone(&response);
            let notes = Parsed::<MemberNotes>::from_json(response.into_json())?;
            let text = head + &status(&overview, &notes, style);
            Report::done(notes.into_json(), text)
        }
        AutopilotCommand::Explain(args) => {
            let prefix = zone_of(&args.range)?;
            let response = open(&args.remote)?.request(|api| api.autopilot_explanation(&prefix)).await?;
            let explained = Explanation::clone(&response);
            let notes = Parsed::<RangeNotes>::from_json(response.into_json())?;
            let text = explanation(&explained, &notes.range, style);
            Report::done(notes.into_json(), text)
        }
        AutopilotCommand::History(args) => {
            report(open(args)?.request(|api| api.autopilot_history()).await?, history, style)
        }
        AutopilotCommand::Mode(args) => {
            let request = SetMode { mode: args.mode.as_str().into() };
            report(open(&args.remote)?.request(|api| api.set_autopilot_mode(&request)).await?, mode, style)
        }
        AutopilotCommand::Record(args) => trace::record(args, console, environment).await?,
        AutopilotCommand::Replay(args) => trace::replay(args, console)?,
    })
}

/// The lines about the autopilot in `entangle status`; none for a single node or an older one.
pub(super) fn node_summary(status: &Status, style: Style) -> String {
    let Some(local) = status.autopilot.as_ref().filter(|_| status.members.len() >= 2) else { return String::new() };
    let mut lines = format!("\n  autopilot {}; leases: {}\n", local.mode, leases(local));
    if let Some(error) = local.model_error.as_ref().filter(|_| local.mode != Mode::Off) {
        lines += &format!("  {}\n", style.bad(&escaped(error)));
    }
    if local.clock_jumps > 0 {
        lines += &clock_note(local, style);
    }
    lines
}

fn report<T>(response: Parsed<T>, describe: fn(&T, Style) -> String, style: Style) -> Report {
    let text = describe(&response, style);
    Report::done(response.into_json(), text)
}

fn leases(local: &AutopilotStatus) -> String {
    if local.may_hold_leases {
        format!("{} held by this node", local.leases_held)
    } else {
        "this node may hold none".to_owned()
    }
}

fn clock_note(local: &AutopilotStatus, style: Style) -> String {
    let is_at_risk = local.may_hold_leases && (local.mode != Mode::Off || local.leases_held != 0);
    if is_at_risk { format!("  {}\n", style.dim(&wrap(CLOCK_NOTE, 104, "  "))) } else { String::new() }
}

fn mode(response: &ModeSet, style: Style) -> String {
    let note = if response.mode == Mode::Off { String::new() } else { style.dim(&wrap(CLOCK_NOTE, 104, "")) };
    let is_alias = matches!(response.mode, Mode::Optimizer | Mode::Shadow);
    let alias = if is_alias { ", an older name for learned: its decisions take effect" } else { "" };
    format!("The autopilot's mode is {}{alias}.\n{note}", response.mode)
}

fn status(response: &Overview, notes: &MemberNotes, style: Style) -> String {
    let Overview { local, pilot, names, .. } = response;
    let meaning = match local.mode {
        Mode::Off => "only key ranges set by hand have leases and homes",
        Mode::Optimizer | Mode::Shadow | Mode::Learned => "the autopilot chooses leases and homes from the load",
        Mode::Other(_) => "this version does not know the mode",
    };
    let mut rows = vec![("mode", format!("{}: {meaning}", local.mode)), ("leases", leases(local))];
    let pilot_name = local.pilot.map(|pilot| name(pilot, names));
    if let Some(pilot @ AutopilotStatus { piloting: Some(piloting), .. }) = pilot {
        rows.extend(pilot_name.map(|name| ("pilot", name)));
        rows.extend(pilot_rows(pilot, piloting, style));
    } else if let Some(name) = pilot_name {
        rows.push(("pilot", style.bad(&format!("{name} does not respond"))));
    } else if local.mode != Mode::Off {
        rows.push(("pilot", "none; a single member has nothing to decide".to_owned()));
    }
    rows.extend(member_rows(notes, names, style));
    let shown = response.ranges.iter().filter(|range| {
        let is_placed = !range.choice.leases.is_empty() || range.choice.home.is_some();
        range.scope == Scope::Whole && (is_placed || range.reads + range.writes >= 0.1)
    });
    format!("{}\n{}{}", columns(style, &rows), ranges(shown, names, style), clock_note(local, style))
}

fn member_rows(notes: &MemberNotes, names: &Names, style: Style) -> Vec<(&'static str, String)> {
    let avoided = |member: &Avoided| {
        let name = name(member.replica, names);
        let delay = member.delay_ms.map(|delay| format!(" by {delay:.0} ms")).unwrap_or_default();
        let text = match &member.reason {
            AvoidedReason::Slow => style.bad(&format!("{name} is slow{delay}, so it holds no lease and is no home")),
            AvoidedReason::Down => style.bad(&format!("{name} does not respond, so it holds no lease and is no home")),
            AvoidedReason::Declines => format!("{name} holds no lease: it has --leases-hold=false or is stopping"),
            AvoidedReason::Other(reason) => format!("{name}: {}", escaped(reason)),
        };
        ("avoids", text)
    };
    let reader = |member: &u32| {
        ("bursts", format!("{} reads between the others' writes, and pauses its lease for them", name(*member, names)))
    };
    notes.avoided.iter().flatten().map(avoided).chain(notes.burst_readers.iter().flatten().map(reader)).collect()
}

fn pilot_rows(pilot: &AutopilotStatus, piloting: &Piloting, style: Style) -> Vec<(&'static str, String)> {
    // A pilot of an earlier release has two policies.
    let is_learning = pilot.mode == Mode::Learned && piloting.fallback.is_none();
    let with = if is_learning { piloting.learned_ms } else { piloting.optimizer_ms };
    let predicted = format!("{} without autopilot, {} with it", ms(piloting.off_ms), ms(with));
    let mut rows = vec![("predicted", predicted)];
    rows.extend(piloting.measured_ms.map(|measured| ("measured", ms(Some(measured)))));
    rows.extend(pilot.model_error.as_deref().map(|error| ("model", style.bad(&escaped(error)))));
    let fallback = piloting.fallback.as_ref().map(|reason| match reason {
        Fallback::NoModel => "the pilot has no usable model",
        Fallback::OutOfRange => "the model was not trained for this cluster's size or delays",
        Fallback::Slow => "deciding was too slow, so the forecasts are suspended for an hour",
        Fallback::Worse => "the learned policy did worse than the optimizer, and is suspended for an hour",
        Fallback::Other(reason) => reason,
    });
    rows.extend(fallback.map(|why| ("fallback", style.bad(&escaped(why)))));
    rows
}

/// A line for each range, followed by an empty line.
fn ranges<'a>(ranges: impl Iterator<Item = &'a Range>, names: &Names, style: Style) -> String {
    let row = |range: &Range| {
        let (chosen, mean) = (choice(&range.choice.leases, range.choice.home, names), ms(range.choice.mean_ms));
        (range_name(&range.prefix), format!("{}; {chosen}; {mean}", load(range.reads, range.writes)))
    };
    let rows: Vec<_> = ranges.map(row).collect();
    columns(style, &rows) + if rows.is_empty() { "" } else { "\n" }
}

fn explanation(response: &Explanation, notes: &MemberNotes, style: Style) -> String {
    let (range, summary, names) = (&response.range, &response.range.summary, &response.names);
    let scope = match summary.scope {
        Scope::Whole if summary.prefix.is_empty() => "are decided as one key range",
        Scope::Whole => "is decided as one key range",
        Scope::Manual => {
            "overlaps a key range that was set by hand, which takes precedence; see `entangle cluster ranges`"
        }
        Scope::Other(_) => "is not decided as a whole",
    };
    let learning = range.learning.as_ref().filter(|_| summary.scope == Scope::Whole);
    let mut rows: Vec<(String, String)> = Vec::new();
    for member in &range.members {
        let expected = learning.and_then(|learning| learning.forecast.iter().find(|of| of.replica == member.replica));
        let forecast = expected.map(|of| format!("; forecast {}", load(of.reads, of.writes))).unwrap_or_default();
        rows.push((name(member.replica, names), load(member.reads, member.writes) + &forecast));
    }
    rows.push(("conflicts".to_owned(), format!("{:.1} writes/s", summary.conflicts)));
    let options = [
        ("choice", Some(&summary.choice)),
        ("runner-up", range.runner_up.as_ref()),
        ("without autopilot", Some(&range.without)),
    ];
    for (label, option) in options {
        if let Some(option) = option.filter(|_| summary.scope == Scope::Whole) {
            let [mean, read, write] = [option.mean_ms, option.read_ms, option.write_ms].map(ms);
            let chosen = choice(&option.leases, option.home, names);
            rows.push((label.to_owned(), format!("{chosen}: {mean} (reads {read}, writes {write})")));
        }
    }
    rows.extend(member_rows(notes, names, style).into_iter().map(|(label, text)| (label.to_owned(), text)));
    let learned = learning.map(|learning| learning_rows(learning, names, style)).unwrap_or_default();
    rows.extend(learned.into_iter().map(|(label, text)| (label.to_owned(), text)));
    let head = style.bold(&range_name(&summary.prefix));
    let exceptions = if range.parts.is_empty() { "" } else { "Decided separately:\n" };
    format!("{head} {scope}\n\n{}\n{exceptions}{}", columns(style, &rows), ranges(range.parts.iter(), names, style))
}

fn learning_rows(learning: &Learning, names: &Names, style: Style) -> Vec<(&'static str, String)> {
    let mut rows = Vec::new();
    let basis = |follows| {
        if follows {
            "the forecast, which has recently done better"
        } else {
            "the best fixed choice of the last minutes"
        }
    };
    rows.extend(learning.follows_forecast.map(|follows| ("follows", basis(follows).to_owned())));
    rows.extend(learning.last_change.as_ref().map(|change| last_change(change, names)).into_iter().flatten());
    if learning.is_barred {
        rows.push(("barred", style.bad("leases and homes have cost more than they saved here, and are paused")));
    }
    let period = learning.period_s.map(|period| format!("; the load repeats every {}", when::span(period)));
    rows.push(("observed for", when::span(learning.observed_s.into()) + &period.unwrap_or_default()));
    for (label, kind) in [("read forecast", 0), ("write forecast", 1)] {
        let mut weights: Vec<_> = learning.weights.iter().map(|of| ([of.reads, of.writes][kind], &of.name)).collect();
        weights.sort_by(|a, b| b.0.total_cmp(&a.0));
        let main = weights.iter().take(3).filter(|(weight, _)| *weight >= 0.05);
        let parts: Vec<_> = main.map(|(weight, name)| format!("{} ({:.0} %)", escaped(name), weight * 100.0)).collect();
        rows.push((label, parts.join(", ")));
    }
    let Learning { conflict_factor, read_wait_factor, .. } = learning;
    rows.push(("corrections", format!("write conflicts x{conflict_factor:.2}, waiting reads x{read_wait_factor:.2}")));
    rows
}

fn last_change(change: &LastChange, names: &Names) -> [(&'static str, String); 2] {
    let previous = choice(&change.previous_leases, change.previous_home, names);
    let measured = match change.measured_saving_ms {
        None => "not measured yet".to_owned(),
        saving => format!("{} measured over {}", ms(saving), counted(change.requests, "request", "requests")),
    };
    [
        ("last change", format!("{} ago, from {previous}", when::span(change.age_s.into()))),
        ("its saving per request", format!("{} predicted, {measured}", ms(change.predicted_saving_ms))),
    ]
}

fn history(response: &History, style: Style) -> String {
    let row = |decision: &Decision| {
        let age = when::ago(decision.time_ms);
        let range = match &decision.prefix {
            _ if decision.bucket.is_empty() => range_name(""),
            None => escaped(&format!("range {} of s3://{}", decision.id, decision.bucket)),
            Some(prefix) => range_name(prefix),
        };
        let chosen = match decision.reason.as_str() {
            "regrouped" => "no choice of its own".to_owned(),
            _ => choice(&decision.leases, decision.home, &response.names),
        };
        let [before, after] = [decision.before_ms, decision.after_ms].map(Some).map(ms);
        (age, format!("{range}: {chosen}; {before} to {after} ({})", escaped(decision.reason.as_str())))
    };
    let rows: Vec<_> = response.decisions.iter().map(row).collect();
    if rows.is_empty() { "The autopilot has made no decision.".to_owned() } else { columns(style, &rows) }
}

fn range_name(prefix: &str) -> String {
    if prefix.is_empty() { "all buckets".to_owned() } else { format!("s3://{}", escaped(prefix)) }
}

fn choice(leases: &[u32], home: Option<u32>, names: &Names) -> String {
    let holders: Vec<String> = leases.iter().map(|holder| name(*holder, names)).collect();
    let leases = if holders.is_empty() { "no lease".to_owned() } else { format!("leased by {}", holders.join(", ")) };
    match home {
        Some(home) => format!("{leases}, home {}", name(home, names)),
        None => leases,
    }
}

fn load(reads: f64, writes: f64) -> String {
    format!("{reads:.1} reads/s, {writes:.1} writes/s")
}

fn name(replica: u32, names: &Names) -> String {
    names.get(&replica).map_or_else(|| replica.to_string(), |name| escaped(name))
}

fn ms(latency_ms: Option<f64>) -> String {
    latency_ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1} ms"))
}

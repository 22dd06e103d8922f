//! `entangle autopilot`

mod trace;

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use super::zones::zone_of;
use crate::cli::AutopilotCommand;
use crate::console::{Console, Report, Style, columns, wrap};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;

/// What `cluster init`, `status` and turning the autopilot on say about leases.
pub(super) const CLOCK_NOTE: &str = "Read leases assume that a node's clock keeps running. A virtual machine that is \
    frozen or restored from a memory snapshot can serve stale reads until its wall clock is corrected; start such a \
    node with --leases-hold=false.";

pub(super) async fn run(
    command: &AutopilotCommand,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (remote, describe): (_, fn(&Value, Style) -> String) = match command {
        AutopilotCommand::Status(remote) => (remote, status),
        AutopilotCommand::Explain(args) => (&args.remote, explanation),
        AutopilotCommand::History(remote) => (remote, history),
        AutopilotCommand::Mode(args) => (&args.remote, mode),
        AutopilotCommand::Record(args) => return trace::record(args, console, environment).await,
        AutopilotCommand::Replay(args) => return Ok(trace::replay(args, console.style)?),
    };
    let prefix = match command {
        AutopilotCommand::Explain(args) => zone_of(&args.range)?,
        _ => String::new(),
    };
    if matches!(command, AutopilotCommand::Explain(_)) && prefix.is_empty() {
        return Err(Failure::usage("name a bucket, as in s3://BUCKET or s3://BUCKET/PREFIX").into());
    }
    let remote = Remote::open(remote, environment)?;
    let response = match command {
        AutopilotCommand::Explain(_) => remote.client.autopilot_explanation(&prefix).await,
        AutopilotCommand::History(_) => remote.client.autopilot_history().await,
        AutopilotCommand::Mode(args) => remote.client.set_autopilot_mode(&args.mode).await,
        _ => remote.client.autopilot().await,
    };
    let response = response.map_err(|error| remote.failure(&error))?;
    let text = describe(&response, console.style);
    Ok(Report::done(response, text))
}

/// The lines about the autopilot in `entangle status`; none for a single node or an older one.
pub(super) fn node_summary(status: &Value, style: Style) -> String {
    let local = &status["autopilot"];
    if !local.is_object() || list(&status["members"]).len() < 2 {
        return String::new();
    }
    let mut lines = format!("\n  autopilot {}; leases: {}\n", text(&local["mode"]), leases(local));
    if local["mode"] != "off" && local["model_error"].is_string() {
        lines += &format!("  {}\n", style.bad(&text(&local["model_error"])));
    }
    lines + &clock_note(local, style)
}

fn leases(local: &Value) -> String {
    if local["may_hold_leases"] == true {
        format!("{} held by this node", local["leases_held"])
    } else {
        "this node may hold none".to_owned()
    }
}

fn clock_note(local: &Value, style: Style) -> String {
    let is_at_risk = local["may_hold_leases"] == true && (local["mode"] != "off" || local["leases_held"] != 0);
    if is_at_risk { format!("  {}\n", style.dim(&wrap(CLOCK_NOTE, 104, "  "))) } else { String::new() }
}

fn mode(response: &Value, style: Style) -> String {
    let note = if response["mode"] == "off" { String::new() } else { style.dim(&wrap(CLOCK_NOTE, 104, "")) };
    format!("The autopilot's mode is {}.\n{note}", text(&response["mode"]))
}

fn status(response: &Value, style: Style) -> String {
    let (local, pilot, names) = (&response["local"], &response["pilot"], &response["names"]);
    let meaning = match local["mode"].as_str() {
        Some("off") => "only zones set by hand have leases and homes",
        Some("shadow") => "the optimizer decides, and the learned policy is compared with it",
        Some("learned") => "the learned policy decides",
        _ => "the optimizer decides",
    };
    let mut rows = vec![("mode", format!("{}: {meaning}", text(&local["mode"]))), ("leases", leases(local))];
    let piloting = &pilot["piloting"];
    if piloting.is_object() {
        let model = pilot["model"].as_str().map_or_else(|| style.bad(&text(&pilot["model_error"])), str::to_owned);
        let mut predicted = format!(
            "{} without autopilot, {} with the optimizer",
            ms(&piloting["off_ms"]),
            ms(&piloting["optimizer_ms"])
        );
        if local["mode"] != "optimizer" && pilot["model"].is_string() {
            predicted += &format!(", {} with the learned policy", ms(&piloting["learned_ms"]));
        }
        rows.extend([("pilot", name(&local["pilot"], names)), ("model", model), ("predicted", predicted)]);
        let fallback = piloting["fallback"].as_str().map(|reason| match reason {
            "no_model" => "the pilot has no usable model",
            "out_of_range" => "the model was not trained for this cluster's size or delays",
            "slow" => "the model was too slow, and is suspended for an hour",
            _ => "the model did worse than the optimizer, and is suspended for an hour",
        });
        rows.extend(fallback.map(|why| ("fallback", style.bad(&format!("fallback to the optimizer: {why}")))));
    } else if local["pilot"].is_number() {
        rows.push(("pilot", style.bad(&format!("{} does not respond", name(&local["pilot"], names)))));
    } else if local["mode"] != "off" {
        rows.push(("pilot", "none; a single member has nothing to decide".to_owned()));
    }
    let is_shown = |range: &&Value| range["scope"] == "whole" && (is_placed(&range["choice"]) || rate(range) >= 0.1);
    let shown: Vec<&Value> = list(&response["ranges"]).iter().filter(is_shown).collect();
    format!("{}\n{}{}", columns(style, &rows), ranges(&shown, names, style), clock_note(local, style))
}

/// A line for each range, and an empty one behind them.
fn ranges(ranges: &[&Value], names: &Value, style: Style) -> String {
    let line = |range: &&Value| {
        let (chosen, mean) = (choice(&range["choice"], names), ms(&range["choice"]["mean_ms"]));
        (format!("s3://{}", text(&range["prefix"])), format!("{}; {chosen}; {mean}", load(range)))
    };
    let lines: Vec<(String, String)> = ranges.iter().map(line).collect();
    table(style, &lines) + if lines.is_empty() { "" } else { "\n" }
}

fn explanation(response: &Value, style: Style) -> String {
    let (range, names) = (&response["range"], &response["names"]);
    let scope = match range["scope"].as_str() {
        Some("whole") => "is decided as one key range",
        Some("manual") => "overlaps a zone that was set by hand, which takes precedence; see `entangle cluster zones`",
        _ => "is not decided as a whole",
    };
    let mut rows: Vec<(String, String)> =
        list(&range["members"]).iter().map(|member| (name(&member["replica"], names), load(member))).collect();
    rows.push(("conflicts".to_owned(), format!("{:.1} writes/s", number(&range["conflicts"]))));
    for (label, field) in [("choice", "choice"), ("runner-up", "runner_up"), ("without autopilot", "without")] {
        let option = &range[field];
        if option.is_object() && range["scope"] == "whole" {
            let [mean, read, write] = ["mean_ms", "read_ms", "write_ms"].map(|field| ms(&option[field]));
            rows.push((label.to_owned(), format!("{}: {mean} (reads {read}, writes {write})", choice(option, names))));
        }
    }
    let parts: Vec<&Value> = list(&range["parts"]).iter().collect();
    let head = style.bold(&format!("s3://{}", text(&range["prefix"])));
    format!("{head} {scope}\n\n{}\n{}", table(style, &rows), ranges(&parts, names, style))
}

fn history(response: &Value, style: Style) -> String {
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let line = |decision: &Value| {
        let age_s = now_s.saturating_sub(decision["time_ms"].as_u64().unwrap_or_default() / 1000);
        let age = match age_s {
            0..120 => format!("{age_s} s ago"),
            120..7200 => format!("{} min ago", age_s / 60),
            _ => format!("{} h ago", age_s / 3600),
        };
        let range = match &decision["prefix"] {
            Value::Null => format!("range {} of s3://{}", text(&decision["id"]), text(&decision["bucket"])),
            prefix => format!("s3://{}", text(prefix)),
        };
        let model = decision["model"].as_str().and_then(|hash| hash.get(..12));
        let by = model.map_or_else(|| "optimizer".to_owned(), |hash| format!("model {hash}"));
        let (chosen, reason) = (choice(decision, &response["names"]), text(&decision["reason"]));
        let (before, after) = (ms(&decision["before_ms"]), ms(&decision["after_ms"]));
        (age, format!("{range}: {chosen}; {before} to {after} ({reason}, {by})"))
    };
    let lines: Vec<(String, String)> = list(&response["decisions"]).iter().map(line).collect();
    if lines.is_empty() { "The autopilot has made no decision.".to_owned() } else { table(style, &lines) }
}

fn is_placed(choice: &Value) -> bool {
    !list(&choice["leases"]).is_empty() || !choice["home"].is_null()
}

fn choice(choice: &Value, names: &Value) -> String {
    let holders: Vec<String> = list(&choice["leases"]).iter().map(|holder| name(holder, names)).collect();
    let leases = if holders.is_empty() { "no lease".to_owned() } else { format!("leased by {}", holders.join(", ")) };
    if choice["home"].is_null() { leases } else { format!("{leases}, home {}", name(&choice["home"], names)) }
}

fn rate(load: &Value) -> f64 {
    number(&load["reads"]) + number(&load["writes"])
}

fn load(load: &Value) -> String {
    format!("{:.1} reads/s, {:.1} writes/s", number(&load["reads"]), number(&load["writes"]))
}

fn table(style: Style, lines: &[(String, String)]) -> String {
    columns(style, &lines.iter().map(|(name, rest)| (name.as_str(), rest.clone())).collect::<Vec<_>>())
}

fn name(replica: &Value, names: &Value) -> String {
    names.get(replica.to_string()).map_or_else(|| replica.to_string(), text)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Prefixes come from clients, so control characters are escaped.
fn text(value: &Value) -> String {
    let escape = |c: char| if c.is_control() { c.escape_debug().to_string() } else { c.to_string() };
    value.as_str().unwrap_or("?").chars().map(escape).collect()
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or_default()
}

fn ms(value: &Value) -> String {
    format!("{:.1} ms", number(value))
}

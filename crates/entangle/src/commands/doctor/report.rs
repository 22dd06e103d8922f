//! The findings as text and as JSON, and the exit code.

use std::collections::BTreeMap;

use clap::ValueEnum as _;
use serde_json::json;

use super::facts::Facts;
use super::findings::{Finding, Level};
use crate::cli::doctor::Check;
use crate::console::{Report, Style, counted, escaped, wrap};
use crate::exit::Exit;

const WIDTH: usize = 100;

pub(super) fn of(facts: &Facts, chosen: &[Check], mut findings: Vec<Finding>, style: Style) -> Report {
    findings.sort_by_key(|finding| (finding.level, finding.check));
    let worst = findings.first().map(|finding| finding.level);
    let result_of = |check: Check| match findings.iter().find(|finding| finding.check == check) {
        Some(finding) => word(finding.level),
        None if chosen.contains(&check) => "ok",
        None => "skipped",
    };
    let checks: BTreeMap<Check, &str> =
        Check::value_variants().iter().map(|check| (*check, result_of(*check))).collect();
    let (members, endpoint) = (facts.members().count() as u64, facts.endpoint.to_string());
    let text = format!("{}\n{}", head(members, &endpoint, &checks, style), body(&findings, &checks, style));
    let exit = match worst {
        None => Exit::Done,
        Some(Level::Unknown) => Exit::Unavailable,
        Some(Level::Problem | Level::Warning) => Exit::Failed,
    };
    let result = worst.map_or("ok", word);
    let json =
        json!({ "result": result, "endpoint": endpoint, "members": members, "checks": checks, "findings": findings });
    Report { exit, json, text }
}

fn head(members: u64, endpoint: &str, checks: &BTreeMap<Check, &str>, style: Style) -> String {
    let count = |result: &str| checks.values().filter(|found| **found == result).count();
    let parts = [("problem", "with problems"), ("warning", "with warnings"), ("unknown", "unknown"), ("ok", "ok")];
    let parts = parts.into_iter().filter(|(result, _)| count(result) > 0);
    let parts: Vec<String> = parts.map(|(result, words)| format!("{} {words}", count(result))).collect();
    let checked = format!("Checks of {} at {endpoint}:", counted(members, "member", "members"));
    format!("{} {}\n", style.bold(&checked), parts.join(", "))
}

fn body(findings: &[Finding], checks: &BTreeMap<Check, &str>, style: Style) -> String {
    // A member that does not respond leaves the same finding in most checks.
    let mut blocks: Vec<(&Finding, Vec<String>)> = Vec::new();
    for finding in findings {
        let is_same = |known: &Finding| {
            known.level == finding.level && known.message == finding.message && known.subjects == finding.subjects
        };
        match blocks.iter_mut().find(|(known, _)| is_same(known)) {
            Some((_, names)) => names.push(name(finding.check)),
            None => blocks.push((finding, vec![name(finding.check)])),
        }
    }
    let mut text = String::new();
    for (Finding { level, subjects, message, command, see, .. }, names) in blocks {
        let level = if *level == Level::Unknown { style.bold(word(*level)) } else { style.bad(word(*level)) };
        let subjects = if subjects.is_empty() { String::new() } else { format!(": {}", escaped(&subjects.join(", "))) };
        text += &format!("{level}  {}{subjects}\n  {}\n", names.join(", "), wrap(&escaped(message), WIDTH, "  "));
        text += &format!("  {} {}\n  {} {see}\n\n", style.dim("Run:"), escaped(command), style.dim("See:"));
    }
    for (result, label) in [("ok", style.good("ok") + "     "), ("skipped", style.dim("skipped"))] {
        let names: Vec<String> =
            checks.iter().filter(|(_, found)| **found == result).map(|(check, _)| name(*check)).collect();
        if !names.is_empty() {
            text += &format!("{label}  {}\n", names.join(", "));
        }
    }
    text
}

fn word(level: Level) -> &'static str {
    match level {
        Level::Problem => "problem",
        Level::Warning => "warning",
        Level::Unknown => "unknown",
    }
}

fn name(check: Check) -> String {
    check.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

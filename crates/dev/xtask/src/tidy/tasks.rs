//! Background work of a node starts on the job runner, which notices when it panics, fails or hangs.

use super::layers::NODE_SOURCES;
use super::tokens::{closing, starts_with, tokens};
use super::{Finding, Tree};

const CHECKED: [&str; 3] = [NODE_SOURCES, "crates/program/server/src/", "crates/requests/events/src/"];

/// The files and directories that may start tasks and threads.
#[rustfmt::skip]
const ALLOWED: &[&str] = &[
    "jobs/runner.rs",
    // The engines and their links.
    "group/runtime/", "group/raft/", "group/transfer/", "api/links.rs", "faults.rs", "cluster/links.rs", "gateways/",
    // Work for a request.
    "blobs/hedging.rs",
    "blobs/successor.rs", "blobs/writer.rs", "group/read/stale.rs", "group/watch/tail.rs", "host/lifetime.rs",
];
/// Calls whose futures may be spawned: jobs of the runner, and the HTTP server, whose end stops the node.
const SUPERVISED: [[&str; 3]; 3] = [["node", ".", "run_job"], ["events", "::", "dispatch"], ["ports", ".", "run"]];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.ending(".rs") {
        let is_checked = |file: &&str| !ALLOWED.iter().any(|allowed| file.starts_with(allowed));
        let Some(file) = CHECKED.iter().find_map(|sources| path.strip_prefix(sources)).filter(is_checked) else {
            continue;
        };
        let (tokens, mut at) = (tokens(text), 0);
        while let Some(token) = tokens.get(at) {
            let before = |distance: usize| at.checked_sub(distance).map_or("", |index| tokens[index].text);
            if starts_with(&tokens[at..], &["mod", "tests", "{"]) {
                at = closing(&tokens, at + 2);
            } else if token.text == "spawn_blocking" && file.starts_with("jobs/") {
                let text = "use `host::lifetime::blocking`, which passes progress and panics on to the job runner";
                findings.push(Finding::error(path, token.line, text));
            } else if matches!(token.text, "spawn" | "spawn_local" | "spawn_on")
                // Each module of `jobs` has a function `spawn`, which starts its jobs on the runner.
                && before(1) != "fn"
                && (before(1) != "::" || matches!(before(2), "tokio" | "task" | "thread" | "Handle"))
                && !SUPERVISED.iter().any(|call| starts_with(tokens.get(at + 2..).unwrap_or_default(), call))
            {
                findings.push(Finding::error(
                    path,
                    token.line,
                    "start background work with `jobs::runner` or `node.run_job`",
                ));
            }
            at += 1;
        }
    }
    findings
}

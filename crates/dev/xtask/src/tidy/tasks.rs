//! Background work of a node starts on the job runner, which notices when it panics, fails or hangs.

use super::tokens::{closing, starts_with, tokens};
use super::{Finding, Tree};

const CHECKED: [&str; 3] = ["crates/replica/", "crates/requests/", "crates/program/"];

/// The crates, directories and files in those that may start tasks and threads.
#[rustfmt::skip]
const ALLOWED: &[&str] = &[
    "node/src/jobs/runner.rs",
    // The engines and their links.
    "node/src/group/runtime/", "node/src/group/raft/", "node/src/group/transfer/", "node/src/api/links.rs",
    "node/src/faults.rs", "server/src/cluster/links.rs", "server/src/gateways/", "mesh/src/links/",
    // Threads for disks.
    "store/src/journal/writer.rs", "store/src/vault/calls.rs",
    // Work for a request.
    "node/src/blobs/hedging.rs", "node/src/blobs/successor.rs", "node/src/blobs/surplus.rs", "node/src/blobs/writer.rs",
    "node/src/group/read/stale.rs", "node/src/group/watch/tail.rs", "node/src/host/lifetime.rs",
    "bodies/src/connection.rs", "kms/src/command.rs", "admin/src/native/detached.rs", "frontend/src/forwarded/", "s3wire/",
    // The keys of a job that waits for them, and the abort of an upload whose job has ended.
    "replication/src/sender/mod.rs", "replication/src/upload.rs",
    // Code that also runs without a node, and so has no runner.
    "gateway/", "serving/src/port.rs", "frontend/src/access_log.rs", "qkd/src/kme/", "recovery/", "import/", "bench/",
];
/// Calls whose futures may be spawned: jobs of the runner, and the HTTP server, whose end stops the node.
const SUPERVISED: [[&str; 3]; 4] =
    [["node", ".", "run_job"], ["events", "::", "dispatch"], ["replication", "::", "dispatch"], ["ports", ".", "run"]];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.ending(".rs") {
        let is_checked =
            |file: &&str| file.contains("/src/") && !ALLOWED.iter().any(|allowed| file.starts_with(allowed));
        let Some(file) = CHECKED.iter().find_map(|sources| path.strip_prefix(sources)).filter(is_checked) else {
            continue;
        };
        let (tokens, mut at) = (tokens(text), 0);
        while let Some(token) = tokens.get(at) {
            let before = |distance: usize| at.checked_sub(distance).map_or("", |index| tokens[index].text);
            if starts_with(&tokens[at..], &["mod", "tests", "{"]) {
                at = closing(&tokens, at + 2);
            } else if token.text == "spawn_blocking" && file.starts_with("node/src/jobs/") {
                let text = "use `host::lifetime::blocking`, which passes progress and panics on to the job runner";
                findings.push(Finding::error(path, token.line, text));
            } else if matches!(token.text, "spawn" | "spawn_local" | "spawn_on")
                // Each module of `jobs` has a function `spawn`, which starts its jobs on the runner.
                && before(1) != "fn"
                && (before(1) != "::" || matches!(before(2), "tokio" | "task" | "thread") || before(2).starts_with(char::is_uppercase))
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

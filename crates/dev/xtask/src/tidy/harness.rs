//! Test and benchmark scripts start servers and sign requests through `tests/harness`, and keep no copy of it.

use super::{Finding, Tree};

const DIRECTORIES: [&str; 3] = ["bench/", "tests/", "train/"];
/// The tests of the console are JavaScript, and share `tests/console/cluster.js` instead.
const ENDINGS: [&str; 2] = [".py", ".sh"];
const HARNESS: &str = "tests/harness/";

/// Shell scripts that start servers themselves. A new one sources the first.
const OTHER_LAUNCHERS: [&str; 5] = [
    "tests/clients/nodes.sh",
    "tests/clients/run.sh",
    "tests/clients/web-identity.sh",
    "tests/ledger/witness/run.sh",
    "tests/packages/run.sh",
];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in ENDINGS.iter().flat_map(|ending| tree.ending(ending)).filter(|(path, _)| is_checked(path)) {
        for (at, line) in text.lines().enumerate().filter(|(_, line)| !line.trim_start().starts_with('#')) {
            if starts_server(line) && !OTHER_LAUNCHERS.contains(&path) {
                findings.push(Finding::error(path, at + 1, "starts a server: use `nodes` or `peers` of tests/harness"));
            }
            // Every signer needs this last part of the credential scope.
            if line.contains("aws4_request") {
                findings.push(Finding::error(path, at + 1, "signs requests: use `signing` of tests/harness"));
            }
        }
    }
    findings
}

fn is_checked(path: &str) -> bool {
    DIRECTORIES.iter().any(|directory| path.starts_with(directory))
        && !path.starts_with(HARNESS)
        && !path.contains("/node_modules/")
}

/// Finds a command that is written as a list or as a string. Text in backticks is documentation.
fn starts_server(line: &str) -> bool {
    let code: String = line.split('`').step_by(2).collect();
    let words: Vec<&str> = code.split([' ', ',', '"', '\'', '[', ']']).filter(|word| !word.is_empty()).collect();
    ["\"serve\"", "'serve'", "\" serve", "--initial-cluster"].iter().any(|sign| code.contains(sign))
        || words.windows(2).any(|pair| match *pair {
            ["entangle", "serve"] | ["minio" | "weed", "server"] => true,
            ["serve" | "gateway", next] => next.starts_with("--"),
            _ => false,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> usize {
        check(&Tree { files: vec![(path.to_owned(), text.to_owned())] }).len()
    }

    #[test]
    fn launchers_and_signers_are_refused_outside_the_harness() {
        for line in [
            r#"subprocess.Popen([binary, "serve", *flags])"#,
            r#"f"{binary} serve --data {data}".split()"#,
            r#""$binary" serve \"#,
            "entangle serve &",
            r#"[binary, "gateway", "--join", token]"#,
            r#"["minio", "server", data]"#,
            r#"flags += ["--initial-cluster", members]"#,
            r#"scope = f"{day}/us-east-1/s3/aws4_request""#,
        ] {
            assert_eq!(findings("bench/suites/new.py", line), 1, "{line}");
            assert_eq!(findings("tests/new/run.sh", line), 1, "{line}");
            assert_eq!(findings("tests/harness/nodes.py", line), 0, "{line}");
        }
        assert_eq!(findings(OTHER_LAUNCHERS[0], "entangle serve\naws4_request"), 1);
    }

    #[test]
    fn calls_of_the_harness_and_documentation_are_allowed() {
        for line in [
            r#"cluster.serve("root", "--bootstrap")"#,
            r#"cluster.token("--gateway", "--days", "1")"#,
            "Counts the instructions of `entangle serve --json`.",
            "Both stores must serve the same.",
            "    # entangle serve --data data",
        ] {
            assert_eq!(findings("tests/new/checks.py", line), 0, "{line}");
        }
    }
}

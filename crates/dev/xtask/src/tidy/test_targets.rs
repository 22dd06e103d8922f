//! Tests that Cargo would silently leave out.
//!
//! To link fewer binaries, crates gather their integration tests in `tests/main.rs` and turn off targets that have no
//! tests. A test file that `main.rs` does not list, or a test in a target that is turned off, would never run.

use toml::{Table, Value};

use super::{Finding, Tree};

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.ending("/Cargo.toml") {
        let (Some(root), Ok(manifest)) = (path.strip_suffix("Cargo.toml"), text.parse::<Table>()) else { continue };
        check_modules(tree, root, &mut findings);
        check_library(tree, root, &manifest, &mut findings);
    }
    findings
}

fn check_modules(tree: &Tree, root: &str, findings: &mut Vec<Finding>) {
    let tests = format!("{root}tests/");
    let Some(main) = tree.text(&format!("{tests}main.rs")) else { return };
    for (path, _) in tree.ending(".rs") {
        let module = path.strip_prefix(&tests).and_then(|file| file.split(['/', '.']).next());
        if let Some(module) = module.filter(|module| *module != "main")
            && !main.lines().any(|line| line == format!("mod {module};"))
        {
            findings.push(Finding::error(path, 0, format!("never runs: add `mod {module};` to {tests}main.rs")));
        }
    }
}

fn check_library(tree: &Tree, root: &str, manifest: &Table, findings: &mut Vec<Finding>) {
    let is_off = |key| manifest.get("lib").and_then(|lib| lib.get(key)).and_then(Value::as_bool) == Some(false);
    let sources = format!("{root}src/");
    for (path, text) in tree.ending(".rs").filter(|(path, _)| path.starts_with(&sources)) {
        for (key, is_present) in [("test", has_unit_test(text)), ("doctest", has_doctest(text))] {
            if is_present && is_off(key) {
                let advice = format!("its tests never run: remove `{key} = false` from {root}Cargo.toml");
                findings.push(Finding::error(path, 0, advice));
            }
        }
    }
}

fn has_unit_test(text: &str) -> bool {
    text.lines().map(str::trim).any(|line| line == "#[test]" || line.starts_with("#[tokio::test"))
}

fn has_doctest(text: &str) -> bool {
    let docs = text.lines().map(str::trim).filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let mut opening_fences = docs.filter_map(|line| line.trim().strip_prefix("```")).step_by(2);
    opening_fences.any(|language| matches!(language, "" | "rust" | "no_run" | "should_panic" | "compile_fail"))
}

//! Documents: links that lead somewhere, formats that are listed, tests that are there, and the README's two commands.

use super::{Finding, Tree};

/// The README's two commands, and the script that runs each. Both files must have the command on a line of its own.
const COMMANDS: [(&str, &str); 2] = [("cargo run -- demo", ".ci/long"), ("cargo test", ".ci/run")];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.ending(".md") {
        for (at, line) in text.lines().enumerate() {
            for target in links(line) {
                if let Some(file) = resolve(path, target)
                    && !exists(tree, &file)
                {
                    findings.push(Finding::error(path, at + 1, format!("a link to {file}, which does not exist")));
                } else if !has_heading(tree, path, target) {
                    findings.push(Finding::error(path, at + 1, format!("a link to {target}, which is not a heading")));
                }
            }
        }
    }
    check_runbooks(tree, &mut findings);
    check_formats(tree, &mut findings);
    check_tests(tree, &mut findings);
    check_commands(tree, &mut findings);
    findings
}

/// The targets of `[text](target)` on a line.
fn links(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next())
}

/// The path from the root that a relative link means; `None` for addresses and places in the same file.
fn resolve(from: &str, target: &str) -> Option<String> {
    let target = target.split('#').next().unwrap_or_default();
    if target.is_empty() || target.contains(':') {
        return None;
    }
    let mut names: Vec<&str> = from.split('/').collect();
    names.pop();
    for name in target.split('/') {
        match name {
            "." | "" => {}
            ".." => {
                names.pop();
            }
            name => names.push(name),
        }
    }
    Some(names.join("/"))
}

/// Whether the `#fragment` of a link to a Markdown file, if there is one, names a heading of that file.
fn has_heading(tree: &Tree, from: &str, target: &str) -> bool {
    let Some((file, fragment)) = target.split_once('#') else { return true };
    let file = if file.is_empty() { Some(from.to_owned()) } else { resolve(from, target) };
    let Some(text) = file.filter(|file| file.ends_with(".md")).and_then(|file| tree.text(&file)) else { return true };
    text.lines().filter(|line| line.starts_with('#')).any(|heading| anchor(heading) == fragment)
}

/// The fragment that GitHub derives from a heading line.
fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
}

fn exists(tree: &Tree, path: &str) -> bool {
    tree.files.iter().any(|(file, _)| file == path || file.strip_prefix(path).is_some_and(|rest| rest.starts_with('/')))
}

/// The pages and headings that health problems name exist.
fn check_runbooks(tree: &Tree, findings: &mut Vec<Finding>) {
    for (path, text) in tree.ending("/health/runbooks.rs") {
        for target in text.split('"').filter(|text| text.starts_with("docs/")) {
            if !(resolve("", target).is_some_and(|file| exists(tree, &file)) && has_heading(tree, "", target)) {
                findings.push(Finding::error(
                    path,
                    0,
                    format!("a health problem names {target}, which does not exist"),
                ));
            }
        }
    }
}

fn check_formats(tree: &Tree, findings: &mut Vec<Finding>) {
    let Some(index) = tree.text("docs/internals/formats.md") else { return };
    for (path, _) in tree.ending(".md") {
        if let Some(name) = path.strip_prefix("docs/internals/formats/")
            && !index.contains(&format!("(formats/{name})"))
        {
            findings.push(Finding::error(path, 0, "docs/internals/formats.md does not list it"));
        }
    }
}

/// In a table whose last column is headed `shown by`, each row names what shows it: tests, as `file::name` or `file.name` (Python), or scripts.
fn check_tests(tree: &Tree, findings: &mut Vec<Finding>) {
    for (path, text) in tree.ending(".md") {
        let mut in_table = false;
        for (at, line) in text.lines().enumerate() {
            let last = line.strip_suffix('|').and_then(|row| row.rsplit('|').next()).map(str::trim);
            in_table = match last {
                Some("shown by") => true,
                Some(_) => in_table,
                None => false,
            };
            let Some(shown_by) = last.filter(|cell| in_table && *cell != "shown by" && *cell != "---") else {
                continue;
            };
            let mut names = shown_by.split('`').skip(1).step_by(2).peekable();
            if names.peek().is_none() {
                findings.push(Finding::error(path, at + 1, "nothing shows this"));
            }
            for name in names.filter(|name| !is_there(tree, name)) {
                findings.push(Finding::error(path, at + 1, format!("there is no test {name}")));
            }
        }
    }
}

fn is_there(tree: &Tree, test: &str) -> bool {
    let (file, definition) = match (test.split_once("::"), test.split_once('.')) {
        (Some((file, name)), _) => (format!("/{file}.rs"), format!("fn {name}() {{")),
        (None, Some((file, name))) if !test.contains('/') => (format!("/{file}.py"), format!("def {name}(")),
        _ => return exists(tree, test),
    };
    tree.ending(&file).any(|(_, text)| text.contains(&definition))
}

fn check_commands(tree: &Tree, findings: &mut Vec<Finding>) {
    for (command, script) in COMMANDS {
        for path in ["README.md", script] {
            let text = tree.text(path).unwrap_or_default();
            if !text.lines().any(|line| line.trim() == command) {
                findings.push(Finding::error(path, 0, format!("has no line that is exactly `{command}`")));
            }
        }
    }
}

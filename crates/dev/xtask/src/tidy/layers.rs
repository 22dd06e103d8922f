//! Imports inside the crates `node` and `catalog` point one way.
//!
//! Every path that starts with `crate` or `super` is resolved to a layer, in `use` items and in code alike. A path that ends outside all
//! layers, such as a re-export in `lib.rs`, is refused because it hides its target. A re-export inside a layer is itself an import of that
//! layer, so it can only lead further down. Inline `#[cfg(test)]` modules are exempt: a unit test may start a whole node.

use super::tokens::{Token, closing, is_word_char, starts_with, tokens};
use super::{Finding, Tree};

pub(super) const NODE_SOURCES: &str = "crates/replica/node/src/";
pub(super) const CATALOG_SOURCES: &str = "crates/cores/catalog/src/";

/// From top to bottom. A layer may use itself and the layers after it.
const NODE_LAYERS: [&str; 30] = [
    "api",
    "export",
    "stopped",
    "jobs",
    "group::raft",
    "group::runtime",
    "group::reconfig",
    "group::repair",
    "group::handle",
    "group::watch",
    "group::write",
    "group::cluster",
    "group::read",
    "group::autopilot",
    "group::inbox",
    "group::transfer",
    "group::ledger",
    "group::duty",
    "group::members",
    "group::readiness",
    "group::state",
    "group::identity",
    "blobs",
    "net",
    "replica",
    "host",
    "metrics",
    "config",
    "error",
    "faults",
];

#[rustfmt::skip]
const CATALOG_LAYERS: &[&str] = &[
    "fuzz", "testing",
    "execute",
    "ops",
    "context",
    // Queries.
    "autopilot", "digest", "groups", "history", "import", "lifecycle", "notify", "replication", "usage", "query",
    "retry", "draft", "empty_ranges",
    // Rules that read no state.
    "condition", "lock", "check", "content", "logic", "zone",
    "rows",
];

/// A module or item, from the crate root.
pub(super) type Path<'a> = Vec<&'a str>;

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = check_crate(tree, NODE_SOURCES, &NODE_LAYERS);
    findings.extend(check_crate(tree, CATALOG_SOURCES, CATALOG_LAYERS));
    findings
}

fn check_crate(tree: &Tree, sources: &str, layers: &[&str]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (file, text) in tree.ending(".rs") {
        let Some(module) = module_of(file, sources) else { continue };
        let Some(own) = layer_of(layers, &module) else {
            if !is_above_layers(layers, &module) {
                let text = "is in no layer: move it into one, or add it to its crate's list in tidy/layers.rs";
                findings.push(Finding::error(file, 0, text));
            }
            continue;
        };
        for (line, path) in references(&tokens(text), &module) {
            let problem = match layer_of(layers, &path) {
                Some(used) if used >= own => continue,
                Some(used) => format!("`{}` may not use `{}`, which is a higher layer", layers[own], layers[used]),
                None => {
                    let path = [&["crate"], &path[..]].concat().join("::");
                    format!("`{path}` names no layer: import the item from the module that defines it")
                }
            };
            findings.push(Finding::error(file, line, problem));
        }
    }
    findings
}

/// The module of a file in the directory `sources`.
pub(super) fn module_of<'a>(file: &'a str, sources: &str) -> Option<Path<'a>> {
    let mut module: Path<'_> = file.strip_prefix(sources)?.strip_suffix(".rs")?.split('/').collect();
    if module == ["lib"] || module.last() == Some(&"mod") {
        module.pop();
    }
    Some(module)
}

fn layer_of(layers: &[&str], path: &[&str]) -> Option<usize> {
    layers.iter().position(|layer| path.starts_with(&layer.split("::").collect::<Vec<_>>()))
}

/// Whether a module only contains layers, as the crate root does. No layer can import what such a module defines.
fn is_above_layers(layers: &[&str], module: &[&str]) -> bool {
    layers.iter().any(|layer| layer.split("::").collect::<Vec<_>>().starts_with(module))
}

/// The paths in a file that can lead out of its module, with their lines.
pub(super) fn references<'a>(tokens: &[Token<'a>], file_module: &[&'a str]) -> Vec<(usize, Path<'a>)> {
    let (mut found, mut module) = (Vec::new(), file_module.to_vec());
    // Where each of the open inline modules ends.
    let mut ends = Vec::new();
    let (mut at, mut is_test) = (0, false);
    while let Some(token) = tokens.get(at) {
        let rest = &tokens[at..];
        if ends.pop_if(|end| *end == at).is_some() {
            module.pop();
        }
        if starts_with(rest, &["#", "[", "cfg", "(", "test", ")", "]"]) {
            is_test = true;
        } else if starts_with(rest, &["pub", "("]) {
            // A visibility imports nothing.
            at = closing(tokens, at + 1);
        } else if token.text == "mod" && rest.get(2).is_some_and(|open| open.text == "{") {
            if is_test {
                at = closing(tokens, at + 2);
            } else {
                module.push(rest[1].text);
                ends.push(closing(tokens, at + 2));
            }
            is_test = false;
        } else if matches!(token.text, "crate" | "super") || starts_with(rest, &["self", "::"]) {
            at = read_tree(tokens, at, module.clone(), &mut found);
            continue;
        } else if matches!(token.text, ";" | "{") {
            is_test = false;
        }
        at += 1;
    }
    found
}

/// Resolves the path or `use` tree at `at` relative to `path`. Returns the index after it.
fn read_tree<'a>(tokens: &[Token<'a>], mut at: usize, mut path: Path<'a>, found: &mut Vec<(usize, Path<'a>)>) -> usize {
    while let Some(token) = tokens.get(at) {
        match token.text {
            "{" => {
                let end = closing(tokens, at);
                at += 1;
                while at < end {
                    at = read_tree(tokens, at, path.clone(), found);
                    // Skips a rename.
                    at += tokens[at..].iter().position(|next| matches!(next.text, "," | "}")).unwrap_or(0) + 1;
                }
                return tokens.len().min(end + 1);
            }
            "crate" => path.clear(),
            "super" => drop(path.pop()),
            word if word != "self" && word.starts_with(is_word_char) => path.push(word),
            _ => {}
        }
        let continues = tokens.get(at + 1).is_some_and(|next| next.text == "::");
        if !continues {
            found.push((token.line, path));
            return at + 1;
        }
        at += 2;
    }
    tokens.len()
}

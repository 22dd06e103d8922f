//! No struct in the crate `node` grows into a bag of everything.

use super::layers::NODE_SOURCES;
use super::tokens::{Token, closing, tokens};
use super::{Finding, Tree};

const FIELDS_MAX: usize = 25;

/// File and name of the structs that may have more: the metrics registry.
const EXEMPT: [(&str, &str); 2] = [("metrics/mod.rs", "Metrics"), ("metrics/mod.rs", "MetricsSnapshot")];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.ending(".rs") {
        let Some(file) = path.strip_prefix(NODE_SOURCES) else { continue };
        let tokens = tokens(text);
        for (at, pair) in tokens.windows(2).enumerate().filter(|(_, pair)| pair[0].text == "struct") {
            let (name, fields) = (pair[1].text, count_fields(&tokens[at..]));
            if fields > FIELDS_MAX && !EXEMPT.contains(&(file, name)) {
                let text = format!("`{name}` has {fields} fields, and the limit is {FIELDS_MAX}: split it into parts");
                findings.push(Finding::error(path, pair[0].line, text));
            }
        }
    }
    findings
}

/// The named fields of the struct that the tokens begin with. Each has one colon outside all inner brackets.
fn count_fields(tokens: &[Token<'_>]) -> usize {
    let Some(open) = tokens.iter().position(|token| matches!(token.text, "{" | ";")) else { return 0 };
    let (mut at, end, mut fields) = (open + 1, closing(tokens, open), 0);
    while at < end {
        match tokens[at].text {
            "(" | "[" | "{" => at = closing(tokens, at),
            ":" => fields += 1,
            _ => {}
        }
        at += 1;
    }
    fields
}

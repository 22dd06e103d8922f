//! The CLI reads responses through the types of `api`. With untyped JSON, a missing field looks like zero or `false`.

use super::{Finding, Tree};

const COMMANDS: &str = "crates/entangle/src/commands/";

/// Methods that look inside a `serde_json::Value`.
const ACCESSORS: [&str; 7] =
    [".pointer(", ".as_array(", ".as_object(", ".as_bool(", ".as_f64(", ".as_i64(", "Value::as_"];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.ending(".rs").filter(|(path, _)| path.starts_with(COMMANDS)) {
        let product = text.lines().take_while(|line| *line != "#[cfg(test)]");
        for (at, _) in product.enumerate().filter(|(_, line)| reads_untyped_json(line)) {
            findings.push(Finding::error(path, at + 1, "reads JSON by name: use a type of the crate `api`"));
        }
    }
    findings
}

/// Assignments such as `report["file"] = ...` build output, and are allowed.
fn reads_untyped_json(line: &str) -> bool {
    let code = line.split("// ").next().unwrap_or(line);
    let reads_index = code.match_indices("[\"").any(|(at, _)| {
        let is_index = code[..at].ends_with(|c: char| c.is_alphanumeric() || matches!(c, '_' | ')' | ']' | '?'));
        let after = code[at..].split_once("\"]").map_or("", |(_, after)| after);
        is_index && !after.starts_with(" = ") && after != " ="
    });
    // Environment variables are looked up with `get` too, but their names are upper case.
    let gets_field = code.split(".get(\"").skip(1).any(|name| name.starts_with(|c: char| c.is_ascii_lowercase()));
    reads_index || gets_field || ACCESSORS.iter().any(|accessor| code.contains(accessor))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(text: &str) -> usize {
        check(&Tree { files: vec![(format!("{COMMANDS}status.rs"), text.to_owned())] }).len()
    }

    #[test]
    fn reading_is_refused_and_building_is_allowed() {
        for line in [
            r#"if status["ready"] == false {"#,
            r#"json["lost"] = fetch()?["lost"].clone();"#,
            r#"status.get("ready")"#,
            "scrub[field].as_bool()",
        ] {
            assert_eq!(findings(line), 1, "{line}");
        }
        for line in [
            r#"json["file"] = json!(path);"#,
            r#"let head = vec!["from", "to"].join(["a"][0]);"#,
            r#"environment.get("ENTANGLE_LOG")"#,
            "#[cfg(test)]\nassert!(report[\"ok\"] == true);",
        ] {
            assert_eq!(findings(line), 0, "{line}");
        }
    }
}

//! Compares the description with the source code, for what a small healthy cluster never sends.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::Value;

use super::description::{Description, in_repository, items};

/// The types of the crate `api` that no native route uses: those of the admin port of a gateway.
const OTHER_TYPES: &str = "gateway.rs";

/// A string literal, with the text before and after it on its line.
pub(super) struct Literal {
    pub(super) before: String,
    pub(super) text: String,
    pub(super) after: String,
}

/// The string literals of the router and its handlers.
pub(super) fn native_literals() -> Vec<Literal> {
    let mut literals = Vec::new();
    for line in code("crates/requests/admin/src/native").iter().flat_map(|text| text.lines()) {
        let pieces: Vec<&str> = line.split('"').collect();
        for at in (1..pieces.len().saturating_sub(1)).step_by(2) {
            let (before, after) = (pieces[..at].join("\""), pieces[at + 1..].join("\""));
            literals.push(Literal { before, text: pieces[at].to_owned(), after });
        }
    }
    literals
}

#[test]
fn every_type_of_the_api_has_a_schema_with_its_fields_and_values() {
    let (description, mut described) = (Description::load(), Vec::new());
    collect_names(&description.document["components"]["schemas"], &mut described);
    let (mut types, mut undescribed) = (0, Vec::new());
    for text in code("crates/requests/api/src") {
        for item in text.split("\n}\n") {
            let Some((name, wanted)) = json_names(item) else { continue };
            types += 1;
            if !described.iter().any(|names| wanted.is_subset(names)) {
                undescribed.push(format!("{name} {wanted:?}"));
            }
        }
    }
    assert!(types > 200, "only {types} types were found");
    assert!(undescribed.is_empty(), "no schema has all the names of these types:\n{}", undescribed.join("\n"));
}

#[test]
fn every_error_code_and_query_parameter_of_the_handlers_is_described() {
    let description = Description::load();
    let (text, operations) = (description.document.to_string(), description.operations());
    let (mut codes, mut parameters) = (BTreeSet::new(), BTreeSet::new());
    for Literal { before, text, .. } in native_literals() {
        let is_code = text.starts_with(char::is_uppercase) && text.chars().all(char::is_alphabetic);
        let is_parameter = ["uri, ", "parameter(", "name == ", "(uri).get("].iter().any(|call| before.ends_with(call));
        if is_code && !text.starts_with("Native") {
            codes.insert(text);
        } else if is_parameter && text.starts_with(char::is_alphabetic) {
            parameters.insert(text);
        }
    }
    assert!(codes.contains("NoSuchDisk") && parameters.contains("heir"), "{codes:?} {parameters:?}");
    codes.retain(|code| !text.contains(&format!("`{code}`")));
    parameters.retain(|name| !operations.iter().any(|operation| operation.has_parameter("query", name)));
    assert!(codes.is_empty() && parameters.is_empty(), "not described: {codes:?} {parameters:?}");
}

/// The Rust files below a directory, without their tests.
fn code(directory: &str) -> Vec<String> {
    let mut paths = testkit::disk::files(&in_repository(directory));
    paths.retain(|path| !path.ends_with(OTHER_TYPES) && !path.ends_with("tests.rs"));
    let read = |path: PathBuf| std::fs::read_to_string(path).unwrap().split("#[cfg(test)]").next().unwrap().to_owned();
    paths.into_iter().map(read).collect()
}

/// The name of a struct, an enum or an `open_enum!`, with its fields or values in JSON. `None` for other items.
fn json_names(item: &str) -> Option<(&str, BTreeSet<String>)> {
    let lines: Vec<&str> = item.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    if let Some(at) = lines.iter().position(|line| *line == "open_enum! {") {
        let values = lines[at..].iter().filter_map(|line| line.split('"').nth(1));
        return Some((lines[at + 1].trim(), values.map(str::to_owned).collect()));
    }
    let at = lines.iter().position(|line| line.starts_with("pub struct") || line.starts_with("pub enum"))?;
    let (attributes, mut names) = (lines[..at].concat(), BTreeSet::new());
    if !attributes.contains("Serialize, Deserialize)") || attributes.contains("try_from") || !lines[at].ends_with('{') {
        return None;
    }
    for pair in lines[at..].windows(2) {
        let Some(member) = pair[1].strip_prefix("    ") else { continue };
        let member = member.trim_start_matches("pub ").trim_start_matches("r#");
        let name: String = member.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
        if !name.is_empty() && !pair[0].contains("flatten") && !pair[0].contains("untagged") {
            names.insert(snake_case(&name));
        }
    }
    Some((lines[at], names))
}

fn snake_case(name: &str) -> String {
    let letter = |(at, c): (usize, char)| if at > 0 && c.is_uppercase() { format!("_{c}") } else { c.to_string() };
    name.char_indices().map(letter).collect::<String>().to_lowercase()
}

/// Collects the fields of each object and the values of each enumeration.
fn collect_names(value: &Value, sets: &mut Vec<BTreeSet<String>>) {
    sets.extend(value["properties"].as_object().map(|fields| fields.keys().cloned().collect::<BTreeSet<_>>()));
    if value["enum"].is_array() {
        sets.push(items(&value["enum"]).iter().filter_map(Value::as_str).map(str::to_owned).collect());
    }
    for part in items(value).iter().chain(value.as_object().into_iter().flat_map(|fields| fields.values())) {
        collect_names(part, sets);
    }
}

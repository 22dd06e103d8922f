//! What a document of formats says of bytes: tests compare it with what the code makes.

use std::collections::BTreeMap;

/// Name and hex of every line in a block fenced as `vectors`. Indented lines continue the line before.
pub(crate) fn vectors(document: &str) -> BTreeMap<String, String> {
    let mut vectors = BTreeMap::new();
    let mut inside = false;
    let mut last = String::new();
    for line in document.lines() {
        if line.starts_with("```") {
            inside = line == "```vectors";
        } else if inside && line.starts_with(' ') {
            let value: &mut String = vectors.get_mut(&last).expect("a continued line follows a vector");
            value.push_str(&line.replace(' ', ""));
        } else if inside {
            let (name, value) = line.split_once("  ").expect("two blanks between name and value");
            name.clone_into(&mut last);
            assert!(vectors.insert(last.clone(), value.replace(' ', "")).is_none(), "{name} stands there twice");
        }
    }
    vectors
}

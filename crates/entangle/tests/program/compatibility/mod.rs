//! This build opens what each release stored, and keeps their commands, flags, metrics and JSON fields.
//!
//! `tests/releases/README.md` describes the data.

mod groups;
mod sites;
mod stored;
mod surface;

use std::path::{Path, PathBuf};

use serde_json::Value;

/// The releases in `tests/releases`.
const VERSIONS: [&str; 5] = ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0"];

/// A file of a release. Cargo runs tests in the crate's directory.
fn release_file(version: &str, name: &str) -> PathBuf {
    Path::new("../../tests/releases").join(version).join(name)
}

fn release_json(version: &str, name: &str) -> Value {
    serde_json::from_slice(&std::fs::read(release_file(version, name)).unwrap()).unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}"))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().filter(|list| !list.is_empty()).unwrap_or_else(|| panic!("not a list with items: {value}"))
}

//! The licences and notices of the third-party crates that the binary links, as one text.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::Value;

use super::system::{at, files, output};
use super::{Error, cargo};

const HEADER: &str = "\
Third-party licences

The entangle binary contains the Rust standard library (MIT OR Apache-2.0) and
the crates below. The source of each crate is at
https://crates.io/crates/NAME/VERSION. The list is followed by the licence files
and notices that the crates ship. For a crate that ships none, the standard text
of its licence applies, with its authors as the copyright holders.
";

/// How the names of licence files begin, in lower case.
const PREFIXES: [&str; 6] = ["license", "licence", "unlicense", "copying", "copyright", "notice"];

/// Collects the text from Cargo's copies of the crates. Cargo downloads those that it lacks.
pub(super) fn collect(workspace: &Path) -> Result<String, Error> {
    // `cargo metadata` unifies features over the whole workspace, so only `cargo tree` knows what the binary links.
    let tree =
        ["tree", "--locked", "--package=entangle", "--edges=normal,no-proc-macro", "--prefix=none", "--color=never"];
    let tree = output(cargo(workspace).args(tree))?;
    let metadata = ["metadata", "--locked", "--format-version=1", "--filter-platform=host-tuple"];
    let metadata: Value = serde_json::from_str(&output(cargo(workspace).args(metadata))?).map_err(Error::Metadata)?;
    render(&tree, &metadata)
}

fn render(tree: &str, metadata: &Value) -> Result<String, Error> {
    let packages = metadata["packages"].as_array().map(Vec::as_slice).unwrap_or_default();
    let linked: BTreeSet<(&str, &str)> = tree.lines().filter_map(name_and_version).collect();
    let mut document = HEADER.to_owned();
    // Many crates ship the same text, which is printed once.
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, version) in linked {
        let unknown = || Error::Licence(format!("{name} {version}"));
        let package =
            packages.iter().find(|found| found["name"] == name && found["version"] == version).ok_or_else(unknown)?;
        // Crates of this workspace have no source.
        if package["source"].is_null() {
            continue;
        }
        let licence = package["license"].as_str().ok_or_else(unknown)?;
        document.push_str(&format!("\n{name} {version}: {licence}\n"));
        let authors = package["authors"].as_array().into_iter().flatten();
        for credit in authors.chain([&package["repository"]]).filter_map(Value::as_str) {
            document.push_str(&format!("  {credit}\n"));
        }

        // Subdirectories hold the licences of bundled C libraries and data.
        let manifest = package["manifest_path"].as_str().map(Path::new);
        let directory = manifest.and_then(Path::parent).ok_or_else(unknown)?;
        for file in files(directory)?.into_iter().filter(|file| is_licence(file)) {
            let path = directory.join(&file);
            let bytes = fs::read(&path).map_err(at(&path))?;
            let text = String::from_utf8_lossy(&bytes).trim_end().to_owned();
            texts.entry(text).or_default().push(format!("{name} {version}: {}", file.display()));
        }
    }
    let mut sections: Vec<(String, String)> = texts.into_iter().map(|(text, users)| (users.join("\n"), text)).collect();
    sections.sort();
    let rule = "=".repeat(80);
    for (users, text) in sections {
        document.push_str(&format!("\n{rule}\n{users}\n{rule}\n\n{text}\n"));
    }
    Ok(document)
}

/// Reads a line of `cargo tree`, such as `bytes v1.2.3 (*)`.
fn name_and_version(line: &str) -> Option<(&str, &str)> {
    let mut words = line.split_whitespace();
    Some((words.next()?, words.next()?.strip_prefix('v')?))
}

/// Whether the file, or a directory above it such as `LICENSES`, is named like a licence.
fn is_licence(file: &Path) -> bool {
    let path = file.to_string_lossy().to_lowercase();
    !path.ends_with(".rs") && path.split('/').any(|name| PREFIXES.iter().any(|prefix| name.starts_with(prefix)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::dist::system::write;

    #[test]
    fn linked_crates_are_listed_with_each_text_once() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("a/LICENSE-MIT", "shared text"),
            ("a/vendor/NOTICE", "bundled notice"),
            ("a/src/license.rs", "fn code() {}"),
            ("b/COPYING", "shared text"),
        ] {
            write(&root.path().join(file), text).unwrap();
        }
        let package = |name: &str, source: Option<&str>| {
            let manifest = root.path().join(name).join("Cargo.toml").display().to_string();
            json!({ "name": name, "version": "1.0.0", "source": source, "license": "MIT", "manifest_path": manifest })
        };
        let registry = Some("registry");
        let packages = [package("own", None), package("a", registry), package("b", registry), package("dev", registry)];
        let metadata = json!({ "packages": packages });

        let text = render("own v1.0.0 (here)\nb v1.0.0\na v1.0.0\nb v1.0.0 (*)\n", &metadata).unwrap();
        for once in ["a 1.0.0: MIT", "b 1.0.0: MIT", "b 1.0.0: COPYING", "shared text", "bundled notice"] {
            assert_eq!(text.matches(once).count(), 1, "{once}: {text}");
        }
        for absent in ["own 1.0.0", "dev 1.0.0", "fn code"] {
            assert!(!text.contains(absent), "{absent}: {text}");
        }
        assert!(matches!(render("c v1.0.0\n", &metadata), Err(Error::Licence(_))));
    }
}

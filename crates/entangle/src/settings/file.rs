//! The configuration file: TOML whose keys are those of the settings table. With `[members]`, it is a cluster file.

use std::path::Path;

use toml::{Table, Value};

use super::cluster_file::{self, ClusterFile};
use super::{Layer, TABLE, nearest};
use crate::exit::Failure;

/// What a configuration file describes.
#[derive(Debug)]
pub(super) enum Content {
    Node(Layer),
    Cluster(Box<ClusterFile>),
}

/// Reads a file; refuses a key that nobody knows, by name.
pub(super) fn read(path: &Path) -> Result<Content, Failure> {
    let text = files::read_text(path).map_err(|error| {
        Failure::usage(format!(
            "{}: {error}; name the configuration file with --config, or leave --config out",
            path.display()
        ))
    })?;
    // In a value, a replaced byte would silently change a path.
    let is_garbled = |line: &str| line.contains(char::REPLACEMENT_CHARACTER) && !line.trim_start().starts_with('#');
    if let Some(line) = text.lines().position(is_garbled) {
        return Err(Failure::usage(format!(
            "{}, line {}: invalid text; save the file as UTF-8",
            path.display(),
            line + 1
        )));
    }
    parse(&text, path)
}

pub(super) fn parse(text: &str, path: &Path) -> Result<Content, Failure> {
    let table: Table = text.parse().map_err(|error: toml::de::Error| {
        let line = error.span().map_or(1, |span| text[..span.start.min(text.len())].lines().count().max(1));
        Failure::usage(format!("{}, line {line}: {}; correct it", path.display(), error.message()))
    })?;
    if table.contains_key(cluster_file::MEMBERS) {
        return ClusterFile::parse(text, table, path).map(|file| Content::Cluster(Box::new(file)));
    }
    // The keys `endpoint`, `tls` and `backup` would otherwise hide a misspelt `[members]`.
    if let Some(key) = cluster_file::KEYS.into_iter().find(|key| table.contains_key(*key)) {
        return Err(Failure::usage(format!(
            "{}: the key {key} belongs in a cluster file, but there is no table [members]; add the table, or remove the key",
            path.display()
        )));
    }
    settings_of(&table, None, path).map(Content::Node)
}

/// The settings in a whole file, or in the table of one `member`.
pub(super) fn settings_of(table: &Table, member: Option<&str>, path: &Path) -> Result<Layer, Failure> {
    let mut layer = Layer::new();
    flatten("", table, (member, path), &mut layer)?;
    Ok(layer)
}

fn flatten(prefix: &str, table: &Table, place: (Option<&str>, &Path), layer: &mut Layer) -> Result<(), Failure> {
    let (member, path) = place;
    for (name, value) in table {
        let key = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
        let row = TABLE.iter().find(|row| row.key == key);
        let is_section = TABLE.iter().any(|row| row.key.starts_with(&format!("{key}.")));
        match (row, value) {
            (Some(row), value) => {
                let text = text_of(value).ok_or_else(|| {
                    Failure::usage(format!("{key} in {}: a {} is not expected here", path.display(), value.type_str()))
                })?;
                layer.insert(row.key, text);
            }
            (None, Value::Table(inner)) if is_section => flatten(&key, inner, place, layer)?,
            (None, _) => return Err(unknown(&key, member, path)),
        }
    }
    Ok(())
}

fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Boolean(truth) => Some(truth.to_string()),
        Value::Array(items) => items
            .iter()
            .map(|item| item.as_str().map(str::to_owned))
            .collect::<Option<Vec<_>>>()
            .map(|items| items.join(",")),
        _ => None,
    }
}

fn unknown(key: &str, member: Option<&str>, path: &Path) -> Failure {
    let others: &[&str] = if member.is_some() { &[cluster_file::ADDRESS] } else { &cluster_file::KEYS };
    let advice = match nearest(key, TABLE.iter().map(|row| row.key).chain(others.iter().copied())) {
        Some(meant) => format!("did you mean {meant}?"),
        None => "remove it; `entangle serve --help` lists the settings".to_owned(),
    };
    let owner = member.map(|member| format!(" of {member}")).unwrap_or_default();
    Failure::usage(format!("{}: the key {key}{owner} is unknown; {advice}", path.display()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn read_text(text: &str) -> Result<Layer, Failure> {
        match parse(text, Path::new("entangle.toml"))? {
            Content::Node(layer) => Ok(layer),
            Content::Cluster(file) => panic!("{file:?}"),
        }
    }

    #[test]
    fn sections_lists_numbers_and_truths() {
        let text = "data = \"/srv\"\n[s3]\nlisten = \"x:1\"\ndomains = [\"a.b\", \"c.d\"]\n[ledger]\npublic = true\n[disk]\nreserve = 7\n";
        let layer = read_text(text).unwrap();
        let found: Vec<(&str, &str)> = layer.iter().map(|(key, text)| (*key, text.as_str())).collect();
        let expected = [
            ("data", "/srv"),
            ("disk.reserve", "7"),
            ("ledger.public", "true"),
            ("s3.domains", "a.b,c.d"),
            ("s3.listen", "x:1"),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn unknown_keys_are_refused_by_name() {
        let cases = [
            ("dta = \"x\"", "the key dta is unknown; did you mean data?"),
            ("[s3]\nlissten = \"x\"", "the key s3.lissten is unknown; did you mean s3.listen?"),
            ("[s4]\nlisten = \"x\"", "the key s4 is unknown"),
            ("[s3.listen]\nx = 1", "s3.listen in entangle.toml: a table is not expected here"),
            ("s3 = \"127.0.0.1:9000\"", "the key s3 is unknown"),
            ("[ledger]\npublic = 1.5", "ledger.public in entangle.toml: a float is not expected here"),
        ];
        for (text, sentence) in cases {
            let refused = read_text(text).unwrap_err();
            assert!(refused.sentence.contains(sentence), "{text}: {refused}");
        }
    }

    #[test]
    fn what_is_no_toml_is_refused_with_its_line() {
        let refused = read_text("data = \"x\"\nkeys = = \n").unwrap_err();
        assert!(refused.sentence.starts_with("entangle.toml, line 2: "), "{refused}");
        assert!(!refused.sentence.contains('\n'), "{refused}");
    }
}

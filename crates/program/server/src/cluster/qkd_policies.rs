//! This node's copy of the cluster's QKD policies (`docs/internals/formats/keys.md`). Links need them before the replicated state is open.

use std::io::ErrorKind;
use std::path::Path;

use mesh::links::keying::{ClusterPolicies, Policy};
use toml::Value;
use types::ReplicaId;
use types::command::QkdScope;

use super::record::{FORMAT, table_of, write_privately};
use super::{ClusterError, FormatError};

const FILE: &str = "qkd.toml";
/// The key of the policy for all links.
const ALL: &str = "all";

/// Without the file there are no policies.
pub(super) fn read(keys: &Path) -> Result<ClusterPolicies, ClusterError> {
    let path = keys.join(FILE);
    match files::read_text(&path) {
        Ok(text) => parse(&text).map_err(|error| ClusterError::Record(path, error)),
        Err(missing) if missing.kind() == ErrorKind::NotFound => Ok(ClusterPolicies::new()),
        Err(error) => Err(ClusterError::Read(path, error)),
    }
}

pub(super) fn write(keys: &Path, policies: &ClusterPolicies) -> Result<(), ClusterError> {
    let mut lines =
        vec![format!("# Written by Entangle. Change it with `entangle mesh qkd`.\nformat = {FORMAT}\n[links]\n")];
    lines.extend(policies.iter().map(|(scope, policy)| {
        let key = scope.map_or(ALL.to_owned(), |(low, high)| format!("{}-{}", low.0, high.0));
        format!("{key} = \"{}\"\n", policy.name())
    }));
    write_privately(&keys.join(FILE), &lines.concat())
}

fn parse(text: &str) -> Result<ClusterPolicies, FormatError> {
    let table = table_of(text)?;
    let links = table.get("links").and_then(Value::as_table).ok_or(FormatError::Missing("links"))?;
    let rules = links.iter().map(|(key, policy)| Some((scope(key)?, Policy::named(policy.as_str()?)?)));
    rules.collect::<Option<_>>().ok_or(FormatError::Text("links"))
}

fn scope(key: &str) -> Option<QkdScope> {
    if key == ALL {
        return Some(None);
    }
    let (low, high) = key.split_once('-')?;
    Some(Some((ReplicaId(low.parse().ok()?), ReplicaId(high.parse().ok()?))))
}

//! Rights of keys and roles: from flags to requests, and from responses to text.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use api::identity::{NewRights, Rights};
use serde::Deserialize;
use serde_json::Value;
use types::limits::IDENTITY_DOCUMENT_LEN_MAX;

use crate::bucket_path;
use crate::cli::RightsArgs;
use crate::console::{Console, escaped};
use crate::exit::Failure;
use crate::remote::Remote;

/// A bucket whose group is down must not hold up the output.
const BUCKET_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The rights that the flags give; `None` without any.
pub(super) fn of_flags(args: &RightsArgs) -> Result<Option<NewRights>, Failure> {
    let policy = args.policy.as_deref().map(|path| read_document("policy", path)).transpose()?;
    let has_any = args.admin || args.monitor || !args.allow.is_empty() || policy.is_some();
    let allow = args.allow.iter().map(String::as_str).map(with_scheme).collect();
    Ok(has_any.then_some(NewRights { admin: args.admin, monitor: args.monitor, allow, policy }))
}

/// A grant may be given before its bucket is created, so a name that is probably misspelt is only a warning.
pub(super) async fn warn_of_missing_buckets(remote: &Remote, args: &RightsArgs, console: Console) {
    let paths = args.allow.iter().filter_map(|grant| bucket_path::split(grant.split_once(':')?.1).ok());
    let buckets: BTreeSet<&str> = paths.map(|(bucket, _)| bucket).collect();
    for bucket in buckets {
        let lookup = tokio::time::timeout(BUCKET_LOOKUP_TIMEOUT, remote.expect_bucket(bucket));
        if matches!(lookup.await, Ok(Err(_))) {
            console.remark(&format!("warning: there is no bucket {bucket:?}; the grant applies once it is created"));
        }
    }
}

/// New rights replace all old ones. Without its policy a key or role may do more than before, because the denials go with it.
pub(super) fn warn_of_dropped_policy(before: Option<&Rights>, new: Option<&NewRights>, console: Console) {
    let is_dropped = new.is_some_and(|new| new.policy.is_none());
    let Some(policy) = before.and_then(|before| before.policy.as_deref()).filter(|_| is_dropped) else { return };
    let denies = serde_json::from_str::<Policy>(policy).is_ok_and(|policy| match policy.statement {
        Statements::One(statement) => statement.denies(),
        Statements::Many(statements) => statements.iter().any(Statement::denies),
    });
    let policy = serde_json::from_str::<Value>(policy).unwrap_or_default();
    let effect = if denies { ", so its Deny statements no longer apply" } else { "" };
    console.remark(&format!(
        "warning: the new rights have removed the policy{effect}; to keep it, repeat the command with --policy FILE. It was: {policy}"
    ));
}

/// As much of a policy as shows whether it denies anything.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Policy {
    statement: Statements,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Statements {
    Many(Vec<Statement>),
    One(Statement),
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Statement {
    effect: String,
}

impl Statement {
    fn denies(&self) -> bool {
        self.effect == "Deny"
    }
}

/// Turns `LEVEL:BUCKET` into `LEVEL:s3://BUCKET`. The node explains what is wrong with any other text.
fn with_scheme(grant: &str) -> String {
    let parts = grant.split_once(':').and_then(|(level, rest)| Some((level, bucket_path::path(rest).ok()?)));
    match parts {
        Some((level, path)) => format!("{level}:s3://{path}"),
        None => grant.to_owned(),
    }
}

/// Reads the policy or the certificates that a flag names.
pub(super) fn read_document(flag: &str, path: &Path) -> Result<String, Failure> {
    let wrong = |reason: &dyn std::fmt::Display| Failure::usage(format!("--{flag}: {}: {reason}", path.display()));
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).map_err(|error| wrong(&error))?;
    file.take(IDENTITY_DOCUMENT_LEN_MAX as u64 + 1).read_to_end(&mut bytes).map_err(|error| wrong(&error))?;
    if bytes.len() > IDENTITY_DOCUMENT_LEN_MAX {
        return Err(wrong(&format_args!("the file is longer than {IDENTITY_DOCUMENT_LEN_MAX} bytes")));
    }
    let text = String::from_utf8(bytes).map_err(|_| wrong(&"the file is not UTF-8"))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Rows for `columns`. A node of an older build sends no rights: all its keys are administrators.
pub(super) fn rows(rights: Option<&Rights>) -> Vec<(&'static str, String)> {
    let mut rows = granted_rows(rights);
    let warnings = rights.into_iter().flat_map(|rights| &rights.policy_warnings);
    rows.extend(warnings.map(|warning| ("warning", escaped(warning))));
    rows
}

fn granted_rows(rights: Option<&Rights>) -> Vec<(&'static str, String)> {
    let Some(rights) = rights.filter(|rights| !rights.admin) else {
        return vec![("rights", "administrator: all buckets, keys and cluster settings".to_owned())];
    };
    let mut rows = Vec::new();
    if rights.monitor {
        rows.push(("rights", "monitor: reads the cluster's status and configuration".to_owned()));
    }
    rows.extend(rights.allow.iter().map(|grant| ("allow", escaped(grant))));
    if let Some(policy) = &rights.policy {
        rows.push(("policy", serde_json::from_str::<Value>(policy).unwrap_or_default().to_string()));
    }
    if rows.is_empty() {
        rows.push(("rights", "only what bucket policies allow".to_owned()));
    }
    rows
}

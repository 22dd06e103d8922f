//! The route `log`: ledger entries by bucket, principal and time.

use serde::{Deserialize, Serialize};

/// The query of `GET log`. An entry must match every filter that is set.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogQuery {
    /// The bucket.
    pub bucket: Option<String>,
    /// A prefix of keys.
    pub prefix: Option<String>,
    /// The access key or role session that made the request.
    pub principal: Option<String>,
    /// The earliest time.
    pub since_ms: Option<u64>,
    /// The latest time.
    pub until_ms: Option<u64>,
    /// The index at which the search starts.
    pub from: u64,
    /// The most entries to return; the node also has a limit.
    pub limit: Option<u64>,
}

/// The response of `GET log`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LogPage {
    /// The matching entries, oldest first.
    pub entries: Vec<LogEntry>,
    /// The index at which to continue; `null` at the end of the ledger.
    #[serde(deserialize_with = "Option::deserialize")]
    pub next: Option<u64>,
}

/// An entry of the ledger.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LogEntry {
    /// Its position.
    pub index: u64,
    /// Its order key, in hex.
    pub order: String,
    /// When it was ordered.
    pub time_ms: u64,
    /// The kind of command, such as `put` or `bucket-create`.
    pub kind: String,
    /// For a change to the history of a bucket: which one, such as `rollback` or `snapshot-delete`. Added in 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// The snapshot or time that the action names. Added in 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub point: Option<String>,
    /// Whether the command took effect.
    pub outcome: LogOutcome,
    /// Who made the request; empty for the cluster itself.
    pub principal: String,
    /// The bucket; empty if the command has none.
    pub bucket: String,
    /// The object key, or the name of what the command changed.
    pub key: String,
    /// The object's length.
    pub length: Option<u64>,
    /// The object's ETag.
    pub etag: Option<String>,
    /// Why the command was refused.
    pub refusal: Option<String>,
    /// Present if an import made the change. Added in 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub import: Option<LogImport>,
}

/// The version in the source of an import.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LogImport {
    /// Its version ID, which may be `null`.
    pub source_version_id: String,
    /// Its `Last-Modified`, as the importer stated it.
    pub modified_ms: u64,
}

open_enum! {
    /// Whether a command took effect.
    LogOutcome {
        /// It took effect.
        Applied = "applied",
        /// A condition did not hold.
        PreconditionFailed = "precondition-failed",
        /// It was refused for another reason.
        Refused = "refused",
        /// It repeated an earlier request.
        Replayed = "replayed",
    }
}

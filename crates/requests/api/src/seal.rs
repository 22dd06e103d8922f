//! The route `seal`: the seal of one node's keys directory. Since 0.5.0.

use serde::{Deserialize, Serialize};

/// The response of every method.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Seal {
    /// The responding node.
    pub replica: u32,
    /// Whether the directory has a seal, with or without a problem.
    pub sealed: bool,
    /// `plain`, `sealed`, `incomplete`, `blocked` or `recovery`.
    pub state: String,
    /// The kind of the node's key service.
    pub service: Option<String>,
    /// The name of the key in that service.
    pub key: Option<String>,
    /// The public recovery key.
    pub recovery: Option<String>,
    /// The secret files that the current seal does not cover.
    pub plain_files: Vec<String>,
    /// The nodes of its group that are not members, and whose keys a rotation has replaced.
    pub locked_out: Vec<u32>,
    /// What is wrong, and what to do.
    pub problem: Option<String>,
}

/// The body of `POST seal`. An absent value is that of the node's settings, or else of its current seal.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SealKeys {
    /// The name of a key in the node's key service.
    pub key: Option<String>,
    /// The public recovery key.
    pub recovery: Option<String>,
}

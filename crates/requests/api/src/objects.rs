//! The routes `watch`, `outcome` and `erasures`.

use serde::{Deserialize, Serialize};

/// The data of an event of `GET watch`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// What happened.
    pub kind: ChangeKind,
    /// The object's bucket.
    pub bucket: String,
    /// The object's key.
    pub key: String,
    /// The version that was written, changed or removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_id: Option<String>,
    /// The order key of the change, in hex.
    pub order: String,
    /// When the change was ordered.
    pub time_ms: u64,
    /// The ETag of a new version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
    /// The length of a new version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub length: Option<u64>,
    /// The attribute that changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attribute: Option<String>,
    /// After a removal, the version that is current; `null` if the key has no object.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::present")]
    pub left: Option<Option<String>>,
    /// Whether the removed version was a delete marker.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub marker: bool,
    /// The order key of the key's previous change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<String>,
    /// Who made the request; absent for the cluster itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
}

open_enum! {
    /// What happened to an object.
    ChangeKind {
        /// A key without an object was written.
        Create = "create",
        /// A key with an object was written.
        Overwrite = "overwrite",
        /// The object was deleted.
        Delete = "delete",
        /// A delete marker was added.
        DeleteMarker = "delete-marker",
        /// One version was removed.
        Remove = "remove",
        /// An attribute of a version changed.
        Attributes = "attributes",
    }
}

/// The response of `GET outcome`: what became of a request whose response was lost.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RequestOutcome {
    /// Whether the request was executed.
    pub state: RequestState,
    /// For `unknown`: nothing was executed under this ID since then, and older requests are forgotten.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// The HTTP status of the lost response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// Its error code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// Its error message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The order key of the request, in hex.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<String>,
    /// The ETag of the version that it wrote.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
    /// The version that it wrote or removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_id: Option<String>,
}

open_enum! {
    /// Whether a request was executed.
    RequestState {
        /// It was executed.
        Done = "done",
        /// The node remembers no request with this ID.
        Unknown = "unknown",
    }
}

/// The body of `POST erasures`: an object to erase, with all its versions and its details in the ledger.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Erase {
    /// Its bucket.
    pub bucket: String,
    /// Its key.
    pub key: String,
}

/// The response of `POST erasures` and `GET erasures/ORDER`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Erasure {
    /// The order key that names the erasure, in hex.
    pub erasure: String,
    /// Whether nothing readable is left at any member.
    pub r#final: bool,
    /// The ledger entries that referred to the object, once they are found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entries: Option<u64>,
    /// The progress of each member.
    pub members: Vec<ErasureProgress>,
    /// In the response of `POST erasures`: the erasures in other groups whose ledgers can name the object. Each has its own
    /// progress, and all must become final. Since 0.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub others: Option<Vec<String>>,
    /// In the response of `POST erasures`: the forks of the bucket that still have an object of their own under the key. Since 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forks: Option<Vec<String>>,
}

/// The progress of an erasure at one member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ErasureProgress {
    /// The member.
    pub replica: u32,
    /// Whether it has finished.
    pub done: bool,
    /// Why it has not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
}

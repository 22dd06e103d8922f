//! The archive that `mc admin cluster iam export` writes.

use std::collections::BTreeMap;
use std::io::{Cursor, Read as _};

use api::Secret;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use zip::ZipArchive;
use zip::result::ZipError;

/// Bytes of one file of the archive, unpacked.
const FILE_LEN_MAX: u64 = 64 << 20;
/// The estimated memory of all parsed files. JSON can take a hundred times its length.
const PARSED_LEN_MAX: usize = 384 << 20;

/// MinIO's users, groups, service accounts and policies.
#[derive(Default)]
pub struct Export {
    pub(super) policies: BTreeMap<String, Value>,
    pub(super) users: BTreeMap<String, User>,
    pub(super) groups: BTreeMap<String, Group>,
    pub(super) service_accounts: BTreeMap<String, ServiceAccount>,
    pub(super) user_policies: BTreeMap<String, Attached>,
    pub(super) group_policies: BTreeMap<String, Attached>,
    /// The policies of users who sign in through LDAP.
    pub(super) external_policies: BTreeMap<String, Attached>,
    /// The name of MinIO's root user, if it is known.
    pub(super) root: Option<String>,
}

/// Why an export cannot be read. No message quotes the file, which holds secrets.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The archive is damaged, or is no archive.
    #[error("expected the zip file that `mc admin cluster iam export` writes: {0}")]
    Archive(#[from] ZipError),
    /// One of its files is missing or cannot be used.
    #[error("{name} {problem}; expected the zip file that `mc admin cluster iam export` writes")]
    File {
        /// The file's name in the archive.
        name: String,
        /// What is wrong with it.
        problem: String,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct User {
    pub(super) secret_key: Secret,
    pub(super) status: String,
}

#[derive(Deserialize)]
pub(super) struct Group {
    pub(super) status: String,
    pub(super) members: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ServiceAccount {
    pub(super) parent: String,
    pub(super) secret_key: Secret,
    pub(super) status: String,
    pub(super) groups: Option<Vec<String>>,
    pub(super) claims: Option<BTreeMap<String, Value>>,
    pub(super) session_policy: Option<Value>,
    pub(super) name: Option<String>,
    pub(super) expiration: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Attached {
    /// Names, separated by commas.
    pub(super) policy: String,
}

impl Export {
    /// Reads an archive. It does not name MinIO's root user, but `source_access_key` is that name if it is no other identity's.
    pub fn parse(zip: &[u8], source_access_key: Option<&str>) -> Result<Self, ExportError> {
        let archive = &mut ZipArchive::new(Cursor::new(zip))?;
        let budget = &mut { PARSED_LEN_MAX };
        // Every file is required: without that of the groups, for example, their denials would be lost.
        let mut export = Self {
            policies: read(archive, "policies", budget)?,
            users: read(archive, "users", budget)?,
            groups: read(archive, "groups", budget)?,
            service_accounts: read(archive, "svcaccts", budget)?,
            user_policies: read(archive, "user_mappings", budget)?,
            group_policies: read(archive, "group_mappings", budget)?,
            external_policies: read(archive, "stsuser_mappings", budget)?,
            root: None,
        };
        let is_root = |key: &&str| !export.users.contains_key(*key) && !export.service_accounts.contains_key(*key);
        export.root = source_access_key.filter(is_root).map(str::to_owned);
        Ok(export)
    }
}

fn read<T: DeserializeOwned + Default>(
    archive: &mut ZipArchive<Cursor<&[u8]>>,
    stem: &str,
    budget: &mut usize,
) -> Result<T, ExportError> {
    let name = format!("iam-assets/{stem}.json");
    let wrong = |problem: String| ExportError::File { name: name.clone(), problem };
    let mut bytes = Vec::new();
    let file = archive.by_name(&name).map_err(|error| wrong(format!("cannot be opened ({error})")))?;
    file.take(FILE_LEN_MAX + 1).read_to_end(&mut bytes).map_err(|error| wrong(format!("is damaged ({error})")))?;
    if bytes.len() as u64 > FILE_LEN_MAX {
        return Err(wrong(format!("is larger than {} MiB", FILE_LEN_MAX >> 20)));
    }
    *budget = budget.checked_sub(parsed_len(&bytes)).ok_or_else(|| {
        wrong(format!("has too many entries: the export would take more than {} MiB of memory", PARSED_LEN_MAX >> 20))
    })?;
    let json = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
    let parsed: Result<Option<T>, _> = serde_json::from_slice(json);
    parsed
        .map(Option::unwrap_or_default)
        .map_err(|error| wrong(format!("has unexpected content at line {}, column {}", error.line(), error.column())))
}

/// An upper estimate. Each map and list allocates space for several entries at once.
fn parsed_len(json: &[u8]) -> usize {
    let cost = |byte: &u8| match byte {
        b'{' => 704,
        b'[' => 160,
        b',' | b':' => 96,
        _ => 1,
    };
    json.iter().map(cost).fold(0, usize::saturating_add)
}

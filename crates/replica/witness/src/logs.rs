//! The logs that a witness knows: the policies that lie in its folder, whose `log` lines name their origins and keys.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use ledger::Policy;
use ledger::policy::{CheckError, POLICY_LEN_MAX};
use types::limits::WITNESS_LOGS_MAX;

use crate::folder::{FolderError, io_error};
use crate::refusal::Refusal;

/// Policies by the origin of their logs.
#[derive(Default)]
pub(crate) struct Logs {
    policies: BTreeMap<String, Vec<Arc<Policy>>>,
    files: Vec<Seen>,
}

/// A file as it was when it was read: name, length, time of the last change.
type Seen = (std::ffi::OsString, u64, Option<SystemTime>);

impl Logs {
    /// Reads the folder, unless it is as it was when `last` was read: then `None`.
    pub(crate) fn read(folder: &Path, last: Option<&Self>) -> Result<Option<Self>, FolderError> {
        let io = |source| io_error(folder, source);
        let mut files = Vec::new();
        for entry in fs::read_dir(folder).map_err(io)? {
            let entry = entry.map_err(io)?;
            let about = fs::metadata(entry.path()).map_err(io)?;
            // Editors and copies under way leave such names.
            let name = entry.file_name();
            let is_hidden = name.as_encoded_bytes().starts_with(b".") || name.as_encoded_bytes().ends_with(b".partial");
            if about.is_file() && !is_hidden {
                files.push((name, about.len(), about.modified().ok()));
            }
            if files.len() > WITNESS_LOGS_MAX {
                return Err(FolderError::TooMany { path: folder.to_owned(), max: WITNESS_LOGS_MAX });
            }
        }
        files.sort_unstable();
        if last.is_some_and(|last| last.files == files) {
            return Ok(None);
        }
        let mut policies: BTreeMap<String, Vec<Arc<Policy>>> = BTreeMap::new();
        for (name, len, _) in &files {
            let path = folder.join(name);
            let refused = |reason: String| FolderError::Policy { path: path.clone(), reason };
            if *len > 2 * POLICY_LEN_MAX as u64 {
                return Err(refused(format!("it has {len} bytes")));
            }
            let text = ::files::read_text(&path).map_err(|source| io_error(&path, source))?;
            let policy = Arc::new(Policy::from_bytes(text.as_bytes()).map_err(|error| refused(error.to_string()))?);
            if ledger::origin::mixes_groups(&policy) {
                return Err(refused("it has the logs of several groups; give each group a file of its own".to_owned()));
            }
            for log in policy.logs() {
                let known = policies.entry(log.key.name().to_owned()).or_default();
                if !known.iter().any(|known| Arc::ptr_eq(known, &policy)) {
                    known.push(Arc::clone(&policy));
                }
            }
        }
        Ok(Some(Self { policies, files }))
    }

    /// The origins.
    pub(crate) fn origins(&self) -> impl Iterator<Item = &str> {
        self.policies.keys().map(String::as_str)
    }

    /// The policy that accepts a checkpoint of a log. A signature of a known key that does not hold condemns it, whatever another
    /// policy says.
    pub(crate) fn accept(&self, origin: &str, checkpoint: &[u8]) -> Result<Arc<Policy>, Refusal> {
        let known = self.policies.get(origin).ok_or_else(|| Refusal::Unknown(origin.to_owned()))?;
        let (mut accepted, mut refused) = (None, None);
        for policy in known {
            match policy.check(checkpoint) {
                Ok(_) => accepted = Some(policy),
                Err(CheckError::Signature(error)) => return Err(Refusal::Unsigned(CheckError::Signature(error))),
                Err(error) => refused = Some(error),
            }
        }
        let refused = refused.unwrap_or_else(|| CheckError::Log(origin.to_owned()));
        accepted.cloned().ok_or(Refusal::Unsigned(refused))
    }
}

//! The policies that a command trusts: one file, or a directory with a file for each group.

use std::path::{Path, PathBuf};

use ledger::{Policy, origin};
use server::POLICY_FILE;
use types::GroupId;
use types::limits::WITNESS_LOGS_MAX;

use super::receipt::as_issued;
use crate::cli::PolicyArgs;
use crate::console::escaped;
use crate::exit::Failure;
use crate::remote::DEFAULT_KEYS;
use crate::settings::Environment;
use crate::settings::host::keys_directory;

/// A directory of policies may also be that of a witness.
const FILES_MAX: usize = WITNESS_LOGS_MAX;

/// At least one policy, and at most one for each log.
pub(super) struct Trust {
    /// The file or the directory.
    pub(super) path: PathBuf,
    is_directory: bool,
    files: Vec<(PathBuf, Policy)>,
}

impl Trust {
    /// The policies that were named, or the one that a node of this machine wrote into its keys directory. Never the policy that
    /// comes with a receipt, which proves nothing about itself.
    pub(super) fn find(args: &PolicyArgs, environment: &Environment) -> Result<Self, Failure> {
        let named = args.policy.clone().or_else(|| environment.get("ENTANGLE_POLICY").map(PathBuf::from));
        let path = match named {
            Some(path) => path,
            None => Some(keys_directory(environment, DEFAULT_KEYS)?.join(POLICY_FILE)).filter(|path| path.exists()).ok_or_else(|| {
                Failure::usage(
                    "a trust file is required; name the cluster's with --trust-file (`entangle ledger trust-file --out \
                     FILE` fetches it from a node that you trust)",
                )
            })?,
        };
        Self::read(&path, "--trust-file")
    }

    /// Reads the file or directory that `flag` names.
    pub(super) fn read(path: &Path, flag: &str) -> Result<Self, Failure> {
        let is_directory = path.is_dir();
        let paths = if is_directory { files_in(path, flag)? } else { vec![path.to_owned()] };
        let mut trust = Self { path: path.to_owned(), is_directory, files: Vec::new() };
        for path in paths {
            let policy = read_policy(&path, flag)?;
            // An outdated copy would keep the keys of removed members trusted.
            if let Some((other, _)) = origin::of_policy(&policy).find_map(|log| trust.of_log(log)) {
                return Err(Failure::usage(format!(
                    "{} and {} are trust files of the same log; keep one in that directory, or name one with {flag}",
                    other.display(),
                    path.display()
                )));
            }
            trust.files.push((path, policy));
        }
        Ok(trust)
    }

    /// The policy of a log, and its file.
    pub(super) fn of_log(&self, log: &str) -> Option<(&Path, &Policy)> {
        let found = self.files.iter().find(|(_, policy)| origin::of_policy(policy).any(|known| known == log));
        found.map(|(path, policy)| (path.as_path(), policy))
    }

    /// The policy of the root of the cluster that a log belongs to.
    pub(super) fn of_root(&self, log: &str) -> Option<&Policy> {
        self.of_log(&origin::of_sibling(log, GroupId::ROOT)?).map(|(_, policy)| policy)
    }

    /// Whether there is a policy of any group of the cluster that a log belongs to.
    pub(super) fn knows_cluster_of(&self, log: &str) -> bool {
        let Some(root) = origin::of_sibling(log, GroupId::ROOT) else { return false };
        let mut known = self.files.iter().flat_map(|(_, policy)| origin::of_policy(policy));
        known.any(|known| origin::of_sibling(known, GroupId::ROOT).as_ref() == Some(&root))
    }

    /// The policy that decides on a signed file, or why there is none.
    pub(super) fn for_file(&self, bytes: &[u8]) -> Result<(&Path, &Policy), String> {
        match origin::claimed_by(bytes) {
            Some(log) => self.for_log(&log),
            // The check with any policy says what is malformed.
            None => Ok(self.first()),
        }
    }

    /// The policy that decides on a log, or why there is none.
    pub(super) fn for_log(&self, log: &str) -> Result<(&Path, &Policy), String> {
        let path = self.path.display();
        match (self.of_log(log), origin::group_of(log).filter(|_| self.knows_cluster_of(log))) {
            (Some(found), _) => Ok(found),
            (None, Some(group)) => Err(format!(
                "it belongs to group {group}, and {path} has no trust file of that group; `entangle ledger trust-file \
                 --out-dir DIR` writes one for each group, and derives them from the root's with --from"
            )),
            (None, None) if self.is_directory => Err(format!("{path} has no trust file of the log {}", escaped(log))),
            (None, None) => Ok(self.first()),
        }
    }

    /// The only policy, or any one of a directory.
    pub(super) fn first(&self) -> (&Path, &Policy) {
        let (path, policy) = self.files.first().expect("an empty directory is refused");
        (path, policy)
    }
}

fn files_in(directory: &Path, flag: &str) -> Result<Vec<PathBuf>, Failure> {
    let name = directory.display();
    let unreadable = |error| Failure::failed(format!("{name} cannot be listed: {error}; check {flag}"));
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        let (file, path) = (entry.file_name(), entry.path());
        let is_hidden = file.as_encoded_bytes().starts_with(b".") || file.as_encoded_bytes().ends_with(b".partial");
        if path.is_file() && !is_hidden {
            paths.push(path);
        }
        if paths.len() > FILES_MAX {
            return Err(Failure::usage(format!("{name} has more than {FILES_MAX} files; check {flag}")));
        }
    }
    if paths.is_empty() {
        return Err(Failure::failed(format!("{name} holds no trust file; name the cluster's with {flag}")));
    }
    paths.sort_unstable();
    Ok(paths)
}

fn read_policy(path: &Path, flag: &str) -> Result<Policy, Failure> {
    let (name, advice) = (path.display(), format!("name the cluster's trust file with {flag}"));
    let bytes = files::read_text(path)
        .map(|text| as_issued(&text))
        .map_err(|error| Failure::failed(format!("{name} cannot be read: {error}; {advice}")))?;
    let policy = Policy::from_bytes(&bytes)
        .map_err(|error| Failure::failed(format!("{name} is not a trust file: {error}; {advice}")))?;
    if origin::mixes_groups(&policy) {
        return Err(Failure::failed(format!(
            "{name} has the logs of several groups, which would let one certify another's; keep a file for each group \
             in a directory, and name that with {flag}"
        )));
    }
    Ok(policy)
}

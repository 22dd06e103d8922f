//! What a run of `entangle backup` has done in the repository of one group, and the report of that.

use std::collections::BTreeMap;
use std::path::PathBuf;

use recovery::repository::{Pruned, Repository, RepositoryError, Taken, Verified};
use serde_json::json;

use super::{NAMED_MAX, describe};
use crate::console::{Console, Report, bytes, columns, counted};
use crate::exit::{Exit, Failure};

pub(super) struct Outcome {
    pub(super) url: PathBuf,
    pub(super) repository: Repository,
    pub(super) taken: Taken,
    pub(super) verified: Option<Verified>,
    /// With `--verify`: the kept backups that never had all groups, with the reasons.
    pub(super) incomplete: BTreeMap<String, Vec<String>>,
    pub(super) deleted: Option<Deleted>,
    /// Parts of deleted backups that remain in other repositories.
    pub(super) left: Vec<String>,
}

/// The result of `--keep`.
pub(super) enum Deleted {
    Done(Pruned),
    Skipped(&'static str),
    Failed(Failure),
}

impl From<Result<Pruned, RepositoryError>> for Deleted {
    fn from(result: Result<Pruned, RepositoryError>) -> Self {
        match result {
            Ok(pruned) => Self::Done(pruned),
            Err(RepositoryError::Locked) => {
                Self::Skipped("another backup or a restore runs, or was killed in the last 10 minutes")
            }
            Err(error) => Self::Failed(Failure::from(&error)),
        }
    }
}

impl Outcome {
    pub(super) fn new(url: PathBuf, repository: Repository, taken: Taken) -> Self {
        Self { url, repository, taken, verified: None, incomplete: BTreeMap::new(), deleted: None, left: Vec::new() }
    }

    pub(super) fn has_damage(&self) -> bool {
        self.verified.as_ref().is_some_and(|verified| !verified.damaged.is_empty())
    }

    pub(super) fn report(self, console: Console) -> Result<Report, Failure> {
        let taken = &self.taken;
        let mut rows = describe(&taken.backup);
        rows.push(("written", bytes(taken.written_bytes)));
        if taken.repaired > 0 {
            rows.push(("repaired", counted(taken.repaired, "damaged file", "damaged files")));
        }
        let mut report = json!(taken);
        if let Some(verified) = &self.verified {
            let intact = counted(verified.intact.len() as u64, "backup", "backups");
            rows.push(("verified", format!("{intact} can be restored")));
            rows.extend(self.incomplete.iter().map(|(id, why)| ("incomplete", format!("{id}: {}", why.join("; ")))));
            report["verified"] = json!(verified);
            report["incomplete"] = json!(self.incomplete);
        }
        let mut json = json!({ "backup": self.url.display().to_string(), "report": report });
        let (exit, head) = match self.defects(&mut rows) {
            Some(head) => (Exit::Unverified, console.style.bad(&head)),
            // The failed group's own report sets the exit code.
            None if taken.backup.other_groups.iter().any(|record| record.backup.is_none()) => {
                (Exit::Done, console.style.bad("The root is backed up, but the backup lacks a group."))
            }
            None => (Exit::Done, console.style.good("The backup is complete.")),
        };
        match self.deleted {
            Some(Deleted::Done(pruned)) => {
                let deleted = counted(pruned.backups.len() as u64, "old backup", "old backups");
                rows.push(("deleted", format!("{deleted}, {}", bytes(pruned.bytes))));
                json["pruned"] = json!(pruned);
                json["not_deleted"] = json!(self.left);
                rows.extend(self.left.into_iter().map(|left| ("not deleted", left)));
            }
            Some(Deleted::Skipped(reason)) => rows.push(("deleted", format!("nothing, because {reason}"))),
            Some(Deleted::Failed(Failure { exit, sentence })) => {
                let sentence = format!("the backup {} is complete, but --keep failed: {sentence}", taken.backup.id);
                return Err(Failure { exit, sentence });
            }
            None => {}
        }
        Ok(Report { exit, json, text: format!("{head}\n\n{}", columns(console.style, &rows)) })
    }

    /// Adds rows for missing bodies and damaged backups, and returns a headline if there are any.
    fn defects(&self, rows: &mut Vec<(&'static str, String)>) -> Option<String> {
        let missing = &self.taken.missing;
        rows.extend(missing.iter().take(NAMED_MAX).map(|name| ("missing", name.clone())));
        let damaged = self.verified.as_ref().map_or(&[][..], |verified| &verified.damaged);
        for backup in damaged {
            let advice = if backup.only_bodies { "; it can be restored with --without-bodies" } else { "" };
            rows.push(("damaged", format!("{}: {}{advice}", backup.id, backup.reason)));
        }
        if !missing.is_empty() {
            return Some(format!("The backup lacks {}.", counted(missing.len() as u64, "body", "bodies")));
        }
        if self.taken.archived {
            let head = "The backup reuses files that the provider has moved to an archive tier, where a restore cannot read \
                        them. Remove that lifecycle rule, and run the backup with --verify to write the files again.";
            return Some(head.to_owned());
        }
        let others = counted(damaged.len() as u64, "backup is", "backups are");
        (!damaged.is_empty()).then(|| format!("The new backup is written, but {others} damaged."))
    }
}

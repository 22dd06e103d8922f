//! What a run of `entangle backup` has done in the repository of one group, and the report of that.

use std::collections::BTreeMap;
use std::path::PathBuf;

use recovery::repository::{KeyTrials, Pruned, Repository, RepositoryError, Taken, Unreadable, Verified};
use serde_json::json;

use super::{NAMED_MAX, describe, kms_keys};
use crate::console::{Console, Report, bytes, columns, counted, escaped};
use crate::exit::{Exit, Failure};

pub(super) struct Outcome {
    pub(super) url: PathBuf,
    pub(super) repository: Repository,
    pub(super) taken: Taken,
    pub(super) verified: Option<Verified>,
    /// With `--verify`: the kept backups that never had all groups, with the reasons.
    pub(super) incomplete: BTreeMap<String, Vec<String>>,
    /// With `--verify`: the SSE-KMS versions of each kept backup that the key service does not open.
    pub(super) unreadable: BTreeMap<String, Vec<Unreadable>>,
    /// The same for the keys in `kms.abandoned`, which fail no backup.
    abandoned: BTreeMap<String, Vec<Unreadable>>,
    /// With `--verify` and no key service: the number of SSE-KMS versions in each kept backup that has any.
    untried: BTreeMap<String, u64>,
    pub(super) deleted: Option<Deleted>,
    /// What `--keep` has left although it is old enough to go.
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
        let (incomplete, unreadable, abandoned, untried) = Default::default();
        Self {
            url,
            repository,
            taken,
            verified: None,
            incomplete,
            unreadable,
            abandoned,
            untried,
            deleted: None,
            left: Vec::new(),
        }
    }

    /// Tries the KMS keys of the verified backups. One whose key is refused is no longer intact.
    pub(super) async fn try_keys(&mut self, mut trials: Option<&mut KeyTrials>) {
        let Some(verified) = &mut self.verified else { return };
        for (id, needs) in &verified.needs {
            let Some(trials) = &mut trials else {
                self.untried.insert(id.clone(), needs.0.values().map(|need| need.versions).sum());
                continue;
            };
            let (abandoned, unreadable): (Vec<_>, Vec<_>) =
                trials.sample(needs).await.into_iter().partition(|found| found.is_abandoned);
            self.abandoned.extend((!abandoned.is_empty()).then(|| (id.clone(), abandoned)));
            self.unreadable.extend((!unreadable.is_empty()).then(|| (id.clone(), unreadable)));
        }
        verified.intact.retain(|id| !self.unreadable.contains_key(id));
    }

    pub(super) fn has_damage(&self) -> bool {
        self.verified.as_ref().is_some_and(|verified| !verified.damaged.is_empty())
    }

    /// Why the run has failed in this repository, in one line.
    pub(super) fn defect(&self) -> Option<String> {
        let mut rows = Vec::new();
        let mut head = self.defects(&mut rows)?.trim_end_matches('.').to_owned();
        head[..1].make_ascii_lowercase();
        Some(match rows.first() {
            Some((label, first)) => format!("{head} ({label}: {first})"),
            None => head,
        })
    }

    /// Names the newest backup that this cluster does not continue.
    pub(super) fn other_history(&self) -> Option<String> {
        let id = self.taken.not_continued.first()?;
        Some(format!("other history: {id} may have writes that this cluster lacks, and no backup continues it"))
    }

    /// What `--keep` has left although it is old enough to go.
    pub(super) fn undeleted(&self) -> Option<String> {
        match self.deleted.as_ref()? {
            Deleted::Done(_) => self.left.first().map(|left| format!("not deleted: {left}")),
            Deleted::Skipped(reason) => Some(format!("no old backup was deleted, because {reason}")),
            Deleted::Failed(failure) => Some(format!("old backups could not be deleted: {failure}")),
        }
    }

    /// Says how many SSE-KMS versions were verified without their keys.
    pub(super) fn unchecked(&self) -> Option<String> {
        self.untried.values().max().map(|versions| kms_keys::untried(*versions))
    }

    pub(super) fn report(self, console: Console) -> Result<Report, Failure> {
        let taken = &self.taken;
        let mut rows = describe(&taken.backup);
        rows.push(("written", bytes(taken.written_bytes)));
        if taken.repaired > 0 {
            rows.push(("repaired", counted(taken.repaired, "damaged file", "damaged files")));
        }
        rows.extend(taken.not_continued.iter().take(NAMED_MAX).map(|id| {
            ("other history", format!("{id} may have writes that this cluster lacks, and no backup continues it"))
        }));
        let mut report = json!(taken);
        if let Some(verified) = &self.verified {
            let intact = counted(verified.intact.len() as u64, "backup", "backups");
            let condition = if self.untried.is_empty() { "" } else { ", if the KMS keys still work" };
            rows.push(("verified", format!("{intact} can be restored{condition}")));
            rows.extend(self.untried.values().max().map(|versions| ("not checked", kms_keys::untried(*versions))));
            let abandoned = self.abandoned.values().next_back().into_iter().flatten().take(NAMED_MAX);
            rows.extend(abandoned.map(|key| ("abandoned", escaped(&kms_keys::describe(key)))));
            report["abandoned"] = json!(self.abandoned);
            report["unreadable"] = json!(self.unreadable);
            report["kms_versions_not_checked"] = json!(self.untried);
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
        rows.extend(missing.iter().take(NAMED_MAX).map(|name| ("missing", escaped(name))));
        let damaged = self.verified.as_ref().map_or(&[][..], |verified| &verified.damaged);
        for backup in damaged {
            let advice = if backup.only_bodies { "; it can be restored with --without-bodies" } else { "" };
            rows.push(("damaged", format!("{}: {}{advice}", backup.id, escaped(&backup.reason))));
        }
        let unreadable = self.unreadable.iter().rev().flat_map(|(id, keys)| keys.iter().map(move |key| (id, key)));
        let describe = |(id, key)| ("unreadable", escaped(&format!("{id}: {}", kms_keys::describe(key))));
        rows.extend(unreadable.take(NAMED_MAX).map(describe));
        if !missing.is_empty() {
            return Some(format!("The backup lacks {}.", counted(missing.len() as u64, "body", "bodies")));
        }
        if self.taken.archived {
            let head = "The backup reuses files that the provider has moved to an archive tier, where a restore cannot read \
                        them. Remove that lifecycle rule, and run the backup with --verify to write the files again.";
            return Some(head.to_owned());
        }
        if damaged.is_empty() && !self.unreadable.is_empty() {
            let need = counted(self.unreadable.len() as u64, "backup needs", "backups need");
            return Some(format!("The new backup is written, but {need} a KMS key that cannot be used."));
        }
        let others = counted(damaged.len() as u64, "backup is", "backups are");
        (!damaged.is_empty()).then(|| format!("The new backup is written, but {others} damaged."))
    }
}

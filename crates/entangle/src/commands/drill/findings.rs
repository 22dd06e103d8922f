//! The verdict of a drill, as text and as JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use api::backups::DrillReport;
use recovery::repository::{BucketCount, Drilled, Summary, Unreadable};
use serde::Serialize;
use serde_json::json;

use crate::commands::backup::{NAMED_MAX, kms_keys};
use crate::console::{Console, Report, bytes, columns, counted, escaped};
use crate::exit::{Exit, Failure};
use crate::when;

pub(super) struct Findings {
    pub(super) backup: Summary,
    /// Whether the backup is one of all groups.
    pub(super) is_whole: bool,
    pub(super) is_too_old: bool,
    pub(super) groups: Vec<GroupFindings>,
    pub(super) duration: Duration,
}

/// The counts are `None` if the group was not restored.
#[derive(Serialize)]
pub(super) struct GroupFindings {
    pub(super) id: u32,
    name: String,
    objects: Option<u64>,
    bytes: Option<u64>,
    buckets: Option<BTreeMap<String, BucketCount>>,
    /// The SSE-KMS versions that were not opened.
    unreadable: Option<Vec<Unreadable>>,
    /// The versions that the backup has left out, because an operator had accepted their loss.
    accepted_losses: Vec<String>,
    problems: Vec<String>,
    #[serde(skip)]
    exit: Exit,
}

impl Findings {
    pub(super) fn report(&self, console: Console) -> Report {
        let (backup, style) = (&self.backup, console.style);
        let of_age = if self.is_too_old { Exit::Failed } else { Exit::Done };
        let exit = self.groups.iter().fold(of_age, |exit, group| exit.or_worse(group.exit));
        let mut rows =
            vec![("backup".to_owned(), format!("{}, taken at {}", backup.id, when::format(backup.created_ms)))];
        if self.is_too_old {
            rows.push((String::new(), style.bad("it is older than --max-age; check that backups still run")));
        }
        for group in &self.groups {
            rows.push((format!("group {}", group.name), group.contents().unwrap_or_else(|| "not restored".to_owned())));
            let named = group.problems.iter().take(NAMED_MAX).map(|problem| style.bad(&escaped(problem)));
            let more = (group.problems.len() > NAMED_MAX).then(|| "… (--json names all)".to_owned());
            rows.extend(named.chain(more).map(|line| (String::new(), line)));
            let abandoned = group.unreadable.iter().flatten().filter(|found| found.is_abandoned).take(NAMED_MAX);
            rows.extend(abandoned.map(|found| ("abandoned".to_owned(), escaped(&kms_keys::describe(found)))));
            let accepted = group.accepted_losses.iter().take(NAMED_MAX);
            rows.extend(accepted.map(|version| ("accepted loss".to_owned(), escaped(version))));
        }
        if !self.is_whole {
            rows.push(("other groups".to_owned(), "not checked, because this is the backup of one group".to_owned()));
        }
        rows.push(("duration".to_owned(), when::elapsed(self.duration)));
        let head = if exit == Exit::Done { style.good("The drill passed.") } else { style.bad("The drill failed.") };
        let json = json!({
            "passed": exit == Exit::Done,
            "backup": backup,
            "all_groups": self.is_whole,
            "too_old": self.is_too_old,
            "groups": self.groups,
            "duration_ms": u64::try_from(self.duration.as_millis()).unwrap_or(u64::MAX),
        });
        Report { exit, json, text: format!("{head}\n\n{}", columns(style, &rows)) }
    }

    /// For the cluster's record, which monitors can read. So it names no object.
    pub(super) fn record(&self) -> DrillReport {
        let failed = self.groups.iter().find(|group| group.exit != Exit::Done);
        let error = failed.map(|group| format!("the group {} was not restored in full", group.name));
        DrillReport {
            cluster: self.backup.cluster.clone(),
            backup: self.backup.id.clone(),
            duration_ms: u64::try_from(self.duration.as_millis()).unwrap_or(u64::MAX),
            error: error.or_else(|| self.is_too_old.then(|| "the backup is older than --max-age".to_owned())),
        }
    }
}

impl GroupFindings {
    pub(super) fn new(id: u32, name: String, result: Result<Drilled, Failure>, has_key_service: bool) -> Self {
        let Drilled { buckets, missing, incomplete, unreadable, .. } = match result {
            Ok(drilled) => drilled,
            Err(Failure { exit, sentence }) => {
                return Self {
                    id,
                    name,
                    objects: None,
                    bytes: None,
                    buckets: None,
                    unreadable: None,
                    accepted_losses: Vec::new(),
                    problems: vec![sentence],
                    exit,
                };
            }
        };
        // No backup can ever have these, so they would fail every drill.
        let (accepted, missing): (Vec<_>, Vec<_>) = missing.into_iter().partition(|body| body.is_accepted);
        let lacking =
            incomplete.iter().map(|bucket| format!("objects of {bucket} that moved to this group are missing"));
        let unopened: Vec<_> = if has_key_service || unreadable.is_empty() {
            unreadable.iter().filter(|found| !found.is_abandoned).map(kms_keys::describe).collect()
        } else {
            vec![kms_keys::untried(unreadable.iter().map(Unreadable::versions).sum())]
        };
        let problems: Vec<_> =
            lacking.chain(unopened).chain(missing.iter().map(|body| format!("missing or damaged: {body}"))).collect();
        Self {
            id,
            name,
            objects: Some(buckets.values().map(|count| count.objects).sum()),
            bytes: Some(buckets.values().map(|count| count.bytes).sum()),
            buckets: Some(buckets),
            unreadable: Some(unreadable),
            accepted_losses: accepted.iter().map(ToString::to_string).collect(),
            exit: if problems.is_empty() { Exit::Done } else { Exit::Unverified },
            problems,
        }
    }

    fn contents(&self) -> Option<String> {
        let buckets = counted(self.buckets.as_ref()?.len() as u64, "bucket", "buckets");
        let objects = counted(self.objects?, "object version", "object versions");
        Some(format!("{buckets}, {objects}, {}", bytes(self.bytes?)))
    }
}

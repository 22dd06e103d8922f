//! What `status` says about the scheduled backups and the recovery kit. A failed or overdue run is a problem of health.

use std::time::Duration;

use api::backups::Backups;
use serde_json::Value;

use super::kit::KitState;
use super::up::first_kit;
use crate::console::escaped;
use crate::remote::{Remote, Source, is_unknown_route};
use crate::settings::Environment;
use crate::settings::cluster_file::{ClusterFile, host_of};
use crate::settings::host::{self, HostSettings};
use crate::when;

/// `status` must respond while the root group, which has the schedule, does not.
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct BackupStatus {
    /// `None` without a schedule.
    pub(super) row: Option<String>,
    pub(super) warnings: Vec<String>,
    /// The state of the kit for JSON; `None` without a schedule.
    pub(super) kit: Option<Value>,
}

/// A cluster that `has_backups` gets a warning if its schedule cannot be read.
pub(super) async fn read(
    remote: &Remote,
    has_backups: bool,
    file: Option<&ClusterFile>,
    environment: &Environment,
) -> BackupStatus {
    match tokio::time::timeout(TIMEOUT, remote.client.api().backup_schedule()).await {
        Ok(Ok(backups)) => {
            let mut status = describe(&backups, file);
            status.warnings.extend(file.and_then(|_| kit_on_host(environment)).map(|warning| escaped(&warning)));
            status
        }
        Ok(Err(error)) if is_unknown_route(&error) => BackupStatus::default(),
        _ => {
            let warning = has_backups.then(|| "the recovery kit could not be checked; try again".to_owned());
            BackupStatus { warnings: Vec::from_iter(warning), ..BackupStatus::default() }
        }
    }
}

/// This host's cluster file, unless the command goes to a cluster that the file does not name.
pub(super) fn own_file(remote: &Remote, environment: &Environment) -> Option<ClusterFile> {
    let endpoint = remote.client.endpoint();
    host::cluster_file(environment).filter(|file| {
        remote.connection().source == Source::Host
            || file.endpoint.as_ref() == Some(endpoint)
            || file.members.iter().any(|member| host_of(&member.address).eq_ignore_ascii_case(endpoint.host()))
    })
}

/// The warning about a kit that `entangle up` has written on this host, and that is still there.
pub(super) fn kit_on_host(environment: &Environment) -> Option<String> {
    first_kit::warning(&HostSettings::find(environment).ok()??.keys)
}

fn describe(backups: &Backups, file: Option<&ClusterFile>) -> BackupStatus {
    let Some(schedule) = &backups.schedule else { return BackupStatus::default() };
    let drill = match backups.drill.last_success.as_ref() {
        Some(run) => format!("last drill {}", when::ago(run.ended_ms.unwrap_or(run.began_ms))),
        None => "no drill yet".to_owned(),
    };
    let kit = KitState::of(backups, file);
    let kit_note = if let KitState::Current { id, .. } = &kit { format!("; kit {id}") } else { String::new() };
    let row = format!("every {} to {}; {drill}{kit_note}", when::argument(schedule.every_s), escaped(&schedule.to));
    let suspended = backups.suspended.iter().map(|reason| format!("the scheduled backups do not run: {reason}"));
    let undone = [&backups.backup, &backups.drill].into_iter().filter_map(|task| {
        let run = task.last.as_ref()?;
        Some(format!("the last {}: {}", run.task, run.warning.as_ref()?))
    });
    // Health covers only the scheduled drills.
    let by_hand = backups.drill.last.as_ref().filter(|run| run.member.is_none()).and_then(|run| run.error.as_ref());
    let failed = by_hand.map(|error| format!("the last drill has failed: {error}; repeat it after the verification"));
    let warnings = suspended.chain(failed).chain(undone).chain(kit.warning());
    let warnings = warnings.map(|warning| escaped(&warning)).collect();
    BackupStatus { row: Some(row), warnings, kit: Some(kit.json()) }
}

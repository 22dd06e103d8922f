//! Gives the cluster the schedule of the file's `[backup]`, and writes the first recovery kit.
//!
//! Every host has a copy of the file, and one may be out of date. So each host records the schedule on which its file and
//! the cluster last agreed, and changes the cluster's schedule only while that is still the recorded one.

use std::io::ErrorKind;
use std::path::Path;

use api::backups::{Backups, NewSchedule, Schedule};

use super::first_kit;
use super::host::Host;
use super::secrets::Secrets;
use crate::commands::kit::{self, KitState, Written};
use crate::commands::serve::absolute;
use crate::commands::{backup_schedule, release};
use crate::console::Console;
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::backup_section::entries;
use crate::when;

/// In the keys directory.
const AGREED_FILE: &str = "up-schedule.json";
const CREDENTIALS_ADVICE: &str = "If the repository needs credentials, give them with --store-credentials FILE";

/// What the command line allows.
pub(super) struct Request {
    pub(super) secrets: Secrets,
    /// False with a token: a host that joins takes the cluster as it is.
    pub(super) may_change: bool,
    /// `--replace-schedule`
    pub(super) replaces: bool,
    /// `--yes`
    pub(super) is_confirmed: bool,
}

#[derive(Default)]
pub(super) struct Outcome {
    /// The cluster's schedule afterwards.
    pub(super) schedule: Option<Schedule>,
    /// What this command has changed in it.
    pub(super) change: Option<String>,
    pub(super) kit: Option<Written>,
    /// Each makes the command fail.
    pub(super) problems: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// For the host that is about to create the cluster.
pub(super) async fn check_repository(host: &Host, secrets: &Secrets) -> Result<(), Failure> {
    let Some(schedule) = &host.file.backup else { return Ok(()) };
    let (to, credentials) = (&schedule.to, secrets.credentials(true));
    let is_unused = Box::pin(backup_schedule::check_unused(schedule, credentials)).await.map_err(|failure| {
        let sentence = format!("no cluster was created, because the repository {to} cannot be used: {failure}");
        Failure::new(failure.exit, with_advice(sentence, schedule, credentials))
    })?;
    // A single node that becomes a cluster may keep its repository.
    if is_unused || (host.has_data()? && secrets.key.is_some()) {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "no cluster was created, because {to} already holds backups. To bring that cluster back, run `entangle restore \
         --kit FILE`; for a new cluster, give backup.to another prefix"
    )))
}

/// A failure becomes a problem of the outcome, so that the other hosts still get their lines.
pub(super) async fn apply(host: &Host, remote: &Remote, request: &Request, console: Console) -> Outcome {
    let mut outcome = Outcome::default();
    if remote.request(|api| api.status()).await.is_ok_and(|status| status.quarantined == Some(true)) {
        outcome.warnings.extend(release::QUARANTINED.lines().map(str::to_owned));
        if request.secrets.file.is_some() || request.secrets.key.is_some() || request.replaces {
            let problem = "The schedule and its secrets were not changed; repeat this command after the release.";
            outcome.problems.push(problem.to_owned());
        }
        return outcome;
    }
    let mut backups = match remote.request(|api| api.backup_schedule()).await {
        Ok(backups) => Box::new(backups.into_inner()),
        Err(_) if host.file.backup.is_none() => return outcome,
        Err(failure) => {
            outcome.problems.push(format!("The schedule of backups cannot be compared with the file: {failure}"));
            return outcome;
        }
    };
    match &host.file.backup {
        Some(wanted) => {
            if let Err(failure) =
                Box::pin(set(host, wanted, (remote, request, console), &mut backups, &mut outcome)).await
            {
                outcome.problems.push(format!("The cluster does not have the schedule of [backup]: {failure}"));
            }
        }
        None if backups.schedule.is_some() => outcome.warnings.push(
            "The file has no [backup], and the cluster keeps its schedule; `entangle backup schedule remove` ends it."
                .to_owned(),
        ),
        None => {}
    }
    outcome.schedule.clone_from(&backups.schedule);
    outcome
        .warnings
        .extend(backups.suspended.iter().map(|reason| format!("The scheduled backups do not run: {reason}.")));
    let state = KitState::of(&backups, Some(&host.file));
    // The operator has moved an earlier kit away, and would not notice another one.
    if matches!(state, KitState::Missing) && request.may_change && host.file.backup.is_some() {
        match Box::pin(write_kit(host, remote)).await {
            Ok(written) => outcome.kit = Some(written),
            Err(failure) => outcome.problems.push(format!(
                "No recovery kit was written, and no backup can be restored without one; run `entangle kit write FILE`. \
                 The cause: {failure}"
            )),
        }
    } else {
        let warnings = state.warning().into_iter().chain(first_kit::warning(&host.settings.keys));
        outcome.warnings.extend(warnings.map(|warning| format!("Warning: {warning}")));
    }
    outcome
}

async fn write_kit(host: &Host, remote: &Remote) -> Result<Written, Failure> {
    let (keys, path) = (&host.settings.keys, absolute(Path::new(kit::FILE_NAME)));
    first_kit::note(keys, &path).map_err(|error| Failure::failed(format!("{}: {error}", keys.display())))?;
    kit::write(remote, Some(&host.file.path), &path, false).await
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Plan {
    Keep,
    Set,
    /// The cluster's schedule has come from elsewhere, and may be newer than the file.
    Conflict,
}

fn plan(file: &Schedule, cluster: Option<&Schedule>, agreed: Option<&Schedule>) -> Plan {
    if cluster == Some(file) {
        Plan::Keep
    } else if cluster == agreed {
        Plan::Set
    } else {
        Plan::Conflict
    }
}

async fn set(
    host: &Host,
    wanted: &Schedule,
    (remote, request, console): (&Remote, &Request, Console),
    backups: &mut Backups,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let path = host.settings.keys.join(AGREED_FILE);
    let (present, agreed, secrets) = (backups.schedule.clone(), read_agreed(&path)?, &request.secrets);
    let plan = plan(wanted, present.as_ref(), agreed.as_ref());
    if plan != Plan::Keep && !(request.may_change && (plan == Plan::Set || request.replaces)) {
        return Err(Failure::failed(conflict(wanted, present.as_ref(), request.may_change)));
    }
    let has_secrets = secrets.file.is_some() || secrets.key.is_some();
    if plan != Plan::Keep || (request.may_change && (has_secrets || request.replaces)) {
        let question = deletion(wanted, present.as_ref(), secrets.key.is_some() || request.replaces);
        if question.is_some_and(|question| !request.is_confirmed && console.can_ask() && !console.confirm(&question)) {
            return Err(Failure::failed("the change was declined; correct backup.keep or backup.every"));
        }
        let is_same_repository =
            |other: &Schedule| other.to == wanted.to && other.store_endpoint == wanted.store_endpoint;
        let credentials = secrets.credentials(!present.as_ref().is_some_and(is_same_repository));
        let new = NewSchedule {
            schedule: wanted.clone(),
            credentials: credentials.map(str::to_owned),
            key: secrets.key.clone(),
            skip_check: false,
        };
        let stored = remote.request(|api| api.set_backup_schedule(&new)).await;
        let stored = stored.map_err(|failure| Failure::failed(with_advice(failure.sentence, wanted, credentials)))?;
        *backups = stored.into_inner();
        outcome.change = Some(match &present {
            None if backups.suspended.is_some() => "The backups are scheduled.".to_owned(),
            None => "The backups are scheduled, and the first one starts now.".to_owned(),
            Some(_) if plan == Plan::Keep && has_secrets => {
                "The cluster has stored the given secrets for its backups.".to_owned()
            }
            Some(_) if plan == Plan::Keep => "The schedule of backups is confirmed.".to_owned(),
            Some(present) => {
                let changes = differences(wanted, present).map(|(key, new, old)| format!("{key} from {old} to {new}"));
                format!("The schedule of backups has changed: {}.", changes.collect::<Vec<_>>().join(", "))
            }
        });
    }
    if agreed.as_ref() != Some(wanted) {
        let text = serde_json::to_vec(wanted).expect("a schedule can be serialised");
        if let Err(error) = files::write_durably(&path, &text) {
            let effect = "so the next change of [backup] on this host will need --replace-schedule";
            outcome.warnings.push(format!("{} cannot be written ({error}), {effect}.", path.display()));
        }
    }
    Ok(())
}

/// A damaged record counts as none, with which this host replaces no schedule.
fn read_agreed(path: &Path) -> Result<Option<Schedule>, Failure> {
    match files::read_text(path) {
        Ok(text) => Ok(serde_json::from_str(&text).ok()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::failed(format!("{}: {error}; run this command as the node's user", path.display()))),
    }
}

fn conflict(file: &Schedule, cluster: Option<&Schedule>, may_change: bool) -> String {
    let command = if may_change { "repeat this command" } else { "run `entangle up` without a token" };
    let Some(cluster) = cluster else {
        return format!(
            "it has none. To schedule backups, {command} with --replace-schedule; otherwise remove [backup]"
        );
    };
    let differences = differences(file, cluster).map(|(key, own, theirs)| format!("{key} is {theirs}, not {own}"));
    format!(
        "its {}. That schedule was set elsewhere, so this file may be out of date; copy the newest file here, or, if this \
         file is right, {command} with --replace-schedule",
        differences.collect::<Vec<_>>().join(", ")
    )
}

/// The keys that differ, with the values of the file and of the cluster.
fn differences(file: &Schedule, cluster: &Schedule) -> impl Iterator<Item = (&'static str, String, String)> + use<> {
    let shown = |value: Option<String>| value.unwrap_or_else(|| "unset".to_owned());
    let differing = entries(file).into_iter().zip(entries(cluster)).filter(|(own, theirs)| own != theirs);
    differing.map(move |((key, own), (_, theirs))| (key, shown(own), shown(theirs)))
}

/// The question before a change that deletes backups. A first schedule finds some only if it `continues` a repository.
fn deletion(file: &Schedule, cluster: Option<&Schedule>, continues: bool) -> Option<String> {
    let keep = file.keep?;
    let span_s = u64::from(keep) * file.every_s;
    let deletes_more = match cluster {
        Some(cluster) if cluster.to == file.to => {
            cluster.keep.is_none_or(|kept| keep < kept || span_s < u64::from(kept) * cluster.every_s)
        }
        Some(_) => true,
        None => continues,
    };
    let (to, span) = (&file.to, when::period(span_s));
    let effect = format!("{to} will keep only the newest {keep} backups, which cover {span}");
    deletes_more.then(|| format!("{effect}. Older ones are deleted, also those that it has now. Set this schedule?"))
}

fn with_advice(sentence: String, schedule: &Schedule, credentials: Option<&str>) -> String {
    if credentials.is_some() || schedule.to.starts_with('/') {
        return sentence;
    }
    format!("{}. {CREDENTIALS_ADVICE}", sentence.trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keeping(keep: Option<u32>) -> Schedule {
        Schedule { keep, ..Schedule::new("s3://acme/entangle", 86_400) }
    }

    #[test]
    fn only_a_host_that_knew_the_present_schedule_changes_it() {
        let [old, new, newest] = [7, 30, 90].map(|keep| keeping(Some(keep)));
        for (file, cluster, agreed, expected) in [
            (&old, None, None, Plan::Set),
            (&old, Some(&old), None, Plan::Keep),
            (&new, Some(&old), Some(&old), Plan::Set),
            (&new, Some(&new), Some(&old), Plan::Keep),
            (&old, Some(&new), Some(&old), Plan::Conflict),
            (&old, Some(&new), None, Plan::Conflict),
            (&new, Some(&newest), Some(&old), Plan::Conflict),
            (&old, None, Some(&old), Plan::Conflict),
        ] {
            assert_eq!(plan(file, cluster, agreed), expected, "{file:?} {cluster:?} {agreed:?}");
        }
        assert!(conflict(&old, Some(&new), true).starts_with("its keep is 30, not 7. "));
    }

    #[test]
    fn keeping_fewer_backups_is_a_question() {
        let asks = |file, cluster| deletion(&keeping(file), Some(&keeping(cluster)), false).is_some();
        assert!(asks(Some(3), Some(30)) && asks(Some(3), None));
        assert!(!asks(Some(30), Some(30)) && !asks(Some(31), Some(30)) && !asks(None, Some(3)));
    }

    #[test]
    fn a_shorter_history_or_an_adopted_repository_is_a_question() {
        let daily = keeping(Some(30));
        let hourly = |keep| Schedule { every_s: 3600, ..keeping(Some(keep)) };
        assert!(deletion(&hourly(30), Some(&daily), false).is_some());
        assert!(deletion(&hourly(720), Some(&daily), false).is_none());
        assert!(deletion(&daily, None, true).is_some() && deletion(&daily, None, false).is_none());
        let elsewhere = Schedule { to: "s3://other".to_owned(), ..daily.clone() };
        assert!(deletion(&elsewhere, Some(&daily), false).is_some());
    }

    #[test]
    fn the_shell_gives_credentials_only_for_a_new_repository() {
        let shell = Secrets { variables: Some("shell".into()), ..Secrets::default() };
        assert_eq!((shell.credentials(true), shell.credentials(false)), (Some("shell"), None));
        let both = Secrets { file: Some("file".into()), ..shell };
        assert_eq!((both.credentials(true), both.credentials(false)), (Some("file"), Some("file")));
    }
}

//! `entangle restore --kit FILE` without `--data`: restores a lost cluster as this host's member of the cluster file.
//!
//! The result takes the place of the lost cluster, and so is not quarantined. That is safe only if the lost cluster is gone, so
//! the command checks the members' addresses as `entangle up` does before it creates a cluster.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use futures::future::join_all;
use node::{FirstStart, MemberRole};
use recovery::repository::{Restored, Summary, interrupted_backup};
use serde_json::json;
use server::cluster::{ClusterError, check_address_unused};

use super::{Finished, NewNode, REPEAT_REVOCATIONS, group_commands, restore, summary_text};
use crate::cli::RestoreArgs;
use crate::cli::kit::{KitFile, STREAM};
use crate::commands::backup::{kit_for, open};
use crate::commands::release::QUARANTINED;
use crate::commands::serve::{absolute, quoted};
use crate::commands::up::host::Host;
use crate::commands::up::network::{self, Contact};
use crate::commands::up::service::{self, Service};
use crate::console::{Console, Report, wrap};
use crate::exit::{Exit, Failure};
use crate::kit::{Kit, describe_lacks};
use crate::settings::Environment;
use crate::settings::cluster_file::ClusterFile;
use crate::settings::host::SYSTEM_FILE;
use crate::when;

/// In the keys directory: the trust file for the receipts of the lost cluster.
const EARLIER_POLICY_FILE: &str = "policy-before-restore";
/// The variables from which a repository's client takes credentials that the kit lacks.
const PROVIDER_PREFIXES: [&str; 4] = ["AWS_", "GOOGLE_", "AZURE_", "IDENTITY_"];
const QUESTION_WIDTH: usize = 100;

/// A member's name and address, and what was found there.
type Probed = (String, String, Contact);

pub(super) async fn run(
    args: &RestoreArgs,
    file: &KitFile,
    yes: bool,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    refuse_node_flags(args)?;
    let (kit, config) = (file.read()?, PathBuf::from(environment.get("ENTANGLE_CONFIG").unwrap_or(SYSTEM_FILE)));
    expect_cluster_file(&config, kit)?;
    let from = args.repository.url(args.from.as_deref())?;
    let repository = open(from, &args.repository, false, console)?;
    // The kit has used up standard input if it came from there.
    let can_ask = !file.is_stream() && console.can_ask();
    let is_confirmed = yes || args.quarantine;
    if !args.foreground
        && !args.step
        && let Some(service) = Service::find(&config)?
    {
        // The step cannot ask. Without a confirmation, it refuses after its other checks.
        if !is_confirmed && can_ask {
            confirm(&repository.summary(args.backup.as_deref()).await?, true, console)?;
        }
        let kit = kit_for(kit, from, &args.repository)?;
        return Ok(run_as_service_user(&service, (args, &config), &kit, is_confirmed || can_ask, console)?);
    }

    let name = args.name.clone().or_else(|| environment.get("ENTANGLE_NAME").map(str::to_owned));
    let host = Box::new(Host::load(&config, name, environment)?);
    expect_empty(&host)?;
    let backup = args.backup.clone().or_else(|| interrupted_backup(&host.settings.data));
    let backup = repository.summary(backup.as_deref()).await?;
    if backup.cluster != kit.cluster {
        let (kit, found) = (&kit.cluster, &backup.cluster);
        let sentence = format!("the kit is of the cluster {kit}, and the backup is of {found}; check the repository");
        return Err(Failure::new(Exit::Unverified, sentence).into());
    }
    let probed = Box::pin(probe(&host.file, (!args.quarantine).then_some(kit))).await;
    expect_lost(&probed, args.skip_network_check || args.quarantine)?;
    Box::pin(expect_no_caller(&host)).await?;
    if !is_confirmed {
        confirm(&backup, can_ask, console)?;
    }

    let (member, settings) = (&host.member, &host.settings);
    recovery::backup::await_data(&settings.data).map_err(|error| Failure::failed(error.to_string()))?;
    let node = NewNode {
        data: settings.data.clone(),
        keys: settings.keys.clone(),
        disks: settings.disks.clone(),
        name: member.name.clone(),
        region: member.region.clone(),
        mesh: member.address.clone(),
    };
    let mut finished = Box::pin(restore(args, node, console, environment)).await?;
    take_place(&mut finished, args.quarantine)?;
    let mut json = finished.json();
    json["lacks"] = json!(kit.lacks);
    Ok(Report::done(json, text(&finished, args, kit, console)))
}

fn refuse_node_flags(args: &RestoreArgs) -> Result<(), Failure> {
    let given = [
        ("--keys", args.keys.is_some()),
        ("--disk", !args.disk.is_empty()),
        ("--region", args.region.is_some()),
        ("--mesh", args.mesh.is_some()),
        ("--group", args.group.is_some()),
        ("--join", args.join.is_some()),
    ];
    match given.into_iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => Err(Failure::usage(format!(
            "{flag} needs --data; without --data, the command restores this host's member as the cluster file describes it"
        ))),
        None => Ok(()),
    }
}

/// The package installs a settings file without members at the same path.
fn expect_cluster_file(config: &Path, kit: &Kit) -> Result<(), Failure> {
    let path = quoted(&config.display().to_string());
    let reason = match files::read_text(config) {
        Ok(text) if text.parse::<toml::Table>().is_ok_and(|table| !table.contains_key("members")) => {
            "it has no table [members]".to_owned()
        }
        Ok(text) => return ClusterFile::from_text(&text, config).map(drop),
        Err(error) => error.to_string(),
    };
    let advice = if kit.cluster_file.is_some() {
        format!("install the kit's with `entangle kit show KIT --cluster-file > {path}`")
    } else {
        "write one as docs/cluster.md describes".to_owned()
    };
    Err(Failure::usage(format!(
        "this host has no cluster file at {path}: {reason}; {advice}, or restore a copy into a directory with --data"
    )))
}

fn expect_empty(host: &Host) -> Result<(), Failure> {
    let (name, data) = (&host.member.name, &host.settings.data);
    if host.member.role == MemberRole::Arbiter {
        let full = &host.file.first_member().name;
        return Err(Failure::usage(format!("{name} is an arbiter, which stores no large objects; restore on {full}")));
    }
    let is_interrupted = recovery::backup::refuse_incomplete(data).is_err();
    if !is_interrupted && (host.is_running()? || host.has_data()?) {
        return Err(Failure::failed(format!(
            "{} holds a node already, and nothing was changed. If a restore has finished there, run `entangle up`. If the \
             data is from the lost cluster, it is newer than the backup; see docs/runbooks/lost-quorum.md",
            data.display()
        )));
    }
    host.expect_own_directories()?;
    // An unfinished restore recognises its own keys. Operators may have provided the credentials of vaults.
    let keys = &host.settings.keys;
    let unreadable = |error| Failure::failed(format!("{}: {error}", keys.display()));
    if recovery::backup::refuse_unfinished(data).is_ok() && !files::is_empty(keys, &["vaults"]).map_err(unreadable)? {
        return Err(Failure::failed(format!(
            "{} holds the keys of an earlier node, and nothing was changed. If its data in {} is only not mounted, mount it; \
             if that data is lost, move the keys directory away",
            keys.display(),
            data.display()
        )));
    }
    Ok(())
}

/// The members of this host's file, and those of the kit's: the lost cluster may have had other addresses.
async fn probe(file: &ClusterFile, kit: Option<&Kit>) -> Vec<Probed> {
    let mut members: Vec<_> = file.members.iter().map(|member| (member.name.clone(), member.address.clone())).collect();
    let mut probed = Vec::new();
    let file_of = |kit: &Kit| match &kit.cluster_file {
        Some(text) => ClusterFile::from_text(text, Path::new("its cluster file")),
        None => Err(Failure::failed("it has no cluster file")),
    };
    match kit.map(file_of) {
        Some(Ok(earlier)) => {
            let is_other = |address: &str| file.members.iter().all(|member| member.address != address);
            let moved = earlier.members.into_iter().filter(|member| is_other(&member.address));
            members.extend(moved.map(|member| (member.name, member.address)));
        }
        Some(Err(failure)) => {
            probed.push((
                "the members".to_owned(),
                "the kit's addresses".to_owned(),
                Contact::Unknown(failure.sentence),
            ));
        }
        None => {}
    }
    let contact = |(name, address): (String, String)| async move {
        let contact = network::contact(&address, &[]).await;
        (name, address, contact)
    };
    probed.extend(join_all(members.into_iter().map(contact)).await);
    probed
}

/// Refuses unless every host shows that it runs no node. `accepts_silence` accepts hosts that show nothing.
fn expect_lost(probed: &[Probed], accepts_silence: bool) -> Result<(), Failure> {
    let is_running = |(_, _, contact): &&Probed| matches!(contact, Contact::Running(_) | Contact::UdpClosed);
    if let Some((name, address, _)) = probed.iter().find(is_running) {
        return Err(Failure::failed(format!(
            "{name} is running at {address}, so the cluster is not lost, and nothing was restored. To make this host a member, \
             run `entangle up` on {name}; if it has no quorum, see docs/runbooks/lost-quorum.md. To restore a copy beside \
             the cluster, add --data"
        )));
    }
    let silence = |(name, address, contact): &Probed| match contact {
        Contact::Unknown(reason) => Some(format!("{name} at {address}: {reason}")),
        _ => None,
    };
    let silent: Vec<String> = probed.iter().filter_map(silence).collect();
    if silent.is_empty() || accepts_silence {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Unavailable,
        format!(
            "nothing was restored, because the cluster may still run: {}. If those hosts are lost for good, add \
             --skip-network-check; for a trial, add --quarantine",
            silent.join("; ")
        ),
    ))
}

/// Finds members that no file lists, or whose firewall rejects the probes.
async fn expect_no_caller(host: &Host) -> Result<(), Failure> {
    let config = Box::new(host.settings.server_config(None));
    check_address_unused(&config).await.map_err(|error| match error {
        ClusterError::AddressInUse(call) => Failure::failed(format!(
            "{call}, so the cluster is not lost, and nothing was restored; run `entangle up` on a running member, and if that \
             has no quorum, see docs/runbooks/lost-quorum.md"
        )),
        error => Failure::from(&error),
    })
}

/// The hosts of a stopped cluster look exactly like empty ones, so only the operator can tell.
fn confirm(backup: &Summary, can_ask: bool, console: Console) -> Result<(), Failure> {
    if !can_ask {
        return Err(Failure::usage(format!(
            "nothing was restored: no member is running, but they may only be stopped. If no member's data has survived, add \
             --yes, and the backup of {} replaces the cluster for good; for a trial, add --quarantine",
            when::format(backup.created_ms)
        )));
    }
    let effect = format!(
        "The backup of {} ({}) takes the place of the cluster for good, without its later writes. Once it runs, it expires \
         objects, sends events, writes to the vaults, and resumes the backup's schedule, which may delete old backups. \
         Say no if the data of any member has survived.",
        when::format(backup.created_ms),
        when::ago(backup.created_ms)
    );
    let is_confirmed = console.confirm(&format!("{}\nRestore the cluster?", wrap(&effect, QUESTION_WIDTH, "")));
    if is_confirmed { Ok(()) } else { Err(Failure::failed("nothing was changed")) }
}

/// Runs this command again as the user of the service, who must own the new files and may be unable to read the kit's.
fn run_as_service_user(
    service: &Service,
    (args, config): (&RestoreArgs, &Path),
    kit: &Kit,
    is_confirmed: bool,
    console: Console,
) -> Result<Report, Failure> {
    service.open_directories(args.name.as_deref(), console)?;
    let mut command = service.as_its_user()?;
    command.args(["restore", "--step", "--kit", STREAM]).env("ENTANGLE_CONFIG", absolute(config));
    let switches = [
        ("--json", console.json),
        ("--yes", is_confirmed),
        ("--without-bodies", args.without_bodies),
        ("--quarantine", args.quarantine),
        ("--skip-network-check", args.skip_network_check),
    ];
    command.args(switches.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)));
    command.args(args.backup.as_ref().map(|id| format!("--backup={id}")));
    command.args(args.members.map(|members| format!("--members={members}")));
    command.args(args.repository.store_timeout.map(|timeout| format!("--store-timeout={}s", timeout.as_secs())));
    if let Some(path) = &args.policy {
        command.arg("--trust-file").arg(absolute(path));
    }
    command.envs(args.name.as_ref().map(|name| ("ENTANGLE_NAME", name)));
    let is_provider = |name: &str| PROVIDER_PREFIXES.into_iter().any(|prefix| name.starts_with(prefix));
    command.envs(std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_provider)));
    let status = command.stdin(Stdio::piped()).spawn().and_then(|mut child| {
        if let Some(mut input) = child.stdin.take() {
            // A child that has not read the kit says why.
            let _ = input.write_all(kit.encode().1.as_bytes());
        }
        child.wait()
    });
    service::outcome(status)
}

/// Withdraws the quarantine that every restore orders. After a crash before this, `entangle cluster release` does the same.
fn take_place(finished: &mut Finished, keeps_quarantine: bool) -> Result<(), Failure> {
    let Finished { restored, wanted, .. } = finished;
    // The other groups must be restored first, and a copy of a copy has its quarantine in its state.
    if !keeps_quarantine && restored.backup.other_groups.is_empty() && !restored.backup.quarantined {
        FirstStart::default().write(&wanted.data).map_err(|error| {
            Failure::failed(format!(
                "the backup is restored, but {}: {error}; run `entangle up`, and then `entangle cluster release`",
                wanted.data.display()
            ))
        })?;
        restored.quarantined = false;
    }
    let path = wanted.keys.join(EARLIER_POLICY_FILE);
    files::write_durably(&path, restored.source_policy.as_bytes()).map_err(|error| {
        Failure::failed(format!("the backup is restored, but {}: {error}; run `entangle up`", path.display()))
    })
}

fn text(finished: &Finished, args: &RestoreArgs, kit: &Kit, console: Console) -> String {
    let Restored { quarantined, .. } = finished.restored;
    let mut text = summary_text(finished, console);
    if !kit.lacks.is_empty() {
        text += &format!("\n{}", describe_lacks(&kit.lacks));
    }
    let name = args.name.as_ref().map(|name| format!(" --name {name}")).unwrap_or_default();
    let foreground = if args.foreground { " --foreground" } else { "" };
    text += &format!(
        "\nStart this member, and then run on each other host the line that this command prints:\n\n  entangle \
         up{name}{foreground}\n{}\n{REPEAT_REVOCATIONS}\n",
        finished.fetch_text()
    );
    if quarantined {
        text += &format!("\n{QUARANTINED}\nScheduled backups wait for that.\n");
    }
    text + &group_commands(finished)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_member_is_not_a_lost_one_and_no_flag_overrides_a_running_one() {
        let beside = |contact| {
            [("a", Contact::NotRunning), ("b", contact)].map(|(name, at)| (name.to_owned(), format!("{name}:1"), at))
        };
        assert!(expect_lost(&beside(Contact::NotRunning), false).is_ok());
        let silent = beside(Contact::Unknown("no response".to_owned()));
        assert!(expect_lost(&silent, false).unwrap_err().sentence.contains("may still run: b at b:1: no response."));
        assert!(expect_lost(&silent, true).is_ok());
        for contact in [Contact::UdpClosed, Contact::Running("192.0.2.1:1".parse().unwrap())] {
            assert!(expect_lost(&beside(contact), true).unwrap_err().sentence.starts_with("b is running at b:1"));
        }
    }
}

//! `entangle seal`

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use api::seal::{Seal, SealKeys};
use node::kms::{RecoveryKey, RecoveryPublicKey, check_key_name};
use serde_json::json;

use crate::cli::{NodeArgs, SealCommand, SealMembersArgs};
use crate::console::{Align, Console, Report, escaped, table};
use crate::exit::{Exit, Failure};
use crate::remote::{Remote, is_unknown_route};
use crate::settings::Environment;

/// A change makes several calls to a key service that may be slow.
const TIMEOUT: Duration = Duration::from_secs(90);

enum Action {
    /// Like `Check`, without a call to the key service.
    Show,
    Check,
    Seal(SealKeys),
    Unseal,
}

/// A member, or a group whose members could not be listed.
struct Outcome {
    name: String,
    replica: Option<u32>,
    seal: Result<Seal, Failure>,
}

pub(super) async fn run(command: &SealCommand, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let (members, action) = match command {
        SealCommand::RecoveryKey { file } => return Ok(recovery_key(file, console)?),
        SealCommand::TestRecoveryKey { file, recovery, members } => {
            return Ok(Box::pin(test_recovery_key(file, recovery.as_deref(), members, environment)).await?);
        }
        SealCommand::Read { file } => {
            let text = files::read_text(file).map_err(|error| unusable(file, &error))?;
            return Ok(Report::done(json!({ "content": text.as_str() }), text.as_str()));
        }
        SealCommand::On { key, recovery, members } => {
            let invalid = |error: node::kms::Error| Failure::usage(error.message);
            key.as_deref().map(check_key_name).transpose().map_err(invalid)?;
            recovery.as_deref().map(str::parse::<RecoveryPublicKey>).transpose().map_err(invalid)?;
            let mut keys = SealKeys::default();
            (keys.key, keys.recovery) = (key.clone(), recovery.clone());
            (members, Action::Seal(keys))
        }
        SealCommand::Off(members) => (members, Action::Unseal),
        SealCommand::Status(members) => (members, Action::Check),
    };
    let (outcomes, not_members) = Box::pin(at_members(members, &action, environment)).await?;
    Ok(report(outcomes, &not_members, &action, console))
}

fn recovery_key(file: &Path, console: Console) -> Result<Report, Failure> {
    let (key, is_new) = match RecoveryKey::create(file) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => (RecoveryKey::read(file), false),
        created => (created, true),
    };
    let public = key.map_err(|error| unusable(file, &error))?.public().to_string();
    if is_new {
        console.remark(&format!(
            "created a new private recovery key in {}; keep copies offline, and none on a node",
            file.display()
        ));
    }
    Ok(Report::done(json!({ "recovery": public, "created": is_new }), public))
}

async fn test_recovery_key(
    file: &Path,
    expected: Option<&str>,
    members: &SealMembersArgs,
    environment: &Environment,
) -> Result<Report, Failure> {
    let public = RecoveryKey::read(file).map_err(|error| unusable(file, &error))?.public();
    let (file, mut opened) = (file.display(), Vec::new());
    if let Some(expected) = expected {
        if public != expected.parse().map_err(|error: node::kms::Error| Failure::usage(error.message))? {
            return Err(Failure::failed(format!("{file} holds another recovery key, or has a typo")));
        }
        let json = json!({ "recovery": public.to_string(), "members": opened });
        return Ok(Report::done(json, format!("{file} holds that recovery key.")));
    }
    for Outcome { name, seal, .. } in at_members(members, &Action::Show, environment).await?.0 {
        let seal = seal.map_err(|failure| Failure::new(failure.exit, format!("{name}: {}", failure.sentence)))?;
        if seal.sealed && seal.recovery != Some(public.to_string()) {
            let name = escaped(&name);
            return Err(Failure::failed(format!(
                "{file} does not open the seal of {name}: it is another key, or has a typo"
            )));
        }
        opened.extend(seal.sealed.then_some(name));
    }
    if opened.is_empty() {
        return Err(Failure::failed("no member is sealed; name the public recovery key with --recovery"));
    }
    let text = format!("{file} opens the seal of {}.", escaped(&opened.join(", ")));
    Ok(Report::done(json!({ "recovery": public.to_string(), "members": opened }), text))
}

fn unusable(file: &Path, error: &std::io::Error) -> Failure {
    let exit = if error.kind() == ErrorKind::NotFound { Exit::NotFound } else { Exit::Failed };
    Failure::new(exit, format!("{}: {error}", file.display()))
}

/// Continues after a failure: when a key service is lost, every member that still runs must be reached.
/// Also returns the names of the nodes that have the current keys and were never added, because they serve no requests.
async fn at_members(
    args: &SealMembersArgs,
    action: &Action,
    environment: &Environment,
) -> Result<(Vec<Outcome>, Vec<String>), Failure> {
    let remote = Remote::open_for(&args.remote, environment, TIMEOUT)?;
    if let Some(name) = &args.node {
        let remote = remote.at_node(&NodeArgs { node: Some(name.clone()) }).await?;
        let replica = remote.request(|api| api.status()).await?.replica;
        return Ok((vec![at_member(&remote, replica, name.clone(), action).await], Vec::new()));
    }
    let (mut outcomes, mut not_members) = (Vec::new(), Vec::new());
    for group in remote.groups().await? {
        match remote.for_group(group.id)?.request(|api| api.members()).await {
            Ok(listed) => {
                for &replica in &listed.members {
                    let node = listed.nodes.iter().find(|node| node.replica == replica);
                    let name = node.map_or_else(|| format!("r{replica}"), |node| node.name.clone());
                    outcomes.push(at_member(&remote, replica, name, action).await);
                }
                for node in listed.nodes.iter().filter(|node| !node.member && node.departed != Some(true)) {
                    if !is_locked_out(node.replica, &outcomes) {
                        not_members.push(node.name.clone());
                    }
                }
            }
            Err(failure) => {
                outcomes.push(Outcome { name: format!("group {}", group.name), replica: None, seal: Err(failure) });
            }
        }
    }
    Ok((outcomes, not_members))
}

fn is_locked_out(replica: u32, outcomes: &[Outcome]) -> bool {
    outcomes.iter().any(|outcome| outcome.seal.as_ref().is_ok_and(|seal| seal.locked_out.contains(&replica)))
}

async fn at_member(remote: &Remote, replica: u32, name: String, action: &Action) -> Outcome {
    let remote = remote.at_replica(replica);
    let api = remote.client.api();
    let response = match action {
        Action::Show => api.key_seal(false).await,
        Action::Check => api.key_seal(true).await,
        Action::Seal(keys) => api.seal_keys(keys).await,
        Action::Unseal => api.unseal_keys().await,
    };
    let seal = match response {
        Ok(seal) if seal.replica == replica => Ok(seal.into_inner()),
        Ok(_) => Err(Failure::failed("another node has served the request; give this member's address in --endpoint")),
        Err(error) if is_unknown_route(&error) => Err(Failure::failed("sealing needs release 0.5.0 on every member")),
        Err(error) => Err(remote.failure(&error)),
    };
    Outcome { name, replica: Some(replica), seal }
}

/// One member in the JSON output.
#[derive(serde::Serialize)]
struct MemberSeal {
    name: String,
    #[serde(flatten)]
    seal: serde_json::Value,
}

fn report(outcomes: Vec<Outcome>, not_members: &[String], action: &Action, console: Console) -> Report {
    let any =
        |sealed: bool| outcomes.iter().any(|outcome| outcome.seal.as_ref().is_ok_and(|seal| seal.sealed == sealed));
    let (is_mixed, is_check) = (any(true) && any(false), matches!(action, Action::Check));
    let is_seal_used = any(true);
    let (mut exit, mut rows, mut members, mut notes) = (Exit::Done, Vec::new(), Vec::new(), String::new());
    for Outcome { name, replica, seal } in outcomes {
        let (seal, member) = match seal {
            Ok(seal) => (seal.clone(), json!(seal)),
            Err(failure) => {
                exit = exit.or_worse(failure.exit);
                let (member, mut seal) =
                    (json!({ "replica": replica, "state": "unknown", "problem": failure.sentence }), Seal::default());
                (seal.state, seal.problem) = ("unknown".to_owned(), Some(failure.sentence));
                (seal, member)
            }
        };
        if let Some(problem) = &seal.problem {
            notes += &format!("  {}: {}\n", console.style.bad(&escaped(&name)), escaped(problem));
        }
        // A member that was started with the recovery key has still done what was asked.
        if is_mixed || (seal.problem.is_some() && (is_check || seal.state != "recovery")) {
            exit = exit.or_worse(Exit::Failed);
        }
        members.push(MemberSeal { name: name.clone(), seal: member });
        let recovery = seal.recovery.map(|key| format!("{key:.26}…"));
        let cells = [Some(name), Some(seal.state), seal.service, seal.key, recovery];
        rows.push(cells.map(|cell| escaped(cell.as_deref().unwrap_or("-"))));
    }
    for name in not_members.iter().filter(|_| is_seal_used || !is_check) {
        if is_seal_used {
            exit = exit.or_worse(Exit::Failed);
        }
        notes += &format!(
            "  {}: left out, because it is not a member, but it has received the cluster's keys; add it and run this \
             command again, or lock it out with `entangle cluster rotate-keys` and delete its directories\n",
            console.style.bad(&escaped(name))
        );
    }
    let advice = match action {
        Action::Check if is_mixed => {
            "\nThe members that are not sealed expose the keys of all. Run `entangle seal on`.\n"
        }
        Action::Show | Action::Check => "",
        _ if exit != Exit::Done => "\nThe change is not complete. Correct the problems, and run the command again.\n",
        Action::Seal(_) => {
            "\nCopies and snapshots from before the first seal still hold plain keys; see docs/encryption.md#earlier-copies\n"
        }
        Action::Unseal => "",
    };
    let table = table(console.style, Align::Left, ["member", "state", "service", "key", "recovery key"], rows);
    Report {
        exit,
        json: json!({ "members": members, "not_members": not_members }),
        text: format!("{table}{notes}{advice}"),
    }
}

/// The line of `entangle status`, for a node that is sealed. Health has the problems of all members.
pub(super) async fn describe_status(remote: &Remote, replica: u32) -> Option<String> {
    let seal = remote.at_replica(replica).client.api().key_seal(false).await.ok()?.into_inner();
    Some(escaped(&format!("{}, with the key {}", seal.state, seal.key?)))
}

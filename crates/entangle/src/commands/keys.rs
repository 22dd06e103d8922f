//! `entangle keys`, and `entangle cluster rotate-keys`

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use api::Secret;
use api::identity::{ACCESS_KEY_EXISTS, Key, KeySummary, KeyUpdate, KeyWithSecret, NewKey, NewRights, NewSecret};
use api::identity::{Rights, RightsKind, SecretCheck};
use client::{Error, Parsed};
use serde_json::{Value, json};
use server::credentials::{check_access_key, check_secret_key};

use super::backup_key::LastBackup;
use super::rights;
use crate::cli::{
    ClusterRotateKeysArgs, KeyArgs, KeysAddArgs, KeysCommand, KeysRotateArgs, KeysUpdateArgs, RemoteArgs,
};
use crate::console::{Align, Console, Report, columns, counted, escaped, table};
use crate::exit::{Exit, Failure};
use crate::remote::{Remote, is_unknown_route};
use crate::settings::Environment;
use crate::when;

const SHOWN_ONCE: &str = "The secret is shown this once; it cannot be read back.";
const IMPLIED_ADMINISTRATOR: &str = "no rights were given, so this key is an administrator; limit it with `entangle keys \
                                     update`, and refuse such keys with `entangle cluster strict on`";
/// How long a rotation of the cluster's keys may take: the node gives each of up to five stages a minute.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(360);
/// Access keys that `cluster rotate-keys` names in its text; the JSON output has all.
const EXPOSED_SHOWN_MAX: usize = 50;

pub(super) async fn run(command: &KeysCommand, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    match command {
        KeysCommand::Add(args) => Box::pin(add(args, console, environment)).await,
        KeysCommand::List(args) => list(&args.remote, console, environment).await,
        KeysCommand::Check(args) => super::check::run(args, console, environment).await,
        KeysCommand::Show(args) => {
            let id = checked(&args.id)?;
            let remote = Remote::open(&args.remote, environment)?;
            let key = remote.client.api().key(id).await.map_err(|error| failure(&remote, id, &error))?;
            let text = describe(&key, None, console);
            Ok(Report::done(key.into_json(), text))
        }
        KeysCommand::Update(args) => update(args, console, environment).await,
        KeysCommand::Rotate(args) => rotate(args, console, environment).await,
        KeysCommand::Recover(args) => Ok(super::recover_key::run(args, environment).await?),
        KeysCommand::Disable(args) => set_disabled(args, true, console, environment).await,
        KeysCommand::Enable(args) => set_disabled(args, false, console, environment).await,
        KeysCommand::Remove(args) => {
            let id = checked(&args.old_key)?;
            let remote = Remote::open(&args.remote, environment)?;
            let backup = LastBackup::read(&remote).await;
            remote.client.api().remove_key(id).await.map_err(|error| failure(&remote, id, &error))?;
            Ok(backup.warn(id, Report::done(json!({ "access_key": id }), format!("Removed the access key {id}."))))
        }
    }
}

/// Sends only the fields that flags give, so that a node of an older build refuses limits instead of ignoring them.
async fn add(args: &KeysAddArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let request = NewKey {
        access_key: args.new_key.as_deref().map(checked).transpose()?.map(str::to_owned),
        secret_key: args.secret_file.as_deref().map(read_secret).transpose()?,
        description: args.description.clone(),
        rights: rights::of_flags(&args.rights)?,
        expires_ms: args.expires.as_deref().map(expiry).transpose()?,
        if_absent: args.if_absent,
        disabled: false,
    };
    let remote = Remote::open(&args.remote, environment)?;
    if let Some(id) = request.access_key.as_deref().filter(|_| !args.yes && !args.if_absent && console.can_ask()) {
        confirm_replacement(&remote, id, console).await?;
    }
    let backup = LastBackup::read(&remote).await;
    let before = match request.access_key.as_deref().filter(|_| request.rights.is_some()) {
        Some(id) => present_rights(&remote, id).await,
        None => None,
    };
    let mut added = match (remote.client.api().add_key(&request).await, &request.access_key) {
        (Err(Error::Refused(refused)), Some(id)) if args.if_absent && refused.code == ACCESS_KEY_EXISTS => {
            return Ok(existing(&remote, id, &request, console).await?);
        }
        (added, _) => added.map_err(|error| remote.failure(&error))?,
    };
    if args.if_absent {
        let mut json = added.into_json();
        json["created"] = json!(true);
        added = Parsed::from_json(json)?;
    }
    rights::warn_of_dropped_policy(before.as_ref(), request.rights.as_ref(), console);
    let note = match (added.replaced == Some(true), request.rights.is_some()) {
        (true, true) => {
            "This key existed: its secret and its rights were replaced, and the old secret no longer works.\n"
        }
        (true, false) => {
            "This key existed: its secret was replaced, and the old secret no longer works. Its rights stay.\n"
        }
        (false, _) => "",
    };
    let is_implied_administrator = added.replaced != Some(true) && request.rights.is_none();
    let report = report_secret(added, args.secret_file.is_some(), note, &backup, console);
    if is_implied_administrator {
        console.remark(&format!("warning: {IMPLIED_ADMINISTRATOR}"));
    }
    rights::warn_of_missing_buckets(&remote, &args.rights, console).await;
    Ok(report)
}

/// The result of `--if-absent` for a key that exists. Success promises that the key works, with the secret in `--secret-file`.
async fn existing(remote: &Remote, id: &str, request: &NewKey, console: Console) -> Result<Report, Failure> {
    if let Some(secret_key) = request.secret_key.clone() {
        let check = SecretCheck { secret_key };
        if !remote.request(|api| api.check_secret(id, &check)).await?.matches {
            return Err(Failure::failed(format!(
                "the access key {id} exists already, with another secret; to replace that, run `entangle keys rotate {id} \
                 --secret-file FILE`"
            )));
        }
    }
    let key = remote.client.api().key(id).await.map_err(|error| failure(remote, id, &error))?;
    let (expires_ms, is_disabled) = (key.summary.expires_ms, key.summary.disabled == Some(true));
    if is_disabled || expires_ms.is_some_and(|ms| ms <= when::now_ms()) {
        return Err(Failure::failed(format!(
            "the access key {id} exists already, but is disabled or has expired; see `entangle keys show {id}`"
        )));
    }
    if request.expires_ms.is_some() && expires_ms.is_none() {
        return Err(Failure::failed(format!(
            "the access key {id} exists already, and never expires; run `entangle keys update {id} --expires WHEN`"
        )));
    }
    if request.rights.as_ref().zip(key.rights.as_ref()).is_some_and(|(asked, held)| !are_same(asked, held)) {
        return Err(Failure::failed(format!(
            "the access key {id} exists already, with other rights; change them with `entangle keys update {id}`"
        )));
    }
    let text = format!(
        "{}\nThis key exists already, and is unchanged. If its secret is lost, run `entangle keys rotate {id}`.",
        describe(&key, None, console)
    );
    let mut json = key.into_json();
    json["created"] = json!(false);
    Ok(Report::done(json, text))
}

/// Ignores the order of grants, a slash after the name of a bucket, and the layout of a policy.
fn are_same(asked: &NewRights, held: &Rights) -> bool {
    let grants = |grants: &[String]| -> BTreeSet<String> {
        let with_slash = |grant: &String| format!("{grant}{}", if grant.matches('/').count() == 2 { "/" } else { "" });
        grants.iter().map(with_slash).collect()
    };
    let policy = |text: Option<&str>| text.map(|text| serde_json::from_str::<Value>(text).ok());
    (asked.admin, asked.monitor) == (held.admin, held.monitor)
        && grants(&asked.allow) == grants(&held.allow)
        && policy(asked.policy.as_deref()) == policy(held.policy.as_deref())
}

/// What an error of a request about the key `id` means to the user.
fn failure(remote: &Remote, id: &str, error: &Error) -> Failure {
    match error {
        Error::Refused(refused) if refused.code == "NoSuchAccessKey" => {
            Failure::new(Exit::NotFound, format!("there is no access key `{id}`; see `entangle keys list`"))
        }
        error => remote.failure(error),
    }
}

/// `None` if the key cannot be read. That must not prevent the change, which may be an urgent restriction.
async fn present_rights(remote: &Remote, id: &str) -> Option<Rights> {
    remote.client.api().key(id).await.ok()?.into_inner().rights
}

/// A mistyped or forgotten name would cut off the clients of an existing key.
async fn confirm_replacement(remote: &Remote, id: &str, console: Console) -> Result<(), Failure> {
    // Release 0.1.0 has no route for a single key.
    let listed = remote.request(|api| api.keys()).await?;
    let Some(key) = listed.keys.iter().find(|key| key.access_key == id) else { return Ok(()) };
    let used = key.last_used_ms.map(|ms| format!(", last used {}", when::format(ms))).unwrap_or_default();
    let question = format!(
        "The access key {id} exists{used}. A new secret cuts off its clients at once;\n`entangle keys rotate` gives them time, and \
         `entangle keys update` changes only its rights.\nReplace its secret?"
    );
    if console.confirm(&question) { Ok(()) } else { Err(Failure::failed(format!("the access key {id} is unchanged"))) }
}

async fn list(remote: &RemoteArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let listed = Remote::open(remote, environment)?.request(|api| api.keys()).await?;
    let row = |key: &KeySummary| {
        let state = match key.expires_ms {
            _ if key.disabled == Some(true) => "disabled".to_owned(),
            Some(ms) => describe_expiry(ms),
            None => "active".to_owned(),
        };
        let used = key.last_used_ms.map_or_else(|| "-".to_owned(), when::format);
        [escaped(&key.access_key), summarize_rights(key), state, used, escaped(&key.description)]
    };
    let rows: Vec<_> = listed.keys.iter().map(row).collect();
    let total = counted(rows.len() as u64, "access key", "access keys");
    let rows = table(console.style, Align::Left, ["key", "rights", "state", "last used", "description"], rows);
    let note = missing_uses(listed.last_used_missing_members.as_deref());
    let note = note.map(|note| format!("The last use is {note}.")).unwrap_or_default();
    Ok(Report::done(listed.into_json(), format!("{total}\n{rows}{note}")))
}

/// The kind of a key, and its first grant.
fn summarize_rights(key: &KeySummary) -> String {
    let kind = key.kind.clone().unwrap_or(RightsKind::Administrator);
    let grants = key.allow.as_deref().unwrap_or_default();
    let mut parts: Vec<String> = grants.first().map(|grant| escaped(grant)).into_iter().collect();
    parts.extend((grants.len() > 1).then(|| format!("{} more", grants.len() - 1)));
    parts.extend((key.has_policy == Some(true)).then(|| "policy".to_owned()));
    if parts.is_empty() { kind.to_string() } else { format!("{kind}: {}", parts.join(", ")) }
}

/// Says whose requests the last use may lack.
fn missing_uses(members: Option<&[u32]>) -> Option<String> {
    let members: Vec<String> = members?.iter().map(u32::to_string).collect();
    let noun = if members.len() == 1 { "member" } else { "members" };
    (!members.is_empty()).then(|| format!("incomplete: {noun} {} could not be asked", members.join(", ")))
}

async fn set_disabled(
    args: &KeyArgs,
    disabled: bool,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (id, request) = (checked(&args.id)?, KeyUpdate { disabled: Some(disabled), ..KeyUpdate::default() });
    let remote = Remote::open(&args.remote, environment)?;
    let backup = LastBackup::read(&remote).await;
    let key = remote.client.api().update_key(id, &request).await.map_err(|error| failure(&remote, id, &error))?;
    let note = if disabled {
        format!("The key is refused until `entangle keys enable {id}`. Its sessions have ended.")
    } else {
        "The key is enabled.".to_owned()
    };
    let text = format!("{}\n{note}", describe(&key, None, console));
    let report = Report::done(key.into_json(), text);
    Ok(if disabled { backup.warn(id, report) } else { report })
}

async fn update(args: &KeysUpdateArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let id = checked(&args.key.id)?;
    let expiry_or_never = |text: &str| (text != "never").then(|| expiry(text)).transpose();
    let request = KeyUpdate {
        description: args.description.clone(),
        rights: rights::of_flags(&args.rights)?,
        expires_ms: args.expires.as_deref().map(expiry_or_never).transpose()?,
        disabled: None,
    };
    if request == KeyUpdate::default() {
        return Err(Failure::usage("name what to change: rights, --expires or --description").into());
    }
    let remote = Remote::open(&args.key.remote, environment)?;
    let backup = LastBackup::read(&remote).await;
    let before = if request.rights.is_some() { present_rights(&remote, id).await } else { None };
    let key = remote.client.api().update_key(id, &request).await.map_err(|error| failure(&remote, id, &error))?;
    rights::warn_of_dropped_policy(before.as_ref(), request.rights.as_ref(), console);
    rights::warn_of_missing_buckets(&remote, &args.rights, console).await;
    let text = describe(&key, None, console);
    let is_restricted = request.rights.is_some_and(|rights| !rights.admin) || request.expires_ms.flatten().is_some();
    let report = Report::done(key.into_json(), text);
    Ok(if is_restricted { backup.warn(id, report) } else { report })
}

async fn rotate(args: &KeysRotateArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let secret = args.secret_file.as_deref().map(read_secret).transpose()?;
    let remote = Remote::open(&args.key.remote, environment)?;
    let backup = LastBackup::read(&remote).await;
    let rotated = new_secret(&remote, &args.key.id, secret, args.grace).await?;
    Ok(report_secret(rotated, args.secret_file.is_some(), "", &backup, console))
}

async fn new_secret(
    remote: &Remote,
    id: &str,
    secret_key: Option<Secret>,
    grace: Duration,
) -> Result<Parsed<KeyWithSecret>, Failure> {
    let grace_s = u32::try_from(grace.as_secs()).map_err(|_| Failure::usage("--grace is too long"))?;
    let (id, request) = (checked(id)?, NewSecret { secret_key, grace_s });
    remote.client.api().rotate_secret(id, &request).await.map_err(|error| failure(remote, id, &error))
}

/// The text leaves out a secret that the user supplied. The JSON document always has the field `secret_key`.
fn report_secret(
    response: Parsed<KeyWithSecret>,
    is_supplied: bool,
    note: &str,
    backup: &LastBackup,
    console: Console,
) -> Report {
    let (secret, warning) = if is_supplied {
        ("(from --secret-file)", String::new())
    } else {
        (response.secret_key.0.as_str(), console.style.dim(SHOWN_ONCE))
    };
    let key = describe(&response.key, Some(secret), console);
    let id = response.key.summary.access_key.clone();
    let report = backup.warn(&id, Report::done(response.into_json(), format!("{key}\n{note}{warning}")));
    if is_supplied { report } else { console.report_secrets(report) }
}

pub(super) async fn run_rotate_cluster(
    args: &ClusterRotateKeysArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let remote = Remote::open_for(&args.remote, environment, ROTATION_TIMEOUT)?;
    let own = remote.connection().options.credentials.as_ref();
    if args.access_keys && own.is_some_and(|own| own.session_token().is_some()) {
        return Err(Failure::usage("--access-keys needs an access key, because the rotation ends all sessions").into());
    }
    let backup = LastBackup::read(&remote).await;
    let has_private_ca = Box::pin(super::ca::is_in_use(&remote)).await;
    let has_schedule = match remote.client.api().backup_schedule().await {
        Ok(backups) => Some(backups.schedule.is_some()),
        Err(error) => is_unknown_route(&error).then_some(false),
    };
    let rotation = remote.request(|api| api.rotate_cluster_keys()).await?;
    let members: Vec<String> = rotation.members.iter().map(u32::to_string).collect();
    let mut report = format!(
        "Rotated the cluster key and the CA key at members {}.\nOlder node certificates, join and gateway tokens, and temporary credentials no \
         longer work.\nMembers keep their signing keys: if a member's keys directory has leaked, replace that member and rotate again.\n\
         Back up a keys directory again: new data cannot be read without its file rotated.keys.\n",
        members.join(", ")
    );
    if has_private_ca {
        report += "The private CA for HTTPS is unchanged, and former members know its key. To replace it, see \
                   docs/https.md#replace-the-ca.\n";
    }
    if has_schedule != Some(false) {
        report += "\nScheduled backups are suspended, because former members know the backup key. Start a new repository with \
                   a new key,\nor, if that key has not leaked, run `entangle backup schedule keep-key`; see \
                   docs/backup.md#after-a-key-rotation.\n";
    }
    if backup.is_unscheduled() {
        report += "\nA job that runs `entangle backup` is not suspended, and its next backup holds the new keys. If its backup key \
                   may have leaked,\nstop the job until it has a new key and a new repository; see \
                   docs/runbooks/keys.md#the-backup-key.\n";
    }
    let mut exposed: Vec<String> = rotation.exposed_access_keys.iter().map(|id| escaped(id)).collect();
    let mut rotated = Vec::new();
    if args.access_keys {
        // The key that signs these requests goes last.
        exposed.sort_by_key(|id| own.is_some_and(|own| own.access_key() == id));
        let mut remaining = Vec::new();
        // A failure must not end the command: the secrets that it has replaced so far would be lost.
        for id in exposed {
            match new_secret(&remote, &id, None, args.grace).await {
                Ok(key) => rotated.push((id, key.into_inner().secret_key.0)),
                Err(failure) => {
                    console.remark(&format!("the rotation of {id} was not confirmed, so rotate it again: {failure}"));
                    remaining.push(id);
                }
            }
        }
        exposed = remaining;
        let rows: Vec<_> = rotated.iter().map(|(id, secret)| (id, escaped(secret))).collect();
        report += &format!(
            "\nNew secrets, shown this once. Update clients, credentials files and ENTANGLE_SECRET_KEY:\n{}",
            columns(console.style, &rows)
        );
    }
    if !exposed.is_empty() {
        let more = if exposed.len() > EXPOSED_SHOWN_MAX { ", ... (--json lists all)" } else { "" };
        report += &format!(
            "\nFormer members could read the secrets of {}:\n  {}{more}\nRotate each with `entangle keys rotate ID`, or all by running \
             this command with --access-keys.\n",
            counted(exposed.len() as u64, "access key", "access keys"),
            exposed[..exposed.len().min(EXPOSED_SHOWN_MAX)].join(", ")
        );
    }
    let is_incomplete = args.access_keys && !exposed.is_empty();
    let mut result = rotation.into_json();
    result["exposed_access_keys"] = json!(exposed);
    result["backups_suspended"] = json!(has_schedule);
    result["rotated_access_keys"] =
        rotated.iter().map(|(id, secret)| json!({ "access_key": id, "secret_key": secret })).collect();
    let mut report = rotated.iter().fold(Report::done(result, report), |report, (id, _)| backup.warn(id, report));
    if is_incomplete {
        report.exit = Exit::Failed;
    }
    Ok(if rotated.is_empty() { report } else { console.report_secrets(report) })
}

/// The ID of a key, if it is valid.
fn checked(id: &str) -> Result<&str, Failure> {
    check_access_key(id).map_err(|rule| Failure::usage(format!("{id:?} cannot be used: {rule}")))?;
    Ok(id)
}

fn expiry(text: &str) -> Result<u64, Failure> {
    let ms = when::future("expires", text)?;
    if ms > when::now_ms() { Ok(ms) } else { Err(Failure::usage(format!("--expires: {text} is not in the future"))) }
}

fn describe_expiry(ms: u64) -> String {
    format!("{} {}", if ms > when::now_ms() { "expires" } else { "expired" }, when::format(ms))
}

fn describe(key: &Key, secret: Option<&str>, console: Console) -> String {
    let mut rows = vec![("access key", escaped(&key.summary.access_key))];
    rows.extend(secret.map(|secret| ("secret key", escaped(secret))));
    rows.push(("description", escaped(&key.summary.description)));
    rows.extend(rights::rows(key.rights.as_ref()));
    rows.extend((key.summary.disabled == Some(true)).then(|| ("state", "disabled".to_owned())));
    rows.extend(key.summary.expires_ms.map(|ms| ("validity", describe_expiry(ms))));
    rows.extend(key.previous_secret_until_ms.map(|ms| ("old secret", describe_expiry(ms))));
    // Older releases record no use.
    if secret.is_none() && key.summary.disabled.is_some() {
        let used = key.summary.last_used_ms.map_or_else(|| "no use recorded".to_owned(), when::format);
        let note = missing_uses(key.last_used_missing_members.as_deref()).map(|note| format!(" ({note})"));
        rows.push(("last used", used + &note.unwrap_or_default()));
    }
    rows.retain(|(_, value)| !value.is_empty());
    columns(console.style, &rows)
}

fn read_secret(path: &Path) -> anyhow::Result<Secret> {
    let text = if path.as_os_str() == "-" { files::read_text_from(std::io::stdin()) } else { files::read_text(path) };
    let text = text.with_context(|| {
        format!("{} cannot be read; name the file with the secret in --secret-file", path.display())
    })?;
    let secret = Secret(text.trim().to_owned());
    check_secret_key(&secret.0)
        .map_err(|rule| Failure::usage(format!("the secret in {} cannot be used: {rule}", path.display())))?;
    Ok(secret)
}

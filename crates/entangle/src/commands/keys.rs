//! `entangle keys`, and `entangle cluster rotate-keys`

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use http::Method;
use serde_json::{Value, json};
use server::credentials::{check_access_key, check_secret_key};
use zeroize::Zeroizing;

use super::rights::{self, items, text};
use crate::cli::{ClusterRotateKeysArgs, KeysAddArgs, KeysCommand, KeysRotateArgs, KeysUpdateArgs, RemoteArgs};
use crate::console::{Console, Report, columns, counted};
use crate::exit::Failure;
use crate::remote::{Remote, find_credentials};
use crate::settings::Environment;
use crate::when;

const SHOWN_ONCE: &str = "The secret is shown this once; it cannot be read back.";
/// How long a rotation of the cluster's keys may take: the node gives each of up to five stages a minute.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(360);
/// Access keys that `cluster rotate-keys` names in its text; the JSON output has all.
const EXPOSED_SHOWN_MAX: usize = 50;

pub(super) async fn run(command: &KeysCommand, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    match command {
        KeysCommand::Add(args) => add(args, console, environment).await,
        KeysCommand::List(args) => list(&args.remote, console, environment).await,
        KeysCommand::Show(args) => {
            let route = route(&args.id)?;
            let key = Remote::open(&args.remote, environment)?.call(Method::GET, &route, None).await?;
            Ok(Report::done(key.clone(), describe(&key, console)))
        }
        KeysCommand::Update(args) => update(args, console, environment).await,
        KeysCommand::Rotate(args) => rotate(args, console, environment).await,
        KeysCommand::Remove(args) => {
            let (id, route) = (&args.old_key, route(&args.old_key)?);
            Remote::open(&args.remote, environment)?.call(Method::DELETE, &route, None).await?;
            Ok(Report::done(json!({ "access_key": id }), format!("Removed the access key {id}.")))
        }
    }
}

/// Sends only the fields that flags give, so that a node of an older build refuses limits instead of ignoring them.
async fn add(args: &KeysAddArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let mut wanted = json!({ "description": args.description });
    if let Some(id) = &args.new_key {
        route(id)?;
        wanted["access_key"] = json!(id);
    }
    if let Some(path) = &args.secret_file {
        wanted["secret_key"] = json!(*read_secret(path)?);
    }
    let rights = rights::of_flags(&args.rights)?;
    if let Some(rights) = &rights {
        wanted["rights"] = rights.clone();
    }
    if let Some(expires) = &args.expires {
        wanted["expires_ms"] = json!(expiry(expires)?);
    }
    let key = Remote::open(&args.remote, environment)?.call(Method::POST, "keys", Some(&wanted)).await?;
    let note = match (key["replaced"] == true, rights.is_some()) {
        (true, true) => {
            "This key existed: its secret and its rights were replaced, and the old secret no longer works.\n"
        }
        (true, false) => {
            "This key existed: its secret was replaced, and the old secret no longer works. Its rights stay.\n"
        }
        (false, false) => "This key is an administrator. For an application, limit it with --allow or --policy.\n",
        (false, true) => "",
    };
    Ok(Report::done(key.clone(), format!("{}\n{note}{}", describe(&key, console), console.style.dim(SHOWN_ONCE))))
}

async fn list(remote: &RemoteArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let listed = Remote::open(remote, environment)?.call(Method::GET, "keys", None).await?;
    let line = |key: &Value| {
        let expiry = key["expires_ms"].as_u64().map(|ms| format!("({})  ", describe_expiry(ms))).unwrap_or_default();
        let kind = key["kind"].as_str().unwrap_or("administrator");
        format!("{kind:<13}  {expiry}{}", text(&key["description"])).trim_end().to_owned()
    };
    let keys = items(&listed["keys"]);
    let rows: Vec<_> = keys.iter().map(|key| (key["access_key"].as_str().unwrap_or_default(), line(key))).collect();
    let total = counted(keys.len() as u64, "access key", "access keys");
    Ok(Report::done(listed.clone(), format!("{total}\n{}", columns(console.style, &rows))))
}

async fn update(args: &KeysUpdateArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let (route, mut wanted) = (route(&args.key.id)?, json!({}));
    if let Some(description) = &args.description {
        wanted["description"] = json!(description);
    }
    if let Some(rights) = rights::of_flags(&args.rights)? {
        wanted["rights"] = rights;
    }
    if let Some(expires) = &args.expires {
        wanted["expires_ms"] = json!((expires != "never").then(|| expiry(expires)).transpose()?);
    }
    if wanted == json!({}) {
        return Err(Failure::usage("name what to change: rights, --expires or --description").into());
    }
    let key = Remote::open(&args.key.remote, environment)?.call(Method::PUT, &route, Some(&wanted)).await?;
    Ok(Report::done(key.clone(), describe(&key, console)))
}

async fn rotate(args: &KeysRotateArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let secret = args.secret_file.as_deref().map(read_secret).transpose()?;
    let remote = Remote::open(&args.key.remote, environment)?;
    let key = new_secret(&remote, &args.key.id, secret.as_deref(), args.grace).await?;
    Ok(Report::done(key.clone(), format!("{}\n{}", describe(&key, console), console.style.dim(SHOWN_ONCE))))
}

async fn new_secret(remote: &Remote, id: &str, secret: Option<&String>, grace: Duration) -> Result<Value, Failure> {
    let grace_s = u32::try_from(grace.as_secs()).map_err(|_| Failure::usage("--grace is too long"))?;
    let wanted = json!({ "secret_key": secret, "grace_s": grace_s });
    remote.call(Method::POST, &format!("{}/secret", route(id)?), Some(&wanted)).await
}

pub(super) async fn run_rotate_cluster(
    args: &ClusterRotateKeysArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let own = find_credentials(&args.remote, environment)?.map(|(credentials, _)| credentials);
    if args.access_keys && own.as_ref().is_some_and(|own| own.session_token().is_some()) {
        return Err(Failure::usage("--access-keys needs an access key, because the rotation ends all sessions").into());
    }
    let remote = Remote::open_for(&args.remote, environment, ROTATION_TIMEOUT)?;
    let mut result = remote.call(Method::POST, "rotation", None).await?;
    let members: Vec<String> = items(&result["members"]).iter().map(Value::to_string).collect();
    let mut report = format!(
        "Rotated the cluster key and the CA key at members {}.\nOlder node certificates, join and gateway tokens, and temporary credentials no \
         longer work.\nBack up a keys directory again: new data cannot be read without its file rotated.keys.\n",
        members.join(", ")
    );
    let mut exposed: Vec<String> = items(&result["exposed_access_keys"]).iter().map(text).collect();
    let mut rotated = Vec::new();
    if args.access_keys {
        // The key that signs these requests goes last.
        exposed.sort_by_key(|id| own.as_ref().is_some_and(|own| own.access_key() == id));
        let mut remaining = Vec::new();
        // A failure must not end the command: the secrets that it has replaced so far would be lost.
        for id in exposed {
            match new_secret(&remote, &id, None, args.grace).await {
                Ok(key) => rotated.push(json!({ "access_key": id, "secret_key": key["secret_key"] })),
                Err(failure) => {
                    console.remark(&format!("{id} was not rotated: {failure}"));
                    remaining.push(id);
                }
            }
        }
        exposed = remaining;
        let rows: Vec<_> = rotated
            .iter()
            .map(|key| (key["access_key"].as_str().unwrap_or_default(), text(&key["secret_key"])))
            .collect();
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
    (result["exposed_access_keys"], result["rotated_access_keys"]) = (json!(exposed), json!(rotated));
    let mut report = Report::done(result, report);
    if is_incomplete {
        report.exit = crate::exit::Exit::Failed;
    }
    Ok(report)
}

/// The route of a key, if the ID is valid.
fn route(id: &str) -> Result<String, Failure> {
    check_access_key(id).map_err(|rule| Failure::usage(format!("{id:?} cannot be used: {rule}")))?;
    Ok(format!("keys/{id}"))
}

fn expiry(text: &str) -> Result<u64, Failure> {
    let ms = when::future("expires", text)?;
    if ms > when::now_ms() { Ok(ms) } else { Err(Failure::usage(format!("--expires: {text} is not in the future"))) }
}

fn describe_expiry(ms: u64) -> String {
    format!("{} {}", if ms > when::now_ms() { "expires" } else { "expired" }, when::format(ms))
}

fn describe(key: &Value, console: Console) -> String {
    let mut rows = vec![("access key", text(&key["access_key"])), ("secret key", text(&key["secret_key"]))];
    rows.push(("description", text(&key["description"])));
    rows.extend(rights::rows(&key["rights"]));
    rows.extend(key["expires_ms"].as_u64().map(|ms| ("validity", describe_expiry(ms))));
    rows.extend(key["previous_secret_until_ms"].as_u64().map(|ms| ("old secret", describe_expiry(ms))));
    rows.retain(|(_, value)| !value.is_empty());
    columns(console.style, &rows)
}

fn read_secret(path: &Path) -> anyhow::Result<Zeroizing<String>> {
    let text = if path.as_os_str() == "-" { files::read_text_from(std::io::stdin()) } else { files::read_text(path) };
    let text = text.with_context(|| {
        format!("{} cannot be read; name the file with the secret in --secret-file", path.display())
    })?;
    let secret = Zeroizing::new(text.trim().to_owned());
    check_secret_key(&secret)
        .map_err(|rule| Failure::usage(format!("the secret in {} cannot be used: {rule}", path.display())))?;
    Ok(secret)
}

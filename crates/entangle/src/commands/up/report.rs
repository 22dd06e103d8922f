//! Waits until this host's node is ready, compares the cluster with the file, and prints the lines for missing members.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use api::cluster::{MemberRoles, Node, TokenRequest, TokenRole};
use api::tokens::NewToken;
use client::{Client, Credentials, Error, Options, Request};
use http::Method;
use node::MemberRole;
use serde_json::{Value, json};
use server::{cluster, credentials};

use super::backups::{self, Outcome};
use super::host::Host;
use super::invitation::{Invitation, Recipient, mesh_ca};
use crate::commands::kit::Written;
use crate::commands::serve::{absolute, quoted};
use crate::console::{Align, Console, Report, Style, columns, escaped, table, wrap};
use crate::exit::{Exit, Failure};
use crate::remote::{Remote, trust};
use crate::settings::backup_section::summary;
use crate::settings::cluster_file::{Member, host_of, role_name};
use crate::settings::host::local_url;
use crate::settings::{Environment, root_key};

const TOKEN_VALID_S: u32 = 60 * 60;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A new member gets the first access key a moment after it is ready.
const KEY_WAIT: Duration = Duration::from_secs(30);
const REASON_LEN_MAX: usize = 4096;
const WIDTH: usize = 100;

#[derive(Clone, Copy)]
pub(super) struct Waiting<'a> {
    /// `None`: for as long as the node runs.
    pub(super) limit: Option<Duration>,
    /// The command for other hosts, without their token.
    pub(super) command: &'a str,
    /// Whether the output may hold tokens.
    pub(super) may_invite: bool,
    pub(super) backups: &'a backups::Request,
}

/// What the cluster says about a member of the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Member,
    Unreachable,
    Missing,
}

/// Why there is no list of members yet.
enum Delay {
    NotReady(String),
    NoKey(String),
}

pub(super) async fn when_ready(
    host: &Host,
    waiting: Waiting<'_>,
    console: Console,
    environment: &Environment,
) -> Result<Report, Failure> {
    let (name, given_key) = (&host.member.name, root_key::from_environment(environment)?);
    let (began, mut without_key_since) = (Instant::now(), None);
    let mut remarked = began;
    loop {
        let reason = match Box::pin(ask(host, given_key.clone())).await? {
            Ok((members, key)) => {
                let options = options(host, &s3_url(host), Some(key))?;
                let remote = Remote::with_options(options, "this host".to_owned())?;
                let mut backups = Box::pin(backups::apply(host, &remote, waiting.backups, console)).await;
                // A running node keeps the certificate that it has loaded, so only its next start would fail.
                let unusable = host.expect_certificates().err();
                backups.problems.extend(unusable.map(|failure| format!("This member could not restart: {failure}")));
                return Box::pin(describe(host, (&members, &backups), waiting, console)).await;
            }
            Err(Delay::NotReady(reason)) => reason,
            Err(Delay::NoKey(reason)) if without_key_since.get_or_insert_with(Instant::now).elapsed() >= KEY_WAIT => {
                return Err(Failure::failed(format!(
                    "{name} is ready, but its cluster cannot be compared with the file: {reason}; set ENTANGLE_ACCESS_KEY and \
                     ENTANGLE_SECRET_KEY to an administrator's key, or run `entangle keys recover`"
                )));
            }
            Err(Delay::NoKey(reason)) => reason,
        };
        if waiting.limit.is_some_and(|limit| began.elapsed() >= limit) {
            let advice = "the node keeps trying, and its log says more; repeat this command to keep waiting";
            return Err(Failure::new(Exit::Unavailable, format!("{name} is not ready: {reason}; {advice}")));
        }
        if remarked.elapsed() >= PROGRESS_INTERVAL {
            remarked = Instant::now();
            console.remark(&format!("waiting for {name}: {}", escaped(&reason)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The members and an access key that works, once this host's node is a ready member.
async fn ask(
    host: &Host,
    given_key: Option<Credentials>,
) -> Result<Result<(MemberRoles, Credentials), Delay>, Failure> {
    if host.settings.ca_file().is_some_and(|path| !path.exists()) {
        let reason =
            "its node has not started with the private CA yet; a node that ran before this file needs a restart";
        return Ok(Err(Delay::NotReady(reason.to_owned())));
    }
    let url = s3_url(host);
    match connect(host, &url, None)?.send_ok(Request::new(Method::GET, "/minio/health/ready")).await {
        Ok(_) => {}
        Err(Error::Refused(_)) => return Ok(Err(Delay::NotReady(unready_reason(host).await))),
        Err(Error::Tls { source, .. })
            if source.kind() == std::io::ErrorKind::InvalidData && host.settings.ca_file().is_some() =>
        {
            return Err(Failure::failed(format!(
                "the node runs, but {url} has no certificate from the private CA ({source}); if you have changed `tls` or \
                 the address in the cluster file, restart this member"
            )));
        }
        Err(Error::Tls { source, .. }) if source.kind() == std::io::ErrorKind::InvalidData => {
            return Err(Failure::failed(format!(
                "the node runs, but there is no secure connection to {url} ({source}); its certificate must be valid for that \
                 host, and `tls.ca` in the cluster file must name its CA unless the system trusts it"
            )));
        }
        Err(error) => return Ok(Err(Delay::NotReady(error.to_string()))),
    }
    let path = credentials::path_in(&host.settings.keys);
    let key = match given_key {
        Some(key) => key,
        None => {
            unlock(host).await?;
            match credentials::read(&path)? {
                Some(key) => key,
                None => return Ok(Err(Delay::NoKey(format!("{} does not exist", path.display())))),
            }
        }
    };
    let is_listed =
        |members: &MemberRoles, replica: &u32| members.listed.nodes.iter().any(|node| node.replica == *replica);
    Ok(
        match connect(host, &url, Some(key.clone()))?.api().current_member_roles().await.map(client::Parsed::into_inner)
        {
            Ok(members) if members.listed.members.iter().all(|replica| is_listed(&members, replica)) => {
                Ok((members, key))
            }
            Ok(_) => Err(Delay::NotReady("the cluster does not list all its members yet".to_owned())),
            Err(Error::Refused(refused)) if matches!(refused.status, 401 | 403) => {
                Err(Delay::NoKey(format!("the node refuses the access key ({})", refused.code)))
            }
            Err(error) => Err(Delay::NotReady(error.to_string())),
        },
    )
}

/// Only the admin port says why.
async fn unready_reason(host: &Host) -> String {
    let reason = async {
        let url = local_url(host.settings.has_admin_tls(), Some(host_of(&host.member.address)), host.settings.admin?);
        let response = connect(host, &url, None).ok()?.send(Request::new(Method::GET, "/readyz")).await.ok()?;
        Some(String::from_utf8_lossy(&response.bytes(REASON_LEN_MAX).await.ok()?).trim().to_owned())
    };
    Box::pin(reason).await.unwrap_or_else(|| "it serves no requests yet".to_owned())
}

fn s3_url(host: &Host) -> String {
    local_url(host.settings.has_s3_tls(), Some(host_of(&host.member.address)), host.settings.s3)
}

fn options(host: &Host, url: &str, credentials: Option<Credentials>) -> Result<Options, Failure> {
    let endpoint =
        url.parse().map_err(|error| Failure::usage(format!("{error}; set a fixed port in the cluster file")))?;
    let ca = host.settings.ca_file().or_else(|| host.file.ca());
    Ok(Options { credentials, ca, timeout: REQUEST_TIMEOUT, ..Options::new(endpoint) })
}

fn connect(host: &Host, url: &str, credentials: Option<Credentials>) -> Result<Client, Failure> {
    Client::new(options(host, url, credentials)?)
        .map_err(|error| Failure::failed(format!("{error}; name the certificate's CA in `tls.ca` of the cluster file")))
}

/// Lets this process read a sealed keys directory, which a running node may be using.
async fn unlock(host: &Host) -> Result<(), Failure> {
    let keys = &host.settings.keys;
    let failed = |error: &dyn std::fmt::Display| Failure::failed(format!("{}: {error}", keys.display()));
    match files::sealed::Record::read(keys).map_err(|error| failed(&error))? {
        Some(record) if record.key().is_none() => {
            let config = Box::new(host.settings.server_config(None));
            config.node.keys_directory().open().await.map_err(|error| failed(&error))
        }
        _ => Ok(()),
    }
}

async fn describe(
    host: &Host,
    (members, backups): (&MemberRoles, &Outcome),
    waiting: Waiting<'_>,
    console: Console,
) -> Result<Report, Failure> {
    let (style, keys) = (console.style, &host.settings.keys);
    let mut members = members.clone();
    // After a restart at a new address, the cluster's list follows the node's own record a moment later.
    let known = cluster::known_addresses(keys).map_err(|error| Failure::from(&error))?;
    if let Some((name, address)) = known.into_iter().rfind(|(name, _)| *name == host.member.name) {
        members
            .listed
            .nodes
            .iter_mut()
            .filter(|node| node.name == name)
            .for_each(|node| node.mesh.clone_from(&address));
    }
    let differences = differences(&host.file.members, &members);
    let Listing { rows, entries, next } = list(host, &members, waiting, console).await?;
    let endpoint = host.file.endpoint.as_ref().map_or_else(|| s3_url(host), ToString::to_string);
    let credentials = Some(credentials::path_in(keys)).filter(|path| path.exists());
    let credentials = credentials.map(|path| absolute(&path).display().to_string());
    let fingerprint =
        host.settings.ca_file().and_then(|path| trust::fingerprint_of_file(&path)).map(|found| found.to_string());
    let mut facts = vec![("endpoint", endpoint.clone())];
    facts.extend(credentials.clone().map(|path| ("credentials", path)));
    facts.extend(backups.schedule.as_ref().map(|schedule| ("backups", escaped(&summary(schedule)))));
    let mut text = format!(
        "{}\n\n{}\n{}",
        style.bold(&format!("{} is ready.", host.member.name)),
        columns(style, &facts),
        table(style, Align::Left, ["name", "region", "address", "state"], rows)
    );
    if let Some(fingerprint) = fingerprint.as_ref().filter(|_| waiting.backups.may_change) {
        text += &format!(
            "\nClients must trust the cluster's CA. `entangle ca` prints it here, and another machine pins it with:\n\n  \
             entangle login {} --fingerprint {fingerprint}\n",
            quoted(&endpoint)
        );
    }
    text += &describe_backups(backups, style);
    if !differences.is_empty() {
        text += &format!("\n{}\n\n", style.bad(&format!("The cluster differs from {}:", host.file.path.display())));
        text.extend(differences.iter().map(|difference| format!("  {}\n", escaped(difference))));
    }
    let exit = if differences.is_empty() && backups.problems.is_empty() { Exit::Done } else { Exit::Failed };
    let json = json!({
        "name": host.member.name,
        "endpoint": endpoint,
        "credentials_file": credentials,
        "ca_fingerprint": fingerprint,
        "members": entries,
        "differences": differences,
        "backup": backups.schedule,
        "backup_changed": backups.change.is_some(),
        "kit": backups.kit.as_ref().map(Written::json),
        "problems": backups.problems,
        "warnings": backups.warnings,
    });
    Ok(Report { exit, json, text: text + &next })
}

fn describe_backups(backups: &Outcome, style: Style) -> String {
    let paragraph = |text: &String| wrap(&escaped(text), WIDTH, "");
    let mut text: String = backups.change.iter().map(|change| format!("\n{}\n", paragraph(change))).collect();
    text.extend(backups.kit.iter().map(|kit| format!("\n{}", kit.text())));
    let faults = backups.problems.iter().chain(&backups.warnings);
    text.extend(faults.map(|fault| format!("\n{}\n", style.bad(&paragraph(fault)))));
    text
}

/// The members of the file for the text and for JSON, and what to do on the other hosts.
struct Listing {
    rows: Vec<[String; 4]>,
    entries: Vec<Value>,
    next: String,
}

async fn list(
    host: &Host,
    members: &MemberRoles,
    Waiting { command, may_invite, .. }: Waiting<'_>,
    console: Console,
) -> Result<Listing, Failure> {
    let (mut rows, mut entries, mut next) = (Vec::new(), Vec::new(), String::new());
    for member in &host.file.members {
        let Member { name, region, address, role, .. } = member;
        let state = state_of(member, members);
        let (word, shown) = match state {
            State::Member if *role == MemberRole::Arbiter => ("member", "arbiter"),
            State::Member => ("member", "member"),
            State::Unreachable => ("unreachable", "unreachable"),
            State::Missing => ("missing", "not a member yet"),
        };
        rows.push([name.clone(), region.clone(), address.clone(), shown.to_owned()]);
        let mut entry =
            json!({ "name": name, "region": region, "address": address, "role": role_name(*role), "state": word });
        // A script that repeats the command must not log a token whenever a member restarts.
        let is_wanted = state == State::Missing || (state == State::Unreachable && (console.terminal || console.json));
        if may_invite && is_wanted {
            let token = invite(host, name).await?.to_string();
            let condition = if state == State::Missing { "On" } else { "If its disk is lost, on the new" };
            next += &format!("\n{condition} {name}, run:\n\n  {command} {token}\n");
            entry["token"] = Value::from(token);
        }
        entries.push(entry);
    }
    if !next.is_empty() {
        next += "\nEach line admits one host within an hour. Keep every unused line secret until then.\n";
    } else if host.file.members.iter().any(|member| state_of(member, members) != State::Member) {
        next += &format!("\nTo print the lines for the other hosts, run `{command}` here, at a terminal.\n");
    } else {
        next += "\nAll members have joined. `entangle status` shows the cluster's health.\n";
    }
    Ok(Listing { rows, entries, next })
}

async fn invite(host: &Host, member: &str) -> Result<Invitation, Failure> {
    unlock(host).await?;
    let mut new = NewToken::from(TokenRequest { role: TokenRole::Member, ..TokenRequest::default() });
    new.valid_s = NonZeroU32::new(TOKEN_VALID_S);
    let token = cluster::issue_token_for(&host.settings.keys, &new).map_err(|error| Failure::from(&error))?;
    let recipient =
        Recipient { member: member.to_owned(), file: host.file.digest(), mesh_ca: mesh_ca(&host.settings.keys) };
    Ok(Invitation { token, recipient: Some(recipient) })
}

fn state_of(member: &Member, members: &MemberRoles) -> State {
    let is_unreachable =
        |node: &Node| members.listed.health.as_ref().is_some_and(|health| health.unreachable.contains(&node.replica));
    match members.listed.nodes.iter().find(|node| node.member && node.name == member.name) {
        Some(node) if is_unreachable(node) => State::Unreachable,
        Some(_) => State::Member,
        None => State::Missing,
    }
}

/// Where the cluster's members are not as the file says, and what to do. The command changes no existing member.
fn differences(file: &[Member], members: &MemberRoles) -> Vec<String> {
    let mut found = Vec::new();
    for node in members.listed.nodes.iter().filter(|node| node.member) {
        let name = &node.name;
        let Some(wanted) = file.iter().find(|member| member.name == *name) else {
            found.push(format!(
                "{name} is a member, but not in the file; add it there, or run `entangle cluster remove {name}`"
            ));
            continue;
        };
        if node.region != wanted.region {
            found.push(format!(
                "{name} is in {}, not in {}; correct the file, or replace the member",
                node.region, wanted.region
            ));
        }
        if !node.mesh.eq_ignore_ascii_case(&wanted.address) {
            let present = if node.mesh.is_empty() { "no address" } else { node.mesh.as_str() };
            found.push(format!(
                "{name} is reached at {present}, not at {}; correct the file, or restart {name} with it",
                wanted.address
            ));
        }
        if members.arbiters.contains(&node.replica) != (wanted.role == MemberRole::Arbiter) {
            let role = role_name(wanted.role);
            found.push(format!(
                "{name} does not have the role {role}; correct the file, or run `entangle cluster role {name} {role}`"
            ));
        }
    }
    found
}

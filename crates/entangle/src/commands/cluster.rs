//! `entangle cluster init`, `token` and `fingerprint`

use std::num::NonZeroU16;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use api::cluster::{TokenRequest, TokenRole};
use api::tokens::NewToken;
use mesh::links::identity::JoinKey;
use serde_json::json;
use server::cluster::{Bootstrap, ClusterError, bootstrap, is_in_cluster, issue_token_for, token_document};

use super::autopilot::CLOCK_NOTE;
use super::serve::{absolute, is_in_use, quoted};
use crate::cli::{ClusterFingerprintArgs, ClusterInitArgs, ClusterTokenArgs};
use crate::console::{Console, Report, columns, wrap};
use crate::exit::Failure;
use crate::settings::host::HostSettings;
use crate::settings::{Environment, Origin, Sourced, keys_folder, new_region, reached};

const DEFAULT_DATA: &str = "entangle-data";
const DEFAULT_MESH: &str = "127.0.0.1:9700";

pub(super) fn run_init(args: &ClusterInitArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let flag = |text: &str, name| Sourced { text: text.to_owned(), origin: Origin::Flag(name) };
    let host = describing(HostSettings::chosen(environment)?, args.data.as_deref());
    if host.as_ref().is_some_and(|host| host.is_in_cluster_file) {
        let advice = "run `entangle up`, which checks that the cluster does not exist yet, or name another directory with --data";
        return Err(Failure::usage(format!("this host is a member in a cluster file; {advice}")).into());
    }
    let (directory, keys) = directories(args.data.as_deref(), args.keys.as_deref(), host.as_ref())?;
    if args.data.is_none() && host.is_some() {
        expect_own(&keys)?;
    }
    if args.data.is_none() && host.is_some() && is_in_use(&directory).unwrap_or(false) {
        let advice = "stop it first, or name another directory with --data";
        return Err(Failure::failed(format!("this host's node is running on {}; {advice}", directory.display())).into());
    }
    let (name, mesh) = host.map(|host| (host.name, host.mesh)).unwrap_or_default();
    let mesh = reached(&flag(args.mesh.as_deref().or(mesh.as_deref()).unwrap_or(DEFAULT_MESH), "mesh"))?;
    let (name, region) = (args.name.clone().or(name), new_region(args.region.as_deref(), environment, None)?);
    recovery::backup::refuse_incomplete(&directory)?;
    let identity =
        bootstrap(&Bootstrap { data: &directory, keys: &keys, name: name.as_deref(), region: &region, mesh: &mesh })?;
    let style = console.style;
    let (data, folder) = (absolute(&directory).display().to_string(), absolute(&keys).display().to_string());
    let rows = [
        ("cluster", identity.cluster().to_string()),
        ("node", format!("{}, replica {}, in {region}", identity.name(), identity.replica())),
        ("mesh", mesh.clone()),
        ("data", data.clone()),
        (
            "keys",
            format!(
                "{folder} (anyone with authority.key can add nodes to this cluster: keep a copy, and keep it secret)"
            ),
        ),
    ];
    let place = folders(&directory, Some(keys.as_path()).filter(|keys| *keys != node::keys_beside(&directory)));
    let mut text = format!(
        "{}\n\n{}\nNext, serve it, and print a token for each further node:\n\n  entangle serve {place}\n  entangle cluster token --member {place}\n",
        style.bold("The cluster is initialised."),
        columns(style, &rows)
    );
    let note = format!("With the second member, the autopilot starts to grant read leases. {CLOCK_NOTE}");
    text.push_str(&format!("\n{}\n", wrap(&note, 104, "")));
    if mesh.starts_with("127.") || mesh.starts_with("localhost:") {
        let note = "Only nodes on this machine reach it there; for others, start it with --mesh-advertise HOST:PORT.";
        text.push_str(&format!("\n{}\n", style.dim(note)));
    }
    let json = json!({
        "cluster": identity.cluster().to_string(),
        "replica": identity.replica().0,
        "name": identity.name(),
        "region": region,
        "mesh": mesh,
        "data": data,
        "keys": folder,
    });
    Ok(Report::done(json, text))
}

pub(super) fn run_token(
    args: &ClusterTokenArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (_, mut keys) = directories(args.data.as_deref(), args.keys.as_deref(), None)?;
    // A cluster in the current directory comes first.
    if args.keys.is_none()
        && !keys.join("cluster.toml").exists()
        && let Some(host) = describing(HostSettings::find(environment)?, args.data.as_deref())
    {
        keys = host.keys;
    }
    let address = args
        .address
        .as_deref()
        .map(|text| reached(&Sourced { text: text.to_owned(), origin: Origin::Flag("address") }));
    let address = address.transpose()?;
    let role = match (args.gateway, args.member) {
        (true, _) => TokenRole::Gateway,
        (_, true) => TokenRole::Member,
        _ => TokenRole::Node,
    };
    let mut new =
        NewToken::from(TokenRequest { role, days: args.days.and_then(NonZeroU16::new), address, group: None });
    (new.valid_s, new.data_only) = (args.valid, args.data_only);
    new.fingerprint = args.fingerprint.map(|fingerprint| fingerprint.to_string());
    let token = issue_token_for(&keys, &new)?;
    let (text, json) = (token.to_string(), json!(token_document(&token)));
    // Alone where a program or a file takes it.
    if !console.terminal {
        return Ok(Report::done(json, text));
    }
    let note = if args.gateway {
        let scope = if args.data_only {
            "It allows no administration"
        } else {
            "Without --data-only, it allows administration"
        };
        format!(
            "{scope}.\nAny number of gateways can use it. Revoke it with `entangle cluster revoke {:016x}`.\n  \
             ENTANGLE_JOIN=… entangle gateway --s3 ADDRESS",
            token.id()
        )
    } else {
        format!(
            "It admits one node until {}. On the new machine, with an empty data directory:\n  \
         ENTANGLE_JOIN=… entangle serve --data DIR --region REGION --mesh-advertise HOST:PORT",
            crate::when::format(token.expires_s().saturating_mul(1000))
        )
    };
    Ok(Report::done(json, format!("{text}\n\n{}", console.style.dim(&note))))
}

pub(super) fn run_fingerprint(
    args: &ClusterFingerprintArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let host = describing(HostSettings::chosen(environment)?, args.data.as_deref());
    let (data, keys) = directories(args.data.as_deref(), args.keys.as_deref(), host.as_ref())?;
    if is_in_cluster(&keys)? || data.join("cluster").exists() {
        let (data, keys) = (data.display(), keys.display());
        let advice = "run this command on the new node, before its first start";
        return Err(Failure::failed(format!("{data} or {keys} belongs to a node already; {advice}")).into());
    }
    if args.data.is_none() && host.is_some() {
        expect_own(&keys)?;
    }
    let fingerprint = JoinKey::read_or_create(&keys).map_err(ClusterError::from)?.fingerprint().to_string();
    let mut text = fingerprint.clone();
    if console.terminal {
        let note = format!("It is no secret. On a member:\n  entangle cluster token --member --valid 15m --for {text}");
        text += &format!("\n\n{}", console.style.dim(&note));
    }
    Ok(Report::done(json!({ "fingerprint": fingerprint }), text))
}

/// For a keys directory from the host's settings. Files that root creates there would stop the service's node.
fn expect_own(keys: &Path) -> Result<(), Failure> {
    let owner = absolute(keys).ancestors().find_map(|directory| directory.metadata().ok()).map(|found| found.uid());
    if rustix::process::geteuid().is_root() && owner.is_some_and(|owner| owner != 0) {
        return Err(Failure::usage(format!(
            "this host's settings name {}, which belongs to another user than root; run this command as that user, or \
             name another directory with --data",
            keys.display()
        )));
    }
    Ok(())
}

/// The host's settings, unless `--data` names the directory of another node.
fn describing(host: Option<HostSettings>, data: Option<&Path>) -> Option<HostSettings> {
    host.filter(|host| data.is_none_or(|data| absolute(data) == absolute(&host.data)))
}

/// The data directory and the keys directory: from the flags, else from the host's settings, else the defaults.
fn directories(
    data: Option<&Path>,
    keys: Option<&Path>,
    host: Option<&HostSettings>,
) -> Result<(PathBuf, PathBuf), Failure> {
    let data = data.or(host.map(|host| host.data.as_path())).unwrap_or(Path::new(DEFAULT_DATA));
    let keys = keys.or(host.map(|host| host.keys.as_path())).map(Path::to_owned);
    Ok((data.to_owned(), keys_folder(keys, data)?))
}

/// The flags that name the folders, to be pasted.
fn folders(data: &Path, keys: Option<&Path>) -> String {
    let flag = |name: &str, path: &Path| format!("--{name} {}", quoted(&path.display().to_string()));
    let mut text = flag("data", data);
    if let Some(keys) = keys {
        text.push_str(&format!(" {}", flag("keys", keys)));
    }
    text
}

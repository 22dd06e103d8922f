//! `entangle cluster init`, `token` and `fingerprint`

use std::num::NonZeroU16;
use std::path::Path;

use api::cluster::{TokenRequest, TokenRole};
use api::tokens::NewToken;
use mesh::links::identity::JoinKey;
use serde_json::json;
use server::cluster::{Bootstrap, ClusterError, bootstrap, is_in_cluster, issue_token_for, token_document};

use super::autopilot::CLOCK_NOTE;
use super::serve::{absolute, quoted};
use crate::cli::{ClusterFingerprintArgs, ClusterInitArgs, ClusterTokenArgs};
use crate::console::{Console, Report, columns, wrap};
use crate::exit::Failure;
use crate::settings::{Environment, Origin, Sourced, keys_folder, new_region, reached};

pub(super) fn run_init(args: &ClusterInitArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let flag = |text: &str, name| Sourced { text: text.to_owned(), origin: Origin::Flag(name) };
    let (region, mesh) = (new_region(args.region.as_deref(), environment, None)?, reached(&flag(&args.mesh, "mesh"))?);
    let keys = keys_folder(args.keys.clone(), &args.data)?;
    recovery::backup::refuse_incomplete(&args.data)?;
    let identity = bootstrap(&Bootstrap {
        data: &args.data,
        keys: &keys,
        name: args.name.as_deref(),
        region: &region,
        mesh: &mesh,
    })?;
    let style = console.style;
    let (data, folder) = (absolute(&args.data).display().to_string(), absolute(&keys).display().to_string());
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
    let place = folders(&args.data, args.keys.as_deref());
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

pub(super) fn run_token(args: &ClusterTokenArgs, console: Console) -> anyhow::Result<Report> {
    let keys = keys_folder(args.keys.clone(), &args.data)?;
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

pub(super) fn run_fingerprint(args: &ClusterFingerprintArgs, console: Console) -> anyhow::Result<Report> {
    let keys = keys_folder(args.keys.clone(), &args.data)?;
    if is_in_cluster(&keys)? || args.data.join("cluster").exists() {
        let (data, keys) = (args.data.display(), keys.display());
        let advice = "run this command on the new node, before its first start";
        return Err(Failure::failed(format!("{data} or {keys} belongs to a node already; {advice}")).into());
    }
    let fingerprint = JoinKey::read_or_create(&keys).map_err(ClusterError::from)?.fingerprint().to_string();
    let mut text = fingerprint.clone();
    if console.terminal {
        let note = format!("It is no secret. On a member:\n  entangle cluster token --member --valid 15m --for {text}");
        text += &format!("\n\n{}", console.style.dim(&note));
    }
    Ok(Report::done(json!({ "fingerprint": fingerprint }), text))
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

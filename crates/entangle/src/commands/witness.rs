//! `entangle witness`: cosigns heads of logs, so that nobody can be shown another log than everybody else.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use frontend::{BindError, WitnessPort};
use node::keys::WitnessKeys;
use serde_json::{Value, json};
use witness::{Folder, FolderError, Signers, Witness};

use super::serve::{absolute, quoted};
use crate::cli::WitnessArgs;
use crate::console::{Console, Report, columns, counted};
use crate::exit::Failure;
use crate::logs::{self, Format};
use crate::settings::{Environment, Origin, Sourced, address};
use crate::signals::Shutdown;

/// Between two looks at whether the trust files of the logs have changed.
const LOGS_EVERY: Duration = Duration::from_secs(2);

pub(super) async fn run(args: &WitnessArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let sourced = |text: &str, flag| Sourced { text: text.to_owned(), origin: Origin::Flag(flag) };
    let filter = match environment.get("ENTANGLE_LOG") {
        Some(text) => Sourced { text: text.to_owned(), origin: Origin::Variable("ENTANGLE_LOG") },
        None => sourced("info", "log"),
    };
    logs::start(&filter, Format::Auto)?;
    let listen = address(&sourced(&args.listen, "listen"))?;
    let mut shutdown = Shutdown::listen()?;
    let (dir, name) = (args.dir.clone(), args.name.clone());
    let witness = tokio::task::spawn_blocking(move || open(&dir, name.as_deref())).await;
    let witness = Arc::new(witness.context("the witness panicked while it started")??);
    let port = WitnessPort::bind(listen, Arc::clone(&witness)).await.map_err(|error| not_bound(&error))?;
    announce(console, &args.dir, &port, &witness);

    let reading = tokio::spawn(follow_logs(Arc::clone(&witness)));
    let ended = async {
        let (name, _) = shutdown.next().await;
        tracing::info!("{name}: exiting");
        shutdown.exit_on_next();
    };
    port.run(ended).await;
    reading.abort();
    Ok(Report::done(Value::Null, ""))
}

fn open(dir: &Path, name: Option<&str>) -> anyhow::Result<Witness> {
    let failed = |error: FolderError| Failure::failed(error.to_string());
    let folder = Folder::open(dir).map_err(failed)?;
    let keys = WitnessKeys::open(dir, folder.is_new()).map_err(|error| Failure::failed(error.to_string()))?;
    let signers = Signers { ml_dsa: Arc::new(keys.ml_dsa), ed25519: Arc::new(keys.ed25519) };
    Ok(Witness::new(folder, name, signers).map_err(failed)?)
}

fn not_bound(error: &BindError) -> Failure {
    match error {
        BindError::InUse { address } => Failure::failed(format!(
            "{address} is in use by another process; stop that one, or choose another address with --listen"
        )),
        _ => Failure::failed(format!("{error} (with --listen)")),
    }
}

fn announce(console: Console, dir: &Path, port: &WitnessPort, witness: &Witness) {
    let (url, origins) = (format!("http://{}", port.address()), witness.origins());
    let [key, ed25519_key] = witness.keys();
    tracing::info!(%url, name = key.name(), logs = origins.len(), "ready");
    if console.json {
        let (key, ed25519_key, dir) = (key.to_string(), ed25519_key.to_string(), absolute(dir).display().to_string());
        let document = json!({
            "ok": true, "url": url, "key": key, "ed25519_key": ed25519_key, "dir": dir, "logs": origins,
        });
        return console.line(&document.to_string());
    }
    let (style, logs, keys) = (console.style, dir.join("logs"), dir.join("witness.vkey").display().to_string());
    let rows = [
        ("name", key.name().to_owned()),
        ("address", style.bold(&url)),
        ("keys", format!("{keys}, for verifiers of its signatures")),
        (
            "logs",
            format!("{}, from the trust files in {}", counted(origins.len() as u64, "log", "logs"), logs.display()),
        ),
    ];
    console.line(&format!(
        "{}\n\n{}\nTo give it the trust file of a cluster, and to configure that cluster's nodes with a copy of its \
         public keys:\n\n  entangle ledger trust-file --endpoint URL --out {}\n  entangle serve --witness {}\n",
        style.bold("This witness is ready."),
        columns(style, &rows),
        quoted(&logs.join("NAME").display().to_string()),
        quoted(&format!("{url}=@{keys}")),
    ));
}

/// Policies may be put there, and replaced, while the witness runs.
async fn follow_logs(witness: Arc<Witness>) {
    let mut trouble = String::new();
    loop {
        tokio::time::sleep(LOGS_EVERY).await;
        let reading = Arc::clone(&witness);
        let Ok(read) = tokio::task::spawn_blocking(move || reading.read_logs()).await else { return };
        match read {
            Ok(has_changed) => {
                if has_changed {
                    tracing::info!(logs = witness.origins().len(), "reloaded the trust files of the logs");
                }
                trouble.clear();
            }
            Err(error) => {
                let reason = error.to_string();
                if reason != trouble {
                    tracing::warn!(%reason, "cannot reload the trust files of the logs; keeping the previous ones");
                    trouble = reason;
                }
            }
        }
    }
}

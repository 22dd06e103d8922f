//! `entangle keys recover`

use std::time::{Duration, Instant};

use serde_json::json;
use server::{credentials, key_recovery};

use crate::cli::KeysRecoverArgs;
use crate::console::Report;
use crate::exit::{Exit, Failure};
use crate::remote::DEFAULT_KEYS;
use crate::settings::{Environment, host};

const POLL_EVERY: Duration = Duration::from_millis(100);

pub(super) async fn run(args: &KeysRecoverArgs, environment: &Environment) -> Result<Report, Failure> {
    let keys = &args.keys.clone().map_or_else(|| host::keys_directory(environment, DEFAULT_KEYS), Ok)?;
    let marker = keys.join(server::POLICY_FILE);
    let owner = marker.metadata().map_err(|error| {
        Failure::usage(format!(
            "{}: {error}; name the keys directory of a member with --keys, and run this as its owner or as root",
            marker.display()
        ))
    })?;
    let (key, path, started) = (key_recovery::request(keys, &owner)?, credentials::path_in(keys), Instant::now());
    // The old file may be damaged, which is one way to lose the key.
    while !credentials::read(&path).is_ok_and(|found| found.as_ref() == Some(&key)) {
        if started.elapsed() >= args.timeout {
            return Err(Failure::new(
                Exit::Unavailable,
                format!(
                    "the node has not added the key yet; it must be running release 0.5.0 or later, and have a quorum. Run this \
                     command again to keep waiting, or delete {} to cancel",
                    keys.join(key_recovery::REQUEST_FILE).display()
                ),
            ));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
    let (id, path) = (key.access_key(), path.display().to_string());
    let text = format!(
        "Added the administrator's key {id}, and saved it in {path}.\nThe lost key still works; remove or rotate it with `entangle keys`."
    );
    Ok(Report::done(json!({ "access_key": id, "credentials_file": path }), text))
}

//! Opens a sealed keys directory before anything reads it, and waits for the key service if it must.

use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use node::kms::seal::{Directory, SealError};
use node::pacing::Backoff;
use tokio::sync::watch;

use crate::cluster::ClusterError;
use crate::config::ServerConfig;

const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
const LOG_EVERY: Duration = Duration::from_secs(30);

/// Unlocks the keys directory, and seals or unseals it if the settings say so. Call it before a bootstrap, a join or a start.
/// It waits for the key service without a limit, and serves the admin port meanwhile.
#[boxed]
pub async fn prepare(config: &ServerConfig) -> Result<(), ClusterError> {
    let directory = config.node.keys_directory();
    let prepared = match directory.prepare().await {
        Err(SealError::Service(..)) => {
            let (stop, stopped) = watch::channel(false);
            let waiting = async {
                let prepared = wait_for_service(directory).await;
                stop.send_replace(true);
                prepared
            };
            // If the port cannot be opened, the start reports that.
            tokio::join!(waiting, frontend::serve_while_waiting(&config.ports, stopped)).0
        }
        prepared => prepared,
    };
    prepared.map_err(|error| ClusterError::Seal(config.node.keys.clone(), error))
}

/// Also waits after a refusal, because a key can be enabled and a permission granted without a restart.
async fn wait_for_service(directory: Directory<'_>) -> Result<(), SealError> {
    let (mut attempts, mut logged) = (0_u32, None::<Instant>);
    loop {
        let reason = match directory.prepare().await {
            Err(error @ SealError::Service(..)) => error,
            prepared => return prepared,
        };
        if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            logged = Some(Instant::now());
            tracing::warn!(%reason, "waiting for the key service; if it is lost, see docs/runbooks/lost-key-service.md");
        }
        attempts = attempts.saturating_add(1);
        tokio::time::sleep(RETRY.pause(attempts)).await;
    }
}

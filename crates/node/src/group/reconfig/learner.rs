//! Asks a joining node to fetch a snapshot, and waits until it has one.

use std::time::{Duration, Instant};

use types::ReplicaId;

use super::ABSENT_AFTER;
use crate::error::ChangeError;
use crate::group::transfer::learner::Learned;
use crate::host::Host;
use crate::net::requests::{AskError, Request, ask_peer};
use crate::net::{Link, Links};

/// Who asks gives up when nothing came for so long, ...
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// ... and after so long at all.
const LEARN_TIMEOUT: Duration = Duration::from_secs(600);

/// A request may take no longer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until a node that is to become a member has fetched the state.
pub(super) async fn await_learned(host: &Host, links: &Links, node: ReplicaId) -> Result<(), ChangeError> {
    let began = Instant::now();
    let (mut fetched, mut progress) = (0, Instant::now());
    loop {
        host.running()?;
        let Some(link) = links.link_to(node) else {
            // It has joined a moment ago, or its link was lost and comes again.
            if began.elapsed() >= ABSENT_AFTER {
                return Err(ChangeError::Absent(node));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let reason = match ask(link.as_ref()).await {
            Ok(Learned { is_done: true, fetched, .. }) => {
                tracing::info!(%node, bytes = fetched, "a new member has received its snapshot");
                return Ok(());
            }
            Ok(Learned { fetched: so_far, trouble, .. }) => {
                if so_far > fetched {
                    (fetched, progress) = (so_far, Instant::now());
                }
                trouble
            }
            Err(error) => Some(error.to_string()),
        };
        if progress.elapsed() >= STALLED_AFTER {
            let reason = reason.unwrap_or_else(|| "no data arrives from the members".to_owned());
            return Err(ChangeError::Stalled { node, fetched, reason });
        }
        if began.elapsed() >= LEARN_TIMEOUT {
            return Err(ChangeError::Learning { node, fetched });
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn ask(link: &dyn Link) -> Result<Learned, AskError> {
    ask_peer(link, &Request::Learn, 4096, REQUEST_TIMEOUT).await
}

//! Writes the pieces of a gateway's grant. A gateway has no second candidate, so its hedge is to leave the chunk to the member.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};

use super::read::numbered;
use super::{Budget, History, TICK};

/// Runs writes of `len` bytes each. Fails with `None` if one fails, and with the index of a `replaceable` one that alone is late.
pub(crate) async fn all_unless_late(
    budget: &Budget,
    puts: Vec<(History, BoxFuture<'_, bool>)>,
    len: usize,
    replaceable: &[bool],
) -> Result<(), Option<usize>> {
    let (mut running, mut transfers) = (FuturesUnordered::new(), Vec::new());
    for (history, put) in puts {
        budget.earn(len);
        running.push(numbered(transfers.len(), put));
        let late_after = history.established(len).and(history.late_after(len));
        transfers.push(history.begin(len, late_after.unwrap_or(Duration::MAX)));
    }
    loop {
        match tokio::time::timeout(TICK, running.next()).await {
            Ok(None) => return Ok(()),
            Ok(Some((_, false))) => return Err(None),
            Ok(Some((at, true))) => transfers[at].finish(false),
            Err(_) if running.len() > 1 => {}
            Err(_) => {
                if let Some(at) = (0..transfers.len()).find(|at| replaceable[*at] && transfers[*at].is_late())
                    && budget.allows(&transfers[at], len * transfers.len(), transfers[at].history.is_lagging())
                {
                    transfers[at].note_overtaken();
                    return Err(Some(at));
                }
            }
        }
    }
}

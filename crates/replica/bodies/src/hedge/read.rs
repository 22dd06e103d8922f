//! Reads from the first sources that respond.

use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::timeout;

use super::history::Transfer;
use super::{Budget, History, LATE_MIN, TICK};

/// A read that has not begun.
pub struct Source<'a, T> {
    /// The read itself.
    pub read: BoxFuture<'a, Option<T>>,
    /// The time after which it is late.
    pub late_after: Duration,
    history: History,
    len: usize,
}

impl<'a, T> Source<'a, T> {
    /// A read of `len` bytes. `expected` stands in for the usual time while the history is empty.
    pub fn new(history: History, len: usize, expected: Duration, read: BoxFuture<'a, Option<T>>) -> Self {
        Self { late_after: history.late_after(len).unwrap_or(LATE_MIN + expected * 2), read, history, len }
    }
}

/// Reads `needed` distinct values. Sources begin in order: as many as are needed, and one more for each that fails or is late.
pub async fn hedged<T>(
    budget: &Budget,
    sources: Vec<Source<'_, T>>,
    needed: usize,
    is_same: fn(&T, &T) -> bool,
) -> Option<Vec<T>> {
    sources.iter().take(needed).for_each(|source| budget.earn(source.len));
    let (mut waiting, mut running, mut values) = (sources.into_iter(), FuturesUnordered::new(), Vec::new());
    // Each running transfer, and whether it has a hedge.
    let mut transfers: Vec<Option<(Transfer, bool)>> = Vec::new();
    let mut more = needed;
    while values.len() < needed {
        if values.len() + running.len() + waiting.len() < needed {
            return None;
        }
        for source in waiting.by_ref().take(std::mem::take(&mut more)) {
            running.push(numbered(transfers.len(), source.read));
            transfers.push(Some((source.history.begin(source.len, source.late_after), false)));
        }
        if let Ok(ended) = timeout(TICK, running.next()).await {
            let (at, value) = ended?;
            let (transfer, has_hedge) = transfers[at].take()?;
            match value.filter(|value| !values.iter().any(|known| is_same(known, value))) {
                Some(value) => {
                    transfer.finish(false);
                    values.push(value);
                }
                None => more = usize::from(!has_hedge),
            }
        } else if let Some(next) = waiting.as_slice().first() {
            let mut unhedged = transfers.iter_mut().flatten().filter(|(_, has_hedge)| !has_hedge);
            if let Some((late, has_hedge)) = unhedged.find(|(transfer, _)| transfer.is_late()) {
                *has_hedge = budget.allows(late, next.len, late.history.is_lagging() && !next.history.is_lagging());
                more = usize::from(*has_hedge);
            }
        }
    }
    for (transfer, _) in transfers.iter().flatten().filter(|(_, has_hedge)| *has_hedge) {
        transfer.note_overtaken();
        budget.count(|counts| counts.won += 1);
    }
    Some(values)
}

/// Reads from one source, and gives up when it is late, so that the caller can decode the bytes from other shards.
pub async fn unless_late<T>(budget: &Budget, mut source: Source<'_, T>, decoded_len: usize) -> Option<T> {
    budget.earn(source.len);
    let transfer = source.history.begin(source.len, source.late_after);
    loop {
        if let Ok(value) = timeout(TICK, &mut source.read).await {
            return value.inspect(|_| transfer.finish(false));
        }
        if transfer.is_late() && budget.allows(&transfer, decoded_len, source.history.is_lagging()) {
            // No loss is recorded, because nothing shows yet that the other shards are faster.
            return None;
        }
    }
}

/// Looks for a chunk in two places. The second search begins when the first has failed, or after `head_start`.
pub async fn first_of<T>(
    mut first: BoxFuture<'_, Option<T>>,
    head_start: Duration,
    second: BoxFuture<'_, Option<T>>,
) -> Option<T> {
    match timeout(head_start, &mut first).await {
        Ok(None) => second.await,
        Ok(found) => found,
        Err(_) => match select(first, second).await {
            Either::Left((None, second)) => second.await,
            Either::Right((None, first)) => first.await,
            Either::Left((found, _)) | Either::Right((found, _)) => found,
        },
    }
}

pub(super) async fn numbered<T>(number: usize, read: BoxFuture<'_, T>) -> (usize, T) {
    (number, read.await)
}

//! Hedged reads: a source that is slow or fails is joined by the next one.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};

/// A read that has not begun, and how long it may take before another one begins.
pub type Source<'a, T> = (Duration, BoxFuture<'a, Option<T>>);

/// Reads `needed` distinct values. Sources begin in order: as many as are needed, and one more for each that fails or is slow.
pub async fn hedged<T>(sources: Vec<Source<'_, T>>, needed: usize, is_same: fn(&T, &T) -> bool) -> Option<Vec<T>> {
    let (mut waiting, mut running, mut values) = (sources.into_iter(), FuturesUnordered::new(), Vec::new());
    let (mut more, mut hedge) = (needed, Duration::ZERO);
    while values.len() < needed {
        if values.len() + running.len() + waiting.len() < needed {
            return None;
        }
        for (delay, read) in waiting.by_ref().take(more) {
            hedge = delay;
            running.push(read);
        }
        more = match tokio::time::timeout(hedge, running.next()).await {
            Ok(None) => return None,
            Ok(Some(Some(value))) if !values.iter().any(|known| is_same(known, &value)) => {
                values.push(value);
                0
            }
            Ok(Some(_)) | Err(_) => 1,
        };
    }
    Some(values)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_silent_source_is_hedged_and_a_spare_one_is_not_asked() {
        let (soon, never) = (Duration::from_millis(1), Duration::from_secs(3600));
        let sources: Vec<Source<'_, u8>> = vec![
            (soon, std::future::pending().boxed()),
            (never, async { None }.boxed()),
            (never, async { Some(7) }.boxed()),
            (never, async { panic!("one source too many was asked") }.boxed()),
        ];
        assert_eq!(hedged(sources, 1, |_, _| false).await, Some(vec![7]));
    }

    #[tokio::test]
    async fn a_silent_source_is_not_awaited_if_it_cannot_make_enough() {
        let never = Duration::from_secs(3600);
        let sources: Vec<Source<'_, u8>> =
            vec![(never, std::future::pending().boxed()), (never, async { None }.boxed())];
        assert_eq!(hedged(sources, 2, |_, _| false).await, None);
    }
}

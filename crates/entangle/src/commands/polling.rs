//! Lets a command that waits for work in the cluster outlast a restart of its node or a brief loss of the quorum.

use std::time::{Duration, Instant};

use crate::exit::{Exit, Failure};

/// A command gives up after the cluster has been unavailable for this long.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Repeats a read while the cluster is unavailable.
pub(super) async fn patiently<T, F>(read: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let began = Instant::now();
    loop {
        match read().await {
            Err(failure) if failure.exit == Exit::Unavailable && began.elapsed() < SILENCE_MAX => {
                tokio::time::sleep(RETRY_AFTER).await;
            }
            Err(failure) if failure.exit == Exit::Unavailable => {
                return Err(Failure::new(failure.exit, format!("{failure}; the work continues by itself")));
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn only_an_unavailable_cluster_is_asked_again() {
        for (first, expected) in [(Exit::Unavailable, Ok(())), (Exit::NotFound, Err(Exit::NotFound))] {
            let failure = Cell::new(Some(Failure::new(first, "no".to_owned())));
            let result = patiently(async || failure.take().map_or(Ok(()), Err)).await;
            assert_eq!(result.map_err(|failure| failure.exit), expected);
        }
    }
}

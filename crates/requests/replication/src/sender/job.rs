//! Copies one key, and repeats that until it succeeds or the key is found to be at fault.

use std::time::{Duration, Instant};

use node::pacing::Backoff;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::tracker::{Report, Tracker};
use crate::failure::Kind;
use crate::sync::{Cause, Link};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Failures of a key, while the store works for others, after which it counts as refused.
const STRIKES_MAX: u32 = 4;
/// The same for throttling, which also hits innocent keys.
const THROTTLED_STRIKES_MAX: u32 = 8;

pub(super) async fn run(link: &Link, tracker: &Mutex<Tracker>, key: &str, mut cause: Cause) -> Report {
    let (mut attempts, mut strikes, mut is_in_doubt) = (0, 0, false);
    let mut writes = tracker.lock().writes;
    loop {
        let began = Instant::now();
        let result = link.sync(key, cause).await;
        let took_ns = u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let failure = match result {
            Ok(synced) => return Report { result: Ok(synced), is_in_doubt, took_ns },
            Err(failure) => failure,
        };
        (attempts, cause.is_new) = (attempts + 1, false);
        // Entangle returns 503 also for a write that may still be executed.
        is_in_doubt |= matches!(failure.kind, Kind::Passing | Kind::Throttled);
        let earlier = std::mem::replace(&mut writes, tracker.lock().writes);
        let is_struck = match failure.kind {
            Kind::Throttled => writes > earlier,
            Kind::Passing => writes > earlier || (attempts > 1 && link.remote.list(&link.prefix, "", 1).await.is_ok()),
            Kind::Unavailable | Kind::Superseded | Kind::Refused => false,
        };
        strikes += u32::from(is_struck);
        let strikes_max = if failure.kind == Kind::Throttled { THROTTLED_STRIKES_MAX } else { STRIKES_MAX };
        if failure.kind == Kind::Refused || (is_struck && strikes >= strikes_max) {
            return Report { result: Err(failure.to_string()), is_in_doubt, took_ns };
        }
        if failure.kind != Kind::Superseded {
            tracker.lock().note_failure(key, failure.to_string(), link.source.node.now());
        }
        sleep(BACKOFF.pause(attempts)).await;
    }
}

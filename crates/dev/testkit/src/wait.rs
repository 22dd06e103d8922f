//! Polls until something has happened. A wait that fails panics with the caller's line and the last error.

use std::fmt::Debug;
use std::panic::Location;
use std::time::{Duration, Instant};

/// Nothing in a test takes this long unless it hangs, even on a loaded machine.
pub const LIMIT: Duration = Duration::from_secs(180);

const PAUSE_MIN: Duration = Duration::from_millis(5);

/// Repeats `attempt` until it succeeds, with growing pauses.
#[track_caller]
pub fn eventually<T, E: Debug>(attempt: impl AsyncFnMut() -> Result<T, E>) -> impl Future<Output = T> {
    poll(Location::caller(), LIMIT, growing_pause, attempt)
}

/// Waits until `condition` is true. It is checked often, so that a test can act on a brief state.
#[track_caller]
pub fn until(mut condition: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
    poll(Location::caller(), LIMIT, |_| PAUSE_MIN, async move || ensure(condition().await, "the condition is false"))
}

/// Like [`until`], for a value and with a limit.
#[track_caller]
pub fn within<T>(limit: Duration, mut attempt: impl AsyncFnMut() -> Option<T>) -> impl Future<Output = T> {
    poll(Location::caller(), limit, |_| PAUSE_MIN, async move || attempt().await.ok_or("there is no value"))
}

/// Like [`eventually`], outside a runtime.
#[track_caller]
pub fn blocking<T, E: Debug>(mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(began.elapsed() < LIMIT, "gave up after {LIMIT:?}: {error:?}"),
        }
        std::thread::sleep(growing_pause(began));
    }
}

/// Turns a condition into the result of an attempt. `seen` is printed if the wait fails.
pub fn ensure<E>(condition: bool, seen: E) -> Result<(), E> {
    if condition { Ok(()) } else { Err(seen) }
}

async fn poll<T, E: Debug>(
    caller: &Location<'_>,
    limit: Duration,
    pause: fn(Instant) -> Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let (began, mut last) = (Instant::now(), None);
    let attempts = async {
        loop {
            match attempt().await {
                Ok(value) => return value,
                Err(error) => last = Some(error),
            }
            tokio::time::sleep(pause(began)).await;
        }
    };
    let result = tokio::time::timeout(limit, attempts).await;
    result.unwrap_or_else(|_| panic!("{caller}: gave up after {limit:?}; last error: {last:?}"))
}

/// The pause grows, so that a long wait leaves the CPU to other tests.
fn growing_pause(began: Instant) -> Duration {
    (began.elapsed() / 10).clamp(PAUSE_MIN, Duration::from_millis(200))
}

//! Reads the monotonic clock and the wall clock together, for the cores that take time as an argument, and times
//! the jobs that poll.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};
use tokio::time::{Instant, Sleep};
use types::Now;

/// A monotonic clock that keeps running while the machine is suspended, as leases require. On macOS `CLOCK_MONOTONIC` does.
#[cfg(any(target_os = "linux", target_os = "android"))]
const CONTINUOUS: ClockId = ClockId::Boottime;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CONTINUOUS: ClockId = ClockId::Monotonic;

/// Reads both clocks. The monotonic one counts suspended time.
#[must_use]
pub fn now() -> Now {
    let mono_ns = read(CONTINUOUS);
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let wall_ns = u64::try_from(wall.as_nanos()).unwrap_or(u64::MAX);
    Now { mono_ns, wall_ns: wall_ns.saturating_add_signed(crate::faults::clock_offset_ns()) }
}

/// Sleeps for about `pause`, up to a step of 100 ms that the whole process shares. So the jobs of an idle node wake it
/// together. A shorter pause is kept exactly.
pub fn poll_pause(pause: Duration) -> Sleep {
    const STEP: Duration = Duration::from_millis(100);
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let Some(end) = Instant::now().checked_add(pause).filter(|_| pause >= STEP) else {
        return tokio::time::sleep(pause);
    };
    let latest = end + STEP / 2;
    let beyond_ns = latest.saturating_duration_since(*START).as_nanos() % STEP.as_nanos();
    tokio::time::sleep_until(latest - Duration::from_nanos(u64::try_from(beyond_ns).unwrap_or(0)))
}

/// How long this machine has been suspended since it started, in ns: what clocks do not count that stand still meanwhile.
#[cfg(all(feature = "raft", any(target_os = "linux", target_os = "android")))]
pub(crate) fn suspended_ns() -> u64 {
    let awake_ns = read(ClockId::Monotonic);
    read(CONTINUOUS).saturating_sub(awake_ns)
}

/// The same for other systems, where only `Instant` stands still. The time before the first call counts as suspended.
#[cfg(all(feature = "raft", not(any(target_os = "linux", target_os = "android"))))]
pub(crate) fn suspended_ns() -> u64 {
    static FIRST: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    let awake_ns = u64::try_from(FIRST.elapsed().as_nanos()).unwrap_or(u64::MAX);
    read(CONTINUOUS).saturating_sub(awake_ns)
}

fn read(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    u64::try_from(time.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(time.tv_nsec).unwrap_or(0)
}

//! Requests of an open loop: they come at times of their own, whether anybody is free to send them or not.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::run::Run;
use super::tally::{Latencies, latencies, micros};
use crate::random::Random;

/// So many requests may be due and not yet taken: some 64 MB. What comes above that is lost.
const DUE_MAX: usize = 1 << 22;

/// Nobody waits longer for the next request.
const GAP_MAX: Duration = Duration::from_secs(86_400);

/// What is due, and not yet taken by a client.
pub(super) struct Arrivals {
    due: Mutex<VecDeque<Instant>>,
    /// A permit for each that is due; and for each client one, when no more come.
    ready: Semaphore,
}

impl Arrivals {
    pub(super) fn new() -> Self {
        Self { due: Mutex::default(), ready: Semaphore::new(0) }
    }

    /// Waits for the next one, and says when it was due; `None` when no more come.
    pub(super) async fn next(&self) -> Option<Instant> {
        self.ready.acquire().await.ok()?.forget();
        self.due.lock().pop_front()
    }

    /// Has requests for a place come at a rate to so many clients of a thread, until the load is over. Each gap is between half and one and a
    /// half of the mean, so that several generators do not fall into step. Gives how late this itself was: not the server's fault.
    pub(super) async fn run(&self, run: &Run, rate: f64, (thread, place): (usize, usize), clients: usize) -> Latencies {
        let mut random = Random::new(run.options.run ^ run.salt ^ (thread as u64) << 32 ^ (place as u64) << 48);
        let alarm = Alarm::new();
        let mut late = latencies();
        let mut next = run.began;
        while run.admits(next) {
            alarm.wait_until(next).await;
            if run.measures(next) {
                late.saturating_record(micros(next.elapsed()).max(1));
            }
            if self.put(next) {
                self.ready.add_permits(1);
            } else {
                run.lose(thread, place, next);
            }
            next += Duration::try_from_secs_f64((0.5 + random.share()) / rate).unwrap_or(GAP_MAX);
            // Clients have to get their turn when this cannot keep up.
            tokio::task::consume_budget().await;
        }
        self.ready.add_permits(clients);
        late
    }

    /// Whether there was room for it.
    fn put(&self, at: Instant) -> bool {
        let mut due = self.due.lock();
        let has_room = due.len() < DUE_MAX;
        if has_room {
            due.push_back(at);
        }
        has_room
    }
}

/// Wakes to some ten microseconds. The timers of the runtime go by milliseconds: longer than many an answer takes.
struct Alarm {
    #[cfg(target_os = "linux")]
    timer: Option<tokio::io::unix::AsyncFd<rustix::fd::OwnedFd>>,
}

#[cfg(target_os = "linux")]
impl Alarm {
    fn new() -> Self {
        use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC);
        #[expect(deprecated, reason = "its successor is unsafe for the sake of types that change their descriptor")]
        Self { timer: timer.ok().and_then(|timer| tokio::io::unix::AsyncFd::new(timer).ok()) }
    }

    async fn wait_until(&self, at: Instant) {
        loop {
            let left = at.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            let Some(timer) = self.timer.as_ref().filter(|timer| set(timer.get_ref(), left)) else {
                return tokio::time::sleep_until(at.into()).await;
            };
            // Setting it again is what makes it unreadable.
            let Ok(mut ready) = timer.readable().await else { return };
            ready.clear_ready();
        }
    }
}

#[cfg(target_os = "linux")]
fn set(timer: &rustix::fd::OwnedFd, left: Duration) -> bool {
    use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_settime};
    let once = Timespec { tv_sec: 0, tv_nsec: 0 };
    Timespec::try_from(left).is_ok_and(|it_value| {
        timerfd_settime(timer, TimerfdTimerFlags::empty(), &Itimerspec { it_interval: once, it_value }).is_ok()
    })
}

#[cfg(not(target_os = "linux"))]
impl Alarm {
    fn new() -> Self {
        Self {}
    }

    async fn wait_until(&self, at: Instant) {
        tokio::time::sleep_until(at.into()).await;
    }
}

//! Blocking calls on a disk that may hang. A system call cannot be cancelled, so each disk has a fixed number of permits, and
//! a call keeps its permits until it returns. The threads are not tokio's: its runtime waits for those when it shuts down.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread::{self, ThreadId};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

pub(super) use crate::disk::Operation as Call;
use crate::disk::Outstanding;

/// A read or write takes one permit for this many bytes, so a hung disk holds about 16 MiB of each. Writes hold up to twice
/// that, because a data shard keeps its whole chunk in memory.
const PERMIT_LEN: u64 = 2 << 20;
const TRANSFER_PERMITS: u32 = 8;
/// The permits of each kind of call, in the order of [`Kind::lane`]. Their sum bounds the threads of a disk.
const PERMITS: [u32; 5] = [TRANSFER_PERMITS, TRANSFER_PERMITS, 4, 2, 1];
/// A thread exits after this long without work.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// Kinds of calls have separate permits, so that reads do not queue behind flushes or listings.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Read(u64),
    Write(u64),
    Lookup,
    Bulk,
    Check,
}

impl Kind {
    /// The index of its semaphore, and the permits that it takes.
    fn lane(self) -> (usize, u32) {
        let permits = |len: u64| u32::try_from(len.div_ceil(PERMIT_LEN)).unwrap_or(u32::MAX).clamp(1, TRANSFER_PERMITS);
        match self {
            Self::Read(len) => (0, permits(len)),
            Self::Write(len) => (1, permits(len)),
            Self::Lookup => (2, 1),
            Self::Bulk => (3, 1),
            Self::Check => (4, 1),
        }
    }
}

/// Why a call has no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("a system call has not returned for {0:?}")]
    Hung(Duration),
    #[error("cannot run a thread: {0}")]
    Thread(io::Error),
}

/// The calls of one disk.
pub(super) struct Calls {
    lanes: [Arc<Semaphore>; 5],
    pub(super) running: Outstanding,
    threads: Threads,
    timeout: Duration,
}

impl Calls {
    pub(super) fn new(threads: Threads, timeout: Duration) -> Self {
        let lanes = PERMITS.map(|permits| Arc::new(Semaphore::new(permits as usize)));
        Self { lanes, running: Outstanding::default(), threads, timeout }
    }

    /// Fails while any call has exceeded the timeout. Time spent waiting for permits does not count.
    pub(super) fn check(&self) -> Result<(), CallError> {
        if self.running.oldest() > self.timeout { Err(CallError::Hung(self.timeout)) } else { Ok(()) }
    }

    /// Runs `act` on a thread. Gives up as soon as this or any other call of the disk hangs.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        kind: Kind,
        act: impl FnOnce(&Call) -> T + Send + 'static,
    ) -> Result<T, CallError> {
        let (lane, permits) = kind.lane();
        let ended = || CallError::Thread(io::Error::other("it ended without a result"));
        let mut call = std::pin::pin!(async {
            let permit = self.lanes[lane].clone().acquire_many_owned(permits).await.map_err(|_| ended())?;
            let (sender, result) = oneshot::channel();
            self.start(permit, act, move |value| drop(sender.send(value))).map_err(CallError::Thread)?;
            result.await.map_err(|_| ended())
        });
        loop {
            self.check()?;
            if let Ok(result) = tokio::time::timeout(self.timeout / 16, &mut call).await {
                return result;
            }
        }
    }

    /// Starts a health check unless one is running. The channel closes when the check has ended or did not start.
    pub(super) fn start_check<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Call) -> T + Send + 'static,
    ) -> mpsc::Receiver<T> {
        let (sender, result) = mpsc::channel();
        if let Ok(permit) = self.lanes[Kind::Check.lane().0].clone().try_acquire_owned() {
            let _ = self.start(permit, act, move |value| drop(sender.send(value)));
        }
        result
    }

    /// Waits for a check that `start_check` has started, unless the disk hangs. Blocks.
    pub(super) fn wait<T>(&self, result: &mpsc::Receiver<T>) -> Result<T, CallError> {
        loop {
            match result.recv_timeout(self.timeout / 16) {
                Ok(value) => return Ok(value),
                Err(mpsc::RecvTimeoutError::Timeout) => self.check()?,
                Err(error) => return Err(CallError::Thread(io::Error::other(error))),
            }
        }
    }

    /// Drops a value whose destructor may block on the disk.
    pub(super) fn discard(&self, value: impl Send + 'static) {
        let _ = self.threads.spawn(Box::new(move || drop(value)));
    }

    fn start<T>(
        &self,
        permit: OwnedSemaphorePermit,
        act: impl FnOnce(&Call) -> T + Send + 'static,
        reply: impl FnOnce(T) + Send + 'static,
    ) -> io::Result<()> {
        let running = self.running.clone();
        self.threads.spawn(Box::new(move || {
            let value = act(&running.begin());
            drop(permit);
            reply(value);
        }))
    }
}

type Job = Box<dyn FnOnce() + Send>;
type IdleThread = (ThreadId, Sender<Job>);

/// The idle threads, shared by all disks. The most recently used one is taken first, so the number of threads, and of their
/// allocator caches, follows the load and not the number of disks.
#[derive(Clone, Default)]
pub(super) struct Threads(Arc<Mutex<Vec<IdleThread>>>);

impl Threads {
    fn spawn(&self, mut job: Job) -> io::Result<()> {
        let idle = self.0.lock().pop();
        if let Some((_, thread)) = idle {
            match thread.send(job) {
                Ok(()) => return Ok(()),
                Err(mpsc::SendError(returned)) => job = returned,
            }
        }
        let threads = self.clone();
        thread::Builder::new().name("disk".to_owned()).spawn(move || threads.work(job)).map(drop)
    }

    fn work(&self, mut job: Job) {
        let (id, (sender, jobs)) = (thread::current().id(), mpsc::channel());
        loop {
            job();
            self.0.lock().push((id, sender.clone()));
            job = loop {
                if let Ok(job) = jobs.recv_timeout(IDLE_MAX) {
                    break job;
                }
                let mut idle = self.0.lock();
                // A thread that is no longer listed is about to be sent a job.
                if let Some(position) = idle.iter().position(|(other, _)| *other == id) {
                    idle.remove(position);
                    return;
                }
            };
        }
    }
}

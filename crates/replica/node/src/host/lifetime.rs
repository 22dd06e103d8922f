//! The lifetime of a node: whether it runs, why it stopped, and the threads and jobs that a shutdown waits for.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Notify, RwLock};

use super::progress::CURRENT_JOB;
use crate::error::{StopReason, WriteError};

pub(crate) use bodies::task::Stopping;

/// How long a shutdown waits for background jobs.
const JOBS_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the node runs, why it stopped, and what a shutdown has to wait for.
#[derive(Default)]
pub(crate) struct Lifetime {
    stop_reason: OnceLock<StopReason>,
    /// Notified by a failure and by a shutdown.
    failed: Notify,
    stopping: AtomicBool,
    /// Each background job holds a read lock while it works.
    pub(crate) jobs: Arc<RwLock<()>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Lifetime {
    /// Fails once the node has failed or has begun to shut down.
    pub(crate) fn running(&self) -> Result<(), WriteError> {
        if let Some(reason) = self.stop_reason.get() {
            // A node that was removed from its cluster has not failed.
            let is_removed = *reason == StopReason::Removed;
            return Err(if is_removed { WriteError::Stopping } else { WriteError::Failed(reason.to_string()) });
        }
        if self.stopping.load(Ordering::Relaxed) {
            return Err(WriteError::Stopping);
        }
        Ok(())
    }

    /// Records why the node stopped. Only the first reason is kept; returns whether this is the first.
    pub(crate) fn fail(&self, reason: StopReason) -> bool {
        let is_first = self.stop_reason.set(reason).is_ok();
        if is_first {
            self.failed.notify_waiters();
        }
        is_first
    }

    /// Waits for [`Lifetime::fail`].
    pub(crate) async fn failed(&self) -> StopReason {
        loop {
            let notified = self.failed.notified();
            if let Some(reason) = self.stop_reason.get() {
                return reason.clone();
            }
            notified.await;
        }
    }

    /// Runs `work` until it ends or the node stops, for work that may wait for long.
    pub(crate) async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Result<T, Stopping> {
        let stopped = self.failed.notified();
        self.running().map_err(|_| Stopping)?;
        tokio::select! {
            () = stopped => Err(Stopping),
            done = work => Ok(done),
        }
    }

    /// Rejects new requests and jobs from now on.
    pub(crate) fn begin_shutdown(&self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.failed.notify_waiters();
    }

    /// Registers a thread for [`Lifetime::join`].
    pub(crate) fn add_thread(&self, thread: JoinHandle<()>) {
        self.threads.lock().push(thread);
    }

    /// Blocks until all threads have exited and, up to a timeout, no background job is at work.
    pub(crate) fn join(&self, runtime: &Handle) {
        let threads = core::mem::take(&mut *self.threads.lock());
        for thread in threads {
            if thread.join().is_err() {
                tracing::error!("a thread of the node panicked");
            }
        }
        let jobs_ended = async { tokio::time::timeout(JOBS_TIMEOUT, self.jobs.write()).await.is_ok() };
        if !runtime.block_on(jobs_ended) {
            tracing::warn!("background tasks have not exited");
        }
    }
}

/// Runs blocking work outside the runtime's worker threads. Inside a job, its progress and its panic are the job's.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Stopping> {
    let job = CURRENT_JOB.try_with(Arc::clone).ok();
    let is_job = job.is_some();
    let work = move || match job {
        Some(job) => CURRENT_JOB.sync_scope(job, work),
        None => work(),
    };
    match tokio::task::spawn_blocking(work).await {
        Err(error) if is_job && error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        done => done.map_err(|_| Stopping),
    }
}

/// Runs work that may block on this thread, after moving the other tasks of the runtime's worker to another thread.
pub(crate) fn blocking_here<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Runs `work` on a runtime and blocks until it has ended; `None` after `timeout`. For synchronous readers whose local copy
/// is damaged or archived.
pub(crate) fn block_on<T: Send + 'static>(
    runtime: &Handle,
    timeout: Duration,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    let task = runtime.spawn(async move { sender.send(work.await).is_ok() });
    let done = blocking_here(|| receiver.recv_timeout(timeout).ok());
    task.abort();
    done
}

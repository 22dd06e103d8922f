//! Computes the MD5 of large bodies. One MD5 is a serial chain that leaves most of a core idle, so a few shared threads hash
//! several bodies at once, each in a lane of the vector registers. The instruction set is chosen at run time.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};

use bytes::{Buf as _, Bytes};
use md5_many::{Md5Many, Md5State};
use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

use crate::limits::HASH_BATCH_LEN;

const BLOCK_LEN: usize = 64;
/// A body gets this much of a thread before the next one has its turn.
const TURN_LEN: usize = 128 * 1024;
/// A body waits while more than this is queued.
const QUEUED_LEN_MAX: usize = 2 * HASH_BATCH_LEN;
/// One thread hashes several GB/s when its lanes are full, which takes more cores than this to receive and store.
const CORES_PER_THREAD: usize = 4;

static POOL: LazyLock<Pool> = LazyLock::new(|| Pool {
    queue: Mutex::default(),
    has_work: Condvar::new(),
    threads_max: std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(CORES_PER_THREAD)),
});

/// The MD5 of one body.
pub(super) struct PooledMd5(Arc<Shared>);

struct Shared {
    input: Mutex<Input>,
    /// The queue has become short enough, or everything is hashed.
    progress: Notify,
}

struct Input {
    pieces: VecDeque<Bytes>,
    len: usize,
    /// `None` while a job has it.
    state: Option<Md5State>,
}

/// A body with bytes to hash. There is at most one job for each.
struct Job {
    state: Md5State,
    piece: Bytes,
    body: Arc<Shared>,
}

struct Pool {
    queue: Mutex<Queue>,
    has_work: Condvar,
    threads_max: usize,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    threads: usize,
    idle: usize,
}

impl PooledMd5 {
    pub(super) fn new() -> Self {
        let input = Input { pieces: VecDeque::new(), len: 0, state: Some(Md5State::new()) };
        Self(Arc::new(Shared { input: Mutex::new(input), progress: Notify::new() }))
    }

    /// Queues the next bytes, once the earlier ones have nearly been hashed.
    pub(super) async fn push(&mut self, pieces: Vec<Bytes>) {
        while self.0.input.lock().len > QUEUED_LEN_MAX {
            self.0.progress.notified().await;
        }
        let state = {
            let mut input = self.0.input.lock();
            input.len += pieces.iter().map(Bytes::len).sum::<usize>();
            input.pieces.extend(pieces);
            input.state.take()
        };
        if let Some(state) = state {
            POOL.submit(Job { state, piece: Bytes::new(), body: self.0.clone() });
        }
    }

    pub(super) async fn finish(self) -> [u8; 16] {
        loop {
            if let Some(state) = self.0.input.lock().state {
                return state.finalize();
            }
            self.0.progress.notified().await;
        }
    }
}

impl Job {
    /// Hashes up to the next whole block that lies in one piece. Returns `false` if the body has none yet, and ends the job.
    fn prepare(&mut self) -> bool {
        loop {
            let partial = (self.state.bytes_hashed() % BLOCK_LEN as u64) as usize;
            if partial == 0 && self.piece.len() >= BLOCK_LEN {
                return true;
            }
            if !self.piece.is_empty() {
                let len = self.piece.len().min(BLOCK_LEN - partial);
                self.state.update(&self.piece[..len]);
                self.piece.advance(len);
                continue;
            }
            let mut input = self.body.input.lock();
            let Some(piece) = input.pieces.pop_front() else {
                input.state = Some(self.state);
                self.body.progress.notify_one();
                return false;
            };
            if input.len > QUEUED_LEN_MAX && input.len - piece.len() <= QUEUED_LEN_MAX {
                self.body.progress.notify_one();
            }
            input.len -= piece.len();
            self.piece = piece;
        }
    }
}

impl Pool {
    fn submit(&'static self, job: Job) {
        let mut queue = self.queue.lock();
        queue.jobs.push_back(job);
        if queue.idle > 0 {
            self.has_work.notify_one();
        } else if queue.threads < self.threads_max {
            let started = std::thread::Builder::new().name("md5".to_owned()).spawn(|| self.work());
            queue.threads += usize::from(started.is_ok());
        }
        if queue.threads == 0 {
            // The process cannot start a thread, so the caller does the work.
            let mut jobs: Vec<Job> = queue.jobs.drain(..).collect();
            drop(queue);
            while !jobs.is_empty() {
                take_turn(Md5Many::new(), &mut jobs);
            }
        }
    }

    fn work(&self) {
        let (engine, mut jobs) = (Md5Many::new(), Vec::new());
        loop {
            let mut queue = self.queue.lock();
            queue.jobs.extend(jobs.drain(..));
            while queue.jobs.is_empty() {
                queue.idle += 1;
                self.has_work.wait(&mut queue);
                queue.idle -= 1;
            }
            let count = queue.jobs.len().min(engine.lanes());
            jobs.extend(queue.jobs.drain(..count));
            if !queue.jobs.is_empty() {
                self.has_work.notify_one();
            }
            drop(queue);
            take_turn(engine, &mut jobs);
        }
    }
}

/// Hashes the same number of whole blocks of each job, and removes the jobs that have ended.
fn take_turn(engine: Md5Many, jobs: &mut Vec<Job>) {
    jobs.retain_mut(Job::prepare);
    let Some(len) = jobs.iter().map(|job| job.piece.len().min(TURN_LEN) / BLOCK_LEN * BLOCK_LEN).min() else { return };
    if let [job] = &mut jobs[..] {
        job.state.update(&job.piece[..len]);
    } else {
        // The library is fast only with all its lanes in use, so the spare ones repeat the first job.
        let lanes = || jobs.iter().chain(std::iter::repeat(&jobs[0])).take(engine.lanes().max(jobs.len()));
        let (mut states, inputs): (Vec<_>, Vec<_>) = lanes().map(|job| (job.state, &job.piece[..len])).unzip();
        engine.update_many(&mut states, &inputs);
        jobs.iter_mut().zip(states).for_each(|(job, state)| job.state = state);
    }
    jobs.iter_mut().for_each(|job| job.piece.advance(len));
}

#[cfg(test)]
mod tests {
    use md5::{Digest as _, Md5};

    use super::*;

    /// More bodies than lanes, cut at every kind of boundary, against another implementation.
    #[tokio::test]
    async fn concurrent_bodies_get_their_own_digests() {
        let check = |number: usize| async move {
            let len = [0, 1, 63, 64, 65, 100_000, 3 * QUEUED_LEN_MAX + 7][number % 7];
            let bytes: Bytes = (0..len).map(|at| (at * (number + 3) % 251) as u8).collect();
            let (mut rest, mut md5) = (bytes.clone(), PooledMd5::new());
            let mut lens = [0, 1, 63, 64, 1460, 200_001, 65_536].into_iter().cycle().skip(number / 7);
            while !rest.is_empty() {
                md5.push(lens.by_ref().take(3).map(|len| rest.split_to(rest.len().min(len))).collect()).await;
            }
            assert_eq!(md5.finish().await, <[u8; 16]>::from(Md5::digest(&bytes)), "body {number}");
        };
        futures::future::join_all((0..70).map(check)).await;
    }

    #[test]
    fn every_number_of_lanes_gives_the_same_digests() {
        let engine = Md5Many::new();
        for count in 1..=engine.lanes() {
            let bodies: Vec<_> =
                (0..count).map(|number| (Bytes::from(vec![number as u8; 5000 + number]), PooledMd5::new())).collect();
            let job = |(bytes, md5): &(Bytes, PooledMd5)| Job {
                state: Md5State::new(),
                piece: bytes.clone(),
                body: md5.0.clone(),
            };
            let mut jobs: Vec<Job> = bodies.iter().map(job).collect();
            while !jobs.is_empty() {
                take_turn(engine, &mut jobs);
            }
            for (bytes, md5) in bodies {
                assert_eq!(md5.0.input.lock().state.map(|state| state.finalize()), Some(Md5::digest(&bytes).into()));
            }
        }
    }
}

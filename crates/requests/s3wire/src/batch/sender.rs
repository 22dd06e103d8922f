//! The side of a batch stream that sends requests: it gathers them into batches, and matches the replies.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use http::request::Parts;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Notify, oneshot};

use super::message::{Reply, Ticket, encode_request};
use super::reader::MessageReader;
use super::{BATCH_MARK, WINDOW_LEN, window_cost};
use crate::delegation::Duplex;

/// Requests that make a batch full.
const BATCH_REQUESTS: u64 = 32;
/// Bytes that make a batch full.
const BATCH_LEN: usize = 128 * 1024;
/// Time that a batch waits to become full, if its first request may wait.
const LINGER: Duration = Duration::from_millis(1);
/// Time between two checks of whether the stream is still needed.
const RETIRE_INTERVAL: Duration = Duration::from_secs(1);

/// What became of a request.
pub enum Outcome {
    /// The whole response.
    Response(Response<Bytes>),
    /// The response waits at the member.
    Parked(Ticket),
    /// The member has not started the request, and never will.
    NotStarted,
    /// The member has started the request, but has no response.
    Failed,
    /// The stream broke after the request was sent.
    Lost,
}

/// What has been sent on batch streams.
#[derive(Debug, Default)]
pub struct BatchCounters {
    /// Writes to a stream.
    pub batches: AtomicU64,
    /// Requests in them.
    pub requests: AtomicU64,
}

/// Sends requests on one batch stream. Requests can be queued before [`BatchSender::run`] has the stream.
pub struct BatchSender {
    queue: Mutex<Queue>,
    /// Notified when the next batch gets its first request, and when it is full.
    changed: Notify,
    counters: Arc<BatchCounters>,
}

#[derive(Default)]
struct Queue {
    /// The encoded requests of the next batch.
    batch: Vec<u8>,
    may_wait: bool,
    /// The number of the first request in `batch`.
    first_unsent: u64,
    next_number: u64,
    waiting: BTreeMap<u64, Waiter>,
    window_used: usize,
    is_closed: bool,
}

struct Waiter {
    outcome: oneshot::Sender<Outcome>,
    cost: usize,
}

impl BatchSender {
    /// A sender that adds to `counters`.
    pub fn new(counters: Arc<BatchCounters>) -> Self {
        Self { queue: Mutex::default(), changed: Notify::new(), counters }
    }

    /// Queues a request. `None` if the stream is closed, its window is full, or the request is too long for a message.
    ///
    /// `may_wait`: the load is so high that more requests will follow soon, so the batch may wait for them.
    pub fn send(&self, head: &Parts, body: &[u8], may_wait: bool) -> Option<impl Future<Output = Outcome> + use<>> {
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return None;
        }
        let start = queue.batch.len();
        let cost = window_cost(encode_request(head, body, &mut queue.batch).ok()?);
        if queue.window_used + cost > WINDOW_LEN {
            queue.batch.truncate(start);
            return None;
        }
        let ((outcome, received), number) = (oneshot::channel(), queue.next_number);
        queue.waiting.insert(number, Waiter { outcome, cost });
        queue.next_number += 1;
        queue.window_used += cost;
        if start == 0 {
            queue.may_wait = may_wait;
        }
        let wakes_writer = start == 0 || queue.is_full();
        drop(queue);
        if wakes_writer {
            self.changed.notify_one();
        }
        Some(async { received.await.unwrap_or(Outcome::Lost) })
    }

    /// Whether a batch is about to be sent that can take another request.
    pub fn is_filling(&self) -> bool {
        let queue = self.queue.lock();
        !queue.is_closed && !queue.batch.is_empty() && !queue.is_full()
    }

    /// Whether the stream takes no more requests.
    pub fn is_closed(&self) -> bool {
        self.queue.lock().is_closed
    }

    /// Uses `stream` until it ends, or until `is_retired` holds and all requests have their replies. `abandon` gets the tickets of
    /// parked responses whose clients have gone.
    pub async fn run(&self, stream: impl Duplex, is_retired: impl Fn() -> bool, abandon: impl Fn(Ticket)) {
        let (reader, writer) = tokio::io::split(stream);
        let write = async {
            let Err(error) = self.write(writer).await;
            tracing::debug!(%error, "a batch stream cannot be written");
            self.queue.lock().is_closed = true;
            // Replies that have arrived can still be read.
            std::future::pending::<()>().await;
        };
        tokio::select! {
            Err(error) = self.read(reader, abandon) => tracing::debug!(%error, "a batch stream has ended"),
            () = write => {}
            () = self.retire(is_retired) => {}
        }
        self.close();
    }

    /// Ends all requests that have no reply.
    pub fn close(&self) {
        let mut queue = self.queue.lock();
        let first_unsent = queue.first_unsent;
        queue.close_from(first_unsent);
        // Their receivers report `Outcome::Lost`.
        queue.waiting.clear();
    }

    async fn write(&self, mut writer: impl AsyncWrite + Unpin) -> io::Result<Infallible> {
        writer.write_all(&[BATCH_MARK]).await?;
        let mut batch = Vec::new();
        loop {
            self.gather().await;
            let requests = self.queue.lock().take_batch(&mut batch);
            self.counters.batches.fetch_add(1, Relaxed);
            self.counters.requests.fetch_add(requests, Relaxed);
            writer.write_all(&batch).await?;
            batch.clear();
            batch.shrink_to(2 * BATCH_LEN);
        }
    }

    /// Waits until the next batch is due.
    async fn gather(&self) {
        self.until(|queue| !queue.batch.is_empty()).await;
        let may_wait = self.queue.lock().may_wait;
        if may_wait {
            // A batch that does not become full is sent as it is.
            let _ = tokio::time::timeout(LINGER, self.until(Queue::is_full)).await;
        } else {
            // Requests that have arrived already join the batch. On an idle runtime this returns at once.
            tokio::task::yield_now().await;
        }
    }

    async fn until(&self, holds: impl Fn(&Queue) -> bool) {
        while !holds(&self.queue.lock()) {
            self.changed.notified().await;
        }
    }

    async fn read(&self, reader: impl AsyncRead + Unpin, abandon: impl Fn(Ticket)) -> io::Result<Infallible> {
        let mut messages = MessageReader::new(reader);
        loop {
            messages.fill().await?;
            while let Some(message) = messages.take()? {
                let (number, reply) = Reply::decode(message).map_err(io::Error::other)?;
                self.deliver(number, reply, &abandon)?;
            }
        }
    }

    fn deliver(&self, number: u64, reply: Reply, abandon: impl Fn(Ticket)) -> io::Result<()> {
        let outcome = match reply {
            Reply::Response(response) => Outcome::Response(response),
            Reply::Parked(ticket) => Outcome::Parked(ticket),
            Reply::Failed => Outcome::Failed,
            Reply::Closing => {
                self.queue.lock().close_from(number);
                return Ok(());
            }
        };
        let mut queue = self.queue.lock();
        let waiter = queue.waiting.remove(&number).ok_or_else(|| io::Error::other("a reply names no request"))?;
        queue.window_used -= waiter.cost;
        drop(queue);
        if let Err(Outcome::Parked(ticket)) = waiter.outcome.send(outcome) {
            abandon(ticket);
        }
        Ok(())
    }

    async fn retire(&self, is_retired: impl Fn() -> bool) {
        loop {
            tokio::time::sleep(RETIRE_INTERVAL).await;
            let mut queue = self.queue.lock();
            queue.is_closed |= is_retired();
            if queue.is_closed && queue.waiting.is_empty() {
                return;
            }
        }
    }
}

impl Queue {
    fn is_full(&self) -> bool {
        self.next_number - self.first_unsent >= BATCH_REQUESTS || self.batch.len() >= BATCH_LEN
    }

    /// Swaps the next batch with the empty `batch`, and returns the number of its requests.
    fn take_batch(&mut self, batch: &mut Vec<u8>) -> u64 {
        std::mem::swap(&mut self.batch, batch);
        self.next_number - std::mem::replace(&mut self.first_unsent, self.next_number)
    }

    /// Takes no more requests, and ends those from `number` on as not started.
    fn close_from(&mut self, number: u64) {
        (self.is_closed, self.batch) = (true, Vec::new());
        for waiter in self.waiting.split_off(&number.min(self.first_unsent)).into_values() {
            drop(waiter.outcome.send(Outcome::NotStarted));
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use tokio::io::{AsyncReadExt as _, DuplexStream};
    use tokio::task::JoinHandle;

    use super::*;

    fn head() -> Parts {
        http::Request::put("/b/k").body(()).unwrap().into_parts().0
    }

    /// Runs the sender, and returns the member's end once `count` requests have arrived there.
    async fn connect(sender: &Arc<BatchSender>, count: usize, is_retired: bool) -> (DuplexStream, JoinHandle<()>) {
        let ((near, mut far), sender) = (tokio::io::duplex(1 << 16), Arc::clone(sender));
        let running = tokio::spawn(async move { sender.run(near, || is_retired, |_| ()).await });
        assert_eq!(far.read_u8().await.unwrap(), BATCH_MARK);
        for _ in 0..count {
            let mut message = vec![0; far.read_u32().await.unwrap() as usize];
            far.read_exact(&mut message).await.unwrap();
        }
        (far, running)
    }

    async fn reply(far: &mut DuplexStream, number: u64, reply: Reply) {
        let mut out = Vec::new();
        reply.encode(number, &mut out).unwrap();
        far.write_all(&out).await.unwrap();
    }

    #[tokio::test]
    async fn only_requests_that_provably_did_not_start_are_reported_so() {
        let sender = Arc::new(BatchSender::new(Arc::default()));
        let [first, second, third] = [(); 3].map(|()| sender.send(&head(), b"body", false).unwrap());
        let (mut far, _running) = connect(&sender, 3, false).await;
        assert_eq!((sender.counters.batches.load(Relaxed), sender.counters.requests.load(Relaxed)), (1, 3));
        reply(&mut far, 2, Reply::Closing).await;
        assert!(matches!(third.await, Outcome::NotStarted));
        assert!(sender.send(&head(), b"", false).is_none());
        reply(&mut far, 1, Reply::Response(Response::new("done".into()))).await;
        drop(far);
        assert!(matches!(second.await, Outcome::Response(response) if response.body() == "done"));
        assert!(matches!(first.await, Outcome::Lost));

        let unconnected = BatchSender::new(Arc::default());
        let unsent = unconnected.send(&head(), b"", false).unwrap();
        unconnected.close();
        assert!(matches!(unsent.await, Outcome::NotStarted));
    }

    #[tokio::test]
    async fn a_full_window_refuses_requests_until_a_reply_arrives() {
        let sender = Arc::new(BatchSender::new(Arc::default()));
        let mut sent: Vec<_> = std::iter::from_fn(|| sender.send(&head(), b"", true)).collect();
        assert_eq!(sent.len(), 2048);
        let (mut far, _running) = connect(&sender, sent.len(), false).await;
        reply(&mut far, 2047, Reply::Failed).await;
        assert!(matches!(sent.pop().unwrap().await, Outcome::Failed));
        assert!(sender.send(&head(), b"", false).is_some() && sender.send(&head(), b"", false).is_none());
    }

    #[tokio::test]
    async fn a_parked_response_is_abandoned_only_if_its_client_has_gone() {
        let (sender, abandoned) = (BatchSender::new(Arc::default()), Mutex::new(Vec::new()));
        let [gone, waiting] = [(); 2].map(|()| sender.send(&head(), b"", false).unwrap());
        drop(gone);
        let (near, mut far) = tokio::io::duplex(1 << 16);
        reply(&mut far, 0, Reply::Parked(Ticket([1; 16]))).await;
        reply(&mut far, 1, Reply::Parked(Ticket([2; 16]))).await;
        far.shutdown().await.unwrap();
        sender.run(near, || false, |ticket| abandoned.lock().push(ticket.0)).await;
        assert!(matches!(waiting.await, Outcome::Parked(Ticket([2, ..]))));
        assert_eq!(abandoned.into_inner(), [[1_u8; 16]]);
    }

    #[tokio::test]
    async fn a_retired_stream_ends_after_its_last_reply() {
        let sender = Arc::new(BatchSender::new(Arc::default()));
        let sent = sender.send(&head(), b"", true).unwrap();
        let (mut far, running) = connect(&sender, 1, true).await;
        while !sender.is_closed() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        reply(&mut far, 0, Reply::Parked(Ticket([7; 16]))).await;
        assert!(matches!(sent.await, Outcome::Parked(Ticket([7, ..]))));
        running.await.unwrap();
    }
}

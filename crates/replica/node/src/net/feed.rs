//! The task that streams a local journal to one peer. [`driver::Feed`] decides what to send; this file waits, reads the
//! disk and sends.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use dace::Record;
use driver::{FeedBehind, FeedStep, Frame, Heartbeat, Seal, Tail, len_of};
use parking_lot::Mutex;
use store::journal::{ReadError, Reader, SealedBatch, StoredBody, StoredRecord};
use tokio::sync::watch;
use types::limits::{PEER_PIECE_LEN_MAX, PEER_TAIL_LEN_MAX};
use types::{GroupId, ReplicaId};

use super::{Link, LinkClosed};

/// The tail of a journal, written by the loop and the journal's writer, and read by the feed tasks.
pub(crate) struct SharedTail {
    tail: Mutex<Tail>,
    /// Wakes the feeds of each reader. At most one entry per member of the epoch.
    heartbeats: Mutex<BTreeMap<ReplicaId, watch::Sender<()>>>,
}

impl SharedTail {
    pub(crate) fn new() -> Self {
        Self { tail: Mutex::new(Tail::new(PEER_TAIL_LEN_MAX)), heartbeats: Mutex::default() }
    }

    pub(crate) fn push(&self, record: Record) {
        self.tail.lock().push(record);
    }

    pub(crate) fn omit_body(&self, position: u64, readers: Vec<ReplicaId>) {
        self.tail.lock().omit_body(position, readers);
    }

    pub(crate) fn seal(&self, batches: &[SealedBatch]) {
        self.tail.lock().seal(batches.iter().map(|batch| Seal { head: batch.head, signature: batch.signature }));
    }

    pub(crate) fn publish(&self, heartbeat: Heartbeat) {
        let readers = self.tail.lock().publish(heartbeat);
        self.wake(&readers);
    }

    /// Sends the heartbeats that have waited for the flush up to `position`.
    pub(crate) fn flushed(&self, position: u64) {
        let readers = self.tail.lock().flushed(position);
        self.wake(&readers);
    }

    pub(crate) fn grant(&self, reader: ReplicaId, session: u64, len: u64) {
        self.tail.lock().grant(reader, session, len);
        self.wake(&[reader]);
    }

    fn wake(&self, readers: &[ReplicaId]) {
        let heartbeats = self.heartbeats.lock();
        readers.iter().filter_map(|reader| heartbeats.get(reader)).for_each(|feeds| feeds.send_replace(()));
    }
}

/// The stream of a journal to one reader.
pub(crate) struct FeedTask {
    pub(crate) feed: driver::Feed,
    pub(crate) link: Arc<dyn Link>,
    pub(crate) tail: Arc<SharedTail>,
    pub(crate) reader: Reader,
    pub(crate) group: GroupId,
}

/// Why a feed ends.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FeedError {
    #[error(transparent)]
    Closed(#[from] LinkClosed),
    #[error("cannot read the local journal for a peer: {0}")]
    Read(#[from] ReadError),
    #[error("the task that reads the local journal exited: {0}")]
    Task(#[from] tokio::task::JoinError),
    #[error(transparent)]
    Behind(#[from] FeedBehind),
}

impl FeedTask {
    /// Sends the frames in `first` and then the journal, until the link closes or the journal cannot be read.
    pub(crate) async fn run(mut self, first: Vec<Frame>) -> Result<core::convert::Infallible, FeedError> {
        for frame in first {
            self.link.send(frame.to_bytes()).await?;
        }
        let mut heartbeats = self.tail.heartbeats.lock().entry(self.feed.reader()).or_default().subscribe();
        loop {
            heartbeats.mark_unchanged();
            let step = self.feed.next(&self.tail.tail.lock());
            let piece = match step {
                FeedStep::Send(piece) => piece,
                FeedStep::Read { after, until } => {
                    let (reader, group) = (self.reader.clone(), self.group);
                    let records = tokio::task::spawn_blocking(move || read(&reader, group, after, until)).await?;
                    let tail = self.tail.tail.lock();
                    match records {
                        Ok(records) => self.feed.handle_read(&tail, records)?,
                        // If the records are trimmed, the reader can do without them: it gets the base, and fetches the state.
                        Err(error) => match self.feed.handle_read(&tail, Vec::new()) {
                            Ok(base) => {
                                tracing::warn!(%error, "the journal that was kept for another member cannot be read; run `entangle scrub`");
                                base
                            }
                            Err(FeedBehind) => return Err(error.into()),
                        },
                    }
                }
                FeedStep::Wait => {
                    // This cannot fail, since this task keeps the sender alive.
                    let _ = heartbeats.changed().await;
                    continue;
                }
            };
            let bytes = Frame::Piece(piece).to_bytes();
            self.link.send(bytes).await?;
        }
    }
}

/// Reads up to one piece of the records above `after`. Returns none if they were trimmed.
fn read(reader: &Reader, group: GroupId, after: u64, until: u64) -> Result<Vec<Record>, ReadError> {
    let records = match reader.read_from(group, after + 1) {
        Err(ReadError::Trimmed { .. }) => return Ok(Vec::new()),
        records => records?,
    };
    let (mut found, mut len) = (Vec::new(), 0);
    for record in records {
        let record = from_stored(record?);
        len += len_of(&record);
        if record.header.position > until || (len > PEER_PIECE_LEN_MAX && !found.is_empty()) {
            break;
        }
        found.push(record);
    }
    Ok(found)
}

/// A record of the journal as the core knows it.
pub(crate) fn from_stored(record: StoredRecord) -> Record {
    let (salt, body) = match record.body {
        StoredBody::Present { salt, bytes } => (salt, bytes),
        StoredBody::None | StoredBody::Erased => ([0; 32], Bytes::new()),
    };
    Record { header: record.header, salt, body }
}

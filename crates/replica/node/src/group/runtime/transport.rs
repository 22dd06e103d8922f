//! The loop's end of the network: the current link to each peer, and the tasks that feed journals over them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use driver::Frame;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use types::{GroupId, ReplicaId};

use super::journals::EpochJournal;
use super::run::Driver;
use crate::net::Link;
use crate::net::feed::FeedTask;

pub(super) struct Transport {
    pub(super) runtime: Handle,
    /// In step with what the driver was told, so that a session never continues on another link.
    pub(super) links: BTreeMap<ReplicaId, Arc<dyn Link>>,
    /// By session.
    feeds: BTreeMap<u64, (ReplicaId, AbortHandle)>,
}

impl Transport {
    pub(super) fn new(runtime: Handle) -> Self {
        Self { runtime, links: BTreeMap::new(), feeds: BTreeMap::new() }
    }

    pub(super) fn send(&self, to: ReplicaId, frame: &Frame) {
        match self.links.get(&to) {
            Some(link) if frame.is_bulky() => link.offer(frame.to_bytes()),
            Some(link) => link.send_urgent(frame.to_bytes()),
            None => {}
        }
    }

    pub(super) fn broadcast(&self, frame: &Frame) {
        let bytes = frame.to_bytes();
        self.links.values().for_each(|link| link.send_urgent(bytes.clone()));
    }

    pub(super) fn start_feed(
        &mut self,
        to: ReplicaId,
        (group, journal): (GroupId, &EpochJournal),
        (session, start): (u64, driver::Start),
        first: Vec<Frame>,
    ) {
        let Some(link) = self.links.get(&to).cloned() else { return };
        let (tail, reader) = (journal.tail.clone(), journal.writer.reader());
        let runtime = link.runtime().unwrap_or(&self.runtime).clone();
        let task = FeedTask { feed: driver::Feed::new(to, session, start), link, tail, reader, group };
        let task = runtime.spawn(async move {
            let Err(error) = task.run(first).await;
            tracing::debug!(peer = %to, %error, "the journal stream to a peer has ended");
        });
        self.feeds.insert(session, (to, task.abort_handle()));
    }

    pub(super) fn stop_feed(&mut self, session: u64) {
        if let Some((_, task)) = self.feeds.remove(&session) {
            task.abort();
        }
    }

    /// Tells the driver the round trips, and which feeds have failed.
    pub(super) fn report(&mut self, driver: &mut Driver) {
        for (peer, link) in &self.links {
            let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
            let round_trips = link.round_trips();
            driver.handle_round_trip(*peer, round_trips.map(|measured| nanos(measured.median)));
            if let Some(measured) = round_trips {
                driver.handle_shortest_round_trip(*peer, nanos(measured.shortest));
                if measured.is_full {
                    driver.handle_full_link(*peer);
                }
            }
        }
        for (session, (peer, _)) in self.feeds.extract_if(.., |_, (_, task)| task.is_finished()) {
            driver.handle_feed_ended(peer, session);
        }
    }
}

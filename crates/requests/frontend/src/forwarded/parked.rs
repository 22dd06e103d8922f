//! Responses that are too long for a batch stream, until their gateways collect them on streams of their own.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use s3wire::batch::Ticket;
use tokio::sync::oneshot;

use super::Served;
use crate::limits::PARKED_TIMEOUT;

/// The parked responses of all gateways. Each keeps its share of the window of its batch stream, which limits their number.
#[derive(Clone, Default)]
pub(super) struct ParkedResponses(Arc<Mutex<HashMap<Ticket, Entry>>>);

struct Entry {
    response: Served,
    /// Dropping it ends [`Parked::collected`].
    _waiting: oneshot::Sender<()>,
}

/// A response stays parked until it is collected or this is dropped.
pub(super) struct Parked {
    pub(super) ticket: Ticket,
    responses: ParkedResponses,
    collected: oneshot::Receiver<()>,
}

impl ParkedResponses {
    pub(super) fn park(&self, response: Served) -> Option<Parked> {
        let (ticket, (waiting, collected)) = (Ticket::random()?, oneshot::channel());
        self.0.lock().insert(ticket, Entry { response, _waiting: waiting });
        Some(Parked { ticket, responses: self.clone(), collected })
    }

    pub(super) fn take(&self, ticket: Ticket) -> Option<Served> {
        self.0.lock().remove(&ticket).map(|entry| entry.response)
    }
}

impl Parked {
    /// Waits until the response is collected or abandoned. A gateway may do neither.
    pub(super) async fn collected(mut self) {
        let _ = tokio::time::timeout(PARKED_TIMEOUT, &mut self.collected).await;
    }
}

impl Drop for Parked {
    fn drop(&mut self) {
        drop(self.responses.take(self.ticket));
    }
}

//! Joins a forwarded request with the channel that its gateway opens for the body.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::channel::{Broken, Channel, Duplex, Offer};

/// Time that a gateway may take to open its channel.
const CHANNEL_TIMEOUT: Duration = Duration::from_secs(30);

/// The requests that wait for their channel, by the ID of their offer.
#[derive(Clone, Default)]
pub struct Rendezvous(Arc<Mutex<HashMap<[u8; 16], oneshot::Sender<Channel>>>>);

impl Rendezvous {
    /// Hands a new channel to its request. If none waits, the channel is closed, and the gateway sends the body itself.
    #[boxed]
    pub async fn connect(&self, stream: Box<dyn Duplex>) {
        if let Ok(Ok((channel, id))) = timeout(CHANNEL_TIMEOUT, Channel::accept(stream)).await
            && let Some(request) = self.0.lock().remove(&id)
        {
            drop(request.send(channel));
        }
    }
}

/// A request's place in the [`Rendezvous`], until it is dropped.
struct Waiting {
    rendezvous: Rendezvous,
    id: [u8; 16],
    channel: oneshot::Receiver<Channel>,
}

impl Waiting {
    async fn channel(mut self) -> Result<Channel, Broken> {
        timeout(CHANNEL_TIMEOUT, &mut self.channel).await.ok().and_then(Result::ok).ok_or(Broken)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.rendezvous.0.lock().remove(&self.id);
    }
}

/// The gateway that has offered to handle a request's body.
pub struct Delegate {
    /// The offer that came with the request.
    pub offer: Offer,
    rendezvous: Rendezvous,
    /// The length of the response's body, once it is left to the gateway.
    pub download_len: OnceLock<u64>,
    /// Bytes of that body that the gateway has asked for.
    pub sent_len: AtomicU64,
}

impl Delegate {
    /// The gateway's channel will arrive at `rendezvous`.
    pub fn new(offer: Offer, rendezvous: Rendezvous) -> Arc<Self> {
        Arc::new(Self { offer, rendezvous, download_len: OnceLock::new(), sent_len: AtomicU64::new(0) })
    }

    /// Registers the request at once, and returns a future that waits for its channel.
    pub fn channel(&self) -> impl Future<Output = Result<Channel, Broken>> + use<> {
        let (sender, channel) = oneshot::channel();
        self.rendezvous.0.lock().insert(self.offer.id, sender);
        Waiting { rendezvous: self.rendezvous.clone(), id: self.offer.id, channel }.channel()
    }
}

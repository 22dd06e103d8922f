//! The QKD key exchange of one link. The node with the lower replica id is the master: it fetches each new key and offers its
//! ID. The slave fetches the same key, and each side proves that it derived the same secrets before the other sends with them.

use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use tokio::sync::mpsc;
use types::ReplicaId;
use types::limits::QKD_KEY_LEN_MAX;
use zeroize::Zeroizing;

use super::frame::Kind;
use super::keying::{
    Confirmation, Context, KeyError, KeyFuture, KeySource, Message, Policy, Qkd, Seal, Secrets, SharedKey,
    is_identifier,
};
use super::link_state::LinkState;
use super::version::ROUTING_VERSION;
use crate::routing::KeyFault;

const EXPORTER_LABEL: &[u8] = b"EXPORTER-entangle-qkd-v1";
const KEY_LEN_MIN: usize = 32;

/// Agrees on keys for as long as the link lives. Returns at once if the link cannot or need not have any.
pub(super) async fn run(link: Arc<LinkState>, own: ReplicaId, qkd: Qkd) {
    let session = &link.keys;
    let (Some(seal), Some(messages), Ok(connection)) = (&session.seal, session.take_messages(), link.connection())
    else {
        return;
    };
    let mut tls_secret = Zeroizing::new([0; 32]);
    let is_exported = connection.export_keying_material(&mut *tls_secret, EXPORTER_LABEL, &[]).is_ok();
    let missing = |detail| session.failed(KeyError::new(KeyFault::NotConfigured, detail));
    match (&qkd.source, &session.peer_sae_id) {
        _ if link.version < ROUTING_VERSION => missing("the peer runs a release without QKD"),
        _ if !is_exported => missing("the TLS session exports no secret"),
        (None, _) => missing("this node has no key server"),
        (_, None) => missing("the peer has no key server"),
        (Some(source), Some(peer_sae_id)) => {
            let exchange =
                Exchange { link: &link, own, qkd: &qkd, source: &**source, peer_sae_id, seal, tls_secret, messages };
            if own < link.peer { exchange.lead().await } else { exchange.follow().await }
        }
    }
}

struct Exchange<'a> {
    link: &'a LinkState,
    own: ReplicaId,
    qkd: &'a Qkd,
    source: &'a dyn KeySource,
    peer_sae_id: &'a str,
    seal: &'a Seal,
    tls_secret: Zeroizing<[u8; 32]>,
    messages: mpsc::Receiver<Message>,
}

impl Exchange<'_> {
    async fn lead(mut self) {
        for epoch in 1..=u32::MAX {
            let has_key = self.offer(epoch).await.unwrap_or_else(|error| {
                self.fail(epoch, error);
                false
            });
            tokio::time::sleep(if has_key { self.qkd.renew_interval } else { self.qkd.retry_interval }).await;
        }
    }

    /// One attempt of the master. Returns whether the slave has accepted the key.
    async fn offer(&mut self, epoch: u32) -> Result<bool, KeyError> {
        let key = self.fetch(self.source.new_key(self.peer_sae_id)).await?;
        let secrets = self.derive(epoch, &key.id, key.is_simulated, &key);
        // The slave's first frames may overtake its `Accept`, which travels on another stream.
        self.seal.receive_with(epoch, &secrets.slave_key);
        let confirmation = secrets.master_confirmation;
        self.send(&Message::Offer { epoch, is_simulated: key.is_simulated, confirmation, key_id: key.id.clone() });
        let deadline = tokio::time::Instant::now() + 2 * self.qkd.fetch_timeout;
        loop {
            match tokio::time::timeout_at(deadline, self.messages.recv()).await.ok().flatten() {
                Some(Message::Accept { epoch: accepted, is_simulated, confirmation }) if accepted == epoch => {
                    confirm(&confirmation, &secrets.slave_confirmation)?;
                    self.check_simulated(is_simulated)?;
                    self.link.keys.agreed(epoch, &secrets.master_key, key.is_simulated || is_simulated);
                    return Ok(true);
                }
                Some(Message::Failed { epoch: failed, error }) if failed == epoch => {
                    self.seal.forget(epoch);
                    self.peer_failed(&error);
                    return Ok(false);
                }
                // A late response to an earlier attempt.
                Some(_) => {}
                None => return Err(KeyError::new(KeyFault::Slow, "the key was not confirmed in time")),
            }
        }
    }

    async fn follow(mut self) {
        let mut last_epoch = 0;
        while let Some(message) = self.messages.recv().await {
            match message {
                // An epoch that is accepted twice would repeat its nonces.
                Message::Offer { epoch, is_simulated, confirmation, key_id } if epoch > last_epoch => {
                    last_epoch = epoch;
                    if let Err(error) = self.accept(epoch, is_simulated, &confirmation, &key_id).await {
                        self.fail(epoch, error);
                    }
                }
                Message::Failed { error, .. } => self.peer_failed(&error),
                Message::Offer { .. } | Message::Accept { .. } => {}
            }
        }
    }

    async fn accept(&self, epoch: u32, is_simulated: bool, proof: &Confirmation, key_id: &str) -> Result<(), KeyError> {
        let key = self.fetch(self.source.key_by_id(self.peer_sae_id, key_id)).await?;
        self.check_simulated(is_simulated)?;
        let secrets = self.derive(epoch, key_id, is_simulated, &key);
        confirm(proof, &secrets.master_confirmation)?;
        self.seal.receive_with(epoch, &secrets.master_key);
        self.send(&Message::Accept { epoch, is_simulated: key.is_simulated, confirmation: secrets.slave_confirmation });
        self.link.keys.agreed(epoch, &secrets.slave_key, is_simulated || key.is_simulated);
        Ok(())
    }

    async fn fetch(&self, request: KeyFuture<'_>) -> Result<SharedKey, KeyError> {
        let limit = self.qkd.fetch_timeout;
        let too_slow = |_| KeyError::new(KeyFault::Slow, format!("the key server did not respond within {limit:?}"));
        let key = tokio::time::timeout(limit, request).await.map_err(too_slow)??;
        if !(KEY_LEN_MIN..=QKD_KEY_LEN_MAX).contains(&key.bytes.len()) || !is_identifier(&key.id) {
            return Err(KeyError::new(KeyFault::WrongKey, "the key server returned a key of unusable length or ID"));
        }
        self.check_simulated(key.is_simulated).map(|()| key)
    }

    fn check_simulated(&self, is_simulated: bool) -> Result<(), KeyError> {
        if is_simulated && self.link.keys.policy == Policy::Require && !self.qkd.allows_simulated {
            return Err(KeyError::new(KeyFault::Simulated, "the key is simulated, which the policy `require` refuses"));
        }
        Ok(())
    }

    fn derive(&self, epoch: u32, key_id: &str, is_simulated: bool, key: &SharedKey) -> Secrets {
        let (master, slave) = (self.own.min(self.link.peer), self.own.max(self.link.peer));
        let context = Context { master, slave, epoch, policy: self.link.keys.policy, is_simulated, key_id };
        Secrets::derive(&self.tls_secret, &key.bytes, &context)
    }

    fn fail(&self, epoch: u32, error: KeyError) {
        self.send(&Message::Failed { epoch, error: error.clone() });
        self.link.keys.failed(error);
    }

    fn peer_failed(&self, error: &KeyError) {
        self.link.keys.failed(KeyError::new(error.fault, format!("at the peer: {}", error.detail)));
    }

    fn send(&self, message: &Message) {
        self.link.control.push(Kind::Keying, None, message.encode());
    }
}

fn confirm(received: &Confirmation, expected: &Confirmation) -> Result<(), KeyError> {
    verify_slices_are_equal(received, expected)
        .map_err(|_| KeyError::new(KeyFault::WrongKey, "the two key servers returned different keys"))
}

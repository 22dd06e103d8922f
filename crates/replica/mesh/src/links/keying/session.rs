//! The QKD state of one connection: its policy, its keys, and whether it may carry payload.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use types::ReplicaId;
use types::limits::MESH_KEY_MESSAGES_MAX;

use super::message::{Message, Terms};
use super::seal::Seal;
use super::{KeyError, KeyStatus, Policy, Qkd};
use crate::routing::{KeyFault, KeyState};

/// Shared by the key exchange, which changes it, and the link, which obeys it.
pub(in crate::links) struct Session {
    /// `None` under [`Policy::Off`].
    pub(in crate::links) seal: Option<Arc<Seal>>,
    /// Cancelled once the link may carry payload. The link's user does not see the link before that.
    pub(in crate::links) ready: CancellationToken,
    pub(in crate::links) policy: Policy,
    /// The policy that this end asked for. The stricter end decides.
    asked: Policy,
    pub(in crate::links) peer_sae_id: Option<String>,
    peer: ReplicaId,
    began: Instant,
    inbox: mpsc::Sender<Message>,
    state: Mutex<State>,
}

struct State {
    status: KeyStatus,
    keyed_at: Option<Instant>,
    messages: Option<mpsc::Receiver<Message>>,
}

impl Session {
    pub(in crate::links) fn new(peer: ReplicaId, own: &Terms, theirs: Terms) -> Self {
        let (policy, ready) = (own.policy.max(theirs.policy), CancellationToken::new());
        let is_used = policy != Policy::Off;
        if !is_used {
            ready.cancel();
        }
        let status = KeyStatus {
            policy,
            state: if is_used { KeyState::Pending } else { KeyState::Off },
            ..KeyStatus::default()
        };
        let (inbox, messages) = mpsc::channel(MESH_KEY_MESSAGES_MAX);
        Self {
            seal: is_used.then(|| Arc::new(Seal::new(policy == Policy::Require))),
            ready,
            policy,
            asked: own.policy,
            peer_sae_id: theirs.sae_id,
            peer,
            began: Instant::now(),
            inbox,
            state: Mutex::new(State { status, keyed_at: None, messages: Some(messages) }),
        }
    }

    /// Whether the connection can stay now that this end asks for `policy`.
    pub(in crate::links) fn satisfies(&self, policy: Policy) -> bool {
        (self.asked..=self.policy).contains(&policy)
    }

    pub(in crate::links) fn status(&self) -> KeyStatus {
        let state = self.state.lock();
        KeyStatus { key_age: state.keyed_at.map(|at| at.elapsed()), ..state.status.clone() }
    }

    /// Passes a message of the peer to the key exchange. If too many wait, it is dropped and its attempt times out.
    pub(in crate::links) fn received(&self, message: Message) {
        let _ = self.inbox.try_send(message);
    }

    /// Applies the time limits. Returns `false` if the link must be closed because its required key has expired.
    pub(in crate::links) fn check(&self, qkd: &Qkd) -> bool {
        let Some(seal) = &self.seal else { return true };
        let mut state = self.state.lock();
        let is_expired = state.keyed_at.take_if(|at| at.elapsed() > qkd.key_age_max).is_some();
        let is_overdue = state.status.state == KeyState::Pending && self.began.elapsed() > qkd.first_key_wait;
        if is_expired || is_overdue {
            seal.stop_sending();
            state.status.error.get_or_insert_with(|| KeyError::new(KeyFault::Slow, "no key was agreed on in time"));
            self.continue_without_key(&mut state.status);
        }
        !(is_expired && self.policy == Policy::Require)
    }

    pub(in crate::links) fn take_messages(&self) -> Option<mpsc::Receiver<Message>> {
        self.state.lock().messages.take()
    }

    /// Starts sending with the key of a confirmed epoch.
    pub(in crate::links) fn agreed(&self, epoch: u32, key: &[u8; 32], is_simulated: bool) {
        let mut state = self.state.lock();
        self.seal.iter().for_each(|seal| seal.send_with(epoch, key));
        let new = if is_simulated { KeyState::Simulated } else { KeyState::Active };
        match (state.status.state == new, is_simulated) {
            (true, _) => {}
            (false, true) => tracing::warn!(peer = %self.peer, "a link uses simulated QKD keys, which add no security"),
            (false, false) => tracing::info!(peer = %self.peer, "a link uses QKD keys"),
        }
        (state.status.state, state.status.error, state.keyed_at) = (new, None, Some(Instant::now()));
        state.status.keys += 1;
        self.ready.cancel();
    }

    /// Records a failed attempt. A key that is in use stays in use until it expires.
    pub(in crate::links) fn failed(&self, error: KeyError) {
        let mut state = self.state.lock();
        if state.status.error.as_ref().is_none_or(|before| before.fault != error.fault) {
            tracing::warn!(peer = %self.peer, fault = error.fault.name(), %error, "cannot get a QKD key for a link");
        }
        state.status.error = Some(error);
        state.status.failures += 1;
        if state.status.state == KeyState::Pending {
            self.continue_without_key(&mut state.status);
        }
    }

    fn continue_without_key(&self, status: &mut KeyStatus) {
        if self.policy == Policy::Require {
            tracing::warn!(peer = %self.peer, "a link requires a QKD key and has none; it carries no payload");
            status.state = KeyState::Blocked;
        } else {
            tracing::warn!(peer = %self.peer, "a link has no QKD key; it continues on post-quantum keys");
            status.state = KeyState::Fallback;
            self.ready.cancel();
        }
    }
}

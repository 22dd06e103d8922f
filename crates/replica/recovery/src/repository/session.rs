//! The command's side of a backup session, in which a member holds a snapshot of its group.

use std::cell::Cell;
use std::convert::Infallible;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use node::export::protocol::{Begun, Recipient, Request, SessionId, Step, decode, encode};
use node::export::snapshot::{ClusterKeys, Snapshot};

use super::{RepositoryError, unverified};

const RENEW_EVERY: Duration = Duration::from_secs(30);
/// How long a request is tried whose failure does no harm.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a [`Source`] returned no response.
pub type SourceError = Box<dyn std::error::Error + Send + Sync>;

/// Carries requests to `Node::export` of any member.
pub trait Source {
    /// Returns the response to a request. Every request may be repeated.
    fn call(&self, request: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes, SourceError>> + '_>>;
}

/// A session with one group. Begin it inside [`with_sessions`].
pub struct Session<'a> {
    source: &'a dyn Source,
    /// `None` before its beginning and after its end.
    id: Cell<Option<SessionId>>,
}

/// The snapshot of a session that has begun.
pub struct HeldSnapshot<'a> {
    pub(super) session: &'a Session<'a>,
    pub(super) snapshot: Snapshot,
    pub(super) keys: ClusterKeys,
    /// Whether the member can describe inline bodies without reading them.
    pub(super) lists_bodies: bool,
}

/// Keeps the sessions that `work` begins open while it runs, and ends them afterwards, because a member serves only a few.
pub async fn with_sessions<T>(sessions: &[Session<'_>], work: impl Future<Output = T>) -> T {
    let keep = async {
        futures::future::join_all(sessions.iter().map(Session::keep)).await;
        std::future::pending::<Infallible>().await
    };
    let result = tokio::select! {
        result = work => result,
        never = keep => match never {},
    };
    futures::future::join_all(sessions.iter().map(Session::end)).await;
    result
}

impl<'a> Session<'a> {
    /// Sends nothing.
    #[must_use]
    pub fn new(source: &'a dyn Source) -> Self {
        Self { source, id: Cell::new(None) }
    }

    /// Takes a snapshot with every write that the group has acknowledged.
    pub async fn begin(&self) -> Result<HeldSnapshot<'_>, RepositoryError> {
        let (recipient, public) = Recipient::generate().ok_or(RepositoryError::Interrupted)?;
        let begun = self.source.call(encode(&Request::Begin(public))).await.map_err(RepositoryError::Source)?;
        let begun: Begun = decode(&begun).ok_or_else(malformed)?;
        self.id.set(Some(begun.session));
        begun.snapshot.check(None)?;
        let keys = recipient.keys_of(&begun).ok_or_else(malformed)?;
        Ok(HeldSnapshot {
            session: self,
            snapshot: begun.snapshot,
            keys,
            lists_bodies: begun.lists_bodies == Some(true),
        })
    }

    /// Asks the group to take over no bucket for some seconds. A node of an earlier release refuses, so the caller must still
    /// check for handovers.
    pub async fn delay_handovers(&self) {
        let _ = tokio::time::timeout(OPTIONAL_TIMEOUT, self.call(Step::DelayHandovers)).await;
    }

    pub(super) async fn call(&self, step: Step) -> Result<Bytes, SourceError> {
        let id = self.id.get().ok_or("the backup session is not open")?;
        self.source.call(encode(&Request::Continue(id, step))).await
    }

    pub(super) async fn end(&self) {
        // A session that stays behind expires.
        let _ = tokio::time::timeout(OPTIONAL_TIMEOUT, self.call(Step::End)).await;
        self.id.set(None);
    }

    /// Keeps the snapshot while the command is busy elsewhere. If that fails, so does the next read.
    async fn keep(&self) {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            let _ = self.call(Step::Renew).await;
        }
    }
}

pub(super) fn malformed() -> RepositoryError {
    unverified("the node's response is malformed; use the same release of entangle as the node")
}

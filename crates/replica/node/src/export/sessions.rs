//! The member's side of a backup: sessions that hold a snapshot, and keep its bodies from being collected.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bodies::chunk::WireChunk;
use bytes::Bytes;
use catalog::digest::StateDigest;
use ledger::checkpoint::SignedCheckpoint;
use ledger::tree::Frontier;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use types::Op;
use types::groups::GroupOp;
use types::state::{ReadError, StateRead as _, Table};
use types::versions::{
    LOGIC_WITH_BACKUP_RECORDS, LOGIC_WITH_BACKUPS, LOGIC_WITH_DELAYS, LOGIC_WITH_PACKS, LOGIC_WITH_PINNED_SNAPSHOTS,
};

use super::protocol::{Begun, Loan, Recipient, Request, SessionId, Step, decode, encode};
use super::segments::Sections;
use super::snapshot::{ClusterKeys, Snapshot};
use crate::blobs::fetch::Whereabouts;
use crate::config::Engine;
use crate::error::{BodyError, WriteError};
use crate::group::handle::Group;
use crate::group::ledger::handovers;
use crate::group::repair::{tell, while_running};
use crate::group::write::accept::{Wait, WriteRequest};
use crate::host::clock;
use crate::host::keys::{RotatedKeys, random, read_cluster_key};
use crate::host::lifetime::{Stopping, blocking, blocking_here};
use crate::jobs::background::AtWork;
use crate::jobs::job::{JobError, Next, Schedule};
use crate::jobs::runner;
use crate::net::requests;
use crate::replica::SealMarker;

const SESSIONS_MAX: usize = 4;
/// Segments and chunks that a member reads at once, for all sessions.
const READS_MAX: usize = 8;
const IDLE_TIMEOUT: Duration = Duration::from_secs(180);
const PAUSE_RENEWAL: Duration = Duration::from_secs(20);
const FORWARD_TIMEOUT: Duration = Duration::from_secs(120);

/// Why a member did not serve a request of a backup.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The request does not decode.
    #[error("the request is not one of this release's `entangle backup`")]
    Malformed,
    /// The node runs in a mode for benchmarks.
    #[error("a node with the Raft engine or without a ledger cannot be backed up")]
    Unsupported,
    /// The member holds as many sessions as it may.
    #[error("this node already serves {SESSIONS_MAX} backups")]
    Busy,
    /// The member no longer holds the snapshot.
    #[error("the snapshot is gone, because the node restarted or the backup was idle; run the backup again")]
    Expired,
    /// Data is lost or damaged.
    #[error("{0}")]
    Damaged(String),
    /// The same request may succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// The node takes no work.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<Stopping> for ExportError {
    fn from(_: Stopping) -> Self {
        Self::Write(WriteError::Stopping)
    }
}

/// The backups that read from this member.
pub(crate) struct Exports {
    sessions: Mutex<Vec<Session>>,
    reads: Semaphore,
    supplier: super::repair::Supplier,
}

struct Session {
    id: SessionId,
    /// Names the session's pause of garbage collection.
    pause: u64,
    /// `None` while the session begins.
    sections: Option<Arc<Sections>>,
    used: Instant,
}

impl Default for Exports {
    fn default() -> Self {
        Self {
            sessions: Mutex::default(),
            reads: Semaphore::new(READS_MAX),
            supplier: super::repair::Supplier::default(),
        }
    }
}

impl Exports {
    /// Serves an administrator. Behind a load balancer, the session may be that of another member.
    pub(crate) async fn serve(
        self: &Arc<Self>,
        group: &Arc<Group>,
        principal: &str,
        request: &[u8],
        lost_chunks: &(dyn Fn() -> Vec<WireChunk> + Sync),
    ) -> Result<Bytes, ExportError> {
        match decode(request).ok_or(ExportError::Malformed)? {
            Request::Begin(recipient) => self.begin(group, principal, &recipient).await,
            Request::Continue(id, step) if id.replica == group.identity.replica => self.step(group, id, step).await,
            Request::Continue(id, _) => forward(group, id, request).await,
            Request::Needs => Ok(encode(&super::repair::needs(group, lost_chunks()))),
            Request::Lend(loan) => {
                let _permit = self.reads.acquire().await;
                Box::pin(lend(group, loan)).await
            }
            Request::Supply(spares) => self.supplier.take(group, spares).await.map(|()| Bytes::new()),
        }
    }

    /// Serves a forwarded request. A peer cannot begin a session, because that would give it the newest cluster keys.
    pub(crate) async fn serve_peer(&self, group: &Group, request: &[u8]) -> Result<Bytes, ExportError> {
        let Some(Request::Continue(id, step)) = decode(request) else { return Err(ExportError::Malformed) };
        self.step(group, id, step).await
    }

    /// Drops all snapshots, which would keep the state of a stopped node open.
    pub(crate) fn close(&self) {
        self.sessions.lock().clear();
    }

    async fn begin(self: &Arc<Self>, group: &Arc<Group>, principal: &str, public: &[u8]) -> Result<Bytes, ExportError> {
        if group.host.config.engine != Engine::Dace || !group.host.config.ledger {
            return Err(ExportError::Unsupported);
        }
        let (id, pause) =
            (SessionId { replica: group.identity.replica, token: random() }, u64::from_be_bytes(random()));
        {
            let mut sessions = self.sessions.lock();
            if sessions.len() >= SESSIONS_MAX {
                return Err(ExportError::Busy);
            }
            sessions.push(Session { id, pause, sections: None, used: Instant::now() });
        }
        let exports = Arc::downgrade(self);
        runner::repeat(group, "backup-session", Schedule::every(PAUSE_RENEWAL), move |group| {
            keep(group, exports.clone(), id)
        });
        // Before the snapshot, so that every body that it refers to is still stored.
        pause_collection(group, pause, true).await;
        let begun = self.freeze(group, principal, id, public).await;
        if begun.is_err() {
            self.end(group, id).await;
        } else if group.cluster.logic() >= LOGIC_WITH_PINNED_SNAPSHOTS {
            pause_collection(group, pause, false).await;
        }
        begun
    }

    async fn freeze(&self, group: &Group, principal: &str, id: SessionId, public: &[u8]) -> Result<Bytes, ExportError> {
        let created_ms = clock::now().wall_ns / 1_000_000;
        // Before the snapshot, so that a root which is restored from it knows that backups are in use.
        if group.cluster.is_root() && group.cluster.logic() >= LOGIC_WITH_BACKUP_RECORDS {
            Box::pin(group.writes.execute(principal, GroupOp::BeginBackup(created_ms).into())).await?;
        }
        // The barrier follows every acknowledged write, and records in the ledger who took the backup.
        let (principal, wait) = (principal.to_owned(), Wait::Included);
        group
            .writes
            .write(WriteRequest { principal, request: None, op: Op::Barrier, wait, judged: Vec::new() })
            .await?;
        let (state, marker) = group.state.stored().frozen().map_err(damaged)?;
        group.blobs.pins.pin_snapshot(&state);
        let marker = SealMarker::from_bytes(&marker.unwrap_or_default()).map_err(damaged)?;
        let snapshot = prove(group, &marker, created_ms).await?;
        // After the snapshot, so that they include every key that has sealed one of its rows.
        let directory = &group.host.config.keys;
        let (first, rotated) =
            (read_cluster_key(directory).map_err(damaged)?, RotatedKeys::read(directory).map_err(damaged)?);
        if !group.host.keys.cluster.is_covered_by(&first, rotated.cluster_keys()) {
            return Err(damaged(
                "this node's cluster.key or rotated.keys was lost or replaced; copy it from another member",
            ));
        }
        let keys = ClusterKeys { first: *first, rotated: rotated.to_text().to_string() };
        let (ciphertext, keys) = Recipient::wrap(public, &keys).ok_or(ExportError::Malformed)?;
        let sections = Arc::new(Sections::new(group, state, snapshot.size)?);
        let mut sessions = self.sessions.lock();
        sessions.iter_mut().find(|session| session.id == id).ok_or(ExportError::Expired)?.sections = Some(sections);
        tracing::info!(entries = snapshot.size, "a backup has begun");
        let lists_bodies = Some(group.cluster.logic() >= LOGIC_WITH_PACKS);
        Ok(encode(&Begun { session: id, snapshot, ciphertext, keys, lists_bodies }))
    }

    async fn step(&self, group: &Group, id: SessionId, step: Step) -> Result<Bytes, ExportError> {
        let sections = self.sessions.lock().iter_mut().find(|session| session.id == id).and_then(|session| {
            session.used = Instant::now();
            session.sections.clone()
        });
        let sections = sections.ok_or(ExportError::Expired)?;
        match step {
            Step::Segments(kind, after) => {
                let _permit = self.reads.acquire().await;
                let page = blocking(move || sections.segments(kind, after.as_deref().map(Vec::as_slice)));
                Ok(encode(&page.await??))
            }
            Step::ListBodies(after) => {
                let _permit = self.reads.acquire().await;
                Ok(encode(&blocking(move || sections.list_bodies(after.as_deref().map(Vec::as_slice))).await??))
            }
            Step::Rows(kind, after, last) => {
                let _permit = self.reads.acquire().await;
                Ok(blocking(move || sections.rows(kind, after.as_deref().map(Vec::as_slice), &last)).await??.into())
            }
            Step::Chunk(chunk, bucket) => {
                let _permit = self.reads.acquire().await;
                read_chunk(group, chunk, &bucket).await
            }
            Step::Losses(has_bodies) => Ok(encode(&blocking(move || sections.losses(has_bodies)).await??)),
            Step::DelayHandovers => {
                delay_handovers(group).await;
                Ok(Bytes::new())
            }
            Step::Consistency(older, newer) if older <= newer && newer <= group.ledger.head().size => {
                Ok(blocking_here(|| group.ledger.consistency(older, newer)).map_err(damaged)?.concat().into())
            }
            Step::Consistency(..) => Err(ExportError::Malformed),
            Step::Renew => Ok(Bytes::new()),
            Step::End => {
                self.end(group, id).await;
                Ok(Bytes::new())
            }
        }
    }

    async fn end(&self, group: &Group, id: SessionId) {
        let ended = self.sessions.lock().extract_if(.., |session| session.id == id).next().map(|session| session.pause);
        if let Some(pause) = ended {
            pause_collection(group, pause, false).await;
        }
    }
}

/// Ends a session once it is idle. Until then, renews its pause if it needs one.
async fn keep(group: AtWork, exports: Weak<Exports>, id: SessionId) -> Result<Next, JobError> {
    let Some(exports) = exports.upgrade() else { return Ok(Next::Finished) };
    let found = exports.sessions.lock().iter().find(|session| session.id == id).map(|open| (open.pause, open.used));
    let Some((pause, used)) = found else { return Ok(Next::Finished) };
    if used.elapsed() >= IDLE_TIMEOUT {
        tracing::warn!("a backup was abandoned by its client");
        exports.end(&group, id).await;
    } else if group.cluster.logic() < LOGIC_WITH_PINNED_SNAPSHOTS {
        pause_collection(&group, pause, true).await;
    }
    Ok(Next::Done)
}

/// A member that misses this may remove a body. The backup then reads another copy, or fails.
async fn pause_collection(group: &Group, pause: u64, pauses: bool) {
    group.blobs.pauses.set(pause, pauses);
    let (membership, request) = (group.members.current(), requests::Request::pause_collection(pause, pauses));
    if membership.logic >= LOGIC_WITH_BACKUPS {
        let _ = while_running(&group.host, Box::pin(tell(group, &membership, &request))).await;
    }
}

/// A member that misses this may complete a move. The backup then takes its snapshots again.
async fn delay_handovers(group: &Group) {
    group.cluster.moves.delay_handovers();
    let (membership, request) = (group.members.current(), requests::Request::delay_handovers());
    if membership.logic >= LOGIC_WITH_DELAYS {
        let _ = while_running(&group.host, Box::pin(tell(group, &membership, &request))).await;
    }
}

/// Waits until a quorum has signed the sealed state, and collects what proves that.
async fn prove(group: &Group, marker: &SealMarker, created_ms: u64) -> Result<Snapshot, ExportError> {
    let frontier = Frontier::from_bytes(&marker.frontier).map_err(damaged)?;
    let digest = marker.digest.as_slice().try_into().map(StateDigest::from_bytes).map_err(damaged)?;
    let included = group.ledger.wait_included(types::OrderKey { timestamp: marker.cut, ..Default::default() });
    let late = |_| ExportError::Unavailable("too few members have signed the ledger".to_owned());
    tokio::time::timeout(group.host.config.write_timeout, included).await.map_err(late)?;
    let checkpoint = group.ledger.checkpoint();
    let signed = SignedCheckpoint::from_bytes(&checkpoint).map_err(damaged)?.checkpoint().size;
    let epochs = handovers::files(&group.host.config.data).into_keys();
    let snapshot = Snapshot {
        cluster: group.identity.genesis.cluster,
        logic: catalog::LOGIC_VERSION,
        created_ms,
        cut: marker.cut,
        size: frontier.size(),
        root: frontier.root(),
        state: digest.sha256(),
        commands: marker.commands,
        checkpoint: String::from_utf8_lossy(&checkpoint).into_owned(),
        policy: group.ledger.policy(),
        consistency: group.ledger.consistency(frontier.size(), signed).map_err(damaged)?.concat().into(),
        handovers: epochs.filter_map(|epoch| Some((epoch, group.ledger.handover(epoch)?.into()))).collect(),
    };
    // The members may have changed between the checkpoint and the policy.
    snapshot.check(None).map_err(|error| ExportError::Unavailable(error.to_string()))?;
    Ok(snapshot)
}

async fn read_chunk(group: &Group, chunk: WireChunk, bucket: &str) -> Result<Bytes, ExportError> {
    if !(1..=types::limits::CHUNK_LEN).contains(&(chunk.chunk.len as usize)) {
        return Err(ExportError::Malformed);
    }
    let whereabouts = Whereabouts::of(group.blobs.stripe(bucket)?.as_deref(), chunk.placement)
        .with_layout(group.blobs.layout(bucket)?.as_ref(), chunk.placement);
    group.blobs.read_whole(chunk, &whereabouts).await.map_err(|error| match error {
        BodyError::State(error) => error.into(),
        BodyError::Damaged(reason) => ExportError::Damaged(reason),
        unavailable @ BodyError::Unavailable(_) => ExportError::Unavailable(unavailable.to_string()),
    })
}

async fn lend(group: &Arc<Group>, loan: Loan) -> Result<Bytes, ExportError> {
    group.readiness.check()?;
    let view = group.state.view();
    match loan {
        Loan::Locate(buckets, digests) => {
            Ok(encode(&blocking(move || super::repair::locate(&view, &buckets, &digests)).await??))
        }
        Loan::Chunk(chunk, bucket) => match read_chunk(group, chunk, &bucket).await {
            Err(ExportError::Damaged(_)) => Ok(Bytes::new()),
            read => read,
        },
        // A damaged body does not read.
        Loan::Body(key) => {
            Ok(blocking(move || view.get(Table::Bodies, &key)).await?.ok().flatten().unwrap_or_default())
        }
    }
}

async fn forward(group: &Group, id: SessionId, request: &[u8]) -> Result<Bytes, ExportError> {
    let failed = |reason: &dyn std::fmt::Display| {
        ExportError::Unavailable(format!("member {}, which holds the snapshot: {reason}", id.replica))
    };
    let has = group.members.current().logic;
    if has < LOGIC_WITH_BACKUPS {
        return Err(WriteError::Outdated { has, needed: LOGIC_WITH_BACKUPS }.into());
    }
    let link = group.links.link_to(id.replica).ok_or_else(|| failed(&"it is unreachable"))?;
    let request = requests::Request::backup(request.to_vec().into());
    Ok(request.send(link.as_ref(), FORWARD_TIMEOUT).await.map_err(|error| failed(&error))?.0)
}

fn damaged(reason: impl std::fmt::Display) -> ExportError {
    ExportError::Damaged(reason.to_string())
}

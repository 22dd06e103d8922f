//! The target of a transfer: pulls a page, copies its large bodies, and stores it.

use std::sync::Arc;
use std::time::Duration;

use bodies::chunk::WireChunk;
use catalog::groups::moves::{self, is_following};
use catalog::rows::Holding;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};
use types::groups::{FREEZE_MS_MAX, MoveStep, MovedRow, Plan, Pull, Pulled, REASON_LEN_MAX, RowPage, Transfer, Value};
use types::{Refusal, Timestamp};

use super::{MoveError, execute, is_removed};
use crate::blobs::renew::Named;
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::group::repair::pulse;
use crate::host::pacing::RateLimit;
use crate::host::progress;
use crate::jobs::health::survey;
use crate::net::groups::Call;

const PULL_TIMEOUT: Duration = Duration::from_secs(20);
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
/// A freeze is granted at least this many milliseconds, and more if a round takes long.
const FREEZE_MS_MIN: u32 = 1500;
/// The pause between two freezes, so that a handover that keeps failing leaves clients most of the time.
const FREEZE_PAUSE: Duration = Duration::from_secs(5);
/// The freeze follows a round that is this short, or so many rounds that have each emptied the queue.
const SHORT_ROUND: Duration = Duration::from_millis(250);
const CURRENT_ROUNDS_MAX: u32 = 8;
/// Clients wait for as long as the source's clock is ahead.
const CLOCK_LEAD_NS_MAX: u64 = 500_000_000;
/// Time between two looks at whether the plan has changed.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The longest wait for the root's route before the source is asked again.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Target<'a> {
    group: &'a Group,
    bucket: &'a str,
    copies: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
    /// The last rounds that have emptied the queue, and the duration of the last.
    current: (u32, Duration),
    last_freeze: Option<Instant>,
    /// Whether the root has failed to respond before a freeze, and has not responded since.
    awaits_root: bool,
}

impl<'a> Target<'a> {
    pub(super) fn new(group: &'a Group, bucket: &'a str, copies: Arc<Semaphore>) -> Self {
        Self {
            group,
            bucket,
            copies,
            permit: None,
            current: (0, Duration::ZERO),
            last_freeze: None,
            awaits_root: false,
        }
    }

    /// Lets another bucket be copied.
    pub(super) fn pause(&mut self) {
        (self.permit, self.current.0) = (None, 0);
    }

    /// Asks the source once, and acts on its response. Ends early if the root changes the plan.
    pub(super) async fn round(&mut self, holding: &Holding, pull: Pull) -> Result<(), MoveError> {
        let changed = plan_changed(self.group, self.bucket, holding.plan.as_ref());
        tokio::select! {
            result = Box::pin(self.pull(holding, pull)) => result,
            () = changed => Ok(()),
        }
    }

    async fn pull(&mut self, holding: &Holding, mut pull: Pull) -> Result<(), MoveError> {
        let (group, bucket, transfer) = (self.group, self.bucket, pull.transfer);
        if self.permit.is_none() && pull.complete.is_none() {
            self.permit =
                progress::waiting("other buckets are being copied", self.copies.clone().acquire_owned()).await.ok();
        }
        let is_copying = !pull.position.as_ref().is_some_and(|(_, bookmark)| is_following(bookmark));
        let rate = holding.plan.as_ref().and_then(|plan| plan.terms.rate).filter(|_| is_copying);
        self.last_freeze.take_if(|_| is_copying);
        pull.freeze_ms = if is_copying { None } else { self.freeze_ms() };
        Box::pin(self.check_conditions(&pull, is_copying)).await?;
        let (began, seen) = (Instant::now(), group.state.overlay.shared_generation());
        let pace = RateLimit::new(rate);
        let call = Call::Pull(Box::new(pull.clone()), rate);
        let (pulled, source_now): (Pulled, Timestamp) =
            match group.cluster.call(transfer.from, &call, PULL_TIMEOUT).await {
                Err(_) if pull.position.is_some() && is_removed(group, transfer.from).await => {
                    return execute(group, bucket, MoveStep::Abandon(transfer.id)).await;
                }
                called => called?,
            };
        match pulled {
            Pulled::Page(page, is_current) => {
                let is_frozen = page.end.is_some();
                Box::pin(self.store(transfer, page, pace)).await?;
                self.current = (if is_current && !is_copying { self.current.0 + 1 } else { 0 }, began.elapsed());
                if self.current.0 > 0 && group.host.cluster_clock.now().plus_ns(CLOCK_LEAD_NS_MAX) < source_now {
                    return Err(MoveError::Waiting(
                        "the source's clock is over 500 ms ahead of this group's".to_owned(),
                    ));
                }
                if self.current.0 > CURRENT_ROUNDS_MAX && !is_frozen {
                    sleep(CHECK_INTERVAL).await;
                }
                Ok(())
            }
            Pulled::Given => {
                let changed = tokio::time::timeout(ROUTE_TIMEOUT, group.state.overlay.shared_changed(seen)).await;
                changed.map_err(|_| MoveError::Waiting("the root group has not recorded the handover".to_owned()))
            }
            Pulled::Wait(reason) => Err(MoveError::Waiting(reason)),
            other => self.react(moves::reaction(holding, &pull, other, group.cluster.logic()), transfer).await,
        }
    }

    /// Waits instead of filling this group's disks, or of closing the span for a handover that the root cannot record.
    async fn check_conditions(&mut self, pull: &Pull, is_copying: bool) -> Result<(), MoveError> {
        if is_copying && survey::free_len(self.group, &pulse::recent(self.group)) == 0 {
            let reason =
                "the new group is short of space, and keeps the rest for its clients; add space, or cancel the move";
            return Err(MoveError::Waiting(reason.to_owned()));
        }
        if pull.freeze_ms.is_some() || self.awaits_root {
            let asked = self.group.cluster.refresh_map().await;
            self.awaits_root = asked.is_err();
            asked.map_err(|error| MoveError::Waiting(format!("the handover waits for the root group: {error}")))?;
        }
        Ok(())
    }

    async fn react(&self, step: Option<MoveStep>, transfer: Transfer) -> Result<(), MoveError> {
        let step = step.ok_or_else(|| MoveError::Waiting("the source does not know of the move".to_owned()))?;
        let is_opening = matches!(step, MoveStep::Open { .. });
        match execute(self.group, self.bucket, step).await {
            Err(MoveError::Refused(Refusal::Invalid(reason))) if is_opening => {
                let mut reason =
                    format!("the new group cannot use the bucket's placement, so add --default-placement: {reason}");
                reason.truncate(reason.floor_char_boundary(REASON_LEN_MAX));
                execute(self.group, self.bucket, MoveStep::Cancel { id: Some(transfer.id), reason: Some(reason) }).await
            }
            result => result,
        }
    }

    /// The length of the freeze to ask for now, if any.
    fn freeze_ms(&mut self) -> Option<u32> {
        if self.group.cluster.moves.delays_handovers() {
            return None;
        }
        let (rounds, last) = self.current;
        let is_due = (rounds > 0 && last <= SHORT_ROUND) || rounds >= CURRENT_ROUNDS_MAX;
        if !is_due || self.last_freeze.is_some_and(|at| at.elapsed() < FREEZE_PAUSE) {
            return None;
        }
        self.last_freeze = Some(Instant::now());
        Some(u32::try_from(4 * last.as_millis()).unwrap_or(u32::MAX).clamp(FREEZE_MS_MIN, FREEZE_MS_MAX))
    }

    async fn store(&self, transfer: Transfer, page: Box<RowPage>, pace: RateLimit) -> Result<(), MoveError> {
        let (group, bucket, bodies) = (self.group, self.bucket, moves::bodies_of(&page)?);
        let mut pairs = Vec::new();
        if !bodies.is_empty() {
            let step = MoveStep::Pin { id: transfer.id, bodies: bodies.iter().map(|body| body.id).collect() };
            execute(group, bucket, step).await?;
            for body in bodies {
                pairs.extend(group.state.read(|rows| moves::to_store(rows, bucket, &body))?.map(|new| (body, new)));
            }
            let (pace, unread) = (&pace, &Mutex::new(None));
            let fetch = move |chunk: WireChunk| async move {
                pace.consume(chunk.chunk.len.into()).await;
                let called = group.cluster.call::<Value>(transfer.from, &Call::Chunk(chunk), CHUNK_TIMEOUT).await;
                called
                    .map(|Value(bytes)| bytes)
                    .map_err(|failure| WriteError::Body(unread.lock().insert(failure).to_string()))
            };
            let stored = Box::pin(group.blobs.store_moved(bucket, &pairs, fetch)).await;
            // This text reaches logs and other regions, so it leaves the object's key to the scrub.
            if let Some(failure) = unread.lock().take() {
                return Err(MoveError::Waiting(format!(
                    "the body of an object cannot be read from the source ({failure}); if it is lost, `entangle scrub --group {}` \
                     names the object, and the move continues once you have replaced or deleted it",
                    transfer.from
                )));
            }
            stored?;
        }
        pace.consume(page.rows.iter().map(MovedRow::held_len).sum::<usize>() as u64).await;
        let named = Named::new(&group.blobs, pairs.into_iter().map(|(_, body)| (bucket.to_owned(), body)).collect());
        named.renew().await?;
        execute(group, bucket, MoveStep::Store(page)).await?;
        named.renew().await.map_err(WriteError::into)
    }
}

async fn plan_changed(group: &Group, bucket: &str, known: Option<&Plan>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let holding = group.state.read_shared(|rows| moves::holding(rows, bucket));
        if holding.is_ok_and(|holding| holding.and_then(|holding| holding.plan).as_ref() != known) {
            return;
        }
    }
}

//! Delivers the events of one target, at least once and in order for each key.
//!
//! An event is sent only after the target has confirmed the previous one of its key. That also holds while two members send, because
//! each starts from a recorded cursor: the target may see an event again, but never one before its predecessor.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use catalog::notify::{self, RulesRow};
use node::pacing::Backoff;
use node::watch::{Change, ChangeKind, WatchError, WatchFrom};
use node::{BucketCache, Kept, Node};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;
use types::Timestamp;
use types::notify::{NOTE_LEN_MAX, Notify, Progress, Rule, Target};
use types::state::ReadError;

use crate::name::{Dialect, Kind};
use crate::record::{Event, Source, is_changed_version};
use crate::sink::{Message, Sink};
use crate::targets::{self, TargetError};

/// How often progress is recorded. After a failover, the events of about this long are sent again.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);
/// Ledger entries without an event after which the cursor is recorded anyway, so that a successor does not read them again.
const UNRECORDED_ENTRIES_MAX: u64 = 100_000;
/// The pauses from the second failure in a row on.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// A sender whose position in the ledger is older than this counts as behind, even between two events.
const BEHIND_NS: u64 = 1_000_000_000;
/// How long an event waits for those of the group from which its bucket has moved.
const FORMER_GROUP_WAIT_NS: u64 = 3600 * 1_000_000_000;

/// What the senders of a node share.
pub(crate) struct Shared {
    pub(crate) node: Node,
    pub(crate) rules: BucketCache<CachedRules>,
    /// When rules were last replaced. Those rules are kept until the recorded cursors have passed that time.
    pub(crate) last_replacement: watch::Receiver<Timestamp>,
}

pub(crate) struct CachedRules(RulesRow);

impl Kept for CachedRules {
    fn held_len(&self) -> usize {
        let rules = self.0.0.iter().flat_map(|(_, rules)| rules);
        size_of::<Self>() + rules.map(|rule| 2 * size_of::<Rule>() + rule.text_len()).sum::<usize>()
    }
}

/// Why no events can be sent at all.
#[derive(Debug, thiserror::Error)]
enum SetupError {
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Watch(#[from] WatchError),
    #[error(transparent)]
    Read(#[from] ReadError),
}

struct Sender {
    shared: Arc<Shared>,
    target: Target,
    source: Source,
    /// `delivered` counts the events that are not recorded yet.
    progress: Mutex<Progress>,
    /// For each bucket that has moved here, the freeze up to which its former groups have sent this target their events.
    released: Mutex<HashMap<String, Timestamp>>,
}

/// An event that the target has not confirmed.
struct Pending {
    change: Arc<Change>,
    message: Message,
}

/// Delivers until the recorded cursor is ahead of this sender's, or the target is gone. The dispatcher then starts a new sender.
pub(crate) async fn run(shared: Arc<Shared>, target: Target) {
    let Ok(Some(recorded)) = shared.node.target_progress(&target.name) else { return };
    let progress = Mutex::new(Progress { delivered: 0, ..recorded });
    let sender = Sender { source: Source::of(&shared.node), shared, target, progress, released: Mutex::default() };
    let deliver = async {
        loop {
            let Err(error) = sender.deliver().await;
            sender.set_trouble(Some(error.to_string()));
            // It is unknown whether events wait. Assuming so raises the alert.
            sender.progress.lock().waiting_since.get_or_insert(sender.shared.node.now());
            sleep(BACKOFF.max).await;
        }
    };
    tokio::select! {
        () = Box::pin(deliver) => {}
        () = Box::pin(sender.record()) => {}
    }
}

impl Sender {
    async fn deliver(&self) -> Result<Infallible, SetupError> {
        let node = &self.shared.node;
        let (mut sink, dialect) = targets::open(node, &self.target)?;
        let cursor = self.progress.lock().cursor;
        let mut watch = node.watch_for_target(WatchFrom::Cursor(cursor)).await?;
        loop {
            let changes = watch.next(RECORD_INTERVAL).await?;
            let (name, entries) = (&self.target.name, watch.take_skipped());
            if entries > 0 {
                tracing::error!(name, entries, "a notification target gets no events for ledger entries that are lost");
            }
            let has_changes = !changes.is_empty();
            let mut pending = Vec::new();
            for change in changes {
                pending.extend(self.select(&change, dialect)?.map(|message| Pending { change, message }));
            }
            let (held, ready) = pending.into_iter().partition(|event| self.awaits_former_group(&event.change));
            self.send_all(&mut sink, ready).await;
            self.send_after_move(&mut sink, held).await;
            self.set_trouble(None);
            let (cursor, mut progress) = (watch.cursor(), self.progress.lock());
            let is_behind = has_changes && cursor.timestamp.plus_ns(BEHIND_NS) < node.now();
            (progress.cursor, progress.waiting_since) = (cursor, is_behind.then_some(cursor.timestamp));
        }
    }

    /// The message for a change, if a rule selects it for this target. Overlapping rules give one message.
    fn select(&self, change: &Change, dialect: Dialect) -> Result<Option<Message>, ReadError> {
        let Change { bucket, key, order, .. } = change;
        if !self.target.accepts(bucket) {
            return Ok(None);
        }
        let kind = Kind::of(change);
        let Shared { node, rules, .. } = &*self.shared;
        let rules = node.of_bucket(rules, bucket, |rows| Ok(Some(CachedRules(notify::rules(rows, bucket)?))))?;
        let selects = |rule: &&Rule| {
            rule.target == self.target.name
                && key.starts_with(&rule.prefix)
                && key.ends_with(&rule.suffix)
                && rule.events.iter().any(|pattern| kind.is_selected_by(pattern, dialect))
        };
        let Some(rule) = rules.as_ref().and_then(|rules| rules.0.at(*order).iter().find(selects)) else {
            return Ok(None);
        };
        let is_deletion = matches!(change.kind, ChangeKind::Delete | ChangeKind::DeleteMarker | ChangeKind::Remove);
        let needs_row = dialect == Dialect::Minio && !is_deletion;
        // An object that cannot be read must not hold back all later events, so its event has only what the ledger has.
        let object = if needs_row { node.object_row(bucket, key, change.version).ok().flatten() } else { None };
        let row = object.as_ref().map(|object| &object.row).filter(|row| is_changed_version(change, row));
        Ok(Some(Message {
            // Two targets may publish the same event to one stream, which would drop the second under the same ID.
            id: format!("{}-{}", order.to_hex(), self.target.name),
            body: Event { change, kind, rule: &rule.id, row }.message(&self.source, dialect).into(),
        }))
    }

    /// Whether the group from which a bucket has just moved may still have to send earlier events of a change's key.
    fn awaits_former_group(&self, change: &Change) -> bool {
        let node = &self.shared.node;
        let row = node.has_groups().then(|| node.bucket(&change.bucket).ok()).flatten().flatten();
        let gate = row.as_ref().and_then(|row| row.gate());
        gate.is_some_and(|gate| {
            gate.delays_event(change.order.timestamp)
                && self.released.lock().get(&change.bucket).copied() != gate.awaits_events
        })
    }

    /// Sends events once the former group has sent its own. The wait is limited, because two groups may wait for each other.
    async fn send_after_move(&self, sink: &mut Sink, held: Vec<Pending>) {
        let is_held = |event: &Pending| {
            let is_recent = self.shared.node.now() < event.change.order.timestamp.plus_ns(FORMER_GROUP_WAIT_NS);
            is_recent && self.awaits_former_group(&event.change)
        };
        while let Some(oldest) = held.iter().find(|event| is_held(event)) {
            self.progress.lock().waiting_since = Some(oldest.change.order.timestamp);
            // The bucket's gate waits for all targets, of which another may be down.
            let (node, bucket) = (&self.shared.node, &oldest.change.bucket);
            if let Some(freeze) = node.former_events_sent(bucket, &self.target.name).await {
                let mut released = self.released.lock();
                released.retain(|bucket, _| node.bucket(bucket).is_ok_and(|row| row.is_some()));
                released.insert(bucket.clone(), freeze);
            }
            sleep(BACKOFF.pause(1)).await;
        }
        self.send_all(sink, held).await;
    }

    /// Returns once the target has confirmed every event. Each round sends the oldest event of every key.
    async fn send_all(&self, sink: &mut Sink, mut pending: Vec<Pending>) {
        let mut retries = 0;
        while let Some(oldest) = pending.first() {
            self.progress.lock().waiting_since = Some(oldest.change.order.timestamp);
            let mut keys = HashSet::new();
            let is_first = |at: &usize| keys.insert((&pending[*at].change.bucket, &pending[*at].change.key));
            let round: Vec<usize> = (0..pending.len()).filter(is_first).collect();
            let messages: Vec<Message> = round.iter().map(|at| pending[*at].message.clone()).collect();
            let mut confirmed = vec![false; round.len()];
            let result = sink.send(&messages, &mut confirmed).await;
            for (at, _) in round.iter().zip(confirmed).rev().filter(|(_, is_confirmed)| *is_confirmed) {
                pending.remove(*at);
                self.progress.lock().delivered += 1;
            }
            let Err(error) = result else {
                retries = 0;
                self.set_trouble(None);
                continue;
            };
            // A first failure is retried at once and not reported: the target may just have closed an idle connection.
            if retries > 0 {
                self.set_trouble(Some(error.to_string()));
                sleep(BACKOFF.pause(retries)).await;
            }
            retries += 1;
        }
    }

    fn set_trouble(&self, trouble: Option<String>) {
        let trouble = trouble.map(|text| text[..text.floor_char_boundary(NOTE_LEN_MAX)].to_owned());
        let (name, mut progress) = (&self.target.name, self.progress.lock());
        match (&progress.trouble, &trouble) {
            (None, Some(reason)) => tracing::warn!(name, reason, "a notification target fails; its events wait"),
            (Some(_), None) => tracing::info!(name, "a notification target works again"),
            _ => {}
        }
        progress.trouble = trouble;
    }

    /// Records the progress whenever it has news. A record is itself a ledger entry, so a cursor that has merely moved is no news.
    async fn record(&self) {
        let Shared { node, last_replacement, .. } = &*self.shared;
        loop {
            sleep(RECORD_INTERVAL).await;
            let Ok(Some(recorded)) = node.target_progress(&self.target.name) else { return };
            let own = self.progress.lock().clone();
            match &own.trouble {
                Some(trouble) => node.job_waits(&format!("the target {}: {trouble}", self.target.name)),
                None => node.job_succeeded(),
            }
            let Some(unrecorded) = own.cursor.index.checked_sub(recorded.cursor.index) else { return };
            let has_news = own.delivered > 0
                || (&own.trouble, own.waiting_since) != (&recorded.trouble, recorded.waiting_since)
                || unrecorded >= UNRECORDED_ENTRIES_MAX
                || (recorded.cursor.timestamp..own.cursor.timestamp).contains(&*last_replacement.borrow());
            if !has_news {
                continue;
            }
            let delivered = own.delivered;
            match node.notify("", Notify::Advance(self.target.name.clone(), own)).await {
                Ok(_) => self.progress.lock().delivered -= delivered,
                Err(error) => tracing::debug!(%error, "the progress of a notification target was not recorded"),
            }
        }
    }
}

//! The transfers that rounds have queued, the loop that works them off, and the report that follows from the records.
//!
//! The queue itself is only in memory. Every member keeps the records, which say where work is left, so the next member on duty
//! measures just those prefixes again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use placement::census::{Record, Tally};
use placement::queue::{Queue, Ticket, Urgency};
use types::versions::LOGIC_WITH_REPAIR_QUEUES;

use super::account::Account;
use super::census::{self, DISTINCT_MAX, Frame};
use super::inventory::Context;
use super::lanes::{Lanes, TRANSFERS_AT_ONCE, Turn};
use super::perform::{BodyRepair, Performer, Until};
use super::reports::Reports;
use super::{Findings, tell};
use crate::group::handle::Group;
use crate::host::clock;
use crate::net::repair::{Remaining, Report};
use crate::net::requests::{RepairRequest, encode};

/// Chunks that wait for more redundancy, and as many others; about 100 MiB in all.
const CHUNKS_MAX: usize = 100_000;

/// Between two observations of the members' load, and two looks for more urgent work.
const OBSERVE_EVERY: Duration = Duration::from_millis(500);

/// Between two reports while the queue is worked off.
const PUBLISH_EVERY: Duration = Duration::from_secs(2);

/// The estimate of the remaining time uses the work of this last period.
const ESTIMATE_OVER: Duration = Duration::from_secs(300);

/// Bytes of records in one request.
const SHARED_LEN_MAX: usize = types::limits::MESH_REQUEST_LEN_MAX / 2;

type Batch = (Arc<Context>, Vec<BodyRepair>);

/// The work of the member on duty.
pub(crate) struct Backlog {
    state: Mutex<State>,
    /// Held from the making of a report until it is sent, so that an older one cannot follow a newer one.
    publishing: tokio::sync::Mutex<()>,
}

struct State {
    queue: Queue<Batch>,
    /// Of the last round, with the time at which a round last ended.
    basis: Option<(Basis, u64)>,
    /// A report was held back, because a scrub has reported since its round began.
    is_overtaken: bool,
    /// The prefixes whose tallies in the queue are newer than their records.
    changed: BTreeSet<u8>,
    /// How far the running round is.
    percent: Option<u8>,
    /// The bytes of all chunks that were worked off, and their sum at recent reports.
    done_len: u64,
    history: VecDeque<(Instant, u64)>,
}

/// What the records of a round apply to.
#[derive(Clone)]
pub(super) struct Basis {
    pub(super) began: Instant,
    pub(super) frame: Frame,
    pub(super) reports: Arc<Reports>,
    pub(super) generation: u64,
}

/// A prefix as a round has found it. The tally of the record has the bodies that are in no batch.
pub(super) struct Measured {
    pub(super) record: Record,
    pub(super) batches: Vec<(Urgency, Tally, Vec<BodyRepair>)>,
}

impl Default for Backlog {
    fn default() -> Self {
        let queue = Queue::new(CHUNKS_MAX);
        let state = State {
            queue,
            basis: None,
            is_overtaken: false,
            changed: BTreeSet::new(),
            percent: None,
            done_len: 0,
            history: VecDeque::new(),
        };
        Self { state: Mutex::new(state), publishing: tokio::sync::Mutex::default() }
    }
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().queue.most_urgent().is_none()
    }

    /// Whether the next round should not wait for its time. That is so if a report was held back, or if the queue was too short
    /// for all the work and has now done what was more urgent than the rest.
    pub(crate) fn needs_round(&self) -> bool {
        let state = &mut *self.state.lock();
        state.queue.take_refill() | std::mem::take(&mut state.is_overtaken)
    }

    /// Drops all work, because another member is on duty.
    pub(crate) fn clear(&self) {
        let state = &mut *self.state.lock();
        if state.basis.take().is_some() || state.queue.most_urgent().is_some() {
            (0..=u8::MAX).for_each(|prefix| state.queue.reset(prefix, Tally::default()));
            state.changed.clear();
            state.percent = None;
        }
    }

    /// Works until the queue is empty. Returns the first reason for which a transfer has failed.
    pub(crate) async fn work_off(&self, group: &Group) -> Option<String> {
        let (lanes, findings) = (Lanes::adaptive(group), Mutex::new(Findings::default()));
        {
            let state = &mut *self.state.lock();
            state.history.retain(|(at, _)| at.elapsed() < ESTIMATE_OVER);
            state.history.push_back((Instant::now(), state.done_len));
        }
        let observe = async {
            loop {
                lanes.observe(group).await;
                tokio::time::sleep(OBSERVE_EVERY).await;
            }
        };
        let publish = async {
            loop {
                tokio::time::sleep(PUBLISH_EVERY).await;
                self.publish(group, None).await;
            }
        };
        tokio::select! {
            () = Box::pin(self.run_batches(group, &lanes, &findings)) => {}
            () = Box::pin(observe) => {}
            () = Box::pin(publish) => {}
        }
        self.publish(group, None).await;
        findings.into_inner().problems.pop_first()
    }

    /// Sends the totals of all records to the members, and the records that have changed. A round passes its basis, and
    /// whether it has ended.
    pub(super) async fn publish(&self, group: &Group, round: Option<(Basis, bool)>) {
        let _turn = self.publishing.lock().await;
        let Some(report) = self.report(group, round) else { return };
        super::publish(group, report).await;
        let membership = group.members.current();
        let others: Vec<_> = membership
            .members
            .iter()
            .copied()
            .filter(|id| *id != group.identity.replica && group.links.is_up(*id))
            .collect();
        let mut unshared = group.blobs.health.records.lock().take_unshared().into_iter().peekable();
        while membership.logic >= LOGIC_WITH_REPAIR_QUEUES && unshared.peek().is_some() {
            let mut len = 0;
            let fits = |(_, record): &(u8, Record)| {
                let is_first = len == 0;
                len += encode(record).len();
                is_first || len <= SHARED_LEN_MAX
            };
            let request = RepairRequest::share(take_while(&mut unshared, fits));
            // This member's own records may be newer by now.
            let others = dace::Membership { members: others.clone(), ..(*membership).clone() };
            tell(group, &Arc::new(others), &request).await;
        }
    }

    /// Publishes how far a long round is.
    pub(crate) async fn publish_progress(&self, group: &Group) {
        let _turn = self.publishing.lock().await;
        let report = group.blobs.health.report.lock().clone().unwrap_or_default();
        let running_percent = Some(self.state.lock().percent.unwrap_or(0));
        super::publish(group, Report { running_percent, ..report }).await;
    }

    pub(super) fn note_progress(&self, percent: u8) {
        self.state.lock().percent = Some(percent);
    }

    /// Of some prefixes with valid records, those that have no work in the queue, and whose work would fit.
    pub(super) fn choose(&self, mut candidates: Vec<(u8, &Tally)>) -> Vec<u8> {
        let queue = &mut self.state.lock().queue;
        candidates.retain(|(prefix, _)| !queue.is_busy(*prefix));
        queue.choose(candidates)
    }

    /// Replaces the record and the work of a prefix. The measurement has seen `seen_changes` of its changed references.
    pub(super) fn install(
        &self,
        group: &Group,
        prefix: u8,
        context: &Arc<Context>,
        measured: Measured,
        seen_changes: u64,
    ) {
        let (state, Measured { record, batches }) = (&mut *self.state.lock(), measured);
        state.queue.reset(prefix, record.tally.clone());
        for (urgency, tally, bodies) in batches {
            let chunks = bodies.iter().map(|body| body.chunks.len()).sum();
            state.queue.push((prefix, urgency), chunks, tally, (context.clone(), bodies));
        }
        let record = Record { tally: state.queue.tally(prefix), ..record };
        group.blobs.health.records.lock().replace(prefix, record, seen_changes);
    }

    /// Keeps enough batches running for all members. Less urgent ones that are running do not hold up a more urgent one.
    async fn run_batches(&self, group: &Group, lanes: &Lanes, findings: &Mutex<Findings>) {
        let (mut running, mut weights) = (FuturesUnordered::new(), BTreeMap::<Urgency, usize>::new());
        loop {
            let weight_max = 2 * TRANSFERS_AT_ONCE * group.members.current().members.len();
            let mut sums = weights.iter().scan(0, |sum, (urgency, weight)| {
                *sum += weight;
                Some((*urgency, *sum))
            });
            let below = sums.find(|(_, sum)| *sum >= weight_max).map(|(urgency, _)| urgency);
            let next = self.state.lock().queue.pop(below);
            if let Some((ticket, batch)) = next {
                let weight = batch.1.iter().map(|body| body.chunks.len()).sum::<usize>().clamp(1, TRANSFERS_AT_ONCE);
                *weights.entry(ticket.urgency).or_default() += weight;
                running.push(async move {
                    Box::pin(self.run_batch(group, ticket, batch, lanes, findings)).await;
                    (ticket.urgency, weight)
                });
                continue;
            }
            match tokio::time::timeout(OBSERVE_EVERY, running.next()).await {
                Ok(Some((urgency, weight))) => *weights.entry(urgency).or_default() -= weight,
                Ok(None) => return,
                Err(_) => {}
            }
        }
    }

    async fn run_batch(
        &self,
        group: &Group,
        ticket: Ticket,
        (context, mut bodies): Batch,
        lanes: &Lanes,
        findings: &Mutex<Findings>,
    ) {
        // If the job ends by a panic, the prefix must not stay busy for ever.
        let _running = Running(self, ticket);
        let turn = || {
            let queue = &self.state.lock().queue;
            match queue.most_urgent() {
                _ if !queue.is_open(ticket) => Turn::Stop,
                Some(Urgency::Repair(_)) if ticket.urgency == Urgency::Move => Turn::Wait,
                _ => Turn::Go,
            }
        };
        let performer = Performer { turn: &turn, ..Performer::new(group, &context, findings, lanes) };
        performer.run(&mut bodies, Until::End, TRANSFERS_AT_ONCE).await;
        if turn() == Turn::Stop {
            return;
        }
        let mut account = Account::default();
        let tally = account.add(&performer, &mut bodies).await;
        account.close(group, &context).await;
        let state = &mut *self.state.lock();
        if state.queue.is_open(ticket) {
            state.done_len += state.queue.finish(ticket, &tally);
            state.changed.insert(ticket.prefix);
        }
    }

    fn report(&self, group: &Group, round: Option<(Basis, bool)>) -> Option<Report> {
        let (state, now_ms) = (&mut *self.state.lock(), clock::now().wall_ns / 1_000_000);
        let mut records = group.blobs.health.records.lock();
        for prefix in std::mem::take(&mut state.changed) {
            records.set_tally(prefix, state.queue.tally(prefix));
        }
        let all = records.all();
        if let Some((basis, has_ended)) = round {
            let measured_ms = all.iter().flatten().map(|record| record.measured_ms).max().unwrap_or(0);
            let checked_ms = if has_ended { now_ms } else { state.basis.as_ref().map_or(measured_ms, |(_, ms)| *ms) };
            // A member that has restarted or joined may lack records.
            if state.basis.as_ref().is_none_or(|(known, _)| !known.frame.has_processes_of(&basis.frame)) {
                records.share_all();
            }
            (state.basis, state.percent) = (Some((basis, checked_ms)), None);
        }
        drop(records);
        let (Basis { began, mut frame, reports, generation }, checked_ms) = state.basis.clone()?;
        // These records may call a chunk healthy that the scrub has found lost. The next round reads the scrub's suspects.
        state.is_overtaken = group.blobs.health.has_scrub_report_since(began);
        if state.is_overtaken {
            return None;
        }
        let mut total = Tally::default();
        for record in all {
            let record = record?;
            total.merge(&record.tally, DISTINCT_MAX);
            let is_listed =
                |member| record.tokens.contains_key(&member) && record.tally.member_len.contains_key(&member);
            frame.rely_on(record.tokens.keys().copied(), is_listed);
        }
        let (census, remaining, running_percent) = (Some(frame.census(&total)), state.remaining(&total), state.percent);
        let mut report = Report {
            census,
            remaining,
            running_percent,
            checked_ms,
            ..census::report(group, &total, &reports, generation)
        };
        keep_inherited(group, &mut report);
        Some(report)
    }
}

impl State {
    fn remaining(&mut self, total: &Tally) -> Option<Remaining> {
        let (repair_len, move_len) = (total.repair_len, total.move_len);
        if repair_len + move_len == 0 {
            self.history.clear();
            return None;
        }
        self.history.retain(|(at, _)| at.elapsed() < ESTIMATE_OVER);
        let rate = self.history.front().map(|(at, len)| (self.done_len - len) as f64 / at.elapsed().as_secs_f64());
        self.history.push_back((Instant::now(), self.done_len));
        let seconds = |len: u64| rate.filter(|rate| *rate > 0.0).map(|rate| (len as f64 / rate).ceil() as u64);
        Some(Remaining {
            repair_len,
            move_len,
            repair_seconds: seconds(repair_len),
            seconds: seconds(repair_len + move_len),
        })
    }
}

/// Abandons its batch unless that has finished.
struct Running<'a>(&'a Backlog, Ticket);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.state.lock().queue.abandon(self.1);
    }
}

fn take_while<T>(items: &mut std::iter::Peekable<impl Iterator<Item = T>>, mut fits: impl FnMut(&T) -> bool) -> Vec<T> {
    std::iter::from_fn(|| items.next_if(&mut fits)).collect()
}

/// No placement names an inherited vault, so only a pass that lists it learns what it holds.
fn keep_inherited(group: &Group, report: &mut Report) {
    let (Ok(vaults), Some(before)) = (group.blobs.vaults(), group.blobs.health.report.lock().clone()) else { return };
    for name in vaults.handles.iter().filter(|vault| !vault.is_own()).map(|vault| vault.name()) {
        if let (Some(len), Some(known)) = (report.vault_bytes.get_mut(name), before.vault_bytes.get(name)) {
            *len = (*len).max(*known);
        }
        let known = before.vault_loads.as_ref().and_then(|loads| loads.get(name));
        if let Some((load, known)) = report.vault_loads.as_mut().and_then(|loads| loads.get_mut(name)).zip(known) {
            load.pieces = load.pieces.max(known.pieces);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use testkit::wait::until;

    use super::super::rounds::{Rounds, Scope};
    use super::*;
    use crate::{Node, NodeConfig};

    #[tokio::test(flavor = "multi_thread")]
    async fn an_earlier_round_does_not_replace_the_report_of_a_scrub() {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::start(NodeConfig { reserve_len: 0, ..NodeConfig::new(folder.path().join("data")) }).unwrap();
        until(async || node.ready().is_ok()).await;
        let (group, backlog, mut rounds) = (node.group(), Backlog::default(), Rounds::default());
        Box::pin(rounds.run(group, &backlog, Scope::Stale)).await.unwrap();
        assert!(backlog.report(group, None).is_some() && !backlog.needs_round());

        super::super::publish(group, Report { lost: 1, is_of_scrub: Some(true), ..Report::default() }).await;
        assert!(backlog.report(group, None).is_none());
        assert!(backlog.needs_round());

        Box::pin(rounds.run(group, &backlog, Scope::Stale)).await.unwrap();
        backlog.publish_progress(group).await;
        assert!(backlog.report(group, None).is_some() && !backlog.needs_round());
        node.shutdown().await;
    }
}

//! A round of background repair. It measures the prefixes whose records are stale, and queues the transfers that it finds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use bodies::chunk::WireChunk;
use parking_lot::Mutex;
use placement::balance::Balance;
use placement::census::{RECORD_IDS_MAX, Record, Sample, Staleness};
use placement::queue::Urgency;
use placement::repair::Condition;
use types::versions::LOGIC_WITH_SITES;
use types::{Epoch, ReplicaId};

use super::account::{Account, empty_tally};
use super::backlog::{Backlog, Basis, Measured};
use super::census::Frame;
use super::holdings::{self, Holdings};
use super::inventory::{Context, Inventories, Inventory};
use super::lanes::{Lanes, TRANSFERS_AT_ONCE};
use super::perform::{BodyRepair, Performer, Until};
use super::reports::Reports;
use super::{Findings, PassError, Purpose, pulse};
use crate::group::handle::Group;
use crate::host::keys::random;
use crate::host::progress;

/// Objects that one round names in the log.
const LOGGED_MAX: usize = 10;

/// What the member on duty keeps between rounds.
#[derive(Default)]
pub(crate) struct Rounds {
    /// The epoch, and the bytes and capacity of each member, at which no copy could be moved to an emptier member.
    fruitless: Option<(Epoch, BTreeMap<ReplicaId, [u64; 2]>)>,
}

/// How far a round may go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// It publishes a report only if no record is invalid, and measures nothing.
    Confirm,
    Stale,
    /// Every record counts as aged.
    All,
}

impl Rounds {
    /// Returns whether it has published a report.
    pub(crate) async fn run(&mut self, group: &Group, backlog: &Backlog, scope: Scope) -> Result<bool, PassError> {
        let began = Instant::now();
        let (frame, records) = (Frame::begin(group).await, group.blobs.health.records.lock().all());
        let mut reports = Reports::default();
        if !group.blobs.vaults()?.handles.is_empty() {
            reports = Reports::update_survey(group).await?;
            holdings::sample_vaults(group, &records, group.host.config.storage.repair_every).await?;
        }
        let holdings = Box::pin(Holdings::ask(group, &frame.counted(), holdings::excused(group))).await?;
        let basis = Basis { began, frame, reports: Arc::new(reports), generation: holdings.generation };
        let states = holdings.check(group, &records);
        let is_valid = !states.contains(&Staleness::Invalid);
        // After a restart, health must not wait for the prefixes that only have unfinished work or old totals.
        if is_valid && (scope == Scope::Confirm || !super::census::uncounted(group).is_empty()) {
            backlog.publish(group, Some((basis.clone(), false))).await;
        }
        if scope == Scope::Confirm {
            return Ok(is_valid);
        }
        let balance = self.balance(group, backlog)?;
        let (mut prefixes, mut aged) = (BTreeSet::new(), Vec::new());
        for ((prefix, state), record) in (0..=u8::MAX).zip(states).zip(&records) {
            match (state, record) {
                (Staleness::Current, _) if scope != Scope::All && balance.is_none() => {}
                (Staleness::Current | Staleness::Aged, Some(record)) => aged.push((prefix, &record.tally)),
                _ => drop(prefixes.insert(prefix)),
            }
        }
        prefixes.extend(backlog.choose(aged));
        let (findings, is_balancing) = (Mutex::new(Findings::default()), balance.is_some());
        let (reports, counted) = (basis.reports.clone(), basis.frame.counted());
        let inventories = Inventories {
            group,
            purpose: &Purpose::Repair,
            findings: &findings,
            reports,
            counted,
            prefixes,
            balance,
            scan: None,
        };
        let survey = &group.blobs.health.survey;
        let owed = survey.lock().pending(|_| true);
        // The next round must not take the bodies to be in their vaults that this one has failed to check.
        let could_move = Box::pin(measure(inventories, backlog, &holdings, &records))
            .await
            .inspect_err(|_| survey.lock().unsettled.prefixes.extend(owed))?;
        if is_balancing && could_move == Some(false) {
            self.fruitless = Some((group.members.current().epoch, fills(group)));
        }
        for object in findings.into_inner().objects.iter().take(LOGGED_MAX) {
            let (bucket, version, condition) = (&object.bucket, &object.version, object.condition);
            tracing::error!(
                bucket,
                version,
                ?condition,
                "an object has no good copy; `entangle scrub` lists all such objects"
            );
        }
        backlog.publish(group, Some((basis, true))).await;
        Ok(true)
    }

    /// The plan for moving full copies to emptier members, if one is due. Sound copies move only when nothing else is to be done.
    fn balance(&self, group: &Group, backlog: &Backlog) -> Result<Option<Balance>, PassError> {
        let (membership, sites, pulses) = (group.members.current(), group.blobs.sites()?, pulse::recent(group));
        let is_calm = group.blobs.health.report.lock().as_ref().is_some_and(|report| {
            report.census.as_ref().is_some_and(|census| {
                census.members == membership.members && census.counted_members == pulse::marks(&pulses)
            }) && report.under_replicated + report.unavailable + report.surplus == 0
        });
        let now = fills(group);
        // A search for copies to move lists everything, so it is repeated only after a sixteenth of the store has changed.
        let stored: u64 = now.values().map(|[len, _]| *len).sum();
        let is_like = |then: &[u64; 2], now: &[u64; 2]| {
            then[0].abs_diff(now[0]) <= stored / 16 && then[1].abs_diff(now[1]) <= then[1] / 16
        };
        let is_fruitless = self.fruitless.as_ref().is_some_and(|(epoch, then)| {
            *epoch == membership.epoch
                && then.iter().all(|(member, then)| now.get(member).is_some_and(|now| is_like(then, now)))
        });
        let may_move = membership.logic >= LOGIC_WITH_SITES && pulses.len() == membership.members.len();
        let has_outage = pulses.values().any(|pulse| pulse.mark().offline > 0)
            || group.blobs.vaults()?.handles.iter().any(|vault| vault.trouble().is_some());
        if !may_move || has_outage || !is_calm || is_fruitless || !backlog.is_empty() {
            return Ok(None);
        }
        let balance = holdings::balance(group, &sites, &pulses.into_keys().collect());
        Ok(balance.is_skewed().then(|| balance.moving(u64::from_be_bytes(random()))))
    }
}

/// The bytes and the capacity of each member.
fn fills(group: &Group) -> BTreeMap<ReplicaId, [u64; 2]> {
    let stored =
        group.blobs.health.report.lock().as_ref().map(|report| report.member_bytes.clone()).unwrap_or_default();
    let fill = |(member, pulse): (ReplicaId, crate::blobs::observed::Pulse)| {
        let len = stored.get(&member.0).copied().unwrap_or(0);
        (member, [len, len.saturating_add(pulse.free_for(placement::space::Class::Repair))])
    };
    pulse::recent(group).into_iter().map(fill).collect()
}

/// Replaces the records and the queued work of the inventories' prefixes. Returns whether it has queued a move, or `None` if
/// the time for moves has not come.
async fn measure(
    mut inventories: Inventories<'_>,
    backlog: &Backlog,
    holdings: &Holdings,
    before: &[Option<Record>],
) -> Result<Option<bool>, PassError> {
    let (group, findings, all) = (inventories.group, inventories.findings, inventories.prefixes.len());
    let (lanes, mut could_move) = (Lanes::fixed(group), Some(false));
    while let Some(Inventory { mut bodies, range, context }) = Box::pin(inventories.next()).await? {
        let mut account = Account::new(&context, |body| bodies.contains_key(body));
        let scan_ms = inventories.scan.as_ref().map_or(0, |scan| scan.took.as_millis() as u64);
        let performer = Performer::new(group, &context, findings, &lanes);
        for prefix in range {
            let mut own = Vec::new();
            while let Some(first) = bodies.first_entry().filter(|first| first.key().0[0] == prefix) {
                own.push(BodyRepair::new(first.remove(), &context));
            }
            let record = Record { scan_ms, ..holdings.record(group, prefix, &context.view.listed) };
            let mut measured = Box::pin(measure_prefix(&performer, &mut account, own, record)).await?;
            // An upload that the fault has hit may take effect after the scan, and before its writer has this record.
            measured.record.tally.is_unsettled |= measured.record.follows_a_fault(before[usize::from(prefix)].as_ref());
            let has_moves = measured.batches.iter().any(|(urgency, ..)| *urgency == Urgency::Move);
            could_move = could_move
                .filter(|_| context.view.is_complete && context.view.is_roster_settled)
                .map(|known| known || has_moves);
            let seen_changes = before[usize::from(prefix)].as_ref().map_or(0, |record| record.changes);
            backlog.install(group, prefix, &context, measured, seen_changes);
            group.blobs.health.count(|counters| counters.measured_prefixes += 1);
            progress::reach_prefix(prefix);
        }
        account.close(group, &context).await;
        backlog.note_progress(u8::try_from((all - inventories.prefixes.len()) * 100 / all).unwrap_or(100));
    }
    Ok(could_move)
}

async fn measure_prefix(
    performer: &Performer<'_>,
    account: &mut Account,
    bodies: Vec<BodyRepair>,
    mut record: Record,
) -> Result<Measured, PassError> {
    let (mut bodies, mut parked) = (bodies.into_iter(), BTreeMap::<Urgency, Vec<BodyRepair>>::new());
    record.tally = empty_tally(performer.context);
    loop {
        let mut batch = BodyRepair::batch(&mut bodies);
        if batch.is_empty() {
            break;
        }
        performer.run(&mut batch, Until::Transfer, TRANSFERS_AT_ONCE).await;
        let mut ended = Vec::new();
        for mut body in batch {
            match performer.urgency(&mut body) {
                Some(urgency) => parked.entry(urgency).or_default().push(body),
                None => ended.push(body),
            }
        }
        record.tally.merge(&account.add(performer, &mut ended).await, RECORD_IDS_MAX);
        if !ended.is_empty() {
            let start = usize::from(u16::from_be_bytes(random())) % ended.len();
            ended.rotate_left(start);
            ended.iter().for_each(|body| add_samples(&mut record.samples, performer.context, body));
        }
    }
    // Outdated metadata refers to bodies that are rightly gone.
    if record.tally.count(Condition::Unavailable) > 0 {
        performer.group.readiness.check_soon().await?;
    }
    let mut batches = Vec::new();
    for (urgency, bodies) in parked {
        let mut bodies = bodies.into_iter();
        for mut batch in std::iter::repeat_with(|| BodyRepair::batch(&mut bodies))
            .take_while(|batch| !batch.is_empty())
            .collect::<Vec<_>>()
        {
            batches.push((urgency, account.add(performer, &mut batch).await, batch));
        }
    }
    Ok(Measured { record, batches })
}

/// Adds a piece of a body for each vault that has no sample yet.
fn add_samples(samples: &mut BTreeMap<String, Sample>, context: &Context, BodyRepair { body, chunks }: &BodyRepair) {
    if body.goal.stripes.is_empty() || samples.len() == context.vaults.handles.len() || chunks.is_empty() {
        return;
    }
    let index = u32::from_be_bytes(random()) % chunks.len() as u32;
    let Some(WireChunk { placement, placed_at, chunk, .. }) = body.chunk(index) else { return };
    let wanted: BTreeSet<_> = body.goal.wanted.in_vaults().collect();
    for (vault, shape) in chunks[index as usize].good().in_vaults().filter(|piece| wanted.contains(piece)) {
        let sample = (placement, placed_at, index, chunk.len, (shape.data, shape.parity, shape.shard));
        samples.entry(context.vault(vault).name().to_owned()).or_insert(sample);
    }
}

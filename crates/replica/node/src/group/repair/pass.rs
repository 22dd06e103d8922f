//! A pass, which takes every chunk to the end of its repair while somebody waits. Passes may run at once on any members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::query;
use parking_lot::Mutex;
use placement::census::{Staleness, Tally};
use placement::repair::Condition;

use super::account::{Account, empty_tally};
use super::census::{self, DISTINCT_MAX, Frame};
use super::holdings::Holdings;
use super::inventory::{Inventories, Inventory};
use super::lanes::{Lanes, TRANSFERS_AT_ONCE};
use super::perform::{BodyRepair, Performer, Until};
use super::reports::Reports;
use super::{Findings, PassError, Purpose};
use crate::group::handle::Group;
use crate::host::{clock, progress};
use crate::net::repair::Report;

/// The prefixes in which a pass has written pieces. A write changes no token, so the records and the queue of background repair
/// would still lack those pieces. The prefixes are doubted when the pass ends, even if it fails or is dropped.
struct Written<'a> {
    group: &'a Group,
    prefixes: BTreeSet<u8>,
}

impl Drop for Written<'_> {
    fn drop(&mut self) {
        self.prefixes.iter().for_each(|prefix| self.group.blobs.health.doubts.raise(*prefix, Duration::ZERO));
    }
}

pub(super) async fn run(group: &Group, purpose: &Purpose, findings: &Mutex<Findings>) -> Result<(), PassError> {
    let first = findings.lock().first_prefix;
    let mut prefixes: BTreeSet<u8> = match *purpose {
        Purpose::VerifyVaults(prefix) => [prefix].into(),
        Purpose::Fill(first, last) => (first..=last).collect(),
        _ => (first..=u8::MAX).collect(),
    };
    findings.lock().report.running_percent = Some(0);
    let reads_vaults =
        matches!(purpose, Purpose::VerifyVaults(_) | Purpose::Scrub(_)) && !group.blobs.vaults()?.handles.is_empty();
    let reports = Arc::new(if reads_vaults { Reports::gather(group, true).await } else { Reports::default() });
    let mut frame = match purpose {
        Purpose::Scrub(None) | Purpose::Assess(_) if first == 0 => Some(Frame::begin(group).await),
        _ => None,
    };
    let (counted, mut total) = (frame.as_ref().map(Frame::counted).unwrap_or_default(), Tally::default());
    let mut generation = 0;
    if *purpose == Purpose::Assess(None) {
        generation = reuse_records(group, &counted, &mut prefixes, &mut total).await?;
    }
    let lanes = if purpose.is_background() { Lanes::fixed(group) } else { Lanes::unlimited() };
    let mut inventories = Inventories {
        group,
        purpose,
        findings,
        reports: reports.clone(),
        counted,
        prefixes,
        balance: None,
        scan: None,
    };
    findings.lock().accepted_before = group.state.read(|rows| query::accepted_losses(rows))?;
    let mut written = Written { group, prefixes: BTreeSet::new() };
    while let Some(inventory) = Box::pin(inventories.next()).await? {
        let context = inventory.context.clone();
        frame.iter_mut().for_each(|frame| frame.rely_on([], |member| context.view.listed.contains(&member)));
        findings.lock().is_partial |= !context.view.is_complete;
        generation = context.vaults.row.generation;
        Box::pin(finish(group, inventory, &lanes, findings, &mut total, &mut written.prefixes)).await?;
    }
    findings.lock().report = Report {
        census: frame.map(|frame| frame.census(&total)),
        checked_ms: clock::now().wall_ns / 1_000_000,
        ..census::report(group, &total, &reports, generation)
    };
    Ok(())
}

/// Takes the tallies of the prefixes that background repair has measured, and that have not changed since. Returns the
/// generation of the rules for which they hold.
async fn reuse_records(
    group: &Group,
    counted: &BTreeSet<types::ReplicaId>,
    prefixes: &mut BTreeSet<u8>,
    total: &mut Tally,
) -> Result<u64, PassError> {
    // No member is awaited, because the permit has to know exactly what depends on whom.
    let holdings = Box::pin(Holdings::ask(group, counted, Vec::new())).await?;
    let records = group.blobs.health.records.lock().all();
    for ((prefix, state), record) in (0..=u8::MAX).zip(holdings.check(group, &records)).zip(records) {
        if let Some(record) = record.filter(|_| state == Staleness::Current) {
            total.merge(&record.tally, DISTINCT_MAX);
            prefixes.remove(&prefix);
        }
    }
    Ok(holdings.generation)
}

/// Repairs the bodies of one inventory.
async fn finish(
    group: &Group,
    Inventory { bodies, range, context }: Inventory,
    lanes: &Lanes,
    findings: &Mutex<Findings>,
    total: &mut Tally,
    written: &mut BTreeSet<u8>,
) -> Result<(), PassError> {
    let mut account = Account::new(&context, |body| bodies.contains_key(body));
    let mut bodies = bodies.into_values().map(|body| BodyRepair::new(body, &context));
    let at_once = TRANSFERS_AT_ONCE * context.view.sites.holders().len().max(1);
    total.merge(&empty_tally(&context), DISTINCT_MAX);
    loop {
        if findings.lock().is_cancelled {
            return Err(PassError::Cancelled);
        }
        let mut batch = BodyRepair::batch(&mut bodies);
        let Some(prefix) = batch.last().map(|last| last.body.placement.id.0[0]) else { break };
        let performer = Performer::new(group, &context, findings, lanes);
        performer.run(&mut batch, Until::End, at_once).await;
        account.forget_locations();
        let tally = account.add(&performer, &mut batch).await;
        if tally.repaired > 0 {
            written.extend(batch.iter().map(|one| one.body.placement.id.0[0]));
        }
        // Outdated metadata refers to bodies that are rightly gone.
        if tally.count(Condition::Unavailable) > 0 {
            group.readiness.check_soon().await?;
        }
        total.merge(&tally, DISTINCT_MAX);
        progress::reach_prefix(prefix);
        let report = census::report(group, total, &context.reports, context.vaults.row.generation);
        let mut findings = findings.lock();
        findings.report = Report { running_percent: u8::try_from(u32::from(prefix) * 100 / 256).ok(), ..report };
        findings.next_prefix = prefix.into();
    }
    account.close(group, &context).await;
    findings.lock().next_prefix = u16::from(*range.end()) + 1;
    Ok(())
}

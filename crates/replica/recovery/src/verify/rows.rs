//! Checks that every row of the state decodes and encodes again, and computes the digest of all rows.

use core::ops::ControlFlow;

use catalog::digest::StateDigest;
use catalog::query;
use ledger::side::SideRecord;
use node::keys::Keys;
use store::log::{LogError, LogFiles, LogRow};
use store::state::FjallState;
use types::state::{ReadError, StateRead, Table};
use types::{OrderKey, Timestamp};

use super::{Found, KnownLoss, Sources, hex};
use crate::progress::{Phase, Report, Unit};

/// Checks the rows of all tables. Gives SHA-256 of the digest of the catalog, if all of it could be read.
pub(super) fn check(sources: &Sources, loss: KnownLoss, found: &mut Found, progress: Report<'_>) -> Option<[u8; 32]> {
    let state = sources.state.as_ref();
    let mut phase = Phase::new(progress, "state", 0, Unit::Items);
    let mut digest = StateDigest::new();
    let read = scan(state, Table::Catalog, found, &mut phase, |_, key, value| digest.add(key, value));
    let digest = read.then(|| {
        if sources.marker.as_ref().is_some_and(|marker| marker.digest != digest.to_bytes()) {
            found.finding("state, table catalog", "its rows do not match the digest that they were sealed with");
        }
        digest.sha256()
    });
    if loss != KnownLoss::Damaged {
        scan(state, Table::Bodies, found, &mut phase, |_, _, _| {});
    }
    scan(state, Table::Retry, found, &mut phase, |found, key, value| {
        // Everything expires before the end of time, unless it cannot be decoded.
        if !catalog::retry_is_expired(value, Timestamp(u64::MAX)) {
            found.finding(place(Table::Retry, key), "it cannot be decoded");
        }
    });
    // These are derived from the catalog, and a state that is rebuilt from the journal has none.
    let mut usage_rows = 0;
    scan(state, Table::Ledger, found, &mut phase, |found, key, value| {
        if node::stopped::decode_usage_row(key, value).is_some()
            || node::stopped::decode_needed_key_row(key, value).is_some()
        {
            usage_rows += 1;
        } else if let Some(log) = &sources.log
            && let Err(what) = check_ledger_row(log, key, value)
        {
            found.finding(place(Table::Ledger, key), what);
        }
    });
    found.report.rows = phase.done().saturating_sub(usage_rows);
    if let Err(error) = check_catalog(state) {
        found.finding("state, table catalog", error);
    }
    digest
}

/// Visits all rows of a table, and reads each once more by its key, as a request would. False when a row could not
/// be read.
fn scan(
    state: &FjallState,
    table: Table,
    found: &mut Found,
    phase: &mut Phase<'_>,
    mut visit: impl FnMut(&mut Found, &[u8], &[u8]),
) -> bool {
    let mut whole = true;
    let mut last: Option<Vec<u8>> = None;
    let scanned = state.scan(table, b"", b"", &mut |key, value| {
        phase.add(1);
        if last.as_deref().is_some_and(|last| last >= key) {
            found.finding(place(table, key), "it is not ordered after the previous row");
        }
        last = Some(key.to_vec());
        match state.get(table, key) {
            Ok(Some(got)) if got == value => {}
            Ok(_) => found.finding(place(table, key), "a lookup by its key and a scan return different rows"),
            Err(error) => {
                whole = false;
                found.finding(place(table, key), error);
            }
        }
        visit(found, key, value);
        ControlFlow::Continue(())
    });
    if let Err(error) = scanned {
        found.finding(format!("state, table {}", table.name()), error);
        return false;
    }
    whole
}

fn place(table: Table, key: &[u8]) -> String {
    format!("state, table {}, row {}", table.name(), hex(key))
}

/// What is wrong with a row of the ledger table.
#[derive(Debug, thiserror::Error)]
enum LedgerRowError {
    #[error("it cannot be decoded")]
    Malformed,
    #[error("it does not match the ledger files at its index")]
    Differs,
    #[error(transparent)]
    Log(#[from] LogError),
}

/// A row of the ledger stands in for an entry until the files are durable, and is then removed some time. What the files tell no more may
/// stand in it until then.
fn check_ledger_row(log: &LogFiles, key: &[u8], value: &[u8]) -> Result<(), LedgerRowError> {
    let (first, items) = node::stopped::decode_ledger_row(key, value).ok_or(LedgerRowError::Malformed)?;
    (first..=u64::MAX)
        .zip(&items)
        .filter(|(index, _)| *index >= log.floor())
        .try_for_each(|(index, item)| check_ledger_entry(log, index, item))
}

fn check_ledger_entry(log: &LogFiles, index: u64, LogRow { entry, leaf, side }: &LogRow) -> Result<(), LedgerRowError> {
    let end = index.saturating_add(1);
    if log.entries(index..end)? != entry || log.hashes(0, index..end)? != leaf {
        return Err(LedgerRowError::Differs);
    }
    let kept = log.side(index)?;
    let is_forgotten = || {
        let record = SideRecord::from_bytes(side).ok();
        record.is_some_and(|record| record.without_readable().to_bytes() == kept)
    };
    if *side == kept || is_forgotten() { Ok(()) } else { Err(LedgerRowError::Differs) }
}

/// Decodes every row of the catalog that has a reader. Objects and parts are decoded when their bodies are read.
fn check_catalog(state: &FjallState) -> Result<(), ReadError> {
    query::genesis(state)?;
    for (bucket, _) in query::buckets(state)? {
        let mut after: Option<(String, Option<OrderKey>)> = None;
        loop {
            let key_after = after.as_ref().map(|(key, _)| key.as_str());
            let upload_after = after.as_ref().and_then(|(_, upload)| *upload);
            let page = query::ListUploads { bucket: &bucket, key_after, upload_after, max: 1000, ..Default::default() };
            let Some(next) = query::list_uploads(state, &page)?.next else { break };
            after = Some(next);
        }
    }
    Ok(())
}

/// Every access key opens under the cluster key.
pub(super) fn check_access_keys(state: &FjallState, keys: &Keys, found: &mut Found) {
    match query::access_keys(state) {
        Err(error) => found.finding("state, access keys", error),
        Ok(rows) => {
            for (access_key, row) in rows {
                if let Err(error) = keys.cluster.open(&access_key, &row.sealed) {
                    found.finding(format!("state, access key {access_key}"), error);
                }
            }
        }
    }
}

//! `*` Taking, retaining and deleting snapshots.

use types::history::{HistoryRefusal, Origin, SNAPSHOTS_MAX, Taken};
use types::state::Table;
use types::{OrderKey, Timestamp};

use super::timeline;
use crate::check::ensure;
use crate::context::{Run, Stop, bucket_row};
use crate::history;
use crate::rows::{SettingsRow, SnapshotRow, key};

pub(super) fn create(run: &mut Run<'_>, bucket: &str, name: &str, retain_until_ms: Option<u64>) -> Result<Taken, Stop> {
    bucket_row(&run.draft, bucket)?.ensure_no_base(bucket)?;
    if history::snapshot(&run.draft, bucket, name)?.is_some() {
        return Err(HistoryRefusal::SnapshotExists.into());
    }
    ensure_below_limit(run, bucket, Origin::Manual)?;
    let position = run.order(0);
    let taken = insert(run, bucket, name.to_owned(), Origin::Manual, position)?;
    retain_until_ms.map_or(Ok(()), |until_ms| retain(run, bucket, name, until_ms))?;
    Ok(taken)
}

pub(super) fn retain(run: &mut Run<'_>, bucket: &str, name: &str, until_ms: u64) -> Result<(), Stop> {
    let mut row = load(run, bucket, name)?;
    if row.is_retained(run.timestamp) && Some(until_ms) < row.retain_until_ms {
        return Err(HistoryRefusal::Retained.into());
    }
    ensure(until_ms > run.timestamp.unix_ms(), "the retention date must be in the future")?;
    row.retain_until_ms = Some(until_ms);
    store(run, bucket, name, &row);
    Ok(())
}

pub(super) fn delete(run: &mut Run<'_>, bucket: &str, name: &str) -> Result<(), Stop> {
    let row = load(run, bucket, name)?;
    remove(run, bucket, name, &row)?;
    let newest = history::snapshots(&run.draft, bucket)?.last().map(|(_, row)| row.position);
    timeline::update(run, bucket, |history| history.newest = newest)
}

/// Deletes the rows of a snapshot. The caller updates the bucket's history.
pub(super) fn remove(run: &mut Run<'_>, bucket: &str, name: &str, row: &SnapshotRow) -> Result<(), Stop> {
    if row.is_retained(run.timestamp) {
        return Err(HistoryRefusal::Retained.into());
    }
    if row.users > 0 {
        return Err(HistoryRefusal::InUse.into());
    }
    remove_rows(run, bucket, name);
    Ok(())
}

/// Takes a scheduled snapshot, and deletes those before the newest `keep` unless they are retained, sealed or in use.
pub(super) fn take_scheduled(run: &mut Run<'_>, bucket: &str, keep: u32) -> Result<Taken, Stop> {
    let position = run.order(0);
    let taken = take_unnamed(run, bucket, ("auto", Origin::Scheduled), position)?;
    let all = history::snapshots(&run.draft, bucket)?;
    let scheduled = all.iter().rev().filter(|(_, row)| row.origin == Origin::Scheduled);
    for (name, row) in scheduled.skip(usize::try_from(keep).unwrap_or(usize::MAX)) {
        if row.users == 0 && !row.is_preserved(run.timestamp) {
            remove_rows(run, bucket, name);
        }
    }
    Ok(taken)
}

/// Takes a snapshot named `PREFIX-TIME`, with a number appended if that name is in use.
pub(super) fn take_unnamed(
    run: &mut Run<'_>,
    bucket: &str,
    (prefix, origin): (&str, Origin),
    position: OrderKey,
) -> Result<Taken, Stop> {
    let stem = format!("{prefix}-{}", utc(position.timestamp));
    let (mut name, mut number) = (stem.clone(), 1_u64);
    while history::snapshot(&run.draft, bucket, &name)?.is_some() {
        number += 1;
        name = format!("{stem}-{number}");
    }
    insert(run, bucket, name, origin, position)
}

pub(super) fn ensure_below_limit(run: &Run<'_>, bucket: &str, origin: Origin) -> Result<(), Stop> {
    let count = history::snapshots(&run.draft, bucket)?.iter().filter(|(_, row)| row.origin == origin).count();
    if count < SNAPSHOTS_MAX { Ok(()) } else { Err(HistoryRefusal::TooManySnapshots.into()) }
}

pub(super) fn load(run: &Run<'_>, bucket: &str, name: &str) -> Result<SnapshotRow, Stop> {
    bucket_row(&run.draft, bucket)?;
    Ok(history::snapshot(&run.draft, bucket, name)?.ok_or(HistoryRefusal::NoSuchSnapshot)?)
}

pub(super) fn store(run: &mut Run<'_>, bucket: &str, name: &str, row: &SnapshotRow) {
    run.draft.put_row(key::history::snapshot(bucket, name), row);
}

/// The default settings have no row.
pub(super) fn store_settings(run: &mut Run<'_>, bucket: &str, name: &str, settings: &SettingsRow) {
    if *settings == SettingsRow::default() {
        run.draft.delete(Table::Catalog, key::history::settings(bucket, name));
    } else {
        run.draft.put_row(key::history::settings(bucket, name), settings);
    }
}

fn remove_rows(run: &mut Run<'_>, bucket: &str, name: &str) {
    run.draft.delete(Table::Catalog, key::history::snapshot(bucket, name));
    run.draft.delete(Table::Catalog, key::history::settings(bucket, name));
    run.draft.delete(Table::Catalog, key::history::sealing(bucket, name));
}

fn insert(run: &mut Run<'_>, bucket: &str, name: String, origin: Origin, position: OrderKey) -> Result<Taken, Stop> {
    let (created, principal) = (run.order(0), run.command.principal.clone());
    let row = SnapshotRow {
        position,
        created,
        principal,
        origin,
        retain_until_ms: None,
        users: 0,
        seal: None,
        lifecycle_left: None,
    };
    store(run, bucket, &name, &row);
    let settings = history::current_settings(&run.draft, bucket)?;
    if origin != Origin::Pinned && settings != SettingsRow::default() {
        store_settings(run, bucket, &name, &settings);
    }
    timeline::update(run, bucket, |history| history.newest = history.newest.max(Some(position)))?;
    Ok(Taken { name, position })
}

/// A time as `20261227t075000z`. The names are replicated state, so no library's version may decide them.
fn utc(time: Timestamp) -> String {
    let (mut day, second) = (time.unix_secs() / 86_400, time.unix_secs() % 86_400);
    let leap_day =
        |year: u64| u64::from(year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400)));
    let mut year = 1970;
    while day >= 365 + leap_day(year) {
        day -= 365 + leap_day(year);
        year += 1;
    }
    let mut month = 1;
    for days in [31, 28 + leap_day(year), 31, 30, 31, 30, 31, 31, 30, 31, 30] {
        if day < days {
            break;
        }
        day -= days;
        month += 1;
    }
    format!("{year}{month:02}{:02}t{:02}{:02}{:02}z", day + 1, second / 3600, second / 60 % 60, second % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_names_follow_the_calendar() {
        for (seconds, text) in [
            (0, "19700101t000000z"),
            (951_868_799, "20000229t235959z"),
            (1_735_689_599, "20241231t235959z"),
            (4_107_542_400, "21000301t000000z"),
        ] {
            assert_eq!(utc(Timestamp(seconds * 1_000_000_000)), text);
        }
    }
}

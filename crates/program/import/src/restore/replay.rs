//! Carries out the plan of each key, and makes a new one when a write finds that the key has changed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::ready;

use api::import::NewVersion;
use api::revivals::{RevivableKey, RevivingVersion};
use catalog::rows::ObjectRow;
use client::Error;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use node::DataKeys;
use recovery::repository::{BackupBucket, Histories, History, RepositoryError};

use super::destination::Destination;
use super::error::RestoreError;
use super::headers;
use super::listing::{self, Listing};
use super::outcome::{Outcome, Reason};
use super::plan::{self, Action, Held, Plan, Revive};
use super::remedy;
use super::target::Target;
use super::transfer::Transfer;
use crate::cluster;

/// Keys that are restored at once. The versions of one key are written in order.
const KEYS_AT_ONCE: usize = 32;
/// One lookup asks for keys until they have this many versions in the backup.
const LOOKUP_VERSIONS: usize = 256;
/// Plans in a row that may fail before they write a version.
const CONFLICTS_MAX: usize = 4;

/// Restores every key into a bucket that [`Destination::prepare`] has made ready.
pub async fn run(
    source: &BackupBucket,
    target: &Target<'_>,
    destination: &Destination,
    data_keys: &DataKeys,
) -> Result<Outcome, RestoreError> {
    let replay = Replay {
        target,
        destination,
        transfer: Transfer::new(source, target, data_keys, destination).await?,
        source_name: destination.source_name(),
        outcome: RefCell::default(),
        failure: RefCell::default(),
    };
    let listing = destination.is_plain().then(|| Listing::new(target, source.prefix()));
    let batches = stream::try_unfold((source.histories(), listing), |(mut histories, mut listing)| async move {
        let batch = next_batch(&mut histories, target, listing.as_mut()).await?;
        let is_end = batch.is_empty();
        Ok::<_, RestoreError>(
            (!is_end).then(|| (stream::iter(batch.into_iter().map(Ok::<_, RestoreError>)), (histories, listing))),
        )
    });
    let keys = batches.try_flatten().take_while(|_| ready(replay.failure.borrow().is_none()));
    keys.map(Ok::<_, RestoreError>).try_for_each_concurrent(KEYS_AT_ONCE, |next| Box::pin(replay.step(next))).await?;
    if let Some(error) = replay.failure.take() {
        return Err(error);
    }
    replay.transfer.abort_leftovers().await?;
    destination.complete(target).await?;
    let mut outcome = replay.outcome.into_inner();
    outcome.without_checksum = replay.transfer.without_checksum.get();
    Ok(outcome)
}

/// The next keys of the backup, with their states in the target.
async fn next_batch(
    histories: &mut Histories<'_>,
    target: &Target<'_>,
    listing: Option<&mut Listing<'_>>,
) -> Result<Vec<(History, RevivableKey)>, RestoreError> {
    let (mut batch, mut versions, mut states) = (Vec::new(), 0, Vec::new());
    while versions < LOOKUP_VERSIONS
        && let Some(history) = histories.next().await?
    {
        versions += history.versions.len();
        batch.push(history);
    }
    if let Some(listing) = listing {
        for history in &batch {
            states.push(RevivableKey::new(listing.state(&history.key).await?, false));
        }
    }
    while states.len() < batch.len() {
        let keys: Vec<String> = batch[states.len()..].iter().map(|history| history.key.clone()).collect();
        states.extend(target.retry(|| cluster::states(&target.cluster, target.bucket, keys.clone())).await?);
    }
    Ok(batch.into_iter().zip(states).collect())
}

struct Replay<'a> {
    target: &'a Target<'a>,
    destination: &'a Destination,
    transfer: Transfer<'a>,
    source_name: String,
    outcome: RefCell<Outcome>,
    /// The first error of a run with plain writes, after which it begins no further key.
    failure: RefCell<Option<RestoreError>>,
}

/// What this run has done with a row.
#[derive(Clone, PartialEq)]
enum Fate {
    Written,
    Skipped(Reason),
}

/// The fates of a key's rows, by their index.
type Fates = BTreeMap<usize, Fate>;

/// The current version of a key in the target.
struct Top {
    /// Unknown after some plain writes, which do not need it.
    order: Option<String>,
    /// The condition of a plain write above it; `None` for a delete marker.
    etag: Option<String>,
    is_imported: bool,
}

/// Why the writes of a plan ended early.
enum Halt {
    /// The write of this row found another current version, or its result is unknown.
    Conflict(usize),
    Leave(Reason),
    Failed(RestoreError),
}

impl Replay<'_> {
    /// No later run can continue a key of plain writes, so an error does not cancel the other keys that have begun.
    async fn step(&self, next: Result<(History, RevivableKey), RestoreError>) -> Result<(), RestoreError> {
        let ended = match next {
            Ok((history, state)) => Box::pin(self.key(history, state)).await,
            Err(error) => Err(error),
        };
        match ended {
            Err(error) if self.destination.is_plain() => {
                let first = self.failure.take().unwrap_or(error);
                self.failure.replace(Some(first));
                Ok(())
            }
            ended => ended,
        }
    }

    async fn key(&self, history: History, mut state: RevivableKey) -> Result<(), RestoreError> {
        let (target, rows) = (self.target, &history.versions);
        let (mut fates, mut revive, mut conflicts) = (Fates::new(), self.destination.revive, 0);
        let (mut attempted, is_plain) = (None::<usize>, self.destination.is_plain());
        if is_plain && self.destination.locks.are_kept {
            listing::read_locks(target, &history, &mut state).await?;
        }
        loop {
            let mut plan = if is_plain {
                Plan::of_listing(rows, &state, revive)
            } else {
                Plan::of(rows, &state, &self.source_name, revive)
            };
            // The write has succeeded, and its response was lost.
            if let Some(at) = attempted.filter(|at| plan.position == Some(*at) && plan.held[*at] != Held::StandIn)
                && state.versions.first().is_some_and(|current| current.source.as_ref() == Some(&self.source_name))
            {
                fates.insert(at, Fate::Written);
            }
            let (settled, ended) = match plan.action {
                Action::Write(from) => (fates.len(), self.write(&history, (&plan, &state), from, &mut fates).await),
                _ => (fates.len(), Ok(())),
            };
            match ended {
                Ok(()) => {}
                Err(Halt::Failed(error)) => return Err(error),
                Err(Halt::Leave(reason)) => plan.action = Action::Leave(reason),
                // A client has changed the key, and a listing would not tell its writes from those of this run.
                Err(Halt::Conflict(_)) if is_plain => plan.action = Action::Leave(Reason::Exists),
                Err(Halt::Conflict(_)) if conflicts >= CONFLICTS_MAX => {
                    plan.action = Action::Leave(Reason::Refused("the key keeps changing in the target".to_owned()));
                }
                Err(Halt::Conflict(at)) => {
                    let has_advanced = fates.len() > settled || attempted.is_some_and(|before| before < at);
                    (conflicts, attempted) = (if has_advanced { 0 } else { conflicts + 1 }, Some(at));
                    // A client that deletes what this run has written has the last word.
                    if fates.values().any(|fate| *fate == Fate::Written) {
                        revive = Revive::Nothing;
                    }
                    let look_up = || cluster::states(&target.cluster, target.bucket, vec![history.key.clone()]);
                    state = target.retry(look_up).await?.swap_remove(0);
                    continue;
                }
            }
            self.record(&history, (&plan, &state), &fates);
            return Ok(());
        }
    }

    /// Writes the rows from an index on, each on top of the one before.
    async fn write(
        &self,
        History { key, versions: rows }: &History,
        (plan, state): (&Plan<'_>, &RevivableKey),
        from: usize,
        fates: &mut Fates,
    ) -> Result<(), Halt> {
        let is_plain = self.destination.is_plain();
        let mut top = state.versions.first().map(|current| Top {
            order: Some(current.order.clone()),
            etag: (!current.marker).then(|| current.etag.clone()),
            is_imported: current.source_version_id.is_some(),
        });
        for (at, row) in rows.iter().enumerate().skip(from) {
            let held = plan.held[at];
            let current = top.as_ref().and_then(|top| top.etag.as_deref());
            // S3 has no condition for a delete marker that hides no object.
            let needs_no_marker = current.is_none() && (is_plain || held != Held::Nothing && top.is_some());
            if fates.contains_key(&at) || row.marker && needs_no_marker {
                continue;
            }
            let revives = state.removed_until_ms.is_some() || top.as_ref().is_some_and(|top| !top.is_imported);
            if revives && !is_plain && !self.destination.allows_revivals {
                return Err(Halt::Leave(Reason::ClusterVersion));
            }
            let marker = NewVersion {
                source_version_id: plan::copy_name(row, held, top.is_none()),
                modified_ms: row.modified_ms(),
                follows: top.as_ref().and_then(|top| top.order.clone()),
                source: Some(self.source_name.clone()),
                ..NewVersion::default()
            };
            let halt = |error| Halt::of(error, at, (key, row), is_plain);
            let (order, fate) = match self
                .copy(key, row, RevivingVersion::new(marker.clone(), revives), current)
                .await
                .map_err(halt)?
            {
                Ok(order) => (order, Fate::Written),
                Err(reason) if needs_no_marker || !self.destination.is_versioned => {
                    fates.insert(at, Fate::Skipped(reason));
                    continue;
                }
                // A delete marker takes its place, so that an older version does not pass for the current one.
                Err(reason) => {
                    let stand_in = NewVersion { source_version_id: Some(plan::stand_in_name(row)), ..marker };
                    let stand_in = RevivingVersion::new(stand_in, revives);
                    (self.transfer.marker(key, stand_in, current).await.map_err(halt)?, Fate::Skipped(reason))
                }
            };
            if order.is_none() && !is_plain {
                return Err(Halt::Conflict(at));
            }
            let etag = (!row.marker && fate == Fate::Written).then(|| plan::plain_etag(row));
            top = Some(Top { order, etag, is_imported: true });
            fates.insert(at, fate);
        }
        Ok(())
    }

    /// Writes a row. Returns the order key of the write if the response has it, or the reason why the body cannot be read.
    async fn copy(
        &self,
        key: &str,
        row: &ObjectRow,
        mut version: RevivingVersion,
        current: Option<&str>,
    ) -> Result<Result<Option<String>, Reason>, RestoreError> {
        if row.marker {
            return Ok(Ok(self.transfer.marker(key, version, current).await?));
        }
        if row.attributes.customer_key.is_some() {
            return Ok(Err(Reason::CustomerKey));
        }
        let attributes = headers::tags_and_locks(row, self.destination.locks);
        (version.version.etag, version.version.attributes) = (Some(row.etag()), attributes);
        let may_skip = self.destination.options.without_bodies;
        match Box::pin(self.transfer.version(key, row, &version, current)).await {
            Err(RestoreError::Backup(RepositoryError::Damaged(_))) if may_skip => Ok(Err(Reason::Damaged)),
            Err(RestoreError::Kms(error)) if may_skip => Ok(Err(Reason::KmsKey(error.to_string()))),
            written => written.map(Ok),
        }
    }

    /// Counts every row of a key once.
    fn record(&self, history: &History, (plan, state): (&Plan<'_>, &RevivableKey), fates: &Fates) {
        let (mut outcome, observer) = (self.outcome.borrow_mut(), self.target.observer);
        let is_plain = self.destination.is_plain();
        let is_unknown =
            |version: &&_| !plan.held.iter().any(|held| matches!(held, Held::Version(known) if known == version));
        let covered = state.versions.iter().find(|version| !version.marker).filter(is_unknown);
        if let Some(covered) = covered.filter(|_| fates.values().any(|fate| matches!(fate, Fate::Written))) {
            let (key, version) = (&history.key, &covered.version_id);
            observer.remark(&format!("{key:?} now has the backup's contents; its deleted version {version} is not in the backup, and stays below"));
        }
        for (at, row) in history.versions.iter().enumerate() {
            let is_covered_newest = at + 1 == history.versions.len() && plan.position != Some(at);
            let hides_nothing = row.marker && (is_plain || at == 0 || history.versions[at - 1].marker);
            let reason = match (fates.get(&at), plan.held[at], &plan.action) {
                (Some(Fate::Written), ..) => {
                    outcome.delete_markers += u64::from(row.marker);
                    outcome.versions += u64::from(!row.marker);
                    outcome.bytes += row.len;
                    continue;
                }
                (Some(Fate::Skipped(reason)), ..) => Some(reason.clone()),
                (None, Held::StandIn, _) if row.attributes.customer_key.is_some() => Some(Reason::CustomerKey),
                (None, Held::StandIn, _) => Some(Reason::Damaged),
                (None, Held::Nothing, Action::Leave(reason)) => Some(reason.clone()),
                (None, Held::Nothing, _) if hides_nothing => Some(Reason::HidesNothing),
                (None, Held::Nothing, _) if is_plain && row.attributes.customer_key.is_some() => {
                    Some(Reason::CustomerKey)
                }
                (None, Held::Nothing, _) => Some(if state.truncated { Reason::Unchecked } else { Reason::Exists }),
                (None, Held::Version(_), Action::Leave(reason)) if is_covered_newest => Some(reason.clone()),
                (None, Held::Version(version), _) => {
                    let is_kept = !self.destination.locks.are_kept || headers::has_locks_of(row, &version.attributes);
                    (!is_kept).then_some(Reason::Unlocked)
                }
            };
            observer.advance(row.len);
            match reason {
                None => outcome.present += 1,
                Some(reason) => {
                    let message = match state.versions.first().filter(|_| reason == Reason::Unfinished) {
                        Some(current) => {
                            let place = (self.target.bucket, history.key.as_str());
                            format!("{reason}; {}", remedy::of(self.destination.origin(), place, current))
                        }
                        None => reason.to_string(),
                    };
                    observer.remark(&format!("skipped {:?} (version {}): {message}", history.key, row.version_text()));
                    outcome.skip(&history.key, row.version_text(), &reason, message);
                }
            }
        }
    }
}

impl Halt {
    /// Classifies the error of writing the row with the index `at`.
    fn of(error: RestoreError, at: usize, (key, row): (&str, &ObjectRow), is_plain: bool) -> Self {
        match &error {
            // An import or another restore may have aborted the upload. A plain run makes no second plan.
            RestoreError::Cluster(Error::Refused(refused)) if refused.code == "NoSuchUpload" => {
                if is_plain {
                    Self::Failed(error)
                } else {
                    Self::Conflict(at)
                }
            }
            RestoreError::Cluster(Error::Refused(refused)) if refused.status == 412 || refused.code == "NoSuchKey" => {
                Self::Conflict(at)
            }
            RestoreError::Cluster(Error::Refused(refused)) if refused.status != 400 => Self::Failed(error),
            RestoreError::Cluster(Error::Refused(_) | Error::Malformed(_)) => {
                Self::Leave(Reason::Refused(error.to_string()))
            }
            RestoreError::Backup(RepositoryError::Damaged(_)) => {
                Self::Failed(RestoreError::Damaged { key: key.to_owned(), version: row.version_text() })
            }
            _ => Self::Failed(error),
        }
    }
}

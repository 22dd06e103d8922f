//! Writes the versions of one key in their order, after those that the target already has.

use std::cell::RefCell;
use std::fmt;

use catalog::rows::ObjectRow;
use recovery::repository::{History, RepositoryError};
use serde::Serialize;

use super::destination::Destination;
use super::listing::Present;
use super::locks;
use super::transfer::{Transfer, TransferError};
use crate::console::Console;
use crate::exit::{Exit, Failure};

/// Skipped versions that the JSON document names. The text names all.
const NAMED_MAX: usize = 100_000;

/// What a run has done.
#[derive(Default, Serialize)]
pub(super) struct Outcome {
    /// Versions that this run wrote, and their bytes.
    pub(super) versions: u64,
    pub(super) bytes: u64,
    pub(super) delete_markers: u64,
    /// Written versions that lost their checksum.
    pub(super) without_checksum: u64,
    /// Versions and delete markers that the target had already.
    pub(super) present: u64,
    /// Versions and delete markers that were not restored.
    pub(super) skipped: u64,
    /// Those among them with [`Reason::Exists`].
    pub(super) skipped_existing: u64,
    /// Those among them with [`Reason::HidesNothing`].
    pub(super) skipped_markers: u64,
    skipped_versions: Vec<Skipped>,
}

#[derive(Serialize)]
struct Skipped {
    key: String,
    /// Its ID in the backup.
    version: String,
    reason: &'static str,
    message: String,
}

/// Why a version was not restored.
pub(super) enum Reason {
    CustomerKey,
    KmsKey(String),
    Damaged,
    Exists,
    /// A delete marker with no version directly below it, which cannot be written conditionally.
    HidesNothing,
    Refused(String),
    /// The target's current version is an older one of the backup, which a restore may have written.
    Unfinished,
    /// The target has the version with a weaker lock, or none.
    Unlocked,
}

impl Reason {
    fn code(&self) -> &'static str {
        match self {
            Self::CustomerKey => "customer_key",
            Self::KmsKey(_) => "kms_key",
            Self::Damaged => "damaged",
            Self::Exists => "exists",
            Self::HidesNothing => "hides_nothing",
            Self::Refused(_) => "refused",
            Self::Unfinished => "unfinished",
            Self::Unlocked => "unlocked",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CustomerKey => f.write_str("it is encrypted with a customer's key"),
            Self::KmsKey(error) => f.write_str(error),
            Self::Damaged => f.write_str("its body is missing or damaged in the repository"),
            Self::Exists => f.write_str("the key has other contents in the target"),
            Self::HidesNothing => {
                f.write_str("this delete marker hides nothing, and could cover another client's write")
            }
            Self::Refused(error) => write!(f, "this or an older version of the key was refused: {error}"),
            Self::Unfinished => f.write_str(
                "an older version of the backup is current in the target; if an interrupted run wrote it, restore the \
                 key into a new bucket and copy it from there",
            ),
            Self::Unlocked => f.write_str(
                "the target has this version without its retention or legal hold; set them, or restore into a new bucket",
            ),
        }
    }
}

pub(super) struct Replay<'a> {
    transfer: &'a Transfer<'a>,
    destination: &'a Destination,
    without_bodies: bool,
    console: Console,
    outcome: RefCell<Outcome>,
}

impl<'a> Replay<'a> {
    pub(super) fn new(
        transfer: &'a Transfer<'a>,
        destination: &'a Destination,
        without_bodies: bool,
        console: Console,
    ) -> Self {
        Self { transfer, destination, without_bodies, console, outcome: RefCell::default() }
    }

    pub(super) fn into_outcome(self) -> Outcome {
        Outcome { without_checksum: self.transfer.without_checksum.get(), ..self.outcome.into_inner() }
    }

    /// Restores a key, of which the target holds `present`.
    pub(super) async fn key(&self, history: History, present: Vec<Present>) -> Result<(), Failure> {
        let history = self.without_left_out(history, &present);
        let History { key, versions } = &history;
        let Some(restored) = self.already_restored(versions, &present) else {
            self.skip(key, versions, &Reason::Exists);
            return Ok(());
        };
        for (row, present) in versions.iter().zip(restored) {
            self.count_present(key, row, present).await?;
        }
        let mut current = present.last().and_then(|version| version.etag.clone());
        // A user may have removed the newer versions or markers, so nothing is written above an object in a bucket in use.
        let rest = &versions[restored.len()..];
        let is_written = |row: &ObjectRow| self.destination.is_own || row.attributes.customer_key.is_none();
        if self.destination.is_in_use && current.is_some() && rest.iter().any(is_written) {
            let is_original =
                |(row, present): (&ObjectRow, &Present)| row.version_id().map(|id| id.to_hex()) == present.id;
            let reason =
                if versions.iter().zip(restored).all(is_original) { Reason::Exists } else { Reason::Unfinished };
            self.skip(key, rest, &reason);
            return Ok(());
        }
        for (at, row) in versions.iter().enumerate().skip(restored.len()) {
            let reason = match self.write(key, row, current.as_deref()).await {
                Ok(etag) => {
                    current = etag;
                    continue;
                }
                Err(TransferError::Cluster(error)) => match &error {
                    client::Error::Refused(refused) if refused.status == 412 || refused.code == "NoSuchKey" => {
                        Reason::Exists
                    }
                    client::Error::Refused(refused) if refused.status == 400 => Reason::Refused(error.to_string()),
                    client::Error::Malformed(_) => Reason::Refused(error.to_string()),
                    _ => return Err(self.transfer.target.remote.failure(&error)),
                },
                Err(TransferError::Backup(RepositoryError::Damaged(_))) => {
                    let sentence = format!(
                        "the body of {key:?} (version {}) is missing or damaged in the repository; --without-bodies continues without it",
                        row.version_text()
                    );
                    return Err(Failure::new(Exit::Unverified, sentence));
                }
                Err(TransferError::Backup(error)) => return Err(Failure::from(&error)),
                Err(TransferError::Kms(error)) => return Err(super::kms_keys::unusable(&error)),
                Err(TransferError::Other(failure)) => return Err(failure),
            };
            self.skip(key, &versions[at..], &reason);
            break;
        }
        Ok(())
    }

    /// Counts a version that the target has already, or reports what it lacks there.
    async fn count_present(&self, key: &str, row: &ObjectRow, present: &Present) -> Result<(), Failure> {
        if present.etag.is_none() && !row.marker {
            let reason = if row.attributes.customer_key.is_some() { Reason::CustomerKey } else { Reason::Damaged };
            self.skip(key, std::slice::from_ref(row), &reason);
        } else if self.destination.keeps_locks && !locks::are_kept(self.transfer.target, key, row, present).await? {
            self.skip(key, std::slice::from_ref(row), &Reason::Unlocked);
        } else {
            self.outcome.borrow_mut().present += 1;
            self.transfer.advance(row.len);
        }
        Ok(())
    }

    /// Removes and reports what an earlier merge has left out, if the target's versions match the history only without it.
    fn without_left_out(&self, mut history: History, present: &[Present]) -> History {
        if self.destination.is_own || self.already_restored(&history.versions, present).is_some() {
            return history;
        }
        let (mut kept, mut left_out) = (Vec::<ObjectRow>::new(), Vec::new());
        for row in &history.versions {
            if row.marker && kept.last().is_none_or(|below| below.marker) {
                left_out.push((row, Reason::HidesNothing));
            } else if row.attributes.customer_key.is_some() {
                left_out.push((row, Reason::CustomerKey));
            } else {
                kept.push(row.clone());
            }
        }
        if self.already_restored(&kept, present).is_some() {
            for (row, reason) in left_out {
                self.skip(&history.key, std::slice::from_ref(row), &reason);
            }
            history.versions = kept;
        }
        history
    }

    /// The target's versions that stand for the first of `versions`. `None` if the key has another history there.
    fn already_restored<'p>(&self, versions: &[ObjectRow], present: &'p [Present]) -> Option<&'p [Present]> {
        let may_be_damaged = self.without_bodies && self.destination.is_own;
        let stands_for = |(present, row): (&Present, &ObjectRow)| match &present.etag {
            Some(etag) => !row.marker && etag.trim_matches('"') == row.etag(),
            None => row.marker || row.attributes.customer_key.is_some() || may_be_damaged,
        };
        // Delete markers below all data hide nothing, so the history may begin after them.
        let leading = present.iter().take_while(|version| version.etag.is_none()).count();
        let mut candidates = (0..=leading).map(|start| &present[start..]);
        candidates.find(|rest| rest.len() <= versions.len() && rest.iter().zip(versions).all(stands_for))
    }

    /// Writes a version or marker, and returns the key's ETag afterwards.
    async fn write(&self, key: &str, row: &ObjectRow, current: Option<&str>) -> Result<Option<String>, TransferError> {
        if row.marker && current.is_none() && !self.destination.is_own {
            self.skip(key, std::slice::from_ref(row), &Reason::HidesNothing);
            return Ok(None);
        }
        if row.marker {
            self.transfer.marker(key, current).await?;
            self.outcome.borrow_mut().delete_markers += 1;
            return Ok(None);
        }
        let reason = if row.attributes.customer_key.is_some() {
            Reason::CustomerKey
        } else {
            match Box::pin(self.transfer.version(key, row, current)).await {
                Ok(()) => {
                    let mut outcome = self.outcome.borrow_mut();
                    outcome.versions += 1;
                    outcome.bytes += row.len;
                    return Ok(Some(format!("\"{}\"", row.etag())));
                }
                Err(TransferError::Backup(RepositoryError::Damaged(_))) if self.without_bodies => Reason::Damaged,
                Err(TransferError::Kms(error)) if self.without_bodies => Reason::KmsKey(error.to_string()),
                Err(error) => return Err(error),
            }
        };
        if !self.destination.is_own {
            // A delete marker in its place could hide a version that clients use.
            self.skip(key, std::slice::from_ref(row), &reason);
            return Ok(current.map(str::to_owned));
        }
        // A delete marker takes its place, so that an older version does not pass for the current one.
        if self.destination.is_versioned {
            self.transfer.marker(key, current).await?;
        }
        self.skip(key, std::slice::from_ref(row), &reason);
        Ok(None)
    }

    fn skip(&self, key: &str, versions: &[ObjectRow], reason: &Reason) {
        let mut outcome = self.outcome.borrow_mut();
        for row in versions {
            let version = row.version_text();
            self.transfer
                .progress
                .borrow()
                .above(|| self.console.remark(&format!("skipped {key:?} (version {version}): {reason}")));
            self.transfer.advance(row.len);
            outcome.skipped += 1;
            outcome.skipped_existing += u64::from(matches!(reason, Reason::Exists));
            outcome.skipped_markers += u64::from(matches!(reason, Reason::HidesNothing));
            if outcome.skipped_versions.len() < NAMED_MAX {
                let skipped =
                    Skipped { key: key.to_owned(), version, reason: reason.code(), message: reason.to_string() };
                outcome.skipped_versions.push(skipped);
            }
        }
    }
}

//! Looking for what is due. Nothing depends on it being right: what it finds is judged again when it is executed.

use types::attributes::Attributes;
use types::command::DeleteItem;
use types::lifecycle::{Expired, Lifecycle, LifecycleRule};
use types::limits::{LIFECYCLE_KEEP_MAX, LIST_PAGE_MAX};
use types::state::{ReadError, StateRead};
use types::{OrderKey, Timestamp};

use super::rules::{Stage, expiry, subject, upload_expiry};
use crate::lock::Removal;
use crate::query::{self, ListUploads, ListVersions, VersionEntry, VersionMarker, list_stored_versions, list_uploads};

/// Where a look through a bucket ended. It is valid only for the same rules. The number is that of the prefixes that are done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Place {
    /// Among the versions.
    Versions(usize, Box<Walk>),
    /// Among the uploads, behind this one.
    Uploads(usize, Option<(String, Option<OrderKey>)>),
}

impl Default for Place {
    fn default() -> Self {
        Self::Versions(0, Box::default())
    }
}

/// What a look found.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Look {
    /// Versions to remove, as a command names them.
    pub items: Vec<DeleteItem>,
    /// Uploads to drop: key and id.
    pub uploads: Vec<(String, OrderKey)>,
    /// The versions and uploads that were looked at. A prefix without any counts as one.
    pub visited: usize,
    /// Where to go on; `None` at the end of the bucket.
    pub next: Option<Place>,
}

/// Looks at a page of a bucket, for what its rules say is due. Reads only the keys under the prefixes of enabled rules.
pub fn look(
    state: &dyn StateRead,
    bucket: &str,
    lifecycle: &Lifecycle,
    place: Place,
    now: Timestamp,
) -> Result<Look, ReadError> {
    match place {
        Place::Versions(done, walk) => {
            let found = versions(state, bucket, lifecycle, (done, *walk), now)?;
            Ok(Look { items: settled(state, bucket, found.items)?, ..found })
        }
        Place::Uploads(done, after) => uploads(state, bucket, lifecycle, (done, after), now),
    }
}

/// Leaves out the keys that a rollback or a fork has not reached yet. Their removal would be refused.
fn settled(state: &dyn StateRead, bucket: &str, items: Vec<DeleteItem>) -> Result<Vec<DeleteItem>, ReadError> {
    let row = query::bucket(state, bucket)?;
    let Some(base) = row.as_ref().and_then(|row| row.base()) else { return Ok(items) };
    let mut settled = Vec::with_capacity(items.len());
    for item in items {
        if query::is_marked(state, bucket, &item.key, base)? {
            settled.push(item);
        }
    }
    Ok(settled)
}

fn versions(
    state: &dyn StateRead,
    bucket: &str,
    lifecycle: &Lifecycle,
    (done, mut walk): (usize, Walk),
    now: Timestamp,
) -> Result<Look, ReadError> {
    let prefixes = prefixes(lifecycle, |rule| rule.expiration.is_some() || rule.noncurrent.is_some());
    let mut look = Look::default();
    for (number, prefix) in prefixes.into_iter().enumerate().skip(done) {
        if look.visited >= LIST_PAGE_MAX {
            return Ok(Look { next: Some(Place::Versions(number, Box::default())), ..look });
        }
        let after = walk.after.take();
        let list = ListVersions {
            bucket,
            prefix,
            delimiter: "",
            key_after: after.as_ref().map(|after| after.key.as_str()),
            version_after: after.as_ref().and_then(|after| after.version),
            max: LIST_PAGE_MAX - look.visited,
        };
        let page = list_stored_versions(state, &list)?;
        look.visited += page.versions.len().max(1);
        for entry in &page.versions {
            walk.visit(lifecycle, entry, now, &mut look.items);
        }
        if page.next.is_some() {
            walk.after = page.next;
            return Ok(Look { next: Some(Place::Versions(number, Box::new(walk))), ..look });
        }
        look.items.extend(core::mem::take(&mut walk).top);
    }
    Ok(Look { next: Some(Place::Uploads(0, None)), ..look })
}

fn uploads(
    state: &dyn StateRead,
    bucket: &str,
    lifecycle: &Lifecycle,
    (done, mut after): (usize, Option<(String, Option<OrderKey>)>),
    now: Timestamp,
) -> Result<Look, ReadError> {
    let mut look = Look::default();
    for (number, prefix) in prefixes(lifecycle, |rule| rule.abort_days.is_some()).into_iter().enumerate().skip(done) {
        if look.visited >= LIST_PAGE_MAX {
            return Ok(Look { next: Some(Place::Uploads(number, None)), ..look });
        }
        let after = after.take();
        let list = ListUploads {
            bucket,
            prefix,
            delimiter: "",
            key_after: after.as_ref().map(|(key, _)| key.as_str()),
            upload_after: after.as_ref().and_then(|(_, upload)| *upload),
            max: LIST_PAGE_MAX - look.visited,
        };
        let page = list_uploads(state, &list)?;
        look.visited += page.uploads.len().max(1);
        for entry in page.uploads {
            let expiry = upload_expiry(lifecycle, &entry.key, entry.upload.timestamp);
            if expiry.is_some_and(|expiry| expiry.is_due(now)) {
                look.uploads.push((entry.key, entry.upload));
            }
        }
        if page.next.is_some() {
            return Ok(Look { next: Some(Place::Uploads(number, page.next)), ..look });
        }
    }
    Ok(look)
}

/// The prefixes of the enabled rules that act so, in order, without those that lie under another.
fn prefixes(lifecycle: &Lifecycle, acts: impl Fn(&LifecycleRule) -> bool) -> Vec<&str> {
    let rules = lifecycle.rules.iter().filter(|rule| rule.enabled && acts(rule));
    let mut prefixes: Vec<&str> = rules.map(|rule| rule.filter.prefix.as_deref().unwrap_or_default()).collect();
    prefixes.sort_unstable();
    prefixes.dedup_by(|longer, kept| longer.starts_with(*kept));
    prefixes
}

/// A way down the versions of a key, newest first, with what is known of those above.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Walk {
    /// Where the page before ended.
    after: Option<VersionMarker>,
    key: String,
    /// The last version that stays.
    next_newer: Option<OrderKey>,
    /// When that version was written.
    replaced: Timestamp,
    /// The newest noncurrent versions that stay and are no delete markers: as many as a rule can ask for.
    newer: Vec<OrderKey>,
    /// The removal of the current version. It comes last: by that version it is told when those below were replaced.
    top: Option<DeleteItem>,
}

impl Walk {
    fn visit(&mut self, lifecycle: &Lifecycle, entry: &VersionEntry, now: Timestamp, items: &mut Vec<DeleteItem>) {
        if entry.is_latest || entry.key != self.key {
            items.extend(self.top.take());
            *self = Self { key: entry.key.clone(), ..Self::default() };
        }
        // A delete marker goes by its name, and only if nothing is below it.
        self.top = self.top.take().filter(|item| item.version.is_none());
        let row = &entry.row;
        let written = row.modified();
        let stage = match (entry.is_latest, self.next_newer) {
            (true, _) if row.marker => Stage::LoneMarker { written },
            (true, _) => Stage::Current { written },
            (false, Some(above)) => {
                // A restored version can be older than the one below it, which it replaced only when it was written here.
                let replaced = if self.replaced < written { above.timestamp.max(written) } else { self.replaced };
                Stage::Noncurrent { replaced, newer: self.newer.len(), marker: row.marker }
            }
            // It was the current one when the page before was read, or what was above it is gone. Next time.
            (false, None) => return,
        };
        let found = expiry(lifecycle, &subject(&entry.key, row, stage)).filter(|expiry| expiry.is_due(now));
        let item = |version, newer| DeleteItem {
            key: entry.key.clone(),
            version,
            expired: Some(Expired { newer }),
            ..DeleteItem::default()
        };
        match (found, stage) {
            (None, _) => {}
            (Some(_), Stage::Current { .. }) => self.top = Some(item(None, Vec::new())),
            (Some(_), Stage::LoneMarker { .. }) => self.top = Some(item(Some(row.selector()), Vec::new())),
            (Some(expiry), Stage::Noncurrent { .. }) if is_free(&row.attributes, now) => {
                items.push(item(Some(row.selector()), self.evidence(expiry.rule)));
                return;
            }
            (Some(_), Stage::Noncurrent { .. }) => {}
        }
        (self.next_newer, self.replaced) = (Some(row.order), written);
        let keep_max = usize::try_from(LIFECYCLE_KEEP_MAX).unwrap_or(usize::MAX);
        if !entry.is_latest && !row.marker && self.newer.len() < keep_max {
            self.newer.push(row.order);
        }
    }

    /// What shows that a version below was replaced, and that enough newer ones are there: all of them stay.
    fn evidence(&self, rule: &LifecycleRule) -> Vec<OrderKey> {
        let keep = rule.noncurrent.and_then(|noncurrent| noncurrent.keep).unwrap_or(0);
        let mut newer: Vec<OrderKey> =
            self.newer.iter().take(usize::try_from(keep).unwrap_or(usize::MAX)).copied().collect();
        if newer.last() != self.next_newer.as_ref() {
            newer.extend(self.next_newer);
        }
        newer
    }
}

fn is_free(attributes: &Attributes, now: Timestamp) -> bool {
    Removal { now, bypass: false }.check(attributes).is_ok()
}

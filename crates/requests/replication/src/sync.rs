//! Makes the copy of one key equal to the key's present state, as far as the rules and the authority allow.

use std::ops::RangeInclusive;
use std::sync::Arc;

use catalog::rows::{ObjectRow, Restored};
use node::CachedObject;
use types::OrderKey;
use types::command::Versioning;
use types::replication::Authority;

use crate::compare::{self, Difference, Evidence};
use crate::failure::{Failure, Kind};
use crate::source::{Source, Wanted, superseded};
use crate::store::{Head, Remote, Store};
use crate::upload;

/// After a client's write, an object up to this length is sent again sooner than it is downloaded and compared.
const RESENT_LEN_MAX: u64 = 1 << 20;
pub(crate) const CHANGED_KEY: &str = "the store would change this key, and write another object";
const NEWER: &str = "the copy's object is newer than the source's";
const ONLY_THERE: &str = "only the copy has it";
const LOST: &str = "only the copy has it, and it was written after the restored state";
const ROLLED_BACK: &str = "the source's object was restored from history, and the copy's may be a later version";
const IMPORTED: &str = "it was imported from the copy's bucket, and has changed there since";

/// A bucket and its copy.
pub(crate) struct Link {
    pub(crate) source: Arc<Source>,
    pub(crate) remote: Remote,
    /// What all keys of the rules begin with.
    pub(crate) prefix: String,
}

/// Why a key is looked at.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Cause {
    pub(crate) authority: Authority,
    /// The version that was written.
    pub(crate) written: Option<OrderKey>,
    /// The copy cannot have that version, so asking for it would be wasted.
    pub(crate) is_new: bool,
    /// The tags of the same bytes may be replaced, whatever the authority.
    pub(crate) sets_tags: bool,
    /// No client has asked for other bytes: it is an expiry, an import or a change of tags. That must not release a held key.
    pub(crate) is_indirect: bool,
    /// It is part of a comparison, or repeats a problem.
    pub(crate) is_search: bool,
    /// The key is listed as held when the job begins.
    pub(crate) is_held: bool,
    /// The copy's object is held, or may yet turn out to be.
    pub(crate) may_be_held: bool,
}

impl Cause {
    pub(crate) fn of(authority: Authority) -> Self {
        Self {
            authority,
            written: None,
            is_new: false,
            sets_tags: false,
            is_indirect: false,
            is_search: false,
            is_held: false,
            may_be_held: false,
        }
    }

    pub(crate) fn of_search(authority: Authority) -> Self {
        Self { is_search: true, ..Self::of(authority) }
    }

    /// One look that stands for both. An indirect change adds no authority to a look that may still hold the key.
    pub(crate) fn merge(self, later: Self) -> Self {
        let is_direct = |cause: Self| !cause.is_indirect && cause.authority > Authority::Careful;
        Self {
            authority: if later.is_indirect { self.authority } else { self.authority.max(later.authority) },
            written: self.written.max(later.written),
            is_new: false,
            sets_tags: self.sets_tags || later.sets_tags,
            is_indirect: (self.is_indirect || later.is_indirect) && !is_direct(self) && !is_direct(later),
            is_search: self.is_search || later.is_search,
            is_held: false,
            may_be_held: self.may_be_held || later.may_be_held,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Synced {
    /// Nothing had to be written.
    Unchanged,
    /// An object of this length was sent.
    Sent(u64),
    /// The object was deleted, or its tags were set.
    Changed,
    /// It differs, and is left alone for this reason.
    Held(&'static str),
}

impl Link {
    pub(crate) fn new(source: Source, store: Arc<Store>) -> Self {
        let source = Arc::new(source);
        let rules = source.rules.rules.iter().filter(|rule| rule.is_enabled && rule.target == source.pair.target.name);
        let prefix = rules.map(|rule| rule.prefix.as_str()).reduce(common_prefix).unwrap_or_default().to_owned();
        Self { remote: Remote::of(store, &source), source, prefix }
    }

    pub(crate) async fn sync(&self, key: &str, cause: Cause) -> Result<Synced, Failure> {
        let is_careful = cause.authority == Authority::Careful;
        let keeps_hold = is_careful && cause.is_held && (cause.is_indirect || cause.is_search);
        match self.source.wanted(key)? {
            // The rules demand nothing now, but the next change could destroy what is held.
            Wanted::Kept | Wanted::Unselected if keeps_hold && self.keeps_key(key, true).await? => {
                Ok(self.remote.head_surely(key).await?.map_or(Synced::Unchanged, |_| Synced::Held(ONLY_THERE)))
            }
            Wanted::Kept if is_careful && cause.is_search => self.look_for_loss(key).await,
            Wanted::Nothing | Wanted::Unselected | Wanted::Kept => Ok(Synced::Unchanged),
            Wanted::Object(object) => self.put(&object, cause).await,
            Wanted::Gone(marker) => self.delete(key, marker.as_deref().map(|marker| &marker.row), cause).await,
        }
    }

    pub(crate) async fn keeps_key(&self, key: &str, is_empty: bool) -> Result<bool, Failure> {
        self.remote.keeps_key(key, is_empty, &self.prefix).await
    }

    /// The copy's object under a key that the source has deleted, if a rule selects it. Only the copy still has its tags.
    pub(crate) async fn extra(&self, key: &str) -> Result<Option<Head>, Failure> {
        let selects = |tags: &[_]| self.source.rules.rule_for(&self.source.pair.target.name, key, tags).is_some();
        let copy = if self.keeps_key(key, true).await? { self.remote.head_surely(key).await? } else { None };
        let is_selected =
            copy.is_some() && (selects(&[]) || (self.remote.store.has_tags && selects(&self.remote.tags(key).await?)));
        Ok(copy.filter(|_| is_selected))
    }

    async fn put(&self, object: &CachedObject, cause: Cause) -> Result<Synced, Failure> {
        let (source, remote, row) = (&*self.source, &self.remote, &object.row);
        let is_pending = source.is_pending(object)?;
        if !self.keeps_key(&object.key, row.len == 0).await? {
            return Err(Failure::new(Kind::Refused, CHANGED_KEY));
        }
        let is_imported = row.attributes.imported.is_some();
        if cause.is_new && cause.written == Some(row.order) && !is_imported {
            return upload::send(source, remote, object).await.map(Synced::Sent);
        }
        let is_from_there = cause.authority < Authority::Forced && self.is_from_there(row).await?;
        let Some(copy) = remote.head(&object.key).await? else {
            return if is_from_there {
                Ok(Synced::Held(IMPORTED))
            } else {
                upload::send(source, remote, object).await.map(Synced::Sent)
            };
        };
        let is_spared = self.may_be_uncovered(row, cause)? || self.may_replace_last_copy(object, cause)?;
        let authority = if is_spared { Authority::Careful } else { cause.authority };
        let is_cheap =
            cause.written.is_some() && authority > Authority::Careful && !is_imported && row.len <= RESENT_LEN_MAX;
        let evidence = if is_cheap { Evidence::ETag } else { Evidence::ETagOrBytes };
        // The time of a restored version does not say how old its contents are.
        let obstacle = if authority == Authority::Careful && row.restored.is_some() {
            Some(ROLLED_BACK)
        } else {
            obstacle(authority, is_from_there, Some(row.modified_ms()), copy.modified_ms)
        };
        let has_same_bytes = match compare::has_same_bytes(source, remote, (object, &copy), evidence).await {
            // An archived object cannot be downloaded, but it can be replaced.
            Err(failure) if failure.kind == Kind::Refused && obstacle.is_none() => false,
            compared => compared?,
        };
        let difference = if !has_same_bytes {
            Some(Difference::Content)
        } else if is_from_there {
            None
        } else {
            compare::other_difference(remote, (object, &copy)).await?
        };
        let Some(difference) = difference else { return Ok(Synced::Unchanged) };
        match (difference, obstacle) {
            // Only the version that the rollback will store says whether the bucket has kept the copy's object.
            _ if is_pending => Err(superseded()),
            (Difference::Tags, obstacle)
                if obstacle.is_none() || cause.sets_tags || cause.authority > Authority::Careful =>
            {
                remote.put_tags(&object.key, &row.attributes.tags).await.map(|()| Synced::Changed)
            }
            (_, Some(reason)) => Ok(Synced::Held(reason)),
            (_, None) if authority < Authority::Forced && self.has_source_version(object).await? => {
                Ok(Synced::Held(IMPORTED))
            }
            (_, None) => upload::send(source, remote, object).await.map(Synced::Sent),
        }
    }

    /// Names an object that the rules leave in the copy, if a restore or a rescue has lost its write.
    async fn look_for_loss(&self, key: &str) -> Result<Synced, Failure> {
        let Some(lost) = self.lost_time()? else { return Ok(Synced::Unchanged) };
        let is_lost = self.extra(key).await?.is_some_and(|copy| copy.modified_ms.is_none_or(|ms| lost.contains(&ms)));
        Ok(if is_lost { Synced::Held(LOST) } else { Synced::Unchanged })
    }

    async fn delete(&self, key: &str, marker: Option<&ObjectRow>, cause: Cause) -> Result<Synced, Failure> {
        let Some(copy) = self.extra(key).await? else { return Ok(Synced::Unchanged) };
        let (mut authority, mut marked_ms, mut is_from_there) = (cause.authority, None, false);
        if let Some(marker) = marker {
            is_from_there = self.is_from_there(marker).await?;
            if authority == Authority::Normal && self.may_be_uncovered(marker, cause)? {
                (authority, marked_ms) = (Authority::Careful, Some(marker.modified_ms()));
            }
        }
        match obstacle(authority, is_from_there, marked_ms, copy.modified_ms) {
            Some(reason) => Ok(Synced::Held(reason)),
            None => self.remote.delete(key).await.map(|()| Synced::Changed),
        }
    }

    /// Whether a version may be current only because of a permanent deletion, which has an authority of its own.
    /// The ledger does not say whether a version was current when its tags were changed, so only a write rules that out.
    fn may_be_uncovered(&self, row: &ObjectRow, cause: Cause) -> Result<bool, Failure> {
        let Source { node, pair, .. } = &*self.source;
        Ok(cause.authority == Authority::Normal
            && match cause.written {
                Some(written) => written > row.order,
                None => {
                    !pair.basis.deletions
                        && node.bucket(&pair.bucket)?.is_some_and(|it| it.versioning != Versioning::Off)
                }
            })
    }

    /// Whether a restored version would replace an object that the bucket no longer has, not even in the undo snapshot.
    fn may_replace_last_copy(&self, object: &CachedObject, cause: Cause) -> Result<bool, Failure> {
        let Some(restored) = object.row.restored.filter(|_| cause.authority == Authority::Normal) else {
            return Ok(false);
        };
        Ok(cause.may_be_held || (restored == Restored::OverNothing && !self.source.passes_deletions(&object.key)?))
    }

    /// The times, as a store shows them, whose writes the last restore or rescue has lost.
    fn lost_time(&self) -> Result<Option<RangeInclusive<u64>>, Failure> {
        Ok(self
            .source
            .node
            .takeover()?
            .map(|row| row.takeover.last_entry.unix_ms().saturating_sub(999)..=row.at.unix_ms()))
    }

    /// Whether an import brought this version from the copy's bucket, and nobody has changed it here. An import keeps the name of
    /// a bucket.
    async fn is_from_there(&self, row: &ObjectRow) -> Result<bool, Failure> {
        let imported = row.attributes.imported.as_deref().filter(|imported| !imported.restored && !imported.changed);
        match imported.and_then(|imported| imported.source.as_deref()) {
            Some(name) if self.remote.bucket == self.source.pair.bucket => self.remote.is_named(name).await,
            _ => Ok(false),
        }
    }

    /// Whether the copy has an imported version under its former ID. That reveals the source of an import under another address.
    async fn has_source_version(&self, object: &CachedObject) -> Result<bool, Failure> {
        let is_candidate = object.row.attributes.imported.as_ref().is_some_and(|imported| !imported.changed)
            && self.remote.bucket == self.source.pair.bucket;
        match object.row.source_version().filter(|version| is_candidate && *version != "null") {
            Some(version) => Ok(self.remote.etag_of_version(&object.key, version).await? == Some(object.row.etag())),
            None => Ok(false),
        }
    }
}

/// Why an object of the copy must not be replaced or deleted. `source_ms` is the time of the version that would replace it.
fn obstacle(
    authority: Authority,
    is_from_there: bool,
    source_ms: Option<u64>,
    copy_ms: Option<u64>,
) -> Option<&'static str> {
    match (authority, source_ms) {
        (Authority::Forced, _) => None,
        _ if is_from_there => Some(IMPORTED),
        (Authority::Normal, _) => None,
        (Authority::Careful, None) => Some(ONLY_THERE),
        // The copy's time is rounded down to a second.
        (Authority::Careful, Some(source_ms)) => {
            copy_ms.is_none_or(|copy_ms| copy_ms + 1000 > source_ms).then_some(NEWER)
        }
    }
}

fn common_prefix<'a>(a: &'a str, b: &'a str) -> &'a str {
    let len = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
    &a[..a.floor_char_boundary(len)]
}

#[cfg(test)]
mod tests {
    use super::Authority::{Careful, Forced, Normal};
    use super::*;

    #[test]
    fn a_careful_comparison_destroys_only_what_is_surely_older() {
        assert_eq!(obstacle(Careful, false, Some(6000), Some(5000)), None);
        assert_eq!(obstacle(Careful, false, Some(5999), Some(5000)), Some(NEWER));
        assert_eq!(obstacle(Careful, false, Some(6000), None), Some(NEWER));
        assert_eq!(obstacle(Careful, false, None, Some(5000)), Some(ONLY_THERE));
        assert_eq!(obstacle(Normal, false, None, Some(5000)), None);
        assert_eq!(obstacle(Normal, true, Some(6000), Some(5000)), Some(IMPORTED));
        assert_eq!(obstacle(Forced, true, None, Some(5000)), None);
    }

    #[test]
    fn a_common_prefix_ends_between_characters() {
        assert_eq!([common_prefix("a/ä", "a/ö"), common_prefix("a/b", "a/"), common_prefix("", "a")], ["a/", "a/", ""]);
    }
}

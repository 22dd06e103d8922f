//! Object Lock in a copy that is about to be purged. A locked version may go only if the bucket still has it.

use core::ops::ControlFlow;

use minicbor::{Decode, Encode};
use types::attributes::Retention;
use types::groups::{Bookmark, Route, Value};
use types::state::{ReadError, StateRead};
use types::{OrderKey, Timestamp};

use super::kinds::{self, CURRENT, VERSION};
use crate::lock::{self, Removal};
use crate::query;
use crate::rows::{BucketRow, Holding, ObjectRow, Row, ShardState, key};

/// Rows that one page looks at.
const VISITS_MAX: usize = 500;

/// A version that Object Lock protects.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct LockedVersion {
    /// Its object's key.
    #[n(0)]
    pub key: String,
    #[n(1)]
    order: OrderKey,
    #[cbor(n(2), with = "minicbor::bytes")]
    digest: [u8; 32],
    #[n(3)]
    retention: Option<Retention>,
    #[n(4)]
    is_held: bool,
}

/// The keys of objects must not reach a log.
impl core::fmt::Debug for LockedVersion {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "locked version {:?}", self.order)
    }
}

/// Whether the root no longer sends a bucket to the group that stores this row.
#[must_use]
pub fn is_orphaned(row: &BucketRow) -> bool {
    matches!(row.shard_state(), ShardState::Orphaned | ShardState::Blocking)
}

/// Identifies the rows that a purge would delete: the bucket's creation, and the last change of its holding.
#[must_use]
pub fn purge_stamp(row: &BucketRow) -> (OrderKey, Timestamp) {
    (row.created, row.gate().map(|gate| gate.changed).unwrap_or_default())
}

/// A page of the locked versions that a purge would delete, and where the next page begins. With `bypass`, only a retention in
/// compliance mode counts.
pub fn locked_versions(
    state: &dyn StateRead,
    (bucket, row, held): (&str, &BucketRow, &Holding),
    at: &Bookmark,
    (now, bypass): (Timestamp, bool),
) -> Result<(Vec<LockedVersion>, Option<Bookmark>), ReadError> {
    let prefix = kinds::prefix(if at.stage == 0 { CURRENT } else { VERSION }, (bucket, row.created));
    let (mut found, mut visits) = (Vec::new(), 0);
    let mut next = (at.stage == 0).then(|| Bookmark { stage: 1, ..Bookmark::default() });
    let start = at.from.0.to_vec().max(prefix.clone());
    query::visit_range(state, (&start, &key::successor(&prefix)), |place, value| {
        visits += 1;
        if visits > VISITS_MAX {
            next = Some(Bookmark { from: Value(place.to_vec().into()), ..at.clone() });
            return Ok(ControlFlow::Break(()));
        }
        let key = kinds::object_of(place)?.unwrap_or_default();
        let ObjectRow { order, digest, mut attributes, .. } = ObjectRow::from_value(value)?;
        attributes.legal_hold.take_if(|_| bypass);
        let is_locked = Removal { now, bypass }.check(&attributes).is_err();
        if is_locked && (is_orphaned(row) || held.keeps(Route::hash(&key))) {
            let (retention, is_held) = (attributes.retention, attributes.legal_hold == Some(true));
            found.push(LockedVersion { key, order, digest, retention, is_held });
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((found, next))
}

/// In an owner: the key of the first version that it serves neither itself, nor as another version with the same bytes and as
/// strong a lock.
pub fn first_unmatched(
    state: &dyn StateRead,
    bucket: &str,
    versions: &[LockedVersion],
    now: Timestamp,
) -> Result<Option<String>, ReadError> {
    let row = query::bucket(state, bucket)?;
    for wanted in versions {
        let mut is_matched = false;
        if row.as_ref().is_some_and(|row| row.admits(Some(&wanted.key)).is_ok()) {
            query::visit_versions(state, bucket, &wanted.key, |own| {
                let is_as_locked = (!wanted.is_held || own.attributes.legal_hold == Some(true))
                    && lock::may_replace(wanted.retention, own.attributes.retention, false, now).is_ok();
                is_matched = own.digest == wanted.digest && (own.order == wanted.order || is_as_locked);
                if is_matched { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
        }
        if !is_matched {
            return Ok(Some(wanted.key.clone()));
        }
    }
    Ok(None)
}

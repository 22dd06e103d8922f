//! Vaults, placement rules, and the large bodies that the rules apply to.

use core::ops::ControlFlow;

use types::OrderKey;
use types::object::{Placement, PlacementId};
use types::state::{ReadError, StateRead};
use types::storage::Rule;

use super::scan;
use super::walk::{self, ObjectPlace};
use crate::rows::{BodyAt, PartRow, Row, RuleRow, StorageRow, key};

/// The external vaults and the default rule; empty if none was ever configured.
pub fn storage(state: &dyn StateRead) -> Result<StorageRow, ReadError> {
    Ok(scan::row(state, &key::storage())?.unwrap_or_default())
}

/// The rule of a bucket, unless it follows the default.
pub fn rule(state: &dyn StateRead, bucket: &str) -> Result<Option<Rule>, ReadError> {
    Ok(scan::row::<RuleRow>(state, &key::rule(bucket))?.map(|row| row.rule))
}

/// The buckets that have a rule of their own, in byte order.
pub fn rules(state: &dyn StateRead) -> Result<Vec<(String, Rule)>, ReadError> {
    Ok(scan::all::<RuleRow>(state, &key::all_rules())?.into_iter().map(|(bucket, row)| (bucket, row.rule)).collect())
}

/// The newest write that refers to a placement; `None` if nothing does.
pub fn newest_reference(state: &dyn StateRead, placement: PlacementId) -> Result<Option<OrderKey>, ReadError> {
    let mut newest = None;
    scan::visit_prefix(state, &key::references(placement), |place, _| {
        newest = Some(key::read_reference(place)?.1);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(newest)
}

/// The body that a row of the catalog refers to, if it is a reference.
#[must_use]
pub fn body_of_reference(place: &[u8]) -> Option<PlacementId> {
    place.strip_prefix(&key::all_references())?.first_chunk().copied().map(PlacementId)
}

/// An object version, or a multipart upload in progress, that refers to a body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BodyOwner {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// The write that made the version, or began the upload.
    pub order: OrderKey,
    /// It is the version `null`.
    pub is_null: bool,
    /// It is an upload in progress.
    pub is_upload: bool,
    /// Only the history of the bucket holds it.
    pub is_history: bool,
}

/// Visits every reference to a large body, with its owner. A body that copies share is visited once for each.
pub fn each_body(
    state: &dyn StateRead,
    mut visit: impl FnMut(&BodyOwner, Placement) -> ControlFlow<()>,
) -> Result<(), ReadError> {
    let mut flow = Ok(ControlFlow::Continue(()));
    walk::each_object(state, |place, row| {
        let ObjectPlace { bucket, key, is_history, .. } = place;
        let owner = BodyOwner { bucket, key, order: row.order, is_null: row.null, is_upload: false, is_history };
        flow = match row.body {
            BodyAt::Placed(placement) => Ok(visit(&owner, placement)),
            BodyAt::Parts(holder) => parts(state, holder, &owner, &mut visit),
            BodyAt::Nothing | BodyAt::Inline => Ok(ControlFlow::Continue(())),
        };
        *flow.as_ref().unwrap_or(&ControlFlow::Break(()))
    })?;
    if flow?.is_break() {
        return Ok(());
    }
    scan::visit_prefix(state, &key::all_uploads(), |place, _| {
        let (bucket, key, order) = key::read_upload(place)?;
        let owner = BodyOwner { bucket, key, order, is_null: false, is_upload: true, is_history: false };
        parts(state, order, &owner, &mut visit)
    })
}

fn parts(
    state: &dyn StateRead,
    holder: OrderKey,
    owner: &BodyOwner,
    visit: &mut impl FnMut(&BodyOwner, Placement) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, ReadError> {
    let mut flow = ControlFlow::Continue(());
    scan::visit_prefix(state, &key::parts(holder), |_, value| {
        if let BodyAt::Placed(placement) = PartRow::from_value(value)?.body {
            flow = visit(owner, placement);
        }
        Ok(flow)
    })?;
    Ok(flow)
}

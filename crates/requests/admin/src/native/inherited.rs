//! The ledger routes of a removed group, which its heir serves.

use api::groups::{GROUP_HEADER, GroupName};
use api::ledger::{Gap, RetiredGroup, WithLedger, WithRetired};
use http::{HeaderMap, StatusCode, Uri};
use ledger::policy::{Policy, WITNESSED, asking};
use node::{InheritedLedger, Node, WriteError};
use s3s::{Body, S3Error, S3Response, S3Result};
use s3wire::error;
use types::groups::Map;
use types::{GroupId, OrderKey};

use super::audit::{describe_page, log_query};
use super::receipt::order_key;
use super::{NativeRoutes, Route, asks_for_witnesses, json, no_such_route, not_in_ledger, proof, text, tile_response};
use crate::groups::name_of;

impl NativeRoutes {
    /// The removed group whose ledger a request asks for, by its header or its order key.
    pub(super) fn retired_group(&self, route: Route<'_>, headers: &HeaderMap) -> Option<GroupId> {
        if !route.is_ledger() && !matches!(route, Route::Policy | Route::Handover(_) | Route::Log) {
            return None;
        }
        let name = match (headers.get(GROUP_HEADER), route) {
            (Some(name), _) => name.to_str().ok()?.to_owned(),
            (None, Route::Proof(order) | Route::Place(order)) => OrderKey::from_hex(order)?.group()?.0.to_string(),
            _ => return None,
        };
        self.node.map().find_retired(&name).map(|ledger| ledger.group).filter(|group| *group != self.node.group_id())
    }

    pub(super) async fn read_inherited(&self, group: GroupId, uri: Uri) -> S3Result<S3Response<Body>> {
        let ledger = self.node.inherited_ledger(group).await.map_err(|error| proof(&error))?.ok_or_else(|| {
            let message = format!("The heir of group {group} lacks its ledger: it is behind, or was restored from a backup before the \
                 handover. Restore a later one, or give the ledger up with `entangle group remove {group} --discard-ledger`.");
            error::custom("NotInLedger", StatusCode::NOT_FOUND, message)
        })?;
        let node = self.node.clone();
        tokio::task::spawn_blocking(move || read(&node, group, &ledger, &uri)).await.map_err(S3Error::internal_error)?
    }
}

pub(super) fn with_retired<T>(map: &Map, response: T) -> WithRetired<T> {
    let retired = map.retired().map(|ledger| {
        RetiredGroup::new(GroupName { id: ledger.group.0, name: ledger.name.clone() }, name_of(map, ledger.heir))
    });
    WithRetired::new(response, retired.collect())
}

fn read(node: &Node, group: GroupId, ledger: &InheritedLedger, uri: &Uri) -> S3Result<S3Response<Body>> {
    // If the group had witnesses, they have cosigned its last checkpoint.
    let has_witnesses =
        || Policy::from_bytes(ledger.policy().as_bytes()).is_ok_and(|policy| asking(&policy, WITNESSED).is_some());
    if asks_for_witnesses(uri) && !has_witnesses() {
        return Err(error::write(&WriteError::NoWitnesses));
    }
    let failed = |error| proof(&error);
    match Route::of(uri.path()).ok_or_else(no_such_route)? {
        Route::Checkpoint => Ok(text(ledger.checkpoint())),
        Route::Policy => Ok(text(ledger.policy().into_bytes())),
        Route::Handover(epoch) => ledger.handover(epoch).map(text).ok_or_else(not_in_ledger),
        Route::Tile(path) => ledger.tile(path).map(tile_response).map_err(failed),
        Route::Proof(order) => {
            Ok(text(ledger.inclusion(order_key(order)?).map_err(failed)?.proof.to_string().into_bytes()))
        }
        Route::Place(order) => Ok(text(ledger.log_place(order_key(order)?).map_err(failed)?.to_text().into_bytes())),
        Route::Log => {
            let page = describe_page(ledger.search_log(&log_query(uri)?).map_err(failed)?);
            let gaps = catalog::query::inherited_gaps(&node.read(), group).map_err(|error| error::read(&error))?;
            json(StatusCode::OK, &WithLedger::new(page, gaps.into_iter().map(Gap::from).collect(), None))
        }
        _ => Err(no_such_route()),
    }
}

//! Ledger proofs. The receipt of an object version includes its side record. Proofs by order key reveal no bucket or key names.

use std::time::Duration;

use access::{Action, ObjectTags, Permission, RequestContext, denied, reads};
use http::StatusCode;
use node::WriteError;
use s3s::{Body, S3Response, S3Result, s3_error};
use s3wire::error;
use s3wire::outcome::version_selector;
use types::{GroupId, OrderKey};

use super::{NativeRoutes, decode, not_in_ledger, proof, text};

/// Time that a request waits for its entry to reach the ledger.
const SEAL_TIMEOUT: Duration = Duration::from_secs(10);

impl NativeRoutes {
    /// The inclusion proof of the entry at an order key. It reveals only commitments. With `witnessed`, waits until witnesses have
    /// cosigned the entry.
    pub(super) async fn proof(&self, order: &str, witnessed: bool) -> S3Result<S3Response<Body>> {
        let order = order_key(order)?;
        let node = &self.node;
        if witnessed && node.witnesses().is_empty() {
            return Err(error::write(&WriteError::NoWitnesses));
        }
        let waited = tokio::time::timeout(SEAL_TIMEOUT, async {
            if witnessed { node.included_witnessed(order).await } else { node.included(order).await }
        });
        if waited.await.is_err() {
            return Err(s3_error!(
                ServiceUnavailable,
                "The entry is not in the ledger yet, or no witness has seen it; try again."
            ));
        }
        let inclusion = node.inclusion(order).map_err(|error| proof(&error))?;
        Ok(text(inclusion.proof.to_string().into_bytes()))
    }

    /// `object` is the percent-encoded `bucket/key` from the path. A key that would make the path exceed S3's length limit can be
    /// passed as `?key=`.
    pub(super) async fn receipt(
        &self,
        context: &RequestContext,
        object: &str,
        query: Option<&str>,
    ) -> S3Result<S3Response<Body>> {
        let permission = &context.native_permission();
        let query: Vec<(String, String)> =
            form_urlencoded::parse(query.unwrap_or_default().as_bytes()).into_owned().collect();
        let parameter = |name: &str| query.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str());
        let (bucket, key) = object.split_once('/').unwrap_or((object, ""));
        let (bucket, path_key) = (decode(bucket)?, decode(key)?);
        let key = parameter("key").unwrap_or(&path_key);
        context.set_target(&bucket, Some(key));
        let order = match parameter("order") {
            Some(order) => {
                reads::expect_bucket(&self.node, &bucket).await?;
                self.authorizer.bound_staleness(context, &bucket, key).await?;
                let order = order_key(order)?;
                self.authorizer.authorize_entry(permission.to(Action::GetObjectVersion, &bucket, key), order).await?;
                order
            }
            None => self.order_of(permission, (&bucket, key), parameter("versionId")).await?,
        };
        if key.is_empty() {
            return Err(not_in_ledger());
        }
        self.receipt_file(order, Some((&bucket, key))).await
    }

    /// The receipt of the root's entry that names a group's first member. Its side record has only what the group's policy shows too,
    /// and the node's name and address.
    pub(super) async fn founding(&self, group: GroupId) -> S3Result<S3Response<Body>> {
        let rows = self.node.read_caught_up(None).await.map_err(|reason| error::write(&reason))?;
        let row = catalog::groups::group(&rows, group).map_err(|reason| error::read(&reason))?;
        drop(rows);
        let (order, _) = row.and_then(|row| row.founded).ok_or_else(not_in_ledger)?;
        self.receipt_file(order, None).await
    }

    /// The receipt file of an entry, with its side record. After a move, another group may have it.
    pub(super) async fn receipt_file(
        &self,
        order: OrderKey,
        names: Option<(&str, &str)>,
    ) -> S3Result<S3Response<Body>> {
        let file = self.node.receipt_file(order, names).await.map_err(|error| error::write(&error))?;
        let file = file.ok_or_else(|| {
            let message =
                "There is no such receipt. Its entry may be erased or lost, or its group removed with its ledger.";
            error::custom("NotInLedger", StatusCode::NOT_FOUND, message)
        })?;
        let mut response = text(file.into_bytes());
        response.status = Some(StatusCode::OK);
        Ok(response)
    }

    /// The order key of an object version.
    async fn order_of(
        &self,
        permission: &Permission,
        (bucket, key): (&str, &str),
        version: Option<&str>,
    ) -> S3Result<OrderKey> {
        let version =
            access::old_versions::resolve(&self.node, (bucket, key), None, version_selector(version)?).await?;
        reads::catch_up(&self.node, bucket, key).await?;
        // A receipt reveals as much as HeadObject, so it needs the same permission.
        let action = if version.is_some() { Action::GetObjectVersion } else { Action::GetObject };
        let found = self.node.object_row(bucket, key, version).map_err(|error| error::read(&error))?;
        let object_tags = found.clone().map_or(ObjectTags::Stored, ObjectTags::Of);
        let permission = Permission { object_tags, ..permission.to(action, bucket, key).of_version(version) };
        self.authorizer.authorize(&permission).await?;
        if let Some(object) = found {
            return Ok(object.row.order);
        }
        reads::expect_bucket(&self.node, bucket).await?;
        if !self.authorizer.may_learn_absence(&permission)? {
            return Err(denied());
        }
        Err(if version.is_some() { s3_error!(NoSuchVersion) } else { s3_error!(NoSuchKey) })
    }

    /// Proves which entry has an order key, or that none has.
    pub(super) async fn place(&self, order: &str) -> S3Result<S3Response<Body>> {
        let order = order_key(order)?;
        self.wait_for(order).await?;
        let place = self.node.log_place(order).map_err(|error| proof(&error))?;
        Ok(text(place.to_text().into_bytes()))
    }

    /// Waits until the ledger has passed an order key.
    pub(super) async fn wait_for(&self, order: OrderKey) -> S3Result<()> {
        let included = tokio::time::timeout(SEAL_TIMEOUT, self.node.included(order)).await;
        included.map_err(|_| s3_error!(ServiceUnavailable, "The ledger has not reached this order key yet; try again."))
    }
}

pub(super) fn order_key(text: &str) -> S3Result<OrderKey> {
    OrderKey::from_hex(text).ok_or_else(|| s3_error!(InvalidArgument, "An order key has 56 lower-case hex digits."))
}

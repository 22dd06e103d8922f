//! Proofs of the ledger: the receipt of an object version or of an earlier change of the object, with the side record; and without names the
//! proof of any entry, and of what stands at an order key.

use std::time::Duration;

use http::StatusCode;
use ledger::policy::Policy;
use ledger::receipt::{Proof, Receipt, ReceiptFile};
use ledger::side;
use node::WriteError;
use s3s::{Body, S3Error, S3Response, S3Result, s3_error};
use types::OrderKey;

use super::{NativeRoutes, decode, not_in_ledger, proof, text};
use crate::access::{Action, Claim};
use crate::context::RequestContext;
use crate::error;
use crate::s3::version_selector;

/// How long a receipt is waited for while its entry is not in the log yet.
const SEAL_TIMEOUT: Duration = Duration::from_secs(10);

impl NativeRoutes {
    /// The proof of the entry at an order key, which tells no more than the entries of the log do: commitments. `witnessed`: it is waited
    /// for until witnesses have cosigned it.
    pub(super) async fn proof(&self, order: &str, witnessed: bool) -> S3Result<S3Response<Body>> {
        let order = order_key(order)?;
        let node = &self.frontend.node;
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

    /// `object` is `bucket/key` as it stands in the path. A key that makes the path longer than S3's limit
    /// for keys can be given as `?key=` instead.
    pub(super) async fn receipt(
        &self,
        context: &RequestContext,
        object: &str,
        query: Option<&str>,
    ) -> S3Result<S3Response<Body>> {
        let claim = &Claim::native(context);
        let query: Vec<(String, String)> =
            form_urlencoded::parse(query.unwrap_or_default().as_bytes()).into_owned().collect();
        let parameter = |name: &str| query.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str());
        let (bucket, key) = object.split_once('/').unwrap_or((object, ""));
        let (bucket, path_key) = (decode(bucket)?, decode(key)?);
        let key = parameter("key").unwrap_or(&path_key);
        context.set_target(&bucket, Some(key));
        let order = match parameter("order") {
            Some(order) => {
                self.frontend.expect_bucket(&bucket).await?;
                self.frontend.bound_staleness(context, &bucket, key).await?;
                self.frontend.admit(&claim.to(Action::GetObjectVersion, &bucket, key)).await?;
                order_key(order)?
            }
            None => self.order_of(claim, (&bucket, key), parameter("versionId")).await?,
        };
        let node = &self.frontend.node;
        self.wait_for(order).await?;
        let inclusion = node.inclusion(order).map_err(|error| proof(&error))?;
        // An order key could be that of something else. Where the names are erased, nothing is left that could be told.
        let names = side::names(&inclusion.side).map_err(S3Error::internal_error)?;
        if key.is_empty() || inclusion.side.is_empty() || names.is_some_and(|names| names != (bucket.as_str(), key)) {
            return Err(not_in_ledger());
        }
        let side = node.side_record(&inclusion).map_err(|error| proof(&error))?;
        let mut receipt = Receipt::new(Proof::Included(inclusion.proof));
        receipt.side = Some(side);
        let policy = Policy::from_bytes(node.policy().as_bytes()).ok();
        let file = ReceiptFile { receipt, untrusted_policy: policy };
        let file = file.to_text().map_err(|error| {
            tracing::error!(%error, "a receipt could not be created");
            s3_error!(InternalError)
        })?;
        let mut answer = text(file.into_bytes());
        answer.status = Some(StatusCode::OK);
        Ok(answer)
    }

    /// Where the entry of an object version stands.
    async fn order_of(&self, claim: &Claim, (bucket, key): (&str, &str), version: Option<&str>) -> S3Result<OrderKey> {
        let version = version_selector(version)?;
        self.frontend.catch_up(bucket, key).await?;
        // It tells as much of an object as its head does.
        let action = if version.is_some() { Action::GetObjectVersion } else { Action::GetObject };
        self.frontend.admit(&claim.to(action, bucket, key).of_version(version)).await?;
        let found = self.frontend.node.object(bucket, key, version).map_err(|error| error::read(&error))?;
        if let Some(object) = found {
            return Ok(object.row.order);
        }
        self.frontend.expect_bucket(bucket).await?;
        Err(if version.is_some() { s3_error!(NoSuchVersion) } else { s3_error!(NoSuchKey) })
    }

    /// What stands at an order key, or that nothing does.
    pub(super) async fn place(&self, order: &str) -> S3Result<S3Response<Body>> {
        let order = order_key(order)?;
        self.wait_for(order).await?;
        let place = self.frontend.node.log_place(order).map_err(|error| proof(&error))?;
        Ok(text(place.to_text().into_bytes()))
    }

    /// Until the log is past an order key.
    async fn wait_for(&self, order: OrderKey) -> S3Result<()> {
        let included = tokio::time::timeout(SEAL_TIMEOUT, self.frontend.node.included(order)).await;
        included.map_err(|_| s3_error!(ServiceUnavailable, "The ledger has not reached this order key yet; try again."))
    }
}

fn order_key(text: &str) -> S3Result<OrderKey> {
    OrderKey::from_hex(text).ok_or_else(|| s3_error!(InvalidArgument, "An order key has 56 lower-case hex digits."))
}

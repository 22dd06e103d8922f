//! The consistency level of a read, which the header `x-entangle-read` selects.

use access::{RequestContext, reads};
use http::{HeaderMap, HeaderName};
use node::{Position, ReadView};
use s3s::{S3Result, s3_error};
use s3wire::error;
use s3wire::signature::Version;
use types::{GroupId, OrderKey};

use crate::shard_pages::sharded;
use crate::state::S3Api;

pub(crate) const READ_HEADER: HeaderName = HeaderName::from_static("x-entangle-read");

/// How current the state must be for a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Freshness {
    /// The state has every write that was acknowledged before the request.
    Linearizable,
    /// The local state, without waiting.
    Stale,
    /// The state has everything in the ledger up to this position.
    After(Position),
}

impl Freshness {
    fn of(headers: &HeaderMap) -> S3Result<Self> {
        let Some(value) = headers.get(READ_HEADER) else { return Ok(Self::Linearizable) };
        let wrong = || {
            s3_error!(
                InvalidArgument,
                "x-entangle-read must be linearizable, stale, or at= and the x-entangle-order of a write or a size of the ledger"
            )
        };
        match value.to_str().map_err(|_| wrong())? {
            "linearizable" => Ok(Self::Linearizable),
            "stale" => Ok(Self::Stale),
            text => {
                let position = text.strip_prefix("at=").ok_or_else(wrong)?;
                let size = || position.parse().ok().map(Position::Size);
                OrderKey::from_hex(position).map(Position::Order).or_else(size).map(Self::After).ok_or_else(wrong)
            }
        }
    }
}

impl S3Api {
    /// Waits until the local state is as fresh as the request demands, for a key or, if `key` is empty, for the bucket. Notes the age
    /// of the state for the response.
    pub(crate) async fn refresh(
        &self,
        context: &RequestContext,
        headers: &HeaderMap,
        bucket: &str,
        key: &str,
    ) -> S3Result<()> {
        let freshness = self.freshness(context, headers, bucket)?;
        if freshness == Freshness::Linearizable {
            return reads::catch_up(&self.node, bucket, key).await;
        }
        // A stale read is authorized by equally stale rules. Anonymous clients and presigned URLs must lose access as soon as a bucket
        // is closed, so they get no stale reads. SigV2 does not cover this header, so anyone on the network path could add it.
        let is_v4 = context.signer.as_ref().is_some_and(|signer| signer.version == Version::V4);
        if !context.summary.is_signed_by_key || !is_v4 {
            return Err(s3_error!(
                AccessDenied,
                "Access Denied: x-entangle-read needs a SigV4 signature in the Authorization header, unless it is linearizable"
            ));
        }
        if let Freshness::After(position) = freshness {
            Box::pin(self.node.reach(position, bucket, key)).await.map_err(|error| error::write(&error))?;
        }
        Box::pin(self.authorizer.bound_staleness(context, bucket, key)).await?;
        context.set_as_of(self.node.as_of(bucket, key));
        Ok(())
    }

    /// A position names one group's ledger. A linearizable read has all that a position in another ledger could ask for.
    fn freshness(&self, context: &RequestContext, headers: &HeaderMap, bucket: &str) -> S3Result<Freshness> {
        let is_sharded = || self.node.bucket(bucket).is_ok_and(|row| row.is_some_and(|row| sharded(&row).is_some()));
        match Freshness::of(headers)? {
            freshness if context.groups.is_none() => Ok(freshness),
            Freshness::After(Position::Order(order)) if order.group() != Some(GroupId::of(self.node.replica())) => {
                Ok(Freshness::Linearizable)
            }
            Freshness::After(Position::Size(_)) if is_sharded() => Err(s3_error!(
                InvalidArgument,
                "A sharded bucket has a ledger in each of its groups, so x-entangle-read cannot name a size. Use the x-entangle-order of a write."
            )),
            freshness => Ok(freshness),
        }
    }

    /// A view for listing the keys with a prefix, as fresh as the request demands.
    pub(crate) async fn view(
        &self,
        context: &RequestContext,
        headers: &HeaderMap,
        bucket: &str,
        prefix: &str,
    ) -> S3Result<ReadView> {
        if self.freshness(context, headers, bucket)? == Freshness::Linearizable {
            return self.node.read_prefix(bucket, prefix).await.map_err(|error| error::write(&error));
        }
        self.refresh(context, headers, bucket, "").await?;
        Ok(self.node.read())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn what_reads_ask_for() {
        let of = |value: &str| Freshness::of(&HeaderMap::from_iter([(READ_HEADER, value.parse().unwrap())]));
        assert_eq!(Freshness::of(&HeaderMap::new()).unwrap(), Freshness::Linearizable);
        assert_eq!(of("linearizable").unwrap(), Freshness::Linearizable);
        assert_eq!(of("stale").unwrap(), Freshness::Stale);
        assert_eq!(of("at=17").unwrap(), Freshness::After(Position::Size(17)));
        let order = OrderKey { item: 3, ..OrderKey::default() };
        assert_eq!(of(&format!("at={}", order.to_hex())).unwrap(), Freshness::After(Position::Order(order)));
        for wrong in ["", "Stale", "at=", "at=x", "at=-1", "at 17", "fresh"] {
            assert_eq!(of(wrong).unwrap_err().code().as_str(), "InvalidArgument", "{wrong}");
        }
    }
}

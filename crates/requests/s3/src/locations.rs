//! What the bucket operations need to know about locations: the cluster's S3 region, and which groups can take a new bucket.

use access::RequestContext;
use futures::future::join_all;
use http::{HeaderMap, Method, StatusCode};
use s3s::{S3Error, S3Result};
use s3wire::{error, groups};
use tokio::time::timeout;
use types::GroupId;
use types::command::CreateBucket;

use crate::limits::GROUP_PROBE_TIMEOUT;
use crate::state::S3Api;

impl S3Api {
    /// The region of buckets without a location, which are all in the root. Once a location exists, it is the same at every member.
    pub(crate) fn s3_region(&self) -> S3Result<String> {
        let stored = if self.node.has_groups() { catalog::groups::s3_region(&self.node.read()) } else { Ok(None) };
        Ok(stored.map_err(|error| error::read(&error))?.unwrap_or_else(|| self.region.to_string()))
    }

    /// The groups that a new bucket could go to, and that do not respond. There it could be neither used nor deleted.
    pub(crate) async fn unreachable_groups(
        &self,
        context: &RequestContext,
        bucket: &str,
        constraint: Option<&str>,
    ) -> S3Result<Vec<GroupId>> {
        if context.groups.is_none() || self.expect_cluster_version(catalog::LOGIC_WITH_ROUTE_CHOICE).is_err() {
            return Ok(Vec::new());
        }
        let map = self.node.refresh_map().await.map_err(|error| error::write(&error))?;
        let retained =
            catalog::groups::retained_route(&self.node.read(), bucket).map_err(|error| error::read(&error))?;
        let names =
            [constraint, retained.as_ref().map(|route| route.location.as_str()), map.default_location.as_deref()];
        let location =
            names.into_iter().flatten().find_map(|name| map.locations.iter().find(|known| known.name == name));
        let mut probes = Vec::new();
        for group in location.iter().flat_map(|location| &location.groups).filter(|group| **group != GroupId::ROOT) {
            let request = groups::internal_request(Method::GET, "ready", &HeaderMap::new(), &())?;
            probes.push(async move {
                let response = timeout(GROUP_PROBE_TIMEOUT, context.call_group(*group, request)).await;
                // A group that does not know a new access key yet has responded too.
                let responds =
                    matches!(response, Ok(Ok(response)) if response.status() != StatusCode::SERVICE_UNAVAILABLE);
                (!responds).then_some(*group)
            });
        }
        Ok(join_all(probes).await.into_iter().flatten().collect())
    }

    /// Adds the names that a refusal of the state machine lacks.
    pub(crate) fn explain_location(&self, mut error: S3Error, create: &CreateBucket) -> S3Error {
        let detail = match (error.code().as_str(), self.s3_region()) {
            ("InvalidLocationConstraint", Ok(region)) => format!("The S3 region is {region}."),
            ("ServiceUnavailable", _) if !create.unreachable.is_empty() => {
                let map = self.node.map();
                let names = create.unreachable.iter().filter_map(|id| map.group(*id)).map(|group| group.name.as_str());
                format!("Groups that do not respond: {}.", names.collect::<Vec<_>>().join(", "))
            }
            _ => return error,
        };
        error.set_message(format!("{} {detail}", error.message().unwrap_or_default()));
        error
    }
}

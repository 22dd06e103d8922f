//! The routes that list, add and remove locations.

use std::collections::BTreeSet;

use access::RequestContext;
use api::groups::{Location as Shown, Locations, NewLocation};
use http::StatusCode;
use s3s::{Body, S3Response, S3Result};
use s3wire::error;
use types::GroupId;
use types::groups::{GroupOp, Location, Map};

use super::groups::find_group;
use super::{NativeRoutes, document, json};
use crate::groups::name_of;
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    pub(super) async fn list_locations(&self) -> S3Result<S3Response<Body>> {
        let map = self.current_map().await?;
        let locations = map.locations.iter().map(|location| describe(&map, location)).collect();
        json(StatusCode::OK, &Locations { locations })
    }

    pub(super) async fn add_location(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let new: NewLocation = document(context, ("location", SMALL_DOCUMENT_LEN_MAX))?;
        let map = self.current_map().await?;
        let groups = new.groups.iter().map(|name| find_group(&map, name)).collect::<S3Result<BTreeSet<_>>>()?;
        let (groups, shards) = (groups.into_iter().collect(), new.shards.unwrap_or(1));
        let op = GroupOp::PutLocation {
            location: Location { name: new.name, groups, shards, strict: new.strict },
            is_default: new.default,
            replaces: new.replace,
            s3_region: self.s3_region(&map)?,
        };
        self.change_groups(context, op).await?;
        self.list_locations().await
    }

    pub(super) async fn remove_location(&self, context: &RequestContext, name: String) -> S3Result<S3Response<Body>> {
        self.change_groups(context, GroupOp::RemoveLocation(name)).await?;
        self.list_locations().await
    }

    /// The first location fixes the S3 region as that of the root's oldest member, whichever member gets the request.
    fn s3_region(&self, map: &Map) -> S3Result<String> {
        let stored = catalog::groups::s3_region(&self.node.read()).map_err(|error| error::read(&error))?;
        let members = map.group(GroupId::ROOT).into_iter().flat_map(|root| &root.members);
        let oldest = members.filter(|node| !node.region.is_empty()).min_by_key(|node| node.member.replica);
        Ok(stored.unwrap_or_else(|| oldest.map_or(&self.node.config().region, |node| &node.region).clone()))
    }
}

fn describe(map: &Map, location: &Location) -> Shown {
    let held_to = |id| map.group(id).map(|group| &group.regions).filter(|regions| !regions.is_empty());
    let regions: Option<Vec<&Vec<String>>> = location.groups.iter().copied().map(held_to).collect();
    let regions: BTreeSet<&String> = regions.into_iter().flatten().flatten().collect();
    Shown {
        name: location.name.clone(),
        groups: location.groups.iter().map(|id| name_of(map, *id)).collect(),
        regions: regions.into_iter().cloned().collect(),
        shards: location.shards,
        strict: location.strict,
        default: map.default_location.as_ref() == Some(&location.name),
        buckets: map.buckets.iter().filter(|(_, route)| route.location == location.name).count() as u64,
    }
}

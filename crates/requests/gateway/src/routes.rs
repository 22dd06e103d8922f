//! The routes that a gateway has learned. They are hints: a member passes on a request that has reached the wrong group.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use http::request::Parts;
use http::{HeaderValue, Method};
use parking_lot::RwLock;
use s3wire::forwarded::Forwarded;
use s3wire::groups::{self, Addressed, Hint, Origin};
use s3wire::host::Domains;
use types::GroupId;
use types::groups::Route;
use types::limits::BUCKETS_MAX;

use crate::groups::{Destination, Destinations};

/// Sends requests straight to the groups that own their objects.
pub(crate) struct Routes {
    destinations: Destinations,
    /// Empty until a member has passed on a request, so the requests of a single group take no lock.
    learned: OnceLock<RwLock<Learned>>,
}

struct Learned {
    /// The group of the gateway's token.
    group: GroupId,
    /// The region of the member of that group that has last sent a route.
    region: String,
    domains: Domains,
    buckets: HashMap<String, Route>,
}

impl Routes {
    pub(crate) fn new(destinations: Destinations) -> Self {
        Self { destinations, learned: OnceLock::new() }
    }

    /// The header `entangle-forwarded` of a request, and the other group to send it to.
    pub(crate) fn find(&self, head: &Parts, forwarded: Forwarded) -> (HeaderValue, Option<Arc<Destination>>) {
        let learned = self.learned.get().map(RwLock::read);
        let found = learned.as_ref().and_then(|learned| Some((learned, learned.owner(head)?)));
        match found.filter(|(learned, owner)| *owner != learned.group) {
            Some((learned, owner)) => {
                (groups::with_origin(forwarded, &Origin::Region(&learned.region)), Some(self.destinations.get(owner)))
            }
            None => (groups::with_origin(forwarded, &Origin::Member), None),
        }
    }

    pub(crate) fn learn(&self, header: &HeaderValue) {
        let Some(Hint { bucket, route, group, origin, domains }) = groups::of_header(header) else { return };
        let Ok(domains) = Domains::new(&domains) else { return };
        // The first route can only come from the gateway's own group.
        let first = || Learned { group, region: origin.clone(), domains: domains.clone(), buckets: HashMap::new() };
        let mut learned = self.learned.get_or_init(|| RwLock::new(first())).write();
        (learned.region, learned.domains) = (origin, domains);
        // Only deleted buckets can fill it.
        if learned.buckets.len() > BUCKETS_MAX {
            learned.buckets.clear();
        }
        learned.buckets.insert(bucket, route);
    }
}

impl Learned {
    fn owner(&self, head: &Parts) -> Option<GroupId> {
        let Addressed { bucket, key, .. } = Addressed::of(head, &self.domains)?;
        let route = self.buckets.get(&bucket)?;
        match head.method {
            _ if !key.is_empty() => Some(route.owner(&key)),
            // The root changes buckets, and any member finds it.
            Method::PUT | Method::DELETE => None,
            _ if route.has(self.group) => None,
            _ => route.shards.first().map(|shard| shard.group),
        }
    }
}

//! Finds the group for a [`Need`]. This group's own catalog decides what is served here; the cached map only says where to try.

use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, LazyLock};

use access::{leading_slash, reads};
use catalog::rows::BucketRow;
use http::StatusCode;
use node::{Node, WriteError};
use parking_lot::RwLock;
use s3s::{S3Error, S3Result, s3_error};
use s3wire::error;
use s3wire::error_fields::ErrorFields as _;
use s3wire::groups::no_such_group;
use types::groups::{GroupRefusal, GroupState, Map, Route};
use types::limits::BUCKETS_MAX;
use types::{GroupId, OrderKey, Refusal};

use super::need::Need;

/// The route of a bucket without a location.
static IN_ROOT: LazyLock<Route> = LazyLock::new(Route::in_root);

/// What to do with a request.
pub(super) enum Step {
    Here,
    Group(GroupId),
    /// Its bucket is being created, handed over or deleted.
    Wait,
    /// The error holds if this bucket exists, which only the root knows.
    RefuseIfExists(String, S3Error),
}

pub(super) struct Locator {
    node: Node,
    /// Buckets that the root has served, and the version of the map that lacked them. Any other bucket that the map lacks may be new,
    /// and is looked up before a request leaves: its location may forbid the way through the root.
    in_root: RwLock<(OrderKey, HashSet<String>)>,
}

/// Where a bucket's route was found.
pub(super) enum Located {
    /// In this group's catalog.
    Row(Arc<BucketRow>),
    /// In the map, which lacks the buckets of the root.
    Map(Arc<Map>),
    /// Nowhere. This group is the root, or the request must not be forwarded.
    Unknown,
}

impl Located {
    pub(super) fn route(&self, bucket: &str) -> &Route {
        let route = match self {
            Self::Row(row) => row.route(),
            Self::Map(map) => map.route(bucket),
            Self::Unknown => None,
        };
        route.unwrap_or(&IN_ROOT)
    }
}

impl Locator {
    pub(super) fn new(node: Node) -> Self {
        Self { node, in_root: RwLock::default() }
    }

    /// `is_retry`: an earlier step has led to the wrong group, so this one must not rely on what may be outdated.
    pub(super) async fn step(
        &self,
        need: &Need,
        origin: Option<&str>,
        may_forward: bool,
        is_retry: bool,
    ) -> S3Result<Step> {
        let (bucket, key) = match need {
            Need::Probe | Need::Here => return Ok(Step::Here),
            Need::Root => return Ok(self.to(GroupId::ROOT)),
            Need::Named { group, bucket } => return Box::pin(self.to_named(*group, bucket.as_deref(), origin)).await,
            Need::Transaction(keys) => {
                return Box::pin(self.to_owner_of_all(keys, origin, may_forward, is_retry)).await;
            }
            Need::Settings(bucket) | Need::Bucket(bucket) => (bucket, None),
            Need::Object(bucket, key) => (bucket, Some(key.as_str())),
        };
        let located = self.locate(bucket, may_forward, is_retry).await?;
        let (route, own) = (located.route(bucket), self.node.group_id());
        // The names and the settings of buckets are global.
        if matches!(need, Need::Settings(_)) && (own == GroupId::ROOT || !self.admits(route, origin)) {
            return Ok(self.to(GroupId::ROOT));
        }
        self.expect_admitted(route, origin)?;
        let group = match key {
            Some(key) => route.owner(key),
            None if route.has(own) => own,
            // The nodes of a group spread over the shards.
            None => {
                let turn = (self.node.replica().0 as usize).checked_rem(route.shards.len());
                turn.map_or(GroupId::ROOT, |turn| route.shards[turn].group)
            }
        };
        if group == own { self.in_own_group(&located, bucket, key) } else { Ok(Step::Group(group)) }
    }

    /// The object that a request addresses, if this group knows that its bucket ignores the leading slash of its key.
    pub(super) fn without_leading_slash(&self, need: &Need, path: &str) -> Option<Need> {
        let Need::Object(bucket, key) = need else { return None };
        // Other native routes than that for objects take keys as they are stored.
        if !key.starts_with('/') || path.strip_prefix("/_entangle/").is_some_and(|route| !route.starts_with("v1/o/")) {
            return None;
        }
        let row = self.row(bucket).ok()??;
        leading_slash::stored_key(&row, key).map(|key| Need::Object(bucket.clone(), key))
    }

    pub(super) async fn locate(&self, bucket: &str, may_forward: bool, is_retry: bool) -> S3Result<Located> {
        let own = self.node.group_id();
        let has_map = may_forward && own != GroupId::ROOT;
        if !is_retry {
            if let Some(row) = self.row(bucket)? {
                return Ok(Located::Row(row));
            }
            if has_map {
                let map = self.node.map();
                if map.route(bucket).map_or_else(|| self.is_in_root(bucket, &map), |route| !route.has(own)) {
                    return Ok(Located::Map(map));
                }
            }
        }
        Box::pin(self.look_up(bucket, has_map)).await
    }

    async fn look_up(&self, bucket: &str, has_map: bool) -> S3Result<Located> {
        // A node whose own group has no quorum can still forward.
        let caught_up = reads::catch_up_shared(&self.node).await;
        match self.row(bucket)? {
            Some(row) => Ok(Located::Row(row)),
            None if has_map => self.node.refresh_map().await.map(Located::Map).map_err(|error| error::write(&error)),
            None => match self.node.admits(bucket, None) {
                // The sender's route is right, and trying again would not help.
                Err(blocked @ WriteError::Orphaned) => Err(error::write(&blocked)),
                _ => caught_up.map(|()| Located::Unknown),
            },
        }
    }

    /// The row of a bucket, unless it only hides what a restore or a move has left.
    fn row(&self, bucket: &str) -> S3Result<Option<Arc<BucketRow>>> {
        let row = self.node.bucket(bucket).map_err(|error| error::read(&error))?;
        Ok(row.filter(|row| self.node.group_id() == GroupId::ROOT || !is_orphan(row)))
    }

    /// Checks a request before its body is stored or proposed here.
    fn in_own_group(&self, located: &Located, bucket: &str, key: Option<&str>) -> S3Result<Step> {
        let admitted = match located {
            Located::Row(row) => row.admits(key),
            // The root says that there is no such bucket.
            Located::Unknown => Ok(()),
            Located::Map(_) => match self.node.bucket(bucket).map_err(|error| error::read(&error))? {
                Some(row) => row.admits(key),
                None => Err(Refusal::WrongGroup),
            },
        };
        match admitted {
            Ok(()) => Ok(Step::Here),
            Err(Refusal::WrongGroup | Refusal::Group(GroupRefusal::Closing)) => Ok(Step::Wait),
            Err(refusal) => Err(error::refusal(&refusal)),
        }
    }

    fn to(&self, group: GroupId) -> Step {
        if group == self.node.group_id() { Step::Here } else { Step::Group(group) }
    }

    async fn to_named(&self, group: GroupId, bucket: Option<&str>, origin: Option<&str>) -> S3Result<Step> {
        if group != self.node.group_id() {
            let mut map = self.node.map();
            if group != GroupId::ROOT && map.group(group).is_none_or(|group| group.state == GroupState::Waiting) {
                map = self.node.refresh_map().await.map_err(|error| error::write(&error))?;
                if map.group(group).ok_or_else(no_such_group)?.state == GroupState::Waiting {
                    return Err(self.unreachable(group, None));
                }
            }
            bucket.and_then(|bucket| map.route(bucket)).map_or(Ok(()), |route| self.expect_admitted(route, origin))?;
        } else if let Some(bucket) = bucket {
            self.expect_admitted(self.locate(bucket, false, false).await?.route(bucket), origin)?;
        }
        Ok(self.to(group))
    }

    async fn to_owner_of_all(
        &self,
        keys: &[(String, String)],
        origin: Option<&str>,
        may_forward: bool,
        is_retry: bool,
    ) -> S3Result<Step> {
        let (mut owners, mut step) = (Vec::new(), Step::Here);
        for bucket in keys.iter().map(|(bucket, _)| bucket.as_str()).collect::<BTreeSet<_>>() {
            let located = self.locate(bucket, may_forward, is_retry).await?;
            if matches!(located, Located::Unknown) && self.node.group_id() == GroupId::ROOT {
                // The root refuses a transaction of its own buckets itself, with a receipt.
                owners.push((GroupId::ROOT, None));
                continue;
            }
            let route = located.route(bucket);
            self.expect_admitted(route, origin)?;
            for (_, key) in keys.iter().filter(|(other, _)| other == bucket) {
                let owner = route.owner(key);
                owners.push((owner, Some((bucket, key))));
                if owner != self.node.group_id() {
                    step = Step::Group(owner);
                } else if matches!(self.in_own_group(&located, bucket, Some(key))?, Step::Wait) {
                    return Ok(Step::Wait);
                }
            }
        }
        match owners.windows(2).find(|pair| pair[0].0 != pair[1].0) {
            None => Ok(step),
            // Only current routes prove the error.
            Some(_) if !is_retry || !may_forward => Ok(Step::Wait),
            Some([(first, Some(one)), (second, Some(other))]) => {
                // Outside the root, a bucket that the map lacks only seems to be the root's.
                let unconfirmed = [(*first, one.0), (*second, other.0)]
                    .into_iter()
                    .find(|(group, _)| *group == GroupId::ROOT && *group != self.node.group_id());
                let ((a, b), (c, d), first, second) = (one, other, self.name(*first), self.name(*second));
                let message = format!(
                    "A transaction cannot span groups: {a}/{b} belongs to the group {first}, and {c}/{d} to the group {second}. \
                     Keep its keys in buckets of one group that are not sharded."
                );
                let error = error::custom("CrossGroupTransaction", StatusCode::BAD_REQUEST, message);
                match unconfirmed {
                    Some((_, bucket)) => Ok(Step::RefuseIfExists(bucket.to_owned(), error)),
                    None => Err(error),
                }
            }
            Some(_) => Err(s3_error!(NoSuchBucket)),
        }
    }

    /// Whether a group other than the root no longer has the bucket of a request that it has served.
    pub(super) fn has_lost(&self, need: &Need) -> bool {
        self.node.group_id() != GroupId::ROOT
            && need.bucket().is_some_and(|bucket| matches!(self.row(bucket), Ok(None)))
    }

    /// Whether the key of a request has moved to another group, whose rows this one may have deleted while it served the request.
    pub(super) fn has_given_away(&self, need: &Need) -> bool {
        let Need::Object(bucket, key) = need else { return false };
        self.node.bucket(bucket).is_ok_and(|row| row.is_some_and(|row| row.gate().is_some() && row.is_elsewhere(key)))
    }

    /// Notes that a group has served a bucket.
    pub(super) fn confirm(&self, bucket: &str, group: GroupId) {
        if group != GroupId::ROOT {
            return;
        }
        let map = self.node.map();
        if map.route(bucket).is_none() && !self.is_in_root(bucket, &map) {
            let mut in_root = self.in_root.write();
            if in_root.0 != map.version || in_root.1.len() > BUCKETS_MAX {
                *in_root = (map.version, HashSet::new());
            }
            in_root.1.insert(bucket.to_owned());
        }
    }

    fn is_in_root(&self, bucket: &str, map: &Map) -> bool {
        let in_root = self.in_root.read();
        in_root.0 == map.version && in_root.1.contains(bucket)
    }

    /// The route of a bucket that is known to exist.
    pub(super) fn known_route(&self, bucket: &str) -> Option<Route> {
        if let Some(row) = self.row(bucket).ok()? {
            return Some(Located::Row(row).route(bucket).clone());
        }
        let map = self.node.map();
        map.route(bucket).cloned().or_else(|| self.is_in_root(bucket, &map).then(|| IN_ROOT.clone()))
    }

    /// A strict location admits a request only if it has entered the cluster, and is now, in a region of the bucket's groups.
    pub(super) fn admits(&self, route: &Route, origin: Option<&str>) -> bool {
        if !route.strict {
            return true;
        }
        let (map, own) = (self.node.map(), self.node.config().region.as_str());
        let is_inside = |region: &str| {
            let mut groups = route.shards.iter().filter_map(|shard| map.group(shard.group));
            (region == own && route.has(self.node.group_id()))
                || groups.any(|group| group.regions.iter().any(|allowed| allowed == region))
        };
        is_inside(own) && origin.is_none_or(is_inside)
    }

    fn expect_admitted(&self, route: &Route, origin: Option<&str>) -> S3Result<()> {
        if self.admits(route, origin) {
            return Ok(());
        }
        let message = format!(
            "The bucket is in the strict location {}, and is served only through nodes and gateways in that location's regions.",
            route.location
        );
        Err(error::custom("OutsideLocation", StatusCode::FORBIDDEN, message).field("Location", &route.location))
    }

    pub(super) fn unreachable(&self, group: GroupId, member: Option<u32>) -> S3Error {
        let name = self.name(group);
        match member {
            Some(member) => s3_error!(
                ServiceUnavailable,
                "Node {member} is unreachable or not ready. A node that is not ready responds only at its own address."
            ),
            None => {
                s3_error!(ServiceUnavailable, "No member of the group {name} is reachable and ready. Please try again.")
            }
        }
    }

    fn name(&self, group: GroupId) -> String {
        self.node.map().group(group).map_or_else(|| group.to_string(), |group| group.name.clone())
    }
}

/// Outside the root, a group refuses its part of a bucket only if it has none, or that is an orphan.
fn is_orphan(row: &BucketRow) -> bool {
    matches!(row.admits(None), Err(Refusal::WrongGroup | Refusal::Group(GroupRefusal::Orphaned)))
}

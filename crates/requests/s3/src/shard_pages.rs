//! Listings of a sharded bucket: asks each of its groups for a page, and merges the pages. `group_calls` answers in each group.

use access::RequestContext;
use catalog::query::{UploadEntry, UploadsPage, VersionEntry, VersionMarker, VersionsPage};
use catalog::rows::{BucketRow, ObjectRow, UploadRow};
use futures::future::try_join_all;
use http::{HeaderMap, HeaderValue, Method};
use minicbor::{Decode, Encode};
use s3s::{S3Result, s3_error};
use s3wire::error::is_wrong_group;
use s3wire::error_fields::ErrorFields as _;
use s3wire::groups::{self, decode_response};
use s3wire::response::AGE_HEADER;
use types::command::VersionSelector;
use types::groups::Route;
use types::limits::NARROW_SLOTS;
use types::{GroupId, OrderKey};

use crate::state::S3Api;

/// Entries that a group is asked for beyond twice its share. Short pages are not spread evenly.
const SPARE_ENTRIES: usize = 32;

/// What to list.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(crate) struct PageQuery {
    #[n(0)]
    pub(crate) kind: Kind,
    #[n(1)]
    pub(crate) bucket: String,
    /// The command that created the bucket. The rules that have authorized the listing do not apply to a later bucket of its name.
    #[n(2)]
    pub(crate) created: OrderKey,
    #[n(3)]
    pub(crate) prefix: String,
    #[n(4)]
    pub(crate) delimiter: String,
    #[n(5)]
    pub(crate) after: Option<Marker>,
    #[n(6)]
    pub(crate) max: usize,
    /// Whether the rows need their metadata and tags.
    #[n(7)]
    pub(crate) has_metadata: bool,
    /// The coordinator's route. With another, a page could lack or repeat keys that have moved.
    #[n(8)]
    pub(crate) route: Option<Route>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Kind {
    #[default]
    #[n(0)]
    Objects,
    #[n(1)]
    Versions,
    #[n(2)]
    Uploads,
}

/// Where a page ends.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Marker {
    /// A key or a common prefix.
    #[n(0)]
    pub(crate) name: String,
    /// The version or the upload of that key.
    #[n(1)]
    pub(crate) id: Option<VersionSelector>,
}

/// A page of one group, or the merged page.
#[derive(Debug, Default, Encode, Decode)]
pub(crate) struct ShardPage {
    /// The entries of one key are in the order of the listing.
    #[n(0)]
    pub(crate) entries: Vec<(String, Item)>,
    #[n(1)]
    pub(crate) next: Option<Marker>,
}

#[derive(Debug, Encode, Decode)]
pub(crate) enum Item {
    #[n(0)]
    Prefix,
    /// An object or a version, and whether it is the current one.
    #[n(1)]
    Object(#[n(0)] Box<ObjectRow>, #[n(1)] bool),
    #[n(2)]
    Upload(#[n(0)] OrderKey, #[n(1)] Box<UploadRow>),
}

/// The route of a bucket whose keys are in several groups.
pub(crate) fn sharded(row: &BucketRow) -> Option<&Route> {
    row.route().filter(|route| route.is_sharded())
}

/// Lists a sharded bucket. `passed` are headers for each group. Also returns the headers for the response.
pub(crate) async fn list(
    context: &RequestContext,
    route: &Route,
    query: PageQuery,
    passed: &HeaderMap,
) -> S3Result<(ShardPage, HeaderMap)> {
    let query = &query;
    let ask = |group: GroupId| async move {
        // Any group may have every common prefix.
        let share = if query.delimiter.is_empty() { 2 * share(route, group, query.max) } else { query.max };
        let part = PageQuery { max: query.max.min(share + SPARE_ENTRIES), route: Some(route.clone()), ..query.clone() };
        let request = groups::internal_request(Method::GET, "list", passed, &part)?;
        decode_response::<ShardPage>(context.call_group(group, request).await?).await
    };
    let responses = try_join_all(route.groups().into_iter().map(ask)).await;
    // The error of another group lacks the header that makes the router try again.
    let responses = responses.map_err(|error| if is_wrong_group(&error) { groups::wrong_group() } else { error })?;
    let ages = responses.iter().filter_map(|response| response.headers().get(AGE_HEADER));
    let oldest = ages.max_by_key(|age| milliseconds(age)).cloned();
    let headers = oldest.map(|age| (AGE_HEADER, age)).into_iter().collect();
    Ok((merge(responses.into_iter().map(http::Response::into_body), query.max), headers))
}

impl S3Api {
    /// After the barrier of a listing in this group alone: fails if the bucket was deleted, or a sharded one has taken its name.
    pub(crate) fn expect_unsharded(&self, bucket: &str) -> S3Result<()> {
        let row = self.node.bucket(bucket).map_err(|error| s3wire::error::read(&error))?;
        let row = row.ok_or_else(|| s3_error!(NoSuchBucket).field("BucketName", bucket))?;
        if sharded(&row).is_some() { Err(groups::wrong_group()) } else { Ok(()) }
    }
}

/// An unknown age is the greatest.
fn milliseconds(age: &HeaderValue) -> u64 {
    age.to_str().ok().and_then(|age| age.parse().ok()).unwrap_or(u64::MAX)
}

/// How many of `count` keys a group holds on average.
fn share(route: &Route, group: GroupId, count: usize) -> usize {
    let ends = route.shards.iter().skip(1).map(|shard| shard.first).chain([NARROW_SLOTS]);
    let held = route.shards.iter().zip(ends).filter(|(shard, _)| shard.group == group);
    let hashes: usize = held.map(|(shard, end)| usize::from(end.saturating_sub(shard.first))).sum();
    (count * hashes).div_ceil(usize::from(NARROW_SLOTS))
}

/// The merged page ends where the first truncated page does: beyond that name, its group has entries that are not known yet.
fn merge(pages: impl Iterator<Item = ShardPage>, max: usize) -> ShardPage {
    let (mut entries, mut ends) = (Vec::new(), Vec::new());
    for page in pages {
        entries.extend(page.entries);
        ends.extend(page.next);
    }
    let mut next = ends.into_iter().min_by(|a, b| a.name.cmp(&b.name));
    entries.retain(|(name, _)| next.as_ref().is_none_or(|next| *name <= next.name));
    // A key is in one group, so a stable sort keeps its versions in order.
    entries.sort_by(|(a, _), (b, _)| a.cmp(b));
    entries.dedup_by(|(name, item), (before, _)| matches!(item, Item::Prefix) && name == before);
    let is_cut = entries.len() > max;
    entries.truncate(max);
    if let Some((name, item)) = entries.last() {
        // A group's page can end at a delete marker below a prefix that another group has listed. The next page must skip that prefix.
        let is_inside = matches!(item, Item::Prefix) && next.as_ref().is_some_and(|next| next.name.starts_with(name));
        if is_cut || is_inside {
            let id = match item {
                Item::Prefix => None,
                Item::Object(row, _) => Some(row.selector()),
                Item::Upload(upload, _) => Some(VersionSelector::Id(*upload)),
            };
            next = Some(Marker { name: name.clone(), id });
        }
    }
    ShardPage { entries, next }
}

impl Marker {
    pub(crate) fn upload(&self) -> Option<OrderKey> {
        match self.id {
            Some(VersionSelector::Id(upload)) => Some(upload),
            Some(VersionSelector::Null) | None => None,
        }
    }
}

impl From<VersionsPage> for ShardPage {
    fn from(page: VersionsPage) -> Self {
        let item = |entry: VersionEntry| (entry.key, Item::Object(Box::new(entry.row), entry.is_latest));
        let prefixes = page.prefixes.into_iter().map(|prefix| (prefix, Item::Prefix));
        let next = page.next.map(|next| Marker { name: next.key, id: next.version });
        Self { entries: page.versions.into_iter().map(item).chain(prefixes).collect(), next }
    }
}

impl From<ShardPage> for VersionsPage {
    fn from(merged: ShardPage) -> Self {
        let next = merged.next.map(|next| VersionMarker { key: next.name, version: next.id });
        let mut page = Self { next, ..Self::default() };
        for (key, item) in merged.entries {
            match item {
                Item::Prefix => page.prefixes.push(key),
                Item::Object(row, is_latest) => page.versions.push(VersionEntry { key, row: *row, is_latest }),
                Item::Upload(..) => {}
            }
        }
        page
    }
}

impl From<UploadsPage> for ShardPage {
    fn from(page: UploadsPage) -> Self {
        let item = |entry: UploadEntry| (entry.key, Item::Upload(entry.upload, Box::new(entry.row)));
        let prefixes = page.prefixes.into_iter().map(|prefix| (prefix, Item::Prefix));
        let next = page.next.map(|(name, upload)| Marker { name, id: upload.map(VersionSelector::Id) });
        Self { entries: page.uploads.into_iter().map(item).chain(prefixes).collect(), next }
    }
}

impl From<ShardPage> for UploadsPage {
    fn from(merged: ShardPage) -> Self {
        let next = merged.next.map(|next| (next.name.clone(), next.upload()));
        let mut page = Self { next, ..Self::default() };
        for (key, item) in merged.entries {
            match item {
                Item::Prefix => page.prefixes.push(key),
                Item::Upload(upload, row) => page.uploads.push(UploadEntry { key, upload, row: *row }),
                Item::Object(..) => {}
            }
        }
        page
    }
}

#[cfg(test)]
mod tests {
    use types::groups::Location;

    use super::*;

    /// A name that ends in a slash is a common prefix, and any other one an upload.
    fn page(names: &[&str], next: Option<&str>) -> ShardPage {
        let row = UploadRow {
            principal: String::new(),
            metadata: types::object::Metadata::default(),
            checksum: None,
            attributes: types::attributes::Attributes::default(),
            encrypted: false,
        };
        let upload = |item| Item::Upload(OrderKey { item, ..OrderKey::default() }, Box::new(row.clone()));
        let entry = |(name, item): (&&str, u32)| {
            ((*name).to_owned(), if name.ends_with('/') { Item::Prefix } else { upload(item) })
        };
        let next = next.map(|name| Marker { name: name.to_owned(), id: None });
        ShardPage { entries: names.iter().zip(0..).map(entry).collect(), next }
    }

    fn merged(pages: [ShardPage; 2], max: usize) -> String {
        let page = merge(pages.into_iter(), max);
        let names: Vec<&str> = page.entries.iter().map(|(name, _)| name.as_str()).collect();
        let next = page.next.as_ref().map(|next| (next.name.as_str(), next.upload().map(|upload| upload.item)));
        format!("{} {next:?}", names.join(","))
    }

    #[test]
    fn a_page_ends_where_a_group_has_more() {
        assert_eq!(merged([page(&["a", "c"], Some("c")), page(&["b", "d"], None)], 9), r#"a,b,c Some(("c", None))"#);
        assert_eq!(merged([page(&[], Some("a")), page(&["b"], Some("b"))], 9), r#" Some(("a", None))"#);
        assert_eq!(merged([page(&["a", "d/"], None), page(&["b", "d/"], None)], 3), "a,b,d/ None");
    }

    #[test]
    fn a_full_page_can_end_inside_a_key() {
        assert_eq!(merged([page(&["b", "b", "b"], None), page(&["a"], None)], 3), r#"a,b,b Some(("b", Some(1)))"#);
    }

    #[test]
    fn a_prefix_is_not_listed_on_two_pages() {
        assert_eq!(merged([page(&[], Some("d/gone")), page(&["d/", "e"], None)], 9), r#"d/ Some(("d/", None))"#);
    }

    #[test]
    fn shares_follow_the_sizes_of_the_shards() {
        let route = Route::over(&Location::default(), &[2, 3, 2, 4].map(GroupId));
        assert_eq!([2, 3, 5].map(|group| share(&route, GroupId(group), 1000)), [500, 250, 0]);
    }
}

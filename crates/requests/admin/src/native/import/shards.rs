//! What a sharded bucket has of an import: the responses of its groups, merged.

use std::collections::{BTreeMap, VecDeque};

use access::RequestContext;
use api::import::Lookup;
use api::revivals::{RevivableKey, RevivablePage, StartedUploads};
use bytes::Bytes;
use futures::future::try_join_all;
use http::{Method, Uri};
use s3s::{S3Error, S3Result};
use serde::de::DeserializeOwned;
use types::GroupId;
use types::groups::Route;

/// A request that is repeated in each group of a bucket.
pub(super) struct Shards<'a> {
    pub(super) context: &'a RequestContext,
    pub(super) route: &'a Route,
    pub(super) uri: &'a Uri,
}

impl Shards<'_> {
    /// The merged page ends where the first truncated page does.
    pub(super) async fn list(&self) -> S3Result<RevivablePage> {
        let pages: Vec<RevivablePage> = self.get_all().await?;
        let next = pages.iter().filter_map(|page| page.next.clone()).min();
        let records_sources = Some(pages.iter().all(|page| page.records_sources == Some(true)));
        let allows_revivals = Some(pages.iter().all(|page| page.allows_revivals == Some(true)));
        let mut keys: Vec<RevivableKey> = pages.into_iter().flat_map(|page| page.keys).collect();
        keys.retain(|state| next.as_ref().is_none_or(|next| state.key <= *next));
        keys.sort_by(|a, b| a.key.cmp(&b.key));
        let mut page = RevivablePage::new(keys, next);
        (page.records_sources, page.allows_revivals) = (records_sources, allows_revivals);
        Ok(page)
    }

    /// Like the response of one group, this has the first keys of the request, in their order.
    pub(super) async fn look_up(&self, keys: Vec<String>) -> S3Result<RevivablePage> {
        let mut owned: BTreeMap<GroupId, Vec<String>> = BTreeMap::new();
        for key in &keys {
            owned.entry(self.route.owner(key)).or_default().push(key.clone());
        }
        let ask = |(group, keys): (GroupId, Vec<String>)| async move {
            let body = serde_json::to_vec(&Lookup { keys }).map_err(S3Error::internal_error)?;
            let page: RevivablePage = self.fetch(group, Method::POST, body.into()).await?;
            Ok::<_, S3Error>((group, VecDeque::from(page.keys)))
        };
        let mut found: BTreeMap<GroupId, VecDeque<RevivableKey>> =
            try_join_all(owned.into_iter().map(ask)).await?.into_iter().collect();
        let keys = keys.iter().map_while(|key| found.get_mut(&self.route.owner(key))?.pop_front()).collect();
        Ok(RevivablePage::new(keys, None))
    }

    pub(super) async fn uploads(&self) -> S3Result<StartedUploads> {
        let all: Vec<StartedUploads> = self.get_all().await?;
        Ok(all.into_iter().flat_map(|part| part.uploads).collect::<Vec<_>>().into())
    }

    async fn get_all<T: DeserializeOwned>(&self) -> S3Result<Vec<T>> {
        try_join_all(self.route.groups().into_iter().map(|group| self.fetch(group, Method::GET, Bytes::new()))).await
    }

    async fn fetch<T: DeserializeOwned>(&self, group: GroupId, method: Method, body: Bytes) -> S3Result<T> {
        let target = self.uri.path_and_query().map_or("/", |target| target.as_str());
        let json = self.context.fetch_from_group(group, method, target, body).await?;
        serde_json::from_slice(&json).map_err(S3Error::internal_error)
    }
}

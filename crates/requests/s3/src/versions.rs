//! ListObjectVersions.

use access::{RequestContext, old_versions, reads};
use catalog::query::{self, VersionsPage};
use http::HeaderMap;
use s3s::dto::{ListObjectVersionsInput, ListObjectVersionsOutput};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use s3wire::error;
use s3wire::old_versions::is_placeholder;
use s3wire::outcome::version_selector;
use types::command::VersionSelector;
use types::history::Point;

use crate::convert::selector_text;
use crate::list::{Encoding, of_view, page_len};
use crate::list_entries::Entries;
use crate::listed_metadata::{Listing, asks_for_metadata};
use crate::shard_pages::{self, Kind, Marker, PageQuery, sharded};
use crate::state::S3Api;

impl S3Api {
    pub(crate) async fn list_object_versions(
        &self,
        request: S3Request<ListObjectVersionsInput>,
    ) -> S3Result<S3Response<ListObjectVersionsOutput>> {
        let context = RequestContext::of(&request)?;
        let input = request.input;
        let encoding = Encoding::of(input.encoding_type.as_ref())?;
        let max = page_len(input.max_keys, "max-keys")?;
        let access::Permission { bucket, point, .. } = context.permission()?;
        let row = reads::expect_bucket(&self.node, bucket).await?;
        let key_after = input.key_marker.clone().filter(|marker| !marker.is_empty());
        let version_after = version_selector(input.version_id_marker.as_deref().filter(|marker| !marker.is_empty()))?;
        if version_after.is_some() && key_after.is_none() {
            return Err(s3_error!(InvalidArgument, "A version-id marker cannot be specified without a key marker."));
        }
        let query = PageQuery {
            kind: Kind::Versions,
            bucket: bucket.clone(),
            created: row.created,
            prefix: input.prefix.clone().unwrap_or_default(),
            delimiter: input.delimiter.clone().unwrap_or_default(),
            after: key_after.map(|name| Marker { name, id: version_after }),
            max,
            has_metadata: asks_for_metadata(&request.uri),
            route: None,
        };
        let page = match sharded(&row).filter(|_| point.is_none()) {
            Some(route) => Box::pin(shard_pages::list(&context, route, query, &HeaderMap::new())).await?.0.into(),
            None => self.list_versions_here(&context, &request.headers, query).await?,
        };
        // s3s would write all delete markers before all versions. Clients such as `mc undo` take each run of entries with one key
        // for its whole history, and would then remove versions that a marker only hides.
        let mut entries = Entries::new(page.versions.len(), Some(self.owner()));
        for entry in &page.versions {
            entries.push_version(entry, &encoding.name(&entry.key));
        }
        let objects = page.versions.iter().filter(|entry| !entry.row.marker);
        let rows = objects.map(|entry| (entry.key.as_str(), &entry.row));
        let metadata = self.listed_metadata(&context, &request.uri, Listing::Versions, rows)?;
        let (extra, next) = (entries.before("</ListVersionsResult>").then(metadata), page.next);
        Ok(extra.attach(S3Response::new(ListObjectVersionsOutput {
            name: Some(input.bucket),
            prefix: Some(encoding.name(input.prefix.as_deref().unwrap_or_default())),
            key_marker: Some(encoding.name(input.key_marker.as_deref().unwrap_or_default())),
            version_id_marker: Some(input.version_id_marker.unwrap_or_default()),
            max_keys: i32::try_from(max).ok(),
            is_truncated: Some(next.is_some()),
            next_key_marker: next.as_ref().map(|next| encoding.name(&next.key)),
            next_version_id_marker: next.and_then(|next| next.version).map(selector_text),
            versions: None,
            delete_markers: None,
            common_prefixes: encoding.prefixes(&page.prefixes),
            delimiter: input.delimiter.filter(|d| !d.is_empty()).map(|delimiter| encoding.name(&delimiter)),
            encoding_type: input.encoding_type,
            request_charged: None,
        })))
    }

    async fn list_versions_here(
        &self,
        context: &RequestContext,
        headers: &HeaderMap,
        query: PageQuery,
    ) -> S3Result<VersionsPage> {
        let PageQuery { bucket, prefix, delimiter, mut after, max, .. } = query;
        let (view, position) = match &context.permission()?.point {
            None => (self.node.read_prefix(&bucket, &prefix).await.map_err(|error| error::write(&error))?, None),
            Some(point) => self.view_at(context, headers, (&bucket, point)).await.map(|(view, at)| (view, Some(at)))?,
        };
        self.expect_unsharded(&bucket)?;
        self.resolve_marker(&bucket, context.permission()?.point.as_ref(), after.as_mut()).await?;
        of_view(view, move |view| {
            let list = query::ListVersions {
                bucket: &bucket,
                prefix: &prefix,
                delimiter: &delimiter,
                key_after: after.as_ref().map(|after| after.name.as_str()),
                version_after: after.as_ref().and_then(|after| after.id),
                max,
            };
            match position {
                None => query::list_versions(view, &list),
                Some(position) => catalog::history::list_versions_at(view, &list, position),
            }
        })
        .await
    }

    /// Replaces the ID of another store in a marker. Clients delete what they have listed, so a missing local ID starts no search.
    pub(crate) async fn resolve_marker(
        &self,
        bucket: &str,
        point: Option<&Point>,
        marker: Option<&mut Marker>,
    ) -> S3Result<()> {
        if let Some(marker) = marker
            && matches!(marker.id, Some(VersionSelector::Id(id)) if is_placeholder(id))
        {
            marker.id = old_versions::resolve_local(&self.node, (bucket, &marker.name), point, marker.id).await?;
        }
        Ok(())
    }
}

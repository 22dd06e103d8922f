//! ListObjectVersions.

use access::{RequestContext, old_versions, reads};
use catalog::query::{self, VersionEntry, VersionsPage};
use http::HeaderMap;
use s3s::dto::{DeleteMarkerEntry, ListObjectVersionsInput, ListObjectVersionsOutput, ObjectVersion};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use s3wire::error;
use s3wire::old_versions::is_placeholder;
use s3wire::outcome::version_selector;
use types::command::VersionSelector;
use types::history::Point;

use crate::convert::{etag, len_i64, selector_text, timestamp};
use crate::list::{Encoding, of_view, page_len};
use crate::listed_metadata::{Listing, asks_for_metadata};
use crate::shard_pages::{self, Kind, Marker, PageQuery, sharded};
use crate::state::S3Api;
use crate::{checksums, storage_class};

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
        let (markers, versions): (Vec<VersionEntry>, Vec<VersionEntry>) =
            page.versions.into_iter().partition(|entry| entry.row.marker);
        let next = page.next;
        let rows = versions.iter().map(|entry| (entry.key.as_str(), &entry.row));
        let extra = self.listed_metadata(&context, &request.uri, Listing::Versions, rows)?;
        Ok(extra.attach(S3Response::new(ListObjectVersionsOutput {
            name: Some(input.bucket),
            prefix: Some(encoding.name(input.prefix.as_deref().unwrap_or_default())),
            key_marker: Some(encoding.name(input.key_marker.as_deref().unwrap_or_default())),
            version_id_marker: Some(input.version_id_marker.unwrap_or_default()),
            max_keys: i32::try_from(max).ok(),
            is_truncated: Some(next.is_some()),
            next_key_marker: next.as_ref().map(|next| encoding.name(&next.key)),
            next_version_id_marker: next.and_then(|next| next.version).map(selector_text),
            versions: Some(versions.into_iter().map(|entry| self.version(entry, encoding)).collect()),
            delete_markers: Some(markers.iter().map(|entry| self.delete_marker(entry, encoding)).collect()),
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

    fn version(&self, entry: VersionEntry, encoding: Encoding) -> ObjectVersion {
        let row = entry.row;
        ObjectVersion {
            checksum_algorithm: row.checksum.as_ref().map(|checksum| vec![checksums::algorithm(checksum.algorithm)]),
            checksum_type: row.checksum.as_ref().map(|checksum| checksums::kind(checksum.kind)),
            e_tag: Some(etag(row.etag())),
            is_latest: Some(entry.is_latest),
            key: Some(encoding.name(&entry.key)),
            last_modified: Some(timestamp(row.modified_ms())),
            owner: Some(self.owner()),
            restore_status: None,
            size: Some(len_i64(row.len)),
            storage_class: Some(storage_class::listed(row.attributes.storage_class)),
            version_id: Some(row.version_text()),
        }
    }

    fn delete_marker(&self, entry: &VersionEntry, encoding: Encoding) -> DeleteMarkerEntry {
        DeleteMarkerEntry {
            is_latest: Some(entry.is_latest),
            key: Some(encoding.name(&entry.key)),
            last_modified: Some(timestamp(entry.row.modified_ms())),
            owner: Some(self.owner()),
            version_id: Some(entry.row.version_text()),
        }
    }
}

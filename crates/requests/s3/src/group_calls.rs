//! The parts of listings, bulk deletions and copies that this group performs for a node that coordinates the operation
//! (`docs/internals/formats/gateway.md`).

use std::sync::Arc;

use access::{RequestContext, leading_slash, reads};
use async_recursion::async_recursion as boxed;
use catalog::query::{self, ListObjects, ListUploads, ListVersions, VersionsPage};
use catalog::rows::{BodyAt, BucketRow, ObjectRow};
use http::{HeaderMap, Response};
use node::ReadView;
use s3s::{Body, S3Result, s3_error};
use s3wire::error;
use s3wire::groups::{self, decode, encode};
use types::command::DeleteObjects;
use types::object::Metadata;
use types::state::ReadError;

use crate::call::Call;
use crate::list::of_view;
use crate::shard_pages::{Item, Kind, PageQuery, ShardPage};
use crate::state::S3Api;

impl S3Api {
    /// Runs the call `name`. The context has the verified caller, its values for conditions, and the CBOR arguments as its document.
    #[boxed]
    pub async fn serve_group_call(
        &self,
        name: &str,
        context: &Arc<RequestContext>,
        headers: HeaderMap,
    ) -> S3Result<Response<Body>> {
        let arguments = context.document();
        let (caller, condition_values) = (context.caller.clone(), context.condition_values.clone());
        context.set_permission(access::Permission { caller, condition_values, ..access::Permission::default() });
        match name {
            "list" => {
                context.set_operation("GroupList");
                let page = self.list_shard(context, &headers, decode(&arguments)?).await?;
                Ok(Response::new(Body::from(encode(&page))))
            }
            "delete" | "delete-imported" => {
                context.set_operation("GroupDelete");
                let DeleteObjects { bucket, items } = decode(&arguments)?;
                context.set_target(&bucket, None);
                let call = Call::new(Arc::clone(context), headers)?;
                let (results, headers) = self.delete_granted(&call, &bucket, items).await?;
                let mut response = Response::new(Body::from(encode(&results)));
                *response.headers_mut() = headers;
                Ok(response)
            }
            "ready" => {
                context.set_operation("GroupReady");
                reads::catch_up_shared(&self.node).await.map(|()| Response::new(Body::empty()))
            }
            "source" => {
                context.set_operation("GroupCopySource");
                self.serve_source(context, decode(&arguments)?).await
            }
            "leading-slash" => {
                context.set_operation("GroupLeadingSlash");
                let bucket = decode::<String>(&arguments)?;
                reads::catch_up(&self.node, &bucket, "").await?;
                let is_ignored = self.ignores_leading_slash(&bucket)?;
                Ok(Response::new(Body::from(encode(&is_ignored))))
            }
            "slashed-keys" => {
                context.set_operation("GroupLeadingSlash");
                let has_any = leading_slash::has_slashed_keys(&self.node, &decode::<String>(&arguments)?).await?;
                Ok(Response::new(Body::from(encode(&has_any))))
            }
            _ => Err(s3_error!(NotImplemented, "A node of another group needs a newer release of this one.")),
        }
    }

    /// The coordinator has authorized the listing: its group holds a shard, and so has the bucket's rules.
    async fn list_shard(
        &self,
        context: &RequestContext,
        headers: &HeaderMap,
        mut query: PageQuery,
    ) -> S3Result<ShardPage> {
        context.set_target(&query.bucket, None);
        let view = self.view(context, headers, &query.bucket, &query.prefix).await?;
        let row = query::bucket(&view, &query.bucket).map_err(|error| error::read(&error))?;
        let has_route =
            |row: &BucketRow| query.route.as_ref().zip(row.route()).is_none_or(|(a, b)| a.shards == b.shards);
        let row = row.filter(|row| row.created == query.created && has_route(row)).ok_or_else(groups::wrong_group)?;
        row.admits(None).map_err(|refusal| error::refusal(&refusal))?;
        if query.kind == Kind::Versions {
            self.resolve_marker(&query.bucket, None, query.after.as_mut()).await?;
        }
        of_view(view, move |view| {
            let mut page = read_page(view, &query)?;
            for (_, item) in &mut page.entries {
                if let Item::Object(row, _) = item {
                    strip(row, query.has_metadata);
                }
            }
            Ok(page)
        })
        .await
    }
}

fn read_page(view: &ReadView, query: &PageQuery) -> Result<ShardPage, ReadError> {
    let PageQuery { bucket, prefix, delimiter, after, .. } = query;
    let (max, key_after) = (query.max, after.as_ref().map(|after| after.name.as_str()));
    Ok(match query.kind {
        Kind::Objects => {
            let list = ListObjects { bucket, prefix, delimiter, after: key_after, max };
            VersionsPage::from(query::list_objects(view, &list)?).into()
        }
        Kind::Versions => {
            let version_after = after.as_ref().and_then(|after| after.id);
            query::list_versions(view, &ListVersions { bucket, prefix, delimiter, key_after, version_after, max })?
                .into()
        }
        Kind::Uploads => {
            let upload_after = after.as_ref().and_then(crate::shard_pages::Marker::upload);
            query::list_uploads(view, &ListUploads { bucket, prefix, delimiter, key_after, upload_after, max })?.into()
        }
    })
}

/// Removes what a listing does not show.
fn strip(row: &mut ObjectRow, has_metadata: bool) {
    (row.body, row.sealed_key) = (BodyAt::Nothing, None);
    if !has_metadata {
        (row.metadata, row.attributes.tags) = (Metadata::default(), Vec::new());
    }
}

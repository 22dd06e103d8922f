//! ListMultipartUploads.

use access::{RequestContext, reads};
use catalog::query::{self, UploadEntry, UploadsPage};
use http::HeaderMap;
use s3s::dto::{Initiator, ListMultipartUploadsInput, ListMultipartUploadsOutput, MultipartUpload};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use types::OrderKey;
use types::command::VersionSelector;

use crate::convert::timestamp;
use crate::list::{Encoding, blocking, page_len};
use crate::shard_pages::{self, Kind, Marker, PageQuery, sharded};
use crate::state::S3Api;
use crate::{checksums, storage_class};

impl S3Api {
    pub(crate) async fn list_multipart_uploads(
        &self,
        request: S3Request<ListMultipartUploadsInput>,
    ) -> S3Result<S3Response<ListMultipartUploadsOutput>> {
        let context = RequestContext::of(&request)?;
        // Anonymous clients that list a public bucket must not learn the access key IDs of its writers.
        let is_signed = context.signer.is_some();
        let input = request.input;
        let encoding = Encoding::of(input.encoding_type.as_ref())?;
        let max = page_len(input.max_uploads, "max-uploads")?;
        let row = reads::expect_bucket(&self.node, &input.bucket).await?;
        let key_after = input.key_marker.clone().filter(|marker| !marker.is_empty());
        // As AWS documents it: without a key marker the upload marker is ignored.
        let upload_after = match input.upload_id_marker.as_deref().filter(|marker| !marker.is_empty()) {
            Some(marker) if key_after.is_some() => {
                Some(OrderKey::from_hex(marker).ok_or_else(|| s3_error!(InvalidArgument, "Invalid uploadId marker"))?)
            }
            _ => None,
        };
        let query = PageQuery {
            kind: Kind::Uploads,
            bucket: input.bucket.clone(),
            created: row.created,
            prefix: input.prefix.clone().unwrap_or_default(),
            delimiter: input.delimiter.clone().unwrap_or_default(),
            after: key_after.map(|name| Marker { name, id: upload_after.map(VersionSelector::Id) }),
            max,
            has_metadata: false,
            route: None,
        };
        let page = match sharded(&row) {
            Some(route) => Box::pin(shard_pages::list(&context, route, query, &HeaderMap::new())).await?.0.into(),
            None => self.list_uploads_here(query).await?,
        };
        let (next_key, next_upload) = match page.next {
            Some((key, upload)) => (Some(key), upload.map(OrderKey::to_hex)),
            None => (None, None),
        };
        Ok(S3Response::new(ListMultipartUploadsOutput {
            bucket: Some(input.bucket),
            prefix: Some(encoding.name(input.prefix.as_deref().unwrap_or_default())),
            key_marker: Some(encoding.name(input.key_marker.as_deref().unwrap_or_default())),
            upload_id_marker: Some(input.upload_id_marker.unwrap_or_default()),
            max_uploads: i32::try_from(max).ok(),
            is_truncated: Some(next_key.is_some()),
            next_key_marker: next_key.map(|key| encoding.name(&key)),
            next_upload_id_marker: next_upload,
            uploads: Some(page.uploads.into_iter().map(|entry| self.upload(entry, encoding, is_signed)).collect()),
            common_prefixes: encoding.prefixes(&page.prefixes),
            delimiter: input.delimiter.filter(|d| !d.is_empty()).map(|delimiter| encoding.name(&delimiter)),
            encoding_type: input.encoding_type,
            request_charged: None,
        }))
    }

    async fn list_uploads_here(&self, query: PageQuery) -> S3Result<UploadsPage> {
        let (bucket, prefix) = (query.bucket.clone(), query.prefix.clone());
        let page = blocking(&self.node, &bucket, Some(&prefix), move |view| {
            let PageQuery { bucket, prefix, delimiter, after, max, .. } = &query;
            let key_after = after.as_ref().map(|after| after.name.as_str());
            let upload_after = after.as_ref().and_then(Marker::upload);
            query::list_uploads(
                view,
                &query::ListUploads { bucket, prefix, delimiter, key_after, upload_after, max: *max },
            )
        })
        .await?;
        self.expect_unsharded(&bucket)?;
        Ok(page)
    }

    fn upload(&self, entry: UploadEntry, encoding: Encoding, is_signed: bool) -> MultipartUpload {
        let owner = self.owner();
        let initiator = if is_signed { Some(entry.row.principal) } else { owner.display_name.clone() };
        MultipartUpload {
            checksum_algorithm: entry.row.checksum.map(|(algorithm, _)| checksums::algorithm(algorithm)),
            checksum_type: entry.row.checksum.map(|(_, kind)| checksums::kind(kind)),
            initiated: Some(timestamp(entry.upload.timestamp.unix_ms())),
            initiator: Some(Initiator { display_name: initiator, id: owner.id.clone() }),
            key: Some(encoding.name(&entry.key)),
            owner: Some(owner),
            storage_class: Some(storage_class::listed(entry.row.attributes.storage_class)),
            upload_id: Some(entry.upload.to_hex()),
        }
    }
}

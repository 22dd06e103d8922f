//! ListObjectsV2 and ListObjects (V1).

use std::borrow::Cow;

use access::{Permission, RequestContext, reads};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as TOKEN;
use catalog::query::{self, Listed};
use catalog::rows::ObjectRow;
use http::HeaderMap;
use node::{Node, ReadView};
use percent_encoding::utf8_percent_encode;
use s3s::dto::{
    CommonPrefix, EncodingType, ListObjectsInput, ListObjectsOutput, ListObjectsV2Input, ListObjectsV2Output,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use s3wire::error_fields::ErrorFields as _;
use s3wire::request::PATH_ESCAPES;
use s3wire::{error, groups};
use types::OrderKey;
use types::groups::Route;
use types::limits::LIST_PAGE_MAX;
use types::state::ReadError;

use crate::freshness::READ_HEADER;
use crate::list_entries::Entries;
use crate::listed_metadata::{Listing, asks_for_metadata};
use crate::shard_pages::{self, Item, Kind, Marker, PageQuery, sharded};
use crate::state::S3Api;

/// Whether a listing percent-encodes names, for clients whose XML parser rejects control characters.
#[derive(Clone, Copy)]
pub(crate) struct Encoding {
    url: bool,
}

impl Encoding {
    pub(crate) fn of(requested: Option<&EncodingType>) -> S3Result<Self> {
        match requested.map(EncodingType::as_str) {
            None | Some("") => Ok(Self { url: false }),
            Some("url") => Ok(Self { url: true }),
            Some(other) => Err(s3_error!(InvalidArgument, "Invalid Encoding Method specified in Request")
                .argument("encoding-type", other)),
        }
    }

    pub(crate) fn name(self, name: &str) -> String {
        self.borrowed(name).into_owned()
    }

    fn borrowed(self, name: &str) -> Cow<'_, str> {
        if self.url { utf8_percent_encode(name, PATH_ESCAPES).into() } else { name.into() }
    }

    /// The prefix that ListObjects repeats. Some SDKs decode it and botocore does not, so only what must be escaped is.
    fn echo(self, prefix: &str) -> String {
        let is_plain = |c: char| {
            !matches!(c, '%' | '+' | '\u{fffe}' | '\u{ffff}') && (!c.is_control() || matches!(c, '\n' | '\t'))
        };
        prefix.chars().map(|c| if is_plain(c) { c.to_string() } else { self.name(&c.to_string()) }).collect()
    }

    pub(crate) fn prefixes(self, prefixes: &[String]) -> Option<Vec<CommonPrefix>> {
        let prefixes: Vec<CommonPrefix> =
            prefixes.iter().map(|prefix| CommonPrefix { prefix: Some(self.name(prefix)) }).collect();
        (!prefixes.is_empty()).then_some(prefixes)
    }
}

/// Validates `max-keys` or a similar parameter, and caps it at the page size.
pub(crate) fn page_len(requested: Option<i32>, name: &str) -> S3Result<usize> {
    let requested = requested.unwrap_or(1000);
    let len = usize::try_from(requested).map_err(|_| {
        s3_error!(InvalidArgument, "Argument {name} must be an integer between 0 and 2147483647")
            .argument(name, requested)
    })?;
    Ok(len.min(LIST_PAGE_MAX))
}

/// Runs a linearizable query of the keys with a prefix. It may scan many rows, so it runs on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    node: &Node,
    bucket: &str,
    prefix: Option<&str>,
    query: impl FnOnce(&ReadView) -> Result<T, ReadError> + Send + 'static,
) -> S3Result<T> {
    of_view(node.read_prefix(bucket, prefix.unwrap_or_default()).await.map_err(|error| error::write(&error))?, query)
        .await
}

pub(crate) async fn of_view<T: Send + 'static>(
    view: ReadView,
    query: impl FnOnce(&ReadView) -> Result<T, ReadError> + Send + 'static,
) -> S3Result<T> {
    let result = tokio::task::spawn_blocking(move || query(&view)).await;
    result.map_err(|_| s3_error!(ServiceUnavailable))?.map_err(|error| error::read(&error))
}

/// What a page of ListObjects holds.
struct PageRequest<'a> {
    prefix: Option<&'a str>,
    delimiter: Option<&'a str>,
    after: Option<String>,
    max: usize,
    encoding: Encoding,
    shows_owner: bool,
    /// The caller needs the rows of the objects too.
    keeps_rows: bool,
}

struct Page {
    entries: Entries,
    rows: Vec<(String, ObjectRow)>,
    /// The key or prefix after which the next page begins.
    next: Option<String>,
    /// Headers for the response.
    headers: HeaderMap,
}

impl S3Api {
    async fn list_page(&self, context: &RequestContext, headers: &HeaderMap, page: PageRequest<'_>) -> S3Result<Page> {
        let Permission { bucket, point, .. } = context.permission()?;
        let row = reads::expect_bucket(&self.node, bucket).await?;
        if let Some(route) = sharded(&row).filter(|_| point.is_none()) {
            return Box::pin(self.list_shards(context, headers, (route, row.created), page)).await;
        }
        let (view, position) = match point {
            None => (self.view(context, headers, bucket, page.prefix.unwrap_or_default()).await?, None),
            Some(point) => self.view_at(context, headers, (bucket, point)).await.map(|(view, at)| (view, Some(at)))?,
        };
        self.expect_unsharded(bucket)?;
        let owned = |text: Option<&str>| text.unwrap_or_default().to_owned();
        let (bucket, prefix, delimiter) = (bucket.clone(), owned(page.prefix), owned(page.delimiter));
        let PageRequest { after, max, encoding, shows_owner, keeps_rows, .. } = page;
        let owner = shows_owner.then(|| self.owner());
        of_view(view, move |view| {
            let list = query::ListObjects {
                bucket: &bucket,
                prefix: &prefix,
                delimiter: &delimiter,
                after: after.as_deref(),
                max,
            };
            let (mut entries, mut rows) = (Entries::new(max, owner), Vec::new());
            let mut visit = |entry: Listed<'_>| {
                let (Listed::Object(name, _) | Listed::Prefix(name)) = entry;
                entries.push(&entry, &encoding.borrowed(name));
                if let (Listed::Object(key, row), true) = (entry, keeps_rows) {
                    rows.push((key.to_owned(), row.clone()));
                }
            };
            let next = match position {
                None => query::visit_objects(view, &list, &mut visit)?,
                Some(position) => catalog::history::visit_objects_at(view, &list, position, &mut visit)?,
            };
            Ok(Page { entries, rows, next, headers: HeaderMap::new() })
        })
        .await
    }

    async fn list_shards(
        &self,
        context: &RequestContext,
        headers: &HeaderMap,
        (route, created): (&Route, OrderKey),
        page: PageRequest<'_>,
    ) -> S3Result<Page> {
        let query = PageQuery {
            kind: Kind::Objects,
            bucket: context.permission()?.bucket.clone(),
            created,
            prefix: page.prefix.unwrap_or_default().to_owned(),
            delimiter: page.delimiter.unwrap_or_default().to_owned(),
            after: page.after.map(|name| Marker { name, id: None }),
            max: page.max,
            has_metadata: page.keeps_rows,
            route: None,
        };
        let passed = groups::select(headers, &[READ_HEADER.as_str()]);
        let (merged, headers) = shard_pages::list(context, route, query, &passed).await?;
        let (mut entries, mut rows) = (Entries::new(page.max, page.shows_owner.then(|| self.owner())), Vec::new());
        for (name, item) in merged.entries {
            if let Item::Object(row, _) = item {
                entries.push(&Listed::Object(&name, &row), &page.encoding.borrowed(&name));
                rows.extend(page.keeps_rows.then_some((name, *row)));
            } else {
                entries.push(&Listed::Prefix(&name), &page.encoding.borrowed(&name));
            }
        }
        Ok(Page { entries, rows, next: merged.next.map(|next| next.name), headers })
    }

    pub(crate) async fn list_objects_v2(
        &self,
        request: S3Request<ListObjectsV2Input>,
    ) -> S3Result<S3Response<ListObjectsV2Output>> {
        let context = RequestContext::of(&request)?;
        let input = request.input;
        let encoding = Encoding::of(input.encoding_type.as_ref())?;
        let max = page_len(input.max_keys, "max-keys")?;
        let after = match input.continuation_token.as_deref() {
            Some(token) => Some(read_token(token)?),
            None => input.start_after.clone().filter(|after| !after.is_empty()),
        };
        let page = self
            .list_page(
                &context,
                &request.headers,
                PageRequest {
                    prefix: input.prefix.as_deref(),
                    delimiter: input.delimiter.as_deref(),
                    after,
                    max,
                    encoding,
                    shows_owner: input.fetch_owner.unwrap_or(false),
                    keeps_rows: asks_for_metadata(&request.uri),
                },
            )
            .await?;
        let count = page.entries.count();
        let rows = page.rows.iter().map(|(key, row)| (key.as_str(), row));
        let metadata = self.listed_metadata(&context, &request.uri, Listing::Objects, rows)?;
        let extra = page.entries.before("</ListBucketResult>").then(metadata);
        Ok(extra.attach(S3Response::with_headers(
            ListObjectsV2Output {
                name: Some(input.bucket),
                prefix: Some(encoding.name(input.prefix.as_deref().unwrap_or_default())),
                max_keys: i32::try_from(max).ok(),
                key_count: i32::try_from(count).ok(),
                continuation_token: input.continuation_token,
                is_truncated: Some(page.next.is_some()),
                next_continuation_token: page.next.as_deref().map(write_token),
                contents: None,
                common_prefixes: None,
                delimiter: input.delimiter.filter(|d| !d.is_empty()).map(|delimiter| encoding.name(&delimiter)),
                encoding_type: input.encoding_type,
                start_after: input.start_after.map(|after| encoding.name(&after)),
                request_charged: None,
            },
            page.headers,
        )))
    }

    pub(crate) async fn list_objects(
        &self,
        request: S3Request<ListObjectsInput>,
    ) -> S3Result<S3Response<ListObjectsOutput>> {
        let context = RequestContext::of(&request)?;
        let input = request.input;
        let encoding = Encoding::of(input.encoding_type.as_ref())?;
        let max = page_len(input.max_keys, "max-keys")?;
        let page = self
            .list_page(
                &context,
                &request.headers,
                PageRequest {
                    prefix: input.prefix.as_deref(),
                    delimiter: input.delimiter.as_deref(),
                    after: input.marker.clone().filter(|marker| !marker.is_empty()),
                    max,
                    encoding,
                    shows_owner: true,
                    keeps_rows: false,
                },
            )
            .await?;
        Ok(page.entries.before("</ListBucketResult>").attach(S3Response::with_headers(
            ListObjectsOutput {
                name: Some(input.bucket),
                prefix: Some(encoding.echo(input.prefix.as_deref().unwrap_or_default())),
                marker: Some(encoding.name(input.marker.as_deref().unwrap_or_default())),
                max_keys: i32::try_from(max).ok(),
                is_truncated: Some(page.next.is_some()),
                // AWS returns it only with a delimiter, but a page that ends early always needs it.
                next_marker: page.next.as_deref().map(|next| encoding.name(next)),
                contents: None,
                common_prefixes: None,
                delimiter: input.delimiter.filter(|d| !d.is_empty()).map(|delimiter| encoding.name(&delimiter)),
                encoding_type: input.encoding_type,
                request_charged: None,
            },
            page.headers,
        )))
    }
}

/// A continuation token. It encodes the last name or key of a page, and is opaque to clients.
pub(crate) fn write_token(last: &str) -> String {
    TOKEN.encode(format!("1{last}"))
}

/// The inverse of [`write_token`].
pub(crate) fn read_token(token: &str) -> S3Result<String> {
    let bytes = TOKEN.decode(token).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let last = bytes.as_deref().and_then(|text| text.strip_prefix('1'));
    last.map(str::to_owned).ok_or_else(|| {
        s3_error!(InvalidArgument, "The continuation token provided is incorrect").argument("continuation-token", token)
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn url_encoding_survives_either_way_of_decoding() {
        let url = Encoding { url: true };
        assert_eq!(url.name("a b+c/ü\u{1}"), "a%20b%2Bc/%C3%BC%01");
        assert_eq!(Encoding { url: false }.name("a b+c"), "a b+c");
        assert!(Encoding::of(Some(&EncodingType::from("gzip".to_owned()))).is_err());
    }

    #[test]
    fn pages_are_bounded() {
        assert_eq!(page_len(None, "max-keys").unwrap(), 1000);
        assert_eq!(page_len(Some(5000), "max-keys").unwrap(), 1000);
        assert_eq!(page_len(Some(0), "max-keys").unwrap(), 0);
        assert!(page_len(Some(-1), "max-keys").is_err());
    }
}

//! Rewrites the names that applications bring from another store into the stored ones: keys with a leading slash, and old version
//! IDs. This happens between authentication and authorization, so policies and operations see the same object.
//!
//! A key is rewritten by the local state, which may lack a new setting. The setting is therefore checked again wherever the rules of
//! access are: after the barrier of a read, and before each proposal of a write.

use access::{Granted, Permission, RequestContext, leading_slash, old_versions, reads};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, Uri};
use node::Detail;
use percent_encoding::{percent_decode_str, utf8_percent_encode};
use s3s::{S3Result, s3_error};
use s3wire::alias::{Alias, SNAPSHOT_HEADER};
use s3wire::names::{is_bucket_name, split_alias};
use s3wire::outcome::version_selector;
use s3wire::request::{PATH_ESCAPES, Query};
use s3wire::{error, groups};
use types::GroupId;

use crate::convert::selector_text;
use crate::state::S3Api;

const COPY_SOURCE: &str = "x-amz-copy-source";
/// The parameters that select another read of a version than GetObject or HeadObject.
const SUBRESOURCES: [&str; 5] = ["acl", "attributes", "legal-hold", "retention", "tagging"];

impl S3Api {
    /// Removes the leading slash from the key in the path, if its bucket ignores it.
    pub fn rewrite_key(&self, head: &mut Parts, host_bucket: Option<&str>) -> S3Result<()> {
        let Some((name, key)) = split(head.uri.path(), host_bucket).filter(|(_, key)| key.starts_with('/')) else {
            return Ok(());
        };
        let Some(bucket) = bucket_of(&name) else { return Ok(()) };
        if !self.ignores_leading_slash(bucket)? {
            return Ok(());
        }
        // The source has both `/a` and `a`, or may get them.
        if s3wire::import::of_headers(&head.headers)?.is_some() {
            return Err(unreachable_key(bucket));
        }
        let start = if host_bucket.is_some() { String::new() } else { format!("/{name}") };
        let path = format!("{start}/{}", stripped(&key)?);
        head.uri = with_target(&head.uri, &path, head.uri.query())?;
        Ok(())
    }

    /// The same for the source of a copy, whose bucket may be in another group.
    pub async fn rewrite_copy_source(&self, headers: &mut HeaderMap, context: &RequestContext) -> S3Result<()> {
        // The operation refuses a header that is malformed or repeated.
        let Some(header) = headers.get_mut(COPY_SOURCE) else { return Ok(()) };
        let text = header.to_str().unwrap_or_default();
        let (path, query) = text.split_at(text.find("?versionId=").unwrap_or(text.len()));
        let Some((name, key)) = split(path, None).filter(|(_, key)| key.starts_with('/')) else { return Ok(()) };
        let Some(bucket) = bucket_of(&name) else { return Ok(()) };
        let is_local =
            context.groups.is_none() || self.node.bucket(bucket).map_err(|error| error::read(&error))?.is_some();
        let is_ignored =
            if is_local { self.ignores_leading_slash(bucket)? } else { ask_owner(self, context, bucket).await? };
        if is_ignored {
            let source = format!("{name}/{}{query}", stripped(&key)?);
            *header = HeaderValue::try_from(source).map_err(|_| s3_error!(InvalidArgument))?;
        }
        Ok(())
    }

    /// Replaces an old ID in the parameter `versionId`. Returns the old ID, which the response repeats.
    pub async fn rewrite_version(
        &self,
        head: &mut Parts,
        host_bucket: Option<&str>,
        context: &RequestContext,
    ) -> S3Result<Option<HeaderValue>> {
        let query = Query::of(&head.uri);
        let Some((sent, (name, key))) = query.get("versionId").zip(split(head.uri.path(), host_bucket)) else {
            return Ok(None);
        };
        // The operation refuses what is malformed.
        let (Ok(version), Some(bucket), Ok(alias)) =
            (version_selector(Some(sent)), bucket_of(&name), Alias::of_request(&name, &head.headers, SNAPSHOT_HEADER))
        else {
            return Ok(None);
        };
        let reads_object =
            head.method.is_safe() && alias.is_none() && SUBRESOURCES.iter().all(|name| query.get(name).is_none());
        if !reads_object && old_versions::unknown(&self.node, bucket, &key, version)?.is_none() {
            return Ok(None);
        }
        if head.method.is_safe() {
            self.refresh(context, &head.headers, bucket, &key).await?;
        } else {
            reads::catch_up(&self.node, bucket, &key).await?;
        }
        // The read needs this barrier and this lookup anyway. It repeats only the lookup, if its conditions turn out to need the body.
        let is_conditional = head.headers.keys().any(|name| name == "range" || name.as_str().starts_with("if-"));
        let detail = if head.method == Method::GET && !is_conditional { Detail::Bytes } else { Detail::Row };
        if reads_object
            && let Some(object) =
                self.node.object_with(bucket, &key, version, &|_| detail).map_err(|error| error::read(&error))?
        {
            if !object.row.marker {
                context.set_shown(&object);
            }
            return Ok(None);
        }
        let point = alias.map(|alias| alias.point);
        let found = old_versions::resolve_local(&self.node, (bucket, &key), point.as_ref(), version).await?;
        if let Some(id) = found.filter(|_| found != version).map(selector_text) {
            let pairs =
                query.pairs().map(|pair| if pair == ("versionId", sent) { (pair.0, id.as_str()) } else { pair });
            let rewritten = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
            head.uri = with_target(&head.uri, head.uri.path(), Some(&rewritten))?;
        }
        Ok(HeaderValue::from_str(sent).ok().filter(|_| sent != "null"))
    }

    /// Authorizes a permission whose key has been rewritten.
    pub(crate) async fn authorize(&self, permission: &Permission) -> S3Result<Granted> {
        let granted = self.authorizer.check(permission).await;
        self.expect_rewritten(&permission.bucket, permission.object.as_deref())?;
        granted
    }

    /// Returns the response of a read only if the current rules grant it, and its key is still the stored one.
    pub(crate) fn release<T>(&self, context: &RequestContext, response: S3Result<T>) -> S3Result<T> {
        let permission = context.permission()?;
        if permission.reads || response.is_err() {
            self.expect_rewritten(&permission.bucket, permission.object.as_deref())?;
        }
        self.authorizer.release(context, response)
    }

    /// Fails if the bucket has begun to ignore the key's slash during the request. A write would store a key that no request can reach.
    pub(crate) fn expect_rewritten(&self, bucket: &str, key: Option<&str>) -> S3Result<()> {
        if key.is_some_and(|key| key.starts_with('/')) && self.ignores_leading_slash(bucket)? {
            return Err(s3_error!(
                ServiceUnavailable,
                "The bucket has just begun to ignore leading slashes. Please try again."
            ));
        }
        Ok(())
    }

    /// The setting in the local state.
    pub(crate) fn ignores_leading_slash(&self, bucket: &str) -> S3Result<bool> {
        let row = self.node.bucket(bucket).map_err(|error| error::read(&error))?;
        Ok(row.is_some_and(|row| row.ignores_leading_slash == Some(true)))
    }
}

/// The error for a request that needs a key to keep its leading slash.
pub(crate) fn unreachable_key(bucket: &str) -> s3s::S3Error {
    s3_error!(
        InvalidArgument,
        "The bucket {bucket} ignores leading slashes, so no stored key starts with one. Remove the slash, or run `entangle bucket leading-slash {bucket} keep`."
    )
}

/// Whether a bucket of another group ignores leading slashes.
async fn ask_owner(api: &S3Api, context: &RequestContext, bucket: &str) -> S3Result<bool> {
    let shard = api.node.map().route(bucket).and_then(|route| route.shards.first().map(|shard| shard.group));
    let request = groups::internal_request(Method::GET, "leading-slash", &HeaderMap::new(), &bucket)?;
    match groups::decode_response(context.call_group(shard.unwrap_or(GroupId::ROOT), request).await?).await {
        // A group with a member of an earlier release cannot have the setting.
        Err(error) if error.code().as_str() == "NotImplemented" => Ok(false),
        response => response.map(http::Response::into_body),
    }
}

/// The bucket or alias, and the decoded key.
fn split(path: &str, host_bucket: Option<&str>) -> Option<(String, String)> {
    let path = percent_decode_str(path).decode_utf8().ok()?;
    let path = path.strip_prefix('/').unwrap_or(&path);
    let (name, key) = host_bucket.map(|name| (name, path)).or_else(|| path.split_once('/'))?;
    Some((name.to_owned(), key.to_owned()))
}

fn bucket_of(name: &str) -> Option<&str> {
    let aliased = split_alias(name).filter(|_| Alias::parse(name).is_some());
    Some(aliased.map_or(name, |(bucket, _)| bucket)).filter(|bucket| is_bucket_name(bucket))
}

/// The stored key, encoded for a path. An empty one would turn the request into one for the bucket.
fn stripped(key: &str) -> S3Result<String> {
    match leading_slash::strip(key).as_str() {
        "" => Err(s3_error!(InvalidArgument, "The key has only slashes, and its bucket ignores leading slashes.")),
        key => Ok(utf8_percent_encode(key, PATH_ESCAPES).to_string()),
    }
}

fn with_target(uri: &Uri, path: &str, query: Option<&str>) -> S3Result<Uri> {
    let target = query.map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(target).map_err(|_| s3_error!(InvalidURI))?);
    Uri::from_parts(parts).map_err(|_| s3_error!(InvalidURI))
}

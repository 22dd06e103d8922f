//! DeleteObject and DeleteObjects.

use std::collections::BTreeMap;
use std::time::Duration;

use access::limits::AUTHORIZATION_ATTEMPTS_MAX;
use access::{denied, leading_slash, old_versions, reads};
use futures::future::join_all;
use http::{HeaderMap, Method};
use node::Node;
use s3s::dto::{
    DeleteObjectInput, DeleteObjectOutput, DeleteObjectsInput, DeleteObjectsOutput, DeletedObject, ETag, Error,
    ObjectIdentifier,
};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};
use s3wire::old_versions::is_placeholder;
use s3wire::outcome::{receipt_headers, version_selector, version_text};
use s3wire::{error, groups};
use types::command::{Condition, DeleteItem, DeleteObjects, EtagMatch, VersionSelector};
use types::groups::Route;
use types::limits::{DELETE_ITEMS_MAX, KEY_LEN_MAX};
use types::outcome::DeleteResult;
use types::{GroupId, Op, Outcome};

use crate::call::Call;
use crate::conditions::{self, etag_match, unix_secs};
use crate::shard_pages::sharded;
use crate::state::S3Api;
use crate::write::{Committed, rules_keep_changing, unexpected};
use crate::{mirror, unimplemented};

/// Together, as long as a router waits for a handover.
const HANDOVER_ATTEMPTS_MAX: u32 = 50;
const HANDOVER_PAUSE: Duration = Duration::from_millis(100);

const FORCE_HEADER: &str = "x-minio-force-delete";

/// The headers that apply to each group's part of a DeleteObjects.
const PASSED_HEADERS: [&str; 3] = ["amz-sdk-invocation-id", "x-entangle-request-id", "x-entangle-wait"];

/// The result for each item of a DeleteObjects, `None` where it is denied, and the headers of the write.
type Deletions = (Vec<Option<DeleteResult>>, HeaderMap);

/// The indices of the items that one group owns, and what became of them.
type Part = (Vec<usize>, S3Result<Deletions>);

impl S3Api {
    pub(crate) async fn delete_object(
        &self,
        mut request: S3Request<DeleteObjectInput>,
    ) -> S3Result<S3Response<DeleteObjectOutput>> {
        let call = Call::of(&mut request)?;
        refuse_force(&call.headers)?;
        let input = request.input;
        let condition = Condition {
            if_match: input.if_match.as_ref().map(etag_match),
            if_size: input.if_match_size.map(size).transpose()?,
            if_modified_at: input.if_match_last_modified_time.as_ref().map(unix_secs),
            ..Condition::default()
        };
        let condition = mirror::with_name(condition, &call.headers);
        let version = version_selector(input.version_id.as_deref())?;
        let bypass = self.bypass(&input.bucket, input.bypass_governance_retention).await?;
        let item = DeleteItem { key: input.key, version, condition, bypass, ..DeleteItem::default() };
        let op = Op::DeleteObjects(DeleteObjects { bucket: input.bucket, items: vec![item] });
        let (outcome, headers) = self.write(&call, op).await?;
        let Outcome::Deleted(results) = &outcome else { return Err(unexpected(&outcome)) };
        let [result] = results.as_slice() else { return Err(unexpected(&outcome)) };
        if let Some(refused) = &result.refused {
            let mut response = conditions::refusal(refused, &call.headers);
            response.set_headers(headers);
            return Err(response);
        }
        let output = DeleteObjectOutput {
            delete_marker: (result.marker.is_some() || result.removed_marker).then_some(true),
            version_id: version_text(
                result.marker.or(result.removed).filter(|_| !result.null_version),
                result.null_version,
            ),
            request_charged: None,
        };
        Ok(S3Response::with_headers(output, headers))
    }

    pub(crate) async fn delete_objects(
        &self,
        mut request: S3Request<DeleteObjectsInput>,
    ) -> S3Result<S3Response<DeleteObjectsOutput>> {
        let call = Call::of(&mut request)?;
        refuse_force(&call.headers)?;
        let input = request.input;
        let named = input.delete.objects;
        if named.is_empty() || named.len() > DELETE_ITEMS_MAX {
            return Err(s3_error!(MalformedXML));
        }
        let row = reads::expect_bucket(&self.node, &input.bucket).await?;
        let bypass = self.bypass(&input.bucket, input.bypass_governance_retention).await?;
        let mut errors = Vec::new();
        let mut items = Vec::with_capacity(named.len());
        let mut requested = Vec::with_capacity(named.len());
        for mut object in named {
            if let Some(stored) = leading_slash::stored_key(&row, &object.key) {
                object.key = stored;
            }
            match item(&object) {
                Ok(item) => {
                    let condition = mirror::with_name(item.condition, &call.headers);
                    items.push(DeleteItem { condition, bypass, ..item });
                    requested.push(object);
                }
                Err(refused) => errors.push(failed(&object, &refused)),
            }
        }
        let mut output = DeleteObjectsOutput::default();
        let mut headers = HeaderMap::new();
        if !items.is_empty() {
            let parts = match sharded(&row) {
                Some(route) => Box::pin(delete_in_shards(&self.node, &call, &input.bucket, route, &items)).await?,
                None => {
                    vec![((0..items.len()).collect(), Ok(self.delete_granted(&call, &input.bucket, items).await?))]
                }
            };
            let results = in_order(&parts);
            headers = parts
                .iter()
                .find_map(|(_, part)| Some(part.as_ref().ok()?.1.clone()).filter(|set| !set.is_empty()))
                .unwrap_or_default();
            let quiet = input.delete.quiet.unwrap_or(false);
            let mut deleted = Vec::new();
            for (object, result) in requested.into_iter().zip(results) {
                match result {
                    Err(error) => errors.push(failed(&object, error)),
                    Ok(None) => errors.push(failed(&object, &denied())),
                    Ok(Some(DeleteResult { refused: Some(refused), .. })) => {
                        errors.push(failed(&object, &error::refusal(refused)));
                    }
                    Ok(Some(_)) if quiet => {}
                    Ok(Some(result)) => deleted.push(done(object, result)),
                }
            }
            output.deleted = Some(deleted);
        }
        output.errors = Some(errors);
        Ok(S3Response::with_headers(output, headers))
    }

    /// Deletes the items that the caller may delete. The result for every other item is `None`.
    pub(crate) async fn delete_granted(
        &self,
        call: &Call,
        bucket: &str,
        mut items: Vec<DeleteItem>,
    ) -> S3Result<Deletions> {
        old_versions::resolve_items(&self.node, bucket, &mut items).await?;
        // A deletion has no body, so any operation without one stands for it.
        let mut deadline = Some(self.node.accept_write(&Op::Barrier, call.context.delay()));
        for _ in 0..AUTHORIZATION_ATTEMPTS_MAX {
            let (versions, granted) = self.authorize_deletions(call, bucket, &items).await?;
            let items: Vec<DeleteItem> =
                items.iter().zip(&granted).filter(|(_, granted)| **granted).map(|(item, _)| item.clone()).collect();
            if items.is_empty() {
                return Ok((vec![None; granted.len()], HeaderMap::new()));
            }
            let mut op = Op::DeleteObjects(DeleteObjects { bucket: bucket.to_owned(), items });
            let Ok(committed) = self.propose(call, &mut op, versions, &mut deadline).await? else { continue };
            let Committed { outcome, order, receipt } = committed;
            let headers = receipt_headers(order, receipt.as_deref());
            let Outcome::Deleted(results) = outcome else { return Err(unexpected(&outcome)) };
            let mut results = results.into_iter();
            return Ok((granted.iter().map(|granted| if *granted { results.next() } else { None }).collect(), headers));
        }
        Err(rules_keep_changing())
    }
}

/// Has each group authorize and delete its own items. The part with the first item comes first. Fails only if every part does.
async fn delete_in_shards(
    node: &Node,
    call: &Call,
    bucket: &str,
    route: &Route,
    items: &[DeleteItem],
) -> S3Result<Vec<Part>> {
    let headers = &groups::select(&call.headers, &PASSED_HEADERS);
    let delete = |(group, indices): (GroupId, Vec<usize>)| async move {
        let items = indices.iter().map(|index| items[*index].clone()).collect();
        let deleted = delete_in_group(call, group, headers, &DeleteObjects { bucket: bucket.to_owned(), items }).await;
        (indices, deleted)
    };
    let (mut route, mut left, mut parts) = (route.clone(), Vec::from_iter(0..items.len()), Vec::new());
    for attempt in 1..=HANDOVER_ATTEMPTS_MAX {
        let mut owned: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
        for index in left.drain(..) {
            owned.entry(route.owner(&items[index].key)).or_default().push(index);
        }
        // Clients do not repeat single items, so those that a handover has refused are sent again here.
        for part in join_all(owned.into_iter().map(delete)).await {
            match part {
                (indices, Err(error)) if attempt < HANDOVER_ATTEMPTS_MAX && error::is_wrong_group(&error) => {
                    left.extend(indices);
                }
                part => parts.push(part),
            }
        }
        if left.is_empty() {
            break;
        }
        left.sort_unstable();
        tokio::time::sleep(HANDOVER_PAUSE).await;
        let row = node.bucket(bucket).map_err(|error| error::read(&error))?;
        route = row.and_then(|row| row.route().cloned()).unwrap_or(route);
    }
    parts.sort_by_key(|(indices, _)| indices.first().copied());
    if parts.iter().all(|(_, part)| part.is_err())
        && let Some((_, Err(error))) = parts.pop()
    {
        return Err(error);
    }
    Ok(parts)
}

async fn delete_in_group(
    call: &Call,
    group: GroupId,
    headers: &HeaderMap,
    part: &DeleteObjects,
) -> S3Result<Deletions> {
    // An earlier release would report an old version ID as deleted, and keep the version. It refuses the second name.
    let is_old = |item: &DeleteItem| matches!(item.version, Some(VersionSelector::Id(id)) if is_placeholder(id));
    let name = if part.items.iter().any(is_old) { "delete-imported" } else { "delete" };
    let request = groups::internal_request(Method::POST, name, headers, part)?;
    let response = call.context.call_group(group, request).await?;
    let (head, results) = groups::decode_response::<Vec<Option<DeleteResult>>>(response).await?.into_parts();
    if results.len() != part.items.len() {
        return Err(s3_error!(InternalError));
    }
    Ok((results, groups::select(&head.headers, &["x-entangle-order", "x-entangle-receipt"])))
}

/// The result for each item, in the order of the request. A part that has failed gives its error to all its items.
fn in_order(parts: &[Part]) -> Vec<Result<Option<&DeleteResult>, &S3Error>> {
    let mut results = Vec::new();
    for (indices, part) in parts {
        let result = |at: usize| part.as_ref().map(|(deleted, _)| deleted.get(at).and_then(Option::as_ref));
        results.extend(indices.iter().enumerate().map(|(at, index)| (*index, result(at))));
    }
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

/// With this header MinIO deletes a whole prefix with all its versions. An ordinary deletion would report success and keep them.
fn refuse_force(headers: &HeaderMap) -> S3Result<()> {
    if is_forced(headers) { Err(unimplemented::header(FORCE_HEADER)) } else { Ok(()) }
}

pub(crate) fn is_forced(headers: &HeaderMap) -> bool {
    headers.get(FORCE_HEADER).is_some_and(|value| !value.as_bytes().eq_ignore_ascii_case(b"false"))
}

fn size(size: i64) -> S3Result<u64> {
    u64::try_from(size).map_err(|_| s3_error!(InvalidArgument, "The size is negative."))
}

fn any_or_tag(tag: &ETag) -> EtagMatch {
    match tag.value() {
        "*" => EtagMatch::Any,
        value => EtagMatch::OneOf(vec![value.to_owned()]),
    }
}

fn item(object: &ObjectIdentifier) -> S3Result<DeleteItem> {
    if object.key.is_empty() {
        return Err(s3_error!(UserKeyMustBeSpecified, "The key is empty."));
    }
    if object.key.len() > KEY_LEN_MAX {
        return Err(s3_error!(KeyTooLongError, "Your key is too long"));
    }
    let version = object.version_id.as_deref().filter(|version| !version.is_empty());
    let version =
        version_selector(version).map_err(|_| s3_error!(NoSuchVersion, "The specified version does not exist."))?;
    let condition = Condition {
        if_match: object.e_tag.as_ref().map(any_or_tag),
        if_size: object.size.map(size).transpose()?,
        if_modified_at: object.last_modified_time.as_ref().map(unix_secs),
        ..Condition::default()
    };
    Ok(DeleteItem { key: object.key.clone(), version, condition, ..DeleteItem::default() })
}

fn done(object: ObjectIdentifier, result: &DeleteResult) -> DeletedObject {
    let marker = result.marker.is_some() || result.removed_marker;
    let marker_version = if marker {
        version_text(result.marker.or(result.removed).filter(|_| !result.null_version), result.null_version)
    } else {
        None
    };
    DeletedObject {
        delete_marker: marker.then_some(true),
        delete_marker_version_id: marker_version,
        version_id: object.version_id.filter(|version| !version.is_empty()),
        key: Some(object.key),
    }
}

fn failed(object: &ObjectIdentifier, error: &S3Error) -> Error {
    let code = error.code().as_str();
    Error {
        code: Some(code.to_owned()),
        key: Some(object.key.clone()),
        message: Some(error.message().unwrap_or_else(|| error::default_message(code)).to_owned()),
        version_id: object.version_id.clone(),
    }
}

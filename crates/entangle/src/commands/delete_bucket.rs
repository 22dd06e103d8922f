//! `entangle bucket delete`

use client::{Client, Error, List, ListedObject, ListedUpload, Request};
use futures::{StreamExt as _, stream};
use http::Method;
use serde_json::json;

use crate::bucket_path;
use crate::cli::BucketDeleteArgs;
use crate::console::{Console, Report, bytes, counted, escaped};
use crate::exit::Failure;
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::Environment;

/// Each deletion takes a round trip to a quorum, which may be in another region.
const DELETIONS_AT_ONCE: usize = 64;
const RESPONSE_LEN_MAX: usize = 64 << 10;

pub(super) async fn run(
    args: &BucketDeleteArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let name = bucket_path::checked_name(&args.bucket)?;
    if args.remote.group.is_some() {
        let advice = "to delete one group's spare copy or orphan, use `entangle group purge`";
        return Err(Failure::usage(format!("a bucket is deleted in all groups, so leave out --group; {advice}")).into());
    }
    let (remote, mut versions) = (Remote::open(&args.remote, environment)?, 0);
    // This attempt finds snapshots, a move or a missing right before any object is deleted.
    if !delete_if_empty(&remote, name).await? {
        confirm(args, &remote, name, console).await?;
        delete_with_contents(&remote, name, &mut versions, console).await.map_err(|failure| {
            let done = describe_versions(versions);
            Failure::new(failure.exit, format!("stopped after deleting {done} of {name}: {}", failure.sentence))
        })?;
    }
    let contents = if versions == 0 { String::new() } else { format!(" and {}", describe_versions(versions)) };
    Ok(Report::done(json!({ "bucket": name, "deleted_versions": versions }), format!("Deleted s3://{name}{contents}.")))
}

async fn confirm(args: &BucketDeleteArgs, remote: &Remote, name: &str, console: Console) -> Result<(), Failure> {
    if !args.force {
        return Err(Failure::failed(format!(
            "the bucket {name} is not empty; to delete it with all its objects and their versions, add --force"
        )));
    }
    if args.yes || !console.can_ask() {
        return Ok(());
    }
    // The key may lack the right to read the usage.
    let usage = remote.request(|api| api.usage()).await.ok();
    let bucket = usage.as_ref().and_then(|usage| usage.buckets.iter().find(|bucket| bucket.name == name));
    let size = bucket.and_then(|bucket| bucket.objects.zip(bucket.bytes));
    let size = size.map(|(objects, len)| {
        format!("The bucket holds {} with {}. ", counted(objects, "object", "objects"), bytes(len))
    });
    let question = format!(
        "{}{}Deleting a bucket cannot be undone.\nDelete s3://{name} with all its objects and their versions?",
        super::effects::cluster_line(remote),
        size.unwrap_or_default()
    );
    if console.confirm(&question) {
        return Ok(());
    }
    Err(Failure::failed(format!("the bucket {name} is unchanged")))
}

async fn delete_if_empty(remote: &Remote, name: &str) -> Result<bool, Failure> {
    match send(&remote.client, Request::new(Method::DELETE, format!("/{name}"))).await {
        Ok(()) => Ok(true),
        Err(Error::Refused(refused)) if refused.code == "BucketNotEmpty" => Ok(false),
        Err(error) => Err(remote.failure(&error)),
    }
}

async fn delete_with_contents(
    remote: &Remote,
    name: &str,
    versions: &mut u64,
    console: Console,
) -> Result<(), Failure> {
    let delete = |version: &ListedObject| {
        Request::new(Method::DELETE, format!("/{name}/{}", version.key))
            .query("versionId", version.version_id.as_deref().unwrap_or("null"))
    };
    // Delete markers go last. Otherwise a deleted object would reappear if one of its versions stayed, as a locked one does.
    for with_markers in [false, true] {
        let request_for = |version: &ListedObject| (with_markers || !version.is_delete_marker).then(|| delete(version));
        delete_listed(remote, List::versions(name), request_for, versions, console).await?;
    }
    let abort = |listed: &ListedUpload| Some(listed.upload.abort_request());
    delete_listed(remote, List::uploads(name), abort, &mut 0, console).await?;
    if delete_if_empty(remote, name).await? {
        return Ok(());
    }
    Err(Failure::failed(
        "the bucket is still not empty; stop the clients that write to it, check `entangle group list` for an orphan \
         of it, and run this command again",
    ))
}

/// Sends the request, if any, for each listed entry. After a failure, it finishes the page, so that `deleted` stays right.
async fn delete_listed<T: Clone>(
    remote: &Remote,
    list: List<T>,
    request_for: impl Fn(&T) -> Option<Request>,
    deleted: &mut u64,
    console: Console,
) -> Result<(), Failure> {
    let (client, mut progress) = (&remote.client, Progress::new(&console));
    let mut next = Some(client.list(&list).await.map_err(|error| remote.failure(&error))?);
    while let Some(page) = next.take() {
        // The cursor names a version of this page, so it is used while that version exists.
        if let Some(cursor) = page.next {
            next = Some(client.list(&list.clone().after(cursor)).await.map_err(|error| remote.failure(&error))?);
        }
        let requests: Vec<Request> = page.entries.iter().filter_map(&request_for).collect();
        let mut results = stream::iter(requests)
            .map(|request| async move { (request.path.clone(), send(client, request).await) })
            .buffer_unordered(DELETIONS_AT_ONCE);
        let mut first_failure = None;
        while let Some((path, result)) = results.next().await {
            match result {
                Ok(()) => *deleted += 1,
                Err(error) => first_failure = first_failure.or(Some((path, remote.failure(&error)))),
            }
            progress.show("deleted", *deleted, 0, false);
        }
        if let Some((path, failure)) = first_failure {
            return Err(Failure::new(failure.exit, format!("s3:/{}: {}", escaped(&path), failure.sentence)));
        }
    }
    Ok(())
}

async fn send(client: &Client, request: Request) -> Result<(), Error> {
    client.send_ok(request).await?.bytes(RESPONSE_LEN_MAX).await.map(drop)
}

fn describe_versions(count: u64) -> String {
    counted(count, "object version", "object versions")
}

//! `entangle bucket uploads`

use std::time::{Duration, SystemTime};

use client::{Error, List, ListedUpload, MultipartUpload};
use futures::{StreamExt as _, stream};
use serde_json::json;

use crate::bucket_path;
use crate::cli::BucketUploadsArgs;
use crate::console::{Align, Console, Report, bytes, count, counted, escaped, table};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;
use crate::when;

const REQUESTS_AT_ONCE: usize = 32;
/// The uploads that the output names. The totals cover all.
const NAMED_MAX: usize = 1000;

struct Upload {
    id: MultipartUpload,
    parts: u64,
    len: u64,
    /// When it began, or got its newest part.
    active_at: SystemTime,
}

pub(super) async fn run(
    args: &BucketUploadsArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let name = bucket_path::checked_name(&args.bucket)?;
    let remote = Remote::open(&args.remote, environment)?;
    let list = List::uploads(name).prefix(args.prefix.as_deref().unwrap_or_default());
    let (mut next, mut named, mut total, mut len) = (Some(list.clone()), Vec::<Upload>::new(), 0_u64, 0_u64);
    while let Some(query) = next {
        let page = remote.client.list(&query).await.map_err(|error| remote.failure(&error))?;
        next = page.next.map(|cursor| list.clone().after(cursor));
        let requests: Vec<_> = page.entries.into_iter().map(|listed| handle(&remote, listed, args)).collect();
        let mut results = stream::iter(requests).buffered(REQUESTS_AT_ONCE);
        while let Some(result) = results.next().await {
            let Some(upload) = result? else { continue };
            (total, len) = (total + 1, len.saturating_add(upload.len));
            named.extend((named.len() < NAMED_MAX).then_some(upload));
        }
    }
    let describe = |upload: &Upload| json!({ "key": upload.id.key, "upload_id": upload.id.id, "parts": upload.parts, "bytes": upload.len, "last_active": time(upload) });
    let uploads: Vec<_> = named.iter().map(describe).collect();
    let document = json!({ "bucket": name, "aborted": args.abort, "count": total, "bytes": len, "uploads": uploads });
    let verb = if args.abort { "Aborted " } else { "" };
    let mut text = format!("{verb}{} with {}\n", counted(total, "unfinished upload", "unfinished uploads"), bytes(len));
    if !named.is_empty() {
        let row =
            |upload: &Upload| [escaped(&upload.id.key), count(upload.parts), bytes(upload.len), last_active(upload)];
        text += &table(
            console.style,
            Align::Right,
            ["key", "parts", "size", "last active"],
            named.iter().map(row).collect::<Vec<_>>(),
        );
    }
    if total > NAMED_MAX as u64 {
        text += &format!("  and {} more; --prefix selects fewer\n", count(total - NAMED_MAX as u64));
    }
    Ok(Report::done(document, text))
}

/// Measures an upload, and aborts it if asked. `None` if it is not idle, or has ended meanwhile.
async fn handle(remote: &Remote, listed: ListedUpload, args: &BucketUploadsArgs) -> Result<Option<Upload>, Failure> {
    let handled = async {
        let upload = measure(remote, listed).await?;
        if args.idle.is_some_and(|idle| upload.active_at.elapsed().unwrap_or(Duration::ZERO) < idle) {
            return Ok(None);
        }
        if args.abort {
            remote.client.abort_multipart_upload(&upload.id).await?;
        }
        Ok(Some(upload))
    };
    match handled.await {
        Err(Error::Refused(refused)) if refused.code == "NoSuchUpload" => Ok(None),
        handled => handled.map_err(|error| remote.failure(&error)),
    }
}

async fn measure(remote: &Remote, listed: ListedUpload) -> Result<Upload, Error> {
    // An upload with an unreadable date counts as active, so that it is not aborted by mistake.
    let date = |text: &str| humantime::parse_rfc3339(text).unwrap_or_else(|_| SystemTime::now());
    let (list, active_at) = (List::parts(&listed.upload), date(listed.xml.required("Initiated")?));
    let (mut upload, mut next) = (Upload { id: listed.upload, parts: 0, len: 0, active_at }, Some(list.clone()));
    while let Some(query) = next {
        let page = remote.client.list(&query).await?;
        next = page.next.map(|cursor| list.clone().after(cursor));
        for part in page.entries {
            upload.parts += 1;
            upload.len = upload.len.saturating_add(part.xml.required("Size")?.parse().unwrap_or(0));
            upload.active_at = upload.active_at.max(date(part.xml.required("LastModified")?));
        }
    }
    Ok(upload)
}

fn last_active(upload: &Upload) -> String {
    format!("{} ago", when::span(upload.active_at.elapsed().unwrap_or_default().as_secs()))
}

fn time(upload: &Upload) -> String {
    humantime::format_rfc3339_seconds(upload.active_at).to_string()
}

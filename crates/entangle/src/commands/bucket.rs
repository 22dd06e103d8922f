//! `entangle bucket list`, `quota` and `inline-limit`

use api::buckets::{Bucket, Public, RetainedQuota, SetInlineLimit, SetQuota};

use crate::cli::{BucketCommand, BucketInlineLimitArgs, BucketQuotaArgs};
use crate::console::{Console, Report, bytes, columns, count, counted, escaped};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;

pub(super) async fn run(
    command: &BucketCommand,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    match command {
        BucketCommand::List(args) => {
            let usage = Remote::open(&args.remote, environment)?.request(|api| api.usage()).await?;
            let total = counted(usage.buckets.len() as u64, "bucket", "buckets");
            let retained = describe_retained(usage.retained_quotas.as_deref().unwrap_or_default(), console);
            let text = format!("{total}\n{}{retained}", describe(&usage.buckets, console));
            Ok(Report::done(usage.into_json(), text))
        }
        BucketCommand::Placement(args) => super::storage::run_placement(args, console, environment).await,
        BucketCommand::Restore(args) => Box::pin(super::restore_bucket::run(args, console, environment)).await,
        BucketCommand::Quota(args) => set_quota(args, console, environment).await,
        BucketCommand::InlineLimit(args) => set_inline_limit(args, console, environment).await,
    }
}

async fn set_inline_limit(
    args: &BucketInlineLimitArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let request = SetInlineLimit { bytes: inline_limit(&args.size)? };
    let name = args.bucket.trim_start_matches("s3://").trim_end_matches('/');
    let bucket = Remote::open(&args.remote, environment)?.request(|api| api.set_inline_limit(name, &request)).await?;
    let text = describe(std::slice::from_ref(&*bucket), console);
    Ok(Report::done(bucket.into_json(), text))
}

/// `None` for `default`.
fn inline_limit(text: &str) -> Result<Option<u64>, Failure> {
    if text == "default" {
        return Ok(None);
    }
    match text.parse::<bytesize::ByteSize>().map(|size| size.as_u64()) {
        Ok(len) if len <= types::limits::INLINE_BODY_LEN_MAX as u64 => Ok(Some(len)),
        _ => {
            Err(Failure::usage(format!("{text:?} is not an inline limit; give a size of at most 128KiB, or `default`")))
        }
    }
}

/// A limit whose flag is left out stays as it is.
async fn set_quota(args: &BucketQuotaArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let size =
        limit("size", args.size.as_deref(), |text| text.parse::<bytesize::ByteSize>().ok().map(|size| size.as_u64()))?;
    let objects = limit("objects", args.objects.as_deref(), |text| text.parse().ok())?;
    let name = args.bucket.trim_start_matches("s3://").trim_end_matches('/');
    let remote = Remote::open(&args.remote, environment)?;
    let usage = remote.request(|api| api.usage()).await?.into_inner();
    let retained = usage.retained_quotas.into_iter().flatten().map(|retained| (retained.name, retained.quota));
    let mut quotas = usage.buckets.into_iter().map(|bucket| (bucket.name, bucket.quota)).chain(retained);
    let before = quotas.find(|(bucket, _)| bucket == name).map(|(_, quota)| quota).unwrap_or_default();
    let quota = SetQuota { bytes: size.unwrap_or(before.bytes), objects: objects.unwrap_or(before.objects) };
    let bucket = remote.request(|api| api.set_quota(name, &quota)).await?;
    let text = describe(std::slice::from_ref(&*bucket), console);
    Ok(Report::done(bucket.into_json(), text))
}

/// `None` without the flag, and `Some(None)` for `none`.
fn limit(flag: &str, text: Option<&str>, parse: fn(&str) -> Option<u64>) -> Result<Option<Option<u64>>, Failure> {
    let wrong = |text| Failure::usage(format!("--{flag}: {text:?} is not a limit; give a number, or `none`"));
    text.map(|text| if text == "none" { Ok(None) } else { parse(text).map(Some).ok_or_else(|| wrong(text)) })
        .transpose()
}

fn describe(buckets: &[Bucket], console: Console) -> String {
    let part = |used: Option<u64>, limit: Option<u64>, show: fn(u64) -> String| {
        let used = used.map_or_else(|| "(counting)".to_owned(), show);
        limit.map_or_else(|| used.clone(), |limit| format!("{used} of {}", show(limit)))
    };
    let row = |bucket: &Bucket| {
        let size = part(bucket.bytes, bucket.quota.bytes, bytes);
        let objects = part(bucket.objects, bucket.quota.objects, count);
        let public = describe_public(bucket.public.unwrap_or_default(), console);
        let retained = bucket.retained_bytes.filter(|len| *len > 0).map(|len| format!("  retained: {}", bytes(len)));
        let inline = bucket.inline_limit.map(|len| format!("  inline limit: {}", bytes(len.into())));
        let notes: String = retained.into_iter().chain(inline).collect();
        (escaped(&bucket.name), format!("{size:>24}  objects: {objects}{notes}{public}"))
    };
    columns(console.style, &buckets.iter().map(row).collect::<Vec<_>>())
}

fn describe_public(Public { list, read, write }: Public, console: Console) -> String {
    let actions = [(list, "list"), (read, "read"), (write, "write")];
    let allowed: Vec<&str> = actions.into_iter().filter_map(|(is_allowed, name)| is_allowed.then_some(name)).collect();
    if allowed.is_empty() {
        return String::new();
    }
    format!("  {}", console.style.bad(&format!("public: {}", allowed.join(", "))))
}

fn describe_retained(quotas: &[RetainedQuota], console: Console) -> String {
    if quotas.is_empty() {
        return String::new();
    }
    let row = |RetainedQuota { name, quota }: &RetainedQuota| {
        let limits = [quota.bytes.map(bytes), quota.objects.map(|limit| counted(limit, "object", "objects"))];
        (escaped(name), limits.into_iter().flatten().collect::<Vec<_>>().join(", "))
    };
    let rows: Vec<_> = quotas.iter().map(row).collect();
    format!("\nQuotas of deleted buckets, which apply if they are created again\n{}", columns(console.style, &rows))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inline_limit_is_a_small_size_or_the_default() {
        for (text, expected) in [("0", Some(0)), ("4KiB", Some(4096)), ("128KiB", Some(131_072)), ("default", None)] {
            assert_eq!(inline_limit(text).ok(), Some(expected), "{text}");
        }
        for text in ["129KiB", "none", ""] {
            assert!(inline_limit(text).is_err(), "{text}");
        }
    }
}

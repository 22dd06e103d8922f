//! `entangle bucket create`, `list`, `quota`, `inline-limit` and `leading-slash`

use api::buckets::{Bucket, Public, RetainedQuota, SetInlineLimit, SetLeadingSlash, SetQuota, UsageWithUploads};
use api::groups::GroupName;
use client::{Error, Parsed};
use serde_json::json;

use crate::bucket_path;
use crate::cli::{BucketCommand, BucketCreateArgs, BucketInlineLimitArgs, BucketQuotaArgs};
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
            let response = Remote::open(&args.remote, environment)?.request(|api| api.usage()).await?;
            let response = Parsed::<UsageWithUploads>::from_json(response.into_json())?;
            let (usage, uploads) = (&response.usage, describe_uploads(&response, console));
            let total = counted(usage.buckets.len() as u64, "bucket", "buckets");
            let retained = describe_retained(usage.retained_quotas.as_deref().unwrap_or_default(), console);
            let missing = describe_missing(usage.missing_groups.as_deref().unwrap_or_default(), console);
            let text = format!("{total}\n{}{missing}{uploads}{retained}", describe(&usage.buckets, console));
            Ok(Report::done(response.into_json(), text))
        }
        BucketCommand::Show(args) => Box::pin(super::bucket_show::run(args, console, environment)).await,
        BucketCommand::Create(args) => Box::pin(create(args, environment)).await,
        BucketCommand::Delete(args) => Box::pin(super::delete_bucket::run(args, console, environment)).await,
        BucketCommand::Placement(args) => super::storage::run_placement(args, console, environment).await,
        BucketCommand::Move(args) => Box::pin(super::moves::run(args, None, console, environment)).await,
        BucketCommand::Split(args) => Box::pin(super::moves::run(&args.moved, Some(args), console, environment)).await,
        BucketCommand::Restore(args) => Box::pin(super::restore_bucket::run(args, console, environment)).await,
        BucketCommand::Uploads(args) => Box::pin(super::uploads::run(args, console, environment)).await,
        BucketCommand::Quota(args) => set_quota(args, console, environment).await,
        BucketCommand::InlineLimit(args) => set_inline_limit(args, console, environment).await,
        BucketCommand::LeadingSlash(args) => {
            let request = SetLeadingSlash { ignore: args.mode == "ignore" };
            let name = bucket_path::name(&args.bucket);
            let remote = Remote::open(&args.remote, environment)?;
            let bucket = remote.request(|api| api.set_leading_slash(name, &request)).await?;
            let text = describe(std::slice::from_ref(&*bucket), console);
            Ok(Report::done(bucket.into_json(), text))
        }
    }
}

async fn create(args: &BucketCreateArgs, environment: &Environment) -> anyhow::Result<Report> {
    let name = bucket_path::checked_name(&args.bucket)?;
    crate::remote::refuse_group(&args.remote)?;
    let remote = Remote::open(&args.remote, environment)?;
    // In us-east-1, S3 reports success for a bucket that exists, which may be in another location.
    if remote.client.has_bucket(name).await.map_err(|error| remote.failure(&error))? {
        return Ok(existing(&remote, name, args).await?);
    }
    let created = match &args.location {
        Some(location) => {
            remote.expect_location(location).await?;
            remote.client.create_bucket_in(name, location).await
        }
        None => remote.client.create_bucket(name).await,
    };
    match created {
        Ok(()) => {}
        Err(Error::Refused(refused)) if refused.code == "InvalidBucketName" => return Err(invalid_name(name).into()),
        // Another client has created it since the check.
        Err(Error::Refused(refused)) if refused.code == "BucketAlreadyOwnedByYou" => {
            return Ok(existing(&remote, name, args).await?);
        }
        Err(error) => return Err(remote.failure(&error).into()),
    }
    let place = args.location.as_deref().map(|location| format!(" in {}", escaped(location))).unwrap_or_default();
    let mut json = json!({ "bucket": name, "location": args.location });
    if args.if_absent {
        json["created"] = json!(true);
    }
    Ok(Report::done(json, format!("Created s3://{name}{place}.")))
}

/// With `--if-absent`, success promises that the bucket is where `--location` asks for it.
async fn existing(remote: &Remote, name: &str, args: &BucketCreateArgs) -> Result<Report, Failure> {
    if !args.if_absent {
        return Err(Failure::failed(format!("the bucket {name} exists; `entangle bucket list` shows its location")));
    }
    if let Some(location) = &args.location {
        let usage = remote.request(|api| api.usage()).await?;
        if !usage.buckets.iter().any(|bucket| bucket.name == name && bucket.location.as_ref() == Some(location)) {
            return Err(Failure::failed(format!(
                "the bucket {name} exists, but is not listed in the location {location}; see `entangle bucket show {name}`"
            )));
        }
    }
    let json = json!({ "bucket": name, "location": args.location, "created": false });
    Ok(Report::done(json, format!("s3://{name} exists already, and is unchanged.")))
}

fn invalid_name(name: &str) -> Failure {
    let rule = if catalog::is_bucket_name(name) {
        "begin and end it with a letter or digit, and avoid `..`, IP addresses, and what S3 reserves, such as `xn--` and `-s3alias`"
    } else {
        "use 3 to 63 lower-case letters, digits, dots and hyphens"
    };
    Failure::failed(format!("`{name}` is not a valid bucket name: {rule}"))
}

async fn set_inline_limit(
    args: &BucketInlineLimitArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let request = SetInlineLimit { bytes: inline_limit(&args.size)? };
    if args.bucket == "s3://" {
        let remote = Remote::open(&args.remote, environment)?;
        let set = async |remote: &Remote| {
            let settings = remote.request(|api| api.set_default_inline_limit(&request)).await?;
            let len = settings.default_inline_limit.map_or(types::limits::INLINE_BODY_LEN_MAX as u64, u64::from);
            let text = format!("The default inline limit is {}. Existing objects stay where they are.", bytes(len));
            Ok::<_, Failure>(Report::done(settings.into_json(), text))
        };
        return Ok(super::every_group::run(&remote, remote.groups().await?, console, set).await?);
    }
    let name = bucket_path::name(&args.bucket);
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
    let name = bucket_path::name(&args.bucket);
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
    let row = |bucket: &Bucket| {
        let size = describe_use(bucket, bucket.bytes, bucket.quota.bytes, bytes);
        let objects = describe_use(bucket, bucket.objects, bucket.quota.objects, count);
        let public = describe_public(bucket.public.unwrap_or_default(), console);
        let retained = bucket.retained_bytes.filter(|len| *len > 0).map(|len| format!("  retained: {}", bytes(len)));
        let inline = bucket.inline_limit.map(|len| format!("  inline limit: {}", bytes(len.into())));
        let slash = (bucket.ignores_leading_slash == Some(true)).then(|| "  ignores leading slashes".to_owned());
        let location = describe_location(bucket).map(|location| format!("  location: {location}"));
        let notes: String = location.into_iter().chain(retained).chain(inline).chain(slash).collect();
        (escaped(&bucket.name), format!("{size:>24}  objects: {objects}{notes}{public}"))
    };
    columns(console.style, &buckets.iter().map(row).collect::<Vec<_>>())
}

/// What is used, and the limit if there is one.
pub(super) fn describe_use(bucket: &Bucket, used: Option<u64>, limit: Option<u64>, show: fn(u64) -> String) -> String {
    let unknown = if bucket.shards.is_some() { "(unknown)" } else { "(counting)" };
    let used = used.map_or_else(|| unknown.to_owned(), show);
    limit.map_or_else(|| used.clone(), |limit| format!("{used} of {}", show(limit)))
}

pub(super) fn describe_location(bucket: &Bucket) -> Option<String> {
    let groups: Vec<&str> = bucket.shards.iter().flatten().map(|shard| shard.group.name.as_str()).collect();
    let kind = if groups.len() == 1 { "group".to_owned() } else { format!("{} shards:", groups.len()) };
    Some(escaped(&format!("{} ({kind} {})", bucket.location.as_ref()?, groups.join(", "))))
}

fn describe_missing(groups: &[GroupName], console: Console) -> String {
    let line = |group: &GroupName| {
        let lacks = if group.id == types::GroupId::ROOT.0 { "buckets may be missing" } else { "its usage is unknown" };
        format!(
            "  {}, so {lacks}\n",
            console.style.bad(&format!("the group {} does not respond", escaped(&group.name)))
        )
    };
    groups.iter().map(line).collect()
}

pub(super) fn anonymous_actions(Public { list, read, write }: Public) -> Vec<&'static str> {
    let actions = [(list, "list"), (read, "read"), (write, "write")];
    actions.into_iter().filter_map(|(is_allowed, name)| is_allowed.then_some(name)).collect()
}

fn describe_public(public: Public, console: Console) -> String {
    let allowed = anonymous_actions(public);
    if allowed.is_empty() {
        return String::new();
    }
    format!("  {}", console.style.bad(&format!("public: {}", allowed.join(", "))))
}

fn describe_uploads(usage: &UsageWithUploads, console: Console) -> String {
    if usage.upload_bytes.is_empty() {
        return String::new();
    }
    let rows: Vec<_> = usage.upload_bytes.iter().map(|(bucket, len)| (escaped(bucket), bytes(*len))).collect();
    format!(
        "\nUnfinished uploads, which count towards quotas (see `entangle bucket uploads`)\n{}",
        columns(console.style, &rows)
    )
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

//! `entangle bucket list` and `quota`

use http::Method;
use serde_json::{Value, json};

use super::rights::items;
use crate::cli::{BucketCommand, BucketQuotaArgs};
use crate::console::{Console, Report, bytes, columns, count, counted};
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
            let listed = Remote::open(&args.remote, environment)?.call(Method::GET, "usage", None).await?;
            let buckets = items(&listed["buckets"]);
            let total = counted(buckets.len() as u64, "bucket", "buckets");
            Ok(Report::done(listed.clone(), format!("{total}\n{}", describe(buckets, console))))
        }
        BucketCommand::Placement(args) => super::storage::run_placement(args, console, environment).await,
        BucketCommand::Quota(args) => set_quota(args, console, environment).await,
    }
}

/// A limit whose flag is left out stays as it is.
async fn set_quota(args: &BucketQuotaArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let size =
        limit("size", args.size.as_deref(), |text| text.parse::<bytesize::ByteSize>().ok().map(|size| size.as_u64()))?;
    let objects = limit("objects", args.objects.as_deref(), |text| text.parse().ok())?;
    let name = args.bucket.trim_start_matches("s3://").trim_end_matches('/');
    let remote = Remote::open(&args.remote, environment)?;
    let listed = remote.call(Method::GET, "usage", None).await?;
    let before = items(&listed["buckets"])
        .iter()
        .find(|bucket| bucket["name"] == name)
        .map_or(&Value::Null, |bucket| &bucket["quota"]);
    let quota = json!({ "bytes": size.as_ref().unwrap_or(&before["bytes"]), "objects": objects.as_ref().unwrap_or(&before["objects"]) });
    let bucket = remote.call(Method::PUT, &format!("quotas/{name}"), Some(&quota)).await?;
    Ok(Report::done(bucket.clone(), describe(&[bucket], console)))
}

fn limit(flag: &str, text: Option<&str>, parse: fn(&str) -> Option<u64>) -> Result<Option<Value>, Failure> {
    let wrong = |text| Failure::usage(format!("--{flag}: {text:?} is not a limit; give a number, or `none`"));
    text.map(
        |text| if text == "none" { Ok(Value::Null) } else { parse(text).map(Value::from).ok_or_else(|| wrong(text)) },
    )
    .transpose()
}

fn describe(buckets: &[Value], console: Console) -> String {
    let line = |bucket: &Value| {
        let part = |field: &str, show: fn(u64) -> String| {
            let used = bucket[field].as_u64().map_or_else(|| "(counting)".to_owned(), show);
            bucket["quota"][field].as_u64().map_or_else(|| used.clone(), |limit| format!("{used} of {}", show(limit)))
        };
        format!("{:>24}  objects: {}", part("bytes", bytes), part("objects", count))
    };
    let rows: Vec<_> =
        buckets.iter().map(|bucket| (bucket["name"].as_str().unwrap_or_default(), line(bucket))).collect();
    columns(console.style, &rows)
}

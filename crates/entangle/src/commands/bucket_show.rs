//! `entangle bucket show`

use api::buckets::{Bucket, UsageWithUploads};
use api::snapshots::History;
use client::xml::Element;
use client::{Error, Parsed, Request};
use futures::future::join_all;
use http::Method;
use serde_json::{Value, json};

use super::bucket::{anonymous_actions, describe_location, describe_use};
use crate::bucket_path;
use crate::cli::BucketShowArgs;
use crate::console::{Console, Report, Style, bytes, columns, count, counted, escaped};
use crate::exit::{Exit, Failure};
use crate::remote::Remote;
use crate::settings::Environment;
use crate::when;

/// Above the size of any configuration that a bucket accepts.
const SETTING_LEN_MAX: usize = 8 << 20;
/// The field of the JSON output that says, for each missing field, why its lookup has failed.
const UNKNOWN: &str = "unknown";

pub(super) async fn run(args: &BucketShowArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let name = bucket_path::checked_name(&args.bucket)?;
    let remote = Remote::open(&args.remote, environment)?;
    let usage = remote.request(|api| api.usage()).await?;
    let usage = Parsed::<UsageWithUploads>::from_json(usage.into_json())?.into_inner();
    let bucket = usage.usage.buckets.iter().find(|bucket| bucket.name == name).ok_or_else(|| absent(name, &usage))?;
    let upload_bytes = usage.upload_bytes.get(name).copied();

    let mut sheet = Sheet {
        rows: usage_rows(bucket, upload_bytes, console.style),
        json: json!({ "bucket": bucket, "upload_bytes": upload_bytes, UNKNOWN: {} }),
        exit: Exit::Done,
    };
    let settings = join_all(SETTINGS.iter().map(|setting| setting.read(&remote, name))).await;
    for (setting, found) in SETTINGS.iter().zip(settings) {
        sheet.add(&remote, setting.label, setting.field, found);
    }
    sheet.add(&remote, "placement", "placement", Box::pin(placement(&remote, bucket)).await);
    // A bucket of several shards has no snapshots.
    if bucket.shards.as_ref().is_none_or(|shards| shards.len() < 2) {
        let history = remote.client.api().history(name).await;
        sheet.add(
            &remote,
            "snapshots",
            "history",
            history.map(|history| (describe_history(&history), history.into_json())),
        );
    }
    let text = format!(
        "{}\n\n{}",
        console.style.bold(&format!("s3://{}", escaped(name))),
        columns(console.style, &sheet.rows)
    );
    Ok(Report { exit: sheet.exit, json: sheet.json, text })
}

fn absent(name: &str, usage: &UsageWithUploads) -> Failure {
    if usage.usage.missing_groups.iter().flatten().any(|group| group.id == types::GroupId::ROOT.0) {
        let sentence = format!("the root group does not respond, so it is unknown whether the bucket {name} exists");
        return Failure::new(Exit::Unavailable, format!("{sentence}; see `entangle status`"));
    }
    let sentence = format!("there is no bucket `{name}` that this access key may see; see `entangle bucket list`");
    Failure::new(Exit::NotFound, sentence)
}

/// A value for people and for programs.
type Shown = (String, Value);

/// The report, as it grows with each lookup.
struct Sheet {
    rows: Vec<(&'static str, String)>,
    json: Value,
    exit: Exit,
}

impl Sheet {
    /// A lookup that has failed is unknown, and never "none". It fails the command, unless the access key lacks the right.
    fn add(&mut self, remote: &Remote, label: &'static str, field: &str, found: Result<Shown, Error>) {
        let reason = match found {
            Ok((text, value)) => {
                self.rows.push((label, text));
                self.json[field] = value;
                return;
            }
            Err(Error::Refused(refused)) if refused.status == 403 => "this access key may not read it".to_owned(),
            Err(error) => {
                let failure = remote.failure(&error);
                self.exit = self.exit.or_worse(failure.exit);
                failure.sentence
            }
        };
        self.rows.push((label, format!("unknown: {reason}")));
        self.json[UNKNOWN][field] = json!(reason);
    }
}

fn usage_rows(bucket: &Bucket, upload_bytes: Option<u64>, style: Style) -> Vec<(&'static str, String)> {
    let mut rows = vec![("created", when::format(bucket.created_ms))];
    rows.extend(describe_location(bucket).map(|location| ("location", location)));
    rows.push(("size", describe_use(bucket, bucket.bytes, bucket.quota.bytes, bytes)));
    rows.push(("objects", describe_use(bucket, bucket.objects, bucket.quota.objects, count)));
    let retained = bucket.retained_bytes.filter(|len| *len > 0);
    rows.extend(retained.map(|len| ("retained", format!("{} that only snapshots and the window hold", bytes(len)))));
    let uploads = |len| format!("{} unfinished; see `entangle bucket uploads {}`", bytes(len), escaped(&bucket.name));
    rows.extend(upload_bytes.map(|len| ("uploads", uploads(len))));
    let public = match bucket.public.map(anonymous_actions) {
        None => "unknown".to_owned(),
        Some(actions) if actions.is_empty() => "no".to_owned(),
        Some(actions) => style.bad(&format!("anyone may {}", actions.join(", "))),
    };
    rows.push(("public", public));
    rows.extend(bucket.inline_limit.map(|len| ("inline limit", bytes(len.into()))));
    rows.extend((bucket.ignores_leading_slash == Some(true)).then(|| ("leading slash", "ignored".to_owned())));
    rows
}

/// A setting that clients make with the S3 API.
struct Setting {
    label: &'static str,
    /// Its name in JSON output.
    field: &'static str,
    /// Its subresource.
    query: &'static str,
    /// The error code for a bucket that lacks it.
    absent: &'static str,
    describe: fn(&[u8]) -> Result<Shown, Error>,
}

const SETTINGS: [Setting; 7] = [
    Setting {
        label: "policy",
        field: "policy",
        query: "policy",
        absent: "NoSuchBucketPolicy",
        describe: |_| Ok(("set".to_owned(), json!(true))),
    },
    Setting { label: "versioning", field: "versioning", query: "versioning", absent: "", describe: versioning },
    Setting {
        label: "object lock",
        field: "object_lock",
        query: "object-lock",
        absent: "ObjectLockConfigurationNotFoundError",
        describe: object_lock,
    },
    Setting {
        label: "encryption",
        field: "encryption",
        query: "encryption",
        absent: "ServerSideEncryptionConfigurationNotFoundError",
        describe: encryption,
    },
    Setting {
        label: "lifecycle",
        field: "lifecycle_rules",
        query: "lifecycle",
        absent: "NoSuchLifecycleConfiguration",
        describe: |body| rules(body, "Rule"),
    },
    Setting {
        label: "CORS",
        field: "cors_rules",
        query: "cors",
        absent: "NoSuchCORSConfiguration",
        describe: |body| rules(body, "CORSRule"),
    },
    Setting {
        label: "website",
        field: "website",
        query: "website",
        absent: "NoSuchWebsiteConfiguration",
        describe: |_| Ok(("set".to_owned(), json!(true))),
    },
];

impl Setting {
    async fn read(&self, remote: &Remote, bucket: &str) -> Result<Shown, Error> {
        let request = Request::new(Method::GET, format!("/{bucket}")).query(self.query, "");
        match Box::pin(remote.client.send_ok(request)).await {
            Ok(response) => (self.describe)(&response.bytes(SETTING_LEN_MAX).await?),
            Err(Error::Refused(refused)) if refused.status == 404 && refused.code == self.absent => {
                Ok(("none".to_owned(), Value::Null))
            }
            Err(error) => Err(error),
        }
    }
}

fn versioning(body: &[u8]) -> Result<Shown, Error> {
    let state = Element::parse(body)?.value("Status").map_or_else(|| "off".to_owned(), str::to_lowercase);
    Ok((escaped(&state), json!(state)))
}

fn object_lock(body: &[u8]) -> Result<Shown, Error> {
    let root = Element::parse(body)?;
    let Some(retention) = root.child("Rule").and_then(|rule| rule.child("DefaultRetention")) else {
        return Ok(("enabled, without a default retention".to_owned(), json!({})));
    };
    let mode = retention.required("Mode")?.to_lowercase();
    let [days, years] = ["Days", "Years"].map(|unit| retention.value(unit).and_then(|text| text.parse::<u64>().ok()));
    let length = days.map(|days| counted(days, "day", "days")).or(years.map(|years| counted(years, "year", "years")));
    let length = length.ok_or_else(|| Error::Unexpected("<DefaultRetention> has no length".to_owned()))?;
    let text = format!("new versions are retained for {length}, in {} mode", escaped(&mode));
    Ok((text, json!({ "mode": mode, "days": days, "years": years })))
}

fn encryption(body: &[u8]) -> Result<Shown, Error> {
    let root = Element::parse(body)?;
    let default = root.child("Rule").and_then(|rule| rule.child("ApplyServerSideEncryptionByDefault"));
    let default = default.ok_or_else(|| Error::Unexpected("the encryption rule has no default".to_owned()))?;
    let (algorithm, key) = (default.required("SSEAlgorithm")?, default.value("KMSMasterKeyID"));
    let text = match (algorithm, key) {
        ("AES256", _) => "SSE-S3".to_owned(),
        (_, Some(key)) => format!("SSE-KMS, with the key {}", escaped(key)),
        (_, None) => "SSE-KMS, with the default key".to_owned(),
    };
    Ok((text, json!({ "algorithm": algorithm, "kms_key": key })))
}

fn rules(body: &[u8], name: &str) -> Result<Shown, Error> {
    let root = Element::parse(body)?;
    let rules: Vec<&Element> = root.children.iter().filter(|child| child.name == name).collect();
    let disabled = rules.iter().filter(|rule| rule.value("Status") == Some("Disabled")).count();
    let note = if disabled == 0 { String::new() } else { format!(", {disabled} disabled") };
    Ok((counted(rules.len() as u64, "rule", "rules") + &note, json!(rules.len())))
}

/// Each group of the bucket has its own placement, and its own default.
async fn placement(remote: &Remote, bucket: &Bucket) -> Result<Shown, Error> {
    let mut groups: Vec<(u32, &str)> =
        bucket.shards.iter().flatten().map(|shard| (shard.group.id, shard.group.name.as_str())).collect();
    if groups.is_empty() {
        groups.push((types::GroupId::ROOT.0, types::groups::ROOT_NAME));
    }
    let (mut texts, mut documents) = (Vec::new(), Vec::new());
    for &(id, group) in &groups {
        let storage = remote.client.for_group(&id.to_string())?.api().storage().await?.into_inner();
        let own = storage.buckets.get(&bucket.name);
        let placement = own.unwrap_or(&storage.default);
        let origin = if own.is_some() { "" } else { " (the cluster default)" };
        let place = if groups.len() > 1 { format!("in {}: ", escaped(group)) } else { String::new() };
        texts.push(format!("{place}{}{origin}", super::storage::rule(placement)));
        documents.push(json!({ "group": group, "placement": placement, "default": own.is_none() }));
    }
    Ok((texts.join("; "), json!(documents)))
}

fn describe_history(history: &History) -> String {
    let mut parts = vec![match history.snapshots.last() {
        Some(newest) => format!("{}, the newest from {}", history.snapshots.len(), when::format(newest.time_ms)),
        None => "none".to_owned(),
    }];
    parts.extend(
        history.schedule.map(|plan| format!("one every {}, keeping {}", when::period(plan.every_s), plan.keep)),
    );
    parts.extend(history.window.map(|window| format!("a window of {}", when::period(window.keep_s))));
    parts.extend(
        history.base.iter().map(|base| escaped(&format!("reads from {} of s3://{}", base.snapshot, base.source))),
    );
    parts.join("; ")
}

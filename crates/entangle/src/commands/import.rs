//! `entangle import`: reads its arguments and files, shows the progress, and prints the report.

use std::fs::File;
use std::io::{self, BufWriter, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use client::{Credentials, Endpoint, Error};
use import::identities::Export;
use import::{
    Comparison, EXAMPLES_MAX, Finding, Findings, Import, ImportError, Mapping, MappingObserver, Options, Phase,
    Profile, Severity, Source, Target,
};
use serde::Serialize;

use crate::cli::{CompareMode, ImportArgs};
use crate::console::{Align, Console, Report, escaped, table};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::Environment;

const EXPORT_LEN_MAX: u64 = 256 << 20;
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);
/// The interval of progress lines when standard error is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The JSON report.
#[derive(Serialize)]
struct Printed<'a> {
    seconds: f64,
    #[serde(flatten)]
    report: &'a import::Report,
}

pub(super) async fn run(args: &ImportArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    crate::remote::refuse_group(&args.remote)?;
    if args.skip_unchanged && matches!(args.compare, CompareMode::Bytes) {
        return Err(Failure::usage("--compare bytes reads every version; leave out --skip-unchanged").into());
    }
    let remote = Remote::open(&args.remote, environment)?;
    let credentials = source_credentials(args, environment)?;
    let source_key = credentials.as_ref().map(Credentials::access_key);
    let users = args.users.as_deref().map(|path| read_export(path, source_key)).transpose()?;
    let source = open_source(args, credentials, remote.client.endpoint())?;
    if let Some(location) = &args.location {
        remote.expect_location(location).await?;
    }
    let findings_file = args.findings.as_deref().map(JsonLines::create).transpose()?;
    let mapping_file = args.mapping.as_deref().map(JsonLines::create).transpose()?;
    let findings = findings_file
        .clone()
        .map_or_else(Findings::default, |file| Findings::observed_by(move |finding: &Finding| file.append(finding)));
    let mapping =
        mapping_file.clone().map(|file| Box::new(move |mapping: &Mapping<'_>| file.append(mapping)) as MappingObserver);
    let job = Import::new(source, Target::new(remote.client.clone()), options(args), findings, mapping);
    let started = Instant::now();
    let result = tokio::select! {
        result = Box::pin(import::run(&job, users.as_ref())) => result,
        never = show_progress(&job, console) => match never {},
    };
    let flushed = findings_file.iter().chain(&mapping_file).map(|file| file.finish()).fold(Ok(()), Result::and);
    let report = result.map_err(|error| failure(&error, &remote))?;
    flushed?;
    let exit = match report.findings.worst {
        None | Some(Severity::Note) => Exit::Done,
        Some(Severity::Skipped | Severity::Failed) => Exit::Failed,
        Some(Severity::Different) => Exit::Unverified,
    };
    let seconds = started.elapsed().as_secs_f64();
    let json = serde_json::to_value(Printed { seconds, report: &report })?;
    Ok(Report { exit, json, text: describe(&report, seconds, console) })
}

fn options(args: &ImportArgs) -> Options {
    Options {
        buckets: args.bucket.clone(),
        location: args.location.clone(),
        dry_run: args.dry_run,
        delete: args.delete,
        switch_over: args.switch_over,
        settings: import::Choices {
            replace: args.replace_settings,
            minio_cors: args.minio_cors,
            minio_leading_slash: args.minio_leading_slash,
        },
        comparison: match args.compare {
            CompareMode::Listing => Comparison::Listing,
            CompareMode::Bytes => Comparison::Bytes,
        },
        skip_unchanged: args.skip_unchanged,
        skip_archived: args.skip_archived,
        accept_etag_mismatch: args.accept_etag_mismatch,
        same_source: args.same_source.clone(),
        parallel: args.parallel.into(),
        bytes_per_second: args.limit_rate,
        versions_per_second: args.limit_objects,
    }
}

/// The `AWS_*` variables are not read, because they name the key for Entangle.
fn source_credentials(args: &ImportArgs, environment: &Environment) -> Result<Option<Credentials>, Failure> {
    let credentials = if let Some(profile) = profile(args) {
        profile.read().map_err(|error| {
            let exit = if error.is_usage() { Exit::Usage } else { Exit::Failed };
            Failure::new(exit, format!("--source-credentials {}: {error}", profile.path.display()))
        })?
    } else {
        match (environment.get("ENTANGLE_SOURCE_ACCESS_KEY"), environment.get("ENTANGLE_SOURCE_SECRET_KEY")) {
            (Some(access_key), Some(secret_key)) => Credentials::new(access_key, secret_key),
            (None, None) => return Ok(None),
            _ => return Err(Failure::usage("set both ENTANGLE_SOURCE_ACCESS_KEY and ENTANGLE_SOURCE_SECRET_KEY")),
        }
    };
    Ok(Some(match environment.get("ENTANGLE_SOURCE_SESSION_TOKEN") {
        Some(token) if credentials.session_token().is_none() => credentials.with_session_token(token),
        _ => credentials,
    }))
}

fn profile(args: &ImportArgs) -> Option<Profile> {
    args.source_credentials.clone().map(|path| Profile { path, name: args.source_profile.clone() })
}

fn open_source(args: &ImportArgs, credentials: Option<Credentials>, target: &Endpoint) -> Result<Source, Failure> {
    // The error would repeat the URL, and with it the secret.
    if args.source.contains('@') {
        return Err(Failure::usage("the source's URL must not contain credentials; use --source-credentials"));
    }
    let endpoint: Endpoint = args.source.parse().map_err(|error| Failure::usage(format!("the source: {error}")))?;
    if endpoint == *target {
        return Err(Failure::usage(format!("{endpoint} is both source and target; name Entangle with --endpoint")));
    }
    if let Some(name) = args.bucket.iter().find(|name| name.is_empty() || name.contains('/')) {
        return Err(Failure::usage(format!("--bucket: {name:?} is not the name of a bucket")));
    }
    let (region, ca) = (args.source_region.clone(), args.source_ca.clone());
    let options = client::Options { credentials, region, ca, ..client::Options::new(endpoint) };
    Source::new(options, profile(args)).map_err(|error| Failure::usage(format!("the source: {error}")))
}

fn read_export(path: &Path, source_key: Option<&str>) -> Result<Export, Failure> {
    let invalid = |error: &dyn std::fmt::Display| Failure::usage(format!("--users {}: {error}", path.display()));
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(EXPORT_LEN_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| invalid(&error))?;
    if bytes.len() as u64 > EXPORT_LEN_MAX {
        return Err(invalid(&"it is larger than 256 MiB"));
    }
    Export::parse(&bytes, source_key).map_err(|error| invalid(&error))
}

fn failure(error: &ImportError, remote: &Remote) -> Failure {
    match error {
        ImportError::NoSuchBucket(_) => Failure::new(Exit::NotFound, error.to_string()),
        ImportError::Target(Error::Refused(refused)) if refused.code == "NoSuchRoute" => {
            Failure::failed("the node's release cannot import; upgrade the cluster first")
        }
        ImportError::Target(cause) => remote.failure(cause),
        ImportError::Source(cause) if cause.is_retryable() => {
            Failure::new(Exit::Unavailable, format!("{error}; run the same command again to resume"))
        }
        ImportError::Source(_) => Failure::failed(format!(
            "{}; check the URL, --source-region, --source-ca, and the key in ENTANGLE_SOURCE_ACCESS_KEY and \
             ENTANGLE_SOURCE_SECRET_KEY",
            escaped(error.to_string().trim_end_matches('.'))
        )),
    }
}

async fn show_progress(job: &Import, console: Console) -> std::convert::Infallible {
    let (mut bar, started) = (Progress::new(&console), Instant::now());
    loop {
        tokio::time::sleep(if console.error_terminal { REDRAW_INTERVAL } else { LOG_INTERVAL }).await;
        let import::Progress { bucket, position: (at, total), phase, counts, read_bytes } = job.progress();
        if bucket.is_empty() {
            continue;
        }
        let done = match phase {
            Phase::Copy => format!("{} versions read, {} copied", counts.versions, counts.copied),
            Phase::Compare => format!("{} of {} versions compared", counts.compared, counts.versions),
        };
        let rate = ByteSize((read_bytes as f64 / started.elapsed().as_secs_f64()) as u64);
        let line = format!("{} ({at} of {total}): {done}; {} at {rate}/s", escaped(&bucket), ByteSize(read_bytes));
        if console.error_terminal {
            bar.say(line);
        } else {
            console.remark(&line);
        }
    }
}

fn describe(report: &import::Report, seconds: f64, console: Console) -> String {
    let row = |bucket: &import::BucketReport| {
        let counts = bucket.counts;
        let numbers =
            [counts.versions, counts.copied, counts.updated, counts.deleted, counts.compared, counts.differences];
        let [versions, copied, updated, deleted, compared, differences] = numbers.map(|number| number.to_string());
        let bytes = ByteSize(counts.copied_bytes).to_string();
        [escaped(&bucket.name), versions, copied, bytes, updated, deleted, compared, differences]
    };
    let header = ["bucket", "versions", "copied", "bytes", "updated", "deleted", "compared", "differences"];
    let mut text = table(console.style, Align::Right, header, report.buckets.iter().map(row).collect());
    if let Some(users) = &report.users {
        text += &format!("\nUsers: {users}\n");
    }
    let mut findings: Vec<&Finding> = report.findings.findings.iter().collect();
    findings.sort_by_key(|finding| (finding.severity, finding.code));
    for group in findings.chunk_by(|a, b| a.code == b.code && a.severity == b.severity) {
        let Finding { severity, code, .. } = group[0];
        let count = report.findings.counts.get(code).copied().unwrap_or_default();
        text += &format!("\n{severity:?}: {code}\n");
        text.extend(
            group.iter().map(|finding| format!("  {}: {}\n", escaped(&finding.subject), escaped(&finding.message))),
        );
        if count > EXAMPLES_MAX {
            text += &format!("  {} more; --findings FILE lists all\n", count - EXAMPLES_MAX);
        }
    }
    let verdict = match (report.dry_run, report.findings.worst) {
        (true, None | Some(Severity::Note)) => "Dry run: nothing was written. Everything can be carried over.",
        (true, _) => "Dry run: nothing was written. Not everything can be carried over.",
        (false, Some(Severity::Note)) if report.buckets.iter().any(|bucket| bucket.counts.not_compared > 0) => {
            "All versions are imported. The tags and locks of unchanged ones were not compared."
        }
        (false, None | Some(Severity::Note)) => "The import is complete.",
        (false, Some(Severity::Different)) => "The comparison found differences.",
        (false, _) => "Not everything was carried over.",
    };
    format!("{text}\n{verdict} ({})", crate::when::elapsed(Duration::from_secs_f64(seconds)))
}

/// A file with one JSON document in each line.
struct JsonLines {
    path: PathBuf,
    /// The first error replaces the writer.
    writer: Mutex<io::Result<BufWriter<File>>>,
}

impl JsonLines {
    fn create(path: &Path) -> Result<Arc<Self>, Failure> {
        let file = File::create(path).map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?;
        Ok(Arc::new(Self { path: path.to_owned(), writer: Mutex::new(Ok(BufWriter::new(file))) }))
    }

    fn append(&self, value: &impl Serialize) {
        self.write(|out| {
            serde_json::to_writer(&mut *out, value)?;
            out.write_all(b"\n")
        });
    }

    fn finish(&self) -> Result<(), Failure> {
        self.write(|out| out.flush());
        let writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        writer
            .as_ref()
            .map(drop)
            .map_err(|error| Failure::failed(format!("{} is incomplete: {error}", self.path.display())))
    }

    fn write(&self, write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(out) = &mut *writer
            && let Err(error) = write(out)
        {
            *writer = Err(error);
        }
    }
}

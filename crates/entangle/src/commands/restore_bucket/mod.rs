//! `entangle bucket restore`: writes one bucket or prefix of a backup into a running cluster.
//!
//! The command finds the backup and prints the result. [`import::restore`] does the work.

mod groups;

use std::cell::{Cell, RefCell};

use import::restore::{self, Contents, Destination, Found, Observer, Options, Outcome, Reason, RestoreError, Target};
use node::DataKeys;
use recovery::repository::{BackupBucket, Repository};
use serde_json::json;

use super::backup::{REQUEST_TIMEOUT, open, other_history_warning};
use crate::cli::BucketRestoreArgs;
use crate::console::{Console, Report, bytes, columns, count, counted};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::{self, Environment};
use crate::when;

const DEFAULT_SUFFIX: &str = "-restored";
const BUCKET_NAME_LEN_MAX: usize = 63;

pub(super) async fn run(
    args: &BucketRestoreArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (bucket, prefix, into) = names(args)?;
    crate::remote::refuse_group(&args.remote)?;
    let repository = open(args.repository.url(args.from.as_deref())?, &args.repository, false, console)?;
    let remote = Remote::open_for(&args.remote, environment, REQUEST_TIMEOUT)?;
    let failure = |error| failure(&remote, &error);
    let display = Display::new(console);
    let target = Target::new(remote.client.clone(), &into, &display);
    let found = Found::inspect(&target).await.map_err(failure)?;
    // A newer backup may have arrived since the interrupted run.
    let backup = args.backup.as_deref().or(found.unfinished_backup(bucket));
    let spool = super::backup::spool()?;
    let (source, others) = if args.orphan {
        (BackupBucket::open_orphan(&repository, backup, (bucket, prefix), spool).await?, groups::Others::default())
    } else {
        let mut source = BackupBucket::open(&repository, backup, (bucket, prefix), spool).await?;
        let others = groups::add_all(&mut source, bucket, args, console).await?;
        (source, others)
    };
    let other_history = if backup.is_none() { other_history_warning(&repository).await.ok().flatten() } else { None };
    let listed = |versions| display.progress.borrow_mut().show("listing versions", versions, 0, false);
    let contents = Contents::of(&source, listed).await.map_err(failure)?;
    display.progress.borrow_mut().hide();
    display.total_bytes.set(contents.bytes);
    if contents.versions == 0 && !prefix.is_empty() {
        let sentence = format!("the backup {} has no objects under s3://{bucket}/{prefix}", source.backup.id);
        return Err(Failure::new(Exit::NotFound, sentence).into());
    }
    let options = Options {
        merge: args.merge,
        with_locks: args.with_locks,
        without_bodies: args.without_bodies,
        location: args.location.clone(),
    };
    let mut destination = Destination::choose(&target, &found, (&source, bucket), options).await.map_err(failure)?;
    let data_keys = data_keys(&contents, args, environment)?;
    contents.check_kms_keys(&target, &destination, &data_keys).await.map_err(failure)?;
    destination.prepare(&target, &source).await.map_err(failure)?;
    let mut warnings = [warnings(&source, &contents, &destination, args), others.warnings].concat();
    warnings.extend(other_history);
    warnings.iter().for_each(|warning| console.remark(&format!("warning: {warning}")));

    let outcome = Box::pin(restore::run(&source, &target, &destination, &data_keys)).await.map_err(|error| {
        let Failure { exit, sentence } = failure(error);
        let flag = if others.has_substitute { String::new() } else { format!(" with --backup {}", source.backup.id) };
        Failure { exit, sentence: format!("{sentence}. To continue, run the command again{flag}") }
    })?;
    display.progress.borrow_mut().hide();
    let from = format!("s3://{bucket}/{prefix}");
    let downloaded_bytes: u64 = others.repositories.iter().chain([&repository]).map(Repository::downloaded_bytes).sum();
    let json = json!({
        "backup": source.backup,
        "source": from,
        "bucket": into,
        "created": destination.is_new,
        "downloaded_bytes": downloaded_bytes,
        "warnings": warnings,
        "report": outcome,
    });
    // With --merge, keys that have changed since the backup are expected. A marker that hides nothing changes no read.
    let expected = outcome.skipped_markers + if args.merge { outcome.skipped_existing } else { 0 };
    let is_complete = outcome.skipped == expected && !others.lacks_shards;
    let head = if is_complete && outcome.skipped > 0 {
        let done = if args.merge { "merged" } else { "restored" };
        console.style.good(&format!("{from} is {done} into s3://{into}, except what is listed above."))
    } else if is_complete {
        console.style.good(&format!("{from} is restored into s3://{into}."))
    } else {
        console.style.bad(&format!("{from} is only partly restored into s3://{into}."))
    };
    let text = format!("{head}\n\n{}", columns(console.style, &rows(&source, &outcome, downloaded_bytes)));
    Ok(Report { exit: if is_complete { Exit::Done } else { Exit::Unverified }, json, text })
}

/// The source bucket, the prefix, and the target bucket.
fn names(args: &BucketRestoreArgs) -> Result<(&str, &str, String), Failure> {
    let source = args.source.strip_prefix("s3://").unwrap_or(&args.source);
    let (bucket, prefix) = source.split_once('/').unwrap_or((source, ""));
    if !catalog::is_bucket_name(bucket) {
        return Err(Failure::usage(format!("{:?} is not of the form s3://BUCKET or s3://BUCKET/PREFIX", args.source)));
    }
    let into = match &args.into {
        Some(into) => into.strip_prefix("s3://").unwrap_or(into).trim_end_matches('/').to_owned(),
        None => {
            let stem: String = bucket.chars().take(BUCKET_NAME_LEN_MAX - DEFAULT_SUFFIX.len()).collect();
            format!("{}{DEFAULT_SUFFIX}", stem.trim_end_matches(['.', '-']))
        }
    };
    if !catalog::is_bucket_name(&into) || into.contains('/') {
        return Err(Failure::usage(format!(
            "--into: {into:?} is not a bucket name; keys keep their names and prefixes"
        )));
    }
    Ok((bucket, prefix, into))
}

/// The command unwraps the data keys of SSE-KMS objects itself.
fn data_keys(contents: &Contents, args: &BucketRestoreArgs, environment: &Environment) -> Result<DataKeys, Failure> {
    let service = if contents.needs_key_service() { settings::kms::service(environment)? } else { None };
    if contents.needs_key_service() && service.is_none() && !args.without_bodies {
        return Err(Failure::usage(
            "the backup has SSE-KMS objects; give this command the members' kms settings in ENTANGLE_KMS_* or \
             ENTANGLE_CONFIG, or skip those objects with --without-bodies",
        ));
    }
    Ok(DataKeys::new(service))
}

fn failure(remote: &Remote, error: &RestoreError) -> Failure {
    match error {
        RestoreError::Cluster(error) => remote.failure(error),
        RestoreError::Backup(error) => error.into(),
        RestoreError::Damaged { .. } => Failure::new(Exit::Unverified, error.to_string()),
        RestoreError::Location(_) => Failure::usage(error.to_string()),
        RestoreError::Kms(_) | RestoreError::Unsuitable(_) => Failure::failed(error.to_string()),
    }
}

/// The progress bar, and the lines above it.
struct Display {
    console: Console,
    progress: RefCell<Progress>,
    done_bytes: Cell<u64>,
    total_bytes: Cell<u64>,
}

impl Display {
    fn new(console: Console) -> Self {
        let progress = RefCell::new(Progress::new(&console));
        Self { console, progress, done_bytes: Cell::new(0), total_bytes: Cell::new(0) }
    }
}

impl Observer for Display {
    fn advance(&self, len: u64) {
        let total = self.total_bytes.get();
        self.done_bytes.set(total.min(self.done_bytes.get() + len));
        self.progress.borrow_mut().show("restoring", self.done_bytes.get(), total, true);
    }

    fn remark(&self, sentence: &str) {
        self.progress.borrow().above(|| self.console.remark(sentence));
    }
}

/// What will return, and what will not.
fn warnings(
    source: &BackupBucket,
    contents: &Contents,
    destination: &Destination,
    args: &BucketRestoreArgs,
) -> Vec<String> {
    let (taken, versions) = (when::format(source.backup.created_ms), |number| counted(number, "version", "versions"));
    let mut warnings = vec![format!(
        "objects that were erased or deleted since the backup of {taken} will return; repeat those erasures in the target bucket"
    )];
    if contents.with_customer_key > 0 {
        let versions = versions(contents.with_customer_key);
        warnings.push(format!(
            "{versions} with a customer's key (SSE-C) will be skipped; only `entangle restore` restores those"
        ));
    }
    if contents.locked > 0 && !args.with_locks {
        warnings.push(format!(
            "{} will be restored without retention or legal hold; --with-locks keeps them",
            versions(contents.locked)
        ));
    }
    if contents.with_acl > 0 {
        warnings.push(format!("{} with an ACL will be restored as private", versions(contents.with_acl)));
    }
    let settings: Vec<&str> =
        source.settings.others.iter().copied().chain(destination.drops_tags.then_some("tags")).collect();
    if destination.is_configured && !settings.is_empty() {
        warnings.push(format!("these settings of the bucket are not restored: {}", settings.join(", ")));
    }
    if let Some(needed) = destination.imports_need {
        warnings.push(format!(
            "restored versions get today's dates, and their old IDs will not work; keeping both needs {needed}"
        ));
    }
    if destination.has_lifecycle {
        warnings.push(
            "restored versions keep their dates, so the lifecycle rules of the target may expire them at once"
                .to_owned(),
        );
    }
    if source.settings.has_uploads {
        warnings.push("unfinished multipart uploads are not restored".to_owned());
    }
    warnings
}

fn rows(source: &BackupBucket, outcome: &Outcome, downloaded_bytes: u64) -> Vec<(&'static str, String)> {
    let (versions, markers) = (counted(outcome.versions, "version", "versions"), outcome.delete_markers);
    let markers = counted(markers, "delete marker", "delete markers");
    let mut rows = vec![
        ("backup", format!("{}, taken at {}", source.backup.id, when::format(source.backup.created_ms))),
        ("written", format!("{versions} ({}), {markers}", bytes(outcome.bytes))),
        ("downloaded", bytes(downloaded_bytes)),
    ];
    if outcome.without_checksum > 0 {
        rows.push(("", format!("{} without the checksum that a copy had added", count(outcome.without_checksum))));
    }
    if outcome.present > 0 {
        rows.push(("already there", count(outcome.present)));
    }
    if outcome.skipped > 0 {
        rows.push(("skipped", format!("{}, listed above", count(outcome.skipped))));
    }
    if outcome.skipped_existing > 0 {
        rows.push(("", format!("{} of them because {}", count(outcome.skipped_existing), Reason::Exists)));
    }
    rows
}

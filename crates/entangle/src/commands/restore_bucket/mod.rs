//! `entangle bucket restore`: writes one bucket or prefix of a backup into a running cluster.
//!
//! The command decrypts the backup itself and is an ordinary S3 client of the cluster, so the cluster never sees the backup key,
//! and rights, quotas and the ledger apply as to any write.

mod destination;
mod groups;
mod headers;
mod kms_keys;
mod listing;
mod locks;
mod replay;
mod target;
mod transfer;

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures::stream::{self, TryStreamExt as _};
use recovery::repository::{BackupBucket, Repository};
use serde_json::json;
use types::attributes::CannedAcl;
use types::kms::Envelope;

use self::destination::Destination;
use self::listing::Listing;
use self::replay::{Outcome, Reason, Replay};
use self::target::Target;
use self::transfer::Transfer;
use super::backup::{REQUEST_TIMEOUT, open};
use crate::cli::BucketRestoreArgs;
use crate::console::{Console, Report, bytes, columns, count, counted};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::Environment;
use crate::when;

/// Keys that are restored at once. The versions of one key are written in order.
const KEYS_AT_ONCE: usize = 32;
const DEFAULT_SUFFIX: &str = "-restored";
const BUCKET_NAME_LEN_MAX: usize = 63;

pub(super) async fn run(
    args: &BucketRestoreArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let (bucket, prefix, into) = names(args)?;
    crate::remote::refuse_group(&args.remote)?;
    let repository = open(&args.from, &args.repository, false, console)?;
    let remote = Remote::open_for(&args.remote, environment, REQUEST_TIMEOUT)?;
    let target = Target::new(&remote, &into, console);
    let found = destination::inspect(&target).await?;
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
    let mut progress = Progress::new(&console);
    let contents = Contents::of(&source, &mut progress).await?;
    progress.hide();
    if contents.versions == 0 && !prefix.is_empty() {
        let sentence = format!("the backup {} has no objects under s3://{bucket}/{prefix}", source.backup.id);
        return Err(Failure::new(Exit::NotFound, sentence).into());
    }
    let destination = Destination::choose(&target, found, (&source, bucket), args).await?;
    let default_key = source.settings.row.kms_key.as_ref().filter(|_| destination.is_own);
    let data_keys =
        kms_keys::prepare(&target, (&contents.kms_keys, default_key), args.without_bodies, environment).await?;
    let warnings = [warnings(&source, &contents, &destination, args), others.warnings].concat();
    warnings.iter().for_each(|warning| console.remark(&format!("warning: {warning}")));
    destination.prepare(&target, &source).await?;

    let progress = RefCell::new(progress);
    let transfer = Transfer::new(&source, &target, &destination, &data_keys, (&progress, contents.bytes));
    let replay = Replay::new(&transfer, &destination, args.without_bodies, console);
    let copied = async {
        replay_all(&source, Listing::new(&target, prefix), &replay).await?;
        destination.complete(&target).await
    };
    if let Err(Failure { exit, sentence }) = Box::pin(copied).await {
        let flag = if others.has_substitute { String::new() } else { format!(" with --backup {}", source.backup.id) };
        let sentence = format!("{sentence}. To continue, run the command again{flag}");
        return Err(Failure { exit, sentence }.into());
    }
    progress.borrow_mut().hide();
    let (from, outcome) = (format!("s3://{bucket}/{prefix}"), replay.into_outcome());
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
    // With --merge, keys that have changed since the backup are expected.
    let expected = if args.merge { outcome.skipped_existing + outcome.skipped_markers } else { 0 };
    let is_complete = outcome.skipped == expected && !others.lacks_shards;
    let head = if is_complete && outcome.skipped > 0 {
        console.style.good(&format!("{from} is merged into s3://{into}, except what is listed above."))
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

async fn replay_all(source: &BackupBucket, listing: Listing<'_>, replay: &Replay<'_>) -> Result<(), Failure> {
    let keys = stream::try_unfold((source.histories(), listing), |(mut histories, mut listing)| async move {
        let Some(history) = histories.next().await.map_err(|error| Failure::from(&error))? else { return Ok(None) };
        let present = listing.versions_of(&history.key).await?;
        Ok::<_, Failure>(Some(((history, present), (histories, listing))))
    });
    keys.try_for_each_concurrent(KEYS_AT_ONCE, |(history, present)| Box::pin(replay.key(history, present))).await
}

/// What the backup holds under the prefix.
#[derive(Default)]
struct Contents {
    versions: u64,
    bytes: u64,
    with_customer_key: u64,
    with_acl: u64,
    locked: u64,
    /// One envelope for each KMS key.
    kms_keys: BTreeMap<String, Envelope>,
}

impl Contents {
    async fn of(source: &BackupBucket, progress: &mut Progress) -> anyhow::Result<Self> {
        let (mut contents, mut histories, now_ms) = (Self::default(), source.histories(), when::now_ms());
        while let Some(history) = histories.next().await? {
            for row in &history.versions {
                contents.versions += 1;
                contents.bytes += row.len;
                contents.with_customer_key += u64::from(row.attributes.customer_key.is_some());
                if let Some(envelope) = row.attributes.kms.as_deref() {
                    contents.kms_keys.entry(envelope.scope.name.clone()).or_insert_with(|| envelope.clone());
                }
                contents.with_acl += u64::from(row.attributes.acl != CannedAcl::Private);
                let is_retained = row.attributes.retention.is_some_and(|retention| retention.until_ms > now_ms);
                contents.locked += u64::from(is_retained || row.attributes.legal_hold == Some(true));
            }
            progress.show("listing versions", contents.versions, 0, false);
        }
        Ok(contents)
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
    if destination.is_own && !settings.is_empty() {
        warnings.push(format!("these settings of the bucket are not restored: {}", settings.join(", ")));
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

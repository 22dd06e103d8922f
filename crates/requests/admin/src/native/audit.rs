//! The audit log: ledger entries by bucket, principal and time.

use api::audit::{LogEntry, LogImport, LogOutcome, LogPage};
use http::{StatusCode, Uri};
use ledger::Entry;
use ledger::side::Readable;
use node::LogQuery;
use s3s::{Body, S3Error, S3Response, S3Result, s3_error};
use s3wire::alias::format_point;
use s3wire::request::Query;
use types::fact::{FactKind, FactOutcome};
use types::history::Change;
use types::limits::LIST_PAGE_MAX;
use types::{Command, Op};

use super::{NativeRoutes, json, proof};

impl NativeRoutes {
    pub(super) async fn search_log(&self, uri: &Uri) -> S3Result<S3Response<Body>> {
        let query = log_query(uri)?;
        self.node.catch_up_ledger().await;
        let node = self.node.clone();
        let page =
            tokio::task::spawn_blocking(move || node.search_log(&query)).await.map_err(S3Error::internal_error)?;
        let page = describe_page(page.map_err(|error| proof(&error))?);
        json(StatusCode::OK, &self.with_ledger(page)?)
    }
}

pub(super) fn log_query(uri: &Uri) -> S3Result<LogQuery> {
    let mut query = LogQuery { limit: LIST_PAGE_MAX, ..LogQuery::default() };
    for (name, value) in Query::of(uri).pairs() {
        let number = || value.parse::<u64>().map_err(|_| s3_error!(InvalidArgument, "{name} must be a whole number."));
        match name {
            "bucket" => query.bucket = Some(value.to_owned()),
            "prefix" => value.clone_into(&mut query.prefix),
            "principal" => query.principal = Some(value.to_owned()),
            "since_ms" => query.since_ms = Some(number()?),
            "until_ms" => query.until_ms = Some(number()?),
            "from" => query.from = number()?,
            "limit" => query.limit = usize::try_from(number()?).unwrap_or(usize::MAX).clamp(1, LIST_PAGE_MAX),
            _ => return Err(s3_error!(InvalidArgument, "There is no parameter {name:?} on this route.")),
        }
    }
    Ok(query)
}

pub(super) fn describe_page(page: node::LogPage) -> LogPage {
    LogPage { entries: page.entries.into_iter().map(describe).collect(), next: page.next }
}

fn describe((index, entry, Readable { bucket, key, detail, .. }): (u64, Entry, Readable)) -> LogEntry {
    let outcome = match entry.outcome {
        FactOutcome::Applied => LogOutcome::Applied,
        FactOutcome::PreconditionFailed => LogOutcome::PreconditionFailed,
        FactOutcome::Refused => LogOutcome::Refused,
        FactOutcome::Replayed => LogOutcome::Replayed,
    };
    let (action, point) = detail.configuration.as_deref().and_then(history_action).unzip();
    LogEntry {
        index,
        order: entry.order.to_hex(),
        time_ms: entry.order.timestamp.unix_ms(),
        kind: kind_name(entry.kind).to_owned(),
        action: action.map(str::to_owned),
        point: point.flatten(),
        outcome,
        principal: detail.principal,
        bucket,
        key,
        length: detail.len,
        etag: detail.etag,
        refusal: detail.refusal,
        import: detail.import.map(|origin| LogImport {
            source_version_id: origin.version.unwrap_or_else(|| "null".to_owned()),
            modified_ms: origin.modified_ms,
        }),
    }
}

/// What a command did to the history of a bucket, and the point that it names. The ledger has one kind for all these commands.
fn history_action(command: &[u8]) -> Option<(&'static str, Option<String>)> {
    let Op::History(op) = Command::from_bytes(command).ok()?.op else { return None };
    Some(match op.change {
        Change::Create { name, .. } => ("snapshot-create", Some(name)),
        Change::Delete { name } => ("snapshot-delete", Some(name)),
        Change::Retain { name, .. } => ("snapshot-retain", Some(name)),
        Change::Seal { name, .. } => ("snapshot-seal", Some(name)),
        Change::Attest(attest) => ("snapshot-attest", Some(attest.name)),
        Change::Unseal { name } => ("snapshot-unseal", Some(name)),
        Change::SetWindow { .. } => ("window-set", None),
        Change::DiscardFormerWindow => ("window-discard", None),
        Change::SetSchedule(_) => ("schedule-set", None),
        Change::Tick => ("history-tick", None),
        Change::Rollback(at)
        | Change::Recover { at, .. }
        | Change::RollbackReverted { at, .. }
        | Change::RollbackWithAcls { at, .. } => ("rollback", Some(format_point(&at))),
        Change::RevertSettings { .. } => ("settings-revert", None),
        Change::Fork { at, .. } => ("fork", Some(format_point(&at))),
        Change::Detach => ("fork-detach", None),
        Change::Drop => ("fork-drop", None),
        Change::Finish { .. } => ("rewrite-finish", None),
        // These name keys, so the ledger does not record them.
        Change::Settle { .. } | Change::Restore { .. } | Change::Prune(_) => return None,
    })
}

pub(crate) fn kind_name(kind: FactKind) -> &'static str {
    match kind {
        FactKind::Genesis => "genesis",
        FactKind::Put => "put",
        FactKind::Delete => "delete",
        FactKind::Copy => "copy",
        FactKind::Complete => "upload-complete",
        FactKind::UploadCreate => "upload-create",
        FactKind::UploadPart => "upload-part",
        FactKind::UploadAbort => "upload-abort",
        FactKind::BucketCreate => "bucket-create",
        FactKind::BucketDelete => "bucket-delete",
        FactKind::BucketConfigure => "bucket-configure",
        FactKind::KeyPut => "identity-put",
        FactKind::KeyDelete => "identity-delete",
        FactKind::Block => "block",
        FactKind::NodePut => "node-put",
        FactKind::EpochBegin => "epoch-begin",
        FactKind::ZonePut => "zone-put",
        FactKind::Barrier => "barrier",
        FactKind::ObjectChange => "object-change",
        FactKind::Transact => "transaction",
        FactKind::Erase => "erase",
    }
}

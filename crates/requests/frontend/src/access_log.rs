//! The optional access log: one line of JSON for every request on the S3 port, including reads and refusals.
//!
//! A thread writes the lines. If the disk cannot keep up, lines are dropped and counted, and no request waits.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use access::RequestContext;
use http::header::{AUTHORIZATION, USER_AGENT};
use http::request::Parts;
use prometheus_client::metrics::counter::Counter;
use s3wire::request::{Query, dates};
use serde_json::json;

use crate::limits::{ACCESS_LOG_LINES_MAX, ACCESS_LOG_TEXT_LEN_MAX};

/// The sending side of the log.
#[derive(Clone)]
pub(crate) struct AccessLog {
    /// `None` ends the writer.
    lines: SyncSender<Option<String>>,
    pub(crate) dropped: Counter,
}

/// A request whose line is written when its response has ended.
pub(crate) struct Pending {
    log: AccessLog,
    started_ms: u64,
    source: Option<IpAddr>,
    method: http::Method,
    /// Without the query, which may hold a signature or a token.
    path: String,
    access_key: Option<String>,
    user_agent: Option<String>,
}

impl AccessLog {
    /// Checks that the file can be written, and starts its writer.
    pub(crate) fn open(path: &Path) -> io::Result<(Self, JoinHandle<()>)> {
        append_to(path)?;
        let ((lines, queued), dropped) = (sync_channel(ACCESS_LOG_LINES_MAX), Counter::default());
        let (path, counter) = (path.to_owned(), dropped.clone());
        let writer =
            std::thread::Builder::new().name("access-log".to_owned()).spawn(move || write(&path, &queued, &counter))?;
        Ok((Self { lines, dropped }, writer))
    }

    /// Waits until the queued lines are written. Blocks.
    pub(crate) fn close(&self, writer: JoinHandle<()>) {
        if self.lines.send(None).is_ok() && writer.join().is_err() {
            tracing::error!("the writer of the access log panicked");
        }
    }

    pub(crate) fn begin(&self, head: &Parts, source: Option<IpAddr>) -> Box<Pending> {
        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        let query = Query::of(&head.uri);
        let in_header = header(AUTHORIZATION).and_then(|value| {
            value.split_once("Credential=").map(|(_, rest)| rest).or_else(|| value.strip_prefix("AWS "))
        });
        let credential = in_header.or_else(|| query.get("X-Amz-Credential")).or_else(|| query.get("AWSAccessKeyId"));
        Box::new(Pending {
            log: self.clone(),
            started_ms: dates::now_ms(),
            source,
            method: head.method.clone(),
            path: clip(head.uri.path()),
            access_key: credential.and_then(|text| text.split(['/', ':', ',']).next()).map(clip),
            user_agent: header(USER_AGENT).map(clip),
        })
    }
}

impl Pending {
    pub(crate) fn finish(&self, context: &RequestContext, status: u16, took: Duration, sent: u64) {
        let (caller, target) = (&context.caller, context.target());
        let line = json!({
            "time": dates::format_iso(self.started_ms),
            "request_id": context.id.as_str(),
            "source": self.source,
            "principal": (!caller.is_anonymous()).then(|| caller.name()),
            "access_key": caller.credentials().map(|known| &known.access_key).or(self.access_key.as_ref()),
            "operation": context.operation(),
            "method": clip(self.method.as_str()),
            "path": self.path,
            "bucket": target.map(|(bucket, _)| bucket),
            "key": target.and_then(|(_, key)| key.as_ref()),
            "status": status,
            "error": context.error_code(),
            "received_bytes": context.inbound.received_len(),
            "sent_bytes": sent,
            "duration_us": u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            "user_agent": self.user_agent,
        });
        if self.log.lines.try_send(Some(format!("{line}\n"))).is_err() {
            self.log.dropped.inc();
        }
    }
}

fn clip(text: &str) -> String {
    text[..text.floor_char_boundary(ACCESS_LOG_TEXT_LEN_MAX)].to_owned()
}

fn append_to(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

/// Opens the file for each batch, so that log rotation needs no signal.
fn write(path: &Path, queued: &Receiver<Option<String>>, dropped: &Counter) {
    let mut has_failed = false;
    while let Ok(first) = queued.recv() {
        let batch: Vec<_> = [first].into_iter().chain(queued.try_iter().take(ACCESS_LOG_LINES_MAX)).collect();
        let text: String = batch.iter().flatten().map(String::as_str).collect();
        let written = append_to(path).and_then(|mut file| file.write_all(text.as_bytes()));
        if let Err(error) = &written {
            dropped.inc_by(batch.iter().flatten().count() as u64);
            if !has_failed {
                tracing::error!(path = %path.display(), %error, "the access log cannot be written; lines are dropped");
            }
        }
        has_failed = written.is_err();
        if batch.contains(&None) {
            return;
        }
    }
}

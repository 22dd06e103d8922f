//! The JSON of an event, as S3 and MinIO send it.

use catalog::rows::ObjectRow;
use node::Node;
use node::watch::{Change, ChangeKind};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use time::UtcDateTime;
use types::Timestamp;
use types::command::VersionSelector;

use crate::name::{Dialect, Kind};

/// What MinIO escapes in a key, besides the space, which becomes a plus.
const MINIO_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b' ');
const S3_ESCAPES: &AsciiSet = &MINIO_ESCAPES.remove(b'/');

/// What all events from one node have in common.
#[derive(Clone, Debug)]
pub struct Source {
    region: String,
    cluster: String,
}

impl Source {
    /// The source of the events that `node` sends.
    #[must_use]
    pub fn of(node: &Node) -> Self {
        Self { region: node.config().region.clone(), cluster: node.cluster().to_string() }
    }
}

/// A change that a rule or a listener has selected.
#[derive(Clone, Copy, Debug)]
pub struct Event<'a> {
    /// The change.
    pub change: &'a Change,
    /// What it is reported as.
    pub kind: Kind,
    /// The ID of the rule.
    pub rule: &'a str,
    /// The changed version, if it still exists. The ledger has no metadata, and no size or ETag for a change of tags or locks.
    pub row: Option<&'a ObjectRow>,
}

impl Event<'_> {
    /// The message for a target. Its key is URL-encoded.
    #[must_use]
    pub fn message(&self, source: &Source, dialect: Dialect) -> String {
        let Change { bucket, key, .. } = self.change;
        let escapes = if dialect == Dialect::S3 { S3_ESCAPES } else { MINIO_ESCAPES };
        let mut record = self.record(source, dialect, &utf8_percent_encode(key, escapes).to_string().replace(' ', "+"));
        if let Some(row) = self.row.filter(|_| dialect == Dialect::Minio) {
            add_metadata(&mut record["s3"]["object"], row);
        }
        match dialect {
            Dialect::S3 => json!({ "Records": [record] }),
            Dialect::Minio => {
                json!({ "EventName": record["eventName"], "Key": format!("{bucket}/{key}"), "Records": [record] })
            }
        }
        .to_string()
    }

    /// The line for MinIO's listening call. Its key is not encoded. `source_time` is the object's `x-amz-meta-mm-source-mtime`.
    /// A mirror gets no other metadata.
    #[must_use]
    pub fn line(&self, source: &Source, source_time: Option<&str>, is_for_mirror: bool) -> String {
        let mut record = self.record(source, Dialect::Minio, &self.change.key);
        if let Some(row) = self.row.filter(|_| !is_for_mirror) {
            add_metadata(&mut record["s3"]["object"], row);
        }
        // By these two fields `mc mirror` recognizes the uploads and deletions that it must not send back.
        if let Some(time) = source_time {
            record["s3"]["object"]["userMetadata"]["X-Amz-Meta-Mm-Source-Mtime"] = time.into();
        }
        if let Some(mirror) = &self.change.mirror {
            record["source"] = json!({ "host": "", "port": "", "userAgent": mirror });
        }
        format!("{}\n", json!({ "Records": [record] }))
    }

    fn record(&self, source: &Source, dialect: Dialect, key: &str) -> Value {
        let change = self.change;
        let order = change.order.to_hex();
        let mut object = json!({ "key": key, "sequencer": order.to_ascii_uppercase() });
        // `mc mirror` uploads `size` bytes for each `s3:ObjectCreated:*`, so without the field a change of tags empties its copy.
        let content = change.len.zip(change.etag.clone()).or_else(|| self.row.map(|row| (row.len, row.etag())));
        if let Some((len, etag)) = content {
            (object["size"], object["eTag"]) = (len.into(), etag.into());
        }
        if let Some(VersionSelector::Id(version)) = change.version {
            object["versionId"] = version.to_hex().into();
        }
        let (version, origin, name) = match dialect {
            Dialect::S3 => ("2.1", "aws:s3", self.kind.name(dialect).to_owned()),
            Dialect::Minio => ("2.0", "minio:s3", format!("s3:{}", self.kind.name(dialect))),
        };
        json!({
            "eventVersion": version,
            "eventSource": origin,
            "awsRegion": source.region,
            "eventTime": iso_time(change.order.timestamp),
            "eventName": name,
            "userIdentity": { "principalId": change.principal },
            // The ledger does not record the client's address, but strict parsers require the field.
            "requestParameters": { "sourceIPAddress": "0.0.0.0" },
            "responseElements": { "x-amz-request-id": order, "x-amz-id-2": source.cluster },
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": self.rule,
                "bucket": {
                    "name": change.bucket,
                    "ownerIdentity": { "principalId": source.cluster },
                    "arn": format!("arn:aws:s3:::{}", change.bucket),
                },
                "object": object,
            },
        })
    }
}

/// Whether `row` is the version that a change has written or changed, and not one that has taken its place since.
#[must_use]
pub fn is_changed_version(change: &Change, row: &ObjectRow) -> bool {
    row.order == change.order || (change.kind == ChangeKind::Attributes && row.order < change.order)
}

/// Adds MinIO's `contentType` and `userMetadata`. The metadata of an SSE-C object is only for callers with its key.
fn add_metadata(object: &mut Value, row: &ObjectRow) {
    if row.marker || row.attributes.customer_key.is_some() {
        return;
    }
    let headers = row.metadata.as_in_minio();
    object["userMetadata"] = headers.map(|(name, value)| (name, Value::from(value))).collect();
    object["contentType"] = object["userMetadata"]["content-type"].clone();
}

/// ISO 8601, in UTC and with milliseconds.
pub(crate) fn iso_time(timestamp: Timestamp) -> String {
    let time = UtcDateTime::from_unix_timestamp_nanos(timestamp.0.into()).unwrap_or(UtcDateTime::UNIX_EPOCH);
    let (hour, minute, second, ms) = time.as_hms_milli();
    let (year, month, day) = (time.year(), u8::from(time.month()), time.day());
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_milliseconds() {
        assert_eq!(iso_time(Timestamp(1_700_000_000_012_999_999)), "2023-11-14T22:13:20.012Z");
    }
}

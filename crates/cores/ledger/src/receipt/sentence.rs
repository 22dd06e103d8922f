//! What a verified receipt says, in one sentence.

use core::fmt;

use time::UtcDateTime;
use types::fact::{FactKind, FactOutcome};
use types::object::{Checksum, ChecksumAlgorithm, ChecksumKind};
use types::{OrderKey, Timestamp};

use super::{Level, Verified};
use ::verify::note::hex;

/// Said of a commit receipt whose vouchers are not those of the quorum.
const FEWER: &str = ", which is fewer than the quorum of the trust file";

impl Verified {
    /// One sentence: what was written, by whom it is vouched for, and where it stands in the log.
    #[must_use]
    pub fn sentence(&self) -> String {
        let Self { entry, level, .. } = self;
        let what = self.what();
        let when = Utc(entry.order.timestamp);
        match level {
            Level::Commit { vouched_by, stated_by, has_quorum, .. } => format!(
                "{what} was committed at {when} as {}, according to {stated_by}. A command with this id is in the \
                 signed journals of {}{}. The receipt of inclusion, which any node returns, shows that a majority \
                 agrees on its result.",
                place(entry.order),
                vouched_by.join(", "),
                if *has_quorum { "" } else { FEWER },
            ),
            Level::Included { origin, index, size, cosigned } => format!(
                "{what} was committed at {when} as {}: it is entry {index} of the log {origin}, of which {} signed \
                 the checkpoint of {size} entries.",
                place(entry.order),
                Signers(cosigned),
            ),
        }
    }

    fn what(&self) -> String {
        let object = match &self.name {
            None => "an object whose name is not disclosed".to_owned(),
            Some((bucket, key)) if bucket.is_empty() => format!("{key:?}"),
            Some((bucket, key)) if key.is_empty() => format!("the bucket {}", Printable(bucket)),
            Some((bucket, key)) => format!("s3://{}/{}", Printable(bucket), Printable(key)),
        };
        let action = match self.entry.kind {
            FactKind::Genesis => "The first configuration".to_owned(),
            FactKind::Put => format!("The write of {object}"),
            FactKind::Delete => format!("The deletion of {object}"),
            FactKind::Copy => format!("The copy to {object}"),
            FactKind::Complete => format!("The completed multipart upload of {object}"),
            FactKind::UploadCreate => format!("The start of a multipart upload of {object}"),
            FactKind::UploadPart => format!("A part of a multipart upload of {object}"),
            FactKind::UploadAbort => format!("The abort of a multipart upload of {object}"),
            FactKind::BucketCreate => format!("The creation of {object}"),
            FactKind::BucketDelete => format!("The removal of {object}"),
            FactKind::BucketConfigure => format!("The configuration of {object}"),
            FactKind::KeyPut => format!("The access key {object}"),
            FactKind::KeyDelete => format!("The removal of the access key {object}"),
            FactKind::Block => "A block".to_owned(),
            FactKind::NodePut => format!("The entry of node {object} in the directory"),
            FactKind::EpochBegin => "The beginning of an epoch".to_owned(),
            FactKind::ObjectChange => format!("The change of attributes of {object}"),
            FactKind::Transact => format!("A transaction that was to write {object}"),
            FactKind::Erase => "The erasure of an object".to_owned(),
            FactKind::Barrier => "An ordered listing".to_owned(),
            FactKind::ZonePut => format!("The policy of zone {object}"),
        };
        let outcome = match self.entry.outcome {
            FactOutcome::Applied => "",
            FactOutcome::PreconditionFailed => " was refused because a condition did not hold; this",
            FactOutcome::Refused => " was refused; this",
            FactOutcome::Replayed => " was a retry of an earlier call; this",
        };
        format!("{action}{}{}{outcome}", self.import(), self.content())
    }

    /// The version in the source, if an import made the change and that is disclosed.
    fn import(&self) -> String {
        let Some(origin) = self.readable.as_ref().and_then(|readable| readable.detail.import.as_ref()) else {
            return String::new();
        };
        let date = Utc(Timestamp(origin.modified_ms.saturating_mul(1_000_000)));
        let version = Printable(origin.version.as_deref().unwrap_or("null"));
        format!(" by an import of the source's version {version}, which the importer dated {date},")
    }

    /// Length and content digest, if disclosed.
    fn content(&self) -> String {
        let Some(detail) = self.readable.as_ref().map(|readable| &readable.detail) else {
            return String::new();
        };
        match (detail.len, detail.digest) {
            (Some(len), Some(digest)) if detail.encrypted => {
                let plain = detail.checksum.as_ref().filter(|checksum| is_sha256(checksum));
                let plain = plain.map(|sum| format!("; SHA-256 of the plain bytes {}", hex(&sum.value)));
                let digest = hex(&digest);
                format!(" ({len} bytes, content digest of the encrypted bytes {digest}{})", plain.unwrap_or_default())
            }
            (Some(len), Some(digest)) => format!(" ({len} bytes, content digest {})", hex(&digest)),
            (Some(len), None) => format!(" ({len} bytes)"),
            _ => String::new(),
        }
    }
}

/// Whether a checksum is one of the whole that proves something.
fn is_sha256(checksum: &Checksum) -> bool {
    checksum.algorithm == ChecksumAlgorithm::Sha256 && checksum.kind == ChecksumKind::FullObject
}

fn place(order: OrderKey) -> String {
    format!("order key {}", order.to_hex())
}

/// Who has signed a checkpoint that a policy accepts.
pub(crate) struct Signers<'a>(pub(crate) &'a [(String, u64)]);

impl fmt::Display for Signers<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the log")?;
        self.0.iter().enumerate().try_for_each(|(at, (name, _))| {
            let before = if at == 0 { " and" } else { "," };
            write!(f, "{before} {name}")
        })
    }
}

/// A name that others have chosen, within a sentence of ours: as in a URL, so that it has an end, and reads from left to right. Whoever could put
/// spaces into it could have it say anything.
#[derive(Clone, Copy, Debug)]
pub struct Printable<'a>(pub &'a str);

impl fmt::Display for Printable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|c| {
            if (c.is_ascii_graphic() && c != '%') || (c.is_alphabetic() && !is_of_right_to_left(c)) {
                return write!(f, "{c}");
            }
            c.encode_utf8(&mut [0; 4]).bytes().try_for_each(|byte| write!(f, "%{byte:02X}"))
        })
    }
}

/// Whether a letter is of a script that is written from right to left, in which a terminal would turn around what stands beside it.
fn is_of_right_to_left(c: char) -> bool {
    matches!(u32::from(c), 0x0590..=0x08ff | 0xfb1d..=0xfdff | 0xfe70..=0xfeff | 0x1_0800..=0x1_0fff | 0x1_e800..=0x1_efff)
}

/// RFC 3339 in UTC, to the millisecond.
#[derive(Clone, Copy, Debug)]
pub struct Utc(pub Timestamp);

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A timestamp ends in the year 2554, well within the calendar's range.
        let time = UtcDateTime::UNIX_EPOCH + core::time::Duration::from_millis(self.0.unix_ms());
        let (year, month, day) = (time.year(), u8::from(time.month()), time.day());
        let (hour, minute, second, ms) = time.as_hms_milli();
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z")
    }
}

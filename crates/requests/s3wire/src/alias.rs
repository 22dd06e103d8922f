//! The read-only names under which S3 clients read the history of a bucket, such as `photos--v1-s3alias`.

use std::fmt;

use http::HeaderMap;
use s3s::{S3Result, s3_error};
use types::Timestamp;
use types::history::{Point, is_snapshot_name};

use crate::names::{ALIAS_SUFFIX, is_bucket_name, split_alias};
use crate::request::{dates, find};

/// Names a snapshot or a time for a request to the bucket itself. Host names and some clients do not take an alias of over 63 characters.
pub const SNAPSHOT_HEADER: &str = "x-entangle-snapshot";
/// The same for the source of a copy.
pub const COPY_SOURCE_SNAPSHOT_HEADER: &str = "x-entangle-copy-source-snapshot";

const NS_PER_MS: u64 = 1_000_000;

/// A bucket at a point in its history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alias {
    /// The bucket.
    pub bucket: String,
    /// The snapshot or the time.
    pub point: Point,
}

impl Alias {
    /// Reads `BUCKET--POINT-s3alias`.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (bucket, point) = split_alias(name)?;
        is_bucket_name(bucket).then_some(Self { bucket: bucket.to_owned(), point: parse_point(point)? })
    }

    /// What a request addresses with the bucket name `name` and with `header`; `None` for a live bucket.
    pub fn of_request(name: &str, headers: &HeaderMap, header: &str) -> S3Result<Option<Self>> {
        let Some(value) = find(headers, header) else {
            let invalid = || {
                s3_error!(
                    InvalidBucketName,
                    "An alias is BUCKET--POINT-s3alias, where POINT is a snapshot name or a time such as 20261227t0750z."
                )
            };
            return name.ends_with(ALIAS_SUFFIX).then(|| Self::parse(name).ok_or_else(invalid)).transpose();
        };
        let is_single = headers.get_all(header).iter().count() == 1;
        match value.to_str().ok().and_then(parse_point) {
            Some(point) if is_single && is_bucket_name(name) => Ok(Some(Self { bucket: name.to_owned(), point })),
            _ => Err(s3_error!(
                InvalidArgument,
                "{header} must be one snapshot name, or a time such as 20261227t0750z, and cannot be used with an alias."
            )),
        }
    }
}

impl fmt::Display for Alias {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}--{}{ALIAS_SUFFIX}", self.bucket, format_point(&self.point))
    }
}

/// Whether a header selects history. Such a header must be signed, or the holder of a presigned URL could read older objects with it.
#[must_use]
pub fn selects_history(header: &str) -> bool {
    header == SNAPSHOT_HEADER || header == COPY_SOURCE_SNAPSHOT_HEADER
}

/// Reads a snapshot name, or a time in UTC to the minute, second or millisecond: `20261227t0750z`, `20261227t075030z`,
/// `20261227t075030123z`.
#[must_use]
pub fn parse_point(text: &str) -> Option<Point> {
    if is_snapshot_name(text) {
        return Some(Point::Snapshot(text.to_owned()));
    }
    let (date, clock) = text.strip_suffix('z')?.split_once('t')?;
    if ![4, 6, 9].contains(&clock.len()) || !date.bytes().chain(clock.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let clock = format!("{clock:0<9}");
    let (clock, ms) = clock.split_at(6);
    let secs = u64::try_from(dates::parse_basic(&format!("{date}T{clock}Z"))?).ok()?;
    let ms = secs * 1000 + ms.parse::<u64>().ok()?;
    Some(Point::Time(Timestamp(ms.checked_mul(NS_PER_MS)?)))
}

/// The inverse of [`parse_point`]. A time is rounded down to milliseconds.
#[must_use]
pub fn format_point(point: &Point) -> String {
    match point {
        Point::Snapshot(name) => name.clone(),
        Point::Time(time) => {
            let text = dates::format_iso(time.unix_ms()).replace(".000", "").replace(['-', ':', '.'], "");
            text.to_ascii_lowercase()
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_names_a_bucket_and_a_snapshot_or_a_time() {
        let at = |ms: u64| Point::Time(Timestamp(ms * NS_PER_MS));
        for (name, bucket, point) in [
            ("photos--v1-s3alias", "photos", Point::Snapshot("v1".to_owned())),
            ("a--b--release-1.2-s3alias", "a--b", Point::Snapshot("release-1.2".to_owned())),
            ("photos--19700102t000130z-s3alias", "photos", at(86_490_000)),
            ("photos--19700102t000130025z-s3alias", "photos", at(86_490_025)),
        ] {
            let alias = Alias::parse(name).unwrap();
            assert_eq!((alias.bucket.as_str(), &alias.point, alias.to_string().as_str()), (bucket, &point, name));
        }
        assert_eq!(parse_point("19700102t0001z"), Some(at(86_460_000)));
    }

    #[test]
    fn other_names_are_no_aliases() {
        for name in
            ["photos", "photos--v1", "photos-s3alias", "photos---s3alias", "--v1-s3alias", "photos---v1-s3alias"]
        {
            assert_eq!(Alias::parse(name), None, "{name}");
        }
        for point in
            ["", "V1", "a/b", "20261327t0750z", "20261227t07z", "20261227t2500z", "99991227t0750z", "ü1227t0750z"]
        {
            assert_eq!(parse_point(point), None, "{point}");
        }
    }
}

//! Arguments that name a bucket, a prefix or an object. `s3://` is optional in all of them.

use std::convert::Infallible;

use crate::exit::Failure;

const SCHEME: &str = "s3://";

/// The name in `BUCKET`, `s3://BUCKET` or `s3://BUCKET/`. The node validates it.
pub(crate) fn name(text: &str) -> &str {
    text.trim_start_matches(SCHEME).trim_end_matches('/')
}

/// [`name`] for a command that puts it into a URL, where an empty name or a slash would address something else.
pub(crate) fn checked_name(text: &str) -> Result<&str, Failure> {
    let name = name(text);
    if name.is_empty() || name.contains('/') {
        return Err(Failure::usage(format!("{text:?} is not the name of a bucket")));
    }
    Ok(name)
}

/// [`name`] as a value parser for clap.
pub(crate) fn parse_name(text: &str) -> Result<String, Infallible> {
    Ok(name(text).to_owned())
}

/// The text without `s3://`. Only `s3://` itself gives an empty path, so an unset shell variable never means every bucket.
pub(crate) fn path(text: &str) -> Result<&str, Failure> {
    let bucket = text.split_once('/').map_or(text, |(bucket, _)| bucket);
    match text.strip_prefix(SCHEME) {
        Some(path) => Ok(path),
        None if bucket.is_empty() || bucket.contains(':') => Err(no_bucket(text)),
        None => Ok(text),
    }
}

/// The bucket and the prefix. Both are empty for `s3://`.
pub(crate) fn split(text: &str) -> Result<(&str, &str), Failure> {
    let path = path(text)?;
    Ok(path.split_once('/').unwrap_or((path, "")))
}

/// A bucket, and a prefix that may be empty.
pub(crate) fn bucket_and_prefix(text: &str) -> Result<(&str, &str), Failure> {
    let (bucket, prefix) = split(text)?;
    if bucket.is_empty() { Err(no_bucket(text)) } else { Ok((bucket, prefix)) }
}

/// The bucket and the key of one object.
pub(crate) fn bucket_and_key(text: &str) -> Result<(&str, &str), Failure> {
    let object = bucket_and_prefix(text).ok().filter(|(_, key)| !key.is_empty());
    object.ok_or_else(|| Failure::usage(format!("{text:?} is not an object; write BUCKET/KEY or s3://BUCKET/KEY")))
}

fn no_bucket(text: &str) -> Failure {
    Failure::usage(format!("{text:?} names no bucket; begin it with BUCKET or s3://BUCKET"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_is_optional() {
        for scheme in ["", SCHEME] {
            assert_eq!(name(&format!("{scheme}photos/")), "photos");
            assert_eq!(bucket_and_prefix(&format!("{scheme}photos")).unwrap(), ("photos", ""));
            assert_eq!(bucket_and_prefix(&format!("{scheme}photos/2026/")).unwrap(), ("photos", "2026/"));
            assert_eq!(bucket_and_key(&format!("{scheme}b/s3://a b")).unwrap(), ("b", "s3://a b"));
            for text in ["b", "b/", "/k", ""] {
                assert!(bucket_and_key(&format!("{scheme}{text}")).is_err(), "{scheme}{text}");
            }
        }
    }

    #[test]
    fn only_the_scheme_alone_means_every_bucket() {
        assert_eq!(split("s3://").unwrap(), ("", ""));
        assert!(bucket_and_prefix("s3://").is_err());
        for text in ["", "/", "/photos", "http://photos", "s3:/photos"] {
            assert!(split(text).is_err(), "{text}");
        }
    }
}

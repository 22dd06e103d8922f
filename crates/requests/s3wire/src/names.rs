//! Bucket names: the rules of AWS for general purpose buckets, and the name that the native routes reserve.

use std::net::Ipv4Addr;

use s3s::validation::NameValidation;
pub use types::limits::{BUCKET_NAME_LEN_MAX, KEY_LEN_MAX};

/// First path segment of the native routes. No bucket can have it.
pub(crate) const NATIVE_SEGMENT: &str = "_entangle";
/// Ends the name of an alias. AWS reserves it, so no bucket has it, and SDKs accept it.
pub(crate) const ALIAS_SUFFIX: &str = "-s3alias";

/// Whether a bucket may have this name.
#[must_use]
pub fn is_bucket_name(name: &str) -> bool {
    let bytes = name.as_bytes();
    let is_alphanumeric = |byte: Option<&u8>| byte.is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    (3..=63).contains(&bytes.len())
        && bytes.iter().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'.' | b'-'))
        && is_alphanumeric(bytes.first())
        && is_alphanumeric(bytes.last())
        && !name.contains("..")
        && name.parse::<Ipv4Addr>().is_err()
        && !["xn--", "sthree-", "amzn-s3-demo-"].iter().any(|prefix| name.starts_with(prefix))
        && ![ALIAS_SUFFIX, "--ol-s3", ".mrap", "--x-s3", "--table-s3"].iter().any(|suffix| name.ends_with(suffix))
}

/// Whether a request can name this as its bucket: a bucket name, or an alias of a snapshot or a time.
#[must_use]
pub fn is_readable_name(name: &str) -> bool {
    is_bucket_name(name) || split_alias(name).is_some_and(|(bucket, _)| is_bucket_name(bucket))
}

/// The bucket and the point in `BUCKET--POINT-s3alias`. A point contains no `--`, but a bucket name may.
#[must_use]
pub fn split_alias(name: &str) -> Option<(&str, &str)> {
    name.strip_suffix(ALIAS_SUFFIX)?.rsplit_once("--")
}

/// Lets s3s parse the paths of native routes and aliases. It refuses every other invalid bucket name before any lookup.
pub struct BucketNames;

impl NameValidation for BucketNames {
    fn validate_bucket_name(&self, name: &str) -> bool {
        name == NATIVE_SEGMENT || is_readable_name(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_names_follow_the_rules() {
        for good in ["abc", "my-bucket", "logs.2026", "0-9", &"a".repeat(63), "300.1.1.1"] {
            assert!(is_bucket_name(good), "{good}");
        }
        let bad = [
            "ab",
            &"a".repeat(64),
            "Upper",
            "under_score",
            "-edge",
            "edge-",
            ".dot",
            "a..b",
            "192.168.5.4",
            "xn--x",
            "sthree-a",
            "bucket-s3alias",
            "bucket--ol-s3",
            "_entangle",
            "",
            "sp ace",
            "ümlaut",
        ];
        for name in bad {
            assert!(!is_bucket_name(name), "{name}");
        }
        assert!(BucketNames.validate_bucket_name("_entangle"));
    }
}

//! The buckets that `entangle serve` creates at start.

use super::Sourced;
use crate::exit::Failure;

pub(super) fn parse(found: &Sourced) -> Result<Vec<String>, Failure> {
    let names = found.text.split(',').map(str::trim).filter(|name| !name.is_empty());
    names
        .map(|name| {
            let name = name.strip_prefix("s3://").unwrap_or(name);
            if ::server::is_bucket_name(name) {
                return Ok(name.to_owned());
            }
            let rule = "use 3 to 63 lower-case letters, digits, hyphens and dots";
            Err(Failure::usage(format!("{}: {name:?} is not a bucket name; {rule}", found.origin)))
        })
        .collect()
}

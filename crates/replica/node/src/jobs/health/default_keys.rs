//! The buckets that refuse writes because they cannot use their default KMS key.

use catalog::query;
use types::kms::covers;
use types::state::{ReadError, StateRead};

use super::runbooks::{self, Problem};
use crate::net::health::HealthState::Degraded;

/// A key may have been removed or limited to other buckets, and a fork or a rollback copies a default without a check.
pub(super) fn problem(rows: &dyn StateRead) -> Result<Option<Problem>, ReadError> {
    let mut refusing = Vec::new();
    for (bucket, row) in query::buckets(rows)? {
        if let Some(name) = row.kms_key
            && query::kms_key(rows, &name)?.is_none_or(|key| !covers(&key.buckets, &bucket))
        {
            refusing.push((bucket, name));
        }
    }
    let Some(((bucket, name), others)) = refusing.split_first() else { return Ok(None) };
    let more = if others.is_empty() { String::new() } else { format!("; the same holds for {} more", others.len()) };
    let text = format!(
        "the bucket {bucket} refuses writes because its default KMS key {name} is not registered for it (run \
         `entangle kms add`, or change the bucket's default encryption){more}"
    );
    Ok(Some(runbooks::UNUSABLE_KMS_KEY.problem(Degraded, text)))
}

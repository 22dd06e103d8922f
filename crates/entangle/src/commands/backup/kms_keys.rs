//! How `backup --verify` and the drill describe SSE-KMS versions that they could not open.

use catalog::usage::keys::ServiceKey;
use recovery::repository::Unreadable;

use crate::console::counted;

/// Buckets that the text names for one key; the JSON document has all.
const BUCKETS_MAX: usize = 5;

/// For a command without a key service.
pub(in crate::commands) fn untried(versions: u64) -> String {
    format!(
        "{} not opened; give this command the members' kms settings in ENTANGLE_KMS_* or ENTANGLE_CONFIG",
        counted(versions, "SSE-KMS version was", "SSE-KMS versions were")
    )
}

pub(in crate::commands) fn describe(found: &Unreadable) -> String {
    let key =
        ServiceKey { name: found.key.clone(), service_key: found.service_key.clone(), version: found.key_version };
    let more = (found.buckets.len() > BUCKETS_MAX).then_some("…");
    let buckets: Vec<_> = found.buckets.keys().take(BUCKETS_MAX).map(String::as_str).chain(more).collect();
    format!(
        "{}{} in {} cannot be read, because the KMS key {key} is {}: {}",
        if found.is_exact { "" } else { "some of " },
        counted(found.versions(), "version", "versions"),
        buckets.join(", "),
        found.state,
        found.error
    )
}

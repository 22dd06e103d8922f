//! What `mc mirror` needs to recognize its own writes among the events. Two mirrors in opposite directions would otherwise repeat
//! each other's writes, and so overwrite or delete newer objects.

use catalog::rows::ObjectRow;
use http::HeaderMap;
use node::watch::Change;
use s3wire::request::{Query, find};
use types::command::{Condition, EtagMatch, VersionSelector};
use types::limits::ETAG_LEN_MAX;

/// The condition for a deletion. If it has none and a mirror sent it, that is one which always holds and names the mirror, so that
/// the ledger brings the name to the listeners of every member.
pub(crate) fn with_name(condition: Condition, headers: &HeaderMap) -> Condition {
    let agent = find(headers, "user-agent").and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    let name = agent.split([' ', '/']).find(|word| word.split(':').next() == Some("mc-mirror"));
    let tag = name.map(|name| format!("{}{name}", Change::MIRROR_TAG)).filter(|tag| tag.len() <= ETAG_LEN_MAX);
    match tag {
        Some(tag) if condition == Condition::default() => {
            Condition { if_none_match: Some(EtagMatch::OneOf(vec![tag])), ..condition }
        }
        _ => condition,
    }
}

/// Whether a condition only names a mirror.
pub(crate) fn is_name(condition: &Condition) -> bool {
    let Some(EtagMatch::OneOf(tags)) = &condition.if_none_match else { return false };
    tags.iter().all(|tag| tag.starts_with(Change::MIRROR_TAG))
        && Condition { if_none_match: None, ..condition.clone() } == Condition::default()
}

/// The metadata with which an active-active mirror marks its uploads.
pub(crate) fn source_time(row: &ObjectRow) -> Option<&str> {
    row.metadata.user.iter().find(|(name, _)| name == "mm-source-mtime").map(|(_, time)| time.as_str())
}

/// Whether a deletion removed only an older version of an object that still exists.
pub(crate) fn keeps_current_object(change: &Change) -> bool {
    let Some(before) = change.predecessor.map(VersionSelector::Id) else { return false };
    match change.left.flatten() {
        None => false,
        Some(VersionSelector::Null) => change.version != Some(before),
        Some(left) => left == before,
    }
}

/// Whether a listening call asks for exactly the events that `mc mirror` does.
pub(crate) fn is_listener(query: &Query) -> bool {
    let mut events: Vec<&str> = query.pairs().filter(|(name, _)| *name == "events").map(|(_, event)| event).collect();
    events.sort_unstable();
    events == ["s3:BucketCreated:*", "s3:BucketRemoved:*", "s3:ObjectCreated:*", "s3:ObjectRemoved:*"]
}

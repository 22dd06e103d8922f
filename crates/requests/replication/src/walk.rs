//! Lists the keys for a comparison: first this group's objects, and then those that only the copy has.
//!
//! The two listings are not merged, because not every store lists its keys in the same order.

use std::sync::Arc;

use catalog::query::{self, ListObjects, Listed};
use types::OrderKey;
use types::limits::LIST_PAGE_MAX;
use types::replication::Position;

use crate::failure::{Failure, Kind};
use crate::source::{Source, Wanted, blocking};
use crate::sync::Link;

pub(crate) struct Page {
    /// Each with its version in the source, if it has one.
    pub(crate) keys: Vec<(String, Option<OrderKey>)>,
    /// `None` after the last page of the copy.
    pub(crate) next: Option<Position>,
}

pub(crate) async fn page(link: &Link, at: &Position) -> Result<Page, Failure> {
    let source = Arc::clone(&link.source);
    if !at.is_in_copy {
        source.confirm().await?;
        let (prefix, at) = (link.prefix.clone(), at.clone());
        return blocking(move || of_source(&source, &prefix, &at)).await?;
    }
    let (listed, has_more) = link.remote.list(&link.prefix, &at.after, LIST_PAGE_MAX).await?;
    let count = at.count + listed.len() as u64;
    let next = listed.last().filter(|_| has_more).map(|last| Position { is_in_copy: true, after: last.clone(), count });
    if next.as_ref().is_some_and(|next| next.after == at.after) {
        return Err(Failure::new(Kind::Unavailable, "the store's listing ignores start-after"));
    }
    Ok(Page { keys: blocking(move || deleted(&source, listed)).await??, next })
}

fn of_source(source: &Source, prefix: &str, at: &Position) -> Result<Page, Failure> {
    let after = Some(at.after.as_str()).filter(|after| !after.is_empty());
    let list = ListObjects { bucket: &source.pair.bucket, prefix, delimiter: "", after, max: LIST_PAGE_MAX };
    let mut keys = Vec::new();
    let next = query::visit_objects(&source.node.read(), &list, &mut |entry| {
        if let Listed::Object(key, row) = entry {
            keys.push((key.to_owned(), Some(row.order)));
        }
    })?;
    // A bucket that has left or was deleted meanwhile lists as empty.
    source.expect_unchanged()?;
    let count = at.count + keys.len() as u64;
    Ok(Page { keys, next: Some(Position { is_in_copy: next.is_none(), after: next.unwrap_or_default(), count }) })
}

fn deleted(source: &Source, listed: Vec<String>) -> Result<Vec<(String, Option<OrderKey>)>, Failure> {
    let mut keys = Vec::new();
    for key in listed {
        if matches!(source.wanted(&key)?, Wanted::Kept | Wanted::Gone(_)) {
            keys.push((key, None));
        }
    }
    Ok(keys)
}
